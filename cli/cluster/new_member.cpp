#include "cli/cluster/new_member.h"

#include <algorithm>

#include "cli/cluster/ask.h"
#include "cli/cluster/launch.h"
#include "cli/cluster/stop_members.h"
#include "cli/files/member_folder.h"
#include "cli/files/new_members.h"
#include "cli/files/ports.h"
#include "cli/files/tls_files.h"
#include "cli/text/deadline.h"
#include "conf/http_address.h"
#include "conf/units.h"
#include "snapshot/identity.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kJoinAskTimeout = seconds(3), kJoinInterval = milliseconds(50);
constexpr uint32_t kFirstPort = 7101;
constexpr uint64_t kIdsPassedOverMax = 1000;  // as the leader has it

/// What an earlier call made here for this member and didn't bring into the cluster.
std::optional<LocalMember> half_made(const LocatedCluster& found, const pb::MemberList& list,
                                     const std::string& name) {
    if (!found.spec) return std::nullopt;
    const conf::MemberSpec* known = conf::find_member(*found.spec, name);
    for (LocalMember& made : members_made_here(found))
        if (made.spec.name == name && made_before(list, made.spec, known == nullptr ? NodeId{} : known->id))
            return made;
    return std::nullopt;
}

/// Above all that were used, and all that are half made: the cluster hasn't heard of those.
NodeId free_id(const LocatedCluster& found, const pb::MemberList& list) {
    NodeId id{list.next_id()};
    auto pass = [&](const conf::MemberSpec& other) {  // a mistyped one would use up all others
        if (raw(other.id) < list.next_id() + kIdsPassedOverMax) id = std::max(id, other.id + 1);
    };
    if (found.spec) std::ranges::for_each(found.spec->members, pass);
    if (found.spec)
        for (const LocalMember& other : members_made_here(found)) pass(other.spec);
    return id;
}

/// A folder of its own: not the cluster's, nor in another member's, nor around one.
Result<void> check_folder(const LocatedCluster& found, conf::MemberSpec& member) {
    const fs::path own = fs::path(conf::resolve_beside(found.file, member.data)).lexically_normal();
    auto lies_in = [](const fs::path& inner, const fs::path& outer) {
        return std::mismatch(outer.begin(), outer.end(), inner.begin(), inner.end()).first == outer.end();
    };
    std::vector<fs::path> taken{found.folder};
    for (const conf::MemberSpec& other : found.spec->members)
        if (other.name != member.name && !other.data.empty())
            taken.push_back(fs::path(conf::resolve_beside(found.file, other.data)).lexically_normal());
    for (const fs::path& folder : taken)
        if (lies_in(folder, own) || (folder != taken.front() && lies_in(own, folder)) ||
            member.data.ends_with('/'))
            return error(Errc::bad_input,
                         "data = \"" + member.data + "\" of " + member.name +
                             " isn't a folder of its own; nothing was changed",
                         "data = \"" + member.name + "\" is usual");
    return {};
}

/// Free ports of this machine, above those of the members that are here.
Result<void> choose_ports(const LocatedCluster& found, conf::MemberSpec& member) {
    std::string host = "127.0.0.1";
    uint32_t first = kFirstPort;
    for (const conf::MemberSpec& other : found.spec->members)
        if (auto address = conf::parse_host_port(other.peer); address && !other.data.empty()) {
            host = address->host;
            first = std::max(first, address->port + 1u);
        }
    PortAllocator ports(host, (fs::path(found.folder) / "").parent_path().parent_path());
    TRY(peer, ports.allocate(first));
    TRY(client, ports.allocate(peer + conf::kClientsAbovePeers));
    member.peer = conf::text_of(conf::HostPort{host, peer});
    if (member.client.empty()) member.client = conf::text_of(conf::HostPort{host, client});
    return {};
}

/// Returns `http` for a new member that specifies none. A replacement in the same place keeps the address of
/// its predecessor, and a cluster in which all gateways are turned off stays that way.
std::string choose_http(const LocatedCluster& found, const conf::MemberSpec& member, const MemberEdit& edit) {
    std::vector<conf::MemberSpec> others = found.spec ? found.spec->members : std::vector<conf::MemberSpec>();
    if (const conf::MemberSpec* old = found.spec ? conf::find_member(*found.spec, member.name) : nullptr) {
        const bool is_same_place = old->peer == member.peer || (!old->data.empty() && !member.data.empty());
        if (old->http == conf::kHttpOff || (is_same_place && !old->http.empty())) return old->http;
    }
    std::erase_if(others,
                  [&](const conf::MemberSpec& other) { return other.id == NodeId{} && other.http.empty(); });
    const auto is_off = [](const conf::MemberSpec& other) { return other.http == conf::kHttpOff; };
    if (!others.empty() && std::ranges::all_of(others, is_off)) return conf::kHttpOff;
    others.insert(others.end(), edit.put.begin(), edit.put.end());
    return default_http(member, others, !found.tls.empty(), !member.data.empty());
}

Result<snapshot::Manifest> ask_genesis(const Context& context, const LocatedCluster& found) {
    pb::Request request;
    request.mutable_genesis();
    TRY(answer, ask_leader(context, found, request));
    if (!answer.has_genesis())
        return error(Errc::failed, "the leader didn't send the genesis: " + answer.error().what());
    return snapshot::parse_manifest(answer.genesis().manifest());
}

Result<void> make_folder(const fs::path& folder, const conf::MemberSpec& member,
                         const snapshot::Manifest& genesis, FolderMaker& maker) {
    return make_member_folder(maker, folder, member, genesis, {random_number(), random_number()});
}

/// Does nothing if the member has its certificate, or the cluster has none.
Result<void> secure(const LocatedCluster& found, const fs::path& folder, const conf::MemberSpec& member,
                    FolderMaker& maker) {
    if (!found.spec || signing_of(found.folder, *found.spec) != Signing::here) return {};
    TRY(by, load_authorities(found.folder, found.spec->name));
    return secure_member(maker, by, folder / member.data, *found.spec, member);
}

/// A daemon whose data was removed while it ran: the new one takes its folder.
Result<void> stop_without_data(const Context& context, const LocatedCluster& found, const std::string& name) {
    if (conf::find_member(*found.spec, name) == nullptr) return {};
    auto old = local_members(found, {name});
    std::error_code fault;
    if (!old || fs::exists(fs::path(old->front().data_dir) / "identity.toml", fault)) return {};
    TRY_VOID(stop_members(context, *old));
    return {};
}

/// The cluster.toml that is to be made must not take the place of one that somebody uses: only of one that an
/// earlier call made for the same member.
Result<void> check_free(const LocatedCluster& found, ClusterId cluster, const fs::path& folder,
                        const std::string& name) {
    const std::string file = (folder / "cluster.toml").string();
    std::error_code fault;
    if (!fs::exists(fs::symlink_status(file, fault))) return {};
    const auto there = conf::load_cluster_spec(file);
    const conf::MemberSpec* made = there ? conf::find_member(*there, name) : nullptr;
    const bool by_us = made != nullptr && made->data == name;
    auto is_others = [&](const conf::MemberSpec& member) {
        return member.name != name && !member.data.empty();
    };
    const bool own = !found.folder.empty() && fs::equivalent(folder, found.folder, fault);
    if (by_us && there->id == cluster && !own && std::ranges::none_of(there->members, is_others)) return {};
    return error(Errc::conflict,
                 folder.string() + " has a cluster.toml already, and what is made here needs one of its own",
                 "name a new folder: --make-folder " + shell_word(name));
}

}  // namespace

Result<void> check_signing(const LocatedCluster& found) {
    if (!found.spec || signing_of(found.folder, *found.spec) != Signing::elsewhere) return {};
    return signs_elsewhere(
        found.folder,
        "run raftctl member add NAME --peer HOST:PORT --make-folder DIR there, and move here what "
        "it makes");
}

Result<bool> complete(const LocatedCluster& found, const pb::MemberList& list, MemberEdit& edit) {
    NodeId free = free_id(found, list);
    bool begun = false;
    for (conf::MemberSpec& member : edit.put) {
        if (find_id(list, member.id) != nullptr) continue;
        if (!conf::valid_name(member.name))
            return error(Errc::bad_input,
                         conf::toml_text(member.name) + " is not a name of letters, digits, . _ -");
        const bool here = !member.data.empty();
        if (here && !found.spec)
            return error(Errc::bad_input,
                         "a member of this machine needs the cluster's cluster.toml, and none was found",
                         "raftctl --cluster PATH member add " + member.name + " --local");
        if (const auto made = here ? half_made(found, list, member.name) : std::nullopt) {
            begun = true;
            member.id = made->spec.id;
            member.data = made->spec.data;
            if (const pb::MemberInfo* joined = find_id(list, member.id))
                member.peer = joined->peer(), member.client = joined->client();
        }
        if (here) TRY_VOID(check_folder(found, member));
        if (raw(member.id) >= list.next_id() + kIdsPassedOverMax)
            return error(Errc::bad_input,
                         member.name + ": the id " + std::to_string(raw(member.id)) + " is too far above " +
                             std::to_string(list.next_id()) + ", the next free one; nothing was changed",
                         "leave out id: it is filled in");
        if (member.id == NodeId{}) member.id = free;
        free = std::max(free, member.id + 1);
        const pb::MemberInfo* old = find_name(list, member.name);  // its addresses, if it runs no more
        if (member.peer.empty() && old != nullptr && listen_fault(old->peer()) == 0 &&
            listen_fault(old->client()) == 0)
            member.peer = old->peer(), member.client = old->client();
        if (member.peer.empty()) TRY_VOID(choose_ports(found, member));
        if (member.http.empty()) member.http = choose_http(found, member, edit);
    }
    return begun;
}

Result<void> make_here(const Context& context, const LocatedCluster& found, const pb::MemberList& list,
                       conf::MemberSpec& member) {
    std::optional<LocalMember> made = half_made(found, list, member.name);
    if (!made) {
        TRY_VOID(check_signing(found));
        TRY_VOID(stop_without_data(context, found, member.name));
        std::error_code fault;
        // What a former member left stays; a folder whose data is gone is used again.
        const std::string wanted = member.data;
        for (int number = 2; fs::exists(fs::path(found.folder) / member.data / "data", fault); ++number)
            member.data = wanted + "-" + std::to_string(number);
        if (member.data != wanted)
            note(context, "the folder " + wanted + " has the data of a former member; " + member.name +
                              " gets " + member.data);
        TRY(genesis, ask_genesis(context, found));
        FolderMaker maker;
        TRY_VOID(make_folder(found.folder, member, genesis, maker));
        TRY_VOID(secure(found, found.folder, member, maker));
        maker.keep();
        made = half_made(found, list, member.name);
        if (!made)
            return error(Errc::failed,
                         "the folder " + found.folder + "/" + member.data + " was changed meanwhile");
    }
    FolderMaker certificates;
    TRY_VOID(
        secure(found, found.folder, member, certificates));  // an earlier call may have ended before that
    certificates.keep();
    const bool joined = find_id(list, member.id) != nullptr;
    if (running_process(*made) != 0 && joined) return {};
    TRY_VOID(stop_members(context, {*made}));  // it may listen at addresses that an earlier call chose
    made->spec = member;
    TRY(service, service_of(*made));
    TRY(daemon, find_daemon());
    TRY(launched, launch_new(daemon, *made));
    note(context, member.name + " started (pid " + std::to_string(launched.process) + ")");
    const auto others = local_members(found, {});
    say_by_hand(context, *made, others ? *others : std::vector<LocalMember>{}, service);
    return {};
}

Result<void> make_to_move(const Context& context, const LocatedCluster& found, const pb::MemberList& list,
                          const conf::MemberSpec& member, const fs::path& folder) {
    TRY_VOID(check_signing(found));
    conf::MemberSpec there = member;
    there.data = member.name;
    TRY(genesis, ask_genesis(context, found));
    TRY_VOID(check_free(found, genesis.cluster_id, folder, member.name));
    FolderMaker maker;
    TRY_VOID(maker.make_folder(folder));
    if (auto made = conf::read_text((folder / there.data / "data" / "identity.toml").string())) {
        const auto identity = snapshot::parse_identity(*made);  // of an earlier call
        const char* other = nullptr;
        const pb::MemberInfo* now = identity ? find_id(list, identity->id) : nullptr;
        if (identity && identity->cluster_id != genesis.cluster_id)
            other = " was made for another cluster";
        else if (identity && raw(identity->id) < list.next_id() &&
                 (now == nullptr || now->name() != member.name))
            other = " was made for an id that another member has by now";
        if (other != nullptr)
            return error(Errc::conflict, folder.string() + other,
                         "rm -r " + shell_word(folder.string()) + ", then give the same command again");
        if (identity) there.id = identity->id;
    } else {
        TRY_VOID(make_folder(folder, there, genesis, maker));
    }
    TRY_VOID(secure(found, folder, there, maker));
    if (found.spec &&
        signing_of(found.folder, *found.spec) == Signing::here) {  // raftctl there needs one, too
        TRY(by, load_authorities(found.folder, found.spec->name));
        Written written;
        TRY_VOID(certify(maker, by, own_holder(folder, *found.spec), {}, written));
        TRY(tokens, load_tokens(found.folder));
        if (!tokens.empty()) TRY_VOID(save_tokens(folder, tokens));
    }
    conf::ClusterSpec spec;
    spec.name = genesis.cluster_name;
    spec.id = genesis.cluster_id;
    spec.config_index = list.config_index();
    for (const pb::MemberInfo& info : list.members())  // it may take the place of one
        if (info.name() != member.name) spec.members.push_back(spec_of(info));
    for (conf::MemberSpec& other : spec.members)
        if (const conf::MemberSpec* listed =
                found.spec ? conf::find_member(*found.spec, other.name) : nullptr)
            other.http = listed->http;
    spec.members.push_back(there);
    TRY_VOID(maker.write(folder, "cluster.toml", conf::render_cluster_toml(spec)));
    maker.keep();
    return {};
}

Result<NodeId> who_is_there(const conf::MemberSpec& member, const LocatedCluster& found, Duration patience) {
    const std::optional<ClusterId> cluster = found.spec ? std::optional(found.spec->id) : std::nullopt;
    pb::Request request;
    request.mutable_status();
    Deadline deadline(patience);
    for (;;) {
        const MemberAnswer told = ask_each({member.client}, request, kJoinAskTimeout, cluster).front();
        if (told.has_status()) {
            if (told.answer->status().name() == member.name) return NodeId{told.node_id};
            return error(
                Errc::conflict,
                member.client + " is member " + told.answer->status().name() + ", not " + member.name,
                "check the addresses");
        }
        if (deadline.over() || interrupted())
            return error(Errc::unreachable, member.name + " at " + member.client + ": " + told.failure +
                                                "; the members were not changed");
        if (!pause_for(kJoinInterval))
            return error(Errc::failed, "interrupted; the same command goes on from here");
    }
}

void stop_unlisted(const Context& context, const LocatedCluster& found, const std::string& name) {
    if (!found.spec) return;
    const auto file = conf::load_cluster_spec(found.file);  // the change may be in it by now
    const conf::MemberSpec* known = file ? conf::find_member(*file, name) : nullptr;
    for (const LocalMember& made : members_made_here(found))
        if (made.spec.name == name && known != nullptr && made.spec.data != known->data)
            (void)stop_members(context, {made});
}

}  // namespace raftd::cli
