// Two gateways with Kafka listeners on a simulated cluster, and a Kafka client that reaches them through a fake
// io::Stream. The client uses the listener's own codec, so the end-to-end tests with real clients check the encoding.
#pragma once

#include "base/format.h"
#include "base/record_metadata.h"
#include "gateway/gateway.h"
#include "gateway/kafka/messages.h"
#include "gateway/kafka/record_batch.h"
#include "tests/support/fake_http.h"
#include "tests/support/request_client.h"

namespace raftd::gateway::kafka {

/// The key and the version with which the client sends a request.
template <class Request, class Response>
struct Api {
    int16_t key, version;
};
constexpr Api<ProduceRequest, ProduceResponse> kProduce{0, 8};
constexpr Api<FetchRequest, FetchResponse> kFetch{1, 11};
constexpr Api<ListOffsetsRequest, ListOffsetsResponse> kListOffsets{2, 5};
constexpr Api<MetadataRequest, MetadataResponse> kMetadata{3, 8};
constexpr Api<OffsetCommitRequest, OffsetCommitResponse> kOffsetCommit{8, 7};
constexpr Api<OffsetFetchRequest, OffsetFetchResponse> kOffsetFetch{9, 5};
constexpr Api<FindCoordinatorRequest, FindCoordinatorResponse> kFindCoordinator{10, 2};
constexpr Api<JoinGroupRequest, JoinGroupResponse> kJoinGroup{11, 3}, kJoinGroupInTwoSteps{11, 5};
constexpr Api<HeartbeatRequest, HeartbeatResponse> kHeartbeat{12, 3};
constexpr Api<LeaveGroupRequest, LeaveGroupResponse> kLeaveGroup{13, 2};
constexpr Api<SyncGroupRequest, SyncGroupResponse> kSyncGroup{14, 3};
constexpr Api<GroupsRequest, DescribeGroupsResponse> kDescribeGroups{15, 4};
constexpr Api<EmptyRequest, ListGroupsResponse> kListGroups{16, 2};
constexpr Api<SaslHandshakeRequest, SaslHandshakeResponse> kSaslHandshake{17, 1};
constexpr Api<EmptyRequest, ApiVersionsResponse> kApiVersions{18, 0};
constexpr Api<CreateTopicsRequest, CreateTopicsResponse> kCreateTopics{19, 4};
constexpr Api<DeleteTopicsRequest, DeleteResponse> kDeleteTopics{20, 3};
constexpr Api<InitProducerIdRequest, InitProducerIdResponse> kInitProducerId{22, 1};
constexpr Api<DescribeConfigsRequest, DescribeConfigsResponse> kDescribeConfigs{32, 2};
constexpr Api<SaslAuthenticateRequest, SaslAuthenticateResponse> kSaslAuthenticate{36, 1};
constexpr Api<GroupsRequest, DeleteResponse> kDeleteGroups{42, 1};

using Values = std::vector<std::string>;
using Appended = std::pair<ErrorCode, int64_t>;

inline Appended outcome(const ProduceResponse::Partition& result) { return {result.error, result.base_offset}; }

/// Returns the encoded records of a batch, without its header.
inline std::string encode_records(const Values& values) {
    RecordBatchWriter writer;
    for (const std::string& value : values) writer.try_add({.data = as_bytes(value)}, 0, UINT64_MAX);
    return writer.finish().substr(BatchHeader::kBytes);
}
inline std::string seal(const BatchHeader& header, const std::string& records) {
    std::string batch = std::string(BatchHeader::kBytes, '\0') + records;
    seal_batch(header, batch);
    return batch;
}
/// Returns a record batch. It is idempotent unless `sequence` is negative.
inline std::string make_batch(const Values& values, int32_t sequence = -1, int16_t epoch = 0) {
    const auto count = static_cast<int32_t>(values.size());
    return seal({.last_offset_delta = count - 1,
                 .producer_id = sequence < 0 ? -1 : 77,
                 .producer_epoch = epoch,
                 .base_sequence = sequence,
                 .record_count = count},
                encode_records(values));
}
/// Returns the values of the records in `batch`, which must be empty or valid and start at `offset`.
inline Values values_of(const std::string& batch, int64_t offset) {
    if (batch.empty()) return {};
    const DecodedBatch decoded = decode_batch(batch, {});
    EXPECT_EQ(decoded.failure.message, std::nullopt);
    EXPECT_EQ(decoded.header.base_offset, offset);
    Values values;
    const ByteView body = decoded.batch.frame.view().subspan(client::Batch::kHeaderBytes);
    RecordReader reader(make_batch_header(decoded.batch.count, body), body);
    while (const auto record = reader.next()) values.emplace_back(as_text(*record));
    return values;
}

class KafkaGateway;

/// Both directions of one connection.
struct FakeSocket {
    KafkaGateway* gateway;  // null once the gateway has closed the connection or was killed
    std::string to_gateway = {}, to_client = {};
    size_t read_bytes = io::kSmallReadBytes;  // the size of the gateway's outstanding read, or 0
    bool is_closed_by_client = false;
    bool is_stalled = false;  // `to_client` counts as not sent
};

/// A standalone gateway process.
class KafkaGateway final : io::Handler, io::Stream, LogSink {
public:
    static constexpr uint32_t kFirstHost = 180;

    static constexpr int32_t kFirstBrokerId = proto::kStandaloneBrokerIdMin;

    KafkaGateway(sim::SimFixture& world, int32_t number, uint64_t seed, Duration timeout, uint32_t host_offset = 0)
        : machine_(world.kernel, storage_, disk_, clock_, world.network,
                   kFirstHost + host_offset + static_cast<uint32_t>(number), seed) {
        GatewayOptions options{.session = {}, .settings = {.has_kafka_listener = true}, .log = this};
        for (const std::string& name : world.cluster.names()) options.session.endpoints.push_back(name + ":7002");
        options.session.timeout = timeout;
        options.session.seed = seed;
        pb::GatewayInfo& self = options.self.emplace();
        self.set_id(static_cast<uint64_t>(kFirstBrokerId + number));
        self.set_is_standalone(true);
        options.kafka = {this, {"internal", "external"}, "g:7301"};
        for (const std::string& name : options.kafka->names) {
            pb::KafkaListener& listener = *self.add_listeners();
            listener.set_name(name);
            listener.set_host(fmt::format("g{}.{}", number, name));
            listener.set_port(9092);
        }
        process.emplace(machine_.io().network, machine_.io().clock, http_, options);
        machine_.set_handler(this);
        wake();
    }
    ~KafkaGateway() override {
        for (const auto& [id, socket] : sockets_) socket->gateway = nullptr;
    }

    std::shared_ptr<FakeSocket> accept(std::optional<Principal> principal, uint32_t listener) {
        EXPECT_TRUE(is_accepting);
        const io::StreamId id{++last_id_};
        events_.push_back({io::StreamEvent::Kind::opened, id, {}, peer, std::move(principal), listener});
        return sockets_[id] = std::make_shared<FakeSocket>(FakeSocket{this});
    }
    void wake() { machine_.io().clock.wake_at(machine_.io().clock.now()); }
    fakes::FakeHttp& http() { return http_; }
    uint64_t used(Resource resource) const { return process->quotas().used(resource); }

    std::string log;
    std::string peer = "127.0.0.1";  // the address of later clients
    bool is_accepting = false;
    std::function<void()> after_turn;

private:
    void handle(io::Event& event) override { process->handle(event); }
    void end_turn(Instant now) override {
        for (const auto& [id, socket] : sockets_) {
            if (socket->read_bytes == 0 || (socket->to_gateway.empty() && !socket->is_closed_by_client)) continue;
            const std::string bytes = socket->to_gateway.substr(0, std::exchange(socket->read_bytes, 0));
            socket->to_gateway.erase(0, bytes.size());
            events_.push_back({bytes.empty() ? io::StreamEvent::Kind::closed : io::StreamEvent::Kind::data, id, bytes});
        }
        process->end_turn(now);
        if (after_turn) after_turn();
    }

    Result<void> start_accepting() override {
        is_accepting = true;
        return {};
    }
    bool take_event(io::StreamEvent& into) override {
        if (events_.empty()) return false;
        into = std::move(events_.front());
        events_.pop_front();
        return true;
    }
    void read(io::StreamId id, size_t bytes_max) override {
        if (!sockets_.contains(id)) return;
        EXPECT_EQ(std::exchange(sockets_[id]->read_bytes, bytes_max), 0u) << "two outstanding reads";
        wake();
    }
    void write(io::StreamId id, std::string bytes) override {
        if (sockets_.contains(id)) sockets_[id]->to_client += bytes;
    }
    uint64_t queued_bytes(io::StreamId id) override {
        return sockets_.contains(id) && sockets_[id]->is_stalled ? sockets_[id]->to_client.size() : 0;
    }
    bool has_peer_closed(io::StreamId id) override {
        return !sockets_.contains(id) || sockets_[id]->is_closed_by_client;
    }
    void mark_authenticated(io::StreamId, const std::string&) override {}
    void close(io::StreamId id) override {
        if (const auto socket = sockets_.extract(id)) socket.mapped()->gateway = nullptr;
    }

    bool is_enabled(LogLevel) const override { return true; }
    void write(LogLevel, std::string_view line) override { (log += line) += '\n'; }

    sim::SimStorage storage_;
    sim::DiskModel disk_;
    sim::ClockModel clock_;
    sim::Machine machine_;
    fakes::FakeHttp http_;
    std::map<io::StreamId, std::shared_ptr<FakeSocket>> sockets_;
    std::deque<io::StreamEvent> events_;
    uint64_t last_id_ = 0;

public:
    std::optional<Gateway> process;  // is destroyed before the machine
};

/// One connection of a Kafka client. Functions that wait for a response advance the simulation, and throw if the
/// connection closes instead.
class TestClient {
public:
    TestClient(sim::SimFixture& world, KafkaGateway& gateway, std::optional<Principal> principal = {},
               uint32_t listener = 0)
        : socket(gateway.accept(std::move(principal), listener)), world_(world) {}
    ~TestClient() {
        socket->is_closed_by_client = true;
        send_bytes("");
    }
    TestClient(const TestClient&) = delete;
    TestClient& operator=(const TestClient&) = delete;

    template <class Request, class Response>
    static std::string encode(Api<Request, Response> api, std::type_identity_t<Request> request, int32_t id = 0) {
        std::string bytes(4, '\0');
        RequestHeader header{api.key, api.version, id, "tester"};
        Codec::encoder(bytes, api.version)(header, request);
        patch_int32(bytes, 0, bytes.size() - 4);
        return bytes;
    }
    void send_bytes(const std::string& bytes) {
        socket->to_gateway += bytes;
        if (!is_closed()) socket->gateway->wake();
    }
    template <class Request, class Response>
    void send(Api<Request, Response> api, std::type_identity_t<Request> request) {
        send_bytes(encode(api, std::move(request), sent_++));
    }
    bool has_response() const { return !socket->to_client.empty(); }
    bool is_closed() const { return socket->gateway == nullptr; }
    /// Waits for a response or for the connection to close. Returns true if there is a response.
    bool wait() {
        world_.run_until([this] { return has_response() || is_closed(); });
        return has_response();
    }
    /// Returns the next response, and checks that it belongs to the oldest request.
    template <class Request, class Response>
    Response receive(Api<Request, Response> api) {
        if (!wait()) throw std::runtime_error(fmt::format("no response to API key {}", api.key));
        Codec codec = Codec::decoder(socket->to_client, api.version);
        int32_t size = 0, id = 0;
        Response response;
        codec(size, id, response);
        EXPECT_TRUE(codec.is_valid());
        EXPECT_EQ(std::ssize(socket->to_client) - std::ssize(codec.remaining()), size + 4);
        EXPECT_EQ(id, received_++);
        socket->to_client.erase(0, static_cast<size_t>(size) + 4);
        return response;
    }
    template <class Request, class Response>
    Response call(Api<Request, Response> api, std::type_identity_t<Request> request) {
        send(api, std::move(request));
        return receive(api);
    }

    // Requests for a single topic, partition or group

    ErrorCode create(const CreateTopicsRequest::Topic& topic) {
        return call(kCreateTopics, {{topic}}).topics.at(0).error;
    }
    MetadataResponse::Topic describe(const std::string& topic, bool allows_creation = false) {
        return call(kMetadata, {Values{topic}, allows_creation}).topics.at(0);
    }
    ProduceResponse::Partition produce(const std::string& topic, const std::string& batch, int32_t index = 0) {
        return only(call(kProduce, {.topics = {{topic, {{index, {batch}}}}}}));
    }
    FetchResponse::Partition fetch(const std::string& topic, int64_t offset, int32_t index = 0) {
        return only(call(kFetch, {.topics = {{topic, {{index, offset}}}}}));
    }
    /// Returns all values from `offset` to the end of the partition.
    Values read(const std::string& topic, int64_t offset = 0, int32_t index = 0) {
        for (Values all;;) {
            const FetchResponse::Partition result = fetch(topic, offset + std::ssize(all), index);
            EXPECT_EQ(result.error, ErrorCode::none);
            const Values values = values_of(result.records.data, offset + std::ssize(all));
            if (values.empty()) return all;
            all.insert(all.end(), values.begin(), values.end());
        }
    }
    ListOffsetsResponse::Partition list_offset(const std::string& topic, int64_t timestamp) {
        return only(call(kListOffsets, {{{topic, {{0, timestamp}}}}}));
    }
    ErrorCode commit(const MemberIdentity& sender, const std::string& topic, int64_t offset, int32_t index = 0) {
        return only(call(kOffsetCommit, {.sender = sender, .topics = {{topic, {{index, offset}}}}})).error;
    }
    OffsetFetchResponse::Partition committed(const std::string& group, const std::string& topic) {
        return only(call(kOffsetFetch, {group, std::vector<PerTopic<int32_t>>{{topic, {0}}}}));
    }
    ErrorCode heartbeat(const MemberIdentity& sender) { return call(kHeartbeat, {sender}).error; }
    ErrorCode log_in(const std::string& token) {
        EXPECT_EQ(call(kSaslHandshake, {"PLAIN"}).error, ErrorCode::none);
        return call(kSaslAuthenticate, {{std::string("\0user\0", 6) + token}}).error;
    }
    template <class Response>
    static typename Response::Partition only(const Response& response) {
        return response.topics.at(0).partitions.at(0);
    }

    const std::shared_ptr<FakeSocket> socket;

private:
    sim::SimFixture& world_;
    int32_t sent_ = 0, received_ = 0;
};

inline JoinGroupRequest join_request(const std::string& group, const std::string& member_id = {}) {
    return {group, 6000, 20'000, member_id, {}, "consumer", {{"range", {"subscription"}}}};
}

/// Makes `member` the only member of a stable group.
inline MemberIdentity join_alone(TestClient& member, const std::string& group) {
    const JoinGroupResponse joined = member.call(kJoinGroup, join_request(group));
    const MemberIdentity identity{group, joined.generation, joined.member_id};
    EXPECT_EQ(member.call(kSyncGroup, {identity}).error, ErrorCode::none);
    return identity;
}

/// A running cluster with two gateways and the topic `t`, which has two partitions.
struct KafkaWorld : sim::SimFixture {
    explicit KafkaWorld(uint64_t seed = 1, const sim::ClusterOptions& options = {}) : SimFixture(seed, options) {
        start_all();
        for (int32_t number : {0, 1}) restart_gateway(number);
        EXPECT_EQ(connect().create({"t", 2}), ErrorCode::none);
    }
    void restart_gateway(int32_t number) {
        gateways[number].reset();
        gateways[number].emplace(*this, number, ++starts, timeout);
        run_until([&] { return gateways[number]->is_accepting; });
    }
    TestClient connect(int32_t number = 0, std::optional<Principal> principal = {}) {
        return {*this, *gateways[number], std::move(principal)};
    }
    /// Blocks or unblocks the responses of `member` to a gateway.
    void block_responses(uint32_t member, int32_t number, bool is_blocked) {
        network.block_link(member, KafkaGateway::kFirstHost + static_cast<uint32_t>(number), is_blocked);
    }
    /// Cuts a gateway off from all members, or reconnects it.
    void cut_off(int32_t number, bool is_cut_off) {
        for (uint32_t member = 1; member <= cluster.count(); ++member) {
            block_responses(member, number, is_cut_off);
            network.block_link(KafkaGateway::kFirstHost + static_cast<uint32_t>(number), member, is_cut_off);
        }
    }
    const pb::GatewayState& shared_state() { return state(leader()).gateways().contents(cluster.id()); }
    const Registration& registration(int32_t number) { return gateways[number]->process->registration(); }
    void wait_for_coordinator(int32_t number) {
        run_until([&] {
            return registration(number).coordinator_epoch() != 0 &&
                   registration(number).state() == Registration::State::live;
        });
    }
    /// Sends a request to the leader without a gateway, and returns the response.
    client::LeaderResponse call_leader(const pb::Request& request) {
        sim::RequestClient admin(*this, 190);
        admin.send(request);
        std::optional<client::LeaderResponse> response;
        run_until([&] { return response || (response = admin.take_response()); });
        return response.value();
    }
    /// Like call_leader(), but expects the request to succeed.
    void administer(const pb::Request& request) {
        const client::LeaderResponse response = call_leader(request);
        EXPECT_FALSE(response.error) << response.error->message;
    }

    std::optional<KafkaGateway> gateways[2];
    uint64_t starts = 0;
    Duration timeout = seconds(5);  // of the gateways that are started from now on
};

}  // namespace raftd::gateway::kafka
