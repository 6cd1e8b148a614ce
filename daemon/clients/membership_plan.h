// What a change of members goes through, worked out before anything is done: the configurations one after the
// other, what each needs for a decision, and which failures it survives. Pure.
#pragma once

#include <cstdint>
#include <optional>
#include <set>
#include <span>
#include <vector>

#include "base/configuration.h"
#include "raft/step.h"

namespace raftd::daemon {

struct PlanStep {
    enum class Kind : uint8_t {
        add_learners,  // new members receive the log first, and don't count yet
        joint,         // C_old,new: both halves decide
        leave_joint,   // C_new
        settle,        // the voters stay as they are: one entry
    } kind;
    Configuration after;  // in force once the step is done
    struct VoterSet {
        size_t voters, majority;
    };
    std::vector<VoterSet> voter_sets;  // one, or two while joint
    size_t tolerated_failures;  // how many more voters may fail, whichever they are, before appends stop
};

struct Plan {
    std::vector<PlanStep> steps;  // none: nothing is to be done
    struct Rejection {
        size_t step;  // from 0; of `steps`, which ends with it
        raft::ChangeRefusal reason;
        std::vector<NodeId> missing;  // the voters that are absent, or the ids that are wrong
    };
    std::optional<Rejection> rejection;
};

/// What is known of the members now.
struct PlanInputs {
    std::set<NodeId> up;     // members that respond and can write to their logs, including the leader
    std::set<NodeId> full;   // members in `up` that have too little disk space for clients' appends
    NodeId ids_used_upto{};  // raft::Core::ids_used_upto()
    size_t voters_max = 9, members_max = 16;
};

/// From the configuration in force to the members wanted. Neither may be joint: a change that is under way
/// has to end first (Refusal::in_progress, malformed).
Plan plan_change(const Configuration& from, const Configuration& to, const PlanInputs& inputs);

/// Returns the voters that are not in `able`, from the first half of `members` that has no majority in
/// `able`. Returns an empty vector if each half has such a majority.
std::vector<NodeId> missing_voters(const Configuration& members, const std::set<NodeId>& available);
/// Returns the members that can accept clients' appends.
std::set<NodeId> accepting_members(const PlanInputs& inputs);

/// Whether the rest can still decide when these are lost.
bool survives(const Configuration& members, std::span<const NodeId> lost);
/// The largest sets of voters that may be lost together, each in order of id.
std::vector<std::vector<NodeId>> maximal_failure_sets(const Configuration& members);

}  // namespace raftd::daemon
