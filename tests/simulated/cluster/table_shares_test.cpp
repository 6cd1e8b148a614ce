// Lets one limited credential fill each shared table. Without these tests, one team could again stop the others from
// committing offsets, creating topics or resuming a job, or could get past its share with pipelined requests.
#include "base/checksum.h"
#include "tests/simulated/cluster/grants_fixture.h"

namespace raftd::gateway::kafka {
namespace {

using state::SharedTable;

struct SimTableShares : testing::Test, GrantsWorld {
    static constexpr uint64_t kShare = 4;  // of each table that counts entries

    SimTableShares() : GrantsWorld(small_tables()) {}
    static sim::ClusterOptions small_tables() {
        sim::ClusterOptions options;
        state::StateLimits& limits = options.state;
        limits.producers_max = limits.proxied_max = limits.evicted_max = 4 * kShare;
        limits.retention.cursors_max = limits.retention.offsets_max = limits.topics.topics_max = 4 * kShare;
        limits.retention.metadata_bytes_max = limits.topics.name_bytes_max = 400;
        limits.proxied_idle_ms = limits.producer_idle_ms = 5000;
        return options;
    }
    Principal team(const std::string& name, const std::string& more = {}) const {
        return identity(name, fmt::format("append:{0}*+read:{0}*+admin:{0}*+cursor:{0}*{1}", name, more));
    }
    TopicId create(const std::string& name) {
        return TopicId{call("create_topics { names: '" + name + "' }").topics().topics().at(0).id()};
    }
    uint64_t held(SharedTable table, const std::string& name = "shop") {
        return state(leader()).holding_of(table, checksum(as_bytes(name))).used;
    }
    /// Sends `pattern` with each number in [first, first + count) without waiting, and counts the successes.
    uint64_t pipeline(const std::string& pattern, uint64_t count, uint64_t first = 0) {
        std::vector<uint32_t> streams;
        for (uint64_t number = first; number < first + count; ++number)
            streams.push_back(native.send_request(parse(fmt::format(fmt::runtime(pattern), number))));
        uint64_t successes = 0;
        for (uint32_t stream : streams) successes += !response_to(stream).has_error();
        return successes;
    }
    /// Returns true if the leader reports `alarm`. Disconnects the native client.
    bool has_alarm(const std::string& alarm) {
        connect_native(identity("ops", "admin"));
        const pb::Status status = call("status {}").status();
        return std::ranges::count(status.alarms(), alarm) != 0;
    }
    static ErrorCode commit(TestClient& client, const std::string& group, const std::string& topic, size_t bytes) {
        OffsetCommitRequest request{.sender = {group}, .topics = {{topic, {{0, 1}}}}};
        request.topics[0].partitions[0].metadata = std::string(bytes, 'm');
        return TestClient::only(client.call(kOffsetCommit, request)).error;
    }
    /// Appends a record with the producer `name`, and closes the producer.
    void run_job(const std::string& name, TopicId topic) {
        const pb::ProducerResponse producer = call("open_producer { name: '" + name + "' }").producer();
        const auto batch = sim::AppendDraft::of({"a"}).with_topic(topic);
        ASSERT_EQ(append(sim::AppendDraft(batch).with_producer(producer.id(), producer.epoch(), 1)).code,
                  proto::AppendCode::committed);
        call(fmt::format("close_producer {{ id: {} epoch: {} }}", producer.id(), producer.epoch()));
    }
    void restart_members() {
        const Term term = state(leader()).point().term;
        for (const uint32_t member : {1u, 2u, 3u}) cluster.stop(member);  // each member saves its state
        run_for(seconds(30));
        start_all();
        run_until([&] { return leader() != 0 && cluster.is_up(leader()) && state(leader()).point().term > term; });
    }

    const Principal shop = team("shop"), bank = team("bank");
};

TEST_F(SimTableShares, CursorsStayWithinTheShareAndCanBeMovedAndDeleted) {
    const std::string set = "change_cursor {{ name: 'shop{}' pattern: 'shop*' lsn: 1 }}";
    connect_native(shop);
    EXPECT_EQ(pipeline(set, 20), kShare);
    EXPECT_EQ(pipeline(set, kShare), kShare) << "an update needs no room";
    const pb::Error refusal = call("change_cursor { name: 'shopx' pattern: 'shop*' lsn: 1 }").error();
    EXPECT_EQ(refusal.message(), "client shop has 4 cursors and cannot add 1, because its share is 4");
    EXPECT_NE(refusal.hint().find("raftctl cursor delete"), std::string::npos);
    connect_native(bank);
    EXPECT_FALSE(call("change_cursor { name: 'bank' pattern: 'bank*' lsn: 1 }").has_error());

    restart_members();
    EXPECT_TRUE(has_alarm("limit_reached cursors shop"));
    connect_native(shop);
    EXPECT_EQ(pipeline(set, 1, 20), 0u);
    EXPECT_EQ(pipeline("change_cursor {{ op: REMOVE name: 'shop{}' }}", 2), 2u);
    EXPECT_FALSE(has_alarm("limit_reached cursors shop"));
    connect_native(shop);
    EXPECT_EQ(pipeline(set, 10, 20), 2u);
}

TEST_F(SimTableShares, OffsetsAndTheirMetadataStayWithinTheShare) {
    TestClient greedy = connect(gate, shop), modest = connect(gate, bank);
    ASSERT_EQ(greedy.create({"shop"}), ErrorCode::none);
    ASSERT_EQ(modest.create({"bank"}), ErrorCode::none);
    EXPECT_EQ(commit(greedy, "shop0", "shop", 100), ErrorCode::none);
    EXPECT_EQ(commit(greedy, "shop1", "shop", 1), ErrorCode::offset_metadata_too_large);
    for (const char* group : {"shop1", "shop2", "shop3"}) EXPECT_EQ(commit(greedy, group, "shop", 0), ErrorCode::none);
    EXPECT_EQ(commit(greedy, "shop4", "shop", 0), ErrorCode::invalid_commit_offset_size);
    EXPECT_EQ(greedy.commit({"shop1"}, "shop", 7), ErrorCode::none);
    EXPECT_EQ(commit(modest, "bank0", "bank", 12), ErrorCode::none);
    EXPECT_TRUE(has_alarm("limit_reached kafka_offsets shop"));
    EXPECT_TRUE(has_alarm("limit_reached kafka_offset_metadata_bytes shop"));

    EXPECT_EQ(greedy.call(kDeleteGroups, {{"shop0"}}).results.at(0).error, ErrorCode::none);
    EXPECT_EQ(commit(greedy, "shop4", "shop", 100), ErrorCode::none);
}

TEST_F(SimTableShares, TopicsAndTheirNamesStayWithinTheShare) {
    const std::string creation = "create_topics {{ names: 'shop{}' }}";
    connect_native(shop);
    const TopicId first = TopicId{call("create_topics { names: 'shop' settings { texts { name: 'a' value: 'b' } } }")
                                      .topics()
                                      .topics()
                                      .at(0)
                                      .id()};
    EXPECT_NE(call(fmt::format("create_topics {{ names: 'shop{:x<100}' }}", "")).error().message().find("topic names"),
              std::string::npos);
    EXPECT_EQ(pipeline(creation, 10), kShare - 1);
    EXPECT_EQ(http(shop, "PUT /v1/topics/shopx").value("code"), "topic_limit");
    EXPECT_EQ(connect(gate, shop).create({"shopx"}), ErrorCode::policy_violation);
    EXPECT_TRUE(call("create_topics { names: 'shopx' only_validates: true }").has_error());
    EXPECT_EQ(connect(gate, bank).create({"bank"}), ErrorCode::none);

    restart_members();
    EXPECT_TRUE(has_alarm("limit_reached topics shop"));
    EXPECT_EQ(held(SharedTable::setting_sets), 1u);
    connect_native(shop);
    EXPECT_FALSE(call(fmt::format("delete_topics {{ topics {{ id: {} }} }}", first)).has_error());
    EXPECT_EQ(pipeline(creation, 3, 10), 1u);
    connect_native(team("shop", "+topics:6"));
    EXPECT_EQ(pipeline(creation, 5, 20), 2u);
}

// An unapplied deletion must not make room for a new entry if a later command adds the deleted entry again.
TEST_F(SimTableShares, AnUpdateAfterAnUnappliedDeletionKeepsItsRoom) {
    connect_native(shop);
    const TopicId topic = create("shop");
    const auto change = [&](const std::string& fields) {
        return native.send_request(parse(fmt::format("change_cursor {{ topic: {} {} }}", topic, fields)));
    };
    for (uint64_t number = 0; number < kShare; ++number)
        response_to(change(fmt::format("name: 'shop{}' lsn: 1", number)));
    for (int64_t delay_us = 0; delay_us < 5000; delay_us += 250) {
        change("name: 'shop0' op: REMOVE");
        run_for(microseconds(delay_us));
        const uint32_t update = change("name: 'shop0' lsn: 1");
        for (int attempt = 0; attempt < 20; ++attempt) {
            change("name: 'shopx' lsn: 1");
            run_for(microseconds(250));
        }
        response_to(update);
        run_for(milliseconds(100));
        ASSERT_EQ(held(SharedTable::cursors), kShare);
    }
}

// The commands of the old leader have no claims on the new one. InvariantChecker fails if a share is exceeded.
TEST_F(SimTableShares, SharesHoldAcrossAnElection) {
    const auto request_shares = [&](uint64_t first) {
        connect_native(shop);
        for (uint64_t number = first; number < first + kShare; ++number) {
            native.send_request(parse(fmt::format("create_topics {{ names: 'shop{}' }}", number)));
            native.send_request(parse(fmt::format("open_producer {{ name: 'shop{}' }}", number)));
            native.send_request(
                parse(fmt::format("change_cursor {{ name: 'shop{}' pattern: 'shop*' lsn: 1 }}", number)));
        }
        run_for(milliseconds(50));
    };
    const auto block_acks = [&](uint32_t to, bool is_blocked) {
        for (const uint32_t from : {1u, 2u, 3u}) network.block_link(from, to, is_blocked);
    };

    // The followers store a full share of each table, but do not learn that it is committed.
    const uint32_t old_leader = leader();
    block_acks(old_leader, true);
    request_shares(0);
    cluster.kill(old_leader);

    // The steps are shorter than a round trip, so the new leader cannot commit before its acknowledgments are blocked.
    while (leader() == 0) run_for(microseconds(20));
    const uint32_t new_leader = leader();
    block_acks(new_leader, true);
    request_shares(kShare);
    ASSERT_EQ(held(SharedTable::topics), 0u);

    block_acks(new_leader, false);
    run_until([&] { return state(new_leader).applied() == cluster.node(new_leader)->core().last(); });
    for (const SharedTable table : {SharedTable::topics, SharedTable::producers, SharedTable::cursors})
        EXPECT_EQ(held(table), kShare);
}

TEST(SimSettingShares, SetsOfSettingsStayWithinTheShareAndCanBeReplaced) {
    constexpr uint64_t kSetBytes = 2003, kSets = state::SettingTexts::kBytesMax / 4 / kSetBytes;
    GrantsWorld world(6);  // the last feature level at which a request can name a partition alone
    const auto settings = [](uint64_t set) {
        return fmt::format("settings {{ texts {{ name: 'n' value: '{:2000}' }} }}", set);
    };
    const auto create = [&](const std::string& name, uint64_t set) {
        return world.call(fmt::format("create_topics {{ names: '{}' {} }}", name, settings(set)));
    };
    world.connect_native(world.identity("shop", "append:shop*+admin:shop*"));
    const uint64_t first = create("shop", 0).topics().topics().at(0).id();
    for (uint64_t set = 1; set < kSets; ++set) ASSERT_FALSE(create(fmt::format("shop{}", set), set).has_error());
    EXPECT_EQ(static_cast<Reason>(create("shopx", kSets).error().reason()), Reason::policy_violation);
    EXPECT_FALSE(create("shopx", 1).has_error()) << "an existing set needs no room";
    EXPECT_FALSE(create("shopx:1", kSets).has_error()) << "a partition has no set of its own";
    EXPECT_FALSE(world.call(fmt::format("change_settings {{ topic: {} {} }}", first, settings(kSets))).has_error());
    const state::State& state = world.state(world.leader());
    EXPECT_EQ(state.holding_of(SharedTable::setting_bytes, checksum(as_bytes("shop"))).used, kSets * kSetBytes);
    world.connect_native(world.identity("bank", "append:bank*+admin:bank*"));
    EXPECT_FALSE(create("bank", kSets + 1).has_error());
}

TEST(SimShareAlarms, ClientsNearTheirSharesDoNotHideOneAtItsShare) {
    GrantsWorld world;
    const auto fill = [&](const std::string& name, int topics) {
        world.connect_native(world.identity(name, fmt::format("append:{}.*+topics:5", name)));
        for (int number = 0; number < topics; ++number)
            ASSERT_FALSE(world.call(fmt::format("create_topics {{ names: '{}.{}' }}", name, number)).has_error());
    };
    for (int team = 0; team < 32; ++team) fill(fmt::format("near{}", team), 4);
    for (int team = 0; team < 8; ++team) fill(fmt::format("full{}", team), 5);
    world.connect_native(world.identity("ops", "admin"));
    const pb::Status status = world.call("status {}").status();
    for (int team = 0; team < 8; ++team)
        EXPECT_EQ(std::ranges::count(status.alarms(), fmt::format("limit_reached topics full{}", team)), 1);
}

TEST_F(SimTableShares, AClientAtItsShareOfProducersReplacesOnlyItsOwnIdleOnes) {
    const std::string open = "open_producer {{ name: 'p{}' }}";
    connect_native(bank);
    ASSERT_EQ(pipeline(open, 1), 1u);
    connect_native(shop);
    for (uint64_t round = 0; round < 5; ++round) {
        EXPECT_EQ(pipeline(open, 20, 20 * round), kShare);
        EXPECT_EQ(pipeline(open, 1, 20 * round), 1u) << "reopening needs no room";
        run_for(seconds(7));
    }
    EXPECT_EQ(held(SharedTable::producers), kShare);
    EXPECT_EQ(held(SharedTable::producers, "bank"), 1u);
    EXPECT_TRUE(has_alarm("limit_reached producers shop"));
}

TEST_F(SimTableShares, KafkaProducersStayWithinTheShare) {
    // Each epoch of a Kafka producer takes its own slot.
    const auto produce = [&](const Principal& client, int16_t epoch) {
        return connect(gate, client).produce(client.name, make_batch({"a"}, 0, epoch)).error;
    };
    for (const Principal& client : {shop, bank})
        ASSERT_EQ(connect(gate, client).create({client.name}), ErrorCode::none);
    for (int16_t epoch = 1; epoch <= 4; ++epoch) EXPECT_EQ(produce(shop, epoch), ErrorCode::none);
    EXPECT_EQ(produce(shop, 5), ErrorCode::request_timed_out);
    EXPECT_EQ(produce(bank, 6), ErrorCode::none);
    run_for(seconds(7));
    EXPECT_EQ(produce(shop, 5), ErrorCode::none);
    EXPECT_EQ(held(SharedTable::kafka_producers), kShare);
}

TEST_F(SimTableShares, OnlyTheClientWithTooManyProducerNamesLosesThem) {
    const auto query = [&](const Principal& client, const std::string& name) {
        connect_native(client);
        return call("query_producer { name: '" + name + "' }").producer();
    };
    connect_native(bank);
    run_job("job", create("bank"));
    connect_native(shop);
    const TopicId topic = create("shop");
    for (int number = 0; number < 20; ++number) run_job(fmt::format("job{}", number), topic);
    EXPECT_TRUE(has_alarm("limit_reached producer_names shop"));
    restart_members();
    EXPECT_EQ(held(SharedTable::producer_names), kShare);
    EXPECT_EQ(query(bank, "job").records(), 1u);
    EXPECT_FALSE(query(bank, "new").uncertain());
    EXPECT_FALSE(query(identity("ops", "append"), "new").uncertain());
    EXPECT_EQ(query(shop, "job19").records(), 1u);
    EXPECT_TRUE(query(shop, "job0").uncertain());
}

TEST_F(SimTableShares, GroupsStayWithinTheShare) {
    const auto join = [&](TestClient& client, const std::string& group) {
        JoinGroupRequest request = join_request(group);
        request.session_timeout_ms = 3'600'000;
        request.rebalance_timeout_ms = 3'600'000;  // the members never send SyncGroup
        return client.call(kJoinGroup, request).error;
    };
    TestClient greedy = connect(gate, shop), modest = connect(gate, bank);
    for (uint64_t number = 0; number < proto::kGroupsMax / 4; ++number)
        ASSERT_EQ(join(greedy, fmt::format("shop{}", number)), ErrorCode::none);
    EXPECT_EQ(join(greedy, "shopx"), ErrorCode::coordinator_not_available);
    EXPECT_EQ(join(modest, "bank"), ErrorCode::none);
}

}  // namespace
}  // namespace raftd::gateway::kafka
