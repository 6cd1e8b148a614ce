// `raftctl start`: starts the daemons and gateways of the local members.
#include <unistd.h>

#include <algorithm>
#include <filesystem>

#include "base/format.h"
#include "base/layout.h"
#include "cli/cluster/gateways.h"
#include "cli/cluster/observe.h"
#include "cli/cluster/query.h"
#include "cli/commands/start.h"
#include "cli/files/directories.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/address_check.h"
#include "cli/local/exit_reason.h"
#include "cli/local/launch.h"
#include "cli/local/plans.h"
#include "cli/local/preflight.h"
#include "cli/membership/cluster_file.h"
#include "cli/tls/tls_files.h"
#include "conf/config_index.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/units.h"
#include "view/diagnosis.h"

namespace raftd::cli {
namespace {

constexpr Duration kStartPollInterval = milliseconds(20), kStartQueryTimeout = milliseconds(500);
constexpr Duration kSettleTime = seconds(1);
/// Allows for another attempt of a refused member, which dials again after a second. A peer refuses the first attempt
/// if it has not yet noticed that the member's previous process has exited.
constexpr Duration kFailureSettleTime = seconds(3);
constexpr size_t kStartLogLines = 8;
/// A refusal is logged only once, and must still be found after the warnings that fill the log in kFailureSettleTime.
constexpr size_t kRefusalLogLines = 2000;

/// A start that has passed all checks.
struct PreparedStart {
    Survey survey;
    StartPlan plan;
    std::string daemon;  // the path of raftd
};

/// Runs all preflight checks. Does not start any process. The caller must hold the lock on the cluster directory.
Result<PreparedStart> prepare_start(const Context& context, const LocatedCluster& cluster,
                                    const std::vector<std::string>& names) {
    // Only members that cluster.toml lists can be started. The file may be out of date, so the error says whether the
    // running cluster or a local directory has the member.
    for (const std::string& name : names) {
        if (conf::find_member(*cluster.spec, name) != nullptr) continue;
        const ClusterView view = observe(cluster, kStartQueryTimeout);
        const auto member = std::ranges::find(view.members, name, &MemberView::name);
        return unlisted_member_error(cluster, scan_member_dirs(cluster), name,
                                     member == view.members.end() ? std::nullopt : std::optional(member->client));
    }

    // A process whose directory was deleted or replaced stops by itself, but keeps its ports for a moment.
    wait_for_orphans(cluster.dir);
    Survey survey = survey_machine(cluster, SurveyScope::cluster_users);
    TRY(plan, plan_start(survey, names));
    if (names.empty()) warn_of_unlisted_members(context, survey);

    // A host name that does not resolve yet is only a warning, because the daemon waits for it at startup.
    TRY(daemon, check_ready_to_start(plan.stopped, {}, AddressWait::unresolved));
    for (const AddressProblem& problem : find_address_problems(cluster, plan.stopped)) {
        if (problem.is_harmless) continue;
        print_warning(context, problem.message);
        print_hint(context, problem.hint);
    }
    for (const LocalMember& member : plan.stopped)
        for (const Error& unknown : find_unknown_users(member)) {
            print_warning(context, member.spec.name + ": " + unknown.message);
            print_hint(context, unknown.hint);
        }
    return PreparedStart{std::move(survey), std::move(plan), std::move(daemon)};
}

Error early_exit_error(const LaunchedProcess& launched) {
    constexpr int kBadConfiguration = 2;  // the only exit code that raftd and raftctl share

    std::vector<std::string> lines = read_log_since_launch(launched, kStartLogLines);
    std::string text =
        fmt::format("{} exited during startup with exit code {}; last lines of {}:", launched.program.subject(),
                    *launched.exit_code, log_location(launched.program));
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
    return std::ranges::any_of(view.leader->status->members(), [&](const pb::MemberInfo& member) {
        return member.id() == raw(daemon.program.member.spec.id);
    });
}

/// Returns the daemon's entry in `view`, or nullptr if the daemon did not respond. Matches by ID, because a
/// replacement has the same name as the member that it replaces.
const MemberView* find_launched_member(const ClusterView& view, const LaunchedProcess& daemon) {
    for (const auto* list : {&view.members, &view.non_members})
        for (const MemberView& member : *list)
            if (member.status && member.id == raw(daemon.program.member.spec.id)) return &member;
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
        // After one exit, the other daemons get a little more time, so that one error can name all that have failed.
        if (exit_error && !settling) settling.emplace(kSettleTime);

        const bool is_settled = std::ranges::all_of(launched, [](const LaunchedProcess& daemon) {
            return daemon.exit_code || is_responding(daemon.program.member);
        });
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
std::optional<Error> find_join_refusal(const PreparedStart& start, const ClusterView& view,
                                       const LaunchedProcess& daemon) {
    const std::string &name = daemon.program.member.spec.name, &cluster_name = start.survey.cluster.spec->name;

    // A member that the leader does not know either has not been admitted yet or was removed.
    if (view.leader != nullptr && !is_in_configuration(view, daemon)) {
        const MemberView* member = find_launched_member(view, daemon);
        const bool is_awaiting_admission = member != nullptr && !was_removed(*member);
        for (const Finding& finding : diagnose(view, {}, 0))
            if (finding.cause == "not_a_member" && finding.member == name && is_awaiting_admission)
                return error(Errc::conflict, finding.message, finding.hint);

        // After a replacement, the block with this name describes the successor and must stay.
        const bool has_successor = std::ranges::any_of(
            view.leader->status->members(), [&](const pb::MemberInfo& other) { return other.name() == name; });
        std::string hint = "raftctl stop " + name;
        if (!has_successor && !conf::has_config_index(*start.survey.cluster.spec))
            hint += ", then delete its block from the source of " + start.survey.cluster.file;
        return error(Errc::conflict, fmt::format("{} is running, but was removed from {}", name, cluster_name), hint);
    }

    // Otherwise, only the daemon's log shows that a connection to a peer was refused.
    const ExitReason refusal = find_peer_refusal(read_log_since_launch(daemon, kRefusalLogLines));
    if (refusal.message.empty()) return std::nullopt;

    // If the cluster has certificates and this member does not use TLS, that explains the refusal.
    const auto settings = conf::load_node_settings(daemon.program.member.config_file());
    if (settings && settings->tls.dir.empty() &&
        locate_ca(start.survey.cluster.dir, *start.survey.cluster.spec) != CaLocation::none)
        return error(Errc::denied,
                     fmt::format("{} is running without a certificate, but the other members of {} require one", name,
                                 cluster_name),
                     locate_ca(start.survey.cluster.dir, *start.survey.cluster.spec) == CaLocation::external
                         ? "copy [tls] from another member's raftd.toml, then run raftctl restart " + name
                         : "raftctl tls init && raftctl restart " + name);
    return error(Errc::conflict, fmt::format("{} is running, but another member rejects it: {}", name, refusal.message),
                 refusal.hint);
}

/// Returns true if the member's address did not serve the request. A timeout only shows that the member is slow.
bool is_turned_away(const MemberView& member) { return !member.status && member.reason != Reason::response_timeout; }

/// Returns a problem that prevents the members from becoming ready and that waiting will not resolve, if
/// there is one.
std::optional<Error> find_permanent_failure(const PreparedStart& start, const ClusterView& view,
                                            const std::vector<LaunchedProcess>& launched) {
    // Waiting does not resolve a denied status request. The exception is a member that does not use TLS yet, because
    // the members may be restarted one at a time.
    if (Error denied = denial_or({}); denied.code == Errc::denied && denied.reason != Reason::tls_unsupported) {
        denied.message = "the members are running, but their status cannot be queried: " + denied.message;
        return denied;
    }

    for (const LaunchedProcess& daemon : launched)
        if (auto refusal = find_join_refusal(start, view, daemon)) return refusal;

    // A leader that cannot persist the identity of a new peer rejects that peer.
    if (view.leader != nullptr)
        if (const AlarmInfo* alarm = find_write_alarm(*view.leader);
            alarm != nullptr && alarm->kind == AlarmKind::log_removed)
            return error(Errc::unavailable, format_summary(view), "raftctl why");

    // A member that responds on its admin socket, but not at its client address, was started with other files.
    for (const LocalMember& member : start.plan.running)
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
bool are_missing_members_remote(const PreparedStart& start, const ClusterView& view) {
    return std::ranges::all_of(view.members, [&](const MemberView& member) {
        const conf::MemberSpec* listed = conf::find_member(*start.survey.cluster.spec, member.name);
        return member.status || listed == nullptr || listed->data.empty();
    });
}

/// Polls the cluster until the start is complete as `wait_mode` defines it, and returns the last view. Fails early if a
/// launched process exits, or if a cause of failure persists.
Result<ClusterView> wait_until_started(const Context& context, const PreparedStart& start,
                                       std::vector<LaunchedProcess>& launched, StartWait wait_mode) {
    // Waiting for a leader is pointless if too few voters will be running to elect one.
    const bool needs_leader = wait_mode == StartWait::leader && start.plan.can_form_quorum;
    const Deadline deadline(context.timeout);
    std::optional<Deadline> settling;  // grace period, in case an apparent failure is transient
    bool has_announced = false;

    while (true) {
        if (auto exit_error = find_early_exits(launched)) return *exit_error;
        ClusterView view = observe_while_waiting(start.survey.cluster, deadline);
        TRY_VOID(check_status_allowed());
        if (is_start_complete(view, launched, needs_leader)) return view;

        // Report a cause only once it has lasted for kFailureSettleTime, or when the time is up.
        const auto cause = find_permanent_failure(start, view, launched);
        if (cause && !settling) settling.emplace(kFailureSettleTime);
        if (!cause) settling.reset();
        if (cause && (settling->has_expired() || deadline.has_expired())) return *cause;

        // If the daemons are up and only other voters are missing, say so once, or the command would appear to hang.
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
                     has_announced && are_missing_members_remote(start, view)
                         ? "run raftctl start on the other machines"
                         : "raftctl why");
    }
}

void print_started_note(const Context& context, const PreparedStart& start,
                        const std::vector<LaunchedProcess>& launched) {
    std::string line;
    for (const LocalMember& member : start.plan.running) {
        const std::optional<pid_t> pid = visible_pid(start.survey.facts(member).daemon);
        line += fmt::format("{}{} is already running (pid {})", line.empty() ? "" : "  ", member.spec.name,
                            pid ? std::to_string(*pid) : "unknown");
    }

    for (const LaunchedProcess& daemon : launched)
        if (!daemon.exit_code)
            line += fmt::format("{}{} started (pid {})", line.empty() ? "" : "  ", daemon.program.member.spec.name,
                                daemon.pid);

    if (!line.empty()) print_note(context, line);
}

Json started_to_json(const PreparedStart& start, const std::vector<LaunchedProcess>& launched, const ClusterView* view,
                     const GatewayAddresses& gateways) {
    Json members = Json::array();
    for (const LocalMember& member : start.plan.running) {
        const int pid = visible_pid(start.survey.facts(member).daemon).value_or(-1);
        members.add(Json::object().add("name", member.spec.name).add("pid", pid).add("state", "running"));
    }
    for (const LaunchedProcess& daemon : launched)
        members.add(Json::object()
                        .add("name", daemon.program.member.spec.name)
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

GatewayAddresses start_planned_gateways(const Context& context, const PreparedStart& start,
                                        const std::vector<std::string>& names) {
    std::vector<std::string> running;
    for (const LocalMember& member : start.plan.running) running.push_back(member.spec.name);
    return start_gateways(context, start.survey.cluster, names, running);
}

/// Starts the gateways after a failed start if any member is running, so that the member is usable over HTTP.
void start_gateways_of_survivors(const Context& context, const PreparedStart& start,
                                 const std::vector<LaunchedProcess>& launched, const std::vector<std::string>& names) {
    const auto is_alive = [](const LaunchedProcess& daemon) { return !daemon.exit_code; };
    const bool is_any_running = !start.plan.running.empty() || std::ranges::any_of(launched, is_alive);
    if (is_any_running && !is_interrupted())
        print_gateway_addresses(context, start.survey.cluster, start_planned_gateways(context, start, names));
}

/// Waits for the launched daemons as long as `wait_mode` asks. Returns the last view of the cluster, if there was one.
Result<std::optional<ClusterView>> wait_for_daemons(const Context& context, PreparedStart& start,
                                                    std::vector<LaunchedProcess>& launched, StartWait wait_mode) {
    const auto responded = wait_until_responding(context, launched);
    std::ranges::for_each(launched, poll_exit);  // also picks up the PIDs of daemons started by systemd
    if (!context.is_json()) print_started_note(context, start, launched);

    if (!responded) return responded.error();
    if (wait_mode == StartWait::none) return std::optional<ClusterView>();

    // A daemon may listen at another address than cluster.toml says, so also query it through its admin socket.
    add_unlisted_endpoints(context, start.survey.cluster);
    TRY(view, wait_until_started(context, start, launched, wait_mode));
    return std::optional(std::move(view));
}

/// Calls warn_of_missing_dirs() with what the leader in `view` knows. `view` may be null.
void warn_of_lost_members(const Context& context, const LocatedCluster& cluster, const ClusterView* view) {
    if (view == nullptr || view->leader == nullptr) return warn_of_missing_dirs(context, cluster);
    warn_of_missing_dirs(context, cluster, [view](const std::string& name) {
        return std::ranges::count(view->leader->status->members(), name, &pb::MemberInfo::name) != 0;
    });
}

/// Returns true if the member has a process that turns requests away, as it does while it starts or stops.
bool is_starting_or_stopping(const LocatedCluster& cluster, const LocalMember& member) {
    if (!visible_pid(find_process(daemon_of(member)))) return false;
    const MemberResponse reply = query_status(member.admin_endpoint(), kStartQueryTimeout);
    if (reply.response || reply.is_denied || reply.reason == Reason::response_timeout) return false;

    // A member does not create its socket again if that is deleted.
    std::error_code ec;
    return std::filesystem::exists(layout::admin_socket(member.data_dir), ec) ||
           !query_status(member.spec.client, kStartQueryTimeout, cluster.spec->id).response;
}

/// Returns true if the member's admin socket accepts a connection and ends it. A member that starts does not listen.
bool is_stopping(const LocalMember& member) {
    const MemberResponse reply = query_status(member.admin_endpoint(), kStartQueryTimeout);
    return !reply.response && reply.reason == Reason::none &&
           ::eaccess(layout::admin_socket(member.data_dir).c_str(), W_OK) == 0;
}

/// Waits until each selected member serves or has no process, because one that is stopping would count as running, and
/// then exit. A timeout is a failure only for a member that is stopping, because opening a large log can take a long
/// time.
Result<void> wait_for_stopping_members(const Context& context, const LocatedCluster& cluster,
                                       const std::vector<std::string>& names) {
    const Deadline deadline(context.timeout);
    const auto members = local_members(cluster, names);
    if (!members) return {};  // prepare_start() explains the problem

    for (const LocalMember& member : *members) {
        while (is_starting_or_stopping(cluster, member)) {
            if (deadline.wait_to_poll(kStartPollInterval)) continue;
            if (is_interrupted()) return interrupted_error();
            if (!is_stopping(member)) break;
            return error(
                Errc::unavailable,
                fmt::format("{} is still stopping after {}", member.spec.name, format_duration(context.timeout)),
                "raftctl restart " + member.spec.name);
        }
    }
    return is_interrupted() ? interrupted_error() : Result<void>();
}

/// Locks the cluster directory, runs the checks, and launches the stopped members into `launched`.
Result<PreparedStart> launch_stopped_members(const Context& context, const std::vector<std::string>& names,
                                             std::vector<LaunchedProcess>& launched) {
    TRY(cluster, find_local_cluster(context));
    TRY_VOID(wait_for_stopping_members(context, cluster, names));
    TRY(lock, ClusterDirLock::acquire(cluster.dir, context.timeout));  // or two commands could start a member twice
    TRY(start, prepare_start(context, cluster, names));

    for (const LocalMember& member : start.plan.stopped) {
        TRY(daemon, launch(context, start.daemon, member));
        launched.push_back(std::move(daemon));
    }
    return start;
}

}  // namespace

Result<Report> run_start(const Context& context, const StartOptions& options) {
    std::vector<LaunchedProcess> launched;
    TRY(start, launch_stopped_members(context, options.nodes, launched));
    const LocatedCluster& cluster = start.survey.cluster;

    auto waited = wait_for_daemons(context, start, launched, options.wait);
    if (options.nodes.empty()) warn_of_lost_members(context, cluster, waited && *waited ? &**waited : nullptr);
    if (!waited) {
        start_gateways_of_survivors(context, start, launched, options.nodes);
        return waited.error();
    }

    const GatewayAddresses gateways = start_planned_gateways(context, start, options.nodes);
    std::optional<ClusterView>& view = *waited;
    // With --wait none, there is no view of the cluster, and the command does not wait for the gateways either.
    if (!view) {
        print_gateway_addresses(context, cluster, gateways);
        Report report(started_to_json(start, launched, nullptr, gateways));
        // A running gateway may be waiting for its address.
        return report.fail_unless(check_gateways_match(cluster, options.nodes, {}));
    }

    // Wait for the gateways to register, because only then do they open their Kafka ports. If no local gateway is
    // serving, only check the gateways once, for the summary.
    if (gateways.urls.empty())
        check_gateways(cluster, *view, kGatewayCheckTimeout);
    else
        view = wait_for_gateways(context, cluster, options.nodes);
    if (is_interrupted()) return interrupted_error();

    if (!context.is_json()) print_note(context, format_summary(*view));
    print_gateway_addresses(context, cluster, gateways);
    print_kafka_warnings(context, *view);

    Report report(started_to_json(start, launched, &*view, gateways));
    if (!conf::has_config_index(*cluster.spec)) report.hint(cluster_file_hint(cluster, *view));
    return report.fail_unless(check_gateways_match(cluster, options.nodes, gateways.failed));
}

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
