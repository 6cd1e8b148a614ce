// Finds the members of a cluster that are on this machine, and their directories and files. survey.h adds their
// processes.
#pragma once

#include <functional>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "base/layout.h"
#include "base/result.h"
#include "cli/local/discover.h"
#include "snapshot/datadir/identity.h"

namespace raftd::cli {

/// A member whose directory is on this machine.
struct LocalMember {
    conf::MemberSpec spec;
    std::string dir;             // absolute path of the member's directory
    std::string data_dir;        // from raftd.toml, or data/ if that file is unreadable
    bool is_superseded = false;  // the directory has kSupersededFile; set only by read_member_dirs()

    std::string config_file() const { return layout::settings_file(dir); }
    std::string admin_endpoint() const { return "unix:" + layout::admin_socket(data_dir); }
};

/// One of the two programs that run in a member's directory, whether or not it is running now.
struct MemberProgram {
    enum class Kind : uint8_t { daemon, gateway };
    Kind kind;
    LocalMember member;

    bool is_gateway() const { return kind == Kind::gateway; }
    std::string executable() const { return is_gateway() ? "raftgate" : "raftd"; }
    /// Returns the name for messages, such as "n1" or "the gateway for n1".
    std::string subject() const { return is_gateway() ? "the gateway for " + member.spec.name : member.spec.name; }
    /// Returns the directory that the running program locks.
    const std::string& locked_dir() const { return is_gateway() ? member.dir : member.data_dir; }
    std::string log_file() const {
        return layout::join(member.dir, is_gateway() ? layout::kGatewayLogFile : layout::kDaemonLogFile);
    }
    std::string pid_file() const {
        return layout::join(member.dir, is_gateway() ? layout::kGatewayPidFile : layout::kDaemonPidFile);
    }
};
inline MemberProgram daemon_of(const LocalMember& member) { return {MemberProgram::Kind::daemon, member}; }
inline MemberProgram gateway_of(const LocalMember& member) { return {MemberProgram::Kind::gateway, member}; }

/// A block of cluster.toml, and what this machine has at the path in its `data`.
struct ListedMember {
    LocalMember member;
    bool has_dir = false;
    bool is_draft = false;           // the member has not been added yet
    std::optional<Error> refusal{};  // set if a path leads to another user's directory
};
/// Looks for the directory of each member in cluster.toml.
std::vector<ListedMember> locate_listed_members(const LocatedCluster& cluster);
/// Returns true if the arguments `names` select the member `name`. No arguments select all members.
bool is_member_selected(const std::vector<std::string>& names, const std::string& name);
/// Returns the result of local_members() for the facts in `listed`. Does no I/O.
Result<std::vector<LocalMember>> select_local_members(const LocatedCluster& cluster,
                                                      const std::vector<ListedMember>& listed,
                                                      const std::vector<std::string>& names);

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
/// Returns the directories that scan_member_dirs() examines: those that cluster.toml names, and those beside it.
std::set<std::string> list_candidate_dirs(const LocatedCluster& cluster);
/// Returns the members of `cluster` whose directories are among `dirs`.
std::vector<LocalMember> read_member_dirs(const LocatedCluster& cluster, const std::set<std::string>& dirs);

/// Checks that the directories named in cluster.toml contain the data of the right members, by name and ID.
/// Checks only `names`, or all members if `names` is empty. Missing data is accepted, because it may be lost
/// or not created yet. Fails with bad_input and names the setting to correct.
Result<void> check_member_dirs(const LocatedCluster& cluster, const std::vector<std::string>& names);
/// Returns the result of check_member_dirs() for `on_disk`, the result of scan_member_dirs(). Does no I/O.
Result<void> match_member_dirs(const LocatedCluster& cluster, const std::vector<LocalMember>& on_disk,
                               const std::vector<std::string>& names);

/// Returns the identity in `data_dir`, or std::nullopt if it is missing, unreadable or invalid.
std::optional<snapshot::Identity> read_identity(const std::string& data_dir);

/// Fails with conflict if the data directory of `member` belongs to another cluster or member. Accepts a directory
/// whose identity is missing or unreadable.
Result<void> check_data_owner(const LocatedCluster& cluster, const LocalMember& member);

/// Fails with bad_input if `spec`, which was read from `file`, does not have the cluster's actual `name`.
Result<void> check_cluster_name(const conf::ClusterSpec& spec, const std::string& file, const std::string& name);

/// Prints a warning for each member that cluster.toml places on this machine but whose directory is missing.
/// Only the leader knows which blocks are new and need no directory yet. `is_member` answers for it, and may be empty.
void warn_of_missing_dirs(const Context& context, const LocatedCluster& cluster,
                          const std::function<bool(const std::string& name)>& is_member = {});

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

}  // namespace raftd::cli
