// `raftctl init`: makes a cluster: cluster.toml and, for each member, a folder with settings and a complete
// data directory.
#include <algorithm>
#include <cerrno>
#include <filesystem>

#include "base/features.h"
#include "base/uuid.h"
#include "cli/files/member_folder.h"
#include "cli/files/new_members.h"
#include "cli/files/ports.h"
#include "cli/files/tls_files.h"
#include "cli/text/flags.h"
#include "conf/http_address.h"
#include "conf/load.h"
#include "conf/units.h"
#include "snapshot/data_dir.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

struct InitOptions {
    std::string folder;
    NewMembers local;                  // on this machine
    std::vector<std::string> members;  // NAME=HOST:PORT; then `local` is void
    uint32_t min_members = 0;          // known before the first election; 0: no such rule
    uint32_t max_members = 0;          // that there may ever be; 0: no such rule
    bool tls = false;                  // with certificates from the start
    bool has_no_gateways = false;
};

constexpr Duration kLockPatience = seconds(10);

/// A folder's name, made fit to be a cluster's.
std::string cluster_name_of(const fs::path& folder) {
    std::string name = fs::absolute(folder).lexically_normal().filename().string();
    if (name.empty()) name = fs::absolute(folder).lexically_normal().parent_path().filename().string();
    for (char& c : name)
        if (!conf::valid_name("a" + std::string(1, c))) c = '-';
    name = name.substr(0, 63);
    return conf::valid_name(name) ? name : "cluster";
}

Result<void> add_named_members(const InitOptions& options, conf::ClusterSpec& spec) {
    for (const std::string& text : options.members) {
        size_t equals = std::min(text.find('='), text.size());
        std::string name = text.substr(0, equals), address = text.substr(std::min(equals + 1, text.size()));
        auto peer = conf::parse_host_port(address);
        if (!conf::valid_name(name) || !peer || peer->port > 65535 - kClientsAbovePeers)
            return error(Errc::bad_input, "--member `" + text + "` is not NAME=HOST:PORT",
                         "raftctl init DIR --member n1=10.0.0.1:7101 --member n2=10.0.0.2:7101");
        conf::MemberSpec member;
        member.id = NodeId{spec.members.size() + 1};
        member.name = member.data = name;
        member.peer = conf::text_of(*peer);
        peer->port = static_cast<uint16_t>(peer->port + kClientsAbovePeers);
        member.client = conf::text_of(*peer);
        spec.members.push_back(std::move(member));
    }
    for (conf::MemberSpec& member : spec.members)
        member.http =
            options.has_no_gateways ? conf::kHttpOff : default_http(member, spec.members, options.tls, false);
    return {};
}

snapshot::Manifest manifest_of(const conf::ClusterSpec& spec, const InitOptions& options) {
    snapshot::Manifest manifest;
    manifest.cluster_id = spec.id;
    manifest.cluster_name = spec.name;
    manifest.feature_level = feature_level_max();
    manifest.min_members = options.min_members;
    manifest.max_members = options.max_members;
    for (const conf::MemberSpec& member : spec.members)
        manifest.members.push_back({member.id, member.name, member.peer, member.client,
                                    snapshot::genesis_incarnation(spec.id, member.id), member.learner,
                                    member.priority});
    return manifest;
}

/// Rules that this cluster could never meet, or breaks from the start.
Result<void> check_bounds(const InitOptions& options, const conf::ClusterSpec& spec) {
    const size_t count = spec.members.size();
    std::string has =
        ": the cluster begins with " + std::to_string(count) + (count == 1 ? " member" : " members");
    if (options.min_members > count)
        return error(Errc::bad_input,
                     "--min-members " + std::to_string(options.min_members) + has +
                         ", so it would never have a leader",
                     "raise --nodes; members can be added only once there is a leader");
    if (options.max_members != 0 && options.max_members < count)
        return error(Errc::bad_input, "--max-members " + std::to_string(options.max_members) + has);
    return {};
}

Result<void> check_vacant(const fs::path& folder, const conf::ClusterSpec& spec) {
    std::error_code fault;
    if (fs::exists(folder / "raftd.toml", fault))
        return error(Errc::conflict, folder.string() + " is the folder of a member (it has a raftd.toml)",
                     "choose another folder; raftctl member add NAME --local adds a member to its cluster");
    if (fs::exists(folder / "cluster.toml", fault))
        return error(Errc::conflict,
                     folder.string() + " has a cluster already (" + (folder / "cluster.toml").string() + ")",
                     "raftctl --cluster " + shell_word(folder.string()) +
                         " status shows it; choose another folder for a new one");
    if (fs::exists(folder, fault) && !fs::is_directory(folder, fault))
        return error(Errc::conflict, folder.string() + " is not a folder");
    for (const conf::MemberSpec& member : spec.members)
        if (fs::exists(folder / member.data, fault))
            return error(Errc::conflict,
                         (folder / member.data).string() + " exists already, without a cluster.toml",
                         "look at it; if it is what an interrupted init left, remove it and run init again");
    return {};
}

/// With the folders above it that are missing, as `git init` does.
Result<void> make_with_parents(FolderMaker& maker, const fs::path& folder) {
    std::error_code fault;
    fs::path at;
    for (const fs::path& part : folder) {
        at /= part;
        if (!fs::is_directory(at, fault)) TRY_VOID(maker.make_folder(at));
    }
    return {};
}

/// `[::1]` is how an address looks in front of a port.
std::string without_brackets(const std::string& host) {
    const bool has = host.size() > 2 && host.front() == '[' && host.back() == ']';
    return has ? host.substr(1, host.size() - 2) : host;
}

Result<conf::ClusterSpec> make_cluster(const InitOptions& options) {
    if (options.folder.empty())
        return error(Errc::bad_input, "DIR is empty: a cluster needs a folder", "raftctl init demo");
    fs::path folder = options.folder;
    conf::ClusterSpec spec;
    spec.name = cluster_name_of(folder);
    spec.id = {random_number(), random_number()};
    TRY_VOID(check_vacant(folder, spec));
    fs::path above = fs::absolute(folder).lexically_normal();
    for (std::error_code fault; !fs::exists(above, fault) && above.has_relative_path();)
        above = above.parent_path();
    TRY_VOID(check_place(above));
    NewMembers local = options.local;
    local.host = without_brackets(local.host);
    // Without TLS, a gateway cannot authenticate its callers and stays on loopback.
    if (options.tls || conf::is_loopback(conf::text_of(conf::HostPort{local.host, 1})))
        local.http_host = local.host;
    if (options.has_no_gateways) local.http_host.clear();
    local.parent_directory =
        (fs::absolute(folder).lexically_normal() / "").parent_path().parent_path().string();
    TRY_VOID(options.members.empty() ? add_local_members(local, spec) : add_named_members(options, spec));
    TRY_VOID(check_bounds(options, spec));
    std::vector<conf::Problem> problems;
    std::string cluster_toml = conf::render_cluster_toml(spec);
    conf::parse_cluster_spec(cluster_toml, "cluster.toml", problems);
    if (!problems.empty()) return error(Errc::bad_input, problems.front().what, problems.front().hint);

    std::optional<FolderLock> lock;  // released last, so that the clean-up removes nobody else's files
    FolderMaker maker;
    TRY_VOID(make_with_parents(maker, folder));
    TRY(taken, FolderLock::take(folder, kLockPatience));
    lock.emplace(std::move(taken));
    TRY_VOID(check_vacant(folder, spec));
    std::error_code fault;
    if (options.tls && fs::exists(folder / "tls", fault))  // never reuse or overwrite somebody's keys
        return error(Errc::conflict, (folder / "tls").string() + " exists already", "choose another folder");

    snapshot::Manifest manifest = manifest_of(spec, options);
    for (const conf::MemberSpec& member : spec.members) {
        TRY_VOID(make_member_folder(maker, folder, member, manifest,
                                    snapshot::genesis_incarnation(spec.id, member.id)));
        if (interrupted()) return error(Errc::failed, "interrupted; nothing was made");
    }
    if (options.tls) {
        TRY(secured, secure_cluster(maker, folder, spec, {}));
        TRY_VOID(write_settings(maker, secured));
    }
    // Last, as the sign that all is there.
    TRY_VOID(maker.write(folder, "cluster.toml", cluster_toml));
    maker.keep();
    return spec;
}

/// "7101-7103", or with gaps "7101,7104".
std::string ports_text(const conf::ClusterSpec& spec, std::string conf::MemberSpec::*address) {
    std::string text;
    uint32_t first = 0, last = 0;
    auto flush = [&] {
        if (first == 0) return;
        text += (text.empty() ? "" : ",") + std::to_string(first) +
                (last > first ? "-" + std::to_string(last) : "");
    };
    for (const conf::MemberSpec& member : spec.members) {
        uint32_t port = conf::parse_host_port(member.*address)->port;
        if (first == 0 || port != last + 1) {
            flush();
            first = port;
        }
        last = port;
    }
    flush();
    return text;
}

std::string shown(const std::string& folder) {
    return folder.starts_with("/") || folder.starts_with(".") ? folder : "./" + folder;
}

void print_made(const conf::ClusterSpec& spec, const std::string& folder) {
    Json members = Json::array();
    for (const conf::MemberSpec& member : spec.members)
        members.add(Json::object()
                        .add("id", raw(member.id))
                        .add("name", member.name)
                        .add("role", member.learner ? "learner" : "voter")
                        .add("peer", member.peer)
                        .add("client", member.client)
                        .add("http", conf::has_gateway(member) ? std::optional(member.http) : std::nullopt)
                        .add("folder", member.data));
    print_json(Json::object()
                   .add("cluster", spec.name)
                   .add("cluster_id", to_hex(spec.id))
                   .add("folder", fs::absolute(folder).lexically_normal().string())
                   .add("members", members));
}

/// Without it a member with such an address would end right after its start.
void say_exposure(const Context& context, const conf::ClusterSpec& spec) {
    for (const conf::MemberSpec& member : spec.members)
        if (!conf::is_loopback(member.peer) || !conf::is_loopback(member.client))
            return note_hint(
                context,
                "members listen beyond this machine only with exposure = \"unencrypted\" under "
                "[listen] in each raftd.toml: anyone who reaches their ports can then read and append");
}

/// A majority of two is both.
void say_fragile(const Context& context, const conf::ClusterSpec& spec) {
    if (std::ranges::count(spec.members, false, &conf::MemberSpec::learner) != 2) return;
    note(context, "2 voters survive no failure: while either is down, appends wait; 3 survive one");
}

Exit init(const Context& context, const InitOptions& options) {
    auto spec = make_cluster(options);
    if (!spec)
        return interrupted() ? (fail(context, spec.error()), Exit::interrupted) : fail(context, spec.error());
    if (context.output != Output::text) {
        print_made(*spec, options.folder);
        return finish_output(context, Exit::done);
    }
    size_t count = spec->members.size();
    note(context, "created " + spec->name + ": " + std::to_string(count) +
                      (count == 1 ? " member" : " members") + " in " + shown(options.folder) + " (peers " +
                      ports_text(*spec, &conf::MemberSpec::peer) + ", clients " +
                      ports_text(*spec, &conf::MemberSpec::client) + ")");
    say_fragile(context, *spec);
    if (!options.tls) say_exposure(context, *spec);
    std::vector<conf::MemberSpec> elsewhere = spec->members;
    std::erase_if(elsewhere, [](const auto& member) { return listen_fault(member.peer) != EADDRNOTAVAIL; });
    if (elsewhere.empty()) {
        note_hint(context, "cd " + shell_word(options.folder) + " && raftctl start");
        return Exit::done;
    }
    for (const conf::MemberSpec& member : elsewhere)
        note(context, member.name + ": move " + (fs::path(options.folder) / member.data).string() +
                          " and a copy of " + (fs::path(options.folder) / "cluster.toml").string() +
                          " into one folder on " + conf::parse_host_port(member.peer)->host);
    if (options.tls) {
        const fs::path tls = fs::path(options.folder) / "tls";
        note(context, "raftctl needs a copy of " + tls.string() + " there too, except " +
                          (tls / "authority").string() + ": it signs certificates, and must stay here");
    }
    note_hint(context, "in that folder on each machine: raftctl start --wait ready");
    return Exit::done;
}

}  // namespace

void add_init(Command& raftctl) {
    Command& command =
        raftctl.add({.name = "init",
                     .arguments = "DIR",
                     .group = "everyday",
                     .summary = "create a cluster: cluster.toml and a folder for each member",
                     .examples = "raftctl init demo\nraftctl init demo --nodes 5 --base-port 9100"});
    InitOptions& options = command.runs(init);
    command.text("DIR", options.folder, "folder for the new cluster").required();
    Flag nodes = command.number("--nodes N", options.local.voters, "voters, 1 to 9; default 3");
    command.number("--learners N", options.local.learners, "members that receive the log but never vote");
    command.number("--base-port N", options.local.base_port,
                   "first peer port, default 7101; clients use +100, HTTP +200", {1024, 32000});
    command.text("--host HOST", options.local.host, "address of all members; default 127.0.0.1");
    command
        .text("--member NAME=HOST:PORT", options.members,
              "a member on any machine; its client port is PORT + 100")
        .excludes(nodes);
    command.number("--min-members N", options.min_members,
                   "hold the first election only once this many members are up", {1, 16});
    command.number("--max-members N", options.max_members,
                   "never let the cluster grow beyond this many members", {1, 16});
    command.flag("--no-http", options.has_no_gateways, "do not give the members HTTP gateways");
    command.flag("--tls", options.tls,
                 "encrypt all connections, and admit only members and clients with a certificate");
}

}  // namespace raftd::cli
