// Translates between Kafka's topic settings, which it calls configs, and the settings, rules and policy of the cluster.
//
// Four of Kafka's settings are stored with a topic (docs/decisions/0048-compaction.md). Two more are checked against
// what the cluster does, and the others have no effect. Performs no I/O.
#pragma once

#include "gateway/kafka/admin_messages.h"
#include "proto/control.pb.h"

namespace raftd::gateway::kafka {

/// What decides which records of a Kafka topic are kept, apart from the log's policy.
struct TopicConfig {
    pb::TopicSettings own = {};       // the settings of partition 0; a field is 0 unless it is set
    uint64_t rule_age_ms = 0;         // the least among the partitions: 0 without a rule, UINT64_MAX for forever
    uint64_t rule_tombstone_ms = 0;   // 0 unless the rule of partition 0 compacts
    bool has_mixed_settings = false;  // some partition has other settings than partition 0

    /// Returns the configuration of a topic that has only the partition `first`.
    static TopicConfig of(const pb::TopicInfo& first);
    /// Takes a further partition into account.
    void add_partition(const pb::TopicInfo& partition);
    /// Returns the effective value of cleanup.policy, which is never UNSET.
    pb::TopicSettings::Cleanup cleanup() const;
    /// Returns true if the fields that are present in `change` already have these values in all partitions.
    bool contains(const pb::TopicSettings& change) const;
};

/// Adds to `change` the fields that carry out `edits` on a topic with `config`. Edits apply in order, after those that
/// are already in `change`. `log` is the log's policy. Returns the first failure, after which `change` must not be
/// used.
Failure apply_edits(const std::vector<ConfigEdit>& edits, TopicConfig config, const pb::RetentionInfo& log,
                    pb::TopicSettings& change);

/// Returns the settings about retention and compaction of a topic with `config`, in a log with the policy `log`.
std::vector<ConfigEntry> describe_retention(const TopicConfig& config, const pb::RetentionInfo& log);

}  // namespace raftd::gateway::kafka
