// Finds the members of a cluster that are on this machine, with their directories and processes. A member's
// process is the one that holds the lock on its data directory. The PID file is only informational.
#pragma once

#include <sys/types.h>

#include <functional>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/result.h"
#include "cli/local/discover.h"
#include "cli/local/processes.h"
#include "snapshot/datadir/identity.h"

namespace raftd::cli {

/// A member whose directory is on this machine. Can also describe its gateway; see gateway_process_of().
struct LocalMember {
    conf::MemberSpec spec;
    std::string dir;  // absolute path of the member's directory
    std::string config_file() const { return dir + "/raftd.toml"; }
    std::string log_file() const { return dir + "/" + program + ".log"; }
    std::string pid_file() const { return dir + "/" + program + ".pid"; }
    std::string admin_endpoint() const { return "unix:" + data_dir + "/admin.sock"; }
    std::string data_dir;           // from raftd.toml, or data/ if that file is unreadable
    std::string program = "raftd";  // "raftd" or "raftgate"; determines the log and PID file names
};

/// Returns the local members with the given names, or all local members if `names` is empty, in the order of
/// cluster.toml. Errors: not_found if a name is unknown or not local, or if no member is local; denied if a
/// path leads to another user's directory.
Result<std::vector<LocalMember>> local_members(const LocatedCluster& cluster, const std::vector<std::string>& names);

/// Resolves a command-line argument that is a path or a member's name. Returns the member's data directory
/// for a name, and otherwise the path. A path that does not exist is also looked up in the cluster's
/// directory. If the argument is both a member's name and a directory with member data, the name wins only
/// with --cluster. Fails if the member is not on this machine.
Result<std::string> resolve_data_path(const Context& context, const std::string& argument);

/// Returns the members of `cluster` that have a data directory on this machine, including members that
/// cluster.toml does not list. IDs and names are read from identity.toml.
std::vector<LocalMember> scan_member_dirs(const LocatedCluster& cluster);
/// Like scan_member_dirs(), but also finds running members outside the cluster's directory that cluster.toml does not
/// name, if they run as root or as the owner of one of the cluster's directories. Examines every process.
std::vector<LocalMember> scan_member_dirs_and_processes(const LocatedCluster& cluster);
/// Adds to `dirs` the directory of each trusted process whose raftd.toml refers to the cluster.toml `file`. Any user
/// can start such a process. Relative paths in `dirs` start at the directory of `file`.
void add_dirs_of_processes(const std::string& file, std::set<std::string>& dirs,
                           const std::function<bool(pid_t)>& is_trusted);
/// Fails with conflict if a member or gateway of the cluster runs that is not one of `known`, unless it certainly
/// belongs to another cluster directory. Checks only `names`, or all members if `names` is empty. Ignores processes
/// that this user cannot inspect.
Result<void> check_no_other_members(const LocatedCluster& cluster, const std::vector<LocalMember>& known,
                                    const std::vector<std::string>& names);
/// Returns true if `user` is root, or owns the cluster's directory or that of a member.
bool is_cluster_user(const LocatedCluster& cluster, uid_t user);
/// Returns the processes that may be members or gateways of the cluster directory besides those of `known`, but that
/// this user cannot inspect or identify.
std::vector<pid_t> list_unidentified_processes(const LocatedCluster& cluster, const std::vector<LocalMember>& known);

/// Checks that the directories named in cluster.toml contain the data of the right members, by name and ID.
/// Checks only `names`, or all members if `names` is empty. Missing data is accepted, because it may be lost
/// or not created yet. Fails with bad_input and names the setting to correct.
Result<void> check_member_dirs(const LocatedCluster& cluster, const std::vector<std::string>& names);

/// Returns the identity in `data_dir`, or std::nullopt if it is missing, unreadable or invalid.
std::optional<snapshot::Identity> read_identity(const std::string& data_dir);

/// Fails with conflict if the data directory of `member` belongs to another cluster or member. Accepts a directory
/// whose identity is missing or unreadable.
Result<void> check_data_owner(const LocatedCluster& cluster, const LocalMember& member);

/// Fails with bad_input if `spec`, which was read from `file`, does not have the cluster's actual `name`.
Result<void> check_cluster_name(const conf::ClusterSpec& spec, const std::string& file, const std::string& name);

/// Prints a warning for each member that cluster.toml places on this machine but whose directory is missing.
void warn_of_missing_dirs(const Context& context, const LocatedCluster& cluster);
/// Prints a warning for each member that runs on this machine but is missing from cluster.toml.
void warn_of_unlisted_members(const Context& context, const LocatedCluster& cluster);
/// Prints both kinds of warnings above, for a command that acts on all of local_members() and so skips these members.
void warn_of_skipped_members(const Context& context, const LocatedCluster& cluster);

/// Fails with denied if this user cannot access the data directory of one of `members`, and therefore cannot
/// tell whether that member is running.
Result<void> check_accessible(const std::vector<LocalMember>& members);
/// Returns the reason why the member must not run if it has found that a recovery replaced its cluster, or if a
/// process of the new cluster listens on the member's peer address.
std::optional<Error> find_replacement(const LocalMember& member);
/// Returns the ID of the process that runs the member, even if its PID file is missing or wrong.
/// Returns 0 if the member is not running, or -1 if the process is not visible or belongs to an
/// unexpected user.
pid_t running_pid(const LocalMember& member);
/// Fails with conflict if the process `pid` was started with another member's raftd.toml. This happens when a
/// cluster directory is copied and its settings or symlinks still point to the original data.
Result<void> check_process_matches(const LocalMember& member, pid_t pid);
/// Returns the file that the running member was given with --log-file, and otherwise the default log file.
std::string current_log_file(const LocalMember& member);

/// Returns the path of the executable `name`, searching the directory of raftctl and then PATH. Errors:
/// not_found.
Result<std::string> find_program(const std::string& name);
/// Returns the path of the raftd executable. Errors: not_found.
inline Result<std::string> find_daemon() { return find_program("raftd"); }

/// Returns the paths of the member's black box files, newest first. The caller should impersonate the owner
/// of the member's directory.
std::vector<std::string> list_black_boxes(const LocalMember& member);

/// Returns up to the last `count` lines of a file. The result is empty if `path` is not a readable regular
/// file.
std::vector<std::string> read_last_lines(const std::string& path, size_t count);

/// Returns the member `name`, or std::nullopt if it is unknown, its directory is not on this machine, or
/// local_members() rejects the directory.
std::optional<LocalMember> find_local_member(const LocatedCluster& cluster, const std::string& name);

/// Returns a description of the member's gateway for the functions that manage processes and logs.
LocalMember gateway_process_of(const LocalMember& member);

}  // namespace raftd::cli
