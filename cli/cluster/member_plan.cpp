#include "cli/cluster/member_plan.h"

#include "cli/text/deadline.h"
#include "proto/errors.h"

namespace raftd::cli {
namespace {

// A member that was just started, or a leader that was just elected, isn't heard by all yet.
constexpr Duration kMayPass = seconds(3), kPlanInterval = milliseconds(100);

Result<pb::MemberPlan> ask_once(const Context& context, const LocatedCluster& found,
                                const pb::MemberList& list, const Wanted& target) {
    pb::Request request;
    pb::ChangeMembers& change = *request.mutable_change_members();
    change.set_expected_config_index(list.config_index());
    change.set_dry_run(true);
    for (const pb::MemberInfo& member : target) {
        pb::MemberInfo& info = *change.add_target();
        info = member;
        if (find_id(list, NodeId{member.id()}) == nullptr) info.mutable_incarnation()->set_high(1);
    }
    TRY(answer, ask_leader(context, found, request));
    if (answer.has_error()) return error_of(answer.error());
    return answer.member_plan();
}

std::string text_of(const pb::MemberPlanStep& step) {
    std::string text = step.kind() + ": " + step.members() + "  (needs ";
    for (int i = 0; i < step.needs_size(); ++i) text += (i == 0 ? "" : " and ") + step.needs(i);
    return text + ", survives the loss of any " + std::to_string(step.failures()) + ")";
}

}  // namespace

Result<MemberPlan> plan_for(const Context& context, const LocatedCluster& found, const pb::MemberList& list,
                            const MemberEdit& edit) {
    MemberPlan plan{describe(list, edit), {}};
    plan.steps.set_config_index(list.config_index());
    if (edit.empty()) return plan;
    Wanted target = as_wanted(list, edit);
    for (pb::MemberInfo& member : target)
        if (member.promote()) member.set_voter(true), member.set_promote(false);
    for (Deadline deadline(std::min(context.timeout, kMayPass));;) {
        TRY(steps, ask_once(context, found, list, target));
        plan.steps = std::move(steps);
        if (plan.steps.missing_size() == 0 || deadline.over() || !pause_for(kPlanInterval)) return plan;
    }
}

void print_plan(const Context& context, const MemberPlan& plan) {
    if (context.output == Output::text) {
        for (const std::string& change : plan.changes) write_text(change + "\n");
        for (int i = 0; i < plan.steps.steps_size(); ++i)
            write_text(std::to_string(i + 1) + ". " + text_of(plan.steps.steps(i)) + "\n");
        return;
    }
    Json steps = Json::array();
    for (const pb::MemberPlanStep& step : plan.steps.steps())
        steps.add(Json::object()
                      .add("kind", step.kind())
                      .add("members", step.members())
                      .add("needs", Json::list(step.needs()))
                      .add("failures", step.failures()));
    print_json(Json::object()
                   .add("config_index", plan.steps.config_index())
                   .add("changes", Json::list(plan.changes))
                   .add("steps", steps)
                   .add("refused", if_any(plan.steps.refused()))
                   .add("missing", Json::list(plan.steps.missing())));
}

std::optional<Error> refusal_of(const MemberPlan& plan, bool is_printed) {
    if (plan.steps.refused().empty()) return std::nullopt;
    std::string what = plan.steps.refused() + "; nothing was changed", missing;
    if (is_printed) what = "step " + std::to_string(plan.steps.steps_size()) + " can't be taken: " + what;
    for (const std::string& name : plan.steps.missing()) missing += (missing.empty() ? "" : ", ") + name;
    if (missing.empty())
        return error(Errc::conflict, what, "correct the file, or change the members in smaller steps");
    return error(
        Errc::conflict, what,
        "start or repair " + missing +
            " (raftctl why shows how) and try again; if a member is lost, run raftctl member replace " +
            plan.steps.missing(0));
}

}  // namespace raftd::cli
