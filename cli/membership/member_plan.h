// Requests and formats the plan for a membership change, which the leader computes in a dry run.
#pragma once

#include "cli/membership/member_edit.h"
#include "cli/membership/membership.h"

namespace raftd::cli {

/// The differences that a membership change makes, and the steps in which the leader would make them.
struct MemberPlan {
    std::vector<std::string> changes;  // the lines from describe_edit()
    pb::MemberPlan steps;
};

/// Asks the leader for the steps that `edit` would take, without changing anything. The plan assumes that the
/// new members are running. Returns the errors of query_leader() and any error in the leader's response.
Result<MemberPlan> request_plan(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                                const MemberEdit& edit);
Json plan_to_json(const MemberPlan& plan);
/// Returns one line for each change and each step of `plan`.
std::string format_plan(const MemberPlan& plan);
/// Returns why the last step of `plan` cannot be performed, or std::nullopt if all steps can. If `is_printed`
/// is true, the user has seen the plan, and the message refers to the step by number.
std::optional<Error> plan_refusal(const MemberPlan& plan, bool is_printed);

}  // namespace raftd::cli
