// Reads the membership from the leader and drives it to a target configuration, across leader changes. The
// `member` commands are built on these functions.
#pragma once

#include <functional>
#include <string>
#include <vector>

#include "cli/cluster/observe.h"
#include "cli/framework/command.h"
#include "cli/local/discover.h"
#include "cli/membership/member_edit.h"

namespace raftd::cli {

/// Waits until no membership change is in progress, and returns the membership. Returns an `unavailable`
/// error if a change makes no progress for `context.timeout`, and the errors of query_leader().
Result<pb::MemberList> wait_for_stable_members(const Context& context, const LocatedCluster& cluster);

/// Changes the membership to the target that `make_target` computes from the current list, and returns the
/// resulting list. `make_target` is called again after every poll, because another client, or a request whose
/// response was lost, may have changed the list. Returns immediately if the target has already been reached.
/// A promotion is complete when the learner has become a voter.
///
/// Returns any error from `make_target` or the leader, or `unavailable` after `context.timeout` without
/// progress.
Result<pb::MemberList> change_members(const Context& context, const LocatedCluster& cluster,
                                      const std::function<Result<TargetMembers>(const pb::MemberList&)>& make_target);
/// The operations that a membership change performs on the cluster. Callers can substitute or wrap them.
struct ClusterAccess {
    std::function<Result<pb::Response>(const pb::Request&)> query;  // sends a request to the leader
    std::function<ClusterView()> observe;                           // queries the status of all members
};
/// Returns a ClusterAccess that reaches `cluster` over the network. Both arguments must outlive the result.
ClusterAccess make_cluster_access(const Context& context, const LocatedCluster& cluster);
/// Changes the membership to the target that `make_target` computes, and returns the resulting list. Behaves
/// like the overload for a LocatedCluster, but reaches the cluster through `access`.
Result<pb::MemberList> change_members(const Context& context, const ClusterAccess& access,
                                      const std::function<Result<TargetMembers>(const pb::MemberList&)>& make_target);
/// Waits until member `id` is caught up and has every entry that was committed when the wait began. `name` is
/// used in messages. Returns an `unavailable` error after `context.timeout` without progress.
Result<void> wait_caught_up(const Context& context, const LocatedCluster& cluster, uint64_t id,
                            const std::string& name);

Json members_to_json(const pb::MemberList& list);
/// Returns one line for each member of `list`.
std::string format_members(const pb::MemberList& list);
/// Returns a line such as "3 members, 3 voters: n1, n2, n3".
std::string format_member_summary(const pb::MemberList& list);
/// Stops the local daemons and gateways of removed members, which cluster.toml no longer lists. A daemon whose ID has
/// not been assigned yet is about to join and keeps running.
Result<void> stop_former_members(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list);
/// Returns a `not_found` error for the unknown member `name`. The hint suggests the closest name in `list`.
Error no_such_member_error(const pb::MemberList& list, const std::string& name);

}  // namespace raftd::cli
