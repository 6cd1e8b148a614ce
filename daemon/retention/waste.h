// Estimates the *waste*: the dead and superseded records that no plan has covered yet. The replicated state has only an
// upper bound on their LSNs, so each member follows the entries that it applies. After a restart or an installation, it
// assumes the worst. The estimates only decide when the planner (daemon/retention/planner.h) takes a step, so members
// need not agree on them.
//
// Loop thread only. Performs no I/O.
#pragma once

#include "daemon/log/log_reader.h"
#include "state/state.h"

namespace raftd::daemon {

/// Estimates what the next round of cleaning would free, and which records commands have deleted.
class Waste {
public:
    /// Takes time for each topic. `genesis` is the entry after which this cluster's own log begins.
    Waste(const state::State& state, Index genesis);

    /// Must be called after each entry.
    void on_applied(const EntryHeader& header, const state::ApplyResult& effects);
    /// Resets the estimates if an installation has replaced the state.
    void catch_up();

    /// Returns an LSN that follows the records that commands have deleted since the genesis.
    Lsn deleted_end() const { return tally_.deleted_end; }
    /// Returns false if no record was dead in the backup from which the cluster was restored.
    bool may_precede_genesis() const { return tally_.may_precede_genesis; }
    /// Returns false if no record is dead and compaction cannot remove one either. Until it has returned true, takes
    /// time for each topic.
    bool may_exist() const;
    /// Returns the size of the archives that the trim point has passed since the last plan.
    uint64_t trimmed_bytes() const;
    /// Returns true if a round would free almost nothing, but could rewrite many of the `files`. Requires a plan, and
    /// takes time for each topic.
    bool is_negligible(const LogReader& files);

private:
    /// The waste of some entries, apart from that of trims and expiries, which the floors reveal.
    struct Share {
        state::LsnRange lsns{};  // contains all the waste, also that of trims of topics and expiries
        uint64_t bytes = 0;
    };
    struct Tally {
        Index applied{};
        Lsn deleted_end{};
        bool may_precede_genesis = false;
        uint64_t planned_trim_bytes = 0;  // count_trimmed_bytes() as of the last plan, or 0 if that is unknown
        uint64_t topic_bytes = 0;         // what the topics' sizes add up to, unless topics were deleted
        // A plan may leave waste after its `upto`. `earlier` stops growing then, so that a later plan covers all of it.
        Share earlier{}, recent{};
    };

    void reset();
    void note_batch(const EntryHeader& batch);
    void note_plan();
    uint64_t count_trimmed_bytes() const;
    uint64_t count_lost_bytes();

    const state::State& state_;
    const Index genesis_;
    Tally tally_;
    mutable bool has_existed_ = false;  // may_exist() has returned true
};

}  // namespace raftd::daemon
