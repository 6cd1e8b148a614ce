// Finds the parts of the log that contain a topic's records (docs/internals/design.md#topics).
//
// Archives and kept files contain their own index. For the applied entries that are not archived yet, this class keeps
// rows in memory and rebuilds them in the background after a restart. If no rows cover a part of the log, a search
// returns that entire part, so the index only saves time: readers always filter the entries themselves. Loop thread
// only.
#pragma once

#include <deque>
#include <functional>
#include <vector>

#include "base/index_range.h"
#include "daemon/log/log_reader.h"
#include "state/state.h"

namespace raftd::daemon {

/// The result of one search step. Among the entries from the query's start up to `upto`, all selected records are
/// within `ranges`.
struct TopicRanges {
    std::deque<IndexRange> ranges;  // in log order
    Index upto{};

    /// Drops what concerns the entries after `last`.
    void cut_after(Index last);
};

/// Summarizes the existing topics that match a pattern.
struct PatternExtent {
    Lsn accepted_loss{};   // the last stamp that the reader has accepted; must be set before add()
    state::Loss loss{};    // of the topics whose stamps exceed `accepted_loss`
    Lsn loss_end{};        // no topic has lost a record at or after this LSN, whether the reader accepts that or not
    Lsn begin{};           // no live record has a lower LSN; at most the log's next LSN
    Lsn end{};             // no live record has this LSN or a higher one
    Index last_index{};    // no live record is in a later entry
    Lsn compact_before{};  // the maximum state::PlanRow::compact_before
    uint64_t work = 0;     // see ApplyResult::work

    /// Includes `topic`, in a log with the given trim point. `begin` must start as the log's next LSN.
    void add(const state::State& state, const state::NamedTopic& topic, Lsn trim_point);
};
/// Visits the topics that match the prefix `pattern`, for a reader that has accepted the stamps up to `accepted_loss`.
PatternExtent find_extent(const state::State& state, const Pattern& pattern, Lsn accepted_loss);
/// Returns the LSN before which the files may omit the superseded records of `topic`, or 0 if they omit none.
Lsn find_compact_before(const state::State& state, TopicId topic);

/// The number of searches since startup, by source. The simulator uses these counts.
struct TopicSearchCounts {
    uint64_t in_memory = 0, in_archives = 0, in_kept_files = 0, scans = 0;
    uint64_t misses = 0;       // a reader found that the index lacks a row
    uint64_t by_patterns = 0;  // of the searches above, those for a pattern
    uint64_t later_runs = 0;   // the ranges that a read of files has returned in addition to its first range
};

/// The index of all topics over this member's applied log.
class TopicIndex final : public Component, public LogListener {
public:
    using Queries = std::vector<snapshot::TopicQuery>;

    TopicIndex(Context& context, const state::State& state, LogReader& reader)
        : Component(context), LogListener(context), state_(state), reader_(reader), recent_(state.applied()) {}

    /// Returns where a search continues from the entry `from` for records that have at least the LSN `lsn` and the
    /// timestamp `time_ms`. Skips the files that have only earlier records, and the entries that no file has anymore.
    Index skip_files(Index from, Lsn lsn, LogTime time_ms = {}) const;
    /// Searches the log for the records that any of `queries` selects. There must be at least one query, and the
    /// queries must be in order of topic and have the same `from`, which is an applied entry and a result of
    /// skip_files(). Calls `callback` immediately if no file has to be read, and otherwise in a later turn. Each call
    /// searches at least one entry. A file that cannot be searched becomes one range.
    void find(const Queries& queries, std::function<void(TopicRanges)> callback);
    /// Returns the rows of `topic` that end after the archives, in order of position.
    std::vector<snapshot::TopicRow> find_recent_rows(TopicId topic);
    /// Returns true if every applied batch has a row in memory or in a file.
    bool has_all_rows() const { return recent_.upto == state_.applied() && recent_.after <= archived_upto(); }
    /// Returns true if a search from the entry `from` reads files.
    bool needs_files(Index from) const { return from <= recent_.after && from <= archived_upto(); }

    void on_applied(const EntryHeader& header, const state::ApplyResult&) override;
    /// Drops the rows of archived entries and continues the rebuild.
    void end_turn() override;

    TopicSearchCounts counts;

private:
    /// The rows for the entries after `after` up to `upto`, in pages.
    struct Rows {
        /// A page is in log order until it is full, and is then sorted.
        struct Page {
            std::vector<snapshot::TopicRow> rows;
            Index last{};
            bool is_sorted = false;
        };
        explicit Rows(Index start) : after(start), upto(start) {}
        void add(const EntryHeader& header);
        void sort_last_page();
        void drop_first_page();

        Index after, upto;
        std::deque<Page> pages;
    };
    struct ArchiveSearch;

    Index archived_upto() const;
    void reset_if_state_replaced();
    TopicRanges find_in_memory(const Queries& queries) const;
    void find_in_files(std::span<const snapshot::ArchiveInfo> files, const Queries& queries,
                       std::function<void(TopicRanges)> callback);
    void rebuild();
    void on_rebuild_read(const wal::ReadResult& result);

    const state::State& state_;
    LogReader& reader_;
    Rows recent_;                  // ends at the last applied entry
    std::optional<Rows> rebuilt_;  // the rows before recent_, while they are being rebuilt
    bool needs_rebuild_ = true;
    bool is_reading_ = false;
};

}  // namespace raftd::daemon
