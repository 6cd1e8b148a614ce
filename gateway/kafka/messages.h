// The requests and responses of the Kafka protocol, in the versions that the table in connection.cpp lists. A field
// that raftd ignores or never varies is described as a constant. Bytes after the end of a request are ignored.
// The comment on a constant in a request names the field, and a test requires docs/guides/kafka.md to list it.
// admin_messages.h has the messages that manage topics and describe the cluster.
#pragma once

#include "gateway/kafka/codec.h"

namespace raftd::gateway::kafka {

inline constexpr int32_t kNoThrottling = 0;
inline constexpr EmptyArray kEmptyArray;
inline constexpr int16_t kApiVersionsKey = 18;

/// Returns Kafka's name for the request with the API key `key`, even if the listener does not support the request.
std::string_view request_name(int16_t key);
/// Returns the version `number` of the request with the API key `key`, which is also the version of its response.
Version version_of(int16_t key, int16_t number);

/// The bits of an "authorized operations" field (KIP-430), and the field's value if the client did not request it.
inline constexpr int32_t kMayRead = 1 << 3, kMayWrite = 1 << 4, kMayCreate = 1 << 5, kMayDelete = 1 << 6,
                         kMayAlter = 1 << 7, kMayDescribe = 1 << 8, kMayDescribeConfigs = 1 << 10,
                         kMayAlterConfigs = 1 << 11, kMayWriteIdempotently = 1 << 12, kOperationsOmitted = INT32_MIN;

/// The part of a message that concerns the partitions of one topic.
template <class Partition>
struct PerTopic {
    std::string name = {};
    std::vector<Partition> partitions = {};
    void describe(Codec& codec) { codec(name, partitions); }
};

/// Precedes every request, after its 32-bit size. Both headers need a codec for the classic encoding.
struct RequestHeader {
    int16_t api_key = 0;
    int16_t version = 0;
    int32_t correlation_id = 0;
    std::string client_id = {};
    Version body_version() const { return version_of(api_key, version); }
    void describe(Codec& codec) {
        codec(api_key, version, correlation_id, client_id);
        if (body_version().is_flexible) codec.transfer_tags();
    }
};

/// Starts every response. Its layout depends on `api_key` and `version`, which are those of the request.
struct ResponseHeader {
    int16_t api_key = 0;
    int16_t version = 0;
    int32_t correlation_id = 0;
    int32_t size = 0;
    void describe(Codec& codec) {
        codec(size, correlation_id);
        // A client must be able to read the response to ApiVersions before it knows the broker's versions.
        if (api_key != kApiVersionsKey && version_of(api_key, version).is_flexible) codec.transfer_tags();
    }
};

// Connections

struct ApiVersionsRequest {
    void describe(Codec& codec) {
        codec.constant(3, std::string());  // software name
        codec.constant(3, std::string());  // software version
    }
};

struct ApiVersionsResponse {
    struct Api {
        int16_t key = 0;
        int16_t version_min = 0;
        int16_t version_max = 0;
        void describe(Codec& codec) { codec(key, version_min, version_max); }
    };
    ErrorCode error = ErrorCode::none;
    std::vector<Api> apis = {};
    void describe(Codec& codec) {
        codec(error, apis);
        codec.constant(1, kNoThrottling);
    }
};

struct SaslHandshakeRequest {
    std::string mechanism = {};
    void describe(Codec& codec) { codec(mechanism); }
};

struct SaslHandshakeResponse {
    ErrorCode error = ErrorCode::none;
    std::vector<std::string> mechanisms = {};
    void describe(Codec& codec) { codec(error, mechanisms); }
};

struct SaslAuthenticateRequest {
    Bytes message = {};
    void describe(Codec& codec) { codec(message); }
};

struct SaslAuthenticateResponse {
    ErrorCode error = ErrorCode::none;
    std::optional<std::string> error_message = {};
    void describe(Codec& codec) {
        codec(error, error_message);
        codec.constant(0, Bytes());     // message
        codec.constant(1, int64_t{0});  // session lifetime
    }
};

// Records

struct InitProducerIdRequest {
    std::optional<std::string> transactional_id = {};
    void describe(Codec& codec) {
        codec(transactional_id);
        codec.constant(0, int32_t{0});  // transaction timeout
    }
};

struct InitProducerIdResponse {
    ErrorCode error = ErrorCode::none;
    int64_t producer_id = -1;
    int16_t producer_epoch = -1;
    void describe(Codec& codec) {
        codec.constant(0, kNoThrottling);
        codec(error, producer_id, producer_epoch);
    }
};

struct ProduceRequest {
    struct Partition {
        int32_t index = 0;
        BytesView records = {};
        void describe(Codec& codec) { codec(index, records); }
    };
    std::optional<std::string> transactional_id = {};
    int16_t acks = -1;
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec.since(3, transactional_id);
        codec(acks);
        codec.constant(0, int32_t{0});  // timeout
        codec(topics);
    }
};

struct ProduceResponse {
    struct Partition {
        int32_t index = 0;
        ErrorCode error = ErrorCode::none;
        int64_t base_offset = -1;
        std::optional<std::string> error_message = {};
        void describe(Codec& codec) {
            codec(index, error, base_offset);
            codec.constant(2, int64_t{-1});  // log append time
            codec.constant(5, int64_t{0});  // log start offset; the Java client retries some errors forever if it is -1
            codec.constant(8, kEmptyArray);  // record errors
            codec.since(8, error_message);
        }
    };
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec(topics);
        codec.constant(1, kNoThrottling);
    }
};

struct FetchRequest {
    struct Partition {
        int32_t index = 0;
        int64_t offset = 0;
        int32_t max_bytes = INT32_MAX;
        void describe(Codec& codec) {
            codec(index);
            codec.constant(9, int32_t{-1});  // leader epoch
            codec(offset);
            codec.constant(12, int32_t{-1});  // epoch of the last fetched record
            codec.constant(5, int64_t{-1});   // log start offset
            codec(max_bytes);
        }
    };
    int32_t max_wait_ms = 0;
    int32_t min_bytes = 1;
    int32_t max_bytes = INT32_MAX;
    int32_t session_id = 0;
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec.constant(0, int32_t{-1});  // replica ID
        codec(max_wait_ms, min_bytes, max_bytes);
        codec.constant(0, int8_t{0});  // isolation level
        codec.since(7, session_id);
        codec.constant(7, int32_t{-1});  // session epoch
        codec(topics);
        codec.constant(7, std::vector<PerTopic<int32_t>>());  // forgotten topics
        codec.constant(11, std::string());                    // rack
    }
};

struct FetchResponse {
    struct Partition {
        int32_t index = 0;
        ErrorCode error = ErrorCode::none;
        int64_t high_watermark = -1;
        int64_t last_stable_offset = -1;
        int64_t log_start_offset = -1;
        Bytes records = {};
        void describe(Codec& codec) {
            codec(index, error, high_watermark, last_stable_offset);
            codec.since(5, log_start_offset);
            codec.constant(0, kEmptyArray);   // aborted transactions
            codec.constant(11, int32_t{-1});  // preferred read replica
            codec(records);
        }
    };
    ErrorCode error = ErrorCode::none;
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec.constant(0, kNoThrottling);
        codec.since(7, error);
        codec.constant(7, int32_t{0});  // session ID
        codec(topics);
    }
};

struct ListOffsetsRequest {
    static constexpr int64_t kLatest = -1, kEarliest = -2;  // special values of `timestamp`
    struct Partition {
        int32_t index = 0;
        int64_t timestamp = kLatest;
        void describe(Codec& codec) {
            codec(index);
            codec.constant(4, int32_t{-1});  // leader epoch
            codec(timestamp);
        }
    };
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec.constant(0, int32_t{-1});  // replica ID
        codec.constant(2, int8_t{0});    // isolation level
        codec(topics);
    }
};

struct ListOffsetsResponse {
    struct Partition {
        int32_t index = 0;
        ErrorCode error = ErrorCode::none;
        int64_t timestamp = -1;
        int64_t offset = -1;
        void describe(Codec& codec) {
            codec(index, error, timestamp, offset);
            codec.constant(4, int32_t{-1});  // leader epoch
        }
    };
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec.constant(2, kNoThrottling);
        codec(topics);
    }
};

// Topics

struct MetadataRequest {
    std::optional<std::vector<std::string>> topics = {};
    bool allows_creation = true;
    bool wants_cluster_operations = false, wants_topic_operations = false;
    void describe(Codec& codec) {
        codec.wrapped(topics);
        codec.since(4, allows_creation);
        codec.since(8, wants_cluster_operations, wants_topic_operations);
    }
};

struct MetadataResponse {
    struct Node {
        int32_t id = 0;
        std::string host = {};
        int32_t port = 0;
        void describe(Codec& codec) {
            codec(id, host, port);
            // The rack. Metadata lacks it only in version 0, and version 0 of DescribeCluster is flexible.
            codec.constant(codec.is_flexible() ? 0 : 1, std::optional<std::string>());
        }
    };
    struct Partition {
        ErrorCode error = ErrorCode::none;
        int32_t index = 0;
        int32_t leader_id = -1;
        std::vector<int32_t> replicas = {}, in_sync_replicas = {};
        void describe(Codec& codec) {
            codec(error, index, leader_id);
            codec.constant(7, int32_t{-1});  // leader epoch
            codec(replicas, in_sync_replicas);
            codec.constant(5, kEmptyArray);  // offline replicas
        }
    };
    struct Topic {
        ErrorCode error = ErrorCode::none;
        std::string name = {};
        bool is_internal = false;
        std::vector<Partition> partitions = {};
        int32_t operations = kOperationsOmitted;
        void describe(Codec& codec) {
            codec(error, name);
            codec.since(1, is_internal);
            codec(partitions);
            codec.since(8, operations);
        }
    };
    std::vector<Node> brokers = {};
    std::string cluster_id = {};
    int32_t controller_id = -1;
    std::vector<Topic> topics = {};
    int32_t cluster_operations = kOperationsOmitted;
    void describe(Codec& codec) {
        codec.constant(3, kNoThrottling);
        codec(brokers);
        codec.since(2, cluster_id);
        codec.since(1, controller_id);
        codec(topics);
        codec.since(8, cluster_operations);
    }
};

// Consumer groups

struct FindCoordinatorRequest {
    std::string key = {};
    bool is_for_transaction = false;
    void describe(Codec& codec) {
        codec(key);
        codec.since(1, is_for_transaction);
    }
};

struct FindCoordinatorResponse {
    ErrorCode error = ErrorCode::none;
    std::optional<std::string> error_message = {};
    int32_t node_id = -1;
    std::string host = {};
    int32_t port = -1;
    void describe(Codec& codec) {
        codec.constant(1, kNoThrottling);
        codec(error);
        codec.since(1, error_message);
        codec(node_id, host, port);
    }
};

/// A name with opaque bytes: a protocol with its metadata, or a member ID with its assignment.
struct NamedBytes {
    std::string name = {};
    Bytes bytes = {};
    bool operator==(const NamedBytes&) const = default;
    void describe(Codec& codec) { codec(name, bytes); }
};

struct JoinGroupRequest {
    std::string group = {};
    int32_t session_timeout_ms = 0;
    int32_t rebalance_timeout_ms = -1;
    std::string member_id = {};
    std::optional<std::string> instance_id = {};
    std::string protocol_type = {};
    std::vector<NamedBytes> protocols = {};
    void describe(Codec& codec) {
        codec(group, session_timeout_ms);
        codec.since(1, rebalance_timeout_ms);
        codec(member_id);
        codec.since(5, instance_id);
        codec(protocol_type, protocols);
        codec.constant(8, std::optional<std::string>());  // reason
    }
};

struct JoinGroupResponse {
    struct Member {
        std::string id = {};
        std::optional<std::string> instance_id = {};
        Bytes metadata = {};
        void describe(Codec& codec) {
            codec(id);
            codec.since(5, instance_id);
            codec(metadata);
        }
    };
    ErrorCode error = ErrorCode::none;
    int32_t generation = -1;
    std::string protocol = {};
    std::string leader_id = {};
    std::string member_id = {};
    std::vector<Member> members = {};
    std::optional<std::string> protocol_type = {};
    bool skips_assignment = false;  // the leader need not compute assignments, because the group has them (KIP-814)
    void describe(Codec& codec) {
        codec.constant(2, kNoThrottling);
        codec(error, generation);
        codec.since(7, protocol_type);
        codec(protocol, leader_id);
        codec.since(9, skips_assignment);
        codec(member_id, members);
    }
};

/// Identifies the sender of a request as a member of one generation of a group.
struct MemberIdentity {
    std::string group = {};
    int32_t generation = -1;
    std::string member_id = {};
    std::optional<std::string> instance_id = {};
    /// `instance_version` is the first version of the enclosing message that has the instance ID.
    void describe(Codec& codec, int instance_version) {
        codec(group, generation, member_id);
        codec.since(instance_version, instance_id);
    }
};

struct SyncGroupRequest {
    MemberIdentity sender = {};
    std::vector<NamedBytes> assignments = {};
    std::optional<std::string> protocol_type = {}, protocol = {};  // as the sender believes them to be (KIP-559)
    void describe(Codec& codec) {
        sender.describe(codec, 3);
        codec.since(5, protocol_type, protocol);
        codec(assignments);
    }
};

struct SyncGroupResponse {
    ErrorCode error = ErrorCode::none;
    Bytes assignment = {};
    std::optional<std::string> protocol_type = {}, protocol = {};
    void describe(Codec& codec) {
        codec.constant(1, kNoThrottling);
        codec(error);
        codec.since(5, protocol_type, protocol);
        codec(assignment);
    }
};

struct HeartbeatRequest {
    MemberIdentity sender = {};
    void describe(Codec& codec) { sender.describe(codec, 3); }
};

struct HeartbeatResponse {
    ErrorCode error = ErrorCode::none;
    void describe(Codec& codec) {
        codec.constant(1, kNoThrottling);
        codec(error);
    }
};

/// Refuses the newer group protocol (KIP-848). The request is not decoded.
struct ConsumerGroupHeartbeatResponse {
    ErrorCode error = ErrorCode::none;
    std::optional<std::string> error_message = {};
    void describe(Codec& codec) {
        codec.constant(0, kNoThrottling);
        codec(error, error_message);
        codec.constant(0, std::optional<std::string>());  // member ID
        codec.constant(0, int32_t{0});                    // member epoch
        codec.constant(0, int32_t{0});                    // heartbeat interval
        codec.constant(0, int8_t{-1});                    // no assignment
    }
};

struct LeaveGroupRequest {
    struct Member {
        std::string id = {};
        std::optional<std::string> instance_id = {};
        void describe(Codec& codec) { codec(id, instance_id); }
    };
    std::string group = {};
    std::string member_id = {};
    std::vector<Member> members = {};
    void describe(Codec& codec) {
        codec(group);
        codec.until(2, member_id);
        codec.since(3, members);
    }
};

struct LeaveGroupResponse {
    struct Member {
        std::string id = {};
        std::optional<std::string> instance_id = {};
        ErrorCode error = ErrorCode::none;
        void describe(Codec& codec) { codec(id, instance_id, error); }
    };
    ErrorCode error = ErrorCode::none;
    std::vector<Member> members = {};
    void describe(Codec& codec) {
        codec.constant(1, kNoThrottling);
        codec(error);
        codec.since(3, members);
    }
};

struct OffsetCommitRequest {
    struct Partition {
        int32_t index = 0;
        int64_t offset = 0;
        std::optional<std::string> metadata = {};
        void describe(Codec& codec) {
            codec(index, offset);
            codec.constant(6, int32_t{-1});  // leader epoch
            codec(metadata);
        }
    };
    MemberIdentity sender = {};
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        sender.describe(codec, 7);
        codec.constant_until(4, int64_t{-1});  // retention time
        codec(topics);
    }
};

struct OffsetCommitResponse {
    struct Partition {
        int32_t index = 0;
        ErrorCode error = ErrorCode::none;
        void describe(Codec& codec) { codec(index, error); }
    };
    std::vector<PerTopic<Partition>> topics = {};
    void describe(Codec& codec) {
        codec.constant(3, kNoThrottling);
        codec(topics);
    }
};

struct OffsetFetchRequest {
    std::string group = {};
    std::optional<std::vector<PerTopic<int32_t>>> topics = {};
    void describe(Codec& codec) { codec(group, topics); }
};

struct OffsetFetchResponse {
    struct Partition {
        int32_t index = 0;
        int64_t offset = -1;
        ErrorCode error = ErrorCode::none;
        std::string metadata = {};
        void describe(Codec& codec) {
            codec(index, offset);
            codec.constant(5, int32_t{-1});  // leader epoch
            codec(metadata, error);
        }
    };
    std::vector<PerTopic<Partition>> topics = {};
    ErrorCode error = ErrorCode::none;
    void describe(Codec& codec) {
        codec.constant(3, kNoThrottling);
        codec(topics);
        codec.since(2, error);
    }
};

/// The request of DescribeGroups and of DeleteGroups.
struct GroupsRequest {
    std::vector<std::string> groups = {};
    bool wants_operations = false;  // only DescribeGroups has a version with this field
    void describe(Codec& codec) {
        codec(groups);
        codec.since(3, wants_operations);
    }
};

struct DescribeGroupsResponse {
    struct Member {
        std::string id = {};
        std::optional<std::string> instance_id = {};
        std::string client_id = {};
        std::string client_host = {};
        Bytes metadata = {};
        Bytes assignment = {};
        void describe(Codec& codec) {
            codec(id);
            codec.since(4, instance_id);
            codec(client_id, client_host, metadata, assignment);
        }
    };
    struct Item {
        ErrorCode error = ErrorCode::none;
        std::string name = {};
        std::string state = {};
        std::string protocol_type = {};
        std::string protocol = {};
        std::vector<Member> members = {};
        int32_t operations = kOperationsOmitted;
        void describe(Codec& codec) {
            codec(error, name, state, protocol_type, protocol, members);
            codec.since(3, operations);
        }
    };
    std::vector<Item> groups = {};
    void describe(Codec& codec) {
        codec.constant(1, kNoThrottling);
        codec(groups);
    }
};

struct ListGroupsRequest {
    std::vector<std::string> states = {};  // if not empty, only groups in these states are listed
    void describe(Codec& codec) { codec.since(4, states); }
};

struct ListGroupsResponse {
    struct Item {
        std::string name = {};
        std::string protocol_type = {};
        std::string state = {};
        void describe(Codec& codec) {
            codec(name, protocol_type);
            codec.since(4, state);
        }
    };
    ErrorCode error = ErrorCode::none;
    std::vector<Item> groups = {};
    void describe(Codec& codec) {
        codec.constant(1, kNoThrottling);
        codec(error, groups);
    }
};

}  // namespace raftd::gateway::kafka
