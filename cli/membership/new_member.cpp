#include "cli/membership/new_member.h"

#include <algorithm>

#include "base/format.h"
#include "base/layout.h"
#include "cli/cluster/query.h"
#include "cli/files/directory_builder.h"
#include "cli/files/files.h"
#include "cli/framework/deadline.h"
#include "cli/local/gateways.h"
#include "cli/local/initial_members.h"
#include "cli/local/launch.h"
#include "cli/local/ports.h"
#include "cli/local/stop_members.h"
#include "cli/membership/placement.h"
#include "cli/tls/tls_files.h"
#include "conf/config_index.h"
#include "conf/listeners.h"
#include "conf/units.h"
#include "snapshot/datadir/identity.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kJoinQueryTimeout = seconds(3), kJoinPollInterval = milliseconds(50);
constexpr uint32_t kFirstPort = 7101;
constexpr uint64_t kIdGapMax = 1000;  // must match the leader's limit

/// Returns the local member called `name` that an earlier run created but did not finish adding.
std::optional<LocalMember> find_unfinished_member(const LocatedCluster& cluster, const pb::MemberList& list,
                                                  const std::string& name) {
    if (!cluster.spec) return std::nullopt;
    const conf::MemberSpec* listed = conf::find_member(*cluster.spec, name);
    for (LocalMember& local : scan_member_dirs(cluster))
        if (local.spec.name == name && is_unfinished_join(list, local.spec, listed == nullptr ? NodeId{} : listed->id))
            return local;
    return std::nullopt;
}

/// Returns an ID above every ID that the cluster has used and above those of partly created members, which
/// the cluster does not know yet.
NodeId next_free_id(const LocatedCluster& cluster, const pb::MemberList& list) {
    NodeId id{list.next_id()};

    // Ignore IDs that are far too high, so that a typo does not use up the ID range.
    auto skip_past = [&](const conf::MemberSpec& other) {
        if (raw(other.id) < list.next_id() + kIdGapMax) id = std::max(id, other.id + 1);
    };

    if (cluster.spec) std::ranges::for_each(cluster.spec->members, skip_past);
    if (cluster.spec)
        for (const LocalMember& other : scan_member_dirs(cluster)) skip_past(other.spec);
    return id;
}

/// Checks that the member's directory does not contain the cluster directory and does not overlap another
/// member's directory.
Result<void> check_dir_exclusive(const LocatedCluster& cluster, conf::MemberSpec& member) {
    const fs::path member_dir = fs::path(conf::resolve_relative_to_file(cluster.file, member.data)).lexically_normal();
    auto is_inside = [](const fs::path& inner, const fs::path& outer) {
        return std::mismatch(outer.begin(), outer.end(), inner.begin(), inner.end()).first == outer.end();
    };

    std::vector<fs::path> used_dirs{cluster.dir};
    for (const conf::MemberSpec& other : cluster.spec->members)
        if (other.name != member.name && !other.data.empty())
            used_dirs.push_back(fs::path(conf::resolve_relative_to_file(cluster.file, other.data)).lexically_normal());

    const auto overlaps = [&](const fs::path& dir) {
        return is_inside(dir, member_dir) || (dir != used_dirs.front() && is_inside(member_dir, dir));
    };
    for (const fs::path& dir : used_dirs)
        if (overlaps(dir) || member.data.ends_with('/'))
            return error(Errc::bad_input,
                         fmt::format("data = \"{}\" for {} overlaps another directory; nothing was changed",
                                     member.data, member.name),
                         fmt::format("the usual setting is data = \"{}\"", member.name));
    return {};
}

/// Assigns free ports to `member`, above the ports of the other local members.
Result<void> choose_ports(const LocatedCluster& cluster, conf::MemberSpec& member) {
    std::string host = "127.0.0.1";
    uint32_t first = 0;
    for (const conf::MemberSpec& other : cluster.spec->members)
        if (auto address = conf::parse_host_port(other.peer); address && !other.data.empty()) {
            host = address->host;
            first = std::max(first, address->port + 1u);
        }

    PortAllocator ports(host, (fs::path(cluster.dir) / "").parent_path().parent_path());
    TRY(peer, ports.allocate(first != 0 ? first : kFirstPort));
    TRY(client, ports.allocate(peer + conf::kClientPortOffset));
    member.peer = conf::format_host_port(conf::HostPort{host, peer});
    if (member.client.empty()) member.client = conf::format_host_port(conf::HostPort{host, client});
    return {};
}

/// Returns true if `member` has the peer address of `old`, or if both are on this machine.
bool is_same_location(const conf::MemberSpec& old, const conf::MemberSpec& member) {
    return old.peer == member.peer || (!old.data.empty() && !member.data.empty());
}

/// Gives a replacement in the same place the listeners of its predecessor, except for those that it specifies itself.
void inherit_listeners(const LocatedCluster& cluster, conf::MemberSpec& member) {
    const conf::MemberSpec* old = find_listed_member(cluster, member.name);
    if (old == nullptr || !is_same_location(*old, member)) return;
    if (member.http.empty()) member.http = old->http;
    if (member.kafka.empty() && conf::has_gateway(member)) member.kafka = old->kafka;
}

/// Returns `http` for a new member that specifies none. A replacement in the same place keeps the address of
/// its predecessor, and a cluster in which all gateways are turned off stays that way.
Result<std::string> choose_http(const LocatedCluster& cluster, const conf::MemberSpec& member, const MemberEdit& edit) {
    std::vector<conf::MemberSpec> others = cluster.spec ? cluster.spec->members : std::vector<conf::MemberSpec>();
    if (const conf::MemberSpec* old = find_listed_member(cluster, member.name)) {
        if (old->http == conf::kListenerOff || (is_same_location(*old, member) && !old->http.empty())) return old->http;
    }

    std::erase_if(others, [&](const conf::MemberSpec& other) { return other.id == NodeId{} && other.http.empty(); });
    const auto is_off = [](const conf::MemberSpec& other) { return other.http == conf::kListenerOff; };
    if (!others.empty() && std::ranges::all_of(others, is_off)) return std::string(conf::kListenerOff);
    others.insert(others.end(), edit.upserts.begin(), edit.upserts.end());
    return default_http_address(member, others, !cluster.tls_dir.empty(), !member.data.empty());
}

/// Returns `kafka` for a new member that specifies none. A replacement in the same place keeps the value of its
/// predecessor. Otherwise the member gets a Kafka listener only if another member has one.
Result<std::string> choose_kafka(const LocatedCluster& cluster, const conf::MemberSpec& member,
                                 const MemberEdit& edit) {
    if (!cluster.spec || !conf::has_gateway(member)) return std::string();
    if (const conf::MemberSpec* old = find_listed_member(cluster, member.name)) {
        const bool can_reuse_address = is_same_location(*old, member) && !old->kafka.empty();
        if (old->kafka == conf::kListenerOff || can_reuse_address) return old->kafka;
    }

    std::vector<conf::MemberSpec> others = cluster.spec->members;
    if (std::ranges::none_of(others, conf::has_kafka_listener)) return std::string();
    others.insert(others.end(), edit.upserts.begin(), edit.upserts.end());
    return default_kafka_address(member, others, !member.data.empty());
}

Result<snapshot::Genesis> query_genesis(const Context& context, const LocatedCluster& cluster) {
    pb::Request request;
    request.mutable_genesis();

    TRY(response, query_leader(context, cluster, request));
    if (!response.has_genesis())
        return error(Errc::failed, "the leader did not send the genesis manifest: " + response.error().message());
    return snapshot::parse_genesis(response.genesis().manifest());
}

/// Returns the settings for a new member that has no raftd.toml yet.
Result<conf::NodeSettings> choose_settings(const Context& context, const LocatedCluster& cluster,
                                           const pb::MemberList& list, const conf::MemberSpec& member) {
    if (const auto shared = find_shared_settings(cluster, list, member)) return *shared;

    // No member is local, and the leader reports only its election timeout. That suffices to tolerate its heartbeats.
    TRY(response, query_leader(context, cluster, make_status_request()));
    conf::NodeSettings settings;

    const Duration timeout = milliseconds(static_cast<int64_t>(response.status().election_timeout_ms()));
    if (timeout == Duration{}) return settings;
    settings.raft.election_timeout = timeout;
    settings.raft.heartbeat_interval = std::min(settings.raft.heartbeat_interval, timeout / 10);
    return settings;
}

Result<void> create_joining_member_dir(const fs::path& dir, const conf::MemberSpec& member,
                                       const snapshot::Genesis& genesis, const conf::NodeSettings& defaults,
                                       DirectoryBuilder& builder) {
    return create_member_dir(builder, dir, member, genesis, {random_number(), random_number()}, defaults);
}

/// Issues the member's certificate, unless it already exists or the certificate authority is not local. With
/// another CA, only writes the member's settings.
Result<void> set_up_tls_if_enabled(const LocatedCluster& cluster, const fs::path& dir, const conf::MemberSpec& member,
                                   DirectoryBuilder& builder) {
    const CaLocation location = cluster.spec ? locate_ca(cluster.dir, *cluster.spec) : CaLocation::none;
    if (location == CaLocation::external)
        TRY_VOID(set_up_external_tls(builder, cluster.dir, dir / member.data, *cluster.spec, member));
    if (location != CaLocation::local) return {};
    TRY(cas, load_cas(cluster.dir, cluster.spec->name));
    return set_up_member_tls(builder, cas, dir / member.data, *cluster.spec, member);
}

/// Stops the daemon of member `name` if its data was deleted while it was running, so that the replacement
/// can reuse its directory.
Result<void> stop_if_data_lost(const Context& context, const LocatedCluster& cluster, const std::string& name) {
    const std::optional<LocalMember> old = find_local_member(cluster, name);
    std::error_code ec;
    if (!old || fs::exists(fs::path(old->data_dir) / layout::kIdentityFile, ec)) return {};
    TRY_VOID(stop_members(context, {*old}));
    // The gateway would load the replacement's key, which would then be revoked as that of the old member.
    if (!cluster.tls_dir.empty()) TRY_VOID(stop_gateways(context, {*old}));
    return {};
}

/// Fails if `dir` already contains a cluster.toml, unless an earlier run created that file for the same
/// member.
Result<void> check_no_other_cluster_file(const LocatedCluster& cluster, ClusterId cluster_id, const fs::path& dir,
                                         const std::string& name) {
    const std::string file = (dir / layout::kClusterFile).string();
    std::error_code ec;
    if (!fs::exists(fs::symlink_status(file, ec))) return {};

    const auto existing = conf::load_complete_cluster_spec(file);
    const conf::MemberSpec* listed = existing ? conf::find_member(*existing, name) : nullptr;
    const bool is_ours = listed != nullptr && listed->data == name;
    auto is_other_local = [&](const conf::MemberSpec& member) { return member.name != name && !member.data.empty(); };
    const bool is_own_dir = !cluster.dir.empty() && fs::equivalent(dir, cluster.dir, ec);
    const bool is_same_cluster = is_ours && existing->id == cluster_id;
    if (is_same_cluster && !is_own_dir && std::ranges::none_of(existing->members, is_other_local)) return {};

    return error(Errc::conflict, dir.string() + " already contains a cluster.toml, and the new member needs its own",
                 "specify a new directory: --prepare-dir " + shell_quote(name));
}

}  // namespace

Result<void> check_can_sign(const LocatedCluster& cluster) {
    if (!cluster.spec || locate_ca(cluster.dir, *cluster.spec) != CaLocation::remote) return {};
    return remote_ca_error(cluster.dir,
                           "on that machine, run raftctl member add NAME --peer HOST:PORT --prepare-dir DIR "
                           "(member replace for a current member), and then move DIR to this machine");
}

Result<bool> fill_member_defaults(const LocatedCluster& cluster, const pb::MemberList& list, MemberEdit& edit) {
    NodeId next_id = next_free_id(cluster, list);
    bool is_resumed = false;
    for (conf::MemberSpec& member : edit.upserts) {
        if (find_by_id(list, member.id) != nullptr) continue;

        if (!conf::is_valid_name(member.name))
            return error(Errc::bad_input,
                         fmt::format("invalid member name {}: expected only letters, digits, `.`, `_` and `-`",
                                     conf::toml_quote(member.name)));

        const bool is_local = !member.data.empty();
        if (is_local && !cluster.spec)
            return error(Errc::bad_input, "cannot add a local member: no cluster.toml was found",
                         fmt::format("raftctl --cluster PATH member add {} --local", member.name));

        // A directory from an interrupted run is used again with its ID and, if the member has joined, with its
        // addresses.
        if (const auto local = is_local ? find_unfinished_member(cluster, list, member.name) : std::nullopt) {
            is_resumed = true;
            member.id = local->spec.id;
            member.data = local->spec.data;
            if (const pb::MemberInfo* joined = find_by_id(list, member.id)) {
                member.peer = joined->peer();
                member.client = joined->client();
            }
        }

        if (is_local) TRY_VOID(check_dir_exclusive(cluster, member));

        if (raw(member.id) >= list.next_id() + kIdGapMax)
            return error(Errc::bad_input,
                         fmt::format("{}: id {} is too far above the next available id ({}); nothing was changed",
                                     member.name, member.id, list.next_id()),
                         "omit the id to have one assigned automatically");
        if (member.id == NodeId{}) member.id = next_id;
        next_id = std::max(next_id, member.id + 1);

        // A replacement reuses the addresses of its predecessor if they are free.
        const pb::MemberInfo* old = find_by_name(list, member.name);
        const bool may_inherit_addresses = member.peer.empty() && old != nullptr;
        if (may_inherit_addresses && probe_listen_errno(old->peer()) == 0 && probe_listen_errno(old->client()) == 0) {
            member.peer = old->peer();
            member.client = old->client();
        }
        if (member.peer.empty()) TRY_VOID(choose_ports(cluster, member));

        // A generated file would not keep a default address, so its members get only the listeners that it names.
        if (!edit.has_base) continue;
        if (cluster.spec && !conf::has_config_index(*cluster.spec)) {
            inherit_listeners(cluster, member);
            continue;
        }
        if (member.http.empty()) {
            TRY(http, choose_http(cluster, member, edit));
            member.http = std::move(http);
        }
        if (member.kafka.empty()) {
            TRY(kafka, choose_kafka(cluster, member, edit));
            member.kafka = std::move(kafka);
        }
    }
    return is_resumed;
}

Result<LocalMember> create_local_member(const Context& context, const LocatedCluster& cluster,
                                        const pb::MemberList& list, conf::MemberSpec& member) {
    std::optional<LocalMember> local = find_unfinished_member(cluster, list, member.name);
    if (!local) {
        TRY_VOID(check_can_sign(cluster));
        TRY_VOID(stop_if_data_lost(context, cluster, member.name));
        TRY(genesis, query_genesis(context, cluster));
        TRY(defaults, choose_settings(context, cluster, list, member));

        DirectoryBuilder builder;
        TRY_VOID(place_member(context, cluster, list, defaults, member, builder));
        TRY_VOID(create_joining_member_dir(cluster.dir, member, genesis, defaults, builder));
        TRY_VOID(set_up_tls_if_enabled(cluster, cluster.dir, member, builder));
        builder.commit();

        local = find_unfinished_member(cluster, list, member.name);
        if (!local)
            return error(Errc::failed,
                         fmt::format("the directory {}/{} was modified concurrently", cluster.dir, member.data));
    }

    DirectoryBuilder tls_builder;
    // An earlier run may have exited before it issued the certificate.
    TRY_VOID(set_up_tls_if_enabled(cluster, cluster.dir, member, tls_builder));
    tls_builder.commit();
    return *local;
}

Result<void> start_local_member(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                                const conf::MemberSpec& member, LocalMember local) {
    const bool has_joined = find_by_id(list, member.id) != nullptr;
    if (is_member_running(local) && has_joined) return {};

    TRY_VOID(stop_members(context, {local}));  // an earlier run may have chosen different addresses
    local.spec = member;
    TRY(unit, find_unit(daemon_of(local)));
    TRY(daemon, find_daemon());
    TRY(launched, launch_joining_member(daemon, local));
    print_note(context, fmt::format("{} started (pid {})", member.name, launched.pid));

    const auto others = local_members(cluster, {});
    print_enable_unit_hint(context, local, others ? *others : std::vector<LocalMember>{}, unit);
    return {};
}

Result<void> create_remote_member_dir(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                                      const conf::MemberSpec& member, const fs::path& dir) {
    TRY_VOID(check_can_sign(cluster));
    conf::MemberSpec remote = member;
    remote.data = member.name;
    TRY(genesis, query_genesis(context, cluster));
    TRY_VOID(check_no_other_cluster_file(cluster, genesis.cluster_id, dir, member.name));

    DirectoryBuilder builder;
    TRY_VOID(builder.create_dir(dir));
    // A directory from an earlier run is used again, unless its identity no longer suits the new member.
    if (auto identity_text = conf::read_text_file(layout::identity_file(member_data_dir(dir / remote.data)))) {
        const auto identity = snapshot::parse_identity(*identity_text);  // written by an earlier run
        const char* problem = nullptr;
        const pb::MemberInfo* current = identity ? find_by_id(list, identity->id) : nullptr;
        const bool is_id_of_member = current != nullptr && current->name() == member.name;
        if (identity && identity->cluster_id != genesis.cluster_id)
            problem = " was created for another cluster";
        else if (is_id_of_member && current == find_by_name(list, member.name))
            problem = " was created for the member that is being replaced";
        else if (identity && raw(identity->id) < list.next_id() && !is_id_of_member)
            problem = " was created with a member ID that has since been assigned to another member";
        if (problem != nullptr)
            return error(Errc::conflict, dir.string() + problem,
                         fmt::format("rm -r {}, then run the same command again", shell_quote(dir.string())));
        if (identity) remote.id = identity->id;
    } else {
        TRY(defaults, choose_settings(context, cluster, list, member));
        TRY_VOID(create_joining_member_dir(dir, remote, genesis, defaults, builder));
    }

    TRY_VOID(set_up_tls_if_enabled(cluster, dir, remote, builder));
    if (cluster.spec && locate_ca(cluster.dir, *cluster.spec) == CaLocation::external)
        print_note(context, fmt::format("{0} needs tls.crt, tls.key and ca.crt in the directory that {0}/raftd.toml "
                                        "names, and its host must match `members` on every member",
                                        member.name));

    // raftctl on the other machine needs a certificate too.
    if (cluster.spec && locate_ca(cluster.dir, *cluster.spec) == CaLocation::local) {
        TRY(cas, load_cas(cluster.dir, cluster.spec->name));
        WrittenPaths written;
        TRY_VOID(ensure_certificate(builder, cas, admin_holder(dir, *cluster.spec), {}, written));
    }

    conf::ClusterSpec spec;
    spec.name = genesis.cluster_name;
    spec.id = genesis.cluster_id;
    spec.config_index = list.config_index();
    // The other machine gets a cluster.toml with all members, in which only the new one is local.
    for (const pb::MemberInfo& info : list.members())  // omit the member that is being replaced
        if (info.name() != member.name) spec.members.push_back(to_member_spec(info));
    for (conf::MemberSpec& other : spec.members)
        if (const conf::MemberSpec* listed = find_listed_member(cluster, other.name))
            conf::copy_listeners(*listed, other);
    spec.members.push_back(remote);

    TRY_VOID(builder.write_file(dir, layout::kClusterFile, conf::render_cluster_toml(spec)));
    builder.commit();
    return {};
}

Result<NodeId> probe_identity(const conf::MemberSpec& member, const LocatedCluster& cluster, Duration timeout) {
    Deadline deadline(timeout);
    for (;;) {
        const MemberResponse reply = query_status(member.client, kJoinQueryTimeout, known_cluster_id(cluster));
        if (reply.has_status()) {
            if (reply.response->status().name() == member.name) return NodeId{reply.node_id};
            return error(
                Errc::conflict,
                fmt::format("{} is member {}, not {}", member.client, reply.response->status().name(), member.name),
                "check the addresses");
        }

        if (deadline.has_expired() || is_interrupted())
            return error(Errc::unreachable, fmt::format("{} at {}: {}; the membership was not changed", member.name,
                                                        member.client, reply.failure));

        if (!sleep_interruptibly(kJoinPollInterval))
            return error(Errc::failed, "interrupted; run the same command again to resume");
    }
}

void stop_unlisted_daemons(const Context& context, const LocatedCluster& cluster, const std::string& name) {
    if (!cluster.spec) return;
    const auto file = reload_cluster_spec(cluster);  // the change may have updated the file
    const conf::MemberSpec* listed = file ? conf::find_member(*file, name) : nullptr;
    for (const LocalMember& local : scan_member_dirs(cluster))
        if (local.spec.name == name && listed != nullptr && local.spec.data != listed->data)
            (void)stop_members(context, {local});
}

void mark_former_dirs(const LocatedCluster& cluster, const conf::MemberSpec& member) {
    if (!cluster.spec || member.data.empty()) return;
    const std::vector<LocalMember> own = read_member_dirs(cluster, {member.data});
    if (own.empty() || own.front().spec.id != member.id) return;
    (void)remove_file(fs::path(own.front().dir) / layout::kSupersededFile);  // a vacated directory can be used again

    std::set<std::string> former_dirs;
    for (const LocalMember& local : scan_member_dirs(cluster))
        if (local.spec.name == member.name && local.spec.id < member.id) former_dirs.insert(local.dir);

    // If the predecessor's identity is damaged, only cluster.toml says which directory it had.
    const std::optional<LocalMember> listed = find_local_member(cluster, member.name);
    if (listed && !read_identity(listed->data_dir)) former_dirs.insert(listed->dir);

    for (const std::string& dir : former_dirs) {
        DirectoryBuilder builder;
        (void)builder.write_file(dir, layout::kSupersededFile, member.data + "\n");
        builder.commit();
    }
}

}  // namespace raftd::cli
