// Partitioned topics, as Kafka clients and raftctl see them. The partitions of `t` are the topics t, t:1, t:2 and so
// on, up to the first name that does not exist (docs/guides/topics.md). The functions that take a Client or a Leader
// block for at most its timeout per request. The others are pure.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "raftd/client.h"

namespace raftd::pb {
class Request;
}

namespace raftd::client {

class Leader;
struct EncodedBatch;
struct LeaderResponse;

/// Returns NAME if `text` is `NAME@*`, and otherwise std::nullopt.
inline std::optional<std::string> name_of_all_partitions(std::string_view text) {
    if (!text.ends_with("@*")) return std::nullopt;
    return std::string(text.substr(0, text.size() - 2));
}

/// Fails with `bad_input` unless the topic `name` can have partitions, which requires that Kafka allows the name.
Result<void> check_partitioned_name(std::string_view name);

/// Adds the first `count` partitions of `topic` to a request that creates topics, and makes it a request for
/// partitions. No other request can create a name that ends in `:NUMBER`.
void add_partition_names(pb::Request& request, std::string_view topic, uint64_t count);

/// Creates the missing ones among the first `count` partitions of `name`, and returns the response that describes them
/// all. Has the errors of Client::create_partitions().
Result<LeaderResponse> request_partitions(Leader& leader, const std::string& name, uint64_t count);

/// Returns each topic that `names` select once. `NAME@*` selects the partitions up to the first missing one. Fails
/// with the errors of Client::topic(), also if partition 0 is missing, and for the bare name of a partitioned topic.
Result<std::vector<TopicInfo>> select_topics(Client& client, const std::vector<std::string>& names);

/// Deletes `topics`, which an earlier lookup has found for `names`, with one command. Then deletes the partitions that
/// each `NAME@*` has gained since, unless NAME exists again. Returns all of them as delete_topics() does. Any failure
/// after the first command has the code `unknown`.
Result<std::vector<TopicInfo>> delete_selected_topics(Leader& leader, const std::vector<std::string>& names,
                                                      std::vector<TopicInfo> topics);

/// Fails if `batch` has a key for the bare name of a partitioned topic. A session checks this by itself unless the
/// batch already has the IDs of its topics.
Result<void> check_keyed_topics(Client& client, const EncodedBatch& batch);

/// Returns the partitions of topics[index] that are in `topics`, starting with that topic itself. Requires that
/// `topics` is sorted by name.
std::vector<TopicInfo> collect_partitions(const std::vector<TopicInfo>& topics, size_t index);

}  // namespace raftd::client
