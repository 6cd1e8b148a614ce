#include "gateway/kafka/messages.h"

namespace raftd::gateway::kafka {
namespace {

struct RequestType {
    std::string_view name;
    int flexible_version_min = INT32_MAX;  // given only for the requests that the listener supports
};

/// The requests that Kafka 4.1 defines, indexed by API key.
// clang-format off
constexpr RequestType kRequestTypes[] = {
    {"Produce", 9}, {"Fetch", 12}, {"ListOffsets", 6}, {"Metadata", 9}, {"LeaderAndIsr"}, {"StopReplica"},
    {"UpdateMetadata"}, {"ControlledShutdown"}, {"OffsetCommit", 8}, {"OffsetFetch", 6}, {"FindCoordinator", 3},
    {"JoinGroup", 6}, {"Heartbeat", 4}, {"LeaveGroup", 4}, {"SyncGroup", 4}, {"DescribeGroups", 5}, {"ListGroups", 3},
    {"SaslHandshake"}, {"ApiVersions", 3}, {"CreateTopics", 5}, {"DeleteTopics", 4}, {"DeleteRecords", 2},
    {"InitProducerId", 2}, {"OffsetForLeaderEpoch"}, {"AddPartitionsToTxn"}, {"AddOffsetsToTxn"}, {"EndTxn"},
    {"WriteTxnMarkers"}, {"TxnOffsetCommit"}, {"DescribeAcls", 2}, {"CreateAcls"}, {"DeleteAcls"},
    {"DescribeConfigs", 4}, {"AlterConfigs", 2}, {"AlterReplicaLogDirs"}, {"DescribeLogDirs", 2},
    {"SaslAuthenticate", 2}, {"CreatePartitions", 2}, {"CreateDelegationToken"}, {"RenewDelegationToken"},
    {"ExpireDelegationToken"}, {"DescribeDelegationToken"}, {"DeleteGroups", 2}, {"ElectLeaders"},
    {"IncrementalAlterConfigs", 1}, {"AlterPartitionReassignments"}, {"ListPartitionReassignments"}, {"OffsetDelete"},
    {"DescribeClientQuotas"}, {"AlterClientQuotas"}, {"DescribeUserScramCredentials"}, {"AlterUserScramCredentials"},
    {"Vote"}, {"BeginQuorumEpoch"}, {"EndQuorumEpoch"}, {"DescribeQuorum"}, {"AlterPartition"}, {"UpdateFeatures"},
    {"Envelope"}, {"FetchSnapshot"}, {"DescribeCluster", 0}, {"DescribeProducers"}, {"BrokerRegistration"},
    {"BrokerHeartbeat"}, {"UnregisterBroker"}, {"DescribeTransactions"}, {"ListTransactions"}, {"AllocateProducerIds"},
    {"ConsumerGroupHeartbeat", 0}, {"ConsumerGroupDescribe"}, {"ControllerRegistration"}, {"GetTelemetrySubscriptions"},
    {"PushTelemetry"}, {"AssignReplicasToDirs"}, {"ListConfigResources"}, {"DescribeTopicPartitions"},
    {"ShareGroupHeartbeat"}, {"ShareGroupDescribe"}, {"ShareFetch"}, {"ShareAcknowledge"}, {"AddRaftVoter"},
    {"RemoveRaftVoter"}, {"UpdateRaftVoter"}, {"InitializeShareGroupState"}, {"ReadShareGroupState"},
    {"WriteShareGroupState"}, {"DeleteShareGroupState"}, {"ReadShareGroupStateSummary"}, {"StreamsGroupHeartbeat"},
    {"StreamsGroupDescribe"}, {"DescribeShareGroupOffsets"}, {"AlterShareGroupOffsets"}, {"DeleteShareGroupOffsets"},
};
// clang-format on

RequestType find_request_type(int16_t key) {
    return key >= 0 && key < std::ssize(kRequestTypes) ? kRequestTypes[key] : RequestType{"unknown request"};
}

}  // namespace

std::string_view request_name(int16_t key) { return find_request_type(key).name; }

Version version_of(int16_t key, int16_t number) {
    return {number, number >= find_request_type(key).flexible_version_min};
}

}  // namespace raftd::gateway::kafka
