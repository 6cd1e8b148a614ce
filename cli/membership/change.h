// Performs membership changes for `member apply`, `add`, `remove`, `replace`, `set`, `promote` and `demote`.
//
// New members are created, started and caught up before the set of voters changes. Members with new addresses
// are restarted one at a time, while the others keep a quorum. Finally, the local daemons of removed members
// are stopped. Running the same command again resumes an interrupted change.
#pragma once

#include "cli/files/directories.h"
#include "cli/framework/flags.h"
#include "cli/membership/member_edit.h"
#include "cli/membership/membership.h"

namespace raftd::cli {

/// Options for run_change().
struct ChangeOptions {
    ConfirmOptions confirm{};
    bool show_plan = false;     // print the leader's plan first, and fail if the plan is refused
    bool is_own_file = false;   // the edit comes from the cluster's own cluster.toml
    std::string other_file{};   // another file from which the edit comes, and which is kept up to date too
    bool creates_dir = false;   // a member directory is needed, so fail early if the CA is on another machine
    std::string prepare_dir{};  // where to create the directory of a remote member that is not running yet
};

/// A cluster and the lock on its directory. The lock keeps concurrent commands from choosing the same ID,
/// ports and directory for a new member.
struct LockedCluster {
    LocatedCluster cluster;
    std::optional<ClusterDirLock> lock;  // empty if the cluster was located without a cluster.toml
};
/// Locates the cluster, locks its directory and rereads cluster.toml. Takes no lock if there is no
/// cluster.toml. Returns any error of find_cluster(), ClusterDirLock::acquire() or check_member_dirs().
Result<LockedCluster> begin_change(const Context& context);

/// Applies `edit`, which was computed from the membership `list`. Releases the lock in `locked` once the new
/// members are running.
Result<Report> run_change(const Context& context, LockedCluster& locked, const pb::MemberList& list, MemberEdit edit,
                          const ChangeOptions& options);

/// Computes an edit from the current membership `list`.
using EditFactory = std::function<Result<MemberEdit>(const LocatedCluster& cluster, const pb::MemberList& list)>;
/// Locks the cluster directory, waits for any membership change in progress, and applies the edit that
/// `make_edit` returns.
Result<Report> run_change(const Context& context, const EditFactory& make_edit, const ChangeOptions& options);

}  // namespace raftd::cli
