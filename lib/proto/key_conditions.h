// The key conditions of an append frame (docs/reference/protocol.md#append). They follow the AppendRequest inside the
// fixed part, so the frame's checksum covers them, and they are not logged. All functions are pure.
//
// The encoding is a u32 count, and then for each condition a u64 topic ID, a u64 version, a u32 length and the key.
#pragma once

#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/entry.h"

namespace raftd::proto {

/// Limits the encoded key conditions of one append, so that they fit into kFrameSlackBytes. Their number counts toward
/// kAtomicConditionsMax.
inline constexpr size_t kKeyConditionsBytesMax = 60u << 10;

/// Requires that a key has a certain version before the append.
struct KeyCondition {
    TopicId topic{};  // never kNoTopic; need not be a topic that the append writes
    Lsn version{};    // the LSN of the key's newest record, or 0 if the key must have no value
    std::string key{};

    bool operator==(const KeyCondition&) const = default;
};

/// Returns the bytes that follow an AppendRequest with kAppendKeyConditions. Their size does not depend on the topics.
std::vector<std::byte> encode_key_conditions(std::span<const KeyCondition> conditions);

/// Decodes `bytes`, which is the fixed part after the AppendRequest, and ignores unknown fields at its end. Returns
/// std::nullopt if the bytes are truncated or have no condition. The caller checks the topics and the limits, so that a
/// refusal can name the condition.
std::optional<std::vector<KeyCondition>> decode_key_conditions(ByteView bytes);

}  // namespace raftd::proto
