// Provisions a new member with an ID, addresses, a data directory and a running daemon. These steps precede
// the membership change, and a repeated command resumes them after an interruption.
#pragma once

#include <filesystem>

#include "cli/local/local_member.h"
#include "cli/membership/member_edit.h"
#include "cli/membership/membership.h"

namespace raftd::cli {

/// Fills in the missing fields of the new members in `edit`: an unused ID, a gateway address and, for a local
/// member, free ports. Returns true if an earlier run already created a local directory for one of the
/// members; that directory is reused. Errors: bad_input, conflict.
Result<bool> fill_member_defaults(const LocatedCluster& cluster, const pb::MemberList& list, MemberEdit& edit);

/// Returns a `conflict` error if the cluster's certificate authority is on another machine. A new member
/// cannot join without a certificate, so its directory must be created on that machine.
Result<void> check_can_sign(const LocatedCluster& cluster);

/// Creates the directory of a new local member if necessary, and issues its certificate if the cluster uses TLS.
/// `member.data` must be set, and changes if that directory is in use; see place_member(). Errors: conflict, io and the
/// errors of query_leader().
Result<LocalMember> create_local_member(const Context& context, const LocatedCluster& cluster,
                                        const pb::MemberList& list, conf::MemberSpec& member);
/// Starts the daemon in `local`, which create_local_member() has returned, at the addresses of `member`. Does nothing
/// if the member is running and has joined.
Result<void> start_local_member(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                                const conf::MemberSpec& member, LocalMember local);

/// Creates `dir`/NAME and `dir`/cluster.toml for a new member on another machine, for the user to move there.
/// Reuses the result of an earlier run for the same member. Returns a `conflict` error if `dir` belongs to
/// another cluster or member.
Result<void> create_remote_member_dir(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                                      const conf::MemberSpec& member, const std::filesystem::path& dir);

/// Returns the member ID of the daemon at `member.client`, retrying for up to `timeout`. Errors: unreachable,
/// conflict (the daemon has a different name), failed (interrupted).
Result<NodeId> probe_identity(const conf::MemberSpec& member, const LocatedCluster& cluster, Duration timeout);

/// Stops the local daemons called `name` that run in a directory other than the one in cluster.toml. An
/// unfinished replacement leaves such daemons behind, and `raftctl stop` would not find them. Does nothing if
/// cluster.toml does not list `name`, and ignores errors.
void stop_unlisted_daemons(const Context& context, const LocatedCluster& cluster, const std::string& name);

/// Marks the former directories of the name of `member` with kSupersededFile, because a generated cluster.toml may keep
/// naming one of them. Does nothing unless `member.data` is the member's directory. Ignores errors, because the disk
/// may be the reason for the replacement.
void mark_former_dirs(const LocatedCluster& cluster, const conf::MemberSpec& member);

}  // namespace raftd::cli
