// Tests atomic appends over HTTP against simulated members. Without these tests, a refused body could leave some of its
// records, a retry could fail although it was committed, or a forged ID could reveal the topic of another tenant.
#include "base/atomic_append.h"
#include "tests/simulated/cluster/grants_fixture.h"

namespace raftd::gateway::kafka {
namespace {

using fakes::FakeResponse;

std::string record(const std::string& topic, const std::string& data = "x") {
    return fmt::format(R"({{"topic":"{}","data":"{}"}})", topic, data) + "\n";
}
std::string condition(const std::string& topic, uint64_t position, const std::string& id = {}) {
    return fmt::format(R"({{"topic":"{}"{}{}}})", topic,
                       position == 0 ? "" : fmt::format(R"(,"expect_position":{})", position),
                       id.empty() ? "" : R"(,"topic_id":)" + id) +
           "\n";
}
std::string key_condition(const std::string& topic, const std::string& key, uint64_t lsn) {
    return fmt::format(R"({{"topic":"{}","key":"{}","expect_key_lsn":{}}})", topic, key, lsn) + "\n";
}
/// Returns the status, followed by those fields of the response that describe an error.
std::string outcome(const FakeResponse& response) {
    std::string text = std::to_string(response.status);
    for (const char* field : {"code", "record", "topic", "next_position", "key", "key_lsn"})
        if (response.status != 200 && !response.value(field).empty()) text += " " + response.value(field);
    return text;
}

struct AtomicHttpWorld : GrantsWorld {
    using GrantsWorld::GrantsWorld;

    const FakeResponse& post(const std::string& body, const std::string& query = "&atomic") {
        return http(caller, "POST /v1/records?format=jsonl" + query, body);
    }
    /// Opens a producer, and returns the query up to the value of `sequence`.
    std::string open_producer() {
        const FakeResponse& producer = http(caller, "POST /v1/producers");
        return fmt::format("&producer={}&key={}&epoch=1&sequence=", producer.value("id"), producer.value("key"));
    }
    // These functions use the other gateway, so the cache of the tested one becomes stale.
    const FakeResponse& elsewhere(const std::string& line, const std::string& body = {}) {
        gate = 1 - gate;
        const FakeResponse& response = http(identity("ops", "admin+append+read"), line, body);
        gate = 1 - gate;
        return response;
    }
    std::string fill(const std::string& topic) {
        return elsewhere("POST /v1/records?topic=" + topic, "old").value("topic_id");
    }
    void remove(const std::string& topic) { EXPECT_EQ(elsewhere("DELETE /v1/topics/" + topic).status, 204); }
    bool exists(const std::string& topic) { return elsewhere("GET /v1/topics/" + topic).status == 200; }
    uint64_t record_count() { return raw(cluster.checker().committed_lsn_end()) - 1; }

    Principal caller = identity("app", "append+read");
};
struct SimGatewayAtomic : testing::Test, AtomicHttpWorld {};

TEST_F(SimGatewayAtomic, KafkaReadsTheRecordsAsUsual) {
    const FakeResponse& first = post(record("a", "1") + record("b", "2") + record("a", "3") + condition("a", 1));
    EXPECT_EQ(first.value("first_lsn") + first.value("last_lsn") + first.value("first_position"), "13") << first.body;
    const std::string listed = fmt::format(R"("topics":[{{"name":"a","id":{}}},{{"name":"b",)", fill("a"));
    EXPECT_NE(first.body.find(listed), std::string::npos) << first.body;

    EXPECT_EQ(post(condition("a", 4) + record("b", "4"), open_producer() + "1").value("first_position"), "2");
    EXPECT_EQ(post(condition("a", 4) + R"({"data":"5"})", "&atomic&topic=b&expect_position=3").value("topic"), "b");
    const Principal reader = identity("reader", "read");
    EXPECT_EQ(connect(gate, reader).read("a"), (Values{"1", "3", "old"}));
    EXPECT_EQ(connect(gate, reader).read("b"), (Values{"2", "4", "5"}));
}

TEST_F(SimGatewayAtomic, BadInputNamesItsPartAndCommitsNothing) {
    const std::string both = record("a") + record("b"), large(600'000, 'x');
    std::string batches, conditions, ids;
    for (size_t number = 0; number < kAtomicBatchesMax; ++number) {
        batches += record("n" + std::to_string(number));
        conditions += condition("n" + std::to_string(number), 1);
        ids += condition("n" + std::to_string(number), 0, "1");
    }

    for (const auto& [body, expected] : std::vector<std::pair<std::string, std::string>>{
             {both + "{", "400 bad_input 3"},
             {condition("a", 1) + both + condition("a", 1), "400 bad_input 4"},
             {condition("a", 1), "400 bad_input"},
             {both + condition("c", 0, "7"), "400 bad_input"},
             {batches + both, "413 too_large 65"},
             {conditions + condition("a", 1) + both, "413 too_large 65"},
             {ids + condition("a", 0, "1") + both, "413 too_large 65"},
             {record("a", large) + record("b", large) + both, "413 too_large 3"},
             {record("a", large) + record("b", large), "413 too_large"},
             {both + condition("c", 1), "404 no_topic c"},
             {both + condition("b", 2), "404 no_topic b"}})
        EXPECT_EQ(outcome(post(body)), expected);
    for (const char* query : {"", "&atomic&ignore_topics"})
        EXPECT_EQ(outcome(post(condition("a", 1) + both, query)), "400 bad_input 1");
    EXPECT_EQ(outcome(post(condition("a", 1) + both, "&atomic&expect_lsn=1")), "400 bad_input");
    EXPECT_EQ(outcome(post(condition("a", 1) + record("a"), "&atomic&topic=a&expect_position=2")), "400 bad_input");
    EXPECT_EQ(record_count(), 0u);
    EXPECT_FALSE(exists("a"));

    EXPECT_EQ(post(batches + conditions).value("count"), "64");
    EXPECT_EQ(post(both, "&atomic&expect_lsn=1").value("next_lsn"), "65");
}

TEST_F(SimGatewayAtomic, StaleIdsAreReplacedUnlessTheyAreGiven) {
    const std::string both = record("a") + record("b"), numbered = open_producer();
    ASSERT_EQ(outcome(post(both)), "200");
    for (const std::string& query : {std::string("&atomic"), numbered + "1"}) {
        remove("a");
        remove("b");
        const std::string id = fill("b");
        EXPECT_EQ(outcome(post(both + condition("b", 3), query)), "412 condition_failed b 2");

        remove("b");
        fill("b");
        EXPECT_EQ(outcome(post(both + condition("b", 2, id), query)), "404 no_topic b");
        EXPECT_EQ(outcome(post(record("b") + condition("b", 2, id), query)), "404 no_topic b");
        EXPECT_EQ(outcome(post(both + condition("b", 2), query)), "200");
    }

    // The session must not create the topic, because it has the gateway's permissions.
    const std::string id = post(record("c")).value("topic_id");
    remove("c");
    EXPECT_EQ(outcome(post(both + record("c") + condition("c", 0, id))), "404 no_topic c");
    EXPECT_FALSE(exists("c"));
}

TEST_F(SimGatewayAtomic, ARetrySucceedsAfterItsTopicsWereDeleted) {
    const std::string numbered = open_producer(), body = record("a") + record("b") + condition("a", 0, fill("a")) +
                                                         condition("b", 2, fill("b")) + condition("c", 2, fill("c")) +
                                                         condition("d", 2);
    fill("d");
    const FakeResponse& first = post(body, numbered + "1");
    ASSERT_EQ(first.status, 200) << first.body;

    for (const char* topic : {"d", "c", "b", "a"}) {
        remove(topic);
        if (topic[0] == 'b') fill(topic);
        for (const int32_t number : {1 - gate, gate}) {  // with and without the IDs in the gateway's cache
            gate = number;
            const FakeResponse& retry = post(body, numbered + "1");
            EXPECT_EQ(retry.value("repeated") + retry.value("first_lsn"), "true5") << retry.body;
            EXPECT_EQ(retry.body.find(R"("name":"d")"), std::string::npos) << retry.body;
            EXPECT_EQ(post(body, numbered + "2").status, 404);
        }
    }
    EXPECT_EQ(record_count(), 7u);
}

TEST_F(SimGatewayAtomic, ALostResponseIsResolvedThroughAnotherGateway) {
    const std::string both = record("a") + record("b"), numbered = open_producer();
    const auto post_unanswered = [&](const std::string& query) -> const FakeResponse& {
        for (const uint32_t member : {1u, 2u, 3u}) block_responses(member, gate, true);
        const FakeResponse& response = post(both, query);
        cut_off(gate, false);
        gate = 1 - gate;
        return response;
    };

    ASSERT_EQ(outcome(post(both, numbered + "1")), "200");
    EXPECT_EQ(outcome(post_unanswered(numbered + "2")), "504 unknown_outcome");
    const FakeResponse& retry = post(both, numbered + "2");
    EXPECT_EQ(retry.value("repeated") + retry.value("first_lsn") + retry.value("last_lsn"), "true34") << retry.body;

    ASSERT_EQ(outcome(post(both)), "200");
    const FakeResponse& unknown = post_unanswered("&atomic");
    ASSERT_EQ(outcome(unknown) + " " + unknown.value("unknown"), "424 unknown_outcome 2");
    const FakeResponse& resolved = http(caller, unknown.value("resolve"));
    EXPECT_EQ(resolved.value("committed") + resolved.value("last_lsn"), "28") << resolved.body;
    EXPECT_EQ(record_count(), 8u);
}

TEST_F(SimGatewayAtomic, ARetryByNameDoesNotDependOnTheGatewaysCache) {
    const std::string both = record("a") + record("b"), numbered = open_producer();
    ASSERT_EQ(outcome(post(both, numbered + "1")), "200");
    remove("b");
    EXPECT_EQ(outcome(post(both, numbered + "1")), "409 sequence_reused");

    remove("b");
    EXPECT_EQ(elsewhere("PUT /v1/topics/b").status, 201);
    gate = 1 - gate;
    ASSERT_EQ(outcome(post(both, numbered + "2")), "200");
    gate = 1 - gate;
    EXPECT_EQ(post(both, numbered + "2").value("repeated"), "true");
}

TEST_F(SimGatewayAtomic, ALimitedCallerNeedsEachGrantAndLearnsNothingElse) {
    const std::string foreign = fill("bank"), missing = std::to_string(std::stoull(foreign) + 1);
    for (const char* topic : {"shop", "shop2", "prices"}) fill(topic);
    caller = identity("shop", "append:shop*+read:prices");
    EXPECT_EQ(outcome(post(record("shop") + record("prices"))), "403 denied 2");
    EXPECT_EQ(outcome(post(record("shop") + condition("bank", 2))), "403 denied 2");
    EXPECT_EQ(outcome(post(record("shop") + condition("bang", 2))), "403 denied 2");
    EXPECT_EQ(outcome(post(record("shop") + R"({"data":""})")), "403 denied 2");

    // The response must be the same whether or not the ID exists, even if another condition is false.
    const auto forge = [&](const std::string& before, const std::string& topic, uint64_t position,
                           const std::string& query) {
        std::string expected = post(before + condition(topic, position, missing), query).body;
        ASSERT_NE(expected.find(missing), std::string::npos) << expected;
        expected.replace(expected.find(missing), missing.size(), foreign);
        EXPECT_EQ(post(before + condition(topic, position, foreign), query).body, expected);
    };
    const std::string both = record("shop") + record("shop2"), numbered = open_producer() + "1";
    for (const std::string& query : {std::string("&atomic"), numbered}) {
        forge(both, "shop2", 0, query);
        forge(both, "shop2", 0, query + "&expect_lsn=5");
        forge(both + record("shop/new"), "shop2", 2, query);
        forge(both + condition("shop", 9), "shop2", 9, query);
        forge(both, "prices", 2, query);
    }
    EXPECT_EQ(record_count(), 4u);
    EXPECT_FALSE(exists("shop/new"));
    EXPECT_EQ(outcome(post(both + condition("prices", 2))), "200");
}

// The queue refuses waiting conditions by the outcome of the one before them, which must involve no atomic append.
TEST_F(SimGatewayAtomic, ConcurrentConditionsAreDecidedByTheLeader) {
    post(record("a") + record("b") + record("b") + record("b"));
    const std::vector<std::pair<std::string, std::string>> cases{
        {record("b") + condition("a", 8), "412 condition_failed a 2"},
        {record("a") + condition("a", 2) + condition("b", 7), "412 condition_failed b 4"},
        {record("a") + condition("a", 2), "200"},
        {record("a") + record("b") + condition("a", 3), "200"},
        {record("a") + condition("a", 4), "200"}};

    std::vector<io::HttpId> requests;
    fakes::FakeHttp& server = gateways[gate]->http();
    const auto send = [&](const std::string& query, const std::string& body) {
        io::HttpRequest request{.method = "POST",
                                .target = "/v1/records?format=jsonl&atomic" + query,
                                .headers = {{"host", "localhost"}, {"content-length", std::to_string(body.size())}},
                                .body_bytes = body.size()};
        request.principal = caller;
        requests.push_back(server.send_request(std::move(request), body));
        gateways[gate]->wake();
    };
    send("&expect_lsn=1", record("a"));
    for (const auto& [body, expected] : cases) send("", body);

    EXPECT_EQ(finish(server.responses.at(requests[0])).status, 412);
    for (size_t at = 0; at < cases.size(); ++at)
        EXPECT_EQ(outcome(finish(server.responses.at(requests[at + 1]))), cases[at].second) << at;
}

TEST_F(SimGatewayAtomic, KeyConditionsNameTheirPart) {
    const auto put = [&](const std::string& query) { return outcome(http(caller, "POST /v1/records?" + query, "x")); };
    EXPECT_EQ(put("topic=a&record_key=k&expect_key_lsn=1"), "404 no_topic a");
    EXPECT_EQ(put("topic=a&record_key=k&expect_key_lsn=0"), "200");
    EXPECT_EQ(put("topic=a&record_key=k&expect_key_lsn=0"), "412 key_changed a k 1");
    for (const char* query : {"topic=a&expect_key_lsn=0", "record_key=k&expect_key_lsn=0", "id="})
        EXPECT_EQ(put(query), "400 bad_input");

    std::string many;
    for (size_t number = 0; number <= kAtomicConditionsMax; ++number)
        many += key_condition("a", std::to_string(number), 0);
    const std::string numbered = open_producer() + "1";
    for (const std::string& query : {std::string("&atomic"), numbered, std::string("&id=1")}) {
        for (const auto& [body, expected] : std::vector<std::pair<std::string, std::string>>{
                 {record("b") + key_condition("b", "k", 0) + key_condition("a", "k", 7), "412 key_changed a k 1"},
                 {record("a") + key_condition("a", "j", 7) + condition("a", 2), "412 key_changed a j 0"},
                 {record("a") + key_condition("c", "k", 0), "404 no_topic c"},
                 {R"({"data":""})"
                  "\n" +
                      key_condition("c", "k", 0),
                  "404 no_topic c"},
                 {key_condition("c", "k", 0) + record("a"), "404 no_topic c"},
                 {record("a") + key_condition("a", "k", 1) + key_condition("a", "k", 2), "400 bad_input"},
                 {record("a") + key_condition("a", std::string(70'000, 'k'), 0), "413 too_large 2"},
                 {record("a") + many, "413 too_large 66"}})
            EXPECT_EQ(outcome(post(body, query)), expected) << query;
    }
    EXPECT_EQ(outcome(post(record("a") + key_condition("a", "k", 1), "")), "400 bad_input 2");
    EXPECT_EQ(outcome(post(record("a"), numbered + "&id=1")), "400 bad_input");
    EXPECT_EQ(outcome(http(caller, "POST /v1/records?id=1", key_condition("a", "k", 7))), "400 bad_input");
    EXPECT_EQ(record_count(), 1u);
}

TEST_F(SimGatewayAtomic, AKeyConditionNeedsReadOnItsRealTopic) {
    const std::string foreign = elsewhere("POST /v1/records?topic=bank&record_key=k", "x").value("topic_id");
    for (const char* topic : {"shop", "inbox"}) fill(topic);
    caller = identity("shop", "append:shop+append:inbox+read:shop");
    EXPECT_EQ(outcome(post(record("inbox") + key_condition("inbox", "k", 0))), "403 denied 2");
    EXPECT_EQ(outcome(http(caller, "POST /v1/records?topic=inbox&record_key=k&expect_key_lsn=0", "x")), "403 denied");
    EXPECT_EQ(outcome(post(record("inbox"), "&id=1")), "200");

    // A request with a sequence number reaches the leader even if its topic ID belongs to another name.
    const std::string numbered = open_producer() + "1";
    for (const std::string& other : {std::string(), record("inbox")}) {
        for (const uint64_t version : {0u, 1u}) {
            const std::string body = other + record("shop") + condition("shop", 0, foreign);
            EXPECT_EQ(outcome(post(body + key_condition("shop", "k", version), numbered)), "404 no_topic shop");
        }
    }
}

TEST_F(SimGatewayAtomic, AnIdMakesAnUnknownOutcomeRepeatable) {
    fill("c");
    const std::string body = record("a") + record("b") + key_condition("c", "k", 0);
    ASSERT_EQ(outcome(post(body, "&id=first")), "200");
    for (const uint32_t member : {1u, 2u, 3u}) block_responses(member, gate, true);
    const FakeResponse& unknown = post(body, "&id=second");
    EXPECT_EQ(outcome(unknown) + unknown.value("resolve") + unknown.value("committed"), "504 unknown_outcome");
    cut_off(gate, false);

    // The retry succeeds through either gateway, although its condition can no longer be checked.
    remove("c");
    for (const int32_t number : {1 - gate, gate}) {
        gate = number;
        const FakeResponse& retry = post(body, "&id=second");
        EXPECT_EQ(retry.value("repeated") + retry.value("first_lsn") + retry.value("last_lsn"), "true45") << retry.body;
        EXPECT_EQ(outcome(post(body, "&id=third")), "404 no_topic c");
    }
    EXPECT_EQ(outcome(post(record("a", "other"), "&id=second")), "422 id_reused");
    EXPECT_EQ(record_count(), 5u);
}

TEST(SimGatewayAtomicLevel, SeveralTopicsNeedTheRaise) {
    sim::ClusterOptions options;
    options.feature_level = kAtomicAppendLevel - 1;
    AtomicHttpWorld world(options);
    const std::string both = record("a") + record("b"), numbered = world.open_producer() + "1";
    for (const std::string& query : {std::string("&atomic"), numbered}) {
        const FakeResponse& refused = world.post(both, query);
        EXPECT_EQ(outcome(refused) + " " + refused.value("hint"), "409 too_new raftctl feature raise");
    }
    EXPECT_EQ(world.post(record("a") + condition("a", 1)).value("first_lsn"), "1");
    EXPECT_EQ(world.post(both + both, "").value("last_lsn"), "5") << "an ordinary upload needs no atomic append";

    world.connect_native(world.identity("ops", "admin"));
    ASSERT_TRUE(world.call("raise_feature {}").features().raised());
    EXPECT_EQ(outcome(world.post(both, numbered)), "200");
}

}  // namespace
}  // namespace raftd::gateway::kafka
