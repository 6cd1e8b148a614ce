// Finds out what runs on this machine. A command takes one Survey of the cluster's directories and processes, and then
// decides with the functions in plans.h, which do no I/O. A survey is out of date at once, so a command checks again
// under a lock before it deletes anything, and with find_process() before it sends a signal. All calls block.
//
// A member's process is the one that holds the lock on its data directory. The PID file is only informational.
#pragma once

#include <sys/types.h>

#include <map>
#include <variant>

#include "cli/local/local_member.h"
#include "cli/local/processes.h"

namespace raftd::cli {

struct NoProcess {};
struct VisibleProcess {
    pid_t pid = 0;
    /// Set if the process was started with another member's raftd.toml. This happens when a directory is copied, and
    /// its settings or symlinks still point to the original data.
    std::optional<std::string> foreign_config{};
};
/// A process holds the lock, but it is not visible from here or belongs to an unexpected user.
struct HiddenProcess {};
using ProcessState = std::variant<NoProcess, VisibleProcess, HiddenProcess>;

inline bool has_process(const ProcessState& state) { return !std::holds_alternative<NoProcess>(state); }
inline bool is_hidden(const ProcessState& state) { return std::holds_alternative<HiddenProcess>(state); }
inline std::optional<pid_t> visible_pid(const ProcessState& state) {
    const auto* process = std::get_if<VisibleProcess>(&state);
    return process != nullptr ? std::optional(process->pid) : std::nullopt;
}

/// Returns the process that runs `program` now, even if its PID file is missing or wrong.
ProcessState find_process(const MemberProgram& program);
/// Returns true if the member's daemon is running now, even in a hidden process.
bool is_member_running(const LocalMember& member);
/// Returns true if the member's gateway is running now, even in a hidden process.
bool is_gateway_running(const LocalMember& member);
/// Fails with denied if this user cannot access the directory that `program` locks, and therefore cannot tell whether
/// the program is running.
Result<void> check_accessible(const MemberProgram& program);
/// Returns the file that the running program was given with --log-file, and otherwise the default log file.
std::string current_log_file(const MemberProgram& program);

/// Identifies a directory under all of its paths by device and inode. std::nullopt stands for a missing directory.
using DirKey = std::optional<std::pair<dev_t, ino_t>>;

/// What the survey has found out about one member directory.
struct DirFacts {
    DirKey dir{}, data_dir{};
    ProcessState daemon{}, gateway{};
    std::optional<Error> access_error{};  // from check_accessible()
    bool is_outside = false;              // only a running process has led to the directory
};

/// A daemon or gateway of any user that holds the lock of one of the cluster's members.
struct LockHolder {
    pid_t pid = 0;
    std::string executable, config;
    std::string member;  // the name in the data directory's identity
    DirKey data_dir{};
    bool is_of_other_cluster_dir = false;  // true only if that is certain
};

/// The directories and processes of a cluster on this machine.
struct Survey {
    LocatedCluster cluster;
    std::vector<ListedMember> listed;  // what cluster.toml says
    /// The directories that have data of this cluster, with the IDs and names in that data. Includes former members and
    /// copies.
    std::vector<LocalMember> on_disk;
    std::map<std::string, DirFacts> dirs;  // by LocalMember::dir, for both lists

    // These require SurveyScope::all_users.
    std::vector<LockHolder> lock_holders;
    std::vector<pid_t> unidentified;  // may belong to this cluster directory, but cannot be inspected or identified
    bool sees_all_processes = true;

    /// Returns the facts about the directory of `member`, or those of a missing directory if the survey has none.
    const DirFacts& facts(const LocalMember& member) const;
};

/// Whose processes a survey examines. Any user can start a process that looks like a member.
enum class SurveyScope : uint8_t {
    cluster_users,  // see is_cluster_user()
    all_users,      // for a command that must not leave a member running
};
/// Examines the directories that cluster.toml names, those beside it, and those of the running members. Requires
/// `cluster.spec`.
Survey survey_machine(const LocatedCluster& cluster, SurveyScope scope);
/// Returns the members whose raftd.toml refers to the cluster.toml at `file`, without reading that file, which may be
/// invalid. Examines the directories beside the file and those of the running processes.
conf::ClusterSpec reconstruct_cluster_spec(const std::string& file);

/// Returns true if `user` is root, or owns the cluster's directory or that of a member.
bool is_cluster_user(const LocatedCluster& cluster, uid_t user);
/// Fails if a copy of the member is already running, possibly on other ports. The two processes would write
/// diverging histories under one member ID.
Result<void> check_no_copy_running(const LocalMember& member, const conf::NodeSettings& settings);
/// Returns the reason why the member must not run if it has found that a recovery replaced its cluster, or if a
/// process of the new cluster listens on the member's peer address.
std::optional<Error> find_replacement(const LocalMember& member);

/// Prints a warning for each member that runs on this machine but is missing from cluster.toml.
void warn_of_unlisted_members(const Context& context, const Survey& survey);
void warn_of_unlisted_members(const Context& context, const LocatedCluster& cluster);
/// Also calls warn_of_missing_dirs(), for a command that acts on all of local_members() and so skips both kinds.
void warn_of_skipped_members(const Context& context, const Survey& survey);
void warn_of_skipped_members(const Context& context, const LocatedCluster& cluster);

}  // namespace raftd::cli
