// Finds the records that have a key or an append ID (docs/internals/design.md#key-index). The index is local to a
// member, and covers exactly the applied entries. Outside its *gaps*, every live record that has not been superseded
// has a row, and a search never passes a gap. A row may outlive its record, so callers compare it with the floor.
//
// This class adds the rows of applied entries and searches. Loop thread only.
// Read next: daemon/keys/key_writer.h and daemon/keys/key_builder.h, which keep the files and fill the gaps.
#pragma once

#include <functional>
#include <optional>

#include "base/random.h"
#include "daemon/key_report.h"
#include "daemon/keys/key_filters.h"
#include "daemon/log/applier.h"

namespace raftd::daemon {

/// Selects up to `rows_max` rows that have one of `hashes` and an LSN in `lsns`.
struct KeySearch {
    std::vector<snapshot::KeyHash> hashes;
    /// Pass the live range of the topics, so that gaps elsewhere do not matter.
    state::LsnRange lsns{Lsn{}, Lsn{UINT64_MAX}};
    uint64_t rows_max = 1;
    bool is_newest_first = true;  // the order of the result, and thus the end of `lsns` at which the search starts
};

/// The result of a KeySearch, as of the moment at which the search started.
struct KeyMatches {
    std::vector<snapshot::KeyRow> rows;
    /// Set if the search has reached a gap before it had `rows_max` rows. The range lies within KeySearch::lsns. `rows`
    /// is complete up to the gap, and nothing is known about the gap or the records beyond it.
    std::optional<state::LsnRange> gap;
    bool is_gap_brief = false;  // the gap will be filled within seconds, as after a restart
};

/// The rows of this member's applied log.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - An enabled index has ranges up to the start of the open rows, which extend to the last applied entry.
/// - A disabled index has no ranges.
class KeyIndex final : public Component, private Applier::Indexer {
public:
    /// Opens the runs in keys/, which blocks. A run that cannot be used becomes a gap.
    KeyIndex(Context& context, Applier& applier, LogReader& reader);

    /// Returns false below kKeyIndexLevel, or if `[log] index_keys` is off. The entire log then is a lasting gap.
    bool is_enabled() const { return open_ != nullptr; }
    /// Returns the hash of a key or an ID. A hash is valid until this member restarts.
    snapshot::KeyHash hash(snapshot::KeyKind kind, TopicId topic, std::string_view key) const {
        return snapshot::hash_key(secret_, kind, topic, key);
    }
    /// Returns the result of `request`, or std::nullopt if the search has to read files.
    std::optional<KeyMatches> find_in_memory(const KeySearch& request) const;
    /// Runs `request` in short jobs on io::WorkQueue::read, and calls `done` in a later turn. The caller limits its
    /// searches in flight. A run that cannot be read becomes a gap.
    void find(const KeySearch& request, std::function<void(KeyMatches)> done);
    /// A request, and the function that receives its result.
    struct Query {
        KeySearch request;
        std::function<void(KeyMatches)> done;
    };
    /// Like find() for each of `queries`. They share short jobs, so a run is opened once and results arrive together.
    void find_all(std::vector<Query> queries);
    /// Discards the rows around `lsn`, because they do not match the records. The builder computes them again.
    void report_wrong_row(Lsn lsn);
    /// Records that this leader has refused an append because of a lasting gap. Until its gaps are filled, the member
    /// raises the alarm `indexing`, and hands leadership to a voter without gaps if there is one.
    void report_refusal() { has_refused_ = true; }

    /// Returns true if this member cannot check every key within the next seconds, although the feature level allows
    /// it.
    bool has_lasting_gaps() const;
    /// Returns true if the files may have values whose tombstones have no row, because the index was built from later
    /// files. That counts as a lasting gap in the compacted topics.
    bool has_unswept_files() const {
        return state_.has_plan() && reader_.finished_round() < state_.cleaning().plan()->swept_round;
    }
    /// Returns true if report_refusal() was called and lasting gaps remain.
    bool is_refusing() const { return has_refused_ && has_lasting_gaps(); }
    /// Estimates the weight of the archived batches in the gaps. Returns std::nullopt if no gap has records.
    std::optional<uint64_t> gap_weight() const;
    /// Estimates the weight of the batches that the archives and the kept files have in `range`.
    uint64_t stored_weight(const LogRange& range) const;
    KeyIndexReport report() const;

    // For KeyWriter, KeyBuilder and KeyVerifier.
    KeyRanges& ranges() { return ranges_; }
    snapshot::KeptFiles kept_files() const {
        return {reader_.kept_files(), reader_.archives().empty() ? Index{} : reader_.base().index};
    }
    /// Returns true if keys/ had a file at startup that the index does not use.
    bool has_leftovers() const { return has_leftovers_; }
    /// Returns true until the runs that keys/ had at startup are known to belong to this log. No search uses them yet.
    bool is_confirming_runs() const { return !unconfirmed_ends_.empty(); }
    uint64_t draw_salt() { return random_.next(); }
    /// Describes a new run for `range`, whose rows were read from `source`.
    snapshot::KeyRunInfo describe(const LogRange& range, const snapshot::KeptFiles& source);
    const snapshot::KeySecret& secret() const { return secret_; }
    /// Turns the rows of the entries after the last range into a part.
    void close_open_rows();
    /// Turns `part` into a gap because its run is corrupt, unless the part has already been replaced.
    void drop_corrupt(const SharedKeyPart& part, std::string_view message);

    /// Closes the open rows if they are large enough, and enforces the limit on memory.
    void end_turn() override;
    void add_alarms(std::vector<std::string>& alarms) const override;
    bool check_invariants() const override;

    /// Why the builder cannot continue, or an empty string if it can.
    std::string obstacle;
    KeyIndexCounts counts;

private:
    struct Search;
    struct SearchJob;

    uint64_t add_entry(const EntryHeader& header, ByteView body) override;
    void skip_to_state() override;
    void open_runs();
    void confirm_next_run();
    bool should_be_enabled() const;
    snapshot::KeyRunOwner owner() const {
        return {context_.dir.identity.cluster_id, context_.dir.identity.incarnation};
    }
    Search plan(const KeySearch& request) const;
    void finish(Search& search);
    void note_corruption(std::string_view message);

    const state::State& state_;
    LogReader& reader_;
    Random random_;
    snapshot::KeySecret secret_;
    KeyRanges ranges_;
    KeyFilters filters_{context_, ranges_};
    std::shared_ptr<snapshot::KeyRows> open_;  // the rows of `open_range_`; null while the index is disabled
    LogRange open_range_;
    bool has_refused_ = false, has_lost_rows_ = false;  // since the index last had no gaps
    bool has_leftovers_ = false;
    std::vector<LogPoint> unconfirmed_ends_;  // of the runs from startup that have yet to be compared with the log
    bool is_reading_end_ = false;
    /// The result of gap_weight() as of a version of the ranges.
    mutable std::optional<uint64_t> gap_weight_;
    mutable uint64_t gap_weight_version_ = 0;
};

}  // namespace raftd::daemon
