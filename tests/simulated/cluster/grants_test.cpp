// Tests what grants_matrix_test.cpp cannot: how limited credentials behave over time. Without these tests, a restart
// could hand a producer to another tenant, or a revoked token could keep its partitions.
#include "base/codec.h"
#include "tests/simulated/cluster/grants_fixture.h"

namespace raftd::gateway::kafka {
namespace {

struct SimGrants : testing::Test, GrantsWorld {
    using Code = proto::AppendCode;

    static Errc code_of(const pb::Response& response) { return static_cast<Errc>(response.error().code()); }
    TopicId create(const std::string& name) {
        return TopicId{call("create_topics { names: '" + name + "' }").topics().topics().at(0).id()};
    }
    void remove(TopicId topic) { administer(parse(fmt::format("delete_topics {{ topics {{ id: {} }} }}", topic))); }
    pb::ProducerResponse open(const std::string& name) {
        const pb::Response response = call("open_producer { name: '" + name + "' }");
        EXPECT_TRUE(response.has_producer()) << response.ShortDebugString();
        return response.producer();
    }
    static sim::AppendDraft batch(TopicId topic, const pb::ProducerResponse& producer, uint64_t sequence) {
        return sim::AppendDraft::of({"a"}).with_topic(topic).with_producer(producer.id(), producer.epoch(), sequence);
    }
    void wait_for_new_leader(const std::function<void()>& cause) {
        const Term term = state(leader()).point().term;
        cause();
        run_until([&] { return leader() != 0 && cluster.is_up(leader()) && state(leader()).point().term > term; });
    }

    const Principal shop = identity("shop", "append:shop*+read:shop*"), bank = identity("bank", "append:bank*");
};

TEST_F(SimGrants, ProducerKeepsItsOwnerThroughElectionsAndRestarts) {
    const std::string name(state::kProducerNameBytesMax, 'p');
    connect_native(shop);
    const TopicId topic = create("shop");
    const pb::ProducerResponse producer = open(name);
    EXPECT_EQ(producer.name(), name);
    uint64_t sequence = 0;
    const auto expect_owner = [&] {
        connect_native(identity("bank", "append:*"));
        EXPECT_EQ(append(batch(topic, producer, ++sequence)).code, Code::denied);
        EXPECT_EQ(code_of(call(fmt::format("open_producer {{ id: {} }}", producer.id()))), Errc::denied);
        EXPECT_EQ(open(name).last_sequence(), 0u);
        connect_native(identity("ops", "append"));
        EXPECT_EQ(open(name).last_sequence(), 0u);
        connect_native(identity("shop", "append:shop"));  // a new credential with the same name
        EXPECT_EQ(append(batch(topic, producer, sequence)).code, Code::committed);
    };
    expect_owner();
    wait_for_new_leader([&] { cluster.kill(leader()); });
    expect_owner();
    start_all();
    wait_for_new_leader([&] {
        for (const uint32_t member : {1u, 2u, 3u}) cluster.stop(member);  // each member saves its state
        run_for(seconds(30));
        start_all();
    });
    expect_owner();

    connect_native(identity("ops", "append"));
    const std::string stored =
        state(leader()).producers().find(producer.id())->name.substr(0, state::kOwnerPrefixBytes);
    EXPECT_EQ(code_of(call("open_producer { name: '" + stored + "p' }")), Errc::bad_input);
}

TEST_F(SimGrants, OnlyTheOwnerResumesAnEvictedProducer) {
    connect_native(shop);
    const pb::ProducerResponse producer = open("job");
    ASSERT_EQ(append(batch(create("shop"), producer, 1)).code, Code::committed);
    run_for(seconds(6));
    connect_native(identity("ops", "append"));
    for (uint64_t count = 0; count < kProducerSlots; ++count) open("");
    ASSERT_EQ(state(leader()).producers().find(producer.id()), nullptr);
    run_for(seconds(6));
    connect_native(bank);
    EXPECT_EQ(call("query_producer { name: 'job' }").producer().records(), 0u);
    EXPECT_EQ(open("job").records(), 0u);
    connect_native(shop);
    EXPECT_EQ(call("query_producer { name: 'job' }").producer().records(), 1u);
    const pb::ProducerResponse resumed = open("job");
    EXPECT_EQ(std::pair(resumed.last_sequence(), resumed.records()), std::pair(uint64_t{1}, uint64_t{1}));
}

TEST_F(SimGrants, TopicLimitCountsCreationsInFlightAndAllProtocols) {
    const Principal capped = identity("shop", "append:shop*+append:shop1+read:t+topics:4");
    // This topic counts toward the limit, but not toward the client's share of the table.
    administer(parse("create_topics { names: 'shopping' }"));
    connect_native(capped);
    std::vector<uint32_t> streams;
    for (int number = 0; number < 10; ++number)
        streams.push_back(native.send_request(parse(fmt::format("create_topics {{ names: 'shop{}' }}", number))));
    EXPECT_EQ(std::ranges::count_if(streams, [&](uint32_t stream) { return response_to(stream).has_topics(); }), 3);

    EXPECT_EQ(static_cast<Reason>(call("create_topics { names: 'shopx' }").error().reason()), Reason::topic_limit);
    EXPECT_EQ(http(capped, "PUT /v1/topics/shopx").value("code"), "topic_limit");
    EXPECT_EQ(http(capped, "POST /v1/records?topic=shopx", "a").value("code"), "topic_limit");
    EXPECT_EQ(connect(gate, capped).create({"shopx"}), ErrorCode::policy_violation);
    EXPECT_EQ(connect(gate, capped).describe("shopx", true).error, ErrorCode::policy_violation);
    remove(create("shop0"));  // an existing topic is not affected by the limit
    EXPECT_EQ(connect(gate, capped).create({"shopx", 2}), ErrorCode::policy_violation);
    EXPECT_EQ(connect(gate, capped).create({"shopx", 1}), ErrorCode::none);
}

// The gateway has the admin permission, which must not pass to its callers.
TEST_F(SimGrants, AddingAPartitionNeedsAdminOnEveryInterface) {
    administer(parse("create_topics { names: 'audit' }"));
    const auto grow = [&](const Principal& client, int32_t count) {
        return connect(gate, client).call(kCreatePartitions, {{{"audit", count}}}).results.at(0).error;
    };
    for (const char* permissions : {"append:audit+read:audit+admin:other", "append+read"}) {
        SCOPED_TRACE(permissions);
        const Principal appender = identity("writer", permissions);
        connect_native(appender);
        EXPECT_EQ(code_of(call("create_topics { names: ['audit', 'audit:1'] creates_partitions: true }")),
                  Errc::denied);
        EXPECT_EQ(http(appender, "PUT /v1/topics/audit?partitions=2").status, 403);
        EXPECT_EQ(http(appender, "POST /v1/records?topic=audit:1", "a").status, 400);
        EXPECT_EQ(grow(appender, 2), ErrorCode::topic_authorization_failed);
        EXPECT_EQ(connect(gate, appender).create({"audit", 2}), ErrorCode::topic_already_exists);
        EXPECT_TRUE(call("create_topics { names: 'audit' settings { retention_ms: 1000 } }").has_topics());
    }
    const state::TopicTable& topics = state(leader()).topics();
    EXPECT_EQ(topics.find("audit:1"), nullptr);
    EXPECT_EQ(topics.describe(topics.find("audit")->id)->details.settings, state::TopicSettings{});
    EXPECT_EQ(grow(identity("owner", "append:audit+admin:audit"), 2), ErrorCode::none);
    EXPECT_EQ(http(identity("operator", "admin"), "PUT /v1/topics/audit?partitions=3").status, 200);
    EXPECT_NE(topics.find("audit:2"), nullptr);
    EXPECT_EQ(http(identity("writer", "append:audit"), "POST /v1/records?topic=audit:1", "a").status / 100, 2);
}

// Below feature level 7, an append can add a partition.
TEST(SimGrantsAtLevel6, GatewayLendsNoAdminPermissionToAnAppend) {
    GrantsWorld world(6);
    world.administer(world.parse("create_topics { names: 'audit' }"));
    EXPECT_EQ(world.http(world.identity("writer", "append+read"), "POST /v1/records?topic=audit:1", "a").status, 403);
    EXPECT_EQ(world.http(world.identity("operator", "admin"), "POST /v1/records?topic=audit:1", "a").status, 200);
}

TEST_F(SimGrants, WriterCreatesANewTopicWithItsPartitions) {
    EXPECT_EQ(connect(gate, shop).create({"shop1", 3, {}, {{"cleanup.policy", "compact"}}}), ErrorCode::none);
    connect_native(shop);
    for (const char* attempt : {"first", "repeated"})
        EXPECT_EQ(call("create_topics { names: ['shop2', 'shop2:1'] creates_partitions: true }").topics().topics_size(),
                  2)
            << attempt;
    // The leader proposes the second command before it has applied the first.
    native.send_request(parse("create_topics { names: 'shop3' }"));
    EXPECT_EQ(code_of(call("create_topics { names: ['shop3', 'shop3:1'] creates_partitions: true }")), Errc::denied);
    EXPECT_EQ(state(leader()).topics().find("shop3:1"), nullptr);
}

TEST_F(SimGrants, ListsAndSuggestionsHaveOnlyTheClientsTopics) {
    administer(parse("create_topics { names: ['a', 'a:1'] creates_partitions: true }"));
    administer(parse("create_topics { names: ['a:x', 'ab', 'm/1', 'm/2', 'm0', 'orders', 'ordery', 'z'] }"));
    const Principal client = identity("shop", "read:z+append:m/*+admin:a+read:m/1+cursor:ab+read:orderx+read:orders1");
    connect_native(client);
    Values names;
    for (bool has_more = true; has_more && names.size() < 20;) {
        const pb::Topics page =
            call("get_topics { limit: 2 after: '" + (names.empty() ? "" : names.back()) + "' }").topics();
        for (const pb::TopicInfo& topic : page.topics()) names.push_back(topic.name());
        EXPECT_EQ(page.total(), 5u);
        has_more = page.more();
    }
    EXPECT_EQ(names, Values({"a", "a:1", "m/1", "m/2", "z"}));

    for (const auto& [asker, is_suggested] :
         {std::pair{client, false}, {identity("shop", "read:orderx+append:orders"), true}})
        for (const char* line : {"GET /v1/topics/orderx", "GET /v1/records?topic=orderx"}) {
            run_for(seconds(1));  // suggestions are rate-limited
            const fakes::FakeResponse& response = http(asker, line);
            EXPECT_EQ(response.status, 404);
            EXPECT_EQ(response.body.find("orders") != std::string::npos, is_suggested) << response.body;
            EXPECT_EQ(response.body.find("ordery"), std::string::npos) << response.body;
        }
}

TEST_F(SimGrants, NativeRetryGetsItsResultAfterTheTopicWasDeleted) {
    connect_native(shop);
    const TopicId topic = create("shop");
    const pb::ProducerResponse producer = open("job");
    const uint64_t lsn = append(batch(topic, producer, 1)).lsn_first;
    remove(topic);
    const proto::AppendResponseItem retry = append(batch(topic, producer, 1));
    EXPECT_EQ(std::pair(retry.code, retry.lsn_first), std::pair(Code::repeated, lsn));
    EXPECT_EQ(append(batch(topic, producer, 2)).code, Code::no_topic);
}

TEST_F(SimGrants, HttpTopicIdAllowsARetryButNoForgery) {
    const std::string foreign = http(bank, "POST /v1/records?topic=bank", "a").value("topic_id");
    const std::string own = http(shop, "POST /v1/records?topic=shop", "a").value("topic_id");
    const fakes::FakeResponse& producer = http(shop, "POST /v1/producers");
    const auto post = [&](const std::string& id, int sequence, const char* more = "") -> const fakes::FakeResponse& {
        return http(shop,
                    fmt::format("POST /v1/records?topic=shop&topic_id={}&producer={}&key={}&epoch=1&sequence={}{}", id,
                                producer.value("id"), producer.value("key"), sequence, more),
                    "b");
    };
    const auto expect_no_effect = [&](int sequence) {
        const std::string missing = std::to_string(std::stoull(foreign) + 1);
        const Lsn end = cluster.checker().committed_lsn_end();
        for (const char* condition : {"", "&expect_position=2", "&expect_position=9", "&expect_lsn=99"}) {
            std::string expected = post(missing, sequence, condition).body;
            expected.replace(expected.find(missing), missing.size(), foreign);
            EXPECT_EQ(post(foreign, sequence, condition).body, expected);
        }
        EXPECT_EQ(cluster.checker().committed_lsn_end(), end);
    };
    expect_no_effect(1);
    const fakes::FakeResponse& first = post(own, 1);
    ASSERT_EQ(first.status, 200) << first.body;
    remove(TopicId{std::stoull(own)});
    for (const int32_t number : {gate, 1 - gate}) {  // with and without the ID in the gateway's cache
        gate = number;
        const fakes::FakeResponse& retry = post(own, 1);
        EXPECT_EQ(retry.value("repeated"), "true") << retry.body;
        EXPECT_EQ(retry.value("first_lsn"), first.value("first_lsn"));
        EXPECT_EQ(post(own, 2).status, 404);
    }
    expect_no_effect(2);
}

// The chain values around a batch of another tenant would confirm a guess at its records.
TEST_F(SimGrants, TailsHideTheChain) {
    const TopicId topic{std::stoull(http(shop, "POST /v1/records?topic=shop", "a").value("topic_id"))};
    for (const Principal& reader : {shop, identity("ops", "read")})
        for (const bool is_pattern : {false, true}) {
            connect_native(reader);
            int count = 0;
            for (const std::string& frame : (is_pattern ? tail(kNoTopic, "shop*") : tail(topic)).frames) {
                const ByteView bytes = as_bytes(frame);
                ByteReader fixed(bytes.subspan(is_pattern ? sizeof(proto::PatternData) : sizeof(proto::TopicData)));
                EntryCursor entries(bytes.subspan(ByteReader(bytes).get<uint32_t>()));
                for (; const EntryHeader* header = entries.next(); ++count) {
                    const auto previous = fixed.get<uint64_t>();
                    EXPECT_EQ(previous == 0, reader.permissions.is_limited());
                    EXPECT_EQ(header->chain, chain_after(previous, *header));
                }
            }
            EXPECT_EQ(count, 1);
        }
}

TEST_F(SimGrants, ChangedTokenLosesItsStreamsAndGroupMembers) {
    const std::string permissions = "read:t+cursor:g*";
    set_token("kept", permissions);
    const auto join = [&](TestClient& client, const std::string& secret, const std::string& group) {
        EXPECT_EQ(client.log_in(secret), ErrorCode::none);
        JoinGroupRequest request = join_request(group);
        request.session_timeout_ms = request.rebalance_timeout_ms = 3'600'000;
        const JoinGroupResponse joined = client.call(kJoinGroup, request);
        EXPECT_EQ(client.call(kSyncGroup, {{group, joined.generation, joined.member_id}}).error, ErrorCode::none);
    };
    const auto stored_groups = [&] {
        Values names;
        for (const pb::StoredGroup& group : shared_state().groups()) names.push_back(group.name());
        return names;
    };
    TestClient bystander = connect(gate);
    join(bystander, "kept", "g0");
    for (const auto& [is_revoked, has_new_coordinator] : {std::pair{true, false}, {false, false}, {false, true}}) {
        set_token("shop", permissions);
        TestClient member = connect(gate);
        join(member, "shop", "g1");
        if (has_new_coordinator) {
            gateways[std::exchange(gate, 1 - gate)].reset();
            wait_for_coordinator(gate);
        }
        const fakes::FakeResponse& stream = begin_http("GET /v1/records?topic=t@0&follow", {}, "shop");
        run_for(seconds(1));
        ASSERT_FALSE(stream.is_finished()) << stream.body;
        ASSERT_EQ(stored_groups(), Values({"g0", "g1"}));
        if (is_revoked)
            administer(parse("change_tokens { revoke: 'shop' }"));
        else
            set_token("shop", "read:t");
        EXPECT_TRUE(stream.aborted);
        EXPECT_TRUE(member.is_closed());
        run_for(seconds(1));
        ASSERT_EQ(stored_groups(), Values({"g0"}));
    }
}

}  // namespace
}  // namespace raftd::gateway::kafka
