#include "snapshot/datadir/cluster_config.h"

#include <algorithm>

namespace raftd::snapshot {

ClusterConfig genesis_config(const Genesis& genesis) {
    ClusterConfig config{genesis.at.index, genesis_membership(genesis), {}};
    for (const auto& member : genesis.members) config.infos.emplace(member.id, member);
    return config;
}

ClusterConfig to_cluster_config(const SnapshotConfig& config) {
    ClusterConfig result{config.index, config.membership, {}};
    for (const MemberInfo& info : config.infos) result.infos.emplace(info.id, info);
    return result;
}

ClusterConfig cluster_config_at(const CurrentManifest& current, Index base) {
    ClusterConfig result = genesis_config(current.genesis);
    result.index = std::min(result.index, base);  // a new member of a restored cluster starts at index 0
    if (!current.snapshot) return result;

    bool has_match = false;
    for (const SnapshotConfig& config : current.snapshot->configs) {
        if (has_match && config.index > base) break;
        has_match = true;
        result = to_cluster_config(config);
        result.index = std::min(config.index, base);
    }
    return result;
}

}  // namespace raftd::snapshot
