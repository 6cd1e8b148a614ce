// A member that is to join: an id, addresses, a data directory, and a daemon that answers. Everything here
// happens before the cluster is changed, and a call that was interrupted is continued by the next one.
#pragma once

#include <filesystem>

#include "cli/local/local_member.h"
#include "cli/membership/member_edit.h"
#include "cli/membership/membership.h"

namespace raftd::cli {

/// Fills in what new members leave out: an id that no member had or is about to have, a gateway, and, for one
/// of this machine, free ports. True if an earlier call has made a folder for one of them here, which is used
/// again. Errors: bad_input, conflict.
Result<bool> fill_member_defaults(const LocatedCluster& cluster, const pb::MemberList& list,
                                  MemberEdit& edit);

/// A member without a certificate could never join, so its folder is made on the machine that signs them.
/// Errors: conflict (that is another one).
Result<void> check_can_sign(const LocatedCluster& cluster);

/// Of this machine (`data` is set): its folder is made if need be, with a certificate if the cluster has
/// them, and its daemon runs. `data` may change: what a former member left stays. Errors: conflict, io, and
/// those of the leader.
Result<void> create_local_member(const Context& context, const LocatedCluster& cluster,
                                 const pb::MemberList& list, conf::MemberSpec& member);

/// A folder for another machine: `folder`/NAME and `folder`/cluster.toml, to be moved there.
Result<void> create_remote_member_dir(const Context& context, const LocatedCluster& cluster,
                                      const pb::MemberList& list, const conf::MemberSpec& member,
                                      const std::filesystem::path& dir);

/// Asks the member's client listener who it is, for up to `patience`. Errors: unreachable, conflict (somebody
/// else).
Result<NodeId> probe_identity(const conf::MemberSpec& member, const LocatedCluster& cluster,
                              Duration timeout);

/// Ends daemons that an earlier call started for this name and that cluster.toml doesn't lead to: `stop`
/// wouldn't find them.
void stop_unlisted_daemons(const Context& context, const LocatedCluster& cluster, const std::string& name);

}  // namespace raftd::cli
