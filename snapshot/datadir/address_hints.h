// Address hints override member addresses with those in cluster.toml. They let a cluster start after ports or
// hosts changed while it was stopped. Hints never affect the membership, IDs or incarnations, and a later
// address change in the replicated configuration takes precedence. Performs no I/O.
#pragma once

#include <string>
#include <vector>

#include "snapshot/datadir/cluster_config.h"

namespace raftd::snapshot {

/// Overrides the addresses that the replicated configuration lists for one member.
struct AddressHint {
    NodeId id{};
    std::string peer, client;          // an empty address overrides nothing
    std::string old_peer, old_client;  // the configured addresses that this hint replaces
    bool operator==(const AddressHint&) const = default;
};
using AddressHints = std::vector<AddressHint>;

/// Returns a hint that replaces the addresses in `info` with `peer` and `client`.
AddressHint make_address_hint(const MemberInfo& info, const std::string& peer, const std::string& client);
/// Applies `hints` to `infos`. An address is replaced only if it still equals the hint's old address.
void apply_address_hints(MemberInfos& infos, const AddressHints& hints);

}  // namespace raftd::snapshot
