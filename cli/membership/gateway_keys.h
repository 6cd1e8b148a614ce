// Revokes the keys of the gateways of removed members, as far as this machine has their certificates.
//
// The members themselves revoke the key with which such a gateway has last registered (state/gateway_registry.h). They
// do not know the key of a gateway that has not run since it got that key, or since the feature level was raised to 6.
// All calls block. Read next: cli/cluster/token_table.h.
#pragma once

#include <map>

#include "cli/cluster/query.h"
#include "cli/membership/member_edit.h"

namespace raftd::cli {

/// The names of members by the Principal::key_id of their gateways.
using GatewayKeys = std::map<uint64_t, std::string>;

/// Returns the keys in this machine's certificates for the gateways of the members that `edit` removes from `list`.
GatewayKeys find_leaving_gateway_keys(const LocatedCluster& cluster, const pb::MemberList& list,
                                      const MemberEdit& edit);

/// Revokes `keys` after `edit` has been carried out, except for those that the gateways of its local members use.
/// Fails like change_tokens().
Result<void> revoke_gateway_keys(const Context& context, const LocatedCluster& cluster, const MemberEdit& edit,
                                 GatewayKeys keys);

}  // namespace raftd::cli
