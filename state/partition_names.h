// The rules for new topics whose names could be mistaken for partitions (docs/guides/topics.md#partitions). Rules,
// grants, settings and the pattern `NAME@*` cover every `NAME:k`, whether or not that topic is a partition of NAME.
// Performs no I/O.
#pragma once

#include <set>
#include <string_view>

#include "base/result.h"
#include "state/topic_retention.h"
#include "state/topic_table.h"

namespace raftd::state {

/// The feature level from which creations must pass check_no_false_partitions().
inline constexpr uint32_t kFalsePartitionsLevel = 6;

/// Fails if the partition after `name` exists. It would join a new topic with its old records and settings.
Result<void> check_no_next_partition(const TopicTable& topics, std::string_view name);

/// Fails with `bad_input` if adding `names` would put a topic `NAME:k` that is no partition next to a topic NAME, or
/// under a rule for NAME. Visits the existing topics that start with one of `names` and a colon.
Result<void> check_no_false_partitions(const TopicTable& topics, const TopicRetention& retention,
                                       const std::set<std::string_view>& names);

}  // namespace raftd::state
