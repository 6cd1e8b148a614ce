// The members of a cluster that live on this machine: their folders, and the processes that run them. The
// process that holds the lock on data/LOCK runs the member; a pid file is only a note for people.
#pragma once

#include <sys/types.h>

#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "cli/local/discover.h"

namespace raftd::cli {

struct LocalMember {
    conf::MemberSpec spec;
    std::string dir;  // absolute; the files below lie in it
    std::string config_file() const { return dir + "/raftd.toml"; }
    std::string log_file() const { return dir + "/" + program + ".log"; }
    std::string pid_file() const { return dir + "/" + program + ".pid"; }
    std::string data_dir;           // as its raftd.toml says; data/ when that can't be read
    std::string program = "raftd";  // whose files those are: a gate beside it has its own
};

/// Members whose folder is on this machine; all, or those named, in the order of cluster.toml. Errors:
/// bad_input (no such member, with the nearest name), not_found (none is local).
Result<std::vector<LocalMember>> local_members(const LocatedCluster& cluster,
                                               const std::vector<std::string>& names);

/// Resolves a command-line argument that is a path or a member's name. Returns the member's data directory
/// for a name, and otherwise the path. A path that does not exist is also looked up in the cluster's
/// directory. If both interpretations are possible, the name wins only with --cluster. Fails if the member is
/// not on this machine.
Result<std::string> resolve_data_path(const Context& context, const std::string& argument);

/// Members whose data directory is here, also those that cluster.toml doesn't have any more, or not yet: id
/// and name are as the directory says.
std::vector<LocalMember> scan_member_dirs(const LocatedCluster& cluster);

/// Whether the folders that cluster.toml names have the data of those members, by name and id; of these
/// names, or all. A member without data is good: it may be lost, or yet to be made. Errors: bad_input, with
/// the line to correct.
Result<void> check_member_dirs(const LocatedCluster& cluster, const std::vector<std::string>& names);

/// Warns of members that should be here and whose whole folder is missing.
void warn_of_missing_dirs(const Context& context, const LocatedCluster& cluster);

/// Whether this user can find out which of them run. Errors: denied.
Result<void> check_accessible(const std::vector<LocalMember>& members);
/// The process that holds the member's lock, also if its data directory was removed meanwhile; 0: none, -1: a
/// process that we can't see.
pid_t running_pid(const LocalMember& member);
/// The same by its pid file alone: it takes no lock, which a daemon that just starts would meet. 0 also if
/// unknown.
pid_t pid_from_pid_file(const LocalMember& member);
/// Whether that process was started for this member, and not for another one that has the same data
/// directory: where a folder was copied, its settings and links still lead to the original's. Errors:
/// conflict.
Result<void> check_process_matches(const LocalMember& member, pid_t pid);
/// FILE of `raftd --config FILE`, as start calls it; empty: it was called otherwise, has ended, or can't be
/// seen.
std::string process_config_file(pid_t pid);
/// Whether that process has ended (a zombie has).
bool has_exited(pid_t pid);
/// By a signal, until SIGCONT.
bool is_paused(pid_t pid);

/// That program of ours, beside this one or in PATH. Errors: not_found.
Result<std::string> find_program(const std::string& name);
inline Result<std::string> find_daemon() { return find_program("raftd"); }

/// Paths of the black boxes in its folder, the newest first. To be asked with the rights of its owner.
std::vector<std::string> list_black_boxes(const LocalMember& member);

/// Last lines of a file, at most so many.
std::vector<std::string> read_last_lines(const std::string& path, size_t count);

/// The member's folder is on this machine.
std::optional<LocalMember> find_local_member(const LocatedCluster& cluster, const std::string& name);

/// Returns a description of the member's gateway for the functions that manage processes and logs.
LocalMember gateway_process_of(const LocalMember& member);

}  // namespace raftd::cli
