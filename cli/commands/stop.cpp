// `raftctl stop`: stops the daemons and gateways of the local members.
#include "base/format.h"
#include "cli/cluster/confirm.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/framework/flags.h"
#include "cli/local/plans.h"
#include "conf/load.h"

namespace raftd::cli {
namespace {

constexpr Duration kStopQueryTimeout = milliseconds(500);

struct StopOptions {
    std::vector<std::string> nodes;
    bool kill = false;
};

/// Returns true if appends would have to wait for `member`, which is a member's state after the stop. The lag is taken
/// from the view `before` the stop, because a new leader has not measured it yet.
bool is_left_behind(const ClusterView& before, const MemberView& member) {
    const MemberView* earlier = before.find(member.name);
    if (earlier == nullptr) return false;

    // The leader tolerates several MiB, which a fast link delivers while a member stops. A slow link does not.
    constexpr uint64_t kSlowLagBytes = 1U << 20;
    const bool is_slow = earlier->lag_bytes >= kSlowLagBytes && member.status &&
                         member.status->durable_index() < before.leader->status->commit_index();
    return earlier->would_stall_appends || is_slow;
}

/// Warns if some voters are still running, but too few to commit appends.
void warn_if_quorum_lost(Report& report, const LocatedCluster& cluster, const ClusterView& before) {
    forget_timeouts();
    const ClusterView view = observe(cluster, kStopQueryTimeout);
    const VoterCount up = view.count_voters_up();
    if (up.matching == 0) return;  // the whole cluster was stopped

    // A quorum of running voters is enough only if they can also write, and have caught up.
    if (up.has_quorum()) {
        const auto is_behind = [&](const MemberView& member) { return is_left_behind(before, member); };
        const auto can_write = [](const MemberView& member) { return member.status && !find_write_alarm(member); };
        const auto is_prompt = [&](const MemberView& member) { return can_write(member) && !is_behind(member); };
        if (view.count_voters(is_prompt).has_quorum()) return;

        std::string problems = describe_write_failures(view);
        for (const MemberView& member : view.members)
            if (member.is_voter && is_behind(member))
                problems += fmt::format("{}{}, and appends wait until it has caught up", problems.empty() ? "" : "; ",
                                        describe_lag(*before.find(member.name)));
        report.warning("too few of the running voters can accept appends: " + problems);
        report.hint("raftctl why");
        return;
    }

    const size_t needed = up.quorum() - up.matching;
    report.note(fmt::format("{} of {} voters {} running; appends will block until {} more {} started", up.matching,
                            up.total, up.matching == 1 ? "is" : "are", needed, needed == 1 ? "is" : "are"));
    report.hint(next_step_hint(view, cluster));
}

/// Like load_with_warnings(), but falls back to the members' directories if the list of members is unusable.
Result<conf::ClusterSpec> load_to_stop(const Context& context, const std::string& file) {
    const Result<conf::ClusterSpec> spec = load_with_warnings(context, file);
    if (spec || spec.error().code != Errc::bad_input) return spec;

    // A mistake in cluster.toml must not keep the user from stopping the members.
    TRY_VOID(conf::check_cluster_section(file));
    const conf::ClusterSpec on_disk = reconstruct_cluster_spec(file);
    if (on_disk.members.empty()) return spec;
    print_warning(context, spec.error().message + "; no member can start until this is corrected");
    return on_disk;
}

Result<Report> run_stop(const Context& context, const StopOptions& options) {
    TRY(cluster, find_local_cluster(context, load_to_stop));
    TRY_VOID(check_unambiguous_target(context, cluster, Target::directory));
    const Survey before = survey_machine(cluster, SurveyScope::all_users);
    TRY(members, plan_stop(before, options.nodes));

    // A member that hangs delays this query, so it is omitted if the stop must be immediate or leaves no member.
    const bool has_remote =
        std::ranges::any_of(cluster.spec->members, [](const auto& one) { return one.data.empty(); });
    const bool may_leave_quorum = !options.kill && (has_remote || !options.nodes.empty());
    const ClusterView view_before = may_leave_quorum ? observe(cluster, kStopQueryTimeout) : ClusterView();

    // The members that were found are stopped even if others cannot be.
    const Result<void> no_hidden_members = check_no_hidden_members(before, members, options.nodes);
    std::vector<std::string> stopped_gateways;
    TRY(stopped, stop_with_gateways(context, members, stopped_gateways, options.kill));
    TRY_VOID(no_hidden_members);

    // Look again, so that the command does not report success while a selected member is still running.
    const Survey after = survey_machine(cluster, SurveyScope::all_users);
    TRY_VOID(check_no_other_members(after, members, options.nodes));

    Report report(Json::object().add("stopped", Json::string_array(stopped)));
    for (const auto* names : {&stopped, &stopped_gateways})
        for (const std::string& name : *names) report.detail(name + " stopped");
    if (stopped.empty() && stopped_gateways.empty()) report.note("found no running members to stop");
    if (!stopped.empty()) warn_if_quorum_lost(report, cluster, view_before);
    return report;
}

}  // namespace

void add_stop(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "stop",
                                               .arguments = "[MEMBER...]",
                                               .group = "everyday",
                                               .summary = "stop this machine's members",
                                               .examples = "raftctl stop\nraftctl stop n2 --kill",
                                               .is_local = true});
    StopOptions& options = command.set_handler(run_stop);
    command.add_string("MEMBER", options.nodes, "members to stop; default: all on this machine");
    command.add_flag("--kill", options.kill, "stop immediately, as in a crash; acknowledged records are safe");
}

}  // namespace raftd::cli
