// Moves members to new addresses. A member is restarted at its new addresses before the membership changes,
// so that clients are never redirected to an address that is not in use yet.
#pragma once

#include "cli/local/local_member.h"
#include "cli/membership/member_edit.h"
#include "cli/membership/membership.h"

namespace raftd::cli {

/// Checks that the local ones of `members` could listen on their new or changed addresses, all at the same time.
/// Errors: bad_input (a non-loopback address without a certificate), conflict (an address is in use, is needed twice,
/// cannot be resolved or belongs to another machine).
Result<void> check_new_addresses(const LocatedCluster& cluster, const pb::MemberList& list,
                                 const std::vector<conf::MemberSpec>& members);

/// Returns true if the member's daemon responds and reports the peer and client addresses given in `member`.
bool is_at_new_address(const LocatedCluster& cluster, const conf::MemberSpec& member);

/// Restarts a local member at its new addresses and returns true, unless the restart would pause appends. In
/// that case, returns false, or an `unavailable` error that names the cause if `is_last_attempt` is true. On
/// the last attempt, a healthy cluster of one or two voters is allowed to pause. Also returns errors from
/// stopping and starting the member.
Result<bool> restart_at_new_address(const Context& context, const LocatedCluster& cluster, const pb::MemberList& list,
                                    const conf::MemberSpec& member, bool is_last_attempt);

}  // namespace raftd::cli
