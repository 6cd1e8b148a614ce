// `raftctl init`: creates a cluster, which consists of cluster.toml and, for each member, a directory with
// its settings and an initialized data directory.
#include <algorithm>
#include <cerrno>
#include <filesystem>

#include "base/features.h"
#include "base/format.h"
#include "base/layout.h"
#include "base/uuid.h"
#include "cli/files/directory_builder.h"
#include "cli/framework/flags.h"
#include "cli/local/initial_members.h"
#include "cli/local/ports.h"
#include "cli/tls/tls_files.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

struct InitOptions {
    std::string dir;
    InitialMembers local;              // describes the members to create on this machine
    std::vector<std::string> members;  // NAME=HOST:PORT; if not empty, `local` is ignored
    uint32_t min_members = 0;          // members required for the first election; 0 for no minimum
    uint32_t max_members = 0;          // permanent limit on the number of members; 0 for no limit
    bool tls = false;                  // create certificates and enable TLS
    bool has_no_gateways = false;
};

constexpr Duration kInitLockTimeout = seconds(10);

/// Derives a valid cluster name from the last component of `dir`.
std::string cluster_name_from_dir(const fs::path& dir) {
    std::string name = fs::absolute(dir).lexically_normal().filename().string();
    // A path that ends in a slash, or is `.`, has an empty last component.
    if (name.empty()) name = fs::absolute(dir).lexically_normal().parent_path().filename().string();

    // A valid name has at most 63 characters. Each character is tested after an "a", because the first character of a
    // name has a stricter rule.
    for (char& c : name)
        if (!conf::is_valid_name("a" + std::string(1, c))) c = '-';
    name = name.substr(0, 63);
    return conf::is_valid_name(name) ? name : "cluster";
}

/// Adds a member to `spec` for each --member NAME=HOST:PORT, with default addresses for its clients and its gateway.
Result<void> add_named_members(const InitOptions& options, conf::ClusterSpec& spec) {
    for (const std::string& text : options.members) {
        size_t equals = std::min(text.find('='), text.size());
        std::string name = text.substr(0, equals), address = text.substr(std::min(equals + 1, text.size()));
        auto peer = conf::parse_host_port(address);
        if (!conf::is_valid_name(name) || !peer || peer->port > 65535 - kClientPortOffset)
            return error(Errc::bad_input, fmt::format("invalid value `{}` for --member: expected NAME=HOST:PORT", text),
                         "raftctl init DIR --member n1=10.0.0.1:7101 --member n2=10.0.0.2:7101");

        conf::MemberSpec member;
        member.id = NodeId{spec.members.size() + 1};
        member.name = member.data = name;
        member.peer = conf::format_host_port(*peer);
        peer->port = static_cast<uint16_t>(peer->port + kClientPortOffset);
        member.client = conf::format_host_port(*peer);
        spec.members.push_back(std::move(member));
    }

    // The gateways get their ports last, so that they avoid the peer and client ports of all members.
    for (conf::MemberSpec& member : spec.members) {
        member.http = conf::kListenerOff;
        if (options.has_no_gateways) continue;
        TRY(http, default_http_address(member, spec.members, options.tls, false));
        member.http = std::move(http);
    }

    if (!options.local.has_kafka) return {};
    for (conf::MemberSpec& member : spec.members) {
        TRY(kafka, default_kafka_address(member, spec.members, false));
        member.kafka = std::move(kafka);
    }
    return {};
}

snapshot::Genesis make_genesis(const conf::ClusterSpec& spec, const InitOptions& options) {
    snapshot::Genesis manifest;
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

/// Fails if the initial number of members violates --min-members or --max-members.
Result<void> check_member_limits(const InitOptions& options, const conf::ClusterSpec& spec) {
    const size_t count = spec.members.size();
    if (options.min_members > count)
        return error(
            Errc::bad_input,
            fmt::format("--min-members is {}, but the cluster starts with {}, so it could never elect a leader",
                        options.min_members, format_count(count, "member")),
            "increase --nodes; members can be added only after a leader is elected");

    if (options.max_members != 0 && options.max_members < count)
        return error(Errc::bad_input, fmt::format("--max-members is {}, but the cluster starts with {}",
                                                  options.max_members, format_count(count, "member")));
    return {};
}

Result<void> check_dir_unused(const fs::path& dir, const conf::ClusterSpec& spec) {
    std::error_code ec;
    if (fs::exists(dir / layout::kSettingsFile, ec))
        return error(Errc::conflict, dir.string() + " is a member's directory (it contains raftd.toml)",
                     "choose another directory, or add a member to the existing cluster with raftctl member "
                     "add NAME --local");
    if (fs::exists(dir / layout::kClusterFile, ec))
        return error(
            Errc::conflict,
            fmt::format("{} already contains a cluster ({})", dir.string(), (dir / layout::kClusterFile).string()),
            fmt::format("choose another directory, or inspect the existing cluster with raftctl --cluster {} status",
                        shell_quote(dir.string())));
    if (fs::exists(dir, ec) && !fs::is_directory(dir, ec))
        return error(Errc::conflict, dir.string() + " is not a directory");

    // Since cluster.toml is written last, a member's directory without that file may be left over from a crash.
    for (const conf::MemberSpec& member : spec.members)
        if (fs::exists(dir / member.data, ec))
            return error(Errc::conflict, (dir / member.data).string() + " already exists, but there is no cluster.toml",
                         "if an interrupted init left the directory behind, remove it and run init again");
    return {};
}

/// Creates `dir` and any missing parent directories.
Result<void> create_with_parents(DirectoryBuilder& builder, const fs::path& dir) {
    std::error_code ec;
    fs::path prefix;
    for (const fs::path& component : dir) {
        prefix /= component;
        if (!fs::is_directory(prefix, ec)) TRY_VOID(builder.create_dir(prefix));
    }
    return {};
}

/// Removes the brackets around an IPv6 address, so that `[::1]` becomes `::1`.
std::string strip_brackets(const std::string& host) {
    const bool has_brackets = host.size() > 2 && host.front() == '[' && host.back() == ']';
    return has_brackets ? host.substr(1, host.size() - 2) : host;
}

/// Creates the cluster directory with the directories of all members, and returns the content of its cluster.toml. A
/// failure removes what has been created.
Result<conf::ClusterSpec> create_cluster(const InitOptions& options) {
    if (options.dir.empty()) return error(Errc::bad_input, "DIR must not be an empty string", "raftctl init demo");

    fs::path dir = options.dir;
    conf::ClusterSpec spec;
    spec.name = cluster_name_from_dir(dir);
    spec.id = {random_number(), random_number()};

    // Reject an unusable directory before choosing any ports. If it does not exist yet, its nearest existing ancestor
    // must be writable.
    TRY_VOID(check_dir_unused(dir, spec));
    fs::path ancestor = fs::absolute(dir).lexically_normal();
    for (std::error_code ec; !fs::exists(ancestor, ec) && ancestor.has_relative_path();)
        ancestor = ancestor.parent_path();
    TRY_VOID(check_writable_dir(ancestor));

    InitialMembers local = options.local;
    local.host = strip_brackets(local.host);
    // A gateway listens on the members' host only if that is safe. Without TLS, it cannot authenticate its callers and
    // stays on loopback.
    if (options.tls || conf::is_loopback(conf::format_host_port(conf::HostPort{local.host, 1})))
        local.http_host = local.host;
    if (options.has_no_gateways) local.http_host.clear();
    // The ports of neighboring clusters are avoided, even if those clusters are stopped.
    local.parent_directory = (fs::absolute(dir).lexically_normal() / "").parent_path().parent_path().string();
    TRY_VOID(options.members.empty() ? add_local_members(local, spec) : add_named_members(options, spec));

    TRY_VOID(check_member_addresses(spec.members));
    TRY_VOID(check_member_limits(options, spec));

    // Parse the file before anything is written, so that init never creates a cluster that other commands reject.
    std::vector<conf::Problem> problems;
    std::string cluster_toml = conf::render_cluster_toml(spec);
    conf::parse_cluster_spec(cluster_toml, layout::kClusterFile, problems);
    if (!problems.empty()) return error(Errc::bad_input, problems.front().message, problems.front().hint);

    std::optional<ClusterDirLock> lock;  // outlives `builder`, so that rollback runs under the lock
    DirectoryBuilder builder;
    TRY_VOID(create_with_parents(builder, dir));
    TRY(acquired, ClusterDirLock::acquire(dir, kInitLockTimeout));
    lock.emplace(std::move(acquired));

    // Check again under the lock. Another init may have used the directory in the meantime, and the members'
    // directories were not known at the first check.
    TRY_VOID(check_dir_unused(dir, spec));
    std::error_code ec;
    if (options.tls && fs::exists(dir / "tls", ec))  // never reuse or overwrite existing keys
        return error(Errc::conflict, (dir / "tls").string() + " already exists", "choose another directory");

    // All members get the same genesis. Until commit(), any return removes what has been created.
    snapshot::Genesis manifest = make_genesis(spec, options);
    for (const conf::MemberSpec& member : spec.members) {
        TRY_VOID(create_member_dir(builder, dir, member, manifest, snapshot::genesis_incarnation(spec.id, member.id)));
        if (is_interrupted()) return error(Errc::failed, "interrupted; no cluster was created");
    }

    if (options.tls) {
        TRY(setup, set_up_cluster_tls(builder, dir, spec, {}));
        TRY_VOID(write_tls_settings(builder, setup));
    }

    // cluster.toml is written last, because its presence marks the cluster as complete.
    TRY_VOID(builder.write_file(dir, layout::kClusterFile, cluster_toml));
    builder.commit();
    return spec;
}

/// Formats the members' ports as ranges, such as "7101-7103" or "7101,7104".
std::string format_port_ranges(const conf::ClusterSpec& spec, std::string conf::MemberSpec::*address) {
    std::string text;
    uint32_t first = 0, last = 0;
    auto flush = [&] {
        if (first == 0) return;
        text += (text.empty() ? "" : ",") + std::to_string(first) + (last > first ? "-" + std::to_string(last) : "");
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

std::string display_path(const std::string& dir) {
    return dir.starts_with("/") || dir.starts_with(".") ? dir : "./" + dir;
}

Json created_to_json(const conf::ClusterSpec& spec, const std::string& dir) {
    Json members = Json::array();
    for (const conf::MemberSpec& member : spec.members)
        members.add(Json::object()
                        .add("id", raw(member.id))
                        .add("name", member.name)
                        .add("role", member.learner ? "learner" : "voter")
                        .add("peer", member.peer)
                        .add("client", member.client)
                        .add("http", conf::has_gateway(member) ? std::optional(member.http) : std::nullopt)
                        .add("kafka", conf::has_kafka_listener(member) ? std::optional(member.kafka) : std::nullopt)
                        .add("dir", member.data));
    return Json::object()
        .add("cluster", spec.name)
        .add("cluster_id", to_hex(spec.id))
        .add("dir", fs::absolute(dir).lexically_normal().string())
        .add("members", members);
}

/// Adds a hint if a member has a non-loopback address. Without TLS, such a member refuses to start unless
/// unencrypted exposure is enabled.
void add_exposure_hint(Report& report, const conf::ClusterSpec& spec) {
    const auto is_exposed = [](const conf::MemberSpec& member) {
        return !conf::is_loopback(member.peer) || !conf::is_loopback(member.client);
    };
    if (std::ranges::any_of(spec.members, is_exposed))
        report.hint(
            "to listen on a non-loopback address, set exposure = \"unencrypted\" under [listen] in each "
            "raftd.toml; anyone who can reach the ports can then read and append records");
}

/// Warns if the cluster has exactly two voters, in which case a quorum requires both.
void warn_of_two_voters(Report& report, const conf::ClusterSpec& spec) {
    if (std::ranges::count(spec.members, false, &conf::MemberSpec::learner) != 2) return;
    report.note(
        "2 voters cannot tolerate a failure: appends block while either is down. Use 3 voters to "
        "tolerate one failure");
}

/// Explains how to start the new cluster, and first where to move the members that belong on other machines.
void add_next_steps(Report& report, const conf::ClusterSpec& spec, const InitOptions& options) {
    std::vector<conf::MemberSpec> remote_members = spec.members;
    // A member belongs on another machine if this one does not have its peer address.
    std::erase_if(remote_members, [](const auto& member) { return probe_listen_errno(member.peer) != EADDRNOTAVAIL; });
    if (remote_members.empty()) {
        report.hint(fmt::format("cd {} && raftctl start", shell_quote(options.dir)));
        return;
    }

    const fs::path dir = options.dir;
    for (const conf::MemberSpec& member : remote_members)
        report.note(fmt::format("{}: move {} and a copy of {} into one directory on {}", member.name,
                                (dir / member.data).string(), (dir / layout::kClusterFile).string(),
                                conf::parse_host_port(member.peer)->host));
    if (options.tls)
        report.note(
            fmt::format("also copy {} to each machine, except for {}, which holds the signing keys and must stay here",
                        (dir / "tls").string(), (dir / "tls" / "authority").string()));
    report.hint("in that directory on each machine, run raftctl start --wait ready");
}

Result<Report> run_init(const Context&, const InitOptions& options) {
    TRY(spec, create_cluster(options));

    Report report(created_to_json(spec, options.dir));
    report.note(fmt::format("created {}: {} in {} (peers {}, clients {})", spec.name,
                            format_count(spec.members.size(), "member"), display_path(options.dir),
                            format_port_ranges(spec, &conf::MemberSpec::peer),
                            format_port_ranges(spec, &conf::MemberSpec::client)));
    warn_of_two_voters(report, spec);
    if (!options.tls) add_exposure_hint(report, spec);
    add_next_steps(report, spec, options);
    return report;
}

}  // namespace

void add_init(Command& raftctl) {
    Command& command =
        raftctl.add_subcommand({.name = "init",
                                .arguments = "DIR",
                                .group = "everyday",
                                .summary = "create cluster.toml and a directory for each member",
                                .examples = "raftctl init demo\nraftctl init demo --nodes 5 --base-port 9100",
                                .is_local = true,
                                .creates_cluster = true});
    InitOptions& options = command.set_handler(run_init);

    command.add_string("DIR", options.dir, "directory for the new cluster").required();

    Flag nodes = command.add_number("--nodes N", options.local.voters, "number of voters, 1 to 9; default 3");
    Flag learners = command.add_number("--learners N", options.local.learners, "number of non-voting members");
    Flag base_port = command.add_number("--base-port N", options.local.base_port,
                                        "first peer port to try; add 100 for the client port and 200 for the HTTP "
                                        "port; default: the first unused block "
                                        "of 7101, 7111, ...",
                                        {1024, 32000});
    Flag host =
        command.add_string("--host HOST", options.local.host, "host address for all members; default 127.0.0.1");
    Flag member = command.add_string("--member NAME=HOST:PORT", options.members,
                                     "add a member at this address; its client port is PORT + 100");
    for (Flag other : {nodes, learners, base_port, host}) member.excludes(other);

    command.add_number("--min-members N", options.min_members,
                       "delay the first election until this many members are up", {1, 16});
    command.add_number("--max-members N", options.max_members, "limit the cluster to this many members", {1, 16});

    Flag no_http = command.add_flag("--no-http", options.has_no_gateways, "disable the members' HTTP gateways");
    command.add_flag("--kafka", options.local.has_kafka, "also accept Kafka clients, on the HTTP port plus 50")
        .excludes(no_http);
    command.add_flag("--tls", options.tls, "encrypt all connections and require certificates from members and clients");
}

}  // namespace raftd::cli
