// The rules for new topics whose names could be mistaken for partitions (docs/guides/topics.md#partitions). Rules,
// grants, settings and the pattern `NAME@*` cover every `NAME:k`, whether or not that topic is a partition of NAME.
// Performs no I/O.
#pragma once

#include <set>
#include <string_view>

#include "base/result.h"
#include "state/topic_retention.h"
#include "state/topic_table.h"

namespace raftd::pb {
class CreateTopics;
}

namespace raftd::state {

/// The feature level from which creations must pass check_no_false_partitions().
inline constexpr uint32_t kFalsePartitionsLevel = 6;
/// The feature level from which a new name `NAME:k` is always a partition. Older topics keep such names.
inline constexpr uint32_t kPartitionNamesLevel = 7;

/// Fails with `bad_input` if `params`, whose new topics are `names`, would add a name `NAME:k` without being a complete
/// request for the partitions of NAME, or would give a new topic an existing partition without being such a request.
Result<void> check_partitions_requested(const TopicTable& topics, const pb::CreateTopics& params,
                                        const std::set<std::string_view>& names);

/// Fails if the partition after `name` exists. It would join a new topic with its old records and settings.
Result<void> check_no_next_partition(const TopicTable& topics, std::string_view name);

/// Fails with `bad_input` if adding `names` would put a topic `NAME:k` that is no partition next to a topic NAME, or
/// under a rule for NAME. Visits the existing topics that start with one of `names` and a colon.
Result<void> check_no_false_partitions(const TopicTable& topics, const TopicRetention& retention,
                                       const std::set<std::string_view>& names);

/// Fails with `conflict` if `pattern` is an exact name without a rule, and a rule for it would apply to a topic
/// `NAME:k` that is no partition of NAME. Visits the topics that start with NAME and a colon.
Result<void> check_rule_spares_other_topics(const TopicTable& topics, const TopicRetention& retention,
                                            const Pattern& pattern);

}  // namespace raftd::state
