// What a change of the members will go through, as the leader works it out before anything is done.
#pragma once

#include "cli/membership/member_edit.h"
#include "cli/membership/membership.h"

namespace raftd::cli {

struct MemberPlan {
    std::vector<std::string> changes;  // describe()
    pb::MemberPlan steps;
};

/// New members are taken for running ones: they will be, by then. Errors: those of the leader.
Result<MemberPlan> request_plan(const Context& context, const LocatedCluster& cluster,
                                const pb::MemberList& list, const MemberEdit& edit);
void print_plan(const Context& context, const MemberPlan& plan);
/// Returns why the last step of `plan` cannot be taken, or std::nullopt if all steps can. The message refers
/// to the step's number if `is_printed` says that the user sees the plan.
std::optional<Error> plan_refusal(const MemberPlan& plan, bool is_printed);

}  // namespace raftd::cli
