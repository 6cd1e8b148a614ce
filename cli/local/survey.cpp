#include "cli/local/survey.h"

#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <filesystem>
#include <fstream>
#include <functional>

#include "base/format.h"
#include "base/layout.h"
#include "cli/files/files.h"
#include "cli/files/owner.h"
#include "cli/local/ports.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/units.h"
#include "io/asio/directory.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

// --- the process of one program

/// Returns the process ID in `pid_file`, or 0 if there is none.
pid_t read_pid_file(const std::string& pid_file) {
    std::error_code ec;
    if (!fs::is_regular_file(pid_file, ec)) return 0;  // a FIFO would block forever

    std::ifstream file(pid_file);
    pid_t pid = 0;
    file >> pid;
    return file ? pid : 0;
}

/// Returns true if `pid` runs `program` and was started for the member's directory. Unlike raftd.toml, that directory
/// cannot be a hard link in a copy of the cluster.
bool was_started_for(pid_t pid, const MemberProgram& program) {
    std::error_code ignored;
    return pid > 0 && process_name(pid) == program.executable() &&
           fs::equivalent(fs::path(process_config_file(pid)).parent_path(), program.member.dir, ignored);
}

/// Returns the raftd.toml with which `pid` was started, if it is not that of `member`.
std::optional<std::string> find_foreign_config(pid_t pid, const LocalMember& member) {
    const std::string config = process_config_file(pid);
    std::error_code ec;
    if (config.empty() || !fs::exists(config, ec)) return std::nullopt;  // the member's directory may have been moved
    if (fs::equivalent(config, member.config_file(), ec)) return std::nullopt;
    return config;
}

/// Returns the state of `program`, which the process `pid` appears to run.
ProcessState inspect_process(pid_t pid, const MemberProgram& program) {
    // The directory's owner could link to the data of another user's daemon to make root kill it. Only a gateway may
    // have its own user.
    const std::optional<User> owner = find_path_owner(program.member.dir);
    const bool has_expected_user = !owner || is_run_by_user(pid, owner->id);
    if (!has_expected_user && !(program.is_gateway() && was_started_for(pid, program))) return HiddenProcess{};

    return VisibleProcess{pid, find_foreign_config(pid, program.member)};
}

// --- all processes that look like members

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
        if (!config.ends_with(std::string("/") + layout::kSettingsFile) && !process_name(pid).starts_with("raftd"))
            continue;

        const auto settings = load_process_settings(config);  // they may have been damaged since the start
        const std::string dir = conf::resolve_relative_to_file(config, ".");
        const std::string cluster = settings ? settings->cluster : layout::kClusterFileFromMember;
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

/// Adds to `dirs` the directory of each trusted process whose raftd.toml refers to the cluster.toml `file`. Relative
/// paths in `dirs` start at the directory of `file`.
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

// --- the survey

DirKey read_dir_key(const std::string& path) {
    struct stat status {};
    if (::stat(path.c_str(), &status) != 0) return std::nullopt;
    return std::pair(status.st_dev, status.st_ino);
}

DirFacts examine_member_dir(const LocalMember& member) {
    DirFacts facts{.dir = read_dir_key(member.dir),
                   .data_dir = read_dir_key(member.data_dir),
                   .daemon = find_process(daemon_of(member)),
                   .gateway = find_process(gateway_of(member))};
    if (const auto accessible = check_accessible(daemon_of(member)); !accessible)
        facts.access_error = accessible.error();
    return facts;
}

std::optional<LockHolder> identify_lock_holder(const MemberProcess& process, const LocatedCluster& cluster) {
    // The settings may have changed since the start, so the lock is better evidence.
    const std::string data_dir = io::asio::DirectoryLock::find_locked_path(process.pid).value_or(process.data_dir);
    const auto identity = read_identity(data_dir);
    if (!identity || identity->cluster_id != cluster.spec->id) return std::nullopt;

    const bool has_lock = io::asio::DirectoryLock::find_holder(data_dir, process.pid) == process.pid ||
                          io::asio::find_gateway(process.dir) == process.pid;
    if (!has_lock) return std::nullopt;

    return LockHolder{.pid = process.pid,
                      .executable = process_name(process.pid),
                      .config = process.config,
                      .member = identity->name,
                      .data_dir = read_dir_key(data_dir),
                      .is_of_other_cluster_dir = is_claimed_by_another_dir(process, cluster)};
}

void add_processes_of_all_users(Survey& survey) {
    survey.sees_all_processes = is_process_visible(1);  // /proc can be mounted so that it omits other users

    for (const MemberProcess& process : list_member_processes([](pid_t) { return true; })) {
        if (is_unidentified(process, survey.cluster.file)) survey.unidentified.push_back(process.pid);
        if (!can_inspect(process.pid)) continue;
        if (auto holder = identify_lock_holder(process, survey.cluster))
            survey.lock_holders.push_back(std::move(*holder));
    }
}

}  // namespace

ProcessState find_process(const MemberProgram& program) {
    const pid_t recorded = read_pid_file(program.pid_file());
    const pid_t holder = program.is_gateway() ? io::asio::find_gateway(program.locked_dir())
                                              : io::asio::DirectoryLock::find_holder(program.locked_dir(), recorded);

    // A process that is starting has no lock yet, and one whose data directory has left its path locks another one.
    if (holder <= 0 && was_started_for(recorded, program)) return inspect_process(recorded, program);
    if (holder == 0) return NoProcess{};
    if (holder < 0) return HiddenProcess{};

    // The lock may belong to a command such as fsck, which must not be stopped in the member's place.
    const bool is_program =
        process_name(holder).starts_with(program.executable()) || !process_config_file(holder).empty();
    if (is_program) return inspect_process(holder, program);
    if (is_process_visible(holder) || has_exited(holder)) return NoProcess{};
    return HiddenProcess{};
}

bool is_member_running(const LocalMember& member) { return has_process(find_process(daemon_of(member))); }

bool is_gateway_running(const LocalMember& member) { return has_process(find_process(gateway_of(member))); }

Result<void> check_accessible(const MemberProgram& program) {
    if (::eaccess(program.locked_dir().c_str(), R_OK | X_OK) == 0 || errno != EACCES) return {};
    return os_error(Errc::denied, "cannot access " + program.locked_dir(), EACCES,
                    fmt::format("run the command as the owner of {} or as root", program.member.dir));
}

std::string current_log_file(const MemberProgram& program) {
    const std::optional<pid_t> pid = visible_pid(find_process(program));
    if (!pid) return program.log_file();
    return process_log_file(*pid).value_or(program.log_file());
}

const DirFacts& Survey::facts(const LocalMember& member) const {
    static const DirFacts kMissing;
    const auto found = dirs.find(member.dir);
    return found == dirs.end() ? kMissing : found->second;
}

Survey survey_machine(const LocatedCluster& cluster, SurveyScope scope) {
    Survey survey;
    survey.cluster = cluster;
    survey.listed = locate_listed_members(cluster);
    for (const ListedMember& listed : survey.listed)
        if (listed.has_dir && !listed.refusal) survey.dirs[listed.member.dir] = examine_member_dir(listed.member);

    // A running member may be anywhere. The processes of other users add no directory, so that they cannot pose as one.
    const std::set<std::string> nearby = list_candidate_dirs(cluster);
    const std::set<uid_t> users = list_cluster_users(cluster.file, nearby);
    std::set<std::string> candidates = nearby;
    add_dirs_of_processes(cluster.file, candidates, [&](pid_t pid) {
        return std::ranges::any_of(users, [pid](uid_t user) { return is_run_by_user(pid, user); });
    });

    survey.on_disk = read_member_dirs(cluster, candidates);
    for (const LocalMember& member : survey.on_disk) {
        if (survey.dirs.contains(member.dir)) continue;
        survey.dirs[member.dir] = examine_member_dir(member);
        survey.dirs[member.dir].is_outside = !nearby.contains(member.spec.data);
    }

    if (scope == SurveyScope::all_users) add_processes_of_all_users(survey);
    return survey;
}

conf::ClusterSpec reconstruct_cluster_spec(const std::string& file) {
    const fs::path cluster_dir = conf::resolve_relative_to_file(file, ".");
    std::set<std::string> dirs;
    std::error_code ec;
    for (const auto& entry : fs::directory_iterator(cluster_dir, ec))
        if (entry.is_directory(ec)) dirs.insert(entry.path().string());
    add_dirs_of_processes(file, dirs, [](pid_t) { return true; });  // only the file would name the owners

    conf::ClusterSpec spec;
    spec.name = cluster_dir.filename().string();
    for (const fs::path dir : dirs) {
        if (!can_redirect_to(cluster_dir, dir)) continue;

        const std::string config = (dir / layout::kSettingsFile).string();
        const auto settings = conf::load_node_settings(config);
        if (settings && !fs::equivalent(conf::resolve_relative_to_file(config, settings->cluster), file, ec)) continue;

        const LocalMember local{{}, dir.string(), settings ? settings->data_dir : (dir / "data").string()};
        const auto identity = read_identity(local.data_dir);
        if (!identity || (!settings && dir.parent_path() != cluster_dir)) continue;

        spec.id = identity->cluster_id;
        spec.name = identity->cluster_name;
        spec.members.push_back({.id = identity->id,
                                .name = identity->name,
                                .peer = {},
                                .client = local.admin_endpoint(),
                                .data = dir.lexically_proximate(cluster_dir).string()});
    }
    return spec;
}

bool is_cluster_user(const LocatedCluster& cluster, uid_t user) {
    return list_cluster_users(cluster.file, list_candidate_dirs(cluster)).contains(user);
}

Result<void> check_no_copy_running(const LocalMember& member, const conf::NodeSettings& settings) {
    const auto identity = read_identity(settings.data_dir);
    if (!identity) return {};

    for (const pid_t pid : list_processes()) {
        const std::string config = process_config_file(pid);
        if (config.empty() || config == member.config_file() || process_name(pid) != "raftd") continue;
        const auto other_settings = load_process_settings(config);
        std::error_code ec;
        if (!other_settings || fs::equivalent(other_settings->data_dir, settings.data_dir, ec)) continue;

        const auto other_identity = read_identity(other_settings->data_dir);
        if (!other_identity) continue;

        if (other_identity->cluster_id == identity->cluster_id && other_identity->name == identity->name &&
            other_identity->incarnation == identity->incarnation)
            return error(Errc::conflict,
                         fmt::format("{} is a copy: member {} of {} is already running from {}", settings.data_dir,
                                     identity->name, identity->cluster_name, other_settings->data_dir),
                         "to clone the cluster: raftctl snapshot save FILE, then raftctl snapshot restore FILE DIR; "
                         "to move a member, stop it before copying its directory");
    }
    return {};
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

void warn_of_unlisted_members(const Context& context, const Survey& survey) {
    for (const LocalMember& member : survey.on_disk) {
        const bool is_listed = conf::find_member(*survey.cluster.spec, member.spec.name) != nullptr;
        if (is_listed || !has_process(survey.facts(member).daemon)) continue;

        const std::string name = escape_unprintable(member.spec.name);
        print_warning(context,
                      fmt::format("skipping {}, which is running but not listed in {}", name, survey.cluster.file));
        print_hint(context, "if it is a member, run raftctl member apply --rebase; otherwise run raftctl stop " + name);
    }
}

void warn_of_unlisted_members(const Context& context, const LocatedCluster& cluster) {
    warn_of_unlisted_members(context, survey_machine(cluster, SurveyScope::cluster_users));
}

void warn_of_skipped_members(const Context& context, const Survey& survey) {
    warn_of_missing_dirs(context, survey.cluster);
    warn_of_unlisted_members(context, survey);
}

void warn_of_skipped_members(const Context& context, const LocatedCluster& cluster) {
    warn_of_skipped_members(context, survey_machine(cluster, SurveyScope::cluster_users));
}

}  // namespace raftd::cli
