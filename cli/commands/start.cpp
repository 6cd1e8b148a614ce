// `raftctl start`: starts the daemons and gateways of the local members.
#include <algorithm>

#include "base/format.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/query.h"
#include "cli/files/directories.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/address_check.h"
#include "cli/local/exit_reason.h"
#include "cli/local/launch.h"
#include "cli/local/preflight.h"
#include "cli/tls/tls_files.h"
#include "conf/load.h"
#include "conf/units.h"
#include "view/diagnosis.h"

namespace raftd::cli {
namespace {

enum class StartWait : uint8_t { leader, ready, none };

struct StartOptions {
    std::vector<std::string> nodes;  // empty selects all local members
    StartWait wait = StartWait::leader;
};

constexpr Duration kStartPollInterval = milliseconds(20), kStartQueryTimeout = milliseconds(500);
constexpr Duration kSettleTime = seconds(1);
/// Allows for another attempt of a refused member, which dials again after a second. A peer refuses the first attempt
/// if it has not yet noticed that the member's previous process has exited.
constexpr Duration kFailureSettleTime = seconds(3);
constexpr size_t kStartLogLines = 8;
/// A refusal is logged only once, and must still be found after the warnings that fill the log in kFailureSettleTime.
constexpr size_t kRefusalLogLines = 2000;

struct StartPlan {
    LocatedCluster cluster;
    std::string daemon;
    std::vector<LocalMember> stopped;                    // members to start
    std::vector<std::pair<LocalMember, pid_t>> running;  // members that are already running
    std::optional<ClusterDirLock> lock;                  // prevents concurrent commands from starting a member twice
};

/// Returns the error for a member that cluster.toml does not list. The message depends on whether the cluster
/// knows the member and whether the member has a local directory.
Error unlisted_member_error(const LocatedCluster& cluster, const std::string& name) {
    const std::string& cluster_name = cluster.spec->name;
    const ClusterView view = observe(cluster, kStartQueryTimeout);
    const std::vector<LocalMember> on_disk = scan_member_dirs(cluster);
    const auto local_match =
        std::ranges::find(on_disk, name, [](const LocalMember& candidate) { return candidate.spec.name; });
    for (const MemberView& member : view.members)
        if (member.name == name)
            return error(Errc::not_found,
                         fmt::format("{} is a member of {} at {}, but is not listed in {}", name, cluster_name,
                                     member.client, cluster.file),
                         local_match == on_disk.end() ? "on the member's machine, run raftctl start " + name
                                                      : "raftctl member apply --rebase && raftctl start " + name);
    for (const LocalMember& former : on_disk)
        if (former.spec.name == name)
            return error(Errc::not_found,
                         fmt::format("{} was removed from {} or was never added; its directory is {}", name,
                                     cluster_name, former.dir),
                         "raftctl member list");
    std::string names;
    for (const conf::MemberSpec& member : cluster.spec->members) names += (names.empty() ? "" : ", ") + member.name;
    return error(Errc::not_found,
                 fmt::format("{} has no member named `{}`; the members are {}", cluster_name, name, names),
                 conf::is_valid_name(name) ? "raftctl member add " + name + " --local" : "raftctl status");
}

/// Locks the cluster directory and runs all preflight checks. Does not start any process.
Result<StartPlan> make_start_plan(const Context& context, const StartOptions& options) {
    StartPlan plan;
    TRY(cluster, find_local_cluster(context));
    plan.cluster = std::move(cluster);
    TRY(lock, ClusterDirLock::acquire(plan.cluster.dir, context.timeout));
    plan.lock.emplace(std::move(lock));
    for (const std::string& name : options.nodes)
        if (conf::find_member(*plan.cluster.spec, name) == nullptr) return unlisted_member_error(plan.cluster, name);
    TRY_VOID(check_member_dirs(plan.cluster, options.nodes));
    TRY(members, local_members(plan.cluster, options.nodes));
    TRY_VOID(check_accessible(members));
    if (options.nodes.empty()) warn_of_skipped_members(context, plan.cluster);
    wait_for_orphans(plan.cluster.dir);
    for (LocalMember& member : members) {
        pid_t pid = running_pid(member);
        if (pid != 0)
            plan.running.emplace_back(std::move(member), pid);
        else
            plan.stopped.push_back(std::move(member));
    }
    TRY(daemon, check_ready_to_start(plan.stopped, {}, AddressWait::unresolved));
    for (const AddressProblem& problem : find_address_problems(plan.cluster, plan.stopped)) {
        if (problem.is_harmless) continue;
        print_warning(context, problem.message);
        print_hint(context, problem.hint);
    }
    plan.daemon = std::move(daemon);
    return plan;
}

Error early_exit_error(const LaunchedProcess& launched) {
    constexpr int kBadConfiguration = 2;  // the only exit code that raftd and raftctl share
    std::vector<std::string> lines = read_log_since_launch(launched, kStartLogLines);
    std::string text =
        fmt::format("{} exited during startup with exit code {}; last lines of {}:", launched.member.spec.name,
                    *launched.exit_code, log_location(launched.member));
    for (const std::string& line : lines) text += "\n    " + escape_unprintable(line);
    std::string hint = find_exit_reason(lines).hint;
    return error(*launched.exit_code == kBadConfiguration ? Errc::bad_input : Errc::failed, text,
                 hint.empty() ? "run raftctl doctor to check the disk, ports, limits and settings" : hint);
}

/// Returns one error that describes all launched daemons that have exited, or std::nullopt if none has.
std::optional<Error> find_early_exits(std::vector<LaunchedProcess>& launched) {
    std::optional<Error> combined;
    for (LaunchedProcess& daemon : launched) {
        poll_exit(daemon);
        if (!daemon.exit_code) continue;
        Error exit_error = early_exit_error(daemon);
        if (combined)
            combined->message += "\n    " + exit_error.message;
        else
            combined = std::move(exit_error);
    }
    return combined;
}

/// Returns true if the leader's configuration includes the daemon's member. Requires `view.leader`.
bool is_in_configuration(const ClusterView& view, const LaunchedProcess& daemon) {
    return std::ranges::any_of(view.leader->status->members(),
                               [&](const pb::MemberInfo& member) { return member.id() == raw(daemon.member.spec.id); });
}

/// Returns the daemon's entry in `view`, or nullptr if the daemon did not respond. Matches by ID, because a
/// replacement has the same name as the member that it replaces.
const MemberView* find_launched_member(const ClusterView& view, const LaunchedProcess& daemon) {
    for (const auto* list : {&view.members, &view.non_members})
        for (const MemberView& member : *list)
            if (member.status && member.id == raw(daemon.member.spec.id)) return &member;
    return nullptr;
}

/// Returns true if all launched daemons respond and, if `needs_leader` is set, have joined a leader.
bool is_start_complete(const ClusterView& view, const std::vector<LaunchedProcess>& launched, bool needs_leader) {
    if (needs_leader && view.leader == nullptr) return false;
    return std::ranges::all_of(launched, [&](const LaunchedProcess& daemon) {
        const MemberView* member = find_launched_member(view, daemon);
        return member != nullptr && (!needs_leader || (member->is_connected && is_in_configuration(view, daemon)));
    });
}

/// Returns true if the running local voters and all remote voters together form a majority.
bool can_form_quorum(const StartPlan& plan, const std::vector<LaunchedProcess>& launched) {
    size_t voters = 0, possible = 0;
    auto local = local_members(plan.cluster, {});
    for (const conf::MemberSpec& member : plan.cluster.spec->members) {
        if (member.learner) continue;
        ++voters;
        bool is_local = false, is_running = false;
        for (const LocalMember& candidate : local ? *local : std::vector<LocalMember>{})
            if (candidate.spec.name == member.name) {
                is_local = true;
                is_running = running_pid(candidate) != 0;
            }
        for (const LaunchedProcess& daemon : launched)
            is_running = is_running || daemon.member.spec.name == member.name;
        possible += !is_local || is_running;
    }
    return possible * 2 > voters;
}

/// Returns true if the member responds on its admin socket, which does not require a certificate.
bool is_responding(const LocalMember& member) {
    return query_status(member.admin_endpoint(), kStartQueryTimeout).response.has_value();
}

/// Waits until every launched daemon responds or exits, and fails if any has exited. A daemon that rejects
/// its settings or data exits before it responds.
Result<void> wait_until_responding(const Context& context, std::vector<LaunchedProcess>& launched) {
    const Deadline deadline(context.timeout);
    std::optional<Deadline> settling;  // starts at the first exit, to collect further exits
    while (true) {
        const auto exit_error = find_early_exits(launched);
        if (exit_error && !settling) settling.emplace(kSettleTime);
        const bool is_settled = std::ranges::all_of(
            launched, [](const LaunchedProcess& daemon) { return daemon.exit_code || is_responding(daemon.member); });
        const bool is_done = is_settled || (settling && settling->has_expired());
        if (!is_done && deadline.wait_to_poll(kStartPollInterval)) continue;
        if (!is_done && is_interrupted())
            return error(Errc::failed, "interrupted; the members that were started are still running");
        // A timeout is not a failure, because opening a large log can take a long time.
        return exit_error ? Result<void>(*exit_error) : Result<void>();
    }
}

/// Returns the reason why the other members reject the running daemon, or std::nullopt if they have not
/// rejected it.
std::optional<Error> find_join_refusal(const StartPlan& plan, const ClusterView& view, const LaunchedProcess& daemon) {
    const std::string &name = daemon.member.spec.name, &cluster_name = plan.cluster.spec->name;
    if (view.leader != nullptr && !is_in_configuration(view, daemon)) {
        const MemberView* member = find_launched_member(view, daemon);
        const bool is_awaiting_admission = member != nullptr && !was_removed(*member);
        for (const Finding& finding : diagnose(view, {}, 0))
            if (finding.cause == "not_a_member" && finding.member == name && is_awaiting_admission)
                return error(Errc::conflict, finding.message, finding.hint);
        return error(Errc::conflict, fmt::format("{} is running, but was removed from {}", name, cluster_name),
                     "raftctl stop " + name);
    }
    const ExitReason refusal = find_peer_refusal(read_log_since_launch(daemon, kRefusalLogLines));
    if (refusal.message.empty()) return std::nullopt;
    const auto settings = conf::load_node_settings(daemon.member.config_file());
    if (settings && settings->tls.dir.empty() && locate_ca(plan.cluster.dir, *plan.cluster.spec) != CaLocation::none)
        return error(Errc::denied,
                     fmt::format("{} is running without a certificate, but the other members of {} require one", name,
                                 cluster_name),
                     locate_ca(plan.cluster.dir, *plan.cluster.spec) == CaLocation::external
                         ? "copy [tls] from another member's raftd.toml, then run raftctl restart " + name
                         : "raftctl tls init && raftctl restart " + name);
    return error(Errc::conflict, fmt::format("{} is running, but another member rejects it: {}", name, refusal.message),
                 refusal.hint);
}

/// Returns true if the member's address did not serve the request. A timeout only shows that the member is slow.
bool is_turned_away(const MemberView& member) { return !member.status && member.reason != Reason::response_timeout; }

/// Returns a problem that prevents the members from becoming ready and that waiting will not resolve, if
/// there is one.
std::optional<Error> find_permanent_failure(const StartPlan& plan, const ClusterView& view,
                                            const std::vector<LaunchedProcess>& launched) {
    // Keep waiting for members that do not use TLS yet, because they may be restarted one at a time.
    if (Error denied = denial_or({}); denied.code == Errc::denied && denied.reason != Reason::tls_unsupported) {
        denied.message = "the members are running, but their status cannot be queried: " + denied.message;
        return denied;
    }
    for (const LaunchedProcess& daemon : launched)
        if (auto refusal = find_join_refusal(plan, view, daemon)) return refusal;
    // A leader that cannot persist the identity of a new peer rejects that peer.
    if (view.leader != nullptr)
        if (const AlarmInfo* alarm = find_write_alarm(*view.leader);
            alarm != nullptr && alarm->kind == AlarmKind::log_removed)
            return error(Errc::unavailable, format_summary(view), "raftctl why");
    for (const auto& [member, process] : plan.running)
        for (const MemberView& observed : view.members)
            if (observed.name == member.spec.name && is_turned_away(observed) && is_responding(member))
                return error(Errc::conflict,
                             fmt::format("{} is running, but does not match its current configuration files: {}: {}",
                                         observed.name, observed.client, observed.failure),
                             observed.is_wrong_cluster ? kWrongClusterHint : "raftctl restart");
    return std::nullopt;
}

/// Describes the voters that do not respond, such as "n2, n3 (connection refused)". Returns an empty string
/// if a quorum responds.
std::string describe_missing_voters(const ClusterView& view) {
    if (view.count_voters_up().has_quorum()) return "";
    std::string names, reason;
    for (const MemberView& member : view.members)
        if (member.is_voter && !member.status) {
            names += (names.empty() ? "" : ", ") + member.name;
            reason = member.failure;
        }
    return fmt::format("{} ({})", names, reason);
}

/// Returns true if no unresponsive member belongs to this machine.
bool are_missing_members_remote(const StartPlan& plan, const ClusterView& view) {
    return std::ranges::all_of(view.members, [&](const MemberView& member) {
        const conf::MemberSpec* listed = conf::find_member(*plan.cluster.spec, member.name);
        return member.status || listed == nullptr || listed->data.empty();
    });
}

Result<ClusterView> wait_until_started(const Context& context, const StartPlan& plan,
                                       std::vector<LaunchedProcess>& launched, StartWait wait_mode) {
    const bool needs_leader = wait_mode == StartWait::leader && can_form_quorum(plan, launched);
    const Deadline deadline(context.timeout);
    std::optional<Deadline> settling;  // grace period, in case an apparent failure is transient
    bool has_announced = false;
    while (true) {
        if (auto exit_error = find_early_exits(launched)) return *exit_error;
        ClusterView view = observe_while_waiting(plan.cluster, deadline);
        TRY_VOID(check_status_allowed());
        if (is_start_complete(view, launched, needs_leader)) return view;
        const auto cause = find_permanent_failure(plan, view, launched);
        if (cause && !settling) settling.emplace(kFailureSettleTime);
        if (!cause) settling.reset();
        if (cause && (settling->has_expired() || deadline.has_expired())) return *cause;
        const std::string missing = describe_missing_voters(view);
        const bool lacks_only_votes = !cause && !missing.empty();
        if (lacks_only_votes && !has_announced && is_start_complete(view, launched, false)) {
            print_note(
                context,
                "waiting for a leader; the election requires votes from members that are not responding: " + missing);
            has_announced = true;
        }
        if (deadline.wait_to_poll(kStartPollInterval)) continue;
        if (is_interrupted())
            return error(Errc::failed, "interrupted; the members that were started are still running");
        return error(Errc::unavailable, error_reason(view),
                     fmt::format("{} within {}: {}", needs_leader ? "no leader" : "not ready",
                                 format_duration(context.timeout), format_summary(view)),
                     has_announced && are_missing_members_remote(plan, view) ? "run raftctl start on the other machines"
                                                                             : "raftctl why");
    }
}

void print_started_note(const Context& context, const StartPlan& plan, const std::vector<LaunchedProcess>& launched) {
    std::string line;
    for (const auto& [member, pid] : plan.running)
        line += fmt::format("{}{} is already running (pid {})", line.empty() ? "" : "  ", member.spec.name,
                            pid > 0 ? std::to_string(pid) : "unknown");
    for (const LaunchedProcess& daemon : launched)
        if (!daemon.exit_code)
            line += fmt::format("{}{} started (pid {})", line.empty() ? "" : "  ", daemon.member.spec.name, daemon.pid);
    if (!line.empty()) print_note(context, line);
}

Json started_to_json(const StartPlan& plan, const std::vector<LaunchedProcess>& launched, const ClusterView* view,
                     const GatewayAddresses& gateways) {
    Json members = Json::array();
    for (const auto& [member, pid] : plan.running)
        members.add(
            Json::object().add("name", member.spec.name).add("pid", static_cast<int>(pid)).add("state", "running"));
    for (const LaunchedProcess& daemon : launched)
        members.add(Json::object()
                        .add("name", daemon.member.spec.name)
                        .add("pid", static_cast<int>(daemon.pid))
                        .add("state", "started"));
    const bool has_leader = view != nullptr && view->leader != nullptr;
    return Json::object()
        .add("members", members)
        .add("http", Json::string_array(gateways.urls))
        .add("kafka", Json::string_array(gateways.kafka_brokers))
        .add("leader", has_leader ? std::optional(view->leader->name) : std::nullopt)
        .add("state", view != nullptr ? std::optional(to_string(view->state)) : std::nullopt);
}

GatewayAddresses start_planned_gateways(const Context& context, const StartPlan& plan,
                                        const std::vector<std::string>& names) {
    std::vector<std::string> running;
    for (const auto& [member, process] : plan.running) running.push_back(member.spec.name);
    return start_gateways(context, plan.cluster, names, running);
}

/// Reports `failure`. If any member is running, first starts the gateways, so that the member is usable over
/// HTTP.
ExitCode fail_start(const Context& context, const StartPlan& plan, const std::vector<LaunchedProcess>& launched,
                    const std::vector<std::string>& names, const Error& failure) {
    const bool is_any_running =
        !plan.running.empty() ||
        std::ranges::any_of(launched, [](const LaunchedProcess& daemon) { return !daemon.exit_code; });
    if (is_any_running && !is_interrupted())
        print_gateway_addresses(context, plan.cluster, start_planned_gateways(context, plan, names));
    return fail_interruptible(context, failure);
}

Result<ExitCode> run_start(const Context& context, const StartOptions& options) {
    TRY(plan, make_start_plan(context, options));
    std::vector<LaunchedProcess> launched;
    for (const LocalMember& member : plan.stopped) {
        TRY(daemon, launch(context, plan.daemon, member));
        launched.push_back(std::move(daemon));
    }
    plan.lock.reset();
    const auto responded = wait_until_responding(context, launched);
    std::ranges::for_each(launched, poll_exit);  // also picks up the PIDs of daemons started by systemd
    if (context.output == Output::text) print_started_note(context, plan, launched);
    if (!responded) return fail_start(context, plan, launched, options.nodes, responded.error());
    if (options.wait == StartWait::none) {
        const GatewayAddresses gateways = start_planned_gateways(context, plan, options.nodes);
        print_gateway_addresses(context, plan.cluster, gateways);
        print_result(context, started_to_json(plan, launched, nullptr, gateways));
        return finish_output(ExitCode::success);
    }
    auto view = wait_until_started(context, plan, launched, options.wait);
    if (!view) return fail_start(context, plan, launched, options.nodes, view.error());
    const GatewayAddresses gateways = start_planned_gateways(context, plan, options.nodes);
    if (gateways.urls.empty())
        check_gateways(plan.cluster, *view, kGatewayCheckTimeout);
    else
        *view = wait_for_gateways(context, plan.cluster, options.nodes);
    if (is_interrupted()) return ExitCode::interrupted;
    if (context.output == Output::text) print_note(context, format_summary(*view));
    print_gateway_addresses(context, plan.cluster, gateways);
    print_kafka_warnings(context, *view);
    print_result(context, started_to_json(plan, launched, &*view, gateways));
    return finish_output(ExitCode::success);
}

}  // namespace

void add_start(Command& raftctl) {
    Command& command = raftctl.add_subcommand({.name = "start",
                                               .arguments = "[MEMBER...]",
                                               .group = "everyday",
                                               .summary = "start this machine's members",
                                               .examples = "raftctl start\nraftctl start n2 --wait ready",
                                               .is_local = true});
    StartOptions& options = command.set_handler(run_start);
    command.add_string("MEMBER", options.nodes, "members to start; default: all on this machine");
    command.add_choice(
        "--wait", options.wait, {{"leader", StartWait::leader}, {"none", StartWait::none}, {"ready", StartWait::ready}},
        "wait until a leader is elected (default), the members are ready, or the processes have started");
}

}  // namespace raftd::cli
