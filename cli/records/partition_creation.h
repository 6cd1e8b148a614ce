// Implements `raftctl topic create --partitions`, which creates new topics with all their partitions, and adds the
// missing partitions to existing ones. New topics take one request for up to 1,024 partitions, and need no question.
//
// The functions block, with the timeout and the errors of Client::topic() for each request. Read next:
// cli/commands/topic.cpp.
#pragma once

#include <cstdint>
#include <functional>
#include <span>
#include <string>
#include <vector>

#include "raftd/client.h"

namespace raftd::cli {

/// Returns what giving each of `names` `count` partitions would do to existing topics, as the loss for confirm().
Result<std::string> preview_partition_creation(Client& client, std::span<const std::string> names, uint32_t count);

/// Gives each of `names` `count` partitions until one fails, and returns all partitions. An error names the topics that
/// were changed. Before it changes an existing topic, passes the preview to `ask` once, and stops if that fails.
Result<std::vector<TopicInfo>> create_with_partitions(Client& client, std::span<const std::string> names,
                                                      uint32_t count,
                                                      const std::function<Result<void>(const std::string&)>& ask);

}  // namespace raftd::cli
