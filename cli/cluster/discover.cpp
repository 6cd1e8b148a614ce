#include "cli/cluster/discover.h"

#include <sys/stat.h>

#include <array>
#include <cstdlib>
#include <filesystem>

#include "cli/cluster/credentials.h"
#include "cli/cluster/local.h"
#include "cli/files/ports.h"
#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr const char* kFileName = "cluster.toml";

Result<LocatedCluster> of_endpoints(const std::vector<std::string>& endpoints, const std::string& origin) {
    LocatedCluster found;
    found.origin = origin;
    for (const std::string& endpoint : endpoints) {
        bool on_this_machine = endpoint.starts_with("unix:") && endpoint.size() > 5;
        if (!on_this_machine && !conf::parse_host_port(endpoint))
            return error(Errc::bad_input, origin + ": `" + endpoint + "` is not HOST:PORT or unix:PATH",
                         "raftctl --endpoint 127.0.0.1:7201 status");
        found.endpoints.push_back(endpoint);
    }
    if (found.endpoints.empty()) return error(Errc::bad_input, origin + " names no endpoint");
    return found;
}

/// Users often name a member's folder instead of its cluster's.
std::string hint_beside(const fs::path& missing) {
    std::error_code fault;
    fs::path above = fs::absolute(missing, fault).lexically_normal().parent_path().parent_path();
    if (fault || !fs::exists(above / kFileName, fault)) return "raftctl init DIR makes a cluster";
    return "--cluster " + shell_word(above.string());
}

Result<LocatedCluster> of_file(const fs::path& path, const std::string& origin) {
    std::error_code fault;
    fs::path file = fs::is_directory(path, fault) ? path / kFileName : path;
    auto spec = conf::load_cluster_spec(file.string());
    if (!spec && spec.error().code == Errc::not_found)
        return error(Errc::not_found, origin + ": there is no " + file.string(), hint_beside(file));
    if (!spec) return spec.error();
    LocatedCluster found;
    found.origin = origin;
    found.file = file.string();
    found.folder = fs::absolute(file, fault).parent_path().lexically_normal().string();
    for (const conf::MemberSpec& member : spec->members) found.endpoints.push_back(member.client);
    found.spec = std::move(*spec);
    return found;
}

std::vector<std::string> split_at_commas(std::string_view text) {
    std::vector<std::string> parts;
    while (!text.empty()) {
        text.remove_prefix(std::min(text.find_first_not_of(' '), text.size()));  // "a, b" is a list, too
        size_t comma = std::min(text.find(','), text.size());
        if (comma != 0) parts.emplace_back(text.substr(0, comma));
        text.remove_prefix(std::min(comma + 1, text.size()));
    }
    return parts;
}

const char* variable(const char* name) {
    const char* value = std::getenv(name);
    return value == nullptr || *value == '\0' ? nullptr : value;
}

struct FoundPlace {
    fs::path path;
    std::string origin;
};

/// In the working folder, or above it.
Result<FoundPlace> find_above() {
    std::error_code fault;
    for (fs::path folder = fs::current_path(fault);; folder = folder.parent_path()) {
        fs::path file = folder / kFileName;
        if (fs::exists(file, fault)) return FoundPlace{file, file.string()};
        if (fault == std::errc::permission_denied)
            return os_error(Errc::denied, "can't look into " + folder.string(), EACCES,
                            "run it as the owner of that folder, or as root");
        if (folder == folder.parent_path()) break;
    }
    return error(Errc::not_found, "no cluster: there is no cluster.toml in this folder or one above it",
                 "raftctl init DIR makes a cluster; --cluster PATH or --endpoint HOST:PORT names one");
}

/// The cluster.toml that the user named, or one found above.
Result<FoundPlace> find_place(const Context& context) {
    if (!context.cluster.empty()) return FoundPlace{context.cluster, "--cluster"};
    if (const char* value = variable("RAFTCTL_CLUSTER")) return FoundPlace{value, "$RAFTCTL_CLUSTER"};
    return find_above();
}

Result<LocatedCluster> search(const Context& context, bool local_only) {
    if (!context.endpoints.empty() && !local_only) return of_endpoints(context.endpoints, "--endpoint");
    const char* value = context.cluster.empty() && !local_only ? variable("RAFTCTL_ENDPOINTS") : nullptr;
    if (value != nullptr) return of_endpoints(split_at_commas(value), "$RAFTCTL_ENDPOINTS");
    TRY(place, find_place(context));
    return of_file(place.path, place.origin);
}

/// Moved here counts as changed.
bool changed_since(const std::string& file, const std::string& other) {
    struct stat a {};
    struct stat b {};
    if (::stat(file.c_str(), &a) != 0 || ::stat(other.c_str(), &b) != 0) return true;
    return std::pair(a.st_ctim.tv_sec, a.st_ctim.tv_nsec) >= std::pair(b.st_mtim.tv_sec, b.st_mtim.tv_nsec);
}

/// Members that run here, but not where the file has them: an edit that isn't applied yet may have moved or
/// replaced them all, and then nobody else could be asked.
void add_unlisted(LocatedCluster& found) {
    if (!found.spec) return;
    for (const LocalMember& made : members_made_here(found)) {
        const pid_t process = noted_running(made);
        if (process == 0) continue;
        const conf::MemberSpec* listed = conf::find_member(*found.spec, made.spec.name);
        const bool here = listed != nullptr && listed->data == made.spec.data;
        if (here && !changed_since(found.file, made.pid_file()))
            continue;  // it took its addresses from there
        if (!here || listener_among(std::array{process}, listed->client) == 0)
            found.endpoints.push_back("unix:" + made.data_dir + "/admin.sock");
    }
}

Result<LocatedCluster> find(const Context& context, bool local_only) {
    TRY(found, search(context, local_only));
    add_unlisted(found);
    detail(context, "cluster found by " + found.origin);
    auto tls = take_credentials(context, found.folder);
    if (tls) found.tls = std::move(*tls);
    if (tls || !local_only) return tls ? Result<LocatedCluster>(std::move(found)) : tls.error();
    // Commands for processes and files work without it.
    note(context, "warning: " + tls.error().what + " (" + tls.error().hint + ")");
    return found;
}

}  // namespace

Result<LocatedCluster> find_cluster(const Context& context) { return find(context, false); }
Result<LocatedCluster> find_local_cluster(const Context& context) { return find(context, true); }

Result<FolderLock> lock_cluster(const Context& context, LocatedCluster& found) {
    TRY(lock, FolderLock::take(found.folder, context.timeout));
    TRY(now, find_by_file(context));
    found = std::move(now);
    return lock;
}

Result<LocatedCluster> find_by_file(const Context& context) {
    TRY(file, find_cluster_file(context));
    auto spec = conf::load_cluster_spec(file);
    if (!spec) return find_local_cluster(context);  // which gives a better error
    LocatedCluster found;
    found.file = file;
    found.folder = fs::absolute(file).parent_path().lexically_normal().string();
    found.spec = std::move(*spec);
    const char* variable = std::getenv("RAFTCTL_CLUSTER");
    const bool by_variable = context.cluster.empty() && variable != nullptr && *variable != '\0';
    found.origin = by_variable ? "$RAFTCTL_CLUSTER" : file;
    return found;
}

Result<LocatedCluster> find_folder_cluster() {
    TRY(place, find_above());
    return of_file(place.path, place.origin);
}

Result<std::string> find_cluster_file(const Context& context) {
    TRY(place, find_place(context));
    std::error_code fault;
    return (fs::is_directory(place.path, fault) ? place.path / kFileName : place.path).string();
}

}  // namespace raftd::cli
