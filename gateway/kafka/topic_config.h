// Kafka's topic settings, which it calls configs. One table decides how each is validated, stored, enforced and
// described (docs/internals/design.md#kafka).
//
// The members enforce the settings about retention and compaction, which are fields of pb::TopicSettings. They store
// the others as text, and the gateway enforces those. Performs no I/O.
#pragma once

#include <span>

#include "gateway/kafka/admin_messages.h"
#include "gateway/kafka/compression.h"
#include "gateway/kafka/record_batch.h"
#include "proto/control.pb.h"

namespace raftd::gateway::kafka {

/// The settings of a partition that Produce and Fetch enforce. Cheap to copy.
class TopicConfig {
public:
    TopicConfig() = default;
    /// `partition` must have been requested by name, because other descriptions lack the texts of the settings.
    explicit TopicConfig(const pb::TopicInfo& partition);
    /// Returns the configuration of another partition of the same topic.
    TopicConfig for_partition(const pb::TopicInfo& partition) const;

    bool is_compacted() const { return is_compacted_; }
    /// Returns the codec of fetched batches. A topic cannot choose the level.
    Compression compression() const { return compression_; }
    /// Returns the failure for a batch that the settings do not allow, if it arrived at the Unix time `now_ms`.
    Failure check(const BatchSummary& batch, int64_t now_ms) const;

private:
    friend struct SettingTable;

    int64_t before_ms_max_ = INT64_MAX, after_ms_max_ = INT64_MAX;
    int32_t batch_bytes_max_ = INT32_MAX, decompressed_bytes_max_ = INT32_MAX;
    bool is_compacted_ = false;
    Compression compression_ = Compression::none;
};

/// What the cluster stores about the configuration of a Kafka topic.
struct StoredConfig {
    pb::TopicSettings own = {};       // the settings of partition 0; a field is 0 unless it is set
    pb::TopicPolicy policy = {};      // in force for partition 0
    uint32_t replication_factor = 0;  // 0 if none is stored
    bool has_mixed_settings = false;  // some partition has other settings about retention than partition 0

    /// Returns the configuration of a topic that has only the partition `first`.
    static StoredConfig of(const pb::TopicInfo& first);
    /// Takes a further partition into account.
    void add_partition(const pb::TopicInfo& partition);
    /// Returns the value of cleanup.policy that is in force, which is never UNSET.
    pb::TopicSettings::Cleanup cleanup() const;
    /// Returns true if `change` would change nothing in any partition.
    bool contains(const pb::TopicSettings& change) const;
};

/// The properties of the cluster on which defaults and limits depend.
struct ClusterFacts {
    pb::RetentionInfo log = {};  // has the default policy
    uint64_t batch_bytes_max = 0;
    uint32_t voter_count = 1;
};

/// A row of the table of settings.
struct Setting {
    enum class Treatment : uint8_t {
        enforced,  // has Kafka's meaning
        stored,    // reads back as set; no client can observe its effect, or our guarantees exceed it
        refused,   // only the default is accepted
        reported,  // like `refused`, but not one of Kafka's settings, and read-only
    };
    /// A field of pb::TopicSettings.
    struct Field {
        uint64_t (*get)(const pb::TopicSettings&);
        void (*set)(pb::TopicSettings&, uint64_t);
        uint64_t zero = 1;  // stands for the value 0, because a field that is 0 is not set
    };

    std::string_view name;
    Treatment treatment;
    ConfigType type;
    std::string_view default_value = {};  // unless there is `in_force`
    int64_t min = 0;                      // of an integer, whose maximum follows from its type
    std::string_view choices = {};        // the valid values or items, separated by commas; empty for any
    std::string_view broker_name = {};    // of the broker's setting that has the default, if that is reported
    /// Returns the value that applies apart from a stored text, encoded like a Field, or std::nullopt if no value
    /// would be true.
    std::optional<uint64_t> (*in_force)(const StoredConfig&, const ClusterFacts&) = nullptr;
    uint64_t (*ceiling)(const ClusterFacts&) = nullptr;  // higher values are refused
    std::string_view reason = {};                        // why a valid value is refused
    const Field* field = nullptr;                        // set if the members enforce the setting
    void (*enforce)(TopicConfig&, std::string_view value) = nullptr;
};

/// Returns the table of settings.
std::span<const Setting> all_settings();

/// Whether a request keeps the settings that it does not name.
enum class Unnamed : uint8_t { kept, removed };

/// Returns true if `edits` set so many settings that they may be the output of DescribeConfigs.
bool may_be_description(const std::vector<ConfigEdit>& edits);
/// Fills the empty `change` with what carries out `edits` on a topic with `config`. Edits that set all writable
/// settings of the topic's description store only what differs from it, so that the topic keeps following its rule or
/// the default. Refuses two edits of one setting. Returns the first failure, after which `change` must not be used.
Failure plan_edits(std::vector<ConfigEdit> edits, Unnamed unnamed, const StoredConfig& config,
                   const ClusterFacts& cluster, pb::TopicSettings& change);

/// Returns the settings that are in force for a topic with `config`. A value has the source ConfigSource::topic only if
/// the topic's own setting has that value. Omits the settings about retention if they differ between the partitions.
std::vector<ConfigEntry> describe_topic_settings(const StoredConfig& config, const ClusterFacts& cluster);
/// Returns the broker's settings that are the defaults of topic settings.
std::vector<ConfigEntry> describe_default_settings(const ClusterFacts& cluster);
/// Returns an upper bound on the encoded size of either description, without synonyms.
uint64_t described_bytes_max(const StoredConfig& config);

}  // namespace raftd::gateway::kafka
