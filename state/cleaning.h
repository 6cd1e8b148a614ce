// The part of the replicated state that gets dead records off the disks: the current plan, how far the log may have
// records to remove, and the purges (docs/internals/cleaning.md). Performs no I/O. Not thread-safe.
//
// Nothing here makes a record dead; only state/topic_retention.h and trims do. A cluster has no plan until a topic gets
// a policy of its own, or is trimmed or deleted. Until then, trims remove whole archives, and no file is rewritten.
// Read next: daemon/retention/planner.h, which proposes the commands.
#pragma once

#include <functional>
#include <string>

#include "state/cleaning_plan.h"
#include "state/topic_retention.h"

namespace raftd::pb {
class Clean;
}

namespace raftd::state {

class State;

/// The progress of erasure (P14). A *purge* is a Clean after which each member removes all other copies of the records.
struct ErasureRecord {
    Index last_death{};       // the last entry that made records due for erasure
    LogTime death_ms{};       // the log time of the first such entry after `purged_at`, if any; otherwise 0
    Index erase_requested{};  // the last request for immediate erasure
    Lsn requested_before{};   // the requests after `purged_at` concern only the records before this LSN
    /// The last purge. It covers the records before `purged_upto` that were dead at this entry. Each member must finish
    /// the round `purged_round`, and then remove the entries before `purged_upto` from all files but its kept files.
    Index purged_at{};
    Boundary purged_upto{};
    uint64_t purged_round = 0;
    LogTime purged_death_ms{};   // `death_ms` before that purge
    uint64_t is_purge_open = 0;  // 1 until an archive has ended after the members have finished that round
    bool is_erase_pending() const { return erase_requested > purged_at; }
    bool operator==(const ErasureRecord&) const = default;
};

/// The stored counters of CleaningState.
struct CleaningRecord {
    Index origin{};       // State::gapless_index() when the first plan was made, or 0 if there is no plan
    Lsn dirty_end{};      // no record from this LSN on is dead or can be superseded
    LogTime dirty_ms{};   // when `dirty_end` entered the archive in which it is
    Lsn untopical_end{};  // no record without a topic has this LSN or a higher one
    ErasureRecord erasure{};
    bool operator==(const CleaningRecord&) const = default;
};
static_assert(sizeof(CleaningRecord) == 120);

/// Returns the plan that `step` makes if it is the next entry of `state`, which must have a plan, and has the timestamp
/// `now_ms`. Takes time for each topic.
CleaningPlan make_next_plan(const State& state, const pb::Clean& step, LogTime now_ms);
/// Returns true if `next`, a result of make_next_plan(), could remove a record that `current` keeps, or brings the
/// removal of tombstones closer. A cluster whose plans are made only then comes to rest.
bool has_pending_records(const CleaningPlan& current, const CleaningPlan& next);

/// Holds the plan and the counters. Updates are deterministic.
///
/// Invariants: there is a plan exactly if there is an origin, and the last purge does not exceed the plan.
class CleaningState {
public:
    /// Returns the current plan, or nullptr if there has never been one.
    const SharedPlan& plan() const { return plan_; }
    const CleaningRecord& record() const { return record_; }
    const ErasureRecord& erasure() const { return record_.erasure; }
    /// Returns the LSN before which a request_erasure() with `before` has to remove records.
    Lsn find_erasure_end(Lsn before) const;

    /// Takes note of a batch without a topic that ends before `end`.
    void note_untopical(Lsn end) { record_.untopical_end = end; }
    /// Records that the entry `header` may have made records before `end` removable. `open_lsn` is the first LSN of the
    /// open archive.
    void note_dirty(const EntryHeader& header, Lsn end, Lsn open_lsn);
    /// Records that the entry with this index and timestamp has made records due for erasure.
    void note_death(Index at, LogTime time);
    /// Requests the immediate erasure of the removable records before `before`, or of all of them if `before` is 0.
    void request_erasure(Index at, Lsn before);
    /// Makes the plan of round 0, unless there is a plan. `upto` is the last boundary at or before `gapless_index`.
    void start(Index at, const Boundary& upto, Index gapless_index);
    /// Replaces the plan with a result of make_next_plan().
    void set_plan(CleaningPlan next);
    /// Starts a purge of the records before `upto`.
    void purge(Index at, const Boundary& upto);
    /// Records that the purge at the entry `purged_at` needs no further archive boundary.
    void end_purge(Index purged_at);
    /// Removes all references to the entries after `at`, for a log that ends there. A later purge is due again.
    void cut_off(const LogPoint& at);

    bool check_invariants() const;
    uint64_t memory_bytes() const { return plan_ ? plan_->rows.size() * sizeof(PlanRow) : 0; }
    /// Returns an upper bound on memory_bytes().
    static uint64_t memory_bytes_max(uint64_t topics_max) { return (topics_max + 1) * sizeof(PlanRow); }

    /// Passes this state to `store` as keys and values for the state store.
    void encode(const std::function<void(std::string key, std::string value)>& store) const;
    /// Loads the value `head` and the blocks of `rows`, for a log that ends at `applied`. Returns std::nullopt if they
    /// are invalid or inconsistent.
    static std::optional<CleaningState> decode(std::string_view head, std::string_view rows, const LogPoint& applied);

private:
    bool is_consistent(const LogPoint& applied) const;

    CleaningRecord record_;
    SharedPlan plan_;
};

}  // namespace raftd::state
