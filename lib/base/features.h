// The cluster's feature level, which determines what the log may contain. The level is replicated state and
// is raised by a command. A leader uses a new level only after applying that command. A member stops before
// it applies an unknown entry or an unsupported level, because its state would otherwise diverge (H17).
#pragma once

#include <cstdint>

namespace raftd {

// Level 1: version 0.1.0.
// Level 2: topics and record metadata, which clients of version 0.1.0 cannot read. Once a trim passes a cursor whose
//          hold exceeded its limit, that hold is released permanently. Kafka producers and committed offsets.
// Level 3: the changes below. docs/internals/formats.md has the details.

/// From this level on, the state stores the ChangeId of the last change of each cursor and of the policy.
inline constexpr uint32_t kChangeIdFeatureLevel = 3;
/// From this level on, close marks are merged, and size limits also apply to entries other than records
/// (docs/decisions/0034-size-limits.md).
inline constexpr uint32_t kLogSizeFeatureLevel = 3;
/// From this level on, the state has the gateways, their tokens and their consumer groups
/// (docs/decisions/0039-gateways-agree-through-raft.md).
inline constexpr uint32_t kGatewayFeatureLevel = 3;
/// From this level on, properties of a producer replace the rules that depended on its name
/// (docs/decisions/0041-producer-properties.md).
inline constexpr uint32_t kProducerPropertiesFeatureLevel = 3;
/// From this level on, the state has retention rules, kept files, the details of topics, cursors of patterns and the
/// progress of erasure (docs/decisions/0046-kept-files.md).
inline constexpr uint32_t kTopicRetentionFeatureLevel = 3;
/// From this level on, a producer can have an owner, which limited clients need (docs/decisions/0047-grants.md).
inline constexpr uint32_t kGrantsFeatureLevel = 3;
/// From this level on, the offsets of Kafka groups have their own limit and can have metadata.
inline constexpr uint32_t kCommittedOffsetsFeatureLevel = 3;
/// From this level on, the name of a topic may start with `__`.
inline constexpr uint32_t kUnderscoreNamesFeatureLevel = 3;
/// From this level on, the default of the setting raft.batch_bytes_max is 4 MiB instead of 1 MiB.
inline constexpr uint32_t kLargeBatchesFeatureLevel = 3;
/// From this level on, the topic index of a new archive has the greatest record time of each row.
inline constexpr uint32_t kRecordTimesFeatureLevel = 3;

/// Returns the highest feature level that this build supports. Tests simulate other versions by compiling
/// features.cpp with a different RAFTD_FEATURE_LEVEL.
uint32_t feature_level_max();

}  // namespace raftd
