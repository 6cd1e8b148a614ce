#include "cli/cluster/local.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <deque>
#include <filesystem>
#include <fstream>
#include <iterator>
#include <set>
#include <sstream>

#include "cli/files/owner.h"
#include "conf/load.h"
#include "conf/units.h"
#include "snapshot/identity.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr std::streamsize kIdentityBytesMax = 64 << 10;  // a real one has some hundred

bool has_open(pid_t process, const struct stat& wanted) {
    std::error_code fault;
    for (const auto& entry : fs::directory_iterator("/proc/" + std::to_string(process) + "/fd", fault)) {
        struct stat found {};
        if (::stat(entry.path().c_str(), &found) == 0 && found.st_ino == wanted.st_ino &&
            found.st_dev == wanted.st_dev)
            return true;
    }
    return false;
}

bool runs_with(pid_t process, const std::string& config_file) {
    std::error_code fault;
    const std::string its = config_of(process);
    return its == config_file || (!its.empty() && fs::equivalent(its, config_file, fault));
}

bool runs_as(pid_t process, uid_t user) {
    std::ifstream file("/proc/" + std::to_string(process) + "/status");
    for (std::string line; std::getline(file, line);)
        if (line.starts_with("Uid:")) return std::strtoul(line.c_str() + 4, nullptr, 10) == user;
    return false;
}

/// Holders of write locks on a file with this inode number, as the kernel lists them:
/// `1: FLOCK  ADVISORY  WRITE 4101 fe:01:1311 0 EOF`.
std::vector<pid_t> listed_holders(const struct stat& file) {
    std::vector<pid_t> holders;
    std::ifstream locks("/proc/locks");
    for (std::string line; std::getline(locks, line);) {
        std::istringstream words(line);
        std::string number, kind, advisory, access, process, where;
        words >> number >> kind >> advisory >> access >> process >> where;
        if (access != "WRITE" || !where.ends_with(":" + std::to_string(file.st_ino))) continue;
        holders.push_back(static_cast<pid_t>(std::atoi(process.c_str())));
    }
    return holders;
}

/// Somebody else may have replaced the file by a pipe, on which a reader would wait for ever.
std::ifstream open_plain(const std::string& path) {
    std::error_code fault;
    return fs::is_regular_file(path, fault) ? std::ifstream(path, std::ios::binary) : std::ifstream();
}

pid_t noted_process(const std::string& pid_file) {
    std::ifstream file = open_plain(pid_file);
    pid_t process = 0;
    file >> process;
    return file ? process : 0;
}

bool is_locked(const std::string& path) {
    int file = ::open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    if (file < 0) return false;
    bool locked = ::flock(file, LOCK_SH | LOCK_NB) != 0 && errno == EWOULDBLOCK;
    ::close(file);
    return locked;
}

/// 0: none; -1: a process that we can't see.
pid_t lock_holder(const std::string& path, pid_t noted) {
    struct stat file {};
    if (::stat(path.c_str(), &file) != 0) return 0;
    for (pid_t holder : listed_holders(file))
        if (holder > 0 && has_open(holder, file)) return holder;
    // The list may be hidden from us (another process namespace); the lock itself never is.
    if (!is_locked(path)) return 0;
    return noted > 0 && has_open(noted, file) ? noted : -1;
}

std::string data_dir_of(const LocalMember& member) {
    auto settings = conf::load_node_settings(member.config_file());
    return settings ? settings->data_dir : member.folder + "/data";
}

/// As in proc(5): R, S, T, Z ...; 0: unknown.
char state_of(pid_t process) {
    std::ifstream stat("/proc/" + std::to_string(process) + "/stat");
    std::string line;
    std::getline(stat, line);
    const size_t name_end = line.rfind(") ");
    return name_end == std::string::npos || name_end + 2 >= line.size() ? '\0' : line[name_end + 2];
}

/// Otherwise a member's user could make root stop, start or remove another cluster.
Error strange(const std::string& file, const std::string& folder) {
    return error(Errc::denied,
                 file + " points to " + folder + ", which belongs to another user; nothing was changed",
                 "check who edited " + file + "; if it is right, chown both to the same user");
}

std::string lacks_folder(const conf::MemberSpec& member) {
    return member.name + " has no folder " + member.data + " here";
}
std::string cure_of_lost(const conf::MemberSpec& member) {
    return "put it back, or mount its disk; if it is lost: raftctl member replace " + member.name;
}

}  // namespace

void say_missing_folders(const Context& context, const LocatedCluster& found) {
    std::error_code fault;
    for (const conf::MemberSpec& member : found.spec->members)
        if (!member.data.empty() && member.id != NodeId{} &&
            !fs::exists(conf::resolve_beside(found.file, member.data), fault))
            note(context, "warning: " + lacks_folder(member) + ": " + cure_of_lost(member));
}

Result<std::vector<LocalMember>> local_members(const LocatedCluster& found,
                                               const std::vector<std::string>& names) {
    std::vector<std::string_view> known;
    for (const conf::MemberSpec& member : found.spec->members) known.push_back(member.name);
    for (const std::string& name : names)
        if (std::find(known.begin(), known.end(), name) == known.end()) {
            auto near = conf::nearest(name, known);
            return error(
                Errc::not_found, "no member of " + found.spec->name + " is called `" + name + "`",
                near ? "did you mean " + std::string(*near) + "?" : "raftctl status lists the members");
        }
    std::vector<LocalMember> members;
    std::error_code fault;
    for (const conf::MemberSpec& spec : found.spec->members) {
        bool named = std::find(names.begin(), names.end(), spec.name) != names.end();
        if (!names.empty() && !named) continue;
        LocalMember member{spec, conf::resolve_beside(found.file, spec.data), {}};
        if (spec.data.empty() || !fs::is_directory(member.folder, fault)) {
            if (!named) continue;
            if (!spec.data.empty()) return error(Errc::not_found, lacks_folder(spec), cure_of_lost(spec));
            return error(Errc::not_found, spec.name + " isn't on this machine",
                         "run this command on the machine of " + spec.peer);
        }
        if (!may_name(found.folder, member.folder)) return strange(found.file, member.folder);
        member.data_dir = data_dir_of(member);
        if (fs::exists(member.data_dir, fault) && !may_name(member.folder, member.data_dir))
            return strange(member.config_file(), member.data_dir);
        members.push_back(std::move(member));
    }
    if (members.empty())
        return error(Errc::not_found, "no member of " + found.spec->name + " is on this machine",
                     "see `data` in " + found.file);
    return members;
}

Result<std::string> resolve_data_path(const Context& context, const std::string& argument) {
    const auto exists = [](const fs::path& path) {
        std::error_code failure;  // a path that cannot be examined may exist
        return fs::exists(path, failure) || failure;
    };
    const fs::path path = argument;
    const bool has_data = exists(path / "identity.toml") || exists(path / "data");
    if (argument.empty() || path.is_absolute() || (has_data && context.cluster.empty())) return argument;
    const auto found = find_by_file(context);
    if (!found && !context.cluster.empty() && !exists(path)) return found.error();
    if (!found) return argument;
    std::error_code failure;
    if (conf::find_member(*found->spec, argument) != nullptr && !fs::is_regular_file(path, failure)) {
        TRY(members, local_members(*found, {argument}));
        return members.front().data_dir;
    }
    const fs::path in_cluster = found->folder / path;
    return !exists(path) && exists(in_cluster) ? in_cluster.string() : argument;
}

std::vector<LocalMember> members_made_here(const LocatedCluster& found) {
    std::set<std::string> folders;
    for (const conf::MemberSpec& spec : found.spec->members)
        if (!spec.data.empty()) folders.insert(spec.data);
    std::error_code fault;
    for (const auto& entry : fs::directory_iterator(found.folder, fault))
        if (entry.is_directory(fault)) folders.insert(entry.path().filename().string());
    std::vector<LocalMember> members;
    for (const std::string& folder : folders) {
        LocalMember member{{}, conf::resolve_beside(found.file, folder), {}};
        if (!may_name(found.folder, member.folder)) continue;
        member.data_dir = data_dir_of(member);
        if (!may_name(member.folder, member.data_dir)) continue;
        std::ifstream file = open_plain(member.data_dir + "/identity.toml");
        std::string text(size_t{kIdentityBytesMax}, '\0');
        text.resize(static_cast<size_t>(file.read(text.data(), kIdentityBytesMax).gcount()));
        const auto identity = snapshot::parse_identity(text);
        if (!identity || identity->cluster_id != found.spec->id) continue;
        member.spec.id = identity->id;
        member.spec.name = identity->name;
        member.spec.data = folder;
        members.push_back(std::move(member));
    }
    return members;
}

Result<void> check_folders(const LocatedCluster& found, const std::vector<std::string>& names) {
    if (!found.spec) return {};
    const std::vector<LocalMember> made = members_made_here(found);
    const auto wrong = [&](std::string what) {
        return error(Errc::bad_input, std::move(what) + "; nothing was changed",
                     "correct it in " + found.file);
    };
    for (const conf::MemberSpec& member : found.spec->members) {
        if (member.data.empty() || (!names.empty() && std::ranges::find(names, member.name) == names.end()))
            continue;
        const std::string data = "data = \"" + member.data + "\" of " + member.name;
        // Ids only rise: a higher one is of a replacement that was interrupted, and the same command ends
        // that.
        const auto same = [&](const LocalMember& one) {
            return one.spec.name == member.name && (member.id == NodeId{} || one.spec.id >= member.id);
        };
        const auto there =
            std::ranges::find(made, member.data, [](const LocalMember& one) { return one.spec.data; });
        if (there == made.end()) {
            if (const auto other = std::ranges::find_if(made, same); other != made.end())
                return wrong(data + ": the folder of " + member.name + " is " + other->spec.data);
        } else if (there->spec.name != member.name) {
            return wrong(data + " is the folder of " + there->spec.name + ", and a member keeps its name");
        } else if (!same(*there)) {
            return wrong(member.name + " has the id " + std::to_string(raw(there->spec.id)) + ", not " +
                         std::to_string(raw(member.id)));
        }
    }
    return {};
}

Result<void> check_visible(const std::vector<LocalMember>& members) {
    for (const LocalMember& member : members)
        if (::eaccess(member.data_dir.c_str(), X_OK) != 0 && errno == EACCES)
            return os_error(Errc::denied, "can't look into " + member.data_dir, EACCES,
                            "run it as the owner of " + member.folder + ", or as root");
    return {};
}

pid_t running_process(const LocalMember& member) {
    pid_t noted = noted_process(member.pid_file());
    pid_t process = lock_holder(member.data_dir + "/LOCK", noted);
    // Its directory may have been removed or replaced under it: then it holds a lock without a name.
    if (process == 0 && noted > 0 && runs_with(noted, member.config_file())) process = noted;
    // The folder's owner could have put the lock of somebody else's daemon there, and root would end that.
    if (process <= 0) return process;
    const std::optional<User> owner = owner_of_way(member.folder);
    if (!owner || runs_as(process, owner->id)) return process;
    // A gateway may have its own user. Unlike a file, the directory that it names cannot be a hard link.
    std::error_code ignored;
    const bool is_own_gateway =
        member.program == "raftgate" &&
        fs::equivalent(fs::path(config_of(process)).parent_path(), member.folder, ignored);
    return is_own_gateway ? process : -1;
}

pid_t noted_running(const LocalMember& member) {
    const pid_t noted = noted_process(member.pid_file());
    return noted > 0 && runs_with(noted, member.config_file()) ? noted : 0;
}

Result<void> check_own(const LocalMember& member, pid_t process) {
    const std::string config = process > 0 ? config_of(process) : "";
    std::error_code fault;  // a file that is gone was moved with its folder
    if (config.empty() || !fs::exists(config, fault) || runs_with(process, member.config_file())) return {};
    return error(Errc::conflict,
                 member.data_dir + " is the data directory of a member that runs with " + config +
                     ", which isn't this cluster's",
                 "raftctl --cluster " + shell_word(fs::path(config).parent_path().parent_path().string()) +
                     " status; a copy of a cluster's folder still names the data of the original");
}

std::string config_of(pid_t process) {
    const fs::path about = "/proc/" + std::to_string(process);
    std::ifstream file(about / "cmdline", std::ios::binary);
    std::string program, flag, config;
    std::getline(file, program, '\0');
    std::getline(file, flag, '\0');
    std::getline(file, config, '\0');
    std::error_code fault;
    return file && flag == "--config" ? (fs::read_symlink(about / "cwd", fault) / config).string() : "";
}

bool process_ended(pid_t process) {
    return (::kill(process, 0) != 0 && errno == ESRCH) || state_of(process) == 'Z';
}

bool process_paused(pid_t process) { return state_of(process) == 'T'; }

Result<std::string> find_program(const std::string& name) {
    std::error_code fault;
    fs::path beside = fs::read_symlink("/proc/self/exe", fault).parent_path() / name;
    if (!fault && ::access(beside.c_str(), X_OK) == 0) return beside.string();
    const char* path = std::getenv("PATH");
    std::istringstream folders(path == nullptr ? "" : path);
    for (std::string folder; std::getline(folders, folder, ':');)
        if (!folder.empty() && ::access((folder + "/" + name).c_str(), X_OK) == 0) return folder + "/" + name;
    return error(Errc::not_found,
                 "can't find the program " + name + ": it is neither beside raftctl nor in PATH");
}

std::vector<std::string> black_boxes(const LocalMember& member) {
    std::vector<std::string> paths;  // `blackbox-SECONDS.bin`: in order of time
    std::error_code fault;
    for (const auto& entry : fs::directory_iterator(member.folder, fault)) {
        std::error_code gone;
        const std::string name = entry.path().filename().string();
        if (name.starts_with("blackbox-") && name.ends_with(".bin") && entry.is_regular_file(gone) &&
            !entry.is_symlink(gone))
            paths.push_back(entry.path().string());
    }
    std::sort(paths.rbegin(), paths.rend());
    return paths;
}

std::vector<std::string> last_lines(const std::string& path, size_t count) {
    std::ifstream file = open_plain(path);
    std::deque<std::string> lines;
    for (std::string line; std::getline(file, line);) {
        lines.push_back(std::move(line));
        if (lines.size() > count) lines.pop_front();
    }
    return {lines.begin(), lines.end()};
}

}  // namespace raftd::cli
