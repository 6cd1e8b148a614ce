// The cluster's members as its leader has them, and the one way to change them: from the present list to the
// members wanted, across leader changes, until the change is settled. The `member ...` commands are built on
// this.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "cli/cluster/observe.h"
#include "cli/framework/command.h"
#include "cli/local/discover.h"
#include "cli/membership/member_edit.h"

namespace raftd::cli {

/// Once no change is under way. Returns the errors of query_leader().
Result<pb::MemberList> wait_for_stable_members(const Context& context, const LocatedCluster& cluster);

/// Changes the members to what `target_of` makes of the present list. `target_of` is called again if the list
/// has changed meanwhile (by another client, or by our request whose answer was lost); an empty change is
/// done at once. A promotion is done once the learner votes. Errors: what `target_of` or the leader says;
/// unavailable after a time-out without progress.
Result<pb::MemberList> change_members(
    const Context& context, const LocatedCluster& cluster,
    const std::function<Result<TargetMembers>(const pb::MemberList&)>& make_target);
/// What a change asks of the cluster: the leader's answer, as ask_leader(), and a look at all members.
struct ClusterAccess {
    std::function<Result<pb::Response>(const pb::Request&)> query;
    std::function<ClusterView()> observe;
};
/// Of this one; both arguments must outlive it.
ClusterAccess make_cluster_access(const Context& context, const LocatedCluster& cluster);
/// The same over any cluster.
Result<pb::MemberList> change_members(
    const Context& context, const ClusterAccess& access,
    const std::function<Result<TargetMembers>(const pb::MemberList&)>& make_target);
/// Waits until the member holds all that was committed when this began, and is fit to vote. Errors:
/// unavailable.
Result<void> wait_caught_up(const Context& context, const LocatedCluster& cluster, uint64_t id,
                            const std::string& name);

/// The list on standard output, as text or one document.
void print_members(const Context& context, const pb::MemberList& list);
/// How a command that changed the members ends: one line, and the list for programs if it `prints`. Daemons
/// here that are no members any more are stopped.
ExitCode finish_change(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                       bool print_list);
/// fail(), or 130 after Ctrl-C.
ExitCode fail_change(const Context& context, const Error& failure);
Error no_such_member_error(const pb::MemberList& list, const std::string& name);

}  // namespace raftd::cli
