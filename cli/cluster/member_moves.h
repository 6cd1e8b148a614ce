// Members at new addresses. Each is first restarted there, and only then is the cluster told: so no client is
// ever sent to an address where nobody listens.
#pragma once

#include "cli/cluster/local.h"
#include "cli/cluster/member_edit.h"
#include "cli/cluster/membership.h"

namespace raftd::cli {

/// A member of this machine could start at these addresses. Errors: bad_input (not loopback, and no
/// certificate), conflict (in use, or another machine's).
Result<void> check_addresses(const LocatedCluster& found, const pb::MemberList& list,
                             const conf::MemberSpec& member);

/// Whether `member` listens at its new addresses by now.
bool listens_there(const LocatedCluster& found, const conf::MemberSpec& member);

/// Restarts a member of this machine at its new addresses, unless appends would stop meanwhile. In that case
/// it returns false if `last` is false, and otherwise an `unavailable` error that names the cause. If `last`
/// is true, a healthy cluster of one or two voters may pause. Also returns the errors of stopping and
/// starting.
Result<bool> restart_there(const Context& context, const LocatedCluster& found, const pb::MemberList& list,
                           const conf::MemberSpec& member, bool last);

/// The member's folder is on this machine.
std::optional<LocalMember> local_member(const LocatedCluster& found, const std::string& name);

}  // namespace raftd::cli
