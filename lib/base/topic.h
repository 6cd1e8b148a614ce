// Topic IDs and names. A topic is a name for a subset of the log's batches (docs/guides/topics.md). Log entries contain
// only the ID. All functions are pure.
#pragma once

#include <string_view>

#include "base/result.h"
#include "raftd/types.h"

namespace raftd {

inline constexpr size_t kTopicNameBytesMax = 255;
inline constexpr uint64_t kTopicsPerCommandMax = 1024;
inline constexpr uint32_t kReplicationFactorMax = 64;
/// How long a topic that only its Kafka settings compact keeps a tombstone by default, as in Kafka. The replicated
/// state uses this value, so changing it requires a feature level.
inline constexpr uint64_t kDefaultTombstoneMs = 86'400'000;

/// Returns the name of the topic that stores `partition` of the Kafka topic `name` (docs/guides/kafka.md).
inline std::string partition_name(std::string_view name, uint64_t partition) {
    return partition == 0 ? std::string(name) : std::string(name) + ":" + std::to_string(partition);
}

/// Returns NAME if `topic` is the partition `NAME:k`, and `topic` otherwise.
inline std::string_view base_name_of(std::string_view topic) {
    const size_t colon = topic.find_last_not_of("0123456789");
    const bool is_partition =
        colon != topic.npos && colon + 1 < topic.size() && topic[colon] == ':' && topic[colon + 1] != '0';
    return is_partition ? topic.substr(0, colon) : topic;
}

/// The prefix of the cursors that store the offsets of Kafka consumer groups.
inline constexpr std::string_view kGroupCursorPrefix = "kafka/";
/// The most metadata that a group can commit with one offset. This is Kafka's default of offset.metadata.max.bytes.
inline constexpr size_t kCommitMetadataBytesMax = 4096;
/// The Kafka topic that stands for the entire log. It and its partitions are the only reserved names.
inline constexpr std::string_view kAllTopic = "__all";
/// The prefix of the producers that represent Kafka clients.
inline constexpr std::string_view kKafkaProducerPrefix = "__kafka/";

/// Returns the ID of topic number `ordinal`, counting from 0, among those that the command at `index` creates.
constexpr TopicId make_topic_id(Index index, uint64_t ordinal) {
    return TopicId{raw(index) * kTopicsPerCommandMax + ordinal};
}
/// Returns the index of the command that created the topic.
constexpr Index creation_index(TopicId topic) { return Index{raw(topic) / kTopicsPerCommandMax}; }

/// Fails with `bad_input` if `name` is not a valid topic name. The message names the violated rule.
Result<void> check_topic_name(std::string_view name);
/// Returns a `not_found` error with Reason::no_topic. The hint suggests the name `closest` unless it is empty.
Error no_topic_error(std::string_view name, std::string_view closest = {});
/// Returns a `not_found` error with Reason::no_topic for a topic that was deleted. `name` is empty if it is unknown.
Error deleted_topic_error(std::string_view name);
/// Returns the `denied` error for a client that may not add `partition` to its existing topic.
Error added_partition_error(std::string_view partition);
/// Returns a `not_found` error with Reason::beyond_end for a position after `last`, the last position of `scope`.
Error beyond_end_error(const Scope& scope, Position last);

}  // namespace raftd
