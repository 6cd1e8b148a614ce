#include "snapshot/datadir/address_hints.h"

namespace raftd::snapshot {

AddressHint make_address_hint(const MemberInfo& info, const std::string& peer, const std::string& client) {
    return {info.id, peer == info.peer ? "" : peer, client == info.client ? "" : client, info.peer, info.client};
}

void apply_address_hints(MemberInfos& infos, const AddressHints& hints) {
    for (const AddressHint& hint : hints) {
        auto it = infos.find(hint.id);
        if (it == infos.end()) continue;
        MemberInfo& info = it->second;
        if (!hint.peer.empty() && info.peer == hint.old_peer) info.peer = hint.peer;
        if (!hint.client.empty() && info.client == hint.old_client) info.client = hint.client;
    }
}

}  // namespace raftd::snapshot
