#include "cli/membership/member_plan.h"

#include "base/format.h"
#include "cli/framework/deadline.h"
#include "proto/errors.h"

namespace raftd::cli {
namespace {

// A plan with missing members is retried, because connections take a moment after a start or an election.
constexpr Duration kPlanRetryTimeout = seconds(3), kPlanPollInterval = milliseconds(100);

Result<pb::MemberPlan> query_plan(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                                  const TargetMembers& target) {
    pb::Request request;
    pb::ChangeMembers& change = *request.mutable_change_members();
    change.set_expected_config_index(list.config_index());
    change.set_dry_run(true);
    for (const pb::MemberInfo& member : target) {
        pb::MemberInfo& info = *change.add_target();
        info = member;
        // A placeholder for the incarnation keeps the leader from probing a new member, which may not run yet.
        if (find_by_id(list, NodeId{member.id()}) == nullptr) info.mutable_incarnation()->set_high(1);
    }

    TRY(response, query_leader(context, cluster, request));
    if (response.has_error()) return decode_error(response.error());
    return response.member_plan();
}

std::string format_plan_step(const pb::MemberPlanStep& step) {
    return fmt::format("{}: {}  (needs {}, survives the loss of any {})", step.kind(), step.members(),
                       fmt::join(step.needs(), " and "), step.failures());
}

}  // namespace

Result<MemberPlan> request_plan(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                                const MemberEdit& edit) {
    MemberPlan plan{describe_edit(list, edit), {}};
    plan.steps.set_config_index(list.config_index());
    if (edit.empty()) return plan;

    // The plan covers the whole change, including a promotion that the leader performs by itself.
    TargetMembers target = members_after_edit(list, edit);
    for (pb::MemberInfo& member : target)
        if (member.promote()) {
            member.set_voter(true);
            member.set_promote(false);
        }

    for (Deadline deadline(std::min(context.timeout, kPlanRetryTimeout));;) {
        TRY(steps, query_plan(context, cluster, list, target));
        plan.steps = std::move(steps);
        if (plan.steps.missing_size() == 0 || !deadline.wait_to_poll(kPlanPollInterval)) return plan;
    }
}

Json plan_to_json(const MemberPlan& plan) {
    Json steps = Json::array();
    for (const pb::MemberPlanStep& step : plan.steps.steps())
        steps.add(Json::object()
                      .add("kind", step.kind())
                      .add("members", step.members())
                      .add("needs", Json::string_array(step.needs()))
                      .add("failures", step.failures()));

    return Json::object()
        .add("config_index", plan.steps.config_index())
        .add("changes", Json::string_array(plan.changes))
        .add("steps", steps)
        .add("refused", null_if_empty(plan.steps.refused()))
        .add("missing", Json::string_array(plan.steps.missing()));
}

std::string format_plan(const MemberPlan& plan) {
    std::string text;
    for (const std::string& change : plan.changes) text += change + "\n";
    for (int i = 0; i < plan.steps.steps_size(); ++i)
        text += fmt::format("{}. {}\n", i + 1, format_plan_step(plan.steps.steps(i)));
    return text;
}

std::optional<Error> plan_refusal(const MemberPlan& plan, bool is_printed) {
    if (plan.steps.refused().empty()) return std::nullopt;

    std::string message = plan.steps.refused() + "; nothing was changed";
    if (is_printed) message = fmt::format("cannot perform step {}: {}", plan.steps.steps_size(), message);

    if (plan.steps.missing().empty())
        return error(Errc::conflict, message, "correct the file, or change the membership in smaller steps");
    return error(Errc::conflict, message,
                 fmt::format("start or repair {} (run raftctl why for details) and try again; if a member is "
                             "lost, run raftctl member replace {}",
                             fmt::join(plan.steps.missing(), ", "), plan.steps.missing(0)));
}

}  // namespace raftd::cli
