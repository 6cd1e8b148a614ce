// Converts between raftd's positions and topic names and Kafka's offsets and partitions. Positions start at 1 and
// offsets at 0, so the position 0, which means none, corresponds to the offset -1. The partition of kAllTopic is the
// entire log. All functions are pure.
#pragma once

#include <charconv>
#include <string>
#include <utility>

#include "base/topic.h"

namespace raftd {

/// Kafka's value for an offset that is unknown or not set.
inline constexpr int64_t kNoOffset = -1;

/// Returns the offset of the record at `position`, or kNoOffset if the position is 0.
constexpr int64_t to_offset(Position position) { return static_cast<int64_t>(raw(position) - 1); }
/// Returns the position of the record at `offset`, or 0 if the offset is negative.
constexpr Position to_position(int64_t offset) {
    return offset < 0 ? Position{} : Position{static_cast<uint64_t>(offset) + 1};
}

/// The name of a Kafka topic and the index of one of its partitions.
using PartitionId = std::pair<std::string, int32_t>;

/// Returns the partition that `topic` stores, which is the inverse of partition_name(). A topic whose name does not end
/// in a valid index is partition 0 under its own name. Does not check whether Kafka allows the resulting name.
inline PartitionId partition_of(std::string_view topic) {
    const std::string_view base = base_name_of(topic);
    uint64_t index = kTopicsPerCommandMax;
    if (base != topic) std::from_chars(topic.data() + base.size() + 1, topic.data() + topic.size(), index);
    return index < kTopicsPerCommandMax ? PartitionId(base, static_cast<int32_t>(index)) : PartitionId(topic, 0);
}

}  // namespace raftd
