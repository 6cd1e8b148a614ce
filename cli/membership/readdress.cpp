#include "cli/membership/readdress.h"

#include <sys/file.h>
#include <unistd.h>

#include <array>
#include <cerrno>

#include "base/format.h"
#include "base/layout.h"
#include "cli/cluster/gateways.h"
#include "cli/files/directory_builder.h"
#include "cli/files/files.h"
#include "cli/framework/deadline.h"
#include "cli/framework/flags.h"
#include "cli/local/ports.h"
#include "cli/local/preflight.h"
#include "cli/local/stop_members.h"
#include "cli/local/supervision.h"
#include "cli/membership/cluster_file.h"
#include "cli/membership/placement.h"
#include "conf/address_file.h"
#include "conf/config_index.h"
#include "conf/load.h"
#include "conf/member_address.h"
#include "conf/units.h"
#include "io/asio/resolver.h"

namespace raftd::cli {
namespace {

constexpr Duration kReaddressQueryTimeout = seconds(2);
constexpr Duration kReconnectTimeout = seconds(10), kReconnectPollInterval = milliseconds(100);

/// Returns the address that a member binds in order to be reached at `address`. `listen` is its setting under [listen].
std::string address_to_bind(const std::string& address, const std::string& listen) {
    const auto advertised = conf::parse_host_port(address), bound = conf::parse_host_port(listen);
    if (!advertised || !bound) return address;
    return conf::format_host_port(conf::HostPort{bound->host, advertised->port});
}

/// A local member as it will start.
struct PlannedMember {
    const conf::MemberSpec& spec;
    conf::NodeSettings settings;
    pid_t pid = 0;  // of its current daemon; 0 for a new member
};

/// Returns true if `pid` is the daemon of an earlier member that had the name of `member`.
bool is_former_daemon(const LocatedCluster& cluster, const conf::MemberSpec& member, pid_t pid) {
    return std::ranges::any_of(scan_member_dirs(cluster), [&](const LocalMember& local) {
        if (local.spec.name != member.name || local.spec.id == member.id) return false;
        return visible_pid(find_process(daemon_of(local))) == pid;
    });
}

/// Checks that `planned` could be reached at `advertised`. `listen` is the matching setting under [listen].
Result<void> check_new_address(const LocatedCluster& cluster, const PlannedMember& planned,
                               const std::string& advertised, const std::string& listen) {
    const auto& [member, settings, own_pid] = planned;
    const std::string address = address_to_bind(advertised, listen);

    const bool is_exposed = cluster.tls_dir.empty() && !conf::is_loopback(address);
    const bool allowed = !settings.tls.dir.empty() || settings.listen_exposure != conf::NodeSettings().listen_exposure;
    if (is_exposed && !allowed) {
        TRY_VOID(conf::check_member_address(member.name, advertised));  // a certificate would not help
        return error(Errc::bad_input,
                     fmt::format("{} cannot listen on {}: it has no certificate, and the address is not a "
                                 "loopback address; nothing was changed",
                                 member.name, address),
                     "create certificates with raftctl tls init; or, on a trusted network, set exposure = "
                     "\"unencrypted\" in the [listen] section of the member's raftd.toml");
    }

    if (const std::string reason = lookup_error(advertised, io::asio::kBlockingLookupWait); !reason.empty())
        return error(Errc::conflict, fmt::format("cannot resolve {}: {}; nothing was changed", advertised, reason),
                     "check the name, the name server and /etc/hosts");

    // The member itself may be listening there under another name, such as `localhost` for 127.0.0.1.
    const int err = probe_listen_errno(address, std::array{own_pid});
    if (err == EADDRNOTAVAIL)
        return error(
            Errc::conflict,
            fmt::format("{} is not an address of this machine, where {} runs; nothing was changed", address,
                        member.name),
            fmt::format("to move the member to another machine, run raftctl member replace {} --peer HOST:PORT",
                        member.name));

    if (err == 0 || is_at_new_address(cluster, member)) return {};
    const bool is_former = is_former_daemon(cluster, member, find_conflicting_listener(address, std::array{own_pid}));
    return error(Errc::conflict, describe_listen_error(address, err, std::array{own_pid}) + "; nothing was changed",
                 is_former ? fmt::format("raftctl stop {0}, or choose another address for {0}", member.name)
                           : "choose another address for " + member.name);
}

/// Writes layout::kMoveFile with the addresses in `moved`. Returns a descriptor that holds the lock on the file.
Result<int> write_move_file(const LocatedCluster& cluster, const LocalMember& local, const pb::MemberList& moved) {
    conf::ClusterSpec spec{cluster.spec->name, cluster.spec->id, moved.config_index(), {}};
    for (const pb::MemberInfo& info : moved.members())
        if (find_by_name(moved, info.name()) == &info)  // a name occurs twice during a replacement
            spec.members.push_back(to_member_spec(info));

    DirectoryBuilder builder;
    TRY_VOID(builder.write_file(local.dir, layout::kMoveFile, conf::render_cluster_toml(spec)));
    TRY(descriptor, open_for_writing(std::filesystem::path(local.dir) / layout::kMoveFile, WriteMode::append));
    ::flock(descriptor, LOCK_EX);
    builder.commit();
    return descriptor;
}

/// Runs `raftctl start` for the member `name`, which prints only its errors. Returns true if the member has started,
/// even if its gateway is down.
bool start_quietly(const Context& context, const LocatedCluster& cluster, const std::string& name) {
    Context quiet = context;
    quiet.output = Context().output;  // the caller prints the only JSON document
    quiet.quiet = true;
    quiet.cluster = cluster.file;
    quiet.endpoints.clear();
    const ExitCode code = quiet.raftctl->run(quiet, {"start", name, "--wait", "ready"});
    return code == to_exit_code(Errc::ok) || code == to_exit_code(Errc::degraded);
}

/// Starts `local` at its addresses in `moved`. Returns true if the start succeeds.
Result<bool> start_moved(const Context& context, const LocatedCluster& cluster, const LocalMember& local,
                         const pb::MemberList& moved) {
    if (conf::has_config_index(*cluster.spec)) return start_quietly(context, cluster, local.spec.name);

    // A member ignores the addresses in a cluster.toml without `config_index`, so it gets them from a temporary file.
    TRY(lock, write_move_file(cluster, local, moved));
    (void)remove_file(std::filesystem::path(local.dir) / layout::kAddressFile);  // the old ports need not be free
    const bool is_started = start_quietly(context, cluster, local.spec.name);
    (void)remove_file(std::filesystem::path(local.dir) / layout::kMoveFile);
    ::close(lock);
    return is_started;
}

}  // namespace

bool is_at_new_address(const LocatedCluster& cluster, const conf::MemberSpec& member) {
    const std::optional<LocalMember> local = find_local_member(cluster, member.name);
    const std::string endpoint = local ? local->admin_endpoint() : member.client;
    const MemberResponse reply = query_status(endpoint, kReaddressQueryTimeout, known_cluster_id(cluster));
    if (!reply.has_status() || reply.response->status().node_id() != raw(member.id)) return false;
    return reply.response->status().peer() == member.peer && reply.response->status().client() == member.client;
}

Result<void> check_new_addresses(const LocatedCluster& cluster, const pb::MemberList& list,
                                 const std::vector<conf::MemberSpec>& members) {
    std::vector<std::string> needed;
    for (const conf::MemberSpec& member : members) {
        const pb::MemberInfo* current = find_by_id(list, member.id);
        const std::optional<LocalMember> local =
            current == nullptr ? std::nullopt : find_local_member(cluster, member.name);
        if (current != nullptr ? !local : member.data.empty()) continue;  // on another machine

        const bool is_unchanged =
            current != nullptr && current->peer() == member.peer && current->client() == member.client;
        needed.insert(needed.end(), {member.peer, member.client});
        if (is_unchanged) continue;

        if (local) TRY_VOID(check_gateway_can_restart(*local));
        TRY(settings, local ? conf::load_node_settings(local->config_file()) : predict_settings(cluster, list, member));
        const PlannedMember planned{member, settings,
                                    local ? visible_pid(find_process(daemon_of(*local))).value_or(0) : 0};
        if (current == nullptr || current->peer() != member.peer)
            TRY_VOID(check_new_address(cluster, planned, member.peer, settings.listen_peer));
        if (current == nullptr || current->client() != member.client)
            TRY_VOID(check_new_address(cluster, planned, member.client, settings.listen_client));
    }

    // Two members can ask for the same free address, which checking one address at a time does not reveal.
    for (size_t i = 0; i < needed.size(); ++i)
        for (const std::string& earlier : std::span(needed).first(i))
            if (addresses_conflict(earlier, needed[i]))
                return error(Errc::conflict,
                             fmt::format("{} and {} are the same address; nothing was changed", earlier, needed[i]),
                             "choose another port for one of them");
    return {};
}

Result<bool> restart_at_new_address(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                                    const conf::MemberSpec& member, bool is_last_attempt) {
    const std::optional<LocalMember> local = find_local_member(cluster, member.name);
    const bool is_running = is_member_running(*local);
    if (is_supervised(local->dir))
        return error(Errc::conflict,
                     fmt::format("cannot restart {0} at a new address: raftctl run supervises {0}", member.name),
                     "set the address in cluster.toml, restart that process, then: raftctl member apply");

    // The previous member was just restarted and may not have reconnected yet.
    const Deadline deadline(is_last_attempt ? kReconnectTimeout : Duration{});
    while (is_running) {
        const std::string obstacle =
            restart_obstacle(observe(cluster, kReaddressQueryTimeout), raw(member.id), is_last_attempt);
        if (obstacle.empty()) break;
        if (!is_last_attempt) return false;
        if (deadline.wait_to_poll(kReconnectPollInterval)) continue;
        if (is_interrupted()) return error(Errc::failed, "interrupted");
        return error(Errc::unavailable,
                     fmt::format("cannot change the address of {}: the change requires a restart, and too "
                                 "few of the other voters are connected and able to write: {}",
                                 member.name, obstacle),
                     "start or repair those members (run raftctl why for details), then run the same "
                     "command again");
    }

    pb::MemberList moved = list;
    for (pb::MemberInfo& info : *moved.mutable_members())
        if (info.id() == raw(member.id)) {
            info.set_peer(member.peer);
            info.set_client(member.client);
        }

    TRY_VOID(update_cluster_file(cluster, list, moved));  // the daemon reads its addresses from the file
    if (is_running) TRY_VOID(stop_members(context, {*local}));
    TRY_VOID(stop_gateways(context, {*local}));  // the old address may be the only one that the gateway knows

    TRY(is_started, start_moved(context, cluster, *local, moved));

    if (is_interrupted()) return error(Errc::failed, "interrupted");
    if (!is_started)
        return error(Errc::failed, fmt::format("cannot start {} at {} and {}", member.name, member.peer, member.client),
                     "raftctl start " + member.name);
    if (!is_at_new_address(cluster, member))
        return error(Errc::failed, member.name + " was restarted but is still listening at its old address",
                     "run the same command again");

    print_note(context, member.name + " was restarted at its new address");
    return true;
}

}  // namespace raftd::cli
