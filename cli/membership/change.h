// Carries out a change of the members: the one way for `member apply`, `add`, `remove`, `replace`, `set`,
// `promote` and `demote`. New members are made, started and caught up; then the votes move; members whose
// address changed are restarted, one at a time and never below a quorum; daemons here that left are stopped.
// The same command finishes what was interrupted.
#pragma once

#include "cli/files/directories.h"
#include "cli/framework/flags.h"
#include "cli/membership/member_edit.h"
#include "cli/membership/membership.h"

namespace raftd::cli {

struct ChangeOptions {
    ConfirmOptions confirm;
    bool show_plan = false;    // show the plan first, and refuse what it finds impossible
    bool is_own_file = false;  // the wish stands in the cluster's own cluster.toml
    bool creates_dir = false;  // a folder, certainly: fails at once where none can be signed for
    std::string make_folder;   // for members of another machine: make their folder in there if nobody answers
};

/// The cluster and its folder, locked: two calls at once would choose the same id, ports and folder.
struct LockedCluster {
    LocatedCluster cluster;
    std::optional<ClusterDirLock> lock;
};
Result<LockedCluster> begin_change(const Context& context);

/// `list`: the members that `edit` was worked out from. Prints how it went and returns the command's exit
/// code.
ExitCode run_change(const Context& context, LockedCluster& locked, const pb::MemberList& list,
                    MemberEdit edit, const ChangeOptions& options);

/// The same edit on the members' present list, for commands that name members.
using EditFactory =
    std::function<Result<MemberEdit>(const LocatedCluster& cluster, const pb::MemberList& list)>;
ExitCode run_change(const Context& context, const EditFactory& make_edit, const ChangeOptions& options);

}  // namespace raftd::cli
