// `raftctl restart`: stops and starts this machine's members.
#include <algorithm>
#include <optional>

#include "base/format.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/commands/start.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/plans.h"
#include "cli/local/preflight.h"
#include "cli/membership/cluster_file.h"
#include "conf/config_index.h"
#include "conf/listeners.h"

namespace raftd::cli {
namespace {

struct RestartOptions {
    std::vector<std::string> nodes;
    bool rolling = false;  // restart one member at a time
};

constexpr Duration kRestartPollInterval = milliseconds(20);
constexpr Duration kHealthCheckTimeout = seconds(2);  // longer, because a slow response aborts the restart

StartOptions start_options_for(const std::vector<LocalMember>& members) {
    StartOptions options;
    for (const LocalMember& member : members) options.nodes.push_back(member.spec.name);
    return options;
}

Result<Report> stop_and_start(const Context& context, const std::vector<LocalMember>& members) {
    const StartOptions start = start_options_for(members);
    std::vector<std::string> gateways;  // their binary may have been upgraded too
    const auto stopped = stop_with_gateways(context, members, gateways);
    if (stopped) return run_start(context, start);

    // Some members may be stopped now, so the hint says how to start them again.
    Error failure = stopped.error();
    if (failure.hint.empty()) failure.hint = "raftctl start";
    if (failure.reason == Reason::stop_timeout) {
        const std::string names = fmt::format("{}", fmt::join(start.nodes, " "));
        failure.hint = fmt::format("raftctl stop --kill {0} && raftctl start {0}", names);
    }
    return failure;
}

bool has_running_gateway(const LocalMember& member) {
    return conf::has_gateway(member.spec) && is_gateway_running(member);
}

Result<std::vector<LocalMember>> check_restartable(const Context& context, const LocatedCluster& cluster,
                                                   const RestartOptions& options) {
    TRY_VOID(check_unambiguous_target(context, cluster, Target::directory));
    const Survey survey = survey_machine(cluster, SurveyScope::cluster_users);
    TRY(plan, plan_start(survey, options.nodes));
    const std::vector<LocalMember>& members = plan.members;

    // Check that the members can start before any is stopped. The ports of the running ones count as free.
    std::vector<pid_t> running;
    for (const LocalMember& member : members) {
        if (const auto pid = visible_pid(survey.facts(member).daemon)) running.push_back(*pid);
        // In a rolling restart, the later members still hold their ports when this one starts.
        if (options.rolling) TRY_VOID(check_ready_to_start({member}, running));
    }
    TRY_VOID(check_ready_to_start(members, running));
    for (const LocalMember& member : members) TRY_VOID(check_gateway_can_restart(member));

    if (options.nodes.empty()) warn_of_skipped_members(context, survey);
    return members;
}

/// Waits until the other voters can commit appends without `member`. A healthy cluster is not enough, because
/// the member that was restarted before may still be catching up.
Result<void> wait_until_safe_to_stop(const Context& context, const LocatedCluster& cluster, const LocalMember& member) {
    CatchUpMeter meter;
    for (Deadline deadline(context.timeout);;) {
        const ClusterView view = observe_while_waiting(cluster, deadline);
        deadline.restart_on_progress(meter.measure(view));
        const std::string obstacle = restart_obstacle(view, raw(member.spec.id), true, meter.target_index());
        if (obstacle.empty()) return {};
        if (deadline.wait_to_poll(kRestartPollInterval)) continue;

        if (is_interrupted()) return interrupted_error();
        return error(Errc::degraded,
                     fmt::format("not restarting {} because appends would stop: {}", member.spec.name, obstacle),
                     "check the progress with raftctl status, and retry when all voters have caught up");
    }
}

Result<void> check_cluster_is_intact(const LocatedCluster& cluster, const LocalMember& member) {
    const ClusterView view = observe(cluster, kHealthCheckTimeout);
    TRY_VOID(check_status_allowed());
    if (view.is_intact) return {};

    const NextStep step = choose_next_step(view, cluster);
    const std::string hint = step.is_start_command ? step.hint + " && raftctl wait healthy" : step.hint;
    return error(Errc::degraded, fmt::format("not restarting {}: {}", member.spec.name, format_summary(view)),
                 view.count_up() == 0 ? "raftctl restart" : hint);
}

/// Waits until the cluster is intact again and, if `had_gateway` is set, the gateway of `member` serves. A gateway that
/// does not come back must stop the restart before all gateways are down.
Result<void> wait_until_rejoined(const Context& context, const LocatedCluster& cluster, const LocalMember& member,
                                 bool had_gateway) {
    Deadline deadline(context.timeout);
    CatchUpMeter meter;
    while (true) {
        ClusterView after = observe_while_waiting(cluster, deadline);
        deadline.restart_on_progress(meter.measure(after));
        const bool is_intact = after.is_intact;  // the other gateways do not count

        if (had_gateway) check_gateways(cluster, after, kGatewayCheckTimeout);
        const auto gateway = std::ranges::find(after.gateways, member.spec.name, &GatewayView::member);
        const bool is_live = gateway != after.gateways.end() && gateway->state == GatewayView::State::up;
        const bool has_lost_gateway = had_gateway && !(is_live && is_gateway_serving(cluster, member));
        if (is_intact && !has_lost_gateway) return {};

        if (deadline.wait_to_poll(kRestartPollInterval)) continue;
        if (is_interrupted()) return interrupted_error();
        const std::string problem = has_lost_gateway ? "its gateway is down" : format_summary(after);
        return error(Errc::degraded, fmt::format("{} was restarted, but {}", member.spec.name, problem), "raftctl why");
    }
}

Result<Report> restart_one_by_one(const Context& context, const LocatedCluster& cluster,
                                  const std::vector<LocalMember>& members) {
    // With JSON, one document describes all members at the end, and replaces the notes about each step.
    Context step_context = context;
    if (context.is_json()) step_context.quiet = true;

    std::optional<Report> failed_step;  // A gateway that was already down does not stop the restart.
    for (const LocalMember& member : members) {
        TRY_VOID(check_cluster_is_intact(cluster, member));
        TRY_VOID(wait_until_safe_to_stop(context, cluster, member));

        const bool had_gateway = has_running_gateway(member);
        TRY(step, stop_and_start(step_context, {member}));
        if (!had_gateway && step.outcome() != Errc::ok) failed_step = std::move(step);
        TRY_VOID(wait_until_rejoined(context, cluster, member, had_gateway));
    }

    // All members are running now, so this starts nothing and only builds the document.
    if (context.is_json()) return run_start(context, start_options_for(members));
    if (failed_step) return *failed_step;
    if (conf::has_config_index(*cluster.spec)) return Report();
    return Report().hint(cluster_file_hint(cluster, observe(cluster, kHealthCheckTimeout)));
}

Result<Report> run_restart(const Context& context, const RestartOptions& options) {
    TRY(cluster, find_local_cluster(context));
    TRY(members, check_restartable(context, cluster, options));
    return options.rolling ? restart_one_by_one(context, cluster, members) : stop_and_start(context, members);
}

}  // namespace

void add_restart(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "restart",
                                               .arguments = "[MEMBER...]",
                                               .group = "running",
                                               .summary = "stop and start this machine's members",
                                               .examples = "raftctl restart\nraftctl restart --rolling",
                                               .is_local = true});
    RestartOptions& options = command.set_handler(run_restart);
    command.add_string("MEMBER", options.nodes, "members to restart; default: all on this machine");
    command.add_flag("--rolling", options.rolling, "restart one member at a time, waiting for each to catch up");
}

}  // namespace raftd::cli
