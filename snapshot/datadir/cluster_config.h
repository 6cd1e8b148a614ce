// A configuration as its entry in the log carries it: the core's part, and names, addresses and incarnations
// beside it. Pure. Byte diagram of the body: docs/formats.md.
#pragma once

#include <map>
#include <optional>
#include <vector>

#include "base/bytes.h"
#include "base/configuration.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::snapshot {

/// A member as the configuration names it. Its (id, incarnation) never changes; the rest may.
using MemberInfo = GenesisMember;
using MemberInfos = std::map<NodeId, MemberInfo>;

struct ClusterConfig {
    Index index{};  // of its entry; 0: the genesis
    Configuration membership;
    MemberInfos infos;  // of exactly the members of `membership`, both halves
};

std::vector<std::byte> encode_cluster_config(const Configuration& membership, const MemberInfos& infos);
/// Nothing when it is incomplete, breaks a bound, or lacks a member's info. The index is the entry's.
std::optional<ClusterConfig> decode_cluster_config(Index index, ByteView body);
ClusterConfig genesis_config(const Genesis& genesis);
/// In force where the log begins: the newest at or below `base` that a start knows of.
ClusterConfig cluster_config_at(const CurrentManifest& current, Index base);
ClusterConfig to_cluster_config(const SnapshotConfig& config);
/// Role and priority are in the core's part; the info repeats them for code that shows members.
void copy_roles(const std::vector<Member>& members, MemberInfos& infos);
/// Whether exactly the members of both halves have an info.
bool has_matching_infos(const Configuration& membership, const MemberInfos& infos);

}  // namespace raftd::snapshot
