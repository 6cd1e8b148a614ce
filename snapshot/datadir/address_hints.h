// Where members are reached, as cluster.toml has it: for a start when a port was taken or machines moved
// while the cluster stood still. Hints only: they don't change who belongs to the cluster, nor ids or
// incarnations, and an address that the configuration changes later wins. Pure.
#pragma once

#include <string>
#include <vector>

#include "snapshot/datadir/cluster_config.h"

namespace raftd::snapshot {

/// Another address for one member, in place of the one that its configuration has.
struct AddressHint {
    NodeId id{};
    std::string peer, client;          // empty: as the configuration says
    std::string old_peer, old_client;  // the configuration's addresses that they replace
    bool operator==(const AddressHint&) const = default;
};
using AddressHints = std::vector<AddressHint>;

/// The hint that leads from what the configuration has to these addresses.
AddressHint make_address_hint(const MemberInfo& info, const std::string& peer, const std::string& client);
/// The addresses of `infos`, replaced by those hints whose `before` is still what the configuration has.
void apply_address_hints(MemberInfos& infos, const AddressHints& hints);

}  // namespace raftd::snapshot
