// The messages of the Kafka protocol that manage topics, their settings and their records, and that describe the
// cluster. They follow the conventions of messages.h.
#pragma once

#include "gateway/kafka/messages.h"

namespace raftd::gateway::kafka {

struct CreateTopicsRequest {
    struct Assignment {
        int32_t partition = 0;
        std::vector<int32_t> brokers = {};
        void describe(Codec& codec) { codec(partition, brokers); }
    };
    struct Config {
        std::string name = {};
        std::optional<std::string> value = {};
        void describe(Codec& codec) { codec(name, value); }
    };
    struct Topic {
        std::string name = {};
        int32_t partition_count = -1;
        std::vector<Assignment> assignments = {};
        std::vector<Config> configs = {};
        void describe(Codec& codec) {
            codec(name, partition_count);
            codec.constant(0, int16_t{-1});  // replication factor
            codec(assignments, configs);
        }
    };
    std::vector<Topic> topics = {};
    bool only_validates = false;
    void describe(Codec& codec) {
        codec(topics);
        codec.constant(0, int32_t{0});  // timeout
        codec(only_validates);
    }
};

struct CreateTopicsResponse {
    struct Topic {
        std::string name = {};
        ErrorCode error = ErrorCode::none;
        std::optional<std::string> error_message = {};
        void describe(Codec& codec) { codec(name, error, error_message); }
    };
    std::vector<Topic> topics = {};
    void describe(Codec& codec) {
        codec.constant(0, kNoThrottling);
        codec(topics);
    }
};

struct DeleteTopicsRequest {
    std::vector<std::string> names = {};
    void describe(Codec& codec) {
        codec(names);
        codec.constant(0, int32_t{0});  // timeout
    }
};

/// The response to DeleteTopics and to DeleteGroups.
struct DeleteResponse {
    struct Item {
        std::string name = {};
        ErrorCode error = ErrorCode::none;
        void describe(Codec& codec) { codec(name, error); }
    };
    std::vector<Item> results = {};
    void describe(Codec& codec) {
        codec.constant(0, kNoThrottling);
        codec(results);
    }
};

struct DescribeConfigsRequest {
    static constexpr int8_t kTopic = 2, kBroker = 4;  // values of `type`
    struct Item {
        int8_t type = kTopic;
        std::string name = {};
        std::optional<std::vector<std::string>> keys = {};
        void describe(Codec& codec) { codec(type, name, keys); }
    };
    std::vector<Item> resources = {};
    void describe(Codec& codec) {
        codec(resources);
        codec.constant(0, false);  // include synonyms
    }
};

struct DescribeConfigsResponse {
    struct Config {
        std::string name = {};
        std::string value = {};
        void describe(Codec& codec) {
            codec(name, value);
            codec.constant(0, true);         // read-only
            codec.constant(0, int8_t{5});    // source; the default configuration
            codec.constant(0, false);        // sensitive
            codec.constant(0, kEmptyArray);  // synonyms
        }
    };
    struct Item {
        ErrorCode error = ErrorCode::none;
        std::optional<std::string> error_message = {};
        int8_t type = 0;
        std::string name = {};
        std::vector<Config> configs = {};
        void describe(Codec& codec) { codec(error, error_message, type, name, configs); }
    };
    std::vector<Item> results = {};
    void describe(Codec& codec) {
        codec.constant(0, kNoThrottling);
        codec(results);
    }
};

}  // namespace raftd::gateway::kafka
