// The messages of the Kafka protocol that manage topics, their settings and their records, and that describe the
// cluster. They follow the conventions of messages.h.
#pragma once

#include "gateway/kafka/messages.h"

namespace raftd::gateway::kafka {

/// A response that consists of one result for each item of the request.
template <class Item>
struct ResultList {
    std::vector<Item> results = {};
    void describe(Codec& codec) {
        codec.constant(0, kNoThrottling);
        codec(results);
    }
};

// Settings

enum class ConfigType : int8_t { boolean = 1, string = 2, int32 = 3, int64 = 5, ratio = 6, list = 7 };
enum class ConfigSource : int8_t { topic = 1, built_in = 5 };
enum class ResourceType : int8_t { topic = 2, broker = 4 };

/// The value of a setting. describe() has the layout of DescribeConfigs.
struct ConfigEntry {
    /// The setting from which the value comes.
    struct Synonym {
        std::string name = {};
        std::string value = {};
        ConfigSource source = ConfigSource::built_in;
        void describe(Codec& codec) { codec(name, value, source); }
    };
    std::string name = {};
    std::string value = {};
    ConfigType type = ConfigType::string;
    bool is_read_only = true;
    ConfigSource source = ConfigSource::built_in;
    std::vector<Synonym> synonyms = {};
    void describe(Codec& codec) {
        describe_value(codec);
        codec(synonyms);
        codec.since(3, type);
        codec.constant(3, std::optional<std::string>());  // documentation
    }
    void describe_value(Codec& codec) {
        codec(name, value, is_read_only, source);
        codec.constant(0, false);  // sensitive
    }
};

/// A change of one setting. describe() has the layout of IncrementalAlterConfigs.
struct ConfigEdit {
    enum class Operation : int8_t { set, remove, append, subtract };
    std::string name = {};
    std::optional<std::string> value = {};
    Operation operation = Operation::set;
    void describe(Codec& codec) { codec(name, operation, value); }
};

/// A setting in CreateTopics or AlterConfigs. Null stands for the default.
struct ConfigValue {
    std::string name = {};
    std::optional<std::string> value = {};
    void describe(Codec& codec) { codec(name, value); }
};

struct DescribeConfigsRequest {
    struct Item {
        ResourceType type = ResourceType::topic;
        std::string name = {};
        std::optional<std::vector<std::string>> keys = {};
        void describe(Codec& codec) { codec(type, name, keys); }
    };
    std::vector<Item> resources = {};
    bool wants_synonyms = false;
    void describe(Codec& codec) {
        codec(resources, wants_synonyms);
        codec.constant(3, false);  // include documentation
    }
};

struct DescribedConfigs {
    ErrorCode error = ErrorCode::none;
    std::optional<std::string> error_message = {};
    ResourceType type = {};
    std::string name = {};
    std::vector<ConfigEntry> configs = {};
    void describe(Codec& codec) { codec(error, error_message, type, name, configs); }
};
using DescribeConfigsResponse = ResultList<DescribedConfigs>;

template <class Config>
struct ConfigsRequest {
    struct Item {
        ResourceType type = ResourceType::topic;
        std::string name = {};
        std::vector<Config> configs;  // GCC 12 crashes on an initializer here.
        void describe(Codec& codec) { codec(type, name, configs); }
    };
    std::vector<Item> resources = {};
    bool only_validates = false;
    void describe(Codec& codec) { codec(resources, only_validates); }
};
using AlterConfigsRequest = ConfigsRequest<ConfigValue>;
using IncrementalAlterConfigsRequest = ConfigsRequest<ConfigEdit>;

struct AlteredConfigs {
    ErrorCode error = ErrorCode::none;
    std::optional<std::string> error_message = {};
    ResourceType type = {};
    std::string name = {};
    void describe(Codec& codec) { codec(error, error_message, type, name); }
};
/// Also the response to IncrementalAlterConfigs.
using AlterConfigsResponse = ResultList<AlteredConfigs>;

// Topics

struct CreateTopicsRequest {
    struct Assignment {
        int32_t partition = 0;
        std::vector<int32_t> brokers = {};
        void describe(Codec& codec) { codec(partition, brokers); }
    };
    struct Topic {
        std::string name = {};
        int32_t partition_count = -1;
        std::vector<Assignment> assignments = {};
        std::vector<ConfigValue> configs = {};
        int16_t replication_factor = -1;
        void describe(Codec& codec) { codec(name, partition_count, replication_factor, assignments, configs); }
    };
    std::vector<Topic> topics = {};
    bool only_validates = false;
    void describe(Codec& codec) {
        codec(topics);
        codec.constant(0, int32_t{0});  // timeout
        codec(only_validates);
    }
};

struct CreatePartitionsRequest {
    struct Assignment {
        std::vector<int32_t> brokers = {};
        void describe(Codec& codec) { codec(brokers); }
    };
    struct Topic {
        std::string name = {};
        int32_t partition_count = 0;                              // including the existing partitions
        std::optional<std::vector<Assignment>> assignments = {};  // for the new partitions
        void describe(Codec& codec) { codec(name, partition_count, assignments); }
    };
    std::vector<Topic> topics = {};
    bool only_validates = false;
    void describe(Codec& codec) {
        codec(topics);
        codec.constant(0, int32_t{0});  // timeout
        codec(only_validates);
    }
};

struct CreatedTopic {
    struct Config {
        ConfigEntry entry = {};
        void describe(Codec& codec) { entry.describe_value(codec); }
    };
    std::string name = {};
    ErrorCode error = ErrorCode::none;
    std::optional<std::string> error_message = {};
    int32_t partition_count = -1;
    int16_t replication_factor = -1;
    std::vector<Config> configs = {};
    void describe(Codec& codec) {
        codec(name, error, error_message);
        codec.since(5, partition_count, replication_factor, configs);
    }
};
/// Also the response to CreatePartitions, which has no version 5.
using CreateTopicsResponse = ResultList<CreatedTopic>;

struct DeleteTopicsRequest {
    std::vector<std::string> names = {};
    void describe(Codec& codec) {
        codec(names);
        codec.constant(0, int32_t{0});  // timeout
    }
};

struct DeletedItem {
    std::string name = {};
    ErrorCode error = ErrorCode::none;
    void describe(Codec& codec) { codec(name, error); }
};
/// The response to DeleteTopics and to DeleteGroups.
using DeleteResponse = ResultList<DeletedItem>;

struct DeleteRecordsRequest {
    static constexpr int64_t kEnd = -1;  // a special value of `offset`
    struct Partition {
        int32_t index = 0;
        int64_t offset = kEnd;  // of the first record to keep
        void describe(Codec& codec) { codec(index, offset); }
    };
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec(topics);
        codec.constant(0, int32_t{0});  // timeout
    }
};

struct DeleteRecordsResponse {
    struct Partition {
        int32_t index = 0;
        int64_t low_watermark = -1;
        ErrorCode error = ErrorCode::none;
        void describe(Codec& codec) { codec(index, low_watermark, error); }
    };
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec.constant(0, kNoThrottling);
        codec(topics);
    }
};

struct OffsetDeleteRequest {
    struct Partition {
        int32_t index = 0;
        void describe(Codec& codec) { codec(index); }
    };
    std::string group = {};
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) { codec(group, topics); }
};

struct OffsetDeleteResponse {
    using Partition = OffsetCommitResponse::Partition;
    ErrorCode error = ErrorCode::none;
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec(error);
        codec.constant(0, kNoThrottling);
        codec(topics);
    }
};

// The cluster

/// The values of the endpoint type in DescribeCluster.
inline constexpr int8_t kBrokerEndpoints = 1, kControllerEndpoints = 2;

struct DescribeClusterRequest {
    bool wants_operations = false;
    int8_t endpoint_type = kBrokerEndpoints;
    void describe(Codec& codec) {
        codec(wants_operations);
        codec.since(1, endpoint_type);
    }
};

struct DescribeClusterResponse {
    MetadataResponse cluster = {};  // without topics
    Failure failure = {};
    void describe(Codec& codec) {
        codec.constant(0, kNoThrottling);
        codec(failure.code, failure.message);
        codec.constant(1, kBrokerEndpoints);
        codec(cluster.cluster_id, cluster.controller_id, cluster.brokers, cluster.cluster_operations);
    }
};

struct DescribeLogDirsRequest {
    std::optional<std::vector<PerTopic<int32_t>>> topics = {};  // null for all topics
    void describe(Codec& codec) { codec(topics); }
};

struct LogDir {
    struct Partition {
        int32_t index = 0;
        int64_t bytes = 0;
        void describe(Codec& codec) {
            codec(index, bytes);
            codec.constant(0, int64_t{0});  // lag
            codec.constant(0, false);       // is being moved to this directory
        }
    };
    std::string path = {};
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec.constant(0, ErrorCode::none);
        codec(path, topics);
    }
};
using DescribeLogDirsResponse = ResultList<LogDir>;

struct DescribeAclsRequest {
    void describe(Codec& codec) {
        codec.constant(0, int8_t{1});                     // resource type; 1 matches any value
        codec.constant(0, std::optional<std::string>());  // resource name
        codec.constant(1, int8_t{1});                     // pattern type
        codec.constant(0, std::optional<std::string>());  // principal
        codec.constant(0, std::optional<std::string>());  // host
        codec.constant(0, int8_t{1});                     // operation
        codec.constant(0, int8_t{1});                     // permission type
    }
};

struct DescribeAclsResponse {
    ErrorCode error = ErrorCode::none;
    std::optional<std::string> error_message = {};
    void describe(Codec& codec) {
        codec.constant(0, kNoThrottling);
        codec(error, error_message);
        codec.constant(0, kEmptyArray);  // resources
    }
};

}  // namespace raftd::gateway::kafka
