// Encodes and decodes the body of a configuration entry, which holds the Raft membership and each member's
// name, addresses and incarnation. Performs no I/O. See docs/internals/formats.md for the byte layout.
#pragma once

#include <map>
#include <optional>
#include <vector>

#include "base/bytes.h"
#include "raftd/configuration.h"
#include "snapshot/datadir/data_dir.h"

namespace raftd::snapshot {

/// A member's details in a configuration. The ID and incarnation never change, but the other fields may.
using MemberInfo = GenesisMember;
using MemberInfos = std::map<NodeId, MemberInfo>;

/// A Raft membership together with the details of its members.
struct ClusterConfig {
    Index index{};  // index of the configuration entry; 0 for the genesis of a new cluster
    Configuration membership;
    MemberInfos infos;  // exactly the members of `membership`, including both sets of a joint configuration
};

/// Returns the body of the configuration entry for `membership` and `infos`.
std::vector<std::byte> encode_cluster_config(const Configuration& membership, const MemberInfos& infos);
/// Decodes the body of the configuration entry at `index`. Returns std::nullopt if the body is truncated,
/// exceeds a limit or lacks a member's details.
std::optional<ClusterConfig> decode_cluster_config(Index index, ByteView body);
/// Returns the initial configuration that `genesis` defines.
ClusterConfig genesis_config(const Genesis& genesis);
/// Returns the configuration in effect at log index `base`: the newest one in `current` at or below `base`,
/// or the oldest available one if all are later. The returned index is at most `base`.
ClusterConfig cluster_config_at(const CurrentManifest& current, Index base);
ClusterConfig to_cluster_config(const SnapshotConfig& config);
/// Copies each member's role and priority from `members` to `infos`, for code that displays members.
void copy_roles(const std::vector<Member>& members, MemberInfos& infos);
/// Returns true if `infos` describes exactly the members of `membership`, including both sets of a joint
/// configuration.
bool has_matching_infos(const Configuration& membership, const MemberInfos& infos);

}  // namespace raftd::snapshot
