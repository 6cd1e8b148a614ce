#include "cli/local/discover.h"

#include <sys/stat.h>
#include <unistd.h>

#include <filesystem>
#include <set>

#include "base/format.h"
#include "base/layout.h"
#include "cli/files/files.h"
#include "cli/files/owner.h"
#include "cli/local/credentials.h"
#include "cli/local/endpoint_check.h"
#include "cli/local/ports.h"
#include "cli/local/supervision.h"
#include "cli/local/survey.h"
#include "conf/config_index.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kWaitingQueryTimeout = seconds(2);

Result<LocatedCluster> cluster_from_endpoints(const std::vector<std::string>& endpoints, const std::string& origin) {
    LocatedCluster cluster;
    cluster.origin = origin;
    for (const std::string& endpoint : endpoints) {
        bool is_unix_socket = endpoint.starts_with("unix:") && endpoint.size() > 5;
        if (!is_unix_socket && !conf::parse_host_port(endpoint))
            return error(Errc::bad_input, fmt::format("{}: `{}` is not HOST:PORT or unix:PATH", origin, endpoint),
                         "raftctl --endpoint 127.0.0.1:7201 status");
        cluster.endpoints.push_back(endpoint);
    }

    if (cluster.endpoints.empty()) return error(Errc::bad_input, origin + " contains no endpoints");
    return cluster;
}

/// Suggests the parent directory if it has a cluster.toml, since users often pass a member's directory.
std::string missing_cluster_file_hint(const fs::path& missing) {
    std::error_code ec;
    fs::path parent = fs::absolute(missing, ec).lexically_normal().parent_path().parent_path();
    if (ec || !fs::exists(parent / layout::kClusterFile, ec)) return "to create a cluster, run raftctl init DIR";
    return "--cluster " + shell_quote(parent.string());
}

Result<LocatedCluster> cluster_from_file(const Context& context, const fs::path& path, const std::string& origin,
                                         SpecLoader load) {
    std::error_code ec;
    fs::path file = fs::is_directory(path, ec) ? path / layout::kClusterFile : path;
    auto spec = load(context, file.string());
    if (!spec && spec.error().code == Errc::not_found)
        return error(Errc::not_found, fmt::format("{}: {} does not exist", origin, file.string()),
                     missing_cluster_file_hint(file));
    if (!spec) return spec.error();

    LocatedCluster cluster;
    cluster.origin = origin;
    cluster.file = file.string();
    cluster.dir = fs::absolute(file, ec).parent_path().lexically_normal().string();
    for (const conf::MemberSpec& member : spec->members) cluster.endpoints.push_back(member.client);
    cluster.spec = std::move(*spec);
    identify_members(cluster);
    return cluster;
}

std::vector<std::string> split_at_commas(std::string_view text) {
    std::vector<std::string> parts;
    while (!text.empty()) {
        text.remove_prefix(std::min(text.find_first_not_of(' '), text.size()));  // allow spaces after commas
        size_t comma = std::min(text.find(','), text.size());
        if (comma != 0) parts.emplace_back(text.substr(0, comma));
        text.remove_prefix(std::min(comma + 1, text.size()));
    }
    return parts;
}

struct ClusterPath {
    fs::path path;
    std::string origin;
};

/// Fails if the cluster.toml `file`, which the user has not named, may have been planted in a shared directory.
Result<void> check_found_file(const fs::path& file) {
    const std::string dir = file.parent_path().string();
    struct stat entry {};
    struct stat parent {};
    if (::lstat(file.c_str(), &entry) != 0 || ::stat(dir.c_str(), &parent) != 0)
        return os_error(Errc::denied, "cannot access " + file.string(), errno);
    if (can_trust_found_file({entry.st_uid, parent.st_uid, parent.st_mode}, ::geteuid())) return {};

    return error(
        Errc::denied,
        fmt::format("not using {}: it belongs to another user, and others can write to its directory", file.string()),
        "if you trust that cluster, add --cluster " + shell_quote(dir));
}

/// Searches the working directory and its ancestors for cluster.toml.
Result<ClusterPath> search_parent_dirs() {
    std::error_code ec;
    for (fs::path dir = fs::current_path(ec);; dir = dir.parent_path()) {
        fs::path file = dir / layout::kClusterFile;
        if (fs::exists(file, ec)) {
            TRY_VOID(check_found_file(file));
            return ClusterPath{file, file.string()};
        }
        if (ec == std::errc::permission_denied)
            return os_error(Errc::denied, "cannot access " + dir.string(), EACCES,
                            "run the command as the owner of that directory or as root; a user whom the members admit "
                            "can pass --endpoint HOST:PORT instead");
        if (dir == dir.parent_path()) break;
    }

    const bool has_run_dir = fs::exists(fs::path("cluster") / layout::kClusterFile, ec);  // the default of raftctl run
    return error(Errc::not_found, "no cluster found: there is no cluster.toml in this directory or its parents",
                 has_run_dir
                     ? "cd cluster"
                     : "create a cluster with raftctl init DIR, or select an existing one with --cluster PATH or "
                       "--endpoint HOST:PORT");
}

/// Returns true if the directory of `file` has a member's directory or a cluster's certificates.
bool has_cluster_files_beside(const fs::path& file) {
    std::error_code ec, ignored;
    for (const auto& entry : fs::directory_iterator(fs::absolute(file, ec).parent_path(), ec))
        if (fs::exists(entry.path() / layout::kSettingsFile, ignored) ||
            fs::exists(entry.path() / "client.pem", ignored))
            return true;
    return false;
}

/// Follows `path` if it is a symbolic link into a cluster's directory. A cluster.toml may also be a link from that
/// directory to a shared file, and then its relative paths start beside the link.
Result<ClusterPath> follow_cluster_path(const std::string& path, const std::string& origin) {
    std::error_code ec;
    if (!fs::is_symlink(path, ec) || !fs::is_regular_file(path, ec)) return ClusterPath{path, origin};

    const fs::path target = fs::canonical(path, ec);
    const bool is_shortcut = has_cluster_files_beside(target) &&
                             (fs::path(path).filename() != layout::kClusterFile || !has_cluster_files_beside(path));
    if (!is_shortcut) return ClusterPath{path, origin};

    TRY(file, follow_argument(path));
    return ClusterPath{file, origin};
}

/// Returns the path from --cluster or $RAFTCTL_CLUSTER, or else the nearest cluster.toml.
Result<ClusterPath> find_cluster_path(const Context& context) {
    if (!context.cluster.empty()) return follow_cluster_path(context.cluster, "--cluster");
    if (const char* value = nonempty_env("RAFTCTL_CLUSTER")) return follow_cluster_path(value, "$RAFTCTL_CLUSTER");
    return search_parent_dirs();
}

Result<LocatedCluster> search_cluster(const Context& context, bool local_only, SpecLoader load) {
    if (!context.endpoints.empty() && !local_only) return cluster_from_endpoints(context.endpoints, "--endpoint");
    const char* value = context.cluster.empty() && !local_only ? nonempty_env("RAFTCTL_ENDPOINTS") : nullptr;
    if (value != nullptr) return cluster_from_endpoints(split_at_commas(value), "$RAFTCTL_ENDPOINTS");

    TRY(location, find_cluster_path(context));

    // While `raftctl run` is waiting to run its member, its reason is the most useful error.
    const fs::path dir = location.path.filename() == layout::kClusterFile ? location.path.parent_path() : location.path;
    if (auto reason = query_waiting_reason(dir.empty() ? "." : dir.string(), kWaitingQueryTimeout)) return *reason;
    return cluster_from_file(context, location.path, location.origin, load);
}

/// Returns true if `file` may have changed since `other` was written. Uses ctime, so a rename counts.
bool has_changed_since(const std::string& file, const std::string& other) {
    struct stat a {};
    struct stat b {};
    if (::stat(file.c_str(), &a) != 0 || ::stat(other.c_str(), &b) != 0) return true;
    return std::pair(a.st_ctim.tv_sec, a.st_ctim.tv_nsec) >= std::pair(b.st_mtim.tv_sec, b.st_mtim.tv_nsec);
}

Result<LocatedCluster> locate_cluster(const Context& context, bool local_only, SpecLoader load) {
    TRY(cluster, search_cluster(context, local_only, load));
    add_unlisted_endpoints(context, cluster);
    print_verbose(context, "cluster found via " + cluster.origin);

    // If --endpoint is given too, --cluster supplies only the cluster's ID and the default certificate.
    std::string credentials_parent = cluster.dir;
    if (!cluster.spec && !context.cluster.empty()) {
        TRY(named, search_cluster(context, true, load));
        cluster.expected_id = named.spec->id;
        credentials_parent = named.dir;
    }

    auto tls = load_credentials(context, credentials_parent);
    if (tls) cluster.tls_dir = std::move(*tls);
    if (tls || !local_only) return tls ? Result<LocatedCluster>(std::move(cluster)) : tls.error();

    // Commands that manage local processes and files work without a certificate.
    print_warning(context, fmt::format("{} ({})", tls.error().message, tls.error().hint));
    return cluster;
}

/// Returns the end of the chain of kSupersededFile that begins in the directory `data`. If the chain has a cycle or
/// leads to another user's directory, the result is a directory that is still marked.
std::string follow_successors(const LocatedCluster& cluster, std::string data) {
    std::set<std::string> visited;
    while (visited.insert(data).second) {
        const std::string dir = conf::resolve_relative_to_file(cluster.file, data);
        const std::vector<std::string> lines = [&] {
            // The marker could be a link to a file that only root may read, and its text appears in messages.
            const ScopedImpersonation as_owner(dir);
            return read_last_lines(layout::join(dir, layout::kSupersededFile), 1);
        }();
        if (lines.empty() || lines.front().empty()) break;

        const std::string& successor = lines.front();
        const std::string successor_dir = conf::resolve_relative_to_file(cluster.file, successor);
        if (!can_redirect_to(cluster.dir, dir) || !can_redirect_to(dir, successor_dir)) break;
        data = successor;
    }
    return data;
}

}  // namespace

Result<conf::ClusterSpec> load_with_warnings(const Context& context, const std::string& file) {
    static std::set<std::string> reported;  // a command may locate its cluster several times
    std::vector<conf::Problem> warnings;
    TRY(spec, conf::load_cluster_spec(file, &warnings));
    for (const conf::Problem& warning : warnings) {
        if (!reported.insert(warning.hint).second) continue;
        print_warning(context, fmt::format("{}: {} ({})", warning.location, warning.message, warning.hint));
    }
    return spec;
}

Result<conf::ClusterSpec> load_strictly(const Context&, const std::string& file) {
    return conf::load_complete_cluster_spec(file);
}

bool can_trust_found_file(const FoundFile& file, uid_t user) {
    if (file.owner == user || file.owner == 0) return true;
    if ((file.dir_mode & S_IWOTH) != 0) return false;

    // With a umask of 002, the group can write to a service user's directory. That user's own file is still genuine.
    return (file.dir_mode & S_IWGRP) == 0 || file.owner == file.dir_owner;
}

Result<LocatedCluster> find_cluster(const Context& context, SpecLoader load) {
    TRY(cluster, locate_cluster(context, false, load));
    TRY_VOID(compare_endpoints(context, cluster));
    return cluster;
}

std::vector<std::string> read_new_endpoints(const LocatedCluster& cluster) {
    std::error_code ec;
    if (!cluster.spec || !fs::is_regular_file(cluster.file, ec)) return {};
    const auto spec = conf::load_cluster_spec(cluster.file);
    if (!spec || spec->id != cluster.spec->id) return {};

    std::vector<std::string> endpoints;
    for (const conf::MemberSpec& member : spec->members)
        if (std::ranges::count(cluster.spec->members, member.client, &conf::MemberSpec::client) == 0)
            endpoints.push_back(member.client);
    return endpoints;
}

void add_unlisted_endpoints(const Context& context, LocatedCluster& cluster) {
    // An admin socket permits everything, so it would ignore the certificate that the user has chosen.
    if (!cluster.spec || has_explicit_credentials(context)) return;

    for (const LocalMember& member : scan_member_dirs(cluster)) {
        const conf::MemberSpec* listed = conf::find_member(*cluster.spec, member.spec.name);
        const bool is_listed = listed != nullptr && listed->data == member.spec.data;
        const bool may_follow_file = is_listed && conf::has_config_index(*cluster.spec);
        if (may_follow_file && !has_changed_since(cluster.file, daemon_of(member).pid_file()))
            continue;  // the member read its addresses from the current file

        const std::optional<pid_t> pid = visible_pid(find_process(daemon_of(member)));
        if (!pid || std::ranges::count(cluster.endpoints, member.admin_endpoint()) != 0) continue;
        if (!is_listed || !listens_at(*pid, listed->client)) cluster.endpoints.push_back(member.admin_endpoint());
    }
}

Result<LocatedCluster> find_local_cluster(const Context& context, SpecLoader load) {
    return locate_cluster(context, true, load);
}

Result<ClusterDirLock> lock_cluster(const Context& context, LocatedCluster& cluster) {
    TRY(lock, ClusterDirLock::acquire(cluster.dir, context.timeout));
    TRY(reloaded, load_cluster_file(context));
    cluster = std::move(reloaded);
    return lock;
}

Result<LocatedCluster> load_cluster_file(const Context& context) {
    TRY(file, find_cluster_file(context));
    auto spec = load_with_warnings(context, file);
    if (!spec) return find_local_cluster(context);  // produces a more helpful error

    LocatedCluster cluster;
    cluster.file = file;
    cluster.dir = fs::absolute(file).parent_path().lexically_normal().string();
    cluster.spec = std::move(*spec);
    identify_members(cluster);

    const bool is_from_env = context.cluster.empty() && nonempty_env("RAFTCTL_CLUSTER") != nullptr;
    cluster.origin = is_from_env ? "$RAFTCTL_CLUSTER" : file;
    return cluster;
}

Result<LocatedCluster> find_enclosing_cluster() {
    TRY(location, search_parent_dirs());
    return cluster_from_file({}, location.path, location.origin,
                             [](const Context&, const std::string& file) { return conf::load_cluster_spec(file); });
}

Result<std::string> find_cluster_file(const Context& context) {
    TRY(location, find_cluster_path(context));
    std::error_code ec;
    return (fs::is_directory(location.path, ec) ? location.path / layout::kClusterFile : location.path).string();
}

Result<std::string> find_run_cluster_file(const Context& context) {
    const auto location = find_cluster_path(context);
    if (!location && location.error().code != Errc::not_found) return location.error();

    const fs::path path = fs::absolute(location ? location->path : "cluster").lexically_normal();
    std::error_code ec;
    const bool is_file = fs::is_regular_file(path, ec) || path.extension() == ".toml";
    return (is_file ? path : path / layout::kClusterFile).string();
}

void identify_members(conf::ClusterSpec& spec, const std::vector<conf::MemberSpec>& on_disk) {
    for (conf::MemberSpec& member : spec.members) {
        const auto found = std::ranges::find(on_disk, member.data, &conf::MemberSpec::data);
        if (member.id != NodeId{} || found == on_disk.end() || found->name != member.name) continue;

        // The owner of one directory must not obtain another member's ID, for example in a certificate.
        const auto is_rival = [&](const conf::MemberSpec& other) {
            return other.id == found->id && other.name != member.name;
        };
        if (std::ranges::any_of(spec.members, is_rival) || std::ranges::any_of(on_disk, is_rival)) continue;
        member.id = found->id;
    }
}

void identify_members(LocatedCluster& cluster) {
    if (std::ranges::count(cluster.spec->members, NodeId{}, &conf::MemberSpec::id) == 0) return;
    for (conf::MemberSpec& member : cluster.spec->members)
        if (member.id == NodeId{} && !member.data.empty()) member.data = follow_successors(cluster, member.data);

    std::vector<conf::MemberSpec> on_disk;
    for (const LocalMember& member : scan_member_dirs(cluster))
        if (!member.is_superseded) on_disk.push_back(member.spec);
    identify_members(*cluster.spec, on_disk);
}

Result<conf::ClusterSpec> reload_cluster_spec(LocatedCluster cluster) {
    TRY(spec, conf::load_cluster_spec(cluster.file));
    cluster.spec = std::move(spec);
    identify_members(cluster);
    return *cluster.spec;
}

const conf::MemberSpec* find_listed_member(const LocatedCluster& cluster, const std::string& name) {
    return cluster.spec ? conf::find_member(*cluster.spec, name) : nullptr;
}

}  // namespace raftd::cli
