// `raftctl run`: runs one member and its gateway in the foreground, typically in a container. The command either
// follows the files of a directory that another command has created, or configures a volume from its environment:
//
//     settings (cli/run/environment.h) -> volume (cli/run/volume.h) -> bootstrap, restore or recovery -> the member
//
// cli/run/supervisor.h handles the processes, and cli/commands/probe.cpp checks them.
#include <unistd.h>

#include <algorithm>
#include <csignal>
#include <filesystem>

#include "base/check.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "cli/cluster/gateways.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/credentials.h"
#include "cli/local/plans.h"
#include "cli/local/ports.h"
#include "cli/local/preflight.h"
#include "cli/local/supervision.h"
#include "cli/local/systemd.h"
#include "cli/membership/member_edit.h"
#include "cli/run/supervisor.h"
#include "cli/run/volume.h"
#include "conf/exposure.h"
#include "conf/load.h"
#include "daemon/bootstrap/bootstrap.h"
#include "daemon/bootstrap/member_keys.h"
#include "io/asio/loop.h"
#include "io/asio/tls.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

struct RunOptions {
    std::string member;
};

/// How often the children are checked, the membership is read and a waiting volume reloads its certificate.
constexpr Duration kRunCheckInterval = seconds(1);
constexpr Duration kBootstrapTurnInterval = milliseconds(50), kRunQueryTimeout = milliseconds(500);
/// A member dials a missing peer at least every 1.5 seconds (daemon/peers/peers.cpp).
constexpr Duration kClusterCreationDelay = seconds(2);

ExitCode log_start_failure(Supervisor& supervisor, const Error& failure) {
    const ExitCode exit = to_exit_code(effective_error_code(failure));
    LogLine(supervisor, LogLevel::error, "start_failed")("message", failure.message)("hint", failure.hint)(
        "exit", static_cast<int>(exit));
    return exit;
}

/// Starts the member's gateway if cluster.toml currently gives it one, and systemd does not.
void start_supervised_gateway(Supervisor& supervisor, const std::string& cluster_file, const LocalMember& member) {
    const auto spec = conf::load_cluster_spec(cluster_file);
    const conf::MemberSpec* listed = spec ? conf::find_member(*spec, member.spec.name) : nullptr;
    if (listed == nullptr || !conf::has_gateway(*listed)) return;
    if (const auto unit = find_unit(gateway_of(member)); unit && *unit) return;

    const auto program = find_program("raftgate");
    const Result<void> started =
        program ? supervisor.start(supervisor.gateway(), {*program, "--config", member.config_file(), "--log-stderr"})
                : program.error();
    if (!started) LogLine(supervisor, LogLevel::error, "gateway_exited")("message", started.error().message);
}

/// Runs the daemon `args` and the gateway until the daemon exits, the command is interrupted, or `should_continue`
/// returns false for the member's status. Returns the daemon's exit code.
Result<ExitCode> supervise_member(Supervisor& supervisor, const std::string& cluster_file, const LocalMember& member,
                                  std::vector<std::string> args,
                                  const std::function<bool(const pb::Status&)>& should_continue) {
    TRY_VOID(supervisor.start(supervisor.daemon(), std::move(args)));
    const auto is_running = [&] { return supervisor.daemon().pid != 0 && !is_interrupted(); };

    // Check the processes once per kRunCheckInterval. A gateway that has exited is started again, but the exit of the
    // daemon ends the loop.
    for (bool is_ready = false; is_running();) {
        if (supervisor.gateway().pid == 0) start_supervised_gateway(supervisor, cluster_file, member);
        const bool had_gateway = supervisor.gateway().pid != 0;
        for (const Deadline next(kRunCheckInterval); is_running() && !next.has_expired();)
            supervisor.wait(next.remaining());
        if (!is_running()) break;

        if (had_gateway && supervisor.gateway().pid == 0)
            LogLine(supervisor, LogLevel::warn, "gateway_exited")("exit", supervisor.gateway().exit_code);
        supervisor.kill_hung_children();

        // A missing status does not prove that the member hangs, because its admin socket may have been deleted.
        if (is_ready) io::asio::notify_service_manager("WATCHDOG=1");
        const MemberResponse reply = query_status(member.admin_endpoint(), kRunQueryTimeout);
        if (!reply.has_status()) continue;
        if (!is_ready) io::asio::notify_service_manager("READY=1");
        is_ready = true;
        if (!should_continue(reply.response->status())) break;
    }

    const bool has_exited = supervisor.daemon().pid == 0 && !is_interrupted();
    supervisor.stop_children();
    const int code = supervisor.daemon().exit_code;
    // The daemon dies of a signal from this process if it has no handler yet, or if the user is in a hurry.
    if (!has_exited && (code == 128 + SIGTERM || code == 128 + SIGKILL)) return ExitCode::success;
    if (code != 0) LogLine(supervisor, LogLevel::error, "member_exited")("exit", code);
    return static_cast<ExitCode>(code);
}

// --- a directory that init, member add or snapshot restore has created

/// Returns the one stopped member that `name` selects. An empty name selects all local members.
Result<LocalMember> select_stopped_member(const LocatedCluster& cluster, const std::string& name) {
    const auto names = name.empty() ? std::vector<std::string>() : std::vector{name};
    wait_for_orphans(cluster.dir);
    TRY(plan, plan_start(survey_machine(cluster, SurveyScope::cluster_users), names));

    const std::vector<LocalMember>& members = plan.stopped;
    const std::string first = plan.members.front().spec.name;
    if (members.empty()) return error(Errc::conflict, first + " is already running", "raftctl stop " + first);
    if (members.size() == 1) return members.front();
    return error(
        Errc::bad_input,
        fmt::format("{} has {} local members, but only one can run in the foreground", cluster.dir, members.size()),
        "raftctl run " + members.front().spec.name);
}

/// Supervises a member of an existing cluster directory until it exits. Its settings come from its files, so
/// `environment` only selects the member and verifies the cluster's ID.
Result<ExitCode> run_from_files(const Context& context, Environment environment) {
    TRY(cluster, find_local_cluster(context));

    const std::string id = to_hex(cluster.spec->id);
    if (environment.try_emplace("RAFTD_CLUSTER_ID", id).first->second != id)
        return error(Errc::conflict, fmt::format("{} belongs to cluster {}, but RAFTD_CLUSTER_ID is {}", cluster.dir,
                                                 id, environment["RAFTD_CLUSTER_ID"]));
    if (environment.contains("RAFTD_RECOVER"))
        return error(Errc::bad_input, "RAFTD_RECOVER requires RAFTD_INITIAL_MEMBERS in " + cluster.dir,
                     "raftctl recover --help");

    TRY(member, select_stopped_member(cluster, environment["RAFTD_NAME"]));
    // A service manager may be starting the member before the network is up.
    TRY(daemon, check_ready_to_start({member}, {}, AddressWait::unresolved_or_not_local));
    TRY(settings, conf::load_node_settings(member.config_file()));

    TRY(lock, lock_member_dir(member));
    prepare_supervised_gateway(context, cluster, member);

    Supervisor supervisor(member, settings.logging);
    for (const auto& [variable, value] : environment)
        if (variable != "RAFTD_NAME" && variable != "RAFTD_CLUSTER_ID")
            LogLine(supervisor, LogLevel::warn, "settings_warning")(
                "message", variable + " is ignored, because the directory has its own settings files")(
                "hint", "set RAFTD_INITIAL_MEMBERS to configure this member from the environment");

    const auto exit = supervise_member(supervisor, cluster.file, member, {daemon, "--config", member.config_file()},
                                       [](const pb::Status&) { return true; });
    return exit ? *exit : log_start_failure(supervisor, exit.error());
}

// --- a volume that the environment configures

/// Returns the error for a file that `variable` names. Replaces `hint` if this user may not read the file.
Error named_file_error(const std::string& variable, const Error& cause, std::string hint) {
    if (cause.reason == Reason::permission_denied)
        hint = fmt::format("make the file readable for user {}", ::geteuid());
    return wrap_error(cause, Errc::bad_input, variable + ": " + cause.message, std::move(hint));
}

/// Loads the member's keys, or returns null without TLS. Fails unless they are valid for the member's host.
Result<std::shared_ptr<const io::asio::TlsKeys>> load_run_keys(const RunSettings& settings) {
    const auto keys = daemon::load_member_keys(settings.node, false);
    if (keys && *keys == nullptr) return keys;
    const std::string host = conf::parse_host_port(settings.self.peer)->host;
    const Result<void> usable = keys ? check_own_host((*keys)->principal(), host, settings.node.tls.dir) : keys.error();
    if (usable) return keys;
    return named_file_error("RAFTD_TLS_DIR", usable.error(),
                            "mount a directory with tls.crt, tls.key and ca.crt; the certificate must allow server and "
                            "client authentication for " +
                                host + ", which must match RAFTD_TLS_MEMBERS");
}

/// Checks the files that the settings name, so that a missing one fails the start instead of only the gateway.
Result<void> check_named_files(const RunSettings& settings) {
    const conf::GatewaySettings& gateway = settings.gateway;
    TRY_VOID(load_run_keys(settings));
    if (gateway.signing_secret_file.empty() && conf::has_gateway(settings.self) && !settings.node.tls.members.empty())
        return error(Errc::bad_input, "RAFTD_GATEWAY_SIGNING_SECRET_FILE is required with RAFTD_TLS_DIR",
                     "create a file with openssl rand -hex 32, and mount the same file in every container");

    if (!gateway.signing_secret_file.empty())
        if (const auto read = conf::read_signing_secret(gateway.signing_secret_file); !read)
            return named_file_error("RAFTD_GATEWAY_SIGNING_SECRET_FILE", read.error(), read.error().hint);
    if (!gateway.certificate.empty())
        if (const auto loaded = io::asio::ServerCertificate::load(gateway.certificate, gateway.key); !loaded)
            return error(Errc::bad_input, "RAFTD_GATEWAY_CERTIFICATE: " + loaded.error().message);
    return {};
}

/// Forms or joins a cluster, unless the command is interrupted. Returns true if the volume must restore the cluster.
Result<bool> bootstrap_volume(Supervisor& supervisor, const Volume& volume) {
    const RunSettings& settings = volume.settings();
    const ScopedImpersonation as_owner(volume.member().dir);
    TRY(keys, load_run_keys(settings));

    io::asio::LoopOptions options;
    options.tls = std::move(keys);
    if (options.tls == nullptr) {
        const conf::NodeSettings& node = settings.node;
        options.access =
            io::asio::load_access_rules(node.listen_users, volume.member().config_file(), node.is_exposed());
        TRY_VOID(io::asio::check_enforceable(options.access, {conf::listen_addresses(node, settings.self).front()}));
    }

    io::asio::Loop loop(options, supervisor);
    daemon::Bootstrap bootstrap(loop.world(), {.member_dir = volume.member().dir,
                                               .cluster_name = settings.cluster_name,
                                               .self = settings.self,
                                               .initial_members = settings.initial_members,
                                               .listen_address = settings.node.listen_peer,
                                               .cluster_id = volume.pinned_cluster_id(),
                                               .survivor = settings.survivor,
                                               .recover_from = settings.recover_from,
                                               .has_backup = !settings.restore_from.empty(),
                                               .retention = settings.initial_retention,
                                               .creation_delay = kClusterCreationDelay});

    TRY_VOID(bootstrap.start());
    for (Instant reload_at{}; !is_interrupted(); supervisor.wait(kBootstrapTurnInterval, loop.wait_descriptor())) {
        loop.turn(bootstrap, Instant{});
        if (const auto& result = bootstrap.result())
            return *result ? Result<bool>(bootstrap.must_restore()) : result->error();

        // Until there is a result, probes get the reason for the wait. The certificate is reloaded, because it may be
        // renewed during a long wait.
        Error reason = bootstrap.waiting_reason();
        reason.message = fmt::format("{} has not joined a cluster yet: {}", settings.self.name, reason.message);
        supervisor.set_waiting_reason(volume.dir(), std::move(reason));
        if (const Instant now = loop.world().clock.now(); options.tls != nullptr && now >= reload_at) {
            reload_at = now + kRunCheckInterval;
            if (auto renewed = load_run_keys(settings)) loop.set_tls_keys(std::move(*renewed));
        }
    }
    return false;
}

/// Runs raftctl with `args` as a child, so that this process can respond to probes with `activity` while a large log
/// is copied. Returns `failure` if the child fails. Also succeeds if the command is interrupted.
Result<void> run_raftctl_child(Supervisor& supervisor, const Volume& volume, std::vector<std::string> args,
                               const std::string& activity, Error failure) {
    supervisor.set_waiting_reason(volume.dir(),
                                  error(Errc::unavailable, volume.member().spec.name + " is " + activity));

    TRY(raftctl, find_program("raftctl"));
    args.insert(args.begin(), raftctl);
    TRY_VOID(supervisor.start(supervisor.daemon(), std::move(args)));
    while (supervisor.daemon().pid != 0 && !is_interrupted()) supervisor.wait(kRunCheckInterval);
    supervisor.stop_children();

    if (is_interrupted() || supervisor.daemon().exit_code == 0) return {};
    if (supervisor.daemon().exit_code == static_cast<int>(ExitCode::conflict)) failure.code = Errc::conflict;
    failure.message += "; the preceding line has the reason";
    return failure;
}

/// Turns a blank volume into a restored cluster of one. Also succeeds if the command is interrupted.
Result<void> restore_volume(Supervisor& supervisor, Volume& volume) {
    const RunSettings& settings = volume.settings();
    TRY(config, volume.write_restore_config());
    std::vector<std::string> args{"snapshot", "restore", settings.restore_from, volume.recovery_dir(), "--yes"};
    args.insert(args.end(), {"--config", config, "--to", settings.restore_to.empty() ? "end" : settings.restore_to});
    if (!settings.restore_unless_saved.empty())
        args.insert(args.end(), {"--unless-saved", settings.restore_unless_saved});
    TRY_VOID(
        run_raftctl_child(supervisor, volume, std::move(args), "restoring a backup",
                          error(Errc::failed, "RAFTD_RESTORE: cannot restore the backup",
                                "correct RAFTD_RESTORE, RAFTD_RESTORE_TO or the AWS_* variables, and start again")));

    if (is_interrupted()) return {};
    TRY_VOID(volume.install_restore());
    TRY_VOID(volume.finish());

    LogLine(supervisor, LogLevel::warn, "cluster_restored")("cluster", to_hex(volume.identity()->cluster_id))(
        "hint", "ignore any advice to run raftctl start or tls init; replace RAFTD_RESTORE with RAFTD_CLUSTER_ID");
    return {};
}

/// Gives a blank volume a data directory. Also succeeds if the command is interrupted.
Result<void> fill_volume(Supervisor& supervisor, Volume& volume) {
    const RunSettings& settings = volume.settings();
    if (settings.initial_members.empty())
        return settings.restore_from.empty() ? volume.create_single_member() : restore_volume(supervisor, volume);
    TRY(must_restore, bootstrap_volume(supervisor, volume));
    return must_restore ? restore_volume(supervisor, volume) : Result<void>();
}

/// Fails if `reply` has the genesis of the pinned cluster, or of another recovery of the cluster in RAFTD_RECOVER.
Result<void> check_genesis_is_unrelated(const RunSettings& settings, const MemberResponse& reply) {
    if (!reply.response) return {};
    const auto genesis = snapshot::parse_genesis(reply.response->genesis().manifest());
    if (!genesis) return {};
    if (genesis->cluster_id != settings.cluster_id && !genesis->replaces(*settings.recover_from)) return {};
    return error(Errc::conflict,
                 fmt::format("RAFTD_RECOVER: cluster {} already exists at {}, so this volume would start a second one",
                             to_hex(genesis->cluster_id), reply.endpoint),
                 "unset RAFTD_RECOVER, and mount the volume that this member used last; or keep a copy of this volume, "
                 "and then use a blank one");
}

/// Fails if an initial member already belongs to a recovered cluster. The volume is then a copy from before the
/// recovery, or another survivor's, and would start a second history. Waits while a member accepts connections but does
/// not respond. Also succeeds if the command is interrupted.
Result<void> check_not_recovered_yet(const Context& context, Supervisor& supervisor, const Volume& volume) {
    const RunSettings& settings = volume.settings();
    std::vector<std::string> endpoints;
    for (const conf::MemberSpec& member : settings.initial_members) endpoints.push_back(member.client);
    if (endpoints.empty()) return {};

    if (current_credentials() == nullptr) (void)load_credentials(context, volume.dir());
    pb::Request request;
    request.mutable_genesis();

    // Once its backlog is full, a stalled process looks like a machine that is down, so it must be remembered.
    std::set<std::string> stalled;
    while (!is_interrupted()) {
        for (const MemberResponse& reply : query_each(endpoints, request, kRunCheckInterval, std::nullopt)) {
            TRY_VOID(check_genesis_is_unrelated(settings, reply));

            if (reply.reason != Reason::response_timeout) {
                stalled.erase(reply.endpoint);
            } else if (!stalled.contains(reply.endpoint) && accepts_connections(reply.endpoint, kRunCheckInterval)) {
                const Error reason =
                    error(Errc::unavailable,
                          fmt::format(
                              "RAFTD_RECOVER: {} accepts connections but does not respond, and may have been recovered",
                              reply.endpoint),
                          "resume or stop that process; if its machine is gone, restart this member");
                LogLine(supervisor, LogLevel::warn, "recovery_waiting")("message", reason.message)("hint", reason.hint);
                supervisor.set_waiting_reason(volume.dir(), reason);
                stalled.insert(reply.endpoint);
            }
        }

        if (stalled.empty()) break;
        supervisor.wait(kRunCheckInterval);
    }
    return {};
}

/// Turns the volume into a new cluster of one. Also succeeds if the command is interrupted.
Result<void> recover_volume(Supervisor& supervisor, Volume& volume) {
    const std::string old_id = to_hex(volume.identity()->cluster_id);
    std::vector<std::string> args{"recover", "--force-new-cluster", volume.member().data_dir,
                                  "--into",  volume.recovery_dir(), "--yes"};
    // With RAFTD_CLUSTER_ID, the new cluster must get that ID, which only --config can pass.
    if (volume.settings().cluster_id) {
        TRY(config, volume.write_restore_config());
        args.insert(args.end(), {"--config", config});
    }

    TRY_VOID(run_raftctl_child(supervisor, volume, std::move(args), "recovering cluster " + old_id,
                               error(Errc::failed, "RAFTD_RECOVER: cannot recover cluster " + old_id,
                                     "the data is unchanged; correct the cause or name another survivor, or follow "
                                     "\"Undo a recovery\" in containers.md")));
    if (is_interrupted()) return {};

    TRY(old_dir, volume.install_recovery());
    TRY_VOID(volume.finish());

    const std::string new_id = to_hex(volume.identity()->cluster_id);
    LogLine(supervisor, LogLevel::warn, "cluster_recovered")("old_cluster", old_id)("cluster", new_id)(
        "old_data", old_dir)("hint",
                             fmt::format("keep RAFTD_CLUSTER_ID={} set on all members from now on, so that no old "
                                         "volume can start; delete the old data once you have checked the new cluster",
                                         new_id));
    return {};
}

/// Loads the member's certificate, if it uses TLS. Returns false if that fails, because anyone could then answer for
/// the other members.
bool load_member_credentials(const Context& context, const Volume& volume) {
    if (current_credentials() == nullptr) (void)load_credentials(context, volume.dir());
    return current_credentials() != nullptr || volume.settings().node.tls.dir.empty();
}

/// Returns the membership that the member at `endpoint` knows, or an empty list if no member of `cluster` responds.
pb::MemberList query_known_members(const std::string& endpoint, ClusterId cluster) {
    pb::Request request;
    request.mutable_list_members();
    const MemberResponse reply = query_each({endpoint}, request, kRunCheckInterval, cluster).front();
    return reply.response ? reply.response->member_list() : pb::MemberList();
}

/// Returns true if the member at `endpoint`, whose genesis is `other`, continues a cluster that the volume has
/// recovered too, but with another history.
bool is_second_recovery(const Volume& volume, const std::string& endpoint, const snapshot::Genesis& other) {
    const snapshot::Genesis& own = *volume.own_recovery();
    const auto is_shared = [&](ClusterId ancestor) { return other.replaces(ancestor); };
    if (own.replaces(other.cluster_id) || std::ranges::none_of(own.replaced_clusters, is_shared)) return false;

    // An outdated DNS record can lead to a recovered copy, or to this member.
    const pb::MemberList remote = query_known_members(endpoint, other.cluster_id);
    const auto is_dialed = [&](const pb::MemberInfo& info) { return conf::is_same_address(info.client(), endpoint); };
    if (std::ranges::none_of(remote.members(), is_dialed)) return false;

    // The remains of an abandoned recovery accept no appends, and must not stop the only cluster that does.
    if (remote.leader() == 0) return false;
    if (snapshot::genesis_hash(other) != snapshot::genesis_hash(own)) return true;

    // Two recoveries of the same data under a pinned ID have the same genesis, but only one founder has admitted the
    // other member. The local member is asked last, because it may admit a member at any time.
    const pb::MemberList local = query_known_members(volume.member().admin_endpoint(), own.cluster_id);
    return local.next_id() == raw(volume.identity()->id) + 1;
}

/// If the volume has recovered its cluster, and an initial member runs in a second recovery, marks the volume as
/// replaced and returns the reason. check_not_recovered_yet() misses a recovery that is down or in progress.
/// Requires: the member is alone in its cluster.
std::optional<Error> yield_to_second_recovery(const Context& context, Volume& volume) {
    if (!volume.own_recovery() || !load_member_credentials(context, volume)) return std::nullopt;

    std::vector<std::string> endpoints;
    for (const conf::MemberSpec& member : volume.settings().initial_members)
        if (member.name != volume.member().spec.name) endpoints.push_back(member.client);

    pb::Request request;
    request.mutable_genesis();
    for (const MemberResponse& reply : query_each(endpoints, request, kRunCheckInterval, std::nullopt)) {
        if (!reply.response) continue;
        const auto other = snapshot::parse_genesis(reply.response->genesis().manifest());
        if (!other || !is_second_recovery(volume, reply.endpoint, *other)) continue;

        // Mark the volume, so that it also refuses to start after a restart.
        Error reason = error(
            Errc::conflict,
            fmt::format("the cluster was recovered twice, and {} has the other history", reply.endpoint),
            fmt::format("keep a copy of this volume, which may have acknowledged records, and then use a blank one; to "
                        "keep this history instead, do that with all other volumes and delete {}/{}; finally unset "
                        "RAFTD_RECOVER and restart",
                        volume.member().data_dir, layout::kReplacedFile));
        if (const Result<void> marked = volume.mark_replaced(other->cluster_id); !marked)
            reason.message += "; do not restart this volume: " + marked.error().message;
        return reason;
    }
    return std::nullopt;
}

/// Returns true if the local member is gone from the newest committed membership that any member reports.
bool has_been_removed(const Context& context, const Volume& volume, const pb::Status& status) {
    // A member that has a leader and is in its own configuration need not ask the others.
    if (status.leader() != 0 && std::ranges::count(status.members(), status.node_id(), &pb::MemberInfo::id) != 0)
        return false;

    // A removed member may not learn of its removal, so ask the others too, unless they cannot be authenticated.
    std::set<std::string> endpoints{volume.member().admin_endpoint()};
    for (const conf::MemberSpec& member : volume.settings().initial_members) endpoints.insert(member.client);
    for (const pb::MemberInfo& member : status.members()) endpoints.insert(member.client());
    if (!load_member_credentials(context, volume)) endpoints = {volume.member().admin_endpoint()};

    pb::Request request;
    request.mutable_list_members();
    const auto replies =
        query_each({endpoints.begin(), endpoints.end()}, request, kRunCheckInterval, volume.identity()->cluster_id);
    std::vector<pb::MemberList> lists;
    for (const MemberResponse& reply : replies)
        if (reply.response) lists.push_back(reply.response->member_list());
    return shows_removal(lists, NodeId{status.node_id()});
}

/// Logs `reason` as `event`, and reports it to probes until the command is interrupted. Exiting instead would only make
/// the container restart.
ExitCode wait_until_stopped(Supervisor& supervisor, const Volume& volume, std::string_view event, const Error& reason) {
    LogLine(supervisor, LogLevel::warn, event)("message", reason.message)("hint", reason.hint);
    supervisor.set_waiting_reason(volume.dir(), reason);
    while (!is_interrupted()) supervisor.wait(kRunCheckInterval);
    return ExitCode::success;
}

/// Prepares `volume` and supervises its member until it exits. `daemon` is the path of raftd. If the member must not
/// run with this volume, waits for a request to stop instead.
Result<ExitCode> run_volume(const Context& context, Supervisor& supervisor, Volume& volume, const std::string& daemon) {
    const RunSettings& settings = volume.settings();
    const LocalMember& member = volume.member();
    // A volume whose cluster was replaced by a recovery must not run again.
    if (const auto replacement = find_replacement(member))
        return wait_until_stopped(supervisor, volume, "volume_rejected", *replacement);

    // Prepare the data directory: fill a blank volume, or recover the cluster that RAFTD_RECOVER names.
    if (!volume.identity()) {
        TRY_VOID(fill_volume(supervisor, volume));
    } else if (volume.identity()->cluster_id == settings.recover_from) {
        TRY_VOID(check_not_recovered_yet(context, supervisor, volume));
        if (!is_interrupted()) TRY_VOID(recover_volume(supervisor, volume));
    }
    if (is_interrupted()) return ExitCode::success;
    TRY_VOID(volume.finish());

    // A recovered member that has never met a peer may have been overtaken by a second recovery.
    std::optional<Error> second_recovery;
    if (!volume.has_met_peer()) second_recovery = yield_to_second_recovery(context, volume);
    if (second_recovery) return wait_until_stopped(supervisor, volume, "volume_rejected", *second_recovery);
    supervisor.clear_waiting_reason();

    std::vector<std::string> args{daemon,           "--config", member.config_file(), "--peer",
                                  member.spec.peer, "--client", member.spec.client};
    // If the only initial member lost its volume, it would create a second cluster unless the first one is pinned.
    if (settings.initial_members.size() > (settings.cluster_id ? 0u : 1u)) args.emplace_back("--accept-joins");

    // While the member runs, keep cluster.toml up to date, and stop the member if it was removed or has to yield to a
    // second recovery. Consecutive failures to write the file are logged once.
    bool is_removed = false, is_recorded = true;
    const auto check_status = [&](const pb::Status& status) {
        const Result<void> recorded = volume.record_members(status);
        if (is_recorded && !recorded)
            LogLine(supervisor, LogLevel::warn, "cluster_file_failed")("message", recorded.error().message);
        is_recorded = recorded.has_value();
        is_removed = has_been_removed(context, volume, status);
        if (status.members().size() == 1) second_recovery = yield_to_second_recovery(context, volume);
        return !is_removed && !second_recovery;
    };
    TRY(exit, supervise_member(supervisor, layout::cluster_file(volume.dir()), member, std::move(args), check_status));

    // If the member must not run with this volume, wait instead of exiting, or the container would restart forever.
    if (second_recovery) return wait_until_stopped(supervisor, volume, "volume_rejected", *second_recovery);
    if (is_removed)
        return wait_until_stopped(supervisor, volume, "volume_removed",
                                  error(Errc::unavailable, member.spec.name + " was removed from the cluster",
                                        "stop this member; its volume must be deleted before the name is used again"));
    if (const auto replacement = find_replacement(member))
        return wait_until_stopped(supervisor, volume, "volume_rejected", *replacement);
    // The same applies if the daemon has rejected its data directory. Each start shortens the history by which the
    // others recognize an old copy of a volume (H6), so they would accept that copy after BootState::kPreviousNoncesMax
    // restarts. The exception is a missing certificate, which has the same exit code.
    if (static_cast<int>(exit) != static_cast<int>(raftd::ExitCode::directory_in_use) || !load_run_keys(settings))
        return exit;
    return wait_until_stopped(
        supervisor, volume, "volume_rejected",
        error(Errc::unavailable, member.spec.name + " cannot run with this volume; the log has the reason",
              "correct the cause and restart; if the volume is an old copy, mount the one that this member used last, "
              "or delete it if the other members have a quorum"));
}

Result<ExitCode> run_from_environment(const Context& context, Environment environment, const std::string& dir) {
    char host_name[256] = {};
    ::gethostname(host_name, sizeof host_name - 1);
    TRY(settings, parse_environment(std::move(environment), host_name, dir));
    // This process listens on the peer port until a blank volume has joined a cluster, so it must limit the memory of
    // TLS handshakes. That has to be set up before the first use of OpenSSL.
    if (!settings.node.tls.dir.empty()) TRY_VOID(io::asio::measure_tls_memory());
    TRY_VOID(check_named_files(settings));
    TRY(daemon, find_daemon());

    Volume volume(dir, std::move(settings));
    TRY_VOID(volume.open());

    Supervisor supervisor(volume.member(), volume.settings().node.logging);
    for (const std::string& warning : volume.settings().warnings)
        LogLine(supervisor, LogLevel::warn, "settings_warning")("message", warning);
    for (const std::string& path : volume.saved_files())
        LogLine(supervisor, LogLevel::warn, "settings_warning")(
            "message", "the environment now configures this member; the previous settings are in " + path);

    const auto exit = run_volume(context, supervisor, volume, daemon);
    return exit ? *exit : log_start_failure(supervisor, exit.error());
}

Result<ExitCode> run_member(const Context& context, const RunOptions& options) {
    // SIGHUP requests a reload, and there is nothing to reload until a Supervisor installs its handler.
    ::signal(SIGHUP, SIG_IGN);

    Environment environment = read_environment();
    if (!options.member.empty() &&
        environment.try_emplace("RAFTD_NAME", options.member).first->second != options.member)
        return error(Errc::bad_input,
                     fmt::format("RAFTD_NAME is {}, not {}", environment["RAFTD_NAME"], options.member));

    TRY(file, find_run_cluster_file(context));
    std::error_code ec;
    Context selected = context;
    selected.cluster = file;

    // A directory with its own cluster.toml runs as it is, unless RAFTD_INITIAL_MEMBERS asks for the environment to
    // take over.
    const bool has_own_files = fs::exists(file, ec) && !is_generated(file);
    if (has_own_files && !environment.contains("RAFTD_INITIAL_MEMBERS"))
        return run_from_files(selected, std::move(environment));

    if (fs::path(file).filename() != layout::kClusterFile)
        return error(Errc::bad_input, file + " is not a cluster directory", "pass a directory to --cluster");
    return run_from_environment(selected, std::move(environment), fs::path(file).parent_path());
}

}  // namespace

void add_run(Command& raftctl) {
    Command& command = raftctl.add_subcommand(
        {.name = "run",
         .arguments = "[MEMBER]",
         .group = "containers",
         .summary = "run one member and its gateway in the foreground",
         .examples = "raftctl run\nRAFTD_INITIAL_MEMBERS=a,b,c RAFTD_TLS_DIR=/etc/raftd/tls raftctl run",
         .is_local = true});
    command.add_string(
        "MEMBER", command.set_handler(run_member).member,
        "the member to run; default: $RAFTD_NAME. Without a cluster, the command creates or joins one in "
        "./cluster, as the RAFTD_* variables in docs/reference/operations.md specify");
}

}  // namespace raftd::cli
