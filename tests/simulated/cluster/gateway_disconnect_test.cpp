// Disconnects a client at every wait of the requests that run on fibers. Without this test, a function that is unwound
// at one particular wait could keep its stack, a query or memory, until its caller could make no more requests.
#include "gateway/backend/fiber.h"
#include "tests/simulated/cluster/kafka_fixture.h"

namespace raftd::gateway::kafka {
namespace {

struct SimGatewayDisconnect : testing::Test, KafkaWorld {
    /// Calls `disconnect` after the given number of the gateway's turns, unless `is_answered` returns true first.
    /// Returns true if the client was disconnected.
    bool interrupt(int turns, const std::function<bool()>& is_answered, const std::function<void()>& disconnect) {
        bool is_disconnected = false;
        gateway.after_turn = [&] {
            --turns;
            if (turns != 0 || is_answered()) return;
            has_seen_stack |= gateway.used(Resource::stacks) != 0;
            is_disconnected = true;
            disconnect();
            gateway.wake();
        };
        gateway.wake();
        run_until([&] { return is_disconnected || is_answered(); });
        gateway.after_turn = nullptr;
        return is_disconnected;
    }
    /// Returns true if the gateway soon holds nothing. The time is shorter than any timeout.
    bool releases_everything() {
        const auto is_idle = [&] {
            for (uint8_t index = 0; Resource{index} != Resource::turns; ++index)
                if (gateway.used(Resource{index}) != 0) return false;
            return true;
        };
        for (int step = 0; step < 1000 && !is_idle(); ++step) run_for(milliseconds(1));
        return is_idle();
    }

    /// Sends `line`, which is a method and a target. `{n}` stands for the last LSN, and `{id}` and `{key}` for the
    /// fields of `earlier`.
    io::HttpId send(const std::string& line, const fakes::FakeResponse& earlier = {}) {
        const std::string text =
            fmt::format(fmt::runtime(line), fmt::arg("n", last_lsn), fmt::arg("id", earlier.value("id")),
                        fmt::arg("key", earlier.value("key")));
        const size_t body_bytes = text.starts_with("PUT /v1/checkpoints") ? 70'000 : text.starts_with("POST /v1/rec");
        gateway.wake();
        return gateway.http().send_request(text.substr(0, text.find(' ')), text.substr(text.find(' ') + 1),
                                           std::string(body_bytes, 'x'));
    }
    fakes::FakeResponse call(const std::string& line) {
        const fakes::FakeResponse& response = gateway.http().responses.at(send(line));
        run_until([&] { return response.is_finished(); });
        EXPECT_LT(response.status, 300) << line << ": " << response.body;
        return response;
    }
    void append() {
        call("POST /v1/records?topic=r");
        ++last_lsn;
    }

    /// Interrupts the Kafka request that `make` returns at each wait. Its argument is the name of a new topic.
    template <class Request, class Response>
    void check_kafka(Api<Request, Response> api, std::type_identity_t<std::function<Request(std::string)>> make) {
        SCOPED_TRACE(api.key);
        has_seen_stack = false;
        bool is_interrupted = true;
        for (int turns = 1; is_interrupted; ++turns) {
            const std::string topic = fmt::format("k{}-{}", api.key, turns);
            auto client = std::make_unique<TestClient>(*this, gateway);
            ASSERT_EQ(client->produce(client->describe(topic, true).name, make_batch({"a", "b"})).error,
                      ErrorCode::none);

            client->send(api, make(topic));
            is_interrupted = interrupt(
                turns, [&] { return client && client->has_response(); }, [&] { client.reset(); });
            client.reset();
            ASSERT_TRUE(releases_everything()) << "after " << turns << " turns";
        }
        EXPECT_TRUE(has_seen_stack);
    }

    KafkaGateway& gateway = *gateways[0];
    uint64_t last_lsn = 0;
    bool has_seen_stack = false;
};

TEST_F(SimGatewayDisconnect, AClientThatLeavesAtAnyWaitReleasesAllQuotas) {
    // Each row has a request, and optionally another one that prepares it.
    const std::vector<std::string> rows[] = {
        {"GET /v1/topics"},
        {"GET /v1/topics/r?first"},
        {"PUT /v1/topics/new{n}"},
        {"DELETE /v1/topics/old{n}", "PUT /v1/topics/old{n}"},
        {"DELETE /v1/topics/old{n}@*", "PUT /v1/topics/old{n}"},
        {"PUT /v1/cursors/c?topic=r&position=first"},
        {"GET /v1/cursors/c?topic=r"},
        {"GET /v1/cursors"},
        {"DELETE /v1/cursors/d", "PUT /v1/cursors/d?lsn={n}"},
        {"GET /v1/groups"},
        {"POST /v1/producers?name=job"},
        {"GET /v1/producers/job"},
        {"DELETE /v1/producers/{id}?key={key}&epoch=1", "POST /v1/producers"},
        {"PUT /v1/checkpoints/{n}?name=app"},
        {"GET /v1/checkpoints"},
        {"GET /v1/checkpoints/latest?name=app"},
        {"DELETE /v1/checkpoints/{n}?name=app", "PUT /v1/checkpoints/{n}?name=app"},
        {"GET /v1/retention"},
        {"PUT /v1/retention?records=1000000"},
        {"GET /v1/retention/rules"},
        {"PUT /v1/retention/rules?pattern=x{n}&age=1d"},
        {"DELETE /v1/retention/rules?pattern=x"},
        {"POST /v1/retention/resume"},
        {"POST /v1/trim?before=1h"},
        {"POST /v1/erase"},
    };
    for (const std::vector<std::string>& row : rows) {
        SCOPED_TRACE(row[0]);
        has_seen_stack = false;
        for (int turns = 1;; ++turns) {
            append();
            const io::HttpId id = send(row[0], row.size() > 1 ? call(row[1]) : fakes::FakeResponse());
            const fakes::FakeResponse& response = gateway.http().responses.at(id);
            const bool is_interrupted = interrupt(
                turns, [&] { return response.is_finished(); }, [&] { gateway.http().disconnect(id); });
            ASSERT_TRUE(releases_everything()) << "after " << turns << " turns";
            if (is_interrupted) continue;
            EXPECT_LT(response.status, 300) << response.body;
            break;
        }
        EXPECT_TRUE(has_seen_stack);
    }

    check_kafka(kMetadata, [](const std::string& topic) { return MetadataRequest{Values{topic + "-new"}, true}; });
    check_kafka(kDescribeLogDirs, [](const std::string&) { return DescribeLogDirsRequest(); });
    check_kafka(kCreateTopics, [](const std::string& topic) { return CreateTopicsRequest{{{topic + "-new", 2}}}; });
    check_kafka(kCreatePartitions, [](const std::string& topic) { return CreatePartitionsRequest{{{topic, 3}}}; });
    check_kafka(kDescribeConfigs, [](const std::string& topic) { return DescribeConfigsRequest{{{.name = topic}}}; });
    check_kafka(kIncrementalAlterConfigs, [](const std::string& topic) {
        return IncrementalAlterConfigsRequest{{{ResourceType::topic, topic, {{"retention.ms", "86400000"}}}}};
    });
    check_kafka(kDeleteRecords, [](const std::string& topic) { return DeleteRecordsRequest{{{topic, {{0, 1}}}}}; });
    check_kafka(kDeleteTopics, [](const std::string& topic) { return DeleteTopicsRequest{Values{topic}}; });
}

// Without a limit on the stacks, waiting requests could exceed memory_bytes_max.
TEST_F(SimGatewayDisconnect, RequestsBeyondTheStacksWaitWithoutOne) {
    for (uint32_t member = 1; member <= cluster.count(); ++member) block_responses(member, 0, true);
    std::vector<io::HttpId> ids;
    for (int i = 0; i < 200; ++i) {
        gateway.http().peer = fmt::format("10.0.0.{}", i / 40);
        ids.push_back(send("GET /v1/retention"));
    }
    run_for(milliseconds(100));
    const uint64_t budget_bytes = MemoryBudget(gateway.process->settings()).stack_bytes;
    EXPECT_GT(gateway.used(Resource::stacks), 0u);
    EXPECT_LE(gateway.used(Resource::stacks) * Fiber::kStackBytes, budget_bytes);

    for (uint32_t member = 1; member <= cluster.count(); ++member) block_responses(member, 0, false);
    for (const io::HttpId id : ids) {
        run_until([&] { return gateway.http().responses.at(id).is_finished(); });
        EXPECT_EQ(gateway.http().responses.at(id).status, 200);
    }
}

TEST_F(SimGatewayDisconnect, TransfersThatWaitForMemoryHoldNoStack) {
    append();
    const std::string target = "/v1/checkpoints/1?name=app", data(300'000, 'x');  // more than one part
    auto& responses = gateway.http().responses;
    const io::HttpId stored = gateway.http().send_request("PUT", target, data);
    gateway.wake();
    run_until([&] { return responses.at(stored).is_finished(); });

    std::vector<io::HttpId> downloads;
    for (int i = 0; i < 50; ++i) responses.at(downloads.emplace_back(send("GET " + target))).queued = 1;
    run_for(milliseconds(200));
    const io::HttpId upload = gateway.http().send_request("PUT", target, data);
    gateway.wake();
    run_for(milliseconds(200));
    call("PUT /v1/cursors/c?lsn=1");
    EXPECT_FALSE(responses.at(downloads.back()).begun || responses.at(upload).begun);
    EXPECT_EQ(gateway.used(Resource::stacks), 0u);

    for (const io::HttpId id : downloads) responses.at(id).queued = 0;
    gateway.wake();
    for (const io::HttpId id : downloads) {
        run_until([&] { return responses.at(id).is_finished(); });
        EXPECT_TRUE(responses.at(id).body == data) << responses.at(id).status;
    }
    run_until([&] { return responses.at(upload).is_finished(); });
    EXPECT_EQ(responses.at(upload).status, 200);
}

TEST_F(SimGatewayDisconnect, AKafkaRequestWithoutAStackDelaysNoCommitAndGetsAnErrorCode) {
    wait_for_coordinator(0);
    TestClient deleter = connect(), client = connect();
    Quotas::Usage others(const_cast<Quotas&>(gateway.process->quotas()), gateway.peer);
    others.set(Resource::stacks, gateway.process->quotas().limit(Resource::stacks));

    deleter.send(kOffsetDelete, {"g"});
    run_for(milliseconds(100));
    EXPECT_EQ(client.commit({"g"}, "t", 1), ErrorCode::none);
    EXPECT_FALSE(deleter.has_response());

    EXPECT_EQ(deleter.receive(kOffsetDelete).error, ErrorCode::coordinator_not_available);
    EXPECT_EQ(client.committed("g", "t").error, ErrorCode::not_coordinator);
    EXPECT_EQ(client.create({"new", 1}), ErrorCode::request_timed_out);
    EXPECT_EQ(client.call(kDeleteGroups, {Values{"g"}}).results.at(0).error, ErrorCode::coordinator_not_available);
}

}  // namespace
}  // namespace raftd::gateway::kafka
