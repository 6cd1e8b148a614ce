// Checks the outcome of every command after a lost attempt (design.md#lost-attempts): success means that the goal
// holds, and a refusal means that no attempt ever takes effect.
#include <cstring>

#include "client/admin.h"
#include "gateway/kafka/admin_messages.h"
#include "tests/simulated/cluster/kafka_fixture.h"
#include "tests/support/sim_runner.h"

namespace raftd::sim {
namespace {

namespace kafka = gateway::kafka;
using state::State;

constexpr uint32_t kFaultyHost = 170, kOtherHost = 171;

Client connect(SimFixture& world, std::unique_ptr<SimRunner> runner, std::function<bool()> should_cancel = {}) {
    client::SessionOptions options;
    options.timeout = seconds(8);  // covers an election and a silent attempt, which takes half of it
    options.should_cancel = std::move(should_cancel);
    for (const std::string& name : world.cluster.names()) options.endpoints.push_back(name + ":7002");
    return client::make_client(std::move(runner), options);
}

/// A cluster with the topic `t`, the cursor `c` at LSN 1, a producer, and half of a checkpoint.
struct World : SimFixture {
    Client other = connect(*this, std::make_unique<SimRunner>(*this, kOtherHost));
    std::optional<kafka::KafkaGateway> gateway;
    TopicId topic = kNoTopic;

    World() : SimFixture(1, make_options()) {
        start_all();
        topic = other.create_topics({"t"}).value().front().id;
        for (const char* record : {"a", "b"}) EXPECT_TRUE(other.append(record, {.topic = "t"}));
        EXPECT_TRUE(other.set_cursor("c", Lsn{1}));
        EXPECT_FALSE(call(upload(0)).has_error());
    }
    static ClusterOptions make_options() {
        ClusterOptions options;
        options.feature_level = feature_level_max() - 1;
        return options;
    }
    /// Returns the request for one of the two bytes of a checkpoint.
    static pb::Request upload(uint64_t offset) {
        pb::Request request;
        pb::CheckpointChunk& part = *request.mutable_put_checkpoint();
        part.set_name("app");
        part.set_upto(1);
        part.set_size(2);
        part.set_sha256(std::string(32, 'h'));
        part.set_offset(offset);
        part.set_data("x");
        return request;
    }

    pb::Response call(const pb::Request& request) { return client::Admin(other).call_leader(request).value(); }
    /// Returns the state after a linearizable read.
    const State& current() {
        EXPECT_TRUE(other.retention());
        return state(leader());
    }
    const pb::GatewayState& gateways() { return current().gateways().contents(cluster.id()); }
    /// Starts a gateway, and returns its epoch as the coordinator.
    uint64_t start_gateway() {
        gateway.emplace(*this, 0, 1, seconds(10));
        run_until([&] { return gateways().table().epoch() != 0; });
        return gateways().table().epoch();
    }
    Position cursor(TopicId owner = kNoTopic, std::string_view name = "c") {
        const state::Cursor* found = current().retention().cursors().find(owner, name);
        return found != nullptr ? found->position : Position{};
    }
};

struct Command {
    const char* name;
    void (*fill)(World&, pb::Request&);
    bool (*is_goal_met)(World&);  // false until an attempt takes effect
    bool is_repeatable = true;    // false if an attempt is refused once another one has taken effect
};

pb::CursorChange& change_cursor(pb::Request& request, pb::CursorChange::Op op, uint64_t lsn) {
    pb::CursorChange& change = *request.mutable_change_cursor();
    change.set_op(op);
    change.set_name("c");
    change.set_lsn(lsn);
    return change;
}

bool has_new_topic(World& world) { return world.current().topics().find("new") != nullptr; }
bool has_moved_cursor(World& world) { return world.cursor() == Position{2}; }

// Omits `take_snapshot`, which changes nothing that a client can read, and the commands that only the leader creates.
const Command kCommands[] = {
    {"OpenProducer", [](World&, pb::Request& request) { request.mutable_open_producer()->set_name("p"); },
     [](World& world) { return world.current().producers().find("p") != nullptr; }},
    {"CloseProducer",
     [](World& world, pb::Request& request) {
         request.mutable_open_producer()->set_name("p");
         const pb::ProducerResponse opened = world.call(request).producer();
         request.ParseFromString(client::close_producer_request(opened.id(), opened.epoch()));
     },
     [](World& world) { return world.current().producers().find("p") == nullptr; }},
    {"CreateTopic", [](World&, pb::Request& request) { request.mutable_create_topics()->add_names("new"); },
     has_new_topic},
    {"CreateTopicExclusively",
     [](World&, pb::Request& request) {
         request.mutable_create_topics()->add_names("new");
         request.mutable_create_topics()->set_is_exclusive(true);
     },
     has_new_topic, false},
    {"DeleteTopicsInALargeRequest",
     [](World& world, pb::Request& request) {
         request.mutable_delete_topics()->add_topics()->set_id(raw(world.topic));
         for (uint64_t id = 1; id < kTopicsPerCommandMax; ++id)
             request.mutable_delete_topics()->add_topics()->set_id(id << 40);
     },
     [](World& world) { return world.current().topics().find("t") == nullptr; }},
    {"Trim", [](World&, pb::Request& request) { request.mutable_trim()->set_before(2); },
     [](World& world) { return world.current().trim_point() == Lsn{2}; }},
    {"TrimTopic",
     [](World& world, pb::Request& request) {
         request.mutable_trim_topic()->set_topic(raw(world.topic));
         request.mutable_trim_topic()->set_before(2);
     },
     [](World& world) { return world.other.locate(Location::first(), "t").value() == Position{2}; }},
    {"Erase",
     [](World& world, pb::Request& request) {
         EXPECT_TRUE(world.other.trim(Lsn{2}));
         request.mutable_erase();
     },
     [](World& world) { return world.current().cleaning().erasure().erase_requested != Index{}; }},
    {"PutCheckpoint", [](World&, pb::Request& request) { request = World::upload(1); },
     [](World& world) { return world.current().retention().checkpoints().latest() != nullptr; }},
    {"DeleteCheckpoint",
     [](World& world, pb::Request& request) {
         request.mutable_delete_checkpoint()->set_id(world.other.checkpoints().value().front().id);
     },
     [](World& world) { return world.current().retention().checkpoints().all().empty(); }},
    {"SetCursor", [](World&, pb::Request& request) { change_cursor(request, pb::CursorChange::SET, 2); },
     has_moved_cursor},
    {"AdvanceCursor", [](World&, pb::Request& request) { change_cursor(request, pb::CursorChange::ADVANCE, 2); },
     has_moved_cursor},
    {"CompareAndSetCursor",
     [](World&, pb::Request& request) { change_cursor(request, pb::CursorChange::SET, 2).set_expected_lsn(1); },
     has_moved_cursor},
    {"DeleteCursor", [](World&, pb::Request& request) { change_cursor(request, pb::CursorChange::REMOVE, 0); },
     [](World& world) { return world.cursor() == Position{}; }},
    {"ChangeRetention", [](World&, pb::Request& request) { request.mutable_change_retention()->set_records(9); },
     [](World& world) { return world.current().retention().policy().records == 9; }},
    {"ChangeRule", [](World&, pb::Request& request) { request.mutable_change_rule()->set_pattern("t"); },
     [](World& world) { return !world.current().topic_retention().rules().empty(); }},
    {"ChangeSettings",
     [](World& world, pb::Request& request) {
         request.mutable_change_settings()->set_topic(raw(world.topic));
         request.mutable_change_settings()->mutable_settings()->set_retention_ms(86'400'000);
     },
     [](World& world) { return world.other.topic("t").value().policy.has_value(); }},
    {"ChangeTokens",
     [](World&, pb::Request& request) { request.mutable_change_tokens()->add_revoke_keys()->set_id(UINT64_MAX); },
     [](World& world) { return !world.gateways().tokens().revoked_keys().empty(); }},
    {"RaiseFeature", [](World&, pb::Request& request) { request.mutable_raise_feature(); },
     [](World& world) { return world.current().feature_level() == feature_level_max(); }},
    {"CommitOffsets",
     [](World& world, pb::Request& request) {
         pb::CommitOffsets& commit = *request.mutable_commit_offsets();
         commit.set_name("kafka/g");
         commit.set_coordinator_epoch(world.start_gateway());
         commit.add_cursors()->set_lsn(2);
     },
     [](World& world) { return world.cursor(kNoTopic, "kafka/g") == Position{2}; }},
    {"StoreGroups",
     [](World& world, pb::Request& request) {
         request.mutable_store_groups()->set_epoch(world.start_gateway());
         request.mutable_store_groups()->set_serial(99);
     },
     [](World& world) { return world.gateways().groups_serial() == 99; }},
};

struct Fault {
    enum class Sequel : uint8_t { recovery, refusal, timeout };

    uint32_t attempt = 0;       // the number of earlier attempts, which include the request for a precondition
    bool hits_request = false;  // otherwise, the response
    bool is_delay = false;      // the frame arrives after the call has ended; otherwise, the connection is reset
    bool has_election = false;
    Sequel sequel = Sequel::recovery;  // what happens to the later attempts
};

/// Applies a Fault to the attempts of one kind of request.
class FaultyRunner final : public SimRunner, io::Network {
public:
    FaultyRunner(World& world, const Fault& fault, pb::Request::BodyCase kind)
        : SimRunner(world, kFaultyHost), world_(world), fault_(fault), kind_(kind) {}

    bool has_struck = false;
    std::optional<pb::Request> delayed;

    io::Network& network() override { return *this; }
    bool turn(io::Handler& handler, Instant until) override {
        filter_.next = &handler;
        const bool has_turned = SimRunner::turn(filter_, until);
        if (has_struck || !filter_.has_lost) return has_turned;

        has_struck = true;
        if (!fault_.is_delay) world_.network.reset_between(kFaultyHost, kFaultyHost);
        if (const uint32_t leader = world_.leader(); fault_.has_election) {
            world_.cluster.kill(leader);
            world_.cluster.start(leader);
        }
        return has_turned;
    }

private:
    /// Discards the response on `stream`.
    struct Filter final : io::Handler {
        io::Handler* next = nullptr;
        std::optional<uint32_t> stream;
        bool has_lost = false;

        void handle(io::Event& event) override {
            const auto* frame = std::get_if<io::Frame>(&event.payload);
            if (frame == nullptr || frame->stream != stream) return next->handle(event);
            has_lost |= proto::FrameType{frame->type} == proto::FrameType::response;
        }
        void end_turn(Instant now) override { next->end_turn(now); }
    };

    void send(io::ConnId conn, std::span<const Slice> parts) override {
        proto::FrameHeader header;
        std::memcpy(&header, parts[0].view().data(), sizeof header);
        pb::Request request;
        if (proto::FrameType{header.type} == proto::FrameType::request)
            request.ParseFromString(
                std::string(as_text(proto::extract_message(parts[0].view().subspan(sizeof header)))));
        if (request.body_case() != kind_) return SimRunner::network().send(conn, parts);

        const uint32_t attempt = attempts_++;
        if (attempt > fault_.attempt && fault_.sequel == Fault::Sequel::refusal) {
            request.mutable_trim()->set_before(0);  // stands for any refusal, such as that of a revoked client
            const Slice invalid = client::make_request_frame(header.stream, request.SerializeAsString());
            return SimRunner::network().send(conn, {&invalid, 1});
        }
        if (attempt == fault_.attempt && fault_.hits_request) {
            filter_.has_lost = true;
            if (fault_.is_delay) delayed = request;
            return;
        }
        if (attempt == fault_.attempt) filter_.stream = header.stream;
        SimRunner::network().send(conn, parts);
    }
    io::ConnId connect(io::ConnClass kind, std::string_view address) override {
        return SimRunner::network().connect(kind, address);
    }
    int listen(io::ConnClass kind, std::string_view address) override {
        return SimRunner::network().listen(kind, address);
    }
    uint64_t queued_bytes(io::ConnId conn) override { return SimRunner::network().queued_bytes(conn); }
    uint64_t unacknowledged_bytes(io::ConnId conn) override { return SimRunner::network().unacknowledged_bytes(conn); }
    void pause_reading(io::ConnId conn, bool paused) override { SimRunner::network().pause_reading(conn, paused); }
    void close(io::ConnId conn) override { SimRunner::network().close(conn); }

    World& world_;
    const Fault fault_;
    const pb::Request::BodyCase kind_;
    Filter filter_;
    uint32_t attempts_ = 0;
};

/// Sends `command` with `fault`, and checks the outcome. Returns false if the command needs too few attempts for it.
bool check_outcome(const Command& command, const Fault& fault) {
    SCOPED_TRACE(fmt::format("attempt {}, hits_request {}, is_delay {}, has_election {}, sequel {}", fault.attempt,
                             fault.hits_request, fault.is_delay, fault.has_election, static_cast<int>(fault.sequel)));
    World world;
    pb::Request request;
    command.fill(world, request);
    EXPECT_FALSE(command.is_goal_met(world));

    auto owned_runner = std::make_unique<FaultyRunner>(world, fault, request.body_case());
    const FaultyRunner& runner = *owned_runner;
    const auto has_timed_out = [&] { return runner.has_struck && fault.sequel == Fault::Sequel::timeout; };
    client::Admin admin(connect(world, std::move(owned_runner), has_timed_out));
    EXPECT_TRUE(admin.connect(seconds(5)) && admin.connect_leader(seconds(5)));
    const Result<pb::Response> response = admin.call_leader(request);
    if (!runner.has_struck) return false;

    const Errc outcome = response ? static_cast<Errc>(response->error().code()) : response.error().code;
    EXPECT_TRUE(outcome != Errc::ok || command.is_goal_met(world)) << "a success has not reached the goal";
    if (runner.delayed) world.call(*runner.delayed);
    const bool is_refusal = outcome != Errc::ok && outcome != Errc::unknown;
    EXPECT_FALSE(is_refusal && command.is_goal_met(world)) << "a refused command has taken effect";

    // Always reporting an unknown outcome would pass the checks above.
    const bool must_succeed = fault.sequel == Fault::Sequel::recovery && (command.is_repeatable || fault.hits_request);
    EXPECT_TRUE(outcome == Errc::ok || !must_succeed) << response->error().message();
    const bool asks_for_precondition = fault.attempt == 0 && proto::properties_of(request).needs_precondition;
    EXPECT_FALSE(asks_for_precondition && outcome == Errc::unknown) << "the lost attempt could not take effect";
    return true;
}

struct SimLostAttempt : testing::TestWithParam<Command> {};
INSTANTIATE_TEST_SUITE_P(Commands, SimLostAttempt, testing::ValuesIn(kCommands),
                         [](const auto& test) { return test.param.name; });

TEST_P(SimLostAttempt, LeavesTheOutcomeTruthful) {
    using enum Fault::Sequel;
    for (uint32_t attempt = 0; attempt < 2; ++attempt)
        for (uint32_t bits = 0; bits < 8; ++bits)
            for (const Fault::Sequel sequel : {recovery, refusal, timeout}) {
                const Fault fault{attempt, (bits & 1) != 0, (bits & 2) != 0, (bits & 4) != 0, sequel};
                if (check_outcome(GetParam(), fault)) continue;
                EXPECT_EQ(attempt, 1u);
                return;
            }
}

struct SimGatewayChange : World, testing::Test {
    SimGatewayChange() { start_gateway(); }

    fakes::FakeResponse& send(const std::string& method, const std::string& target) {
        gateway->wake();
        return gateway->http().responses.at(gateway->http().send_request(method, target));
    }
    int status_of(const fakes::FakeResponse& response) {
        run_until([&] { return response.is_finished(); });
        return response.status;
    }
    void block_responses(bool is_blocked) { network.block_link(leader(), kafka::KafkaGateway::kFirstHost, is_blocked); }
    /// Loses the response to the next command, and deletes the topic before the gateway can repeat that command.
    void lose_response_and_delete_topic() {
        const uint64_t committed = cluster.checker().committed();
        cluster.checker().on_created = [&](ByteView) { block_responses(true); };
        run_until([&] { return cluster.checker().committed() > committed; });
        cluster.checker().on_created = nullptr;
        EXPECT_TRUE(other.delete_topics({"t"}));
        network.reset_between(kafka::KafkaGateway::kFirstHost, leader());
        block_responses(false);
    }
};

TEST_F(SimGatewayChange, HttpRefusalAfterALostAttemptIsUnknown) {
    const auto& trimmed = send("POST", fmt::format("/v1/trim?before=2&topic=t&topic_id={}", topic));
    lose_response_and_delete_topic();
    EXPECT_EQ(status_of(trimmed), 504) << trimmed.body;
}

TEST_F(SimGatewayChange, AttemptWithTheCallersPreconditionCanBeLost) {
    const std::string target = fmt::format("/v1/cursors/c?position=2&topic=t&topic_id={}&precondition=", topic);
    const auto& refused = send("PUT", target + "new");
    ASSERT_EQ(status_of(refused), 412);
    const auto& moved = send("PUT", target + refused.value("precondition"));
    lose_response_and_delete_topic();
    EXPECT_EQ(status_of(moved), 504) << moved.body;
}

TEST_F(SimGatewayChange, KafkaRefusalAfterALostAttemptIsUnknown) {
    kafka::TestClient admin(*this, *gateway);
    admin.send(kafka::kDeleteRecords, {{{"t", {{0, 1}}}}});
    lose_response_and_delete_topic();
    EXPECT_EQ(kafka::TestClient::only(admin.receive(kafka::kDeleteRecords)).error, kafka::ErrorCode::request_timed_out);
}

TEST_F(SimGatewayChange, DeletionSparesAnUploadThatCompletesMeanwhile) {
    block_responses(true);
    const auto& deleted = send("DELETE", "/v1/checkpoints/1?name=app");
    run_for(milliseconds(100));  // the leader lists the incomplete upload
    EXPECT_FALSE(call(upload(1)).has_error());
    block_responses(false);
    EXPECT_EQ(status_of(deleted), 409);

    const uint64_t id = other.checkpoints().value().at(0).id;
    EXPECT_EQ(status_of(send("DELETE", fmt::format("/v1/checkpoints/1?name=app&id={}&incomplete=true", id))), 409);
    EXPECT_EQ(status_of(send("DELETE", fmt::format("/v1/checkpoints/1?name=app&id={}", id + 1))), 404);
    EXPECT_EQ(status_of(send("DELETE", fmt::format("/v1/checkpoints/1?name=app&id={}", id))), 204);
}

}  // namespace
}  // namespace raftd::sim
