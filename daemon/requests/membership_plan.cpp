#include "daemon/requests/membership_plan.h"

#include <algorithm>

#include "raft/quorum.h"

namespace raftd::daemon {
namespace {

bool contains_member(const std::vector<Member>& members, NodeId id) {
    return std::ranges::count(members, id, &Member::id) != 0;
}

PlanStep make_step(PlanStep::Kind kind, Configuration after, const std::set<NodeId>& accepting) {
    PlanStep step{kind, std::move(after), {}, SIZE_MAX};
    for (const auto* voter_set : {&step.after.current, &step.after.incoming}) {
        if (voter_set->empty()) continue;
        const std::vector<NodeId> voters = raft::voters_of(*voter_set);
        const size_t majority = voters.size() / 2 + 1;
        size_t available = 0;
        for (NodeId id : voters) available += accepting.count(id);
        step.voter_sets.push_back({voters.size(), majority});
        step.tolerated_failures = std::min(step.tolerated_failures, available - std::min(available, majority));
    }
    return step;
}

/// Returns the members of `from` unchanged, plus the new members of `to` as learners.
std::vector<Member> with_learners(const Configuration& from, const Configuration& to) {
    std::vector<Member> members = from.current;
    for (Member member : to.current) {
        if (contains_member(from.current, member.id)) continue;
        member.learner = true;
        member.promote = false;  // the joint step makes it a voter
        members.push_back(member);
    }
    std::ranges::sort(members, {}, &Member::id);
    return members;
}

/// Returns the voters that `step` adds to `before` and that are not in `available`.
std::vector<NodeId> unavailable_new_voters(const PlanStep& step, const Configuration& before,
                                           const std::set<NodeId>& available) {
    std::vector<NodeId> unavailable;
    for (NodeId id : raft::voters_of(step.after.incoming))
        if (!raft::is_voter(before, id) && !available.contains(id)) unavailable.push_back(id);
    return unavailable;
}

std::optional<Plan::Rejection> validate_target(const Configuration& from, const Configuration& to,
                                               const PlanInputs& inputs) {
    if (from.is_joint()) return Plan::Rejection{0, raft::ChangeRefusal::in_progress, {}};
    if (to.is_joint() || !raft::is_well_formed(to)) return Plan::Rejection{0, raft::ChangeRefusal::malformed, {}};

    // A cluster that is already above a limit may still make changes that do not add to the excess.
    const size_t voters = raft::voters_of(to).size();
    const bool adds_too_many_voters = voters > inputs.voters_max && voters > raft::voters_of(from).size();
    const bool adds_too_many_members =
        to.current.size() > inputs.members_max && to.current.size() > from.current.size();
    if (adds_too_many_voters || adds_too_many_members)
        return Plan::Rejection{0, raft::ChangeRefusal::too_many_members, {}};

    std::vector<NodeId> used;
    for (const Member& member : to.current)
        if (!contains_member(from.current, member.id) && member.id <= inputs.ids_used_upto) used.push_back(member.id);
    if (!used.empty()) return Plan::Rejection{0, raft::ChangeRefusal::id_reused, used};
    return std::nullopt;
}

/// Returns the reason why `step` would be refused with the members' current health, if any.
std::optional<Plan::Rejection> check_step(const PlanStep& step, size_t number, const Configuration& before,
                                          const PlanInputs& inputs) {
    // A new voter that never catches up would block the change.
    if (auto absent = unavailable_new_voters(step, before, inputs.up); !absent.empty())
        return Plan::Rejection{number, raft::ChangeRefusal::not_caught_up, absent};

    // A step needs a quorum both before and after it.
    for (const Configuration* members : {&before, &step.after}) {
        const std::vector<NodeId> missing = missing_voters(*members, inputs.up);
        if (!missing.empty()) return Plan::Rejection{number, raft::ChangeRefusal::would_lose_quorum, missing};
    }

    // A step must not make appends depend on members whose disks are full.
    const std::set<NodeId> accepting = accepting_members(inputs);
    if (!missing_voters(before, accepting).empty()) return std::nullopt;  // appends are refused already
    for (const auto& unavailable :
         {unavailable_new_voters(step, before, accepting), missing_voters(step.after, accepting)})
        if (!unavailable.empty()) return Plan::Rejection{number, raft::ChangeRefusal::would_stop_appends, unavailable};
    return std::nullopt;
}

}  // namespace

std::vector<NodeId> missing_voters(const Configuration& members, const std::set<NodeId>& available) {
    for (const auto* voter_set : {&members.current, &members.incoming}) {
        const std::vector<NodeId> voters = raft::voters_of(*voter_set);
        std::vector<NodeId> missing;
        for (NodeId id : voters)
            if (!available.contains(id)) missing.push_back(id);
        if (!voters.empty() && voters.size() - missing.size() < voters.size() / 2 + 1) return missing;
    }
    return {};
}

std::set<NodeId> accepting_members(const PlanInputs& inputs) {
    std::set<NodeId> accepting = inputs.up;
    for (NodeId id : inputs.full) accepting.erase(id);
    return accepting;
}

Plan plan_change(const Configuration& from, const Configuration& to, const PlanInputs& inputs) {
    using Kind = PlanStep::Kind;
    Plan result;
    result.rejection = validate_target(from, to, inputs);
    if (result.rejection || from.current == to.current) return result;

    // A change of the voters passes through a joint configuration, and new members first catch up as learners.
    const std::set<NodeId> accepting = accepting_members(inputs);
    std::vector<PlanStep> steps;
    if (raft::voters_of(from.current) == raft::voters_of(to.current)) {
        steps.push_back(make_step(Kind::settle, {.current = to.current, .incoming = {}}, accepting));
    } else {
        std::vector<Member> all = with_learners(from, to);
        if (all != from.current)
            steps.push_back(make_step(Kind::add_learners, {.current = all, .incoming = {}}, accepting));
        steps.push_back(
            make_step(Kind::joint, {.current = all, .incoming = to.current, .auto_leave = true}, accepting));
        steps.push_back(make_step(Kind::leave_joint, {.current = to.current, .incoming = {}}, accepting));
    }

    // The plan ends with the first step that would be refused.
    const Configuration* before = &from;
    for (PlanStep& step : steps) {
        result.rejection = check_step(step, result.steps.size(), *before, inputs);
        result.steps.push_back(step);
        if (result.rejection) break;
        before = &step.after;
    }
    return result;
}

}  // namespace raftd::daemon
