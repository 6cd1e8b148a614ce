// Converts between positions and Kafka offsets. Positions start at 1 and offsets at 0, so the position 0, which means
// none, corresponds to the offset -1. The partition of kAllTopic is the entire log.
#pragma once

#include "raftd/types.h"

namespace raftd::gateway::kafka {

/// Kafka's value for an offset that is unknown or not set.
inline constexpr int64_t kNoOffset = -1;

/// Returns the offset of the record at `position`, or kNoOffset if the position is 0.
constexpr int64_t to_offset(Position position) { return static_cast<int64_t>(raw(position) - 1); }
/// Returns the position of the record at `offset`, or 0 if the offset is negative.
constexpr Position to_position(int64_t offset) {
    return offset < 0 ? Position{} : Position{static_cast<uint64_t>(offset) + 1};
}

}  // namespace raftd::gateway::kafka
