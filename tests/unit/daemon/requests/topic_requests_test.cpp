// Tests how a leader handles topic requests, appends to topics and cursors of topics. Positions depend on entries that
// are not committed yet, so many tests withhold the followers' acknowledgments.
#include "tests/unit/daemon/fake_leader.h"
#include "tests/unit/daemon/topic_fixture.h"

namespace raftd::sim {
namespace {

struct TopicRequests : TopicFixture {
    using Code = proto::AppendCode;
    /// The code, the LSN or other value, and the position of an append response.
    using Appended = std::tuple<Code, uint64_t, uint64_t>;

    static AppendDraft batch(TopicId topic, uint64_t expected_position = 0) {
        return AppendDraft::of({"a", "b"}).with_topic(topic, expected_position);
    }
    Appended result_of(uint32_t stream) {
        EXPECT_TRUE(harness.run_until([&] { return harness.responses.appends.contains(stream); }));
        const proto::AppendResponseItem& item = harness.responses.appends[stream];
        return {item.code, item.lsn_first, harness.responses.positions[stream]};
    }
    Appended send(const AppendDraft& draft) { return result_of(harness.send_append(draft)); }
    bool stays_unanswered(uint32_t stream) {
        harness.run_for(milliseconds(100));
        return !harness.responses.appends.contains(stream);
    }
    /// Returns the names in the response to `request`, each followed by a space.
    std::string names_from(const std::string& request) {
        const pb::Response response = rpc(request);
        EXPECT_TRUE(response.has_topics()) << response.ShortDebugString();
        std::string names;
        for (const pb::TopicInfo& topic : response.topics().topics()) names += topic.name() + " ";
        return names + (response.topics().more() ? "..." : "");
    }
    /// Connects a client that supports the versions up to `version_max`, and returns the member's first frame.
    NodeHarness::SentFrame greet(uint32_t version_max) {
        pb::Hello hello = client_hello();
        hello.set_version_max(version_max);
        harness.unhandled.clear();
        harness.deliver(harness.open_client_connection(), message_frame(proto::FrameType::hello, 0, hello), false);
        harness.run_for(milliseconds(2));
        return harness.unhandled.at(0);
    }
    pb::Response change_cursor(TopicId topic, const std::string& fields) {
        return rpc(fmt::format("change_cursor {{ name: 'audit' topic: {} {} }}", topic, fields));
    }
    /// Returns the cursor `audit` of `topic` after the leader has had time to look up its record.
    pb::CursorInfo sampled_cursor(TopicId topic) {
        const std::string request = fmt::format("cursors {{ name: 'audit' topic: {} }}", topic);
        harness.run_for(milliseconds(1100));
        rpc(request);
        harness.run_for(milliseconds(100));
        return rpc(request).retained().cursors().at(0);
    }
};

TEST_F(TopicRequests, CreatesListsAndDeletes) {
    start_as_leader();
    const TopicId orders = create("orders");
    const Index before = last();
    EXPECT_EQ(create("orders"), orders);
    EXPECT_EQ(last(), before) << "creating an existing topic must write nothing";
    const pb::Topics created = rpc("create_topics { names: ['u/2', 'orders', 'u/1', 'u/2', 'v'] }").topics();
    ASSERT_EQ(created.topics_size(), 5);
    EXPECT_TRUE(created.topics(0).is_new() && !created.topics(1).is_new());
    EXPECT_EQ(created.topics(0).id(), created.topics(3).id());
    EXPECT_EQ(created.total(), 4u);
    EXPECT_EQ(names_from("get_topics {}"), "orders u/1 u/2 v ");
    EXPECT_EQ(names_from("get_topics { prefix: 'u/' limit: 2 }"), "u/1 u/2 ");
    EXPECT_EQ(names_from("get_topics { prefix: 'u/' limit: 1 }"), "u/1 ...");
    EXPECT_EQ(names_from("get_topics { prefix: 'u/' after: 'u/1' }"), "u/2 ");
    EXPECT_EQ(names_from("get_topics { names: ['v', 'w', 'orders'] }"), "v orders ");
    EXPECT_EQ(rpc("get_topics { names: 'ordres' }").topics().closest(), "orders");

    add(orders, 3);
    EXPECT_EQ(rpc(deletion_of(orders)).topics().topics().at(0).next_position(), 4u);
    const TopicId recreated = create("orders");
    EXPECT_NE(recreated, orders);
    EXPECT_EQ(names_from(deletion_of(orders)), "") << "a delayed request must not delete the new topic";
    EXPECT_EQ(send(batch(recreated)), Appended(Code::committed, 4, 1));
}

TEST_F(TopicRequests, RefusesInvalidRequestsAndLimitsAtomically) {
    harness.options.state_limits.topics = {.topics_max = 3, .name_bytes_max = 10};
    start_as_leader();
    const TopicId first = create("a");
    const Index before = last();
    EXPECT_TRUE(is_error(rpc("create_topics { names: ['b', 'c d'] }"), Errc::bad_input, "` `"));
    EXPECT_TRUE(is_error(rpc("create_topics { names: ['b', 'c', 'd'] }"), Errc::conflict, Reason::topic_limit));
    EXPECT_TRUE(is_error(rpc("create_topics { names: '0123456789' }"), Errc::conflict, Reason::topic_limit));
    pb::Request creation, deletion, lookup;
    for (uint64_t i = 0; i <= kTopicsPerCommandMax; ++i) {
        creation.mutable_create_topics()->add_names("a");
        deletion.mutable_delete_topics()->add_topics()->set_id(raw(first));
        lookup.mutable_get_topics()->add_names("a");
    }
    for (const pb::Request& request : {creation, deletion, lookup})
        EXPECT_TRUE(is_error(harness.rpc(request), Errc::bad_input, "1025"));
    EXPECT_EQ(last(), before);
    // Each request fits when it is proposed, so only applying the second one can enforce the limit.
    const uint32_t fits = post("create_topics { names: ['b', 'c'] }"), exceeds = post("create_topics { names: 'd' }");
    EXPECT_TRUE(wait_for_response(fits).has_topics());
    EXPECT_TRUE(is_error(wait_for_response(exceeds), Errc::conflict, Reason::topic_limit));
    EXPECT_EQ(create("a"), first);
    rpc(deletion_of(first));
    EXPECT_NE(create("d"), kNoTopic);
}

TEST_F(TopicRequests, NewerClientsAreAcceptedAndOlderOnesRefused) {
    start_as_leader();
    EXPECT_EQ(parse_message<pb::HelloAccept>(greet(9).payload().view()).version(), proto::kProtocolVersion);
    const NodeHarness::SentFrame rejection = greet(proto::kProtocolVersion - 1);
    ASSERT_EQ(rejection.type(), proto::FrameType::hello_reject);
    EXPECT_EQ(parse_message<pb::HelloReject>(rejection.payload().view()).code(), pb::HelloReject::VERSION);
}

// A gateway refuses the batches that exceed the limit in the latest HelloAccept.
TEST_F(TopicRequests, EveryHelloAcceptHasTheBatchLimit) {
    start_as_leader();
    const io::ConnId client = greet(proto::kProtocolVersion).conn;
    const auto latest = [&] {
        harness.run_for(milliseconds(2));
        pb::HelloAccept accept;
        for (const NodeHarness::SentFrame& sent : harness.unhandled)
            if (sent.conn == client) accept = parse_message<pb::HelloAccept>(sent.payload().view());
        return accept;
    };
    EXPECT_EQ(latest().batch_bytes_max(), 4u << 20);

    ASSERT_FALSE(harness.rpc(harness.change_members_request({1, 2}, {3})).has_error());
    EXPECT_FALSE(latest().members(2).voter());
    EXPECT_EQ(latest().batch_bytes_max(), 4u << 20);

    harness.send_append_as(harness.peer(2), {Term{9}, {Term{}, Index{}}, Index{}, Index{}, 1}, 0, {});
    EXPECT_EQ(latest().leader(), 2u);
    EXPECT_EQ(latest().batch_bytes_max(), 4u << 20);
}

TEST_F(TopicRequests, AppendPermissionAllowsLookupButRevealsNoOtherName) {
    start_as_leader();
    const TopicId orders = create("orders");
    harness.reconnect_client(
        {.cluster = harness.genesis.cluster_id, .permissions = {.append = true}, .name = "ingest"});
    EXPECT_EQ(names_from("get_topics { names: 'orders' }"), "orders ");
    EXPECT_EQ(rpc("get_topics { names: 'ordres' }").topics().closest(), "");
    EXPECT_TRUE(is_error(rpc("get_topics {}"), Errc::denied, "read"));
    EXPECT_TRUE(is_error(rpc(deletion_of(orders)), Errc::denied, "admin"));
    EXPECT_EQ(read(orders, {}).code, proto::TailCode::denied);
    pb::Request largest;
    for (uint64_t i = 0; i < kTopicsPerCommandMax; ++i)
        largest.mutable_create_topics()->add_names(fmt::format("{:0255}", i));
    EXPECT_EQ(harness.rpc(largest).topics().total(), kTopicsPerCommandMax + 1);
    EXPECT_EQ(names_from("create_topics { names: 'orders' }"), "orders ");
    harness.reconnect_client({.cluster = harness.genesis.cluster_id, .permissions = {.read = true}, .name = "audit"});
    EXPECT_TRUE(is_error(rpc("create_topics { names: 'orders' }"), Errc::denied, "append"));
    EXPECT_EQ(rpc("get_topics { limit: 5000 }").topics().topics_size(), 1000);
}

TEST_F(TopicRequests, ExactGrantDoesNotReachThePartitionsOfAPartition) {
    harness.genesis.feature_level = 5;  // Later levels keep such a name, but do not create it.
    start_as_leader();
    const TopicId base = create("t"), partition = create("t:1"), foreign = create("t:1:1");
    const auto change_of = [](TopicId topic) {
        return fmt::format("change_settings {{ topic: {} settings {{ retention_ms: 60000 }} }}", topic);
    };
    EXPECT_EQ(names_from("get_topics { names: 't:1' with_partitions: true }"), "t:1 t:1:1 ");
    const Permissions grant = parse_permissions("admin:t").value();
    harness.reconnect_client({.cluster = harness.genesis.cluster_id, .permissions = grant, .name = "team"});
    EXPECT_EQ(names_from("get_topics { names: 't' with_partitions: true }"), "t t:1 ");
    EXPECT_EQ(names_from("get_topics { names: 't:1' with_partitions: true }"), "t:1 ");
    EXPECT_TRUE(is_error(rpc(change_of(partition)), Errc::denied, "admin"));
    EXPECT_TRUE(rpc(change_of(base)).has_retained());
    EXPECT_TRUE(harness.node().state().topics().describe(partition)->details.has_own_age());
    EXPECT_FALSE(harness.node().state().topics().describe(foreign)->details.has_own_age());
}

TEST_F(TopicRequests, PositionsAndConditionsIncludeUncommittedBatches) {
    start_as_leader();
    const TopicId orders = create("orders"), users = create("users");
    EXPECT_EQ(send(batch(kNoTopic, 1)), Appended(Code::bad_batch, 0, 0));
    EXPECT_EQ(send(batch(orders, 1).with_expected_lsn(1)), Appended(Code::bad_batch, 0, 0));
    hold_acks(true);
    std::vector<uint32_t> streams;
    for (const AppendDraft& draft :
         {batch(kNoTopic), batch(orders, 1), batch(users), batch(orders, 3), batch(kNoTopic), batch(orders, 3)})
        streams.push_back(harness.send_append(draft));
    EXPECT_TRUE(stays_unanswered(streams[5])) << "the batch that causes the refusal may still be lost";
    hold_acks(false);
    const Appended expected[] = {{Code::committed, 1, 0}, {Code::committed, 3, 1}, {Code::committed, 5, 1},
                                 {Code::committed, 7, 3}, {Code::committed, 9, 0}, {Code::condition_failed, 5, 0}};
    for (size_t i = 0; i < streams.size(); ++i) EXPECT_EQ(result_of(streams[i]), expected[i]) << i;
    trim(11);
    EXPECT_EQ(send(batch(orders, 1)), Appended(Code::condition_failed, 5, 0)) << "a trim must not reset the position";
    EXPECT_EQ(send(batch(orders).with_expected_lsn(11)), Appended(Code::committed, 11, 5));
}

TEST_F(TopicRequests, UncommittedDeletionRefusesAppends) {
    start_as_leader();
    const TopicId orders = create("orders");
    hold_acks(true);
    const uint32_t earlier = harness.send_append(batch(orders));
    const uint32_t deletion = harness.send_request(parse_request(deletion_of(orders)));
    const Index end = last();
    const uint32_t later = harness.send_append(batch(orders));
    EXPECT_TRUE(stays_unanswered(later)) << "the deletion may still be lost";
    EXPECT_TRUE(is_error(rpc(deletion_of(orders)), Errc::unavailable, "being deleted"));
    hold_acks(false);
    EXPECT_EQ(result_of(earlier), Appended(Code::committed, 1, 1));
    EXPECT_EQ(result_of(later), Appended(Code::no_topic, 0, 0));
    EXPECT_EQ(wait_for_response(deletion).topics().topics().at(0).next_position(), 3u);
    EXPECT_EQ(send(batch(orders)), Appended(Code::no_topic, 0, 0));
    EXPECT_EQ(send(batch(TopicId{UINT64_MAX})), Appended(Code::no_topic, 0, 0));
    EXPECT_EQ(last(), end);
}

// A new leader has entries from earlier terms that it has not applied yet.
TEST_F(TopicRequests, NewLeaderContinuesItsUnappliedLog) {
    FakeLeader leader(harness);
    harness.start();
    const std::string command =
        state::command_of(parse_request("create_topics { names: ['orders', 'users'] }")).SerializeAsString();
    EntryHeader creation = make_batch_header(0, as_bytes(command));
    creation.kind = EntryKind::command;
    leader.log.buffer.append(creation, as_bytes(command), leader.term, LogTime{1'700'000'000'000});
    const Index created = leader.log.last();
    const TopicId orders = make_topic_id(created, 0), users = make_topic_id(created, 1);
    const AppendDraft first = batch(orders, 1);
    leader.log.buffer.append(first.header, first.body, leader.term, LogTime{1'700'000'000'000});
    leader.send(created, created + 1);
    hold_acks(true);
    harness.peer(2).intercept = nullptr;
    harness.peer(2).grants_votes = true;
    ASSERT_TRUE(harness.run_until([&] { return harness.node().core().role() == raft::Role::leader; }));
    ASSERT_EQ(harness.node().state().topics().size(), 0u);
    const uint32_t stream = harness.send_append(batch(orders));
    EXPECT_EQ(send(batch(users)), Appended(Code::retry, 0, 0));
    EXPECT_TRUE(is_error(rpc(deletion_of(orders)), Errc::unavailable, "has not applied"));
    hold_acks(false);
    EXPECT_EQ(result_of(stream), Appended(Code::committed, 3, 3));
}

TEST_F(TopicRequests, RetryReturnsOriginalPosition) {
    start_as_leader();
    const TopicId orders = create("orders"), users = create("users");
    const uint64_t producer = rpc("open_producer { name: 'job' }").producer().id();
    const auto numbered = [&](TopicId topic, uint64_t sequence) {
        return batch(topic).with_producer(producer, 1, sequence);
    };
    add(orders, 4);
    EXPECT_EQ(send(numbered(users, 1)), Appended(Code::committed, 5, 1));
    hold_acks(true);
    harness.send_append(numbered(orders, 2));
    const uint32_t early_retry = harness.send_append(numbered(orders, 2)),
                   early_reuse = harness.send_append(numbered(users, 2));
    hold_acks(false);
    const Appended repeated(Code::repeated, 7, 5);
    EXPECT_EQ(result_of(early_retry), repeated);
    EXPECT_EQ(std::get<Code>(result_of(early_reuse)), Code::sequence_reused);
    for (const TopicId other : {users, kNoTopic})
        EXPECT_EQ(std::get<Code>(send(numbered(other, 2))), Code::sequence_reused);
    EXPECT_EQ(send(numbered(orders, 2).with_topic(orders, 5)), repeated)
        << "duplicates are detected before the condition";
    rpc(deletion_of(orders));
    EXPECT_EQ(send(numbered(orders, 2)), repeated);
    restart();
    EXPECT_EQ(send(numbered(orders, 2)), repeated);
    EXPECT_EQ(rpc("query_producer { name: 'job' sequence: 2 }").producer().sequence().position(), 5u);
    EXPECT_EQ(send(numbered(orders, 3)), Appended(Code::no_topic, 0, 0));
    EXPECT_EQ(send(numbered(users, 3)), Appended(Code::committed, 9, 3));
}

TEST_F(TopicRequests, CursorBelongsToItsTopic) {
    start_as_leader();
    const TopicId orders = create("orders");
    add(kNoTopic, 10), add(orders, 3);
    ASSERT_TRUE(change_cursor(kNoTopic, "lsn: 9").has_retained());
    EXPECT_EQ(change_cursor(orders, "lsn: 4").retained().cursors().at(0).topic_name(), "orders");
    EXPECT_TRUE(is_error(change_cursor(orders, "lsn: 5"), Errc::not_found, "the last position is 3"));
    EXPECT_TRUE(is_error(change_cursor(orders, "lsn: 0"), Errc::bad_input, "positions start at 1"));
    EXPECT_TRUE(is_error(change_cursor(orders, "lsn: 1 hold: true"), Errc::bad_input, "hold"));
    EXPECT_TRUE(is_error(change_cursor(orders, "lsn: 1 expected_lsn: 9"), Errc::conflict, "is at position 4"));
    EXPECT_EQ(change_cursor(orders, "op: ADVANCE lsn: 2").retained().cursors().at(0).lsn(), 4u);
    EXPECT_EQ(rpc("cursors {}").retained().cursors_size(), 2);
    EXPECT_EQ(rpc(fmt::format("cursors {{ topic: {} }}", orders)).retained().cursors_size(), 1);
    rpc(deletion_of(orders));
    EXPECT_TRUE(is_error(change_cursor(orders, "lsn: 1"), Errc::not_found, Reason::no_topic));
    EXPECT_TRUE(is_error(rpc(fmt::format("cursors {{ topic: {} }}", orders)), Errc::not_found, Reason::no_topic));
    const pb::RetentionInfo left = rpc("cursors {}").retained();
    EXPECT_TRUE(left.cursors_size() == 1 && left.cursors(0).lsn() == 9) << left.ShortDebugString();
}

TEST_F(TopicRequests, CursorReportsLagAndTrimInItsTopic) {
    harness.options.settings.log.buffer_bytes = 64u << 10;
    start_as_leader();
    const TopicId orders = create("orders");
    add(orders, 2), add(kNoTopic, 10);
    harness.run_for(seconds(5));
    add(orders, 3);  // positions 3 to 5 at LSNs 13 to 15
    append(20, 16u << 10);
    take_snapshot();
    const auto at = [&](uint64_t position) {
        EXPECT_TRUE(change_cursor(orders, fmt::format("lsn: {}", position)).has_retained());
        return sampled_cursor(orders);
    };
    const pb::CursorInfo second = at(2), third = at(3);
    EXPECT_EQ(second.lag_records(), 4u);
    EXPECT_GT(second.lag_ms(), 6000u);
    EXPECT_TRUE(third.has_lag_ms() && third.lag_ms() < 5000) << third.lag_ms();
    EXPECT_FALSE(second.is_trimmed() || third.is_trimmed());
    trim(14);
    EXPECT_TRUE(sampled_cursor(orders).is_trimmed());
    EXPECT_FALSE(at(4).is_trimmed());
    add(kNoTopic);
    take_snapshot();
    trim(37);
    const pb::CursorInfo gone = at(5), done = at(6);
    EXPECT_TRUE(gone.is_trimmed() && !gone.has_lag_ms() && gone.lag_records() == 1) << gone.ShortDebugString();
    EXPECT_TRUE(!done.is_trimmed() && done.has_lag_ms() && done.lag_records() == 0) << done.ShortDebugString();
}

// The status is the source of the page for lost records, which other cursors must not be able to displace.
TEST_F(TopicRequests, StatusListsTrimmedCursorsBehindAnyNumberOfSlowerOnes) {
    start_as_leader();
    const TopicId orders = create("orders"), noise = create("noise");
    add(orders, 2);
    add(noise, 50);
    ASSERT_TRUE(change_cursor(orders, "lsn: 1").has_retained());
    ASSERT_TRUE(rpc("change_cursor { name: 'pattern' pattern: 'ord*' lsn: 1 }").has_retained());
    for (int i = 0; i < 250; ++i)
        ASSERT_TRUE(rpc(fmt::format("change_cursor {{ name: 'n{}' topic: {} lsn: 10 }}", i, noise)).has_retained());
    const auto count_trimmed = [&] {
        pb::Status status;
        for (int poll = 0; poll < 4; ++poll) {
            harness.run_for(seconds(2));
            status = rpc("status { with_metrics: true }").status();
        }
        return std::pair(status.trimmed_cursors_size(), static_cast<int>(status.trimmed_cursor_count()));
    };
    EXPECT_EQ(count_trimmed(), std::pair(0, 0));

    trim(2);  // only a lookup shows which positions a trim of the log has removed
    EXPECT_EQ(count_trimmed(), std::pair(2, 2));
    ASSERT_TRUE(change_cursor(orders, "lsn: 2").has_retained());
    EXPECT_EQ(count_trimmed(), std::pair(1, 1));

    trim(40);
    EXPECT_EQ(count_trimmed(), std::pair(20, 252));
}

}  // namespace
}  // namespace raftd::sim
