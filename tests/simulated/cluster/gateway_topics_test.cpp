// Tests topics over HTTP against simulated members: stale topic IDs, concurrent conditions, the hand-over of readers
// to the shared tail, and deletions at awkward moments.
#include <regex>
#include <sstream>

#include "sim/gateways/process.h"
#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

using fakes::FakeResponse;

/// A gateway process and the HTTP client that uses it.
class TopicGateway final : public GatewayProcess {
public:
    TopicGateway(SimFixture& world, uint32_t host)
        : GatewayProcess(world, host,
                         {.session = {.endpoints = world.cluster.committed_addresses(), .seed = host},
                          .settings = {.memory_bytes_max = 512u << 20,
                                       .connections_max = 4096,
                                       .caller_connections_max = 4096,
                                       .caller_streams_max = 4096}}),
          world_(world) {}

    /// Starts a request. The result fills in as the simulation runs.
    FakeResponse& send(const std::string& method, const std::string& target, const std::string& body = {},
                       io::HttpHeaders headers = {}, size_t chunk_bytes = SIZE_MAX) {
        wake();
        return http().responses.at(http().send_request(method, target, body, std::move(headers), chunk_bytes));
    }
    const FakeResponse& wait(const FakeResponse& response) {
        world_.run_until([&] { return response.is_finished(); }, seconds(20));
        return response;
    }
    const FakeResponse& call(const std::string& method, const std::string& target, const std::string& body = {}) {
        return wait(send(method, target, body));
    }
    const FakeResponse& get(const std::string& target) { return call("GET", target); }
    const FakeResponse& append(const std::string& query, const std::string& body) {
        return call("POST", "/v1/records?" + query, body);
    }
    /// Deletes the topic, and creates it again by appending `record`.
    void recreate(const std::string& name, const std::string& record) {
        EXPECT_EQ(call("DELETE", "/v1/topics/" + name).status, 204);
        EXPECT_EQ(append("topic=" + name, record).value("first_position"), "1");
    }
    /// Returns the number of tails that all members serve together.
    int count_tails() {
        std::istringstream lines(get("/metrics").body);
        int tails = 0;
        for (std::string line; std::getline(lines, line);)
            if (line.starts_with("raftd_tails{")) tails += std::stoi(line.substr(line.rfind(' ')));
        return tails;
    }

private:
    SimFixture& world_;
};

/// `other` changes topics without the knowledge of `gate`.
struct SimGatewayTopics : ::testing::Test, SimFixture {
    explicit SimGatewayTopics(uint32_t level = feature_level_max()) : SimFixture(1, {.feature_level = level}) {
        start_all();
    }
    static std::string outcome(const FakeResponse& response) {
        return std::to_string(response.status) + " " + response.value("code");
    }
    TopicGateway gate{*this, 180}, other{*this, 181};
    Random chance{7};
};

TEST_F(SimGatewayTopics, ReadsCountInPositions) {
    gate.append("", "plain");
    const FakeResponse& first = gate.append("topic=orders&format=lines", "a\nb\n");
    gate.append("topic=mail", "x");
    EXPECT_EQ(gate.append("topic=orders&expect_position=3", "c").value("first_lsn"), "5");
    for (const auto& [query, expected] : {std::pair{"from=first", "a\nb\nc\n"},
                                          {"from=2&to=2", "b\n"},
                                          {"last=2", "b\nc\n"},
                                          {"from=4", ""},
                                          {"from=@0&to=@2096-01-01T00:00Z", "a\nb\nc\n"}}) {
        const FakeResponse& range = other.get(std::string("/v1/records?topic=orders&format=lines&") + query);
        EXPECT_EQ(range.body, expected) << query;
        EXPECT_EQ(range.header("Raftd-Count"), std::to_string(range.body.size() / 2)) << query;
        EXPECT_EQ(range.header("Raftd-Topic-Id"), first.value("topic_id")) << query;
    }
    const FakeResponse& single = other.get("/v1/records/3?topic=orders");
    EXPECT_EQ(single.body + single.header("Raftd-Position") + single.header("Raftd-Lsn"), "c35");
    EXPECT_EQ(other.get("/v1/records?from=4&count=1").value("topic"), "mail");
    EXPECT_EQ(other.get("/v1/records/4?topic=orders").value("last_position"), "3");
    EXPECT_EQ(other.get("/v1/records?topic=order").value("hint"), "did you mean orders?");
    EXPECT_EQ(outcome(other.get("/v1/records?topic=mail&topic_id=" + first.value("topic_id"))), "409 no_topic");
    EXPECT_EQ(outcome(other.append("topic=mail&topic_id=" + first.value("topic_id"), "y")), "404 no_topic");
    EXPECT_EQ(outcome(gate.append("topic=new&expect_position=2", "y")), "404 no_topic");
    EXPECT_EQ(gate.append("topic=new&format=lines", "").value("count"), "0");
    const FakeResponse& page = gate.get("/v1/topics?limit=1");
    EXPECT_EQ(page.value("name") + " " + page.value("more") + " " + page.value("total"), "mail true 2");
    EXPECT_EQ(gate.get("/v1/topics?after=mail").value("next_position"), "4");
}

// One refusal reveals the topic's next position, so the other stale writers need no round trips of their own.
TEST_F(SimGatewayTopics, OneFailedPositionRefusesTheWaitingOnes) {
    gate.append("topic=t", "first");
    const auto measure_refusals = [&](int count) {
        const Instant start = kernel.now();
        std::vector<const FakeResponse*> stale;
        for (int i = 0; i < count; ++i) stale.push_back(&gate.send("POST", "/v1/records?topic=t&expect_position=1"));
        for (const FakeResponse* response : stale) EXPECT_EQ(gate.wait(*response).status, 412);
        return kernel.now() - start;
    };
    measure_refusals(1);  // opens the session for conditions
    EXPECT_LT(measure_refusals(100), measure_refusals(1) * 10);
}

// Each step finds the ID of a deleted topic in the gateway's cache.
TEST_F(SimGatewayTopics, AStaleIdIsReplacedOnlyIfTheRequestAllowsIt) {
    gate.append("topic=t", "old");
    other.recreate("t", "a");
    const FakeResponse& upload = gate.wait(
        gate.send("POST", "/v1/records?topic=t&format=lines", "b\nc\nd\n", {{"transfer-encoding", "chunked"}}, 2));
    EXPECT_EQ(upload.value("first_position") + upload.value("last_position"), "24") << upload.body;
    other.recreate("t", "e");
    EXPECT_EQ(outcome(gate.append("topic=t&topic_id=" + upload.value("topic_id"), "x")), "404 no_topic");
    gate.get("/v1/topics/t");
    other.recreate("t", "f");
    EXPECT_EQ(gate.append("topic=t&expect_position=3", "x").value("next_position"), "2");
    other.recreate("t", "g");
    EXPECT_EQ(gate.get("/v1/records?topic=t&format=lines").body, "g\n");
    other.recreate("t", "h");
    EXPECT_EQ(gate.call("PUT", "/v1/cursors/c?topic=t&position=2").status, 204);
    EXPECT_EQ(other.get("/v1/cursors?topic=t").value("position"), "2");
    other.recreate("t", "i");
    EXPECT_EQ(gate.call("DELETE", "/v1/topics/t").status, 204);
    EXPECT_EQ(other.append("topic=t&expect_position=1", "j").status, 200);
}

// The checksum that identifies a retry covers the topic's ID, so the leader sees different data.
TEST_F(SimGatewayTopics, ANumberedRetrySucceedsThroughAGatewayWithAStaleId) {
    gate.append("topic=t", "old");
    other.recreate("t", "a");
    const FakeResponse& producer = other.call("POST", "/v1/producers");
    const std::string query =
        "topic=t&producer=" + producer.value("id") + "&key=" + producer.value("key") + "&epoch=1&sequence=1";
    EXPECT_EQ(other.append(query, "b").value("first_position"), "2");
    const FakeResponse& retry = gate.append(query, "b");
    EXPECT_EQ(retry.value("first_position") + " " + retry.value("repeated"), "2 true") << retry.body;
    EXPECT_EQ(outcome(gate.append(query, "different")), "409 sequence_reused");
}

// The gateway creates the topics of concurrent appends with one atomic request.
TEST_F(SimGatewayTopics, ARefusedNameDoesNotFailOtherAppends) {
    gate.append("topic=warm", "connects to the leader");
    const FakeResponse &first = gate.send("POST", "/v1/records?topic=a", "x"),
                       &refused = gate.send("POST", "/v1/records?topic=b/../c", "x"),
                       &last = gate.send("POST", "/v1/records?topic=d", "x");
    EXPECT_EQ(gate.wait(first).status, 200);
    EXPECT_EQ(outcome(gate.wait(refused)), "400 bad_input");
    EXPECT_EQ(gate.wait(last).status, 200);
}

TEST_F(SimGatewayTopics, AnUploadNeverContinuesInANewTopic) {
    const FakeResponse& upload = gate.send("POST", "/v1/records?topic=t&format=lines", std::string(2000, '\n'),
                                           {{"transfer-encoding", "chunked"}}, 1);
    run_until([&] { return raw(cluster.checker().committed_lsn_end()) > 5; });
    other.recreate("t", "new");
    EXPECT_EQ(outcome(gate.wait(upload)), "422 partially_committed");
    EXPECT_EQ(upload.value("cause"), "no_topic");
    EXPECT_EQ(upload.value("last_position"), upload.value("committed"));
    EXPECT_EQ(other.get("/v1/records?topic=t&format=lines").body, "new\n");
}

/// Returns JSON lines whose data counts from `first` to before `end`, and which rotate through `topics` topics.
std::string alternating_lines(int first, int end, int topics) {
    std::string lines;
    for (int i = first; i < end; ++i)
        lines += "{\"topic\":\"t" + std::to_string(i % topics) + "\",\"data\":\"" + std::to_string(i) + "\"}\n";
    return lines;
}

/// Returns the numbers from 0 to before `end`, one on each line.
std::string counted_lines(int end) {
    std::string lines;
    for (int i = 0; i < end; ++i) lines += std::to_string(i) + "\n";
    return lines;
}

// An upload that waited for each lookup or commit would take as long as a thousand appends.
TEST_F(SimGatewayTopics, AnUploadSharesItsLookupsAndCommitsAmongTopics) {
    gate.append("topic=warm", "connects to the leader");
    Instant start = kernel.now();
    for (int i = 0; i < 100; ++i) gate.append("topic=warm", "x");
    const Duration hundred_appends = kernel.now() - start;

    // The topics are new at first. Then the gateway has the IDs of deleted topics in its cache.
    for (int round = 0; round < 2; ++round) {
        start = kernel.now();
        const FakeResponse& upload = gate.append("format=jsonl", alternating_lines(0, 1200, 300));
        EXPECT_LT(kernel.now() - start, hundred_appends);
        EXPECT_EQ(upload.value("count") + " " + upload.value("batches") + upload.value("topic"), "1200 1200");
        EXPECT_EQ(other.get("/v1/records?format=lines&from=" + upload.value("first_lsn")).body, counted_lines(1200));
        EXPECT_EQ(other.get("/v1/records?format=lines&topic=t7").body, "7\n307\n607\n907\n");
        for (int i = 0; i < 300 && round == 0; ++i) other.call("DELETE", "/v1/topics/t" + std::to_string(i));
    }
}

// Many appends are in flight when the leader refuses the first record for the deleted topic.
TEST_F(SimGatewayTopics, AnUploadToManyTopicsEndsAtTheFirstRecordForADeletedOne) {
    constexpr int kTopics = 100, kRecords = 20'000;
    const FakeResponse& upload = gate.send("POST", "/v1/records?format=jsonl", alternating_lines(0, kRecords, kTopics),
                                           {{"transfer-encoding", "chunked"}}, 8000);
    run_until([&] { return raw(cluster.checker().committed_lsn_end()) > kTopics; });
    other.recreate("t70", "new");
    ASSERT_EQ(outcome(gate.wait(upload)), "422 partially_committed");
    EXPECT_EQ(upload.value("cause") + " " + upload.value("topic") + upload.value("last_position"), "no_topic t70");

    const int committed = std::stoi(upload.value("committed"));
    EXPECT_EQ(committed % kTopics, 70);
    std::string log = other.get("/v1/records?format=lines&from=1").body;
    log.erase(log.find("new\n"), 4);
    std::string expected;  // a read omits the records of the deleted topic
    for (int i = 0; i < committed; ++i) expected += i % kTopics == 70 ? "" : std::to_string(i) + "\n";
    EXPECT_EQ(log, expected);
    EXPECT_EQ(raw(cluster.checker().committed_lsn_end()), static_cast<uint64_t>(committed) + 2);
    EXPECT_EQ(other.get("/v1/records?format=lines&topic=t70").body, "new\n");
}

// The lookups run ahead of the commits, and share a request that fails as a whole.
TEST_F(SimGatewayTopics, ARefusedNameEndsAnUploadOnlyAtItsLine) {
    const std::string refused = "{\"topic\":\"b/../c\",\"data\":\"x\"}\n";
    const FakeResponse& upload =
        gate.append("format=jsonl", alternating_lines(0, 90, 3) + refused + alternating_lines(90, 99, 3));
    EXPECT_EQ(outcome(upload) + " " + upload.value("committed"), "422 partially_committed 90") << upload.body;
    EXPECT_EQ(other.get("/v1/records?format=lines&from=1").body, counted_lines(90));
}

struct SimGatewayTopicsAtLevel6 : SimGatewayTopics {
    SimGatewayTopicsAtLevel6() : SimGatewayTopics(6) {}
};

// The output of a read has the bare name for partition 0, which is valid with a key until partition 1 exists.
TEST_F(SimGatewayTopicsAtLevel6, AnUploadCreatesAPartitionAfterItsTopic) {
    const FakeResponse& upload = gate.append("format=jsonl", R"({"topic":"t","key":"a","data":"0"})"
                                                             "\n"
                                                             R"({"topic":"t:1","key":"b","data":"1"})");
    EXPECT_EQ(upload.value("count"), "2") << upload.body;
}

TEST_F(SimGatewayTopics, ANumberedRetrySucceedsAfterTheDeletion) {
    const std::string id = gate.append("topic=t", "a").value("topic_id");
    const FakeResponse& producer = gate.call("POST", "/v1/producers");
    const std::string query = "topic=t&topic_id=" + id + "&producer=" + producer.value("id") +
                              "&key=" + producer.value("key") + "&epoch=1&sequence=";
    EXPECT_EQ(gate.append(query + "1", "b").value("first_position"), "2");
    other.recreate("t", "c");
    const FakeResponse& retry = other.append(query + "1", "b");
    EXPECT_EQ(retry.value("first_position") + " " + retry.value("repeated"), "2 true");
    EXPECT_EQ(outcome(other.append(query + "2", "d")), "404 no_topic");
}

TEST_F(SimGatewayTopics, ConditionsOfDifferentTopicsAreConcurrentAndIndependent) {
    constexpr int kTopics = 40;
    const auto target = [](int topic) {
        return "/v1/records?topic=t" + std::to_string(topic) +
               "&expect_position=" + std::to_string(kTopics - topic + 1);
    };
    for (int i = 0; i < kTopics; ++i)
        gate.append("format=lines&topic=t" + std::to_string(i), std::string(static_cast<size_t>(kTopics - i), '\n'));
    gate.append("topic=warm&expect_position=1", "opens the producer");
    std::vector<const FakeResponse*> winners, losers;
    for (int i = 0; i < kTopics; ++i) {
        winners.push_back(&gate.send("POST", target(i), "winner"));
        losers.push_back(&gate.send("POST", target(i), "loser"));
    }
    const FakeResponse& by_lsn = gate.send("POST", "/v1/records?topic=t0&expect_lsn=2", "x");
    std::set<std::string> times;
    for (size_t i = 0; i < kTopics; ++i) {
        EXPECT_EQ(gate.wait(*winners[i]).status, 200) << winners[i]->body;
        EXPECT_EQ(gate.wait(*losers[i]).value("next_position"), std::to_string(kTopics - i + 2)) << losers[i]->body;
        times.insert(winners[i]->value("timestamp_ms"));
    }
    EXPECT_LE(times.size(), 3u) << "the leader received the batches one by one";
    EXPECT_EQ(gate.wait(by_lsn).value("next_lsn"), std::to_string(raw(cluster.checker().committed_lsn_end())));
}

// A member serves only 1,024 tails. Each reader joins while its topic receives its last record, so that a record that
// is missed during the hand-over is not uncovered by a later one.
TEST_F(SimGatewayTopics, FollowersShareOneTailAndMissNothing) {
    constexpr size_t kTopics = 1100;
    std::vector<const FakeResponse*> appends, readers;
    for (size_t i = 0; i < kTopics; ++i)
        appends.push_back(&gate.send("POST", "/v1/records?topic=t" + std::to_string(i), "a"));
    for (const FakeResponse* append : appends) ASSERT_EQ(gate.wait(*append).status, 200);
    for (size_t i = 0; i < kTopics; ++i) {
        const std::string target = "/v1/records?format=lines&topic=t" + std::to_string(i);
        other.send("POST", target, "b");
        run_for(microseconds(static_cast<int64_t>(chance.below(12'000))));
        readers.push_back(&gate.send("GET", target + "&from=1&follow"));
    }
    const auto all_have = [&](const std::string& body) {
        return std::ranges::all_of(readers, [&](const FakeResponse* reader) { return reader->body == body; });
    };
    run_until([&] { return all_have("a\nb\n"); }, seconds(5));
    run_for(seconds(2));
    EXPECT_LE(other.count_tails(), 2);  // the shared tail, and possibly the probe of the leader
    for (size_t i = 0; i < kTopics; ++i) other.send("POST", "/v1/records?topic=t" + std::to_string(i), "c");
    run_until([&] { return all_have("a\nb\nc\n"); }, seconds(5));
}

// The records exceed the memory of the channels, so readers have to return to their own tails.
TEST_F(SimGatewayTopics, FollowersOfBusyTopicsMissNothing) {
    std::vector<FakeResponse*> readers;
    std::string expected;
    for (int i = 0; i < 16; ++i) {
        gate.call("PUT", "/v1/topics/t" + std::to_string(i));
        readers.push_back(&gate.send("GET", "/v1/records?format=raw&from=1&follow&topic=t" + std::to_string(i)));
        if (i % 2 == 0) readers.back()->window = 1000;
    }
    const FakeResponse& poll = gate.send("GET", "/v1/records?format=raw&from=3&count=1&follow&topic=t1");
    for (const char letter : {'a', 'b', 'c', 'd'}) {
        expected += std::string(150'000, letter);
        for (int i = 0; i < 16; ++i) other.append("topic=t" + std::to_string(i), std::string(150'000, letter));
    }
    for (FakeResponse* reader : readers) reader->window = UINT64_MAX;
    gate.wake();
    for (const FakeResponse* reader : readers) run_until([&] { return reader->body == expected; }, seconds(5));
    EXPECT_TRUE(gate.wait(poll).body == std::string(150'000, 'c'));
}

TEST_F(SimGatewayTopics, DeletionEndsReadersAtAnyMoment) {
    for (int round = 0; round < 200; ++round) {
        // In the first half, each reader opens the shared tail. In the second half, the shared tail is already open.
        if (round == 100) gate.send("GET", "/v1/records?from=end&follow");
        const std::string name = "t" + std::to_string(round), target = "/v1/records?from=1&follow&topic=" + name;
        gate.append("topic=" + name, "a");
        const FakeResponse* reader = round % 10 == 0 ? &gate.send("GET", target) : nullptr;
        if (reader != nullptr) run_for(milliseconds(100));
        other.send("DELETE", "/v1/topics/" + name);
        run_for(microseconds(static_cast<int64_t>(chance.below(12'000))));
        if (reader == nullptr) reader = &gate.send("GET", target);
        // A reader that has not found the topic waits for the next one.
        run_until([&] { return reader->aborted || (reader->begun && reader->header("Raftd-Topic-Id").empty()); },
                  seconds(20));
        ASSERT_EQ(reader->status, 200) << "round " << round;
    }
}

TEST_F(SimGatewayTopics, FollowersWaitForTheirTopic) {
    const auto stream = [&](const std::string& id) -> const FakeResponse& {
        io::HttpHeaders headers{{"accept", "text/event-stream"}};
        if (!id.empty()) headers.emplace_back("last-event-id", id);
        return gate.send("GET", "/v1/records?topic=t&from=end", {}, std::move(headers));
    };
    const auto last_id = [](const FakeResponse& response) {
        const size_t at = response.body.rfind("id: ") + 4;
        return response.body.substr(at, response.body.find('\n', at) - at);
    };
    std::vector<const FakeResponse*> readers;
    for (const std::string start : {"", "&from=end", "&last=1", "&from=first", "&from=1", "&from=-1h"})
        readers.push_back(&gate.send("GET", "/v1/records?topic=t&follow&format=raw" + start));
    const FakeResponse& events = stream("");
    EXPECT_EQ(outcome(gate.get("/v1/records?topic=t")), "404 no_topic");
    EXPECT_EQ(outcome(gate.get("/v1/records?topic=t&follow&topic_id=1024")), "409 no_topic");
    run_for(seconds(20));
    ASSERT_FALSE(events.is_finished()) << events.body;
    EXPECT_TRUE(events.body.ends_with(":\n\n")) << "no heartbeat: " << events.body;
    EXPECT_EQ(other.count_tails(), 0);
    const std::string waiting_id = last_id(events);
    other.call("PUT", "/v1/topics/t");
    run_until([&] { return last_id(events) != waiting_id; }, seconds(2));
    const std::string found_id = last_id(events);
    other.append("topic=t&format=lines", "a\nb\n");
    for (const FakeResponse* reader : readers) run_until([&] { return reader->body == "ab"; }, seconds(2));
    for (const FakeResponse* reader : {&events, &stream(waiting_id), &stream(found_id)})
        run_until([&] { return reader->value("data") == "a"; }, seconds(2));
    other.recreate("t", "new");
    for (const FakeResponse* reader : readers) EXPECT_TRUE(gate.wait(*reader).aborted);
    EXPECT_EQ(outcome(gate.wait(stream(found_id))), "409 no_topic");
}

TEST_F(SimGatewayTopics, AStreamNeverResumesInANewTopic) {
    const auto stream = [&](const std::string& query, const std::string& id) -> const FakeResponse& {
        io::HttpHeaders headers{{"accept", "text/event-stream"}};
        if (!id.empty()) headers.emplace_back("last-event-id", id);
        return gate.send("GET", "/v1/records?from=first" + query, {}, std::move(headers));
    };
    gate.append("", "plain");
    const std::string topic_id = gate.append("topic=t&format=lines", "a\nb\n").value("topic_id");
    const FakeResponse& first = stream("&topic=t", "");
    run_until([&] { return first.value("data") == "a"; });
    const std::string cluster_id = first.header("Raftd-Cluster"), prefix = cluster_id + "." + topic_id + "-";
    EXPECT_NE(first.body.find("id: " + prefix + "1\ndata: "), std::string::npos) << first.body;
    const FakeResponse& resumed = stream("&topic=t", prefix + "1");
    run_for(seconds(1));
    gate.append("topic=t", "c");
    run_until([&] { return resumed.body.find("id: " + prefix + "3\n") != std::string::npos; });
    EXPECT_EQ(resumed.value("data"), "b");
    EXPECT_EQ(gate.wait(stream("", prefix + "1")).status, 400);
    EXPECT_EQ(gate.wait(stream("&topic=t", cluster_id + "-1")).status, 400);
    other.recreate("t", "new");
    EXPECT_TRUE(gate.wait(resumed).aborted);
    for (TopicGateway* informed : {&other, &gate}) {
        informed->get("/v1/topics/t");
        EXPECT_EQ(outcome(gate.wait(stream("&topic=t", prefix + "0"))), "409 no_topic");
    }
}

// A stalled reader releases its buffers, and fetches the records again after their topic has become null.
TEST_F(SimGatewayTopics, ADeletionDoesNotSpliceAStalledRead) {
    gate.append("topic=a-long-name&format=lines", std::string(3000, '\n'));
    gate.append("topic=a-long-name", std::string(300'000, 'x'));
    gate.append("topic=a-long-name", "last");
    const std::string before = gate.get("/v1/records?from=1").body;
    std::vector<FakeResponse*> readers;
    for (const uint64_t window : {uint64_t{1}, uint64_t{100'000}, before.size() - 250'000}) {
        readers.push_back(&gate.send("GET", "/v1/records?from=1"));
        readers.back()->window = window;
    }
    run_for(seconds(3));
    other.call("DELETE", "/v1/topics/a-long-name");
    run_for(seconds(1));
    const std::string after = gate.get("/v1/records?from=1&allow_gaps=false").body;
    for (FakeResponse* reader : readers) {
        const size_t sent = reader->body.size();
        reader->window = UINT64_MAX;
        gate.wake();
        ASSERT_TRUE(gate.wait(*reader).ended);
        // The record that was in progress keeps its name, and all later records have none.
        const size_t end = before.find('\n', sent - 1) + 1;
        size_t rest = 0;
        for (const char c : std::string_view(before).substr(0, end))
            if (c == '\n') rest = after.find('\n', rest) + 1;
        EXPECT_LT(rest, after.size());
        EXPECT_TRUE(reader->body == before.substr(0, end) + after.substr(rest)) << sent;
    }
}

// Retention

TEST_F(SimGatewayTopics, ARuleKeepsItsTopicsThroughATrimOfTheLog) {
    EXPECT_EQ(gate.call("PUT", "/v1/retention/rules?pattern=audit/*&age=7y").value("age_ms"), "220752000000");
    gate.append("topic=audit/a&format=lines", "a\nb\nc\n");
    gate.append("topic=debug&format=lines", "x\ny\n");
    gate.call("PUT", "/v1/cursors/slow?lsn=5&hold");
    EXPECT_EQ(outcome(gate.call("POST", "/v1/trim?before=7")), "416 beyond_end");
    EXPECT_EQ(gate.call("POST", "/v1/trim?before=7").value("last_lsn"), "5");
    EXPECT_EQ(gate.call("PUT", "/v1/cursors/k?lsn=7").value("last_lsn"), "5");
    EXPECT_EQ(gate.call("PUT", "/v1/cursors/k?topic=debug&position=4").value("last_position"), "2");
    EXPECT_EQ(gate.call("POST", "/v1/trim?before=2").value("held_by"), "null");
    const FakeResponse& trim = gate.call("POST", "/v1/trim?before=end");
    EXPECT_EQ(outcome(trim) + " " + trim.value("first_lsn") + " " + trim.value("held_by"), "409 held 5 slow");
    const FakeResponse& at_hold = gate.call("POST", "/v1/trim?before=5");
    EXPECT_EQ(at_hold.value("pattern") + " " + at_hold.value("erasable_before_lsn"), "audit/* null");
    EXPECT_EQ(other.get("/v1/topics/debug?first").value("first_position"), "2");
    EXPECT_EQ(other.get("/v1/records?topic=audit/a&from=1&format=raw").body, "abc");
    EXPECT_EQ(outcome(gate.call("POST", "/v1/trim?topic=audit/a&before=5")), "416 beyond_end");
    EXPECT_EQ(gate.call("POST", "/v1/trim?topic=audit/a&before=3").value("before_position"), "3");
    const FakeResponse& kept = other.get("/v1/topics/audit/a?first");
    EXPECT_EQ(kept.value("first_position") + " " + kept.value("pattern"), "3 audit/*") << kept.body;
    EXPECT_EQ(gate.call("DELETE", "/v1/retention/rules?pattern=audit/*").status, 200);
    EXPECT_EQ(other.get("/v1/topics/audit/a?first").value("first_position"), "4");
}

TEST_F(SimGatewayTopics, ADelayedRetentionChangeHasNoEffect) {
    gate.append("format=lines", "a\nb\n");
    for (const auto& [method, target] : {std::pair<std::string, std::string>{"PUT", "/v1/retention?age=1d&"},
                                         {"PUT", "/v1/retention/rules?pattern=t&age=1d&"},
                                         {"DELETE", "/v1/retention/rules?pattern=t&"},
                                         {"POST", "/v1/retention/resume?"},
                                         {"POST", "/v1/trim?before=2&"}}) {
        const std::string precondition = gate.call(method, target + "precondition=new").value("precondition");
        EXPECT_EQ(other.call(method, target).status, 200) << target;
        EXPECT_EQ(outcome(gate.call(method, target + "precondition=" + precondition)), "412 superseded") << target;
    }
    const FakeResponse& policy = gate.call("PUT", "/v1/retention?records=9");
    EXPECT_EQ(policy.value("records") + " " + policy.value("age_ms"), "9 null");
}

// Repeating the request would evaluate `end` again and delete newer records.
TEST_F(SimGatewayTopics, ATrimWithAnUnknownOutcomeNamesItsTopicAndPosition) {
    const std::string id = gate.append("topic=t&format=lines", "a\nb\n").value("topic_id");
    run_for(seconds(1));
    const uint64_t committed = cluster.checker().committed();
    const FakeResponse& trim = gate.send("POST", "/v1/trim?topic=t&before=end");
    while (cluster.checker().committed() == committed && !trim.is_finished()) run_for(microseconds(10));
    for (uint32_t member = 1; member <= cluster.count(); ++member) network.block_link(member, 180, true);
    EXPECT_EQ(outcome(gate.wait(trim)), "424 unknown_outcome");
    EXPECT_EQ(trim.value("resolve"), "POST /v1/trim?before=3&topic=t&topic_id=" + id);
}

// The shared tail sees no command that names the topic.
TEST_F(SimGatewayTopics, ASlowReaderOfTheSharedTailGetsNoDeadRecord) {
    gate.append("topic=t", "a");
    FakeResponse& slow = gate.send("GET", "/v1/records?topic=t&from=1&follow&format=raw");
    run_for(seconds(1));
    slow.window = 0;
    for (const char* record : {"b", "c"}) other.append("topic=t", record);
    other.call("POST", "/v1/trim?before=end");
    run_for(seconds(7));
    slow.window = UINT64_MAX;
    gate.wake();
    EXPECT_TRUE(gate.wait(slow).aborted);
    EXPECT_EQ(slow.body.find('c'), std::string::npos);
}

// The third record waits in the buffer of the shared tail when it is trimmed.
TEST_F(SimGatewayTopics, TheSharedTailDropsTheRecordsOfATrimmedTopic) {
    gate.append("topic=t", "a");
    const std::string target = "/v1/records?topic=t&from=1&follow&format=raw";
    FakeResponse &slow = gate.send("GET", target), &fast = gate.send("GET", target);
    run_for(seconds(1));
    slow.window = 0;
    for (const char* record : {"b", "c"}) other.append("topic=t", record);
    run_until([&] { return fast.body == "abc"; });
    other.call("POST", "/v1/trim?topic=t&before=end");
    run_for(seconds(1));
    slow.window = UINT64_MAX;
    gate.wake();
    EXPECT_TRUE(gate.wait(slow).aborted);
    EXPECT_EQ(slow.body.find('c'), std::string::npos);
    other.append("topic=t", "d");
    run_until([&] { return fast.body == "abcd"; });
}

// Patterns

struct SimGatewayPatterns : SimGatewayTopics {
    /// The records "a", "b" and "c" match `o/*`, and have the LSNs 2, 4 and 6.
    SimGatewayPatterns() {
        gate.append("", "x");
        for (const auto& [topic, record] :
             {std::pair{"o/1", "a"}, {"o", "x"}, {"o/2", "b"}, {"p", "x"}, {"o/1", "c"}, {"p", "x"}})
            gate.append(std::string("topic=") + topic, record);
        run_for(seconds(1));  // a reader that follows may use a follower, which has to learn of the commits
    }
    const FakeResponse& read(const std::string& query) { return gate.get("/v1/records?topic=o/*&format=raw&" + query); }
    FakeResponse& stream(const std::string& query, const std::string& id = {}) {
        io::HttpHeaders headers{{"accept", "text/event-stream"}};
        if (!id.empty()) headers.emplace_back("last-event-id", id);
        return gate.send("GET", "/v1/records?" + query, {}, std::move(headers));
    }
    static std::string last_id(const FakeResponse& response) {
        const size_t at = response.body.rfind("id: ") + 4;
        return response.body.substr(at, response.body.find('\n', at) - at);
    }
};

TEST_F(SimGatewayPatterns, PagesEndAtTheirLastLsn) {
    for (const auto& [query, expected] : {std::pair{"", "abc 7"},
                                          {"from=first&count=2", "ab 7"},
                                          {"from=3&to=5", "b 5"},
                                          {"from=5&to=5", " 5"},
                                          {"from=7", " 7"},
                                          {"from=8", " 7"},
                                          {"from=end", " 7"},
                                          {"from=@0&to=@2096-01-01T00:00Z", "abc 7"},
                                          {"from=@2096-01-01T00:00Z&to=5", " 5"},
                                          {"from=3&to=5&follow", "b "},
                                          {"from=3&count=2&follow", "bc "}}) {
        const FakeResponse& page = read(query);
        EXPECT_TRUE(page.ended) << query;
        EXPECT_EQ(page.body + " " + page.header("Raftd-Last-Lsn"), expected) << query;
        EXPECT_EQ(page.header("Raftd-Count"), page.body.empty() ? "0" : "") << query;
    }
    EXPECT_EQ(outcome(read("from=9")), "416 beyond_end");
}

TEST_F(SimGatewayPatterns, AnAcceptedLossCarriesOverButALaterOneFails) {
    gate.call("PUT", "/v1/retention/rules?pattern=o/1&age=forever");
    gate.call("POST", "/v1/trim?before=6");
    const FakeResponse &strict = read(""), &page = read("from=first&count=1");
    EXPECT_EQ(outcome(strict) + " " + strict.value("accepted_loss"), "410 trimmed 5");
    EXPECT_EQ(page.body + page.header("Raftd-Accepted-Loss"), "a5");
    EXPECT_EQ(read("from=3").status, 410);
    EXPECT_EQ(read("from=3&accepted_loss=5").body, "c");
    EXPECT_EQ(gate.call("PUT", "/v1/cursors/c?topic=o/*&lsn=first").status, 204);
    EXPECT_EQ(gate.get("/v1/cursors?topic=o/*").value("accepted_loss"), "5");
    EXPECT_EQ(outcome(gate.get("/v1/cursors/c?topic=p*")), "409 conflict");

    const FakeResponse& first = gate.wait(stream("topic=o/*&from=first&count=1"));
    const std::string id = first.header("Raftd-Cluster") + ".5p" + first.header("Raftd-As-Of") + "-2";
    EXPECT_NE(first.body.find("id: " + id + "-0-\n"), std::string::npos) << first.body;
    EXPECT_EQ(gate.wait(stream("topic=o/*&from=first&to=7", id)).value("data"), "c");
    EXPECT_EQ(gate.wait(stream("from=first", id)).status, 400);
    EXPECT_EQ(gate.wait(stream("topic=o/*", first.header("Raftd-Cluster") + "-2")).status, 400);
    gate.call("POST", "/v1/trim?topic=o/1&before=end");
    run_for(seconds(1));
    EXPECT_EQ(gate.wait(stream("topic=o/*&from=first", id)).value("accepted_loss"), "7");
}

// The gateway closes the tail of a stalled reader, so the next tail has to know when the read began.
TEST_F(SimGatewayPatterns, ADeletionFailsOnlyTheReadersThatItOvertakes) {
    gate.append("topic=o/1", std::string(300'000, 'l'));
    gate.append("topic=o/3", "d");
    const FakeResponse &page = read("count=1"), &events = gate.wait(stream("topic=o/*&count=1"));
    const std::string as_of = "&as_of=" + page.header("Raftd-As-Of");
    const std::string id = events.header("Raftd-Cluster") + ".0p" + events.header("Raftd-As-Of") + "-2";
    FakeResponse& stalled = gate.send("GET", "/v1/records?topic=o/*&format=raw");
    stalled.window = 1000;
    run_for(seconds(3));
    other.call("DELETE", "/v1/topics/o/3");
    run_for(seconds(1));
    stalled.window = UINT64_MAX;
    EXPECT_TRUE(gate.wait(stalled).aborted);
    EXPECT_EQ(gate.wait(stream("topic=o/*", id)).value("accepted_loss"), "10");
    EXPECT_EQ(outcome(read("from=3" + as_of)), "410 trimmed");
    for (const std::string& query : {"from=3&accepted_loss=10" + as_of, "from=3&to=7" + as_of, std::string("from=3")})
        EXPECT_EQ(read(query).status, 200) << query;
}

// The shared tail of the entire log is open, and has the same format.
TEST_F(SimGatewayPatterns, FollowersGetOnlyMatchingRecordsAndProgress) {
    const FakeResponse& all = gate.send("GET", "/v1/records?from=end&follow&format=raw");
    const FakeResponse& matching = gate.send("GET", "/v1/records?topic=o/*&follow&format=raw");
    const FakeResponse& events = stream("topic=o/*&from=end");
    run_for(seconds(1));
    other.append("topic=p", "x");
    other.append("topic=o/3", "d");
    other.append("", "x");
    run_until([&] { return all.body == "xdx" && last_id(events).ends_with("-10"); }, seconds(5));
    EXPECT_EQ(matching.body, "abcd");
    EXPECT_EQ(events.value("lsn"), "9") << events.body;
    EXPECT_NE(events.body.find("event: progress\ndata: {\"schema\":1,\"next_lsn\":11}\nid: "), std::string::npos);
}

// A stalled reader fetches its records again, and must not continue a partly sent record with the next one.
TEST_F(SimGatewayPatterns, AStalledReaderContinuesInTheSameRecordOrFails) {
    const std::string large(300'000, 'l');
    gate.append("topic=o/3", large);
    gate.append("topic=o/1", large);
    for (const bool is_deleted : {false, true}) {
        FakeResponse& reader = gate.send("GET", "/v1/records?topic=o/*&format=raw");
        reader.window = 1000;
        run_for(seconds(3));
        if (is_deleted) other.call("DELETE", "/v1/topics/o/3");
        run_for(seconds(1));
        reader.window = UINT64_MAX;
        gate.wake();
        EXPECT_EQ(gate.wait(reader).aborted, is_deleted);
        EXPECT_EQ(reader.body == "abc" + large + large, !is_deleted);
    }
}

// Keys and compaction

TEST_F(SimGatewayTopics, RecordsWithMetadataAreReadBackAndCanBeAppendedAgain) {
    const auto read_fields = [&](const std::string& topic) {
        std::istringstream lines(gate.get("/v1/records?from=1&topic=" + topic).body);
        std::string fields;
        for (std::string line; std::getline(lines, line);) fields += line.substr(line.find("\"position\":")) + "\n";
        return std::regex_replace(fields, std::regex(R"(,"continued":true)"), "");  // a copy has other batches
    };
    gate.append("topic=t&record_key=%FF&header=a=b=c&header=a&header=e=", "v");
    gate.append("topic=t&record_key=&tombstone", "");
    EXPECT_NE(gate.append("topic=t&key=alice", "v").body.find("record_key"), std::string::npos);
    gate.append("topic=t&format=jsonl", "{\"data\":\"plain\"}\n{\"key\":\"k\",\"data_base64\":\"/w==\"}");
    EXPECT_EQ(read_fields("t"),
              R"("position":1,"key_base64":"/w==","headers":[{"name":"a","value":"b=c"},{"name":"a","value":null},)"
              R"({"name":"e","value":""}],"data":"v"}
"position":2,"key":"","tombstone":true,"data":""}
"position":3,"data":"plain"}
"position":4,"key":"k","data_base64":"/w=="}
)");
    EXPECT_EQ(gate.get("/v1/records/2?topic=t").header("Raftd-Tombstone"), "true");
    const std::string lines = gate.get("/v1/records?topic=t").body;
    gate.wait(gate.send("POST", "/v1/records?topic=copy&format=jsonl&ignore_topics", lines,
                        {{"transfer-encoding", "chunked"}}, 7));
    EXPECT_EQ(read_fields("copy"), read_fields("t"));

    const FakeResponse& producer = gate.call("POST", "/v1/producers");
    const std::string once = "topic=t&expect_position=5&epoch=1&sequence=1&producer=" + producer.value("id") +
                             "&key=" + producer.value("key") + "&record_key=";
    EXPECT_EQ(gate.append(once + "a", "v").value("first_position"), "5");
    run_for(seconds(1));
    EXPECT_EQ(other.append(once + "a", "v").value("repeated"), "true");
    EXPECT_EQ(outcome(other.append(once + "b", "v")), "409 sequence_reused");
}

TEST_F(SimGatewayTopics, MetadataIsValidatedAndCountsTowardTheSizeLimits) {
    for (const char* query : {"tombstone", "record_key=k&tombstone", "record_key=k&format=lines", "format=jsonl"})
        EXPECT_EQ(outcome(gate.append(query, "v")), "400 bad_input") << query;
    const FakeResponse& invalid = gate.append("format=jsonl", "{\"data\":\"a\"}\n{\"data\":1}\n{\"data\":\"c\"}\n");
    EXPECT_EQ(outcome(invalid) + " " + invalid.value("record"), "400 bad_input 2");
    const auto line = [](size_t bytes) {
        return R"({"data":"","headers":[{"name":")" + std::string(bytes, 'h') + "\"}]}\n";
    };
    EXPECT_EQ(outcome(gate.append("format=jsonl", line(70'000))), "413 too_large");
    std::string lines;
    for (int i = 0; i < 80; ++i) lines += line(60'000);
    EXPECT_EQ(outcome(gate.append("format=jsonl&atomic", lines)), "413 too_large");
    const FakeResponse& split = gate.append("format=jsonl", lines);
    EXPECT_EQ(split.value("first_lsn") + " " + split.value("count"), "1 80") << split.body;
    for (const char* query : {"", "&age=1d&tombstone_age=1h", "&compact&tombstone_age=0"})
        EXPECT_EQ(gate.call("PUT", std::string("/v1/retention/rules?pattern=t") + query).status, 400) << query;
}

struct SimGatewayCompaction : SimGatewayPatterns {
    /// Appends one batch to the topic `t`. Each character of `keys` is the key and the data of a record.
    void put(std::string_view keys) {
        std::string lines;
        for (const char key : keys) lines += std::string(R"({"key":")") + key + R"(","data":")" + key + "\"}\n";
        EXPECT_EQ(other.append("topic=t&format=jsonl", lines).status, 200);
    }
    void compact() {
        EXPECT_EQ(other.call("PUT", "/v1/retention/rules?pattern=t&compact").value("tombstone_age_ms"),
                  "9007199254740991");
        EXPECT_EQ(other.call("POST", "/v1/erase").status, 204);
        run_for(seconds(30));
    }
    const FakeResponse& read(const std::string& query) { return gate.get("/v1/records?topic=t&format=raw&" + query); }
};

TEST_F(SimGatewayCompaction, RangesSkipGapsAndCountRecords) {
    for (const char* keys : {"aab", "cc", "c", "cdd", "e"}) put(keys);  // leaves the positions 2, 3, 7, 9 and 10
    compact();
    for (const auto& [query, expected] : {std::pair{"from=1", "abcde 10"},
                                          {"from=first&count=3", "abc 10"},
                                          {"from=3&to=5", "b 5"},
                                          {"from=4&to=6", " 6"},
                                          {"from=8&to=8", " 8"},
                                          {"from=5&to=8", "c 8"},
                                          {"last=3", "de 10"},
                                          {"from=@0&to=@2096-01-01T00:00Z", "abcde 10"},
                                          {"from=3&to=8&follow", "bc "},
                                          {"from=4&to=5&follow", " "},
                                          {"from=3&count=3&follow", "bcd "}}) {
        const FakeResponse& page = read(query);
        EXPECT_TRUE(page.ended) << query;
        EXPECT_EQ(page.body + " " + page.header("Raftd-Last-Position"), expected) << query;
        EXPECT_EQ(page.header("Raftd-Count"), page.body.empty() && !strstr(query, "follow") ? "0" : "") << query;
    }
    for (const std::string position : {"1", "4", "6", "8"})
        EXPECT_EQ(outcome(gate.get("/v1/records/" + position + "?topic=t")), "404 not_found") << position;
    EXPECT_EQ(gate.get("/v1/records/first?topic=t").header("Raftd-Position"), "2");

    const std::string id = last_id(gate.wait(stream("topic=t&from=3&count=1")));
    const std::string after_b = id.substr(0, id.find('-')) + "-3";
    EXPECT_EQ(gate.wait(stream("topic=t&from=1&to=8", after_b)).value("position"), "7");
    EXPECT_TRUE(gate.wait(stream("topic=t&from=1&to=6", after_b)).body.starts_with(": end\n"));
    const FakeResponse& follower = gate.send("GET", "/v1/records?topic=t&format=raw&from=4&follow");
    run_for(seconds(1));
    put("ff");
    run_until([&] { return follower.body == "cdeff"; }, seconds(5));
}

// The response would end normally, although it has neither the old nor the new record of `a`.
TEST_F(SimGatewayCompaction, AReadThatCompactionOvertakesIsAborted) {
    other.call("PUT", "/v1/retention/rules?pattern=t&compact");
    other.append("topic=t&record_key=l", std::string(300'000, 'l'));
    put("ab");
    FakeResponse& reader = gate.send("GET", "/v1/records?topic=t&format=raw&from=1");
    reader.window = 1000;
    run_for(seconds(3));
    put("a");
    compact();
    reader.window = UINT64_MAX;
    gate.wake();
    EXPECT_TRUE(gate.wait(reader).aborted);
}

// A client that is told that the range is complete does not look for the records that replaced those in the range.
TEST_F(SimGatewayCompaction, APackedReadReportsWhetherCompactionHasOvertakenIt) {
    other.call("PUT", "/v1/retention/rules?pattern=t&compact");
    other.append("topic=t&record_key=l", std::string(300'000, 'l'));
    put("ab");
    FakeResponse& reader = gate.send("GET", "/v1/records?topic=t&format=packed");
    reader.window = 1000;
    run_for(seconds(3));
    put("a");
    compact();
    reader.window = UINT64_MAX;
    gate.wake();

    EXPECT_TRUE(gate.wait(reader).ended);
    EXPECT_EQ(reader.value("last") + " " + reader.value("complete"), "3 false");
    const FakeResponse& later = gate.get("/v1/records?topic=t&format=packed");
    EXPECT_EQ(later.value("last") + " " + later.value("complete"), "4 true");
}

// The compacted topic is not among the first topics that match, and the reader has seen none of its records.
TEST_F(SimGatewayCompaction, AReadOfAPatternIsAbortedOnlyIfCompactionOvertakesIt) {
    other.call("PUT", "/v1/retention/rules?pattern=t&compact");
    other.append("topic=large", std::string(300'000, 'l'));
    put("ab");
    other.append("topic=last", "x");
    FakeResponse& with_table = gate.send("GET", "/v1/records?topic=*&format=raw");
    FakeResponse& without_table = gate.send("GET", "/v1/records?topic=l*&format=raw");
    with_table.window = without_table.window = 1000;
    run_for(seconds(3));
    put("a");
    other.append("topic=last", "y");
    compact();
    with_table.window = without_table.window = UINT64_MAX;
    gate.wake();
    EXPECT_TRUE(gate.wait(with_table).aborted);
    EXPECT_TRUE(gate.wait(without_table).ended);
    EXPECT_TRUE(without_table.body.ends_with("lx"));
}

struct SimGatewayGaps : SimGatewayTopics {
    /// The records with the LSNs 1, 3, 4 and 6 belong to the topic `gone`.
    SimGatewayGaps() {
        for (const char record : std::string_view("xaxxbx")) other.append(record == 'x' ? "topic=gone" : "", {record});
    }
    void erase() {
        EXPECT_EQ(other.call("DELETE", "/v1/topics/gone").status, 204);
        EXPECT_EQ(other.call("POST", "/v1/erase").status, 204);
        run_for(seconds(30));
    }
    const FakeResponse& read(const std::string& query) { return gate.get("/v1/records?" + query); }
    /// Returns the LSNs of the records in a JSON body, and the gaps as ranges.
    static std::string outline(const FakeResponse& response) {
        const std::regex item(R"re("lsn":(\d+)|"gap":\{"first_lsn":(\d+),"last_lsn":(\d+))re");
        std::string text;
        for (std::sregex_iterator at(response.body.begin(), response.body.end(), item), end; at != end; ++at)
            text += (*at)[1].matched ? at->str(1) + " " : at->str(2) + "-" + at->str(3) + " ";
        return text;
    }
};

TEST_F(SimGatewayGaps, EveryFormatReportsTheGapsThatItSkips) {
    erase();
    for (const auto& [query, expected] : {std::pair{"from=1", "1-1 2 3-4 5 6-6 "},
                                          {"from=first", "1-1 2 3-4 5 6-6 "},
                                          {"from=2&to=3", "2 3-3 "},
                                          {"from=3&to=4", "3-4 "},
                                          {"from=2&count=2", "2 3-4 5 "},
                                          {"from=2&count=1", "2 "}}) {
        const FakeResponse& page = read(query);
        EXPECT_TRUE(page.ended) << query;
        EXPECT_EQ(outline(page), expected) << query;
    }
    const FakeResponse& framed = read("from=1&format=raw");
    EXPECT_EQ(framed.body + framed.header("Raftd-Count") + framed.header("Raftd-May-Have-Gaps"), "abtrue");
    const FakeResponse& events = gate.send("GET", "/v1/records?from=1", {}, {{"accept", "text/event-stream"}});
    run_until([&] { return outline(events) == "1-1 2 3-4 5 6-6 "; }, seconds(5));
    other.append("", "c");
    run_until([&] { return outline(events) == "1-1 2 3-4 5 6-6 7 "; }, seconds(5));
    EXPECT_NE(events.body.find("event: gap\n"), std::string::npos);
}

TEST_F(SimGatewayGaps, AGapIsTrimmedForWhoeverNeedsEveryRecord) {
    erase();
    for (const char* target : {"/v1/records/3", "/v1/records?from=3&allow_gaps=false"})
        EXPECT_EQ(outcome(gate.get(target)) + " " + gate.get(target).value("gap_lsn"), "410 trimmed 3") << target;
    EXPECT_EQ(gate.get("/v1/records/first").body, "a");
    EXPECT_EQ(gate.get("/v1/retention").value("gapless_lsn"), "7");
    EXPECT_EQ(gate.call("PUT", "/v1/checkpoints/2?name=app", "state").value("gapless_lsn"), "7");
    EXPECT_EQ(gate.call("PUT", "/v1/cursors/c?lsn=2&hold").value("gapless_lsn"), "7");
    EXPECT_EQ(gate.call("PUT", "/v1/cursors/c?lsn=-1h&hold").status, 410);
    EXPECT_EQ(gate.call("PUT", "/v1/cursors/c?lsn=first&hold").status, 410);
    EXPECT_EQ(gate.call("PUT", "/v1/cursors/c?lsn=7&hold").status, 204);
    EXPECT_EQ(gate.get("/v1/cursors/c").value("lsn"), "7");
}

// The headers have not announced gaps, and the body cannot report them.
TEST_F(SimGatewayGaps, AFramedReadIsAbortedAtAnUnannouncedGap) {
    other.append("", std::string(300'000, 'l'));
    other.append("topic=gone", "x");
    other.append("", "c");
    FakeResponse& reader = gate.send("GET", "/v1/records?from=7&format=raw&follow");
    reader.window = 1000;
    run_for(seconds(3));
    erase();
    reader.window = UINT64_MAX;
    gate.wake();
    EXPECT_TRUE(gate.wait(reader).aborted);
    EXPECT_EQ(reader.body.find('c'), std::string::npos);
}

// A stalled reader releases its tail, and compaction changes the records that it fetches again.
TEST_F(SimGatewayCompaction, AStalledReaderContinuesAfterAGapOrFails) {
    const std::string large(300'000, 'l');
    for (const char* key : {"x", "l"}) other.append(std::string("topic=t&record_key=") + key, large);
    put("xaaabbc");  // leaves the positions 2, 3, 6, 8 and 9
    const auto stall = [&](const std::string& query) {
        FakeResponse& reader = gate.send("GET", "/v1/records?topic=t&format=raw&" + query);
        reader.window = 1000;
        run_for(seconds(3));
        return &reader;
    };
    const auto resume = [&](FakeResponse* reader) {
        reader->window = UINT64_MAX;
        gate.wake();
        return gate.wait(*reader).aborted ? "aborted" : reader->body.substr(large.size());
    };
    FakeResponse *counted = stall("from=2"), *removed = stall("from=1&to=3&follow");
    FakeResponse *limited = stall("from=2&count=4&follow"), *bounded = stall("from=2&to=7&follow");
    compact();
    EXPECT_EQ(resume(counted), "aborted");  // its Raftd-Count no longer holds
    EXPECT_EQ(resume(removed), "aborted");
    EXPECT_EQ(resume(limited), "xab");
    EXPECT_EQ(resume(bounded), "xa");
    EXPECT_EQ(resume(stall("from=1&count=4")), "xab");
    EXPECT_EQ(resume(stall("from=1&to=5")), "x");
}

}  // namespace
}  // namespace raftd::sim
