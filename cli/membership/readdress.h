// Members at new addresses. Each is first restarted there, and only then is the cluster told: so no client is
// ever sent to an address where nobody listens.
#pragma once

#include "cli/local/local_member.h"
#include "cli/membership/member_edit.h"
#include "cli/membership/membership.h"

namespace raftd::cli {

/// A member of this machine could start at these addresses. Errors: bad_input (not loopback, and no
/// certificate), conflict (in use, or another machine's).
Result<void> check_new_addresses(const LocatedCluster& cluster, const pb::MemberList& list,
                                 const conf::MemberSpec& member);

/// Whether `member` listens at its new addresses by now.
bool is_at_new_address(const LocatedCluster& cluster, const conf::MemberSpec& member);

/// Restarts a member of this machine at its new addresses, unless appends would stop meanwhile. In that case
/// it returns false if `last` is false, and otherwise an `unavailable` error that names the cause. If `last`
/// is true, a healthy cluster of one or two voters may pause. Also returns the errors of stopping and
/// starting.
Result<bool> restart_at_new_address(const Context& context, const LocatedCluster& cluster,
                                    const pb::MemberList& list, const conf::MemberSpec& member,
                                    bool is_last_attempt);

}  // namespace raftd::cli
