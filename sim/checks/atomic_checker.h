// Checks that no member splits an atomic append (H31). An entry is identified by its chain value. The labels start the
// failure messages:
// - A1: the batches of an append are adjacent, and have one term and one timestamp.
// - A2: every log stops at the end of an append, in memory and after a crash. So does every message with entries,
//   truncation, run of the log buffer, group, hole and archive.
// - A3: between turns, the commit point of the readers and the replicated state are at the end of an append. The core's
//   commit index may be inside one.
// - A4: a producer has one result for an append, which describes all of its batches.
//
// InvariantChecker makes the calls. ClientOracle and AtomicReader compare what clients observe with this model.
#pragma once

#include <map>
#include <span>
#include <unordered_map>
#include <vector>

#include "daemon/node.h"
#include "sim/checks/coverage.h"
#include "sim/world/storage.h"

namespace raftd::sim {

/// Tracks the appends that have several batches. Its functions throw Violation if a member splits one.
class AtomicChecker {
public:
    /// An append with several batches, up to and including one of them.
    struct Append {
        Index first{};
        Lsn first_lsn{};
        uint32_t record_count = 0;
        uint64_t bytes = 0, fingerprint = 0;
        EntryHeader last{};

        Lsn end_lsn() const { return first_lsn + record_count; }
    };
    /// The chain value of each entry of a log, by index.
    using Chains = std::span<const uint64_t>;

    explicit AtomicChecker(Coverage& coverage) : coverage_(coverage) {}

    /// Notes that the log begins with a backup of the cluster that `source` has checked.
    void on_restored(const AtomicChecker& source) { bytes_max_ = source.bytes_max_; }
    /// Checks an encoded entry that `leader` has created after the entry `previous_chain`.
    void on_created(uint32_t member, const daemon::Node& leader, ByteView entry, uint64_t previous_chain);
    /// Notes that an entry is committed. Entries must be committed in log order.
    void on_committed(uint64_t chain);
    /// Checks that the member's log may lose the entries after `keep`. Counts `point` if they include an append.
    void on_cut(uint32_t member, Chains log, uint64_t keep, CoveragePoint point);
    /// Checks the entries after `keep`, which the member's last turn has added to its log buffer.
    void on_stored(uint32_t member, const daemon::Node& node, Chains log, uint64_t keep) const;
    /// Checks a member whose log is `log`, and whose state was at the entry `applied_before` before the turn.
    void after_turn(uint32_t member, const daemon::Node& node, Chains log, Index applied_before);
    void on_stopped(uint32_t member) { nodes_.erase(member); }
    /// Checks the payload of an AppendEntries message.
    void on_entries_sent(uint32_t member, ByteView payload);
    /// Notes that a follower has acknowledged the entry `chain`.
    void on_acked(uint64_t chain) { coverage_.hit(CoveragePoint::atomic_matched_inside, is_inside(chain)); }
    /// Checks every group of the segments in the directory `dir`.
    void check_groups(uint32_t member, const SimStorage& storage, const std::string& dir) const;
    /// Requires that the entry `chain` is the end of an append. `subject` names what stops there.
    void require_end(uint32_t member, uint64_t chain, std::string_view label, std::string_view subject) const;

    /// Returns the committed append with several batches that contains the record `lsn`, or nullptr if there is none.
    const Append* find(Lsn lsn) const;
    /// Returns the encoded size of the largest append so far.
    uint64_t bytes_max() const { return bytes_max_; }
    /// Returns true once a leader has applied the feature level of atomic appends. A leader with a slow disk applies
    /// the raise some time after it is committed.
    bool is_enabled() const { return is_enabled_; }

private:
    const Append* find_batch(uint64_t chain) const;
    bool is_inside(uint64_t chain) const;
    void check_archives(uint32_t member, const state::State& state, Chains log, Index applied_before);
    void check_results(uint32_t member, const state::State& state, Chains log, Index applied_before) const;

    Coverage& coverage_;
    std::unordered_map<uint64_t, Append> appends_;   // by chain value
    std::map<Lsn, const Append*> committed_;         // by the LSN after the last record
    std::map<uint32_t, const daemon::Node*> nodes_;  // of the running members
    uint64_t bytes_max_ = 0;
    bool is_enabled_ = false;
};

}  // namespace raftd::sim
