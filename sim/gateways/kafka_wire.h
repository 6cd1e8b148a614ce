// The client's side of the Kafka protocol, for simulated clients and for tests. It uses the listener's own codec, so
// the end-to-end tests with real clients check the encoding.
#pragma once

#include "gateway/kafka/admin_messages.h"
#include "gateway/kafka/record_batch.h"

namespace raftd::gateway::kafka {

/// The key and the version with which the client sends a request.
template <class Request, class Response>
struct Api {
    int16_t key, version;
};
constexpr Api<ProduceRequest, ProduceResponse> kProduce{0, 9};
constexpr Api<FetchRequest, FetchResponse> kFetch{1, 12};
constexpr Api<ListOffsetsRequest, ListOffsetsResponse> kListOffsets{2, 6};
constexpr Api<MetadataRequest, MetadataResponse> kMetadata{3, 9};
constexpr Api<OffsetCommitRequest, OffsetCommitResponse> kOffsetCommit{8, 8};
constexpr Api<OffsetFetchRequest, OffsetFetchResponse> kOffsetFetch{9, 6};
constexpr Api<FindCoordinatorRequest, FindCoordinatorResponse> kFindCoordinator{10, 3};
constexpr Api<JoinGroupRequest, JoinGroupResponse> kJoinGroup{11, 3}, kJoinGroupInTwoSteps{11, 9};
constexpr Api<JoinGroupRequest, JoinGroupResponse> kJoinGroupOfLibrdkafka{11, 5};
constexpr Api<HeartbeatRequest, HeartbeatResponse> kHeartbeat{12, 4};
constexpr Api<LeaveGroupRequest, LeaveGroupResponse> kLeaveGroup{13, 2};
constexpr Api<SyncGroupRequest, SyncGroupResponse> kSyncGroup{14, 5};
constexpr Api<GroupsRequest, DescribeGroupsResponse> kDescribeGroups{15, 5};
constexpr Api<ListGroupsRequest, ListGroupsResponse> kListGroups{16, 4};
constexpr Api<SaslHandshakeRequest, SaslHandshakeResponse> kSaslHandshake{17, 1};
constexpr Api<ApiVersionsRequest, ApiVersionsResponse> kApiVersions{18, 3};
constexpr Api<CreateTopicsRequest, CreateTopicsResponse> kCreateTopics{19, 5};
constexpr Api<DeleteTopicsRequest, DeleteResponse> kDeleteTopics{20, 4};
constexpr Api<InitProducerIdRequest, InitProducerIdResponse> kInitProducerId{22, 2};
constexpr Api<DescribeConfigsRequest, DescribeConfigsResponse> kDescribeConfigs{32, 4};
constexpr Api<SaslAuthenticateRequest, SaslAuthenticateResponse> kSaslAuthenticate{36, 2};
constexpr Api<GroupsRequest, DeleteResponse> kDeleteGroups{42, 2};
constexpr Api<DeleteRecordsRequest, DeleteRecordsResponse> kDeleteRecords{21, 2};
constexpr Api<DescribeAclsRequest, DescribeAclsResponse> kDescribeAcls{29, 2};
constexpr Api<AlterConfigsRequest, AlterConfigsResponse> kAlterConfigs{33, 2};
constexpr Api<DescribeLogDirsRequest, DescribeLogDirsResponse> kDescribeLogDirs{35, 2};
constexpr Api<CreatePartitionsRequest, CreateTopicsResponse> kCreatePartitions{37, 2};
constexpr Api<IncrementalAlterConfigsRequest, AlterConfigsResponse> kIncrementalAlterConfigs{44, 1};
constexpr Api<OffsetDeleteRequest, OffsetDeleteResponse> kOffsetDelete{47, 0};
constexpr Api<DescribeClusterRequest, DescribeClusterResponse> kDescribeCluster{60, 0};
constexpr Api<GroupsRequest, ConsumerGroupHeartbeatResponse> kConsumerGroupHeartbeat{68, 1};  // any body will do

using Values = std::vector<std::string>;

/// Returns the protocol metadata of a consumer that subscribes to `topics` and keeps the partitions `kept`.
inline Bytes make_subscription(Values topics, std::vector<PerTopic<int32_t>> kept = {}) {
    Bytes subscription, user_data;
    int16_t version = 1;
    Codec::encoder(subscription.data)(version, topics, user_data, kept);
    return subscription;
}
/// Returns the encoded records of a batch, without its header.
inline std::string encode_records(const Values& values) {
    RecordBatchWriter writer;
    for (int64_t offset = 0; const std::string& value : values)
        writer.try_add({.data = as_bytes(value)}, offset++, UINT64_MAX);
    return writer.finish().substr(BatchHeader::kBytes);
}
inline std::string seal(const BatchHeader& header, const std::string& records) {
    std::string batch = std::string(BatchHeader::kBytes, '\0') + records;
    seal_batch(header, batch);
    return batch;
}
/// Returns the values of the records in a valid batch.
inline Values values_of(const DecodedBatch& decoded) {
    Values values;
    const ByteView body = decoded.batch.frame.view().subspan(client::EncodedBatch::kHeaderBytes);
    RecordReader reader(make_batch_header(decoded.batch.count, body), body);
    while (const auto record = reader.next()) values.emplace_back(as_text(*record));
    return values;
}
/// Divides the records of a fetch response into their batches. The last one may be truncated.
inline std::vector<std::string_view> split_batches(std::string_view records) {
    std::vector<std::string_view> batches;
    while (!records.empty()) {
        BatchHeader header;
        Codec::decoder(records)(header);
        batches.push_back(records.substr(0, BatchHeader::kLengthEnd + static_cast<uint32_t>(header.length)));
        records.remove_prefix(batches.back().size());
    }
    return batches;
}
/// Returns the values in the records of a fetch response, or std::nullopt unless all batches are valid and their
/// records have consecutive offsets from `offset` on.
inline std::optional<Values> decode_values(std::string_view records, int64_t offset) {
    Values values;
    for (const std::string_view batch : split_batches(records)) {
        const DecodedBatch decoded = decode_batch(batch, {});
        if (decoded.failure.code != ErrorCode::none) return std::nullopt;
        if (decoded.header.base_offset != offset + std::ssize(values)) return std::nullopt;
        for (std::string& value : values_of(decoded)) values.push_back(std::move(value));
    }
    return values;
}
/// Returns a request with its size and header. `id` is the correlation ID.
template <class Request, class Response>
std::string encode_request(Api<Request, Response> api, std::type_identity_t<Request> request, int32_t id) {
    std::string bytes(4, '\0');
    RequestHeader header{api.key, api.version, id, "tester"};
    Codec::encoder(bytes)(header);
    Codec::encoder(bytes, header.body_version())(request);
    patch_int32(bytes, 0, bytes.size() - 4);
    return bytes;
}
/// Decodes a response that starts with its size. Returns std::nullopt unless the response fills `bytes` exactly.
template <class Request, class Response>
std::optional<Response> decode_response(Api<Request, Response> api, std::string_view bytes) {
    Codec prefix = Codec::decoder(bytes);
    prefix.constant(0, ResponseHeader{api.key, api.version});
    Codec body = Codec::response_decoder(prefix.remaining(), version_of(api.key, api.version));
    Response response;
    body(response);
    if (!prefix.is_valid() || !body.is_valid() || !body.remaining().empty()) return std::nullopt;
    return response;
}

}  // namespace raftd::gateway::kafka
