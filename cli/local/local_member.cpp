#include "cli/local/local_member.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <deque>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <set>
#include <sstream>

#include "base/format.h"
#include "cli/files/files.h"
#include "cli/files/owner.h"
#include "cli/local/ports.h"
#include "cli/local/processes.h"
#include "conf/load.h"
#include "conf/units.h"
#include "io/asio/directory.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr std::streamsize kIdentityBytesMax = 64 << 10;  // a valid file has a few hundred bytes

bool uses_config_file(pid_t pid, const std::string& config_file) {
    std::error_code ec;
    const std::string config = process_config_file(pid);
    return config == config_file || (!config.empty() && fs::equivalent(config, config_file, ec));
}

bool is_run_by_user(pid_t pid, uid_t user) {
    std::ifstream file("/proc/" + std::to_string(pid) + "/status");
    for (std::string line; std::getline(file, line);)
        if (line.starts_with("Uid:")) return std::strtoul(line.c_str() + 4, nullptr, 10) == user;
    return false;
}

/// Opens `path` only if it is a regular file. Another user could substitute a FIFO, which would block
/// forever.
std::ifstream open_regular_file(const std::string& path) {
    std::error_code ec;
    return fs::is_regular_file(path, ec) ? std::ifstream(path, std::ios::binary) : std::ifstream();
}

pid_t read_pid_file(const std::string& pid_file) {
    std::ifstream file = open_regular_file(pid_file);
    pid_t pid = 0;
    file >> pid;
    return file ? pid : 0;
}

/// Returns true if `pid` is the member's program and was started for the member's directory. Unlike raftd.toml, that
/// directory cannot be a hard link in a copy of the cluster.
bool was_started_for(pid_t pid, const LocalMember& member) {
    std::error_code ignored;
    return pid > 0 && process_name(pid) == member.program &&
           fs::equivalent(fs::path(process_config_file(pid)).parent_path(), member.dir, ignored);
}

/// Returns the result of running_pid() without checking the user.
pid_t find_process(const LocalMember& member) {
    const pid_t recorded = read_pid_file(member.pid_file());
    const pid_t holder = member.program == "raftgate" ? io::asio::find_gateway(member.dir)
                                                      : io::asio::DirectoryLock::find_holder(member.data_dir, recorded);
    // A process that is starting has no lock yet, and one whose data directory has left its path locks another one.
    if (holder <= 0) return was_started_for(recorded, member) ? recorded : holder;
    // The lock may belong to a command such as fsck, which must not be stopped in the member's place.
    const bool is_program = process_name(holder).starts_with(member.program) || !process_config_file(holder).empty();
    if (is_program) return holder;
    const bool is_visible = conf::read_text_file(fmt::format("/proc/{}/comm", holder)).has_value();
    return is_visible || has_exited(holder) ? 0 : -1;
}

/// Returns root, and the owners of the directory of the cluster.toml `file` and of `dirs`, which are relative to it.
std::set<uid_t> list_cluster_users(const std::string& file, std::set<std::string> dirs) {
    dirs.insert(".");
    std::set<uid_t> users{0};
    for (const std::string& dir : dirs) {
        struct stat status {};
        if (::stat(conf::resolve_relative_to_file(file, dir).c_str(), &status) == 0) users.insert(status.st_uid);
    }
    return users;
}

/// A process that was started like a member or a member's gateway. Any user can start one.
struct MemberProcess {
    pid_t pid = 0;
    std::string config, dir, data_dir;
    fs::path cluster_file;
    bool has_settings = false;  // if not, `data_dir` and `cluster_file` are only the usual paths
};

/// Reads the settings of only those processes that satisfy `is_wanted`.
std::vector<MemberProcess> list_member_processes(const std::function<bool(pid_t)>& is_wanted) {
    std::vector<MemberProcess> processes;
    for (const pid_t pid : list_processes()) {
        const std::string config = process_config_file(pid);
        if (config.empty() || !is_wanted(pid)) continue;
        if (!config.ends_with("/raftd.toml") && !process_name(pid).starts_with("raftd")) continue;
        const auto settings = load_process_settings(config);  // they may have been damaged since the start
        const std::string dir = conf::resolve_relative_to_file(config, ".");
        const std::string cluster = settings ? settings->cluster : "../cluster.toml";
        processes.push_back({.pid = pid,
                             .config = config,
                             .dir = dir,
                             .data_dir = settings ? settings->data_dir : dir + "/data",
                             .cluster_file = conf::resolve_relative_to_file(config, cluster),
                             .has_settings = settings.has_value()});
    }
    return processes;
}

/// Returns true if `process` uses a file in the directory of the cluster.toml `file`. Comparing the files would not
/// do, because a copy of the cluster may have a link to the same one.
bool is_of_same_dir(const MemberProcess& process, const std::string& file) {
    std::error_code ec;
    return fs::equivalent(process.cluster_file.parent_path(), conf::resolve_relative_to_file(file, "."), ec);
}

/// Returns true if `process` belongs to another cluster directory than that of the cluster.toml `file`. That is certain
/// only if it has settings.
bool is_of_another_dir(const MemberProcess& process, const std::string& file) {
    std::error_code ec;
    if (is_of_same_dir(process, file) || !fs::exists(process.cluster_file, ec)) return false;
    const bool is_inside = process.dir.starts_with((process.cluster_file.parent_path() / "").string());
    return is_inside || fs::canonical(process.cluster_file, ec) != fs::canonical(file, ec);
}

/// Returns true if `process`, a member or gateway of the cluster, certainly belongs to another directory of it.
bool is_claimed_by_another_dir(const MemberProcess& process, const LocatedCluster& cluster) {
    std::error_code ec;
    if (!is_of_another_dir(process, cluster.file) || !fs::is_regular_file(process.cluster_file, ec)) return false;
    const auto spec = conf::load_cluster_spec(process.cluster_file);
    if (!spec) return process.has_settings;
    if (spec->id != cluster.spec->id) return false;
    const auto names_dir = [&](const conf::MemberSpec& member) {
        return fs::equivalent(conf::resolve_relative_to_file(process.cluster_file, member.data), process.dir, ec);
    };
    return process.has_settings || std::ranges::any_of(spec->members, names_dir);
}

/// Returns true if nothing shows whether `process` uses the cluster.toml `file`.
bool is_unidentified(const MemberProcess& process, const std::string& file) {
    if (fs::path(process.config).is_relative()) return true;  // its working directory is hidden
    if (is_of_another_dir(process, file)) return false;
    if (!can_inspect(process.pid)) return true;
    // A gateway does not hold the data directory, so only its settings identify it.
    std::error_code ec;
    const bool has_invalid_settings = !process.has_settings && fs::exists(process.config, ec);
    return has_invalid_settings && io::asio::find_gateway(process.dir) == process.pid;
}

Error still_running_error(const std::string& name, const MemberProcess& process, const std::string& file) {
    const std::string message =
        fmt::format("{} is still running ({}, pid {}), but {} may belong to another cluster directory or user", name,
                    process_name(process.pid), process.pid, process.config);
    return error(Errc::conflict, escape_unprintable(message),
                 fmt::format("check that file and {}, or run kill {}", file, process.pid));
}

/// Rejects a path to another user's directory. Following it would let a member's owner trick root into
/// stopping, starting or removing another cluster.
Error foreign_owner_error(const std::string& file, const std::string& dir) {
    return error(
        Errc::denied, fmt::format("{} points to {}, which belongs to another user; nothing was changed", file, dir),
        fmt::format("check who edited {}; if the path is correct, give the file and the directory the same owner",
                    file));
}

std::string missing_dir_message(const conf::MemberSpec& member) {
    return fmt::format("the data directory {} for member {} is missing", member.data, member.name);
}
std::string missing_dir_hint(const conf::MemberSpec& member) {
    return "restore it or mount its disk; if it is lost: raftctl member replace " + member.name;
}

}  // namespace

void warn_of_missing_dirs(const Context& context, const LocatedCluster& cluster) {
    std::error_code ec;
    for (const conf::MemberSpec& member : cluster.spec->members)
        if (!member.data.empty() && member.id != NodeId{} &&
            !fs::exists(conf::resolve_relative_to_file(cluster.file, member.data), ec))
            print_warning(context, fmt::format("{}: {}", missing_dir_message(member), missing_dir_hint(member)));
}

void warn_of_unlisted_members(const Context& context, const LocatedCluster& cluster) {
    for (const LocalMember& member : scan_member_dirs_and_processes(cluster)) {
        if (conf::find_member(*cluster.spec, member.spec.name) != nullptr || running_pid(member) == 0) continue;
        const std::string name = escape_unprintable(member.spec.name);
        print_warning(context, fmt::format("skipping {}, which is running but not listed in {}", name, cluster.file));
        print_hint(context, "if it is a member, run raftctl member apply --rebase; otherwise run raftctl stop " + name);
    }
}

void warn_of_skipped_members(const Context& context, const LocatedCluster& cluster) {
    warn_of_missing_dirs(context, cluster);
    warn_of_unlisted_members(context, cluster);
}

Result<std::vector<LocalMember>> local_members(const LocatedCluster& cluster, const std::vector<std::string>& names) {
    std::vector<std::string_view> known;
    for (const conf::MemberSpec& member : cluster.spec->members) known.push_back(member.name);
    for (const std::string& name : names)
        if (std::ranges::find(known, name) == known.end()) {
            auto closest = conf::closest_match(name, known);
            return error(Errc::not_found, fmt::format("{} has no member named `{}`", cluster.spec->name, name),
                         closest ? fmt::format("did you mean {}?", *closest) : "raftctl status lists the members");
        }
    std::vector<LocalMember> members;
    std::error_code ec;
    for (const conf::MemberSpec& spec : cluster.spec->members) {
        bool is_named = std::ranges::find(names, spec.name) != names.end();
        if (!names.empty() && !is_named) continue;
        LocalMember member{spec, conf::resolve_relative_to_file(cluster.file, spec.data), {}};
        const bool is_draft = spec.id == NodeId{} && !fs::exists(member.config_file(), ec) && !ec;
        if (is_draft && !is_named) continue;
        if (spec.data.empty() || !fs::is_directory(member.dir, ec)) {
            if (!is_named) continue;
            if (!spec.data.empty()) return error(Errc::not_found, missing_dir_message(spec), missing_dir_hint(spec));
            return error(Errc::not_found, spec.name + " is not on this machine",
                         "run this command on the machine that hosts " + spec.peer);
        }
        if (!can_redirect_to(cluster.dir, member.dir)) return foreign_owner_error(cluster.file, member.dir);
        member.data_dir = member_data_dir(member.dir);
        if (fs::exists(member.data_dir, ec) && !can_redirect_to(member.dir, member.data_dir))
            return foreign_owner_error(member.config_file(), member.data_dir);
        members.push_back(std::move(member));
    }
    if (members.empty())
        return error(Errc::not_found, fmt::format("no member of {} is on this machine", cluster.spec->name),
                     "see `data` in " + cluster.file);
    return members;
}

Result<std::string> resolve_data_path(const Context& context, const std::string& argument) {
    const auto exists = [](const fs::path& path) {
        std::error_code ec;  // a path that cannot be examined may exist
        return fs::exists(path, ec) || ec;
    };
    const fs::path path = argument;
    const bool has_data = exists(path / "identity.toml") || exists(member_data_dir(path));
    const bool is_found_here = has_data && context.cluster.empty();
    if (argument.empty() || path.is_absolute() || is_found_here) return argument;
    const auto cluster = load_cluster_file(context);
    if (!cluster && !context.cluster.empty() && !exists(path)) return cluster.error();
    if (!cluster) return argument;
    std::error_code ec;
    if (conf::find_member(*cluster->spec, argument) != nullptr && !fs::is_regular_file(path, ec)) {
        TRY(members, local_members(*cluster, {argument}));
        return members.front().data_dir;
    }
    const fs::path in_cluster = cluster->dir / path;
    return !exists(path) && exists(in_cluster) ? in_cluster.string() : argument;
}

/// Returns the directories that cluster.toml names, and those beside it.
static std::set<std::string> list_candidate_dirs(const LocatedCluster& cluster) {
    std::set<std::string> dirs;
    for (const conf::MemberSpec& spec : cluster.spec->members)
        if (!spec.data.empty()) dirs.insert(spec.data);
    std::error_code ec;
    for (const auto& entry : fs::directory_iterator(cluster.dir, ec))
        if (entry.is_directory(ec)) dirs.insert(entry.path().filename().string());
    return dirs;
}

/// Returns the members of `cluster` whose directories are among `dirs`.
static std::vector<LocalMember> read_member_dirs(const LocatedCluster& cluster, const std::set<std::string>& dirs) {
    std::vector<LocalMember> members;
    for (const std::string& dir : dirs) {
        LocalMember member{{}, conf::resolve_relative_to_file(cluster.file, dir), {}};
        if (!can_redirect_to(cluster.dir, member.dir)) continue;
        member.data_dir = member_data_dir(member.dir);
        if (!can_redirect_to(member.dir, member.data_dir)) continue;
        std::ifstream file = open_regular_file(member.data_dir + "/identity.toml");
        std::string text(size_t{kIdentityBytesMax}, '\0');
        text.resize(static_cast<size_t>(file.read(text.data(), kIdentityBytesMax).gcount()));
        const auto identity = snapshot::parse_identity(text);
        if (!identity || identity->cluster_id != cluster.spec->id) continue;
        member.spec.id = identity->id;
        member.spec.name = identity->name;
        member.spec.data = dir;
        members.push_back(std::move(member));
    }
    return members;
}

std::vector<LocalMember> scan_member_dirs(const LocatedCluster& cluster) {
    return read_member_dirs(cluster, list_candidate_dirs(cluster));
}

std::vector<LocalMember> scan_member_dirs_and_processes(const LocatedCluster& cluster) {
    std::set<std::string> dirs = list_candidate_dirs(cluster);
    const std::set<uid_t> users = list_cluster_users(cluster.file, dirs);
    add_dirs_of_processes(cluster.file, dirs, [&](pid_t pid) {
        return std::ranges::any_of(users, [pid](uid_t user) { return is_run_by_user(pid, user); });
    });
    return read_member_dirs(cluster, dirs);
}

bool is_cluster_user(const LocatedCluster& cluster, uid_t user) {
    return list_cluster_users(cluster.file, list_candidate_dirs(cluster)).contains(user);
}

void add_dirs_of_processes(const std::string& file, std::set<std::string>& dirs,
                           const std::function<bool(pid_t)>& is_trusted) {
    for (const MemberProcess& process : list_member_processes(is_trusted)) {
        if (!is_of_same_dir(process, file) || process.cluster_file.filename() != fs::path(file).filename()) continue;
        const auto is_same = [&](const std::string& known) {
            std::error_code ec;
            return fs::equivalent(conf::resolve_relative_to_file(file, known), process.dir, ec);
        };
        if (std::ranges::none_of(dirs, is_same)) dirs.insert(process.dir);
    }
}

Result<void> check_no_other_members(const LocatedCluster& cluster, const std::vector<LocalMember>& known,
                                    const std::vector<std::string>& names) {
    for (const MemberProcess& process : list_member_processes(can_inspect)) {
        // The settings may have changed since the start.
        const std::string data_dir = io::asio::DirectoryLock::find_locked_path(process.pid).value_or(process.data_dir);
        const auto identity = read_identity(data_dir);
        if (!identity || identity->cluster_id != cluster.spec->id) continue;
        if (!names.empty() && std::ranges::find(names, identity->name) == names.end()) continue;
        const auto has_same_data = [&](const LocalMember& member) {
            std::error_code ec;
            return fs::equivalent(member.data_dir, data_dir, ec);
        };
        if (std::ranges::any_of(known, has_same_data)) continue;
        const bool has_lock = io::asio::DirectoryLock::find_holder(data_dir, process.pid) == process.pid ||
                              io::asio::find_gateway(process.dir) == process.pid;
        if (has_lock && !is_claimed_by_another_dir(process, cluster))
            return still_running_error(identity->name, process, cluster.file);
    }
    return {};
}

std::vector<pid_t> list_unidentified_processes(const LocatedCluster& cluster, const std::vector<LocalMember>& known) {
    std::vector<pid_t> pids;
    for (const MemberProcess& process : list_member_processes([](pid_t) { return true; }))
        if (is_unidentified(process, cluster.file)) pids.push_back(process.pid);
    if (pids.empty()) return pids;
    for (const LocalMember& member : known) {
        std::erase(pids, running_pid(member));
        std::erase(pids, running_pid(gateway_process_of(member)));
    }
    return pids;
}

std::optional<Error> find_replacement(const LocalMember& member) {
    io::asio::FileTable table;
    OwnerFiles files(table);
    // The daemon reports any other error, such as an unreadable file.
    const Result<void> checked = snapshot::check_not_replaced(files, member.data_dir);
    if (!checked && checked.error().code == Errc::conflict) return checked.error();
    // The member cannot find out by itself if the new cluster has its address, because it cannot even start.
    std::vector<pid_t> others = list_processes();
    std::erase_if(others, [&](pid_t pid) {
        const std::string config = process_config_file(pid);
        return config.empty() || config == member.config_file();
    });
    const pid_t listener = find_listener(others, member.spec.peer);
    if (listener == 0) return std::nullopt;
    const std::string listener_config = process_config_file(listener);
    const auto settings = load_process_settings(listener_config);
    if (!settings) return std::nullopt;
    const auto own = snapshot::inspect_data_dir(files, member.data_dir);
    const auto other = snapshot::inspect_data_dir(files, settings->data_dir);
    if (!own || !other || !other->genesis.replaces(own->genesis.cluster_id)) return std::nullopt;
    // find_listener() compares only the port, which a recovered copy may use on another host.
    const auto spec = conf::load_cluster_spec(conf::resolve_relative_to_file(listener_config, settings->cluster));
    const conf::MemberSpec* listed = spec ? conf::find_member(*spec, other->identity.name) : nullptr;
    if (listed == nullptr || !conf::is_same_address(listed->peer, member.spec.peer)) return std::nullopt;
    return snapshot::describe_replacement(member.data_dir, other->genesis.cluster_id);
}

Result<void> check_member_dirs(const LocatedCluster& cluster, const std::vector<std::string>& names) {
    if (!cluster.spec) return {};
    const std::vector<LocalMember> on_disk = scan_member_dirs(cluster);
    const auto make_error = [&](std::string message) {
        return error(Errc::bad_input, std::move(message) + "; nothing was changed", "correct it in " + cluster.file);
    };
    for (const conf::MemberSpec& member : cluster.spec->members) {
        if (member.data.empty() || (!names.empty() && std::ranges::find(names, member.name) == names.end())) continue;
        const std::string data = fmt::format("data = \"{}\" for {}", member.data, member.name);
        // IDs only increase. A higher ID on disk comes from an interrupted replacement, which repeating the
        // command completes.
        const auto is_same_member = [&](const LocalMember& local) {
            return local.spec.name == member.name && (member.id == NodeId{} || local.spec.id >= member.id);
        };
        const auto in_dir =
            std::ranges::find(on_disk, member.data, [](const LocalMember& local) { return local.spec.data; });
        if (in_dir == on_disk.end()) {
            if (const auto other = std::ranges::find_if(on_disk, is_same_member); other != on_disk.end())
                return make_error(
                    fmt::format("{} is wrong: the data directory for {} is {}", data, member.name, other->spec.data));
        } else if (in_dir->spec.name != member.name) {
            return make_error(
                fmt::format("{} is the data directory for {}, and members cannot be renamed", data, in_dir->spec.name));
        } else if (!is_same_member(*in_dir)) {
            Error mismatch = make_error(fmt::format("{} has ID {}, not {}", member.name, in_dir->spec.id, member.id));
            mismatch.hint = fmt::format(
                "if {0} was replaced, {1} has its former data: mount the current disk there, or move that data away "
                "and run raftctl member replace {0}; if the ID is a typing error, {2}",
                member.name, in_dir->data_dir, mismatch.hint);
            return mismatch;
        }
    }
    return {};
}

std::optional<snapshot::Identity> read_identity(const std::string& data_dir) {
    const auto text = conf::read_text_file(data_dir + "/identity.toml");
    const auto identity = text ? snapshot::parse_identity(*text) : text.error();
    return identity ? std::optional(*identity) : std::nullopt;
}

Result<void> check_data_owner(const LocatedCluster& cluster, const LocalMember& member) {
    const auto identity = read_identity(member.data_dir);
    if (!identity) return {};
    return snapshot::check_owner(*identity, member.data_dir, cluster.spec->id, member.spec.name);
}

Result<void> check_cluster_name(const conf::ClusterSpec& spec, const std::string& file, const std::string& name) {
    if (spec.name == name) return {};
    return error(Errc::bad_input,
                 fmt::format("the cluster's name is {}, not {}, and cannot be changed", name, spec.name),
                 "correct [cluster] name in " + file);
}

Result<void> check_accessible(const std::vector<LocalMember>& members) {
    for (const LocalMember& member : members)
        if (::eaccess(member.data_dir.c_str(), R_OK | X_OK) != 0 && errno == EACCES)
            return os_error(Errc::denied, "cannot access " + member.data_dir, EACCES,
                            fmt::format("run the command as the owner of {} or as root", member.dir));
    return {};
}

pid_t running_pid(const LocalMember& member) {
    const pid_t pid = find_process(member);
    // The directory's owner could link to the data of another user's daemon to make root kill it.
    if (pid <= 0) return pid;
    const std::optional<User> owner = find_path_owner(member.dir);
    if (!owner || is_run_by_user(pid, owner->id)) return pid;
    const bool is_own_gateway =
        member.program == "raftgate" && was_started_for(pid, member);  // it may have its own user
    return is_own_gateway ? pid : -1;
}

Result<void> check_process_matches(const LocalMember& member, pid_t pid) {
    const std::string config = pid > 0 ? process_config_file(pid) : "";
    std::error_code ec;  // a missing file means that the member's directory was moved
    if (config.empty() || !fs::exists(config, ec) || uses_config_file(pid, member.config_file())) return {};
    return error(
        Errc::conflict,
        fmt::format("{} is in use by a member that was started with {}, which belongs to another cluster",
                    member.data_dir, config),
        fmt::format("raftctl --cluster {} status; a copied cluster directory still refers to the original's data",
                    shell_quote(fs::path(config).parent_path().parent_path().string())));
}

std::string current_log_file(const LocalMember& member) {
    const fs::path proc_dir = "/proc/" + std::to_string(running_pid(member));
    std::ifstream file(proc_dir / "cmdline", std::ios::binary);
    std::error_code ec;
    for (std::string previous, argument; std::getline(file, argument, '\0'); previous = argument)
        if (previous == "--log-file") return (fs::read_symlink(proc_dir / "cwd", ec) / argument).string();
    return member.log_file();
}

Result<std::string> find_program(const std::string& name) {
    std::error_code ec;
    fs::path sibling = fs::read_symlink("/proc/self/exe", ec).parent_path() / name;
    if (!ec && ::access(sibling.c_str(), X_OK) == 0) return sibling.string();
    const char* path = std::getenv("PATH");
    std::istringstream dirs(path == nullptr ? "" : path);
    for (std::string dir; std::getline(dirs, dir, ':');)
        if (!dir.empty() && ::access((dir + "/" + name).c_str(), X_OK) == 0) return dir + "/" + name;
    return error(Errc::not_found,
                 fmt::format("cannot find the program {}: it is neither next to raftctl nor in PATH", name));
}

std::vector<std::string> list_black_boxes(const LocalMember& member) {
    std::vector<std::string> paths;  // `blackbox-SECONDS.bin` sorts chronologically
    std::error_code ec;
    for (const auto& entry : fs::directory_iterator(member.dir, ec)) {
        std::error_code entry_ec;
        const std::string name = entry.path().filename().string();
        const bool is_black_box = name.starts_with("blackbox-") && name.ends_with(".bin");
        if (is_black_box && entry.is_regular_file(entry_ec) && !entry.is_symlink(entry_ec))
            paths.push_back(entry.path().string());
    }
    std::sort(paths.rbegin(), paths.rend());
    return paths;
}

std::vector<std::string> read_last_lines(const std::string& path, size_t count) {
    std::ifstream file = open_regular_file(path);
    std::deque<std::string> lines;
    for (std::string line; std::getline(file, line);) {
        lines.push_back(std::move(line));
        if (lines.size() > count) lines.pop_front();
    }
    return {lines.begin(), lines.end()};
}

std::optional<LocalMember> find_local_member(const LocatedCluster& cluster, const std::string& name) {
    if (find_listed_member(cluster, name) == nullptr) return std::nullopt;
    auto local = local_members(cluster, {name});
    return local ? std::optional(std::move(local->front())) : std::nullopt;
}

LocalMember gateway_process_of(const LocalMember& member) {
    LocalMember gateway = member;
    gateway.program = "raftgate";
    gateway.data_dir = member.dir;
    gateway.spec.name = "the gateway for " + member.spec.name;
    return gateway;
}

}  // namespace raftd::cli
