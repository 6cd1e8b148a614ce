#include "cli/cluster/member_moves.h"

#include <array>
#include <cerrno>

#include "cli/cluster/before_start.h"
#include "cli/cluster/cluster_file.h"
#include "cli/cluster/gates.h"
#include "cli/cluster/stop_members.h"
#include "cli/files/ports.h"
#include "cli/text/deadline.h"
#include "cli/text/flags.h"
#include "conf/units.h"
#include "io/asio/resolver.h"

namespace raftd::cli {
namespace {

constexpr Duration kMoveLookTimeout = seconds(2);
constexpr Duration kLinkedAgainTime = seconds(10), kLinkedAgainInterval = milliseconds(100);

/// What a daemon of this machine would open: its raftd.toml may name something else.
Result<void> check_one(const LocatedCluster& found, const LocalMember* local, const conf::MemberSpec& member,
                       const std::string& address) {
    const bool is_open = found.tls.empty() && !conf::is_loopback(address);
    conf::NodeSettings settings;
    if (local != nullptr) {
        TRY(read, conf::load_node_settings(local->config_file()));
        settings = std::move(read);
    }
    const bool allowed =
        !settings.tls.folder.empty() || settings.listen_exposure != conf::NodeSettings().listen_exposure;
    if (is_open && !allowed)
        return error(Errc::bad_input,
                     address + " isn't loopback, and " + member.name +
                         " has no certificate: it wouldn't start there; nothing was changed",
                     "raftctl tls init makes certificates; or, where the network is trusted, set exposure = "
                     "\"unencrypted\" in [listen] of its raftd.toml");
    if (const std::string why = lookup_error(address, io::asio::kBlockingLookupWait); !why.empty())
        return error(Errc::conflict, "cannot resolve " + address + ": " + why + "; nothing was changed",
                     "check the name, the name server and /etc/hosts");
    const int fault = listen_fault(address);
    if (fault == EADDRNOTAVAIL)
        return error(
            Errc::conflict,
            address + " is no address of this machine, where " + member.name + " runs; nothing was changed",
            "raftctl member replace " + member.name + " --peer HOST:PORT moves it");
    if (fault == 0 || listens_there(found, member)) return {};
    const pid_t own = local == nullptr ? 0 : running_process(*local);  // `localhost` for 127.0.0.1, say
    if (own > 0 && listener_among(std::array{own}, address) != 0) return {};
    return error(Errc::conflict, describe_listen_error(address, fault) + "; nothing was changed",
                 "give " + member.name + " another address");
}

}  // namespace

std::optional<LocalMember> local_member(const LocatedCluster& found, const std::string& name) {
    if (!found.spec || conf::find_member(*found.spec, name) == nullptr) return std::nullopt;
    auto local = local_members(found, {name});
    return local ? std::optional(std::move(local->front())) : std::nullopt;
}

bool listens_there(const LocatedCluster& found, const conf::MemberSpec& member) {
    pb::Request request;
    request.mutable_status();
    const std::optional<LocalMember> local = local_member(found, member.name);
    const std::string endpoint = local ? "unix:" + local->data_dir + "/admin.sock" : member.client;
    const std::optional<ClusterId> cluster = found.spec ? std::optional(found.spec->id) : std::nullopt;
    const MemberAnswer told = ask_each({endpoint}, request, kMoveLookTimeout, cluster).front();
    if (!told.has_status() || told.answer->status().node_id() != raw(member.id)) return false;
    return told.answer->status().peer() == member.peer && told.answer->status().client() == member.client;
}

Result<void> check_addresses(const LocatedCluster& found, const pb::MemberList& list,
                             const conf::MemberSpec& member) {
    const pb::MemberInfo* now = find_id(list, member.id);
    const std::optional<LocalMember> local = now == nullptr ? std::nullopt : local_member(found, member.name);
    if (now != nullptr ? !local : member.data.empty()) return {};  // on another machine
    if (now == nullptr || now->peer() != member.peer)
        TRY_VOID(check_one(found, local ? &*local : nullptr, member, member.peer));
    if (now == nullptr || now->client() != member.client)
        TRY_VOID(check_one(found, local ? &*local : nullptr, member, member.client));
    return {};
}

Result<bool> restart_there(const Context& context, const LocatedCluster& found, const pb::MemberList& list,
                           const conf::MemberSpec& member, bool last) {
    const std::optional<LocalMember> local = local_member(found, member.name);
    const bool runs = running_process(*local) != 0;
    // The one before was restarted just now, and may not be linked again.
    const Deadline linked(last ? kLinkedAgainTime : Duration{});
    while (runs) {
        const std::string obstacle = restart_obstacle(observe(found, kMoveLookTimeout), raw(member.id), last);
        if (obstacle.empty()) break;
        if (!last) return false;
        if (linked.over())
            return error(
                Errc::unavailable,
                member.name +
                    " stays at its old address: it has to be restarted, and without it too few voters are "
                    "connected and able to write: " +
                    obstacle,
                "start or repair those members (raftctl why shows how), then run the same command again");
        if (!pause_for(kLinkedAgainInterval)) return error(Errc::failed, "interrupted");
    }
    pb::MemberList moved = list;
    for (pb::MemberInfo& info : *moved.mutable_members())
        if (info.id() == raw(member.id)) info.set_peer(member.peer), info.set_client(member.client);
    TRY_VOID(update_cluster_file(found, list, moved));  // from which it takes its addresses
    if (runs) TRY_VOID(stop_members(context, {*local}));
    TRY_VOID(stop_gates(context, {*local}));  // the old address may be the only one that the gateway knows
    Context same = context;
    same.output = Output::text;
    same.quiet = true;
    same.cluster = found.file;
    same.endpoints.clear();
    if (same.raftctl->run(same, {"start", member.name, "--wait", "ready"}) != Exit::done)
        return error(Errc::failed, member.name + " doesn't start at " + member.peer + " and " + member.client,
                     "raftctl start " + member.name);
    if (!listens_there(found, member))
        return error(Errc::failed, member.name + " was restarted, and still listens at its old address",
                     "give the same command again");
    note(context, member.name + " was restarted at its new address");
    return true;
}

}  // namespace raftd::cli
