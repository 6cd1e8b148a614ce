// Tests the Kafka listener against simulated members: pipelining, fetching, consumer groups, bad input,
// authentication and quotas. Real clients rarely reach these paths, and cannot control their timing.
#include <snappy.h>

#include <fstream>

#include "gateway/kafka/compression.h"
#include "tests/simulated/cluster/kafka_fixture.h"
#include "tests/support/token_table.h"

namespace raftd::gateway::kafka {
namespace {

using enum ErrorCode;

struct SimKafka : testing::Test, KafkaWorld {
    /// Returns how many kinds of Resource are in use in the first gateway.
    int count_used() {
        int count = 0;
        for (int index = 0; index <= static_cast<int>(Resource::kafka_state_bytes); ++index)
            count += gateways[0]->used(static_cast<Resource>(index)) != 0;
        return count;
    }
    bool has_logged(const std::string& text) { return gateways[0]->log.find(text) != std::string::npos; }
    /// Enables authentication in the first gateway. Each token is its own name.
    void set_tokens(const Values& names, const Permissions& of_gateway = Permissions::all()) {
        conf::Tokens tokens;
        for (const std::string& name : names)
            tokens.push_back({name, *parse_permissions(name), conf::hash_token(name)});
        gateways[0]->process->set_principal({.cluster = {}, .permissions = of_gateway, .name = "gate"});
        gateways[0]->process->set_tokens(make_token_table(++token_version, tokens));
    }
    uint64_t token_version = 0;
    void set_rule(const std::string& pattern, uint64_t age_ms) {
        pb::Request request;
        request.mutable_change_rule()->set_pattern(pattern);
        request.mutable_change_rule()->set_age_ms(age_ms);
        administer(request);
    }
    TestClient client = connect();
};

// Pipelining

TEST_F(SimKafka, ResponsesLeaveInRequestOrder) {
    client.produce("t", make_batch({"first"}));
    const std::string batch = make_batch({"x"});
    client.send(kProduce, {.topics = {{"t", {{0, {batch}}}}}});
    client.send(kProduce, {.topics = {{"bad name", {{0, {batch}}}}}});  // is decided first
    client.send(kFetch, {.max_wait_ms = 500, .topics = {{"t", {{0, 2}}}}});
    client.send(kApiVersions, {});
    client.send_bytes(TestClient::encode(kProduce, {.acks = 0, .topics = {{"t", {{0, {batch}}}}}}, 999));
    client.send(kListOffsets, {{{"t", {{0}}}}});
    EXPECT_EQ(TestClient::only(client.receive(kProduce)).base_offset, 1);
    EXPECT_EQ(TestClient::only(client.receive(kProduce)).error, invalid_topic);
    EXPECT_EQ(TestClient::only(client.receive(kFetch)).high_watermark, 2);
    EXPECT_EQ(client.receive(kApiVersions).error, none);
    EXPECT_EQ(TestClient::only(client.receive(kListOffsets)).offset, 3);
    connect(1).send(kProduce, {.acks = 0, .topics = {{"t", {{0, {batch}}}}}});  // disconnects immediately
    run_until([&] { return client.list_offset("t", ListOffsetsRequest::kLatest).offset == 4; });
}

// Fetching

TEST_F(SimKafka, FetchHonorsLimitsAndOffsets) {
    const Values values{std::string(1000, 'a'), std::string(1000, 'b'), std::string(1000, 'c')};
    for (int32_t index : {0, 1}) client.produce("t", make_batch(values), index);
    EXPECT_EQ(outcome(client.produce("__all", make_batch({"no topic"}))), Appended(none, 6));
    const std::tuple<int32_t, int32_t, size_t> kLimits[] = {
        {1, INT32_MAX, 1}, {INT32_MAX, 1, 1}, {2500, INT32_MAX, 2}, {INT32_MAX, 3500, 6}, {INT32_MAX, 2500, 2}};
    for (const auto& [total_max, each_max, expected] : kLimits) {
        const FetchResponse response = connect().call(
            kFetch,
            {.max_wait_ms = 500, .max_bytes = total_max, .topics = {{"t", {{0, 0, each_max}, {1, 0, each_max}}}}});
        size_t count = 0;
        for (const FetchResponse::Partition& result : response.topics.at(0).partitions) {
            count += values_of(result.records.data, 0).size();
            EXPECT_EQ(result.high_watermark, 3);
        }
        EXPECT_EQ(count, expected) << total_max << " " << each_max;
    }
    EXPECT_EQ(client.read("__all", 5), (Values{values[2], "no topic"}));
    EXPECT_EQ(client.read("t", 2), Values{values[2]});
    EXPECT_EQ(client.read("t", 0), values);
    for (const int64_t offset : {int64_t{-1}, int64_t{4}, INT64_MAX})
        EXPECT_EQ(client.fetch("t", offset).error, offset_out_of_range) << offset;
    EXPECT_EQ(client.call(kFetch, {.session_id = 5}).error, fetch_session_id_not_found);

    pb::Request trim;
    trim.mutable_trim()->set_before(3);
    administer(trim);
    for (const char* topic : {"t", "__all"}) {
        EXPECT_EQ(connect(1).fetch(topic, 1).error, offset_out_of_range) << topic;
        EXPECT_EQ(client.list_offset(topic, ListOffsetsRequest::kEarliest).offset, 2) << topic;
        EXPECT_EQ(client.list_offset(topic, 0).offset, 2) << topic;
        EXPECT_EQ(client.list_offset(topic, INT64_MAX).offset, -1) << topic;
    }
}

// The consumer would otherwise skip the first records of the new topic (P11).
TEST_F(SimKafka, ConnectionDoesNotContinueInARecreatedTopic) {
    TestClient other = connect(1), idle = connect(), waiting = connect(), at_start = connect(), moved = connect();
    EXPECT_EQ(at_start.read("t"), Values());
    other.produce("t", make_batch(Values(5, "old")));
    for (TestClient* reader : {&client, &idle, &waiting, &moved}) EXPECT_EQ(reader->read("t").size(), 5u);
    EXPECT_EQ(other.call(kDeleteTopics, {{"t"}}).results.at(0).error, none);
    run_for(seconds(1));
    EXPECT_EQ(waiting.fetch("t", 5).error, unknown_topic_or_partition);
    EXPECT_EQ(other.create({"t"}), none);
    other.produce("t", make_batch(Values(8, "new")));
    EXPECT_EQ(client.fetch("t", 5).error, offset_out_of_range);
    EXPECT_EQ(client.read("t"), Values(8, "new"));
    EXPECT_EQ(at_start.read("t"), Values(8, "new"));
    EXPECT_EQ(waiting.fetch("t", 5).error, offset_out_of_range);
    EXPECT_EQ(moved.read("t", 7), Values{"new"});  // as after a rebalance, from a commit in the new topic
    EXPECT_EQ(waiting.read("t", 8), Values());
    run_for(seconds(70));  // the connection discards its readers
    EXPECT_EQ(idle.fetch("t", 5).error, offset_out_of_range);
}

TEST_F(SimKafka, BacklogInOnePartitionDoesNotStarveAnother) {
    for (int32_t index : {0, 1}) client.produce("t", make_batch(Values(100, "x")), index);
    FetchRequest request{.max_wait_ms = 500, .max_bytes = 1, .topics = {{"t", {{0, 0}, {1, 0}}}}};
    std::vector<FetchRequest::Partition>& next = request.topics[0].partitions;
    for (int count = 0; count < 40; ++count) {
        const FetchResponse response = client.call(kFetch, request);
        for (size_t i : {0u, 1u})
            next[i].offset +=
                std::ssize(values_of(response.topics.at(0).partitions.at(i).records.data, next[i].offset));
    }
    EXPECT_EQ(next[0].offset + next[1].offset, 40);
    EXPECT_GE(std::min(next[0].offset, next[1].offset), 10);
}

TEST_F(SimKafka, LongPollEndsWithEnoughRecordsOrAtItsDeadline) {
    TestClient other = connect(1);
    client.send(kFetch, {.max_wait_ms = 20'000, .min_bytes = 500, .topics = {{"t", {{0, 0}}}}});
    run_for(seconds(2));
    other.produce("t", make_batch({std::string(600, 'x')}), 1);
    other.produce("t", make_batch({"small"}));
    run_for(seconds(2));
    EXPECT_FALSE(client.has_response());
    other.produce("t", make_batch({std::string(600, 'x')}));
    run_for(milliseconds(100));
    ASSERT_TRUE(client.has_response());
    EXPECT_EQ(values_of(TestClient::only(client.receive(kFetch)).records.data, 0).size(), 2u);

    client.send(kFetch, {.max_wait_ms = 2500, .topics = {{"t", {{0, 2}}}}});
    run_for(milliseconds(2400));
    EXPECT_FALSE(client.has_response());
    run_for(milliseconds(200));
    ASSERT_TRUE(client.has_response());
    EXPECT_EQ(TestClient::only(client.receive(kFetch)).records.data, "");

    client.send(kFetch, {.max_wait_ms = 20'000, .topics = {{"t", {{0, 2}}}}});
    run_for(seconds(1));
    EXPECT_EQ(other.call(kDeleteTopics, {{"t"}}).results.at(0).error, none);
    EXPECT_EQ(TestClient::only(client.receive(kFetch)).error, unknown_topic_or_partition);
}

// The second gateway hears only from a member that has missed the latest records, topics and commits.
TEST(SimKafkaFaults, LaggingMemberResetsNoConsumer) {
    for (const bool is_deposed_leader : {false, true}) {
        KafkaWorld world;
        TestClient writer = world.connect(0), reader = world.connect(1);
        writer.produce("t", make_batch({"a"}));
        EXPECT_EQ(writer.commit({"g"}, "t", 1), none);
        EXPECT_EQ(reader.read("t"), Values{"a"});
        const uint32_t lagging = is_deposed_leader ? world.leader() : world.follower();
        world.isolate(lagging, true);
        for (uint32_t member : {1u, 2u, 3u}) world.block_responses(member, 1, member != lagging);
        world.run_until([&] { return writer.produce("t", make_batch({"b", "c"}, 0)).error == none; });
        EXPECT_EQ(writer.create({"new"}), none);
        EXPECT_EQ(writer.commit({"g"}, "t", 2), none);
        // The gateway still has its lease. It must wait for the leader until a request times out or the lease ends.
        ASSERT_FALSE(reader.is_closed());
        TestClient second = world.connect(1), third = world.connect(1), fourth = world.connect(1);
        reader.send(kFetch, {.topics = {{"t", {{0, 2}}}}});
        second.send(kFetch, {.topics = {{"new", {{0, 0}}}}});
        third.send(kListOffsets, {{{"t", {{0, ListOffsetsRequest::kLatest}}}}});
        fourth.send(kOffsetFetch, {"g"});
        EXPECT_TRUE(!reader.wait() || TestClient::only(reader.receive(kFetch)).error == not_leader_or_follower);
        EXPECT_TRUE(!second.wait() || TestClient::only(second.receive(kFetch)).error == not_leader_or_follower);
        EXPECT_TRUE(!third.wait() || TestClient::only(third.receive(kListOffsets)).error == not_leader_or_follower);
        EXPECT_TRUE(!fourth.wait() || fourth.receive(kOffsetFetch).error == not_coordinator);
        world.network.heal_all();
        world.run_for(seconds(5));
        EXPECT_EQ(world.connect(1).read("t", 2), Values{"c"});
        EXPECT_EQ(world.connect(1).committed("g", "t").offset, 2);
    }
}

// Topics and groups

TEST_F(SimKafka, PartitionsAreCreatedAndDeletedByOneCommand) {
    const uint64_t before = cluster.checker().committed();
    EXPECT_EQ(client.create({"wide", 1024}), none);
    EXPECT_EQ(cluster.checker().committed(), before + 1);
    const std::vector<MetadataResponse::Topic> listed = client.call(kMetadata, {}).topics;
    ASSERT_EQ(listed.size(), 2u);  // a subscription to a pattern must not match __all
    EXPECT_TRUE(client.describe("__all").is_internal);
    EXPECT_EQ(listed[1].partitions.size(), 1024u);
    OffsetCommitRequest commit{.sender = {"g"}, .topics = {{"wide", {}}}};
    for (int32_t index = 0; index < 1024; ++index) commit.topics[0].partitions.push_back({index, INT64_MAX});
    EXPECT_EQ(TestClient::only(client.call(kOffsetCommit, commit)).error, none);
    EXPECT_EQ(client.call(kOffsetFetch, {"g"}).topics.at(0).partitions.size(), 1024u);
    const uint64_t committed = cluster.checker().committed();
    EXPECT_EQ(client.call(kDeleteTopics, {{"wide"}}).results.at(0).error, none);
    EXPECT_EQ(cluster.checker().committed(), committed + 1);
    EXPECT_EQ(state(leader()).topics().size(), 2u);
    EXPECT_EQ(state(leader()).retention().cursors().count(), 0u);

    ASSERT_EQ(client.create({"gap", 3}), none);
    pb::Request deletion;
    for (const char* name : {"gap", "gap:1"})
        deletion.mutable_delete_topics()->add_topics()->set_id(raw(state(leader()).topics().find(name)->id));
    administer(deletion);
    EXPECT_EQ(client.create({"gap", 3}), topic_already_exists);
    EXPECT_EQ(client.describe("gap").error, unknown_topic_or_partition);
    EXPECT_EQ(client.describe("gap", true).error, invalid_request);
}

TEST_F(SimKafka, GroupRebalancesWhenMembersJoinExpireAndLeave) {
    TestClient second = connect();
    MemberIdentity a = join_alone(client, "g");
    EXPECT_EQ(client.heartbeat(a), none);
    const JoinGroupResponse greeting = second.call(kJoinGroupInTwoSteps, join_request("g"));
    EXPECT_EQ(greeting.error, member_id_required);
    second.send(kJoinGroupInTwoSteps, join_request("g", greeting.member_id));
    run_until([&] { return client.heartbeat(a) == rebalance_in_progress; });
    EXPECT_EQ(client.commit(a, "t", 1), none);
    EXPECT_FALSE(second.has_response());
    const JoinGroupResponse joined = client.call(kJoinGroup, join_request("g", a.member_id));
    EXPECT_EQ(std::tuple(joined.generation, joined.leader_id, joined.members.size()), std::tuple(2, a.member_id, 2u));
    EXPECT_TRUE(second.receive(kJoinGroupInTwoSteps).members.empty());
    EXPECT_EQ(client.heartbeat(a), illegal_generation);
    EXPECT_EQ(client.commit(a, "t", 2), illegal_generation);
    const MemberIdentity b{"g", a.generation = 2, greeting.member_id};
    EXPECT_EQ(client.commit(a, "t", 2), rebalance_in_progress);
    second.send(kSyncGroup, {b});
    run_for(milliseconds(10));
    EXPECT_EQ(client.call(kSyncGroup, {a, {{a.member_id, {"0"}}, {b.member_id, {"1"}}}}).assignment.data, "0");
    EXPECT_EQ(second.receive(kSyncGroup).assignment.data, "1");
    const DescribeGroupsResponse described = client.call(kDescribeGroups, {{"g", "missing"}});
    EXPECT_EQ(described.groups.at(0).members.at(1).assignment.data + described.groups.at(1).state, "1Dead");
    EXPECT_EQ(client.commit({"g"}, "t", 2), unknown_member_id);
    EXPECT_EQ(client.call(kDeleteGroups, {{"g"}}).results.at(0).error, non_empty_group);

    cluster.kill(leader());  // a new Raft leader causes no rebalance
    run_for(seconds(5));
    EXPECT_EQ(client.heartbeat(a), none);
    run_for(seconds(2));  // exceeds the session timeout of the second member
    EXPECT_EQ(second.heartbeat(b), unknown_member_id);
    EXPECT_EQ(client.heartbeat(a), rebalance_in_progress);
    EXPECT_EQ(client.call(kJoinGroup, join_request("g", a.member_id)).members.size(), 1u);
    EXPECT_EQ(client.call(kLeaveGroup, {"g", a.member_id}).error, none);
    EXPECT_EQ(client.call(kDescribeGroups, {{"g"}}).groups.at(0).state, "Empty");
    EXPECT_EQ(client.committed("g", "t").offset, 1);
    EXPECT_EQ(client.call(kDeleteGroups, {{"g"}}).results.at(0).error, none);
    EXPECT_TRUE(client.call(kListGroups, {}).groups.empty());
}

TEST_F(SimKafka, RestartedStaticMemberKeepsItsAssignmentAndFencesItsPredecessor) {
    JoinGroupRequest request = join_request("g");
    request.instance_id = "worker";
    const MemberIdentity old{"g", 1, client.call(kJoinGroupInTwoSteps, request).member_id, "worker"};
    client.call(kSyncGroup, {old, {{old.member_id, {"0"}}}});
    const MemberIdentity restarted{"g", 1, client.call(kJoinGroupInTwoSteps, request).member_id, "worker"};
    EXPECT_EQ(client.call(kSyncGroup, {restarted}).assignment.data, "0");
    EXPECT_EQ(client.commit(old, "t", 1), fenced_instance_id);
    const MemberIdentity timed_out{"g", 1, "", "worker"};  // has no successor, and must be able to join again
    EXPECT_EQ(client.commit(timed_out, "t", 1), unknown_member_id);
}

TEST_F(SimKafka, StaticMemberThatRestartsWithOtherTopicsGetsANewAssignment) {
    const auto join = [&](Values topics, const std::string& owned_partitions) {
        JoinGroupRequest request = join_request("g");
        request.instance_id = "worker";
        std::string& subscription = request.protocols[0].bytes.data = std::string(2, '\0');
        Codec::encoder(subscription)(topics);
        subscription += owned_partitions;
        const JoinGroupResponse joined = client.call(kJoinGroupInTwoSteps, request);
        EXPECT_EQ(client.call(kSyncGroup, {{"g", joined.generation, joined.member_id, "worker"}}).error, none);
        return joined.generation;
    };
    EXPECT_EQ(join({"t", "u"}, "0"), 1);
    EXPECT_EQ(join({"u", "t"}, ""), 1);
    EXPECT_EQ(join({"t"}, ""), 2);
}

TEST_F(SimKafka, CommitStoresAnyOffsetAndWritesOnlyChanges) {
    client.produce("t", make_batch({"a", "b", "c"}));
    pb::Request trim;
    trim.mutable_trim()->set_before(3);
    administer(trim);
    for (const char* topic : {"t", "__all"})
        for (const int64_t offset :
             {int64_t{3}, int64_t{0}, int64_t{-2}, int64_t{0}, INT64_MIN, int64_t{1000}, INT64_MAX}) {
            EXPECT_EQ(client.commit({"g"}, topic, offset), none);
            EXPECT_EQ(connect(1).committed("g", topic).offset, offset);
            EXPECT_EQ(client.call(kListGroups, {}).groups.size(), 1u);  // the leader computes each cursor's lag
            const uint64_t before = cluster.checker().committed();
            EXPECT_EQ(client.commit({"g"}, topic, offset), none);
            EXPECT_EQ(cluster.checker().committed(), before);
        }
    EXPECT_EQ(client.committed("other", "t").offset, -1);
    EXPECT_EQ(client.commit({"g"}, "t", -2), none);
    EXPECT_EQ(state(leader()).retention().cursors().find(state(leader()).topics().find("t")->id, "kafka/g")->position,
              Position{1});
    EXPECT_EQ(client.commit({"g"}, "t", -1), none);
    EXPECT_EQ(client.committed("g", "t").offset, -1);
}

// Another consumer keeps the records in the buffer of the shared tail.
TEST_F(SimKafka, EachTopicHasItsOwnFirstOffset) {
    set_rule("t", 0);
    EXPECT_EQ(client.create({"u", 1}), none);
    EXPECT_EQ(client.describe("t*", true).error, invalid_topic);
    for (const std::string topic : {"t", "u"}) {
        EXPECT_EQ(client.read(topic), Values{});
        run_for(milliseconds(100));
        client.produce(topic, make_batch({"a", "b", "c"}));
    }
    pb::Request trim;
    trim.mutable_trim_topic()->set_topic(raw(state(leader()).topics().find("t")->id));
    trim.mutable_trim_topic()->set_before(2);
    administer(trim);
    EXPECT_EQ(client.list_offset("t", ListOffsetsRequest::kEarliest).offset, 1);
    EXPECT_EQ(connect().fetch("t", 0).error, offset_out_of_range);
    EXPECT_EQ(connect().fetch("t", 1).log_start_offset, 1);
    trim.mutable_trim()->set_before(6);
    administer(trim);
    EXPECT_EQ(client.list_offset("t", ListOffsetsRequest::kEarliest).offset, 1);
    EXPECT_EQ(connect().read("t", 1), (Values{"b", "c"}));
    EXPECT_EQ(client.list_offset("u", ListOffsetsRequest::kEarliest).offset, 2);
    EXPECT_EQ(connect().fetch("u", 0).error, offset_out_of_range);
}

// Bad input

/// Like compress(), but returns snappy without framing, as librdkafka sends it.
std::string compress_raw(Compression compression, const std::string& input) {
    if (compression != Compression::snappy) return compress(compression, input);
    std::string output;
    snappy::Compress(input.data(), input.size(), &output);
    return output;
}

TEST_F(SimKafka, DecompressionStopsAtTheSizeLimit) {
    const auto produce = [&](Compression compression, const std::string& records) {
        return client.produce("t", seal({.attributes = static_cast<int16_t>(compression), .record_count = 1}, records))
            .error;
    };
    const std::string value(5000, 'x'), records = encode_records({value});
    for (const auto compression : {Compression::gzip, Compression::snappy, Compression::lz4, Compression::zstd}) {
        SCOPED_TRACE(static_cast<int>(compression));
        const std::string valid = compress_raw(compression, records);
        EXPECT_EQ(produce(compression, valid), none);
        EXPECT_EQ(produce(compression, valid.substr(0, valid.size() - 2)), corrupt_message);
        // Frames may be concatenated. Only gzip and zstd can fit 10 GiB into a request.
        const std::string frame = compress_raw(compression, std::string(4u << 20, '\0'));
        std::string bomb = frame;
        for (int count = 1; count < 2560 && bomb.size() < (15u << 20); ++count) bomb += frame;
        EXPECT_EQ(produce(compression, compression == Compression::snappy ? frame : bomb), message_too_large);
    }
    std::string java_framing("\x82SNAPPY\0\0\0\0\1\0\0\0\1", 16);
    for (const std::string& part : {records.substr(0, 100), records.substr(100)})
        Codec::encoder(java_framing).constant(0, Bytes{compress_raw(Compression::snappy, part)});
    EXPECT_EQ(produce(Compression::snappy, java_framing), none);
    EXPECT_EQ(client.read("t"), Values(5, value));
}

TEST_F(SimKafka, InvalidBatchesAreRefused) {
    using namespace std::string_literals;
    const std::string one = encode_records({"a"}), two = encode_records({"a", "b"}), valid = make_batch({"a"});
    const std::tuple<const char*, std::string, ErrorCode> kCases[] = {
        {"checksum", valid.substr(0, valid.size() - 2) + "b\0"s, corrupt_message},
        {"truncated", valid.substr(0, 30), corrupt_message},
        {"empty", "", corrupt_message},
        {"two batches", valid + valid, invalid_record},
        {"no records", seal({.last_offset_delta = -1}, ""), invalid_record},
        {"last offset", seal({.last_offset_delta = 5, .record_count = 2}, two), invalid_record},
        {"count too low", seal({.record_count = 1}, two), invalid_record},
        {"count too high", seal({.last_offset_delta = INT32_MAX - 1, .record_count = INT32_MAX}, two), invalid_record},
        {"repeated offset", seal({.last_offset_delta = 1, .record_count = 2}, one + one), invalid_record},
        {"no sequence", seal({.producer_id = 1, .record_count = 1}, one), invalid_record},
        // Consumers receive headers unchanged, and the Java client cannot read a length of more than five bytes.
        {"padded length", seal({.record_count = 1}, "\x1a\0\0\0\1\1\2\x80\x80\x80\x80\x80\0\1"s), invalid_record},
        {"magic 0", seal({.magic = 0, .record_count = 1}, one), unsupported_for_message_format},
        {"magic 1", seal({.magic = 1, .record_count = 1}, one), unsupported_for_message_format},
        {"compression", seal({.attributes = 5, .record_count = 1}, one), unsupported_compression_type},
        {"transactional", seal({.attributes = BatchHeader::kTransactional, .record_count = 1}, one),
         transactional_id_authorization_failed},
        {"large batch", make_batch(Values(2, std::string(40'000, 'x'))), message_too_large},
        {"large record", make_batch({std::string(2u << 20, 'x')}), message_too_large},
    };
    for (const auto& [name, batch, expected] : kCases) EXPECT_EQ(client.produce("t", batch).error, expected) << name;
    EXPECT_EQ(client.read("__all"), Values());
}

TEST_F(SimKafka, InvalidRequestsGetTheirErrorCodes) {
    const std::string batch = make_batch({"a"}), long_name(123, 'g');
    ProduceRequest produce{.transactional_id = "x", .topics = {{"t", {{0, {batch}}}}}};
    EXPECT_EQ(TestClient::only(client.call(kProduce, produce)).error, transactional_id_authorization_failed);
    EXPECT_EQ(TestClient::only(client.call(decltype(kProduce){0, 2}, produce)).error, unsupported_for_message_format);
    EXPECT_EQ(client.call(kInitProducerId, {"x"}).error, transactional_id_authorization_failed);
    const FindCoordinatorResponse refusal = client.call(kFindCoordinator, {"x", true});
    EXPECT_EQ(refusal.error, cluster_authorization_failed);
    EXPECT_TRUE(refusal.error_message.value().starts_with("transactions are not supported"));
    for (const char* name : {"", "t:1", "a/b", "__all:1"}) {
        EXPECT_EQ(client.produce(name, batch).error, invalid_topic) << name;
        EXPECT_EQ(client.create({name}), invalid_topic) << name;
        EXPECT_EQ(client.describe(name, true).error, invalid_topic) << name;
    }
    for (const auto& [topic, index] : {std::pair{"t", 2}, {"t", -1}, {"__all", 1}, {"missing", 0}}) {
        EXPECT_EQ(client.produce(topic, batch, index).error, unknown_topic_or_partition) << topic << index;
        EXPECT_EQ(client.fetch(topic, 0, index).error, unknown_topic_or_partition) << topic << index;
        EXPECT_EQ(client.commit({"g"}, topic, 0, index), unknown_topic_or_partition) << topic << index;
    }
    pb::Request retention;
    retention.mutable_change_retention()->set_age_ms(60'000);
    administer(retention);
    const std::pair<CreateTopicsRequest::Topic, ErrorCode> kTopics[] = {
        {{"t"}, topic_already_exists},
        {{"u", 1025}, invalid_partitions},
        {{.name = "u", .configs = {{"cleanup.policy", "shred"}}}, invalid_config},
        {{.name = "u", .configs = {{"retention.ms", "60001"}}}, none}};
    for (const auto& [topic, expected] : kTopics) EXPECT_EQ(client.create(topic), expected);
    EXPECT_EQ(client.call(kJoinGroup, join_request(long_name)).error, invalid_group_id);
    EXPECT_EQ(client.commit({long_name}, "t", 0), invalid_group_id);
    EXPECT_EQ(client.commit({long_name.substr(1)}, "t", 0), none);
    EXPECT_EQ(client.call(kJoinGroup, join_request("g", "stranger")).error, unknown_member_id);

    client.send(decltype(kApiVersions){18, 4}, {});
    const ApiVersionsResponse versions = client.receive(decltype(kApiVersions){18, 0});
    EXPECT_EQ(versions.error, unsupported_version);
    EXPECT_EQ(versions.apis.size(), 30u);
}

// librdkafka reports nothing if the request is not listed, and reconnects forever if the connection is closed.
TEST_F(SimKafka, TheNewerGroupProtocolIsListedAndRefused) {
    const std::vector<ApiVersionsResponse::Api> apis = client.call(kApiVersions, {}).apis;
    EXPECT_EQ(std::ranges::count(apis, kConsumerGroupHeartbeat.key, &ApiVersionsResponse::Api::key), 1);

    set_tokens({"read:t+cursor:g"});
    TestClient limited = connect();
    ASSERT_EQ(limited.log_in("read:t+cursor:g"), none);
    EXPECT_EQ(limited.call(kConsumerGroupHeartbeat, {}).error, unsupported_version);
    EXPECT_TRUE(has_logged("set group.protocol=classic"));
}

TEST_F(SimKafka, MalformedRequestsCloseTheConnectionAndAreLogged) {
    const auto patch = [](std::string bytes, size_t offset, uint64_t value) {
        return patch_int32(bytes, offset, value), bytes;
    };
    const std::string metadata = TestClient::encode(decltype(kMetadata){3, 8}, {Values{"t"}});
    const std::pair<std::string, const char*> kCases[] = {
        {patch(metadata, 0, (16 << 20) + 1), "reason=kafka_too_large"},
        {patch(metadata, 0, UINT32_MAX), "reason=kafka_too_large"},
        {patch(metadata, 20, INT32_MAX), "Metadata v8 from client `tester`"},  // the number of topics
        {TestClient::encode(kMetadata, {Values(32'769)}), "reason=kafka_malformed"},
        {TestClient::encode(kMetadata, {Values(100, std::string(30'000, 'x'))}), "reason=kafka_malformed"},
        {TestClient::encode(decltype(kMetadata){3, 10}, {}), "Metadata v10 from client `tester`"},
        {TestClient::encode(decltype(kFetch){1, 3}, {}), "reason=kafka_unsupported"},
        {TestClient::encode(decltype(kMetadata){26, 0}, {}), "EndTxn v0 from client `tester`"},
        {TestClient::encode(decltype(kMetadata){99, 0}, {}), "API key 99"},
        {"GET / HTTP/1.1\r\nHost: g\r\n\r\n", "send HTTP requests to g:7301"},
        {metadata.substr(0, 20), "reason=kafka_timeout"},
    };
    for (const auto& [bytes, expected] : kCases) {
        gateways[0]->log.clear();
        TestClient sender = connect();
        sender.send_bytes(bytes);
        EXPECT_FALSE(sender.wait()) << expected;
        EXPECT_TRUE(has_logged(expected)) << expected << " is not in " << gateways[0]->log;
    }
}

TEST_F(SimKafka, FailedAppendsReportWhetherTheyMayBeCommitted) {
    const std::string batch = make_batch({"a"});
    timeout = seconds(1);  // two requests fail before the lease ends
    restart_gateway(1);
    TestClient hasty = connect(1);
    EXPECT_EQ(hasty.produce("t", batch).error, none);
    for (uint32_t member : {1u, 2u, 3u}) block_responses(member, 1, true);
    EXPECT_EQ(hasty.produce("t", batch).error, request_timed_out);
    EXPECT_EQ(hasty.produce("t", batch).error, not_enough_replicas);
    network.heal_all();
    run_for(seconds(5));
    EXPECT_EQ(client.read("t").size(), 2u);
    EXPECT_EQ(client.produce("t", batch).error, none);
    EXPECT_EQ(client.produce("t", make_batch({"a"}, 0)).error, none);
    for (uint32_t member : {1u, 2u, 3u}) cluster.storage(member).set_free_bytes(0);
    run_for(seconds(5));
    EXPECT_EQ(client.produce("t", batch).error, kafka_storage_error);
    EXPECT_FALSE(client.is_closed());
    // The batches that follow a failed idempotent batch would be out of order, so it gets an error that every client
    // retries, and its connection closes. A new connection cannot tell whether an earlier attempt was committed.
    EXPECT_EQ(client.produce("t", make_batch({"a"}, 1)).error, not_enough_replicas);
    EXPECT_TRUE(client.is_closed());
    EXPECT_EQ(connect().produce("t", make_batch({"a"}, 1)).error, request_timed_out);
}

TEST_F(SimKafka, GroupsWorkUntilOnlyTheDisksReserveIsLeft) {
    const auto leave_free = [&](uint64_t bytes) {
        run_for(seconds(2));  // Background work could free space later.
        for (uint32_t member : {1u, 2u, 3u}) cluster.storage(member).set_free_bytes(bytes);
        run_for(seconds(2));
    };
    const conf::LogSettings limits = cluster.node_options(1).settings.log;
    client.produce("t", make_batch({"a"}));
    leave_free(limits.disk_free_min - 1);
    EXPECT_EQ(client.produce("t", make_batch({"b"})).error, kafka_storage_error);
    const MemberIdentity consumer = join_alone(client, "g");
    EXPECT_EQ(client.commit(consumer, "t", 1), none);
    leave_free(limits.disk_free_reserve - 1);
    EXPECT_EQ(client.commit(consumer, "t", 0), coordinator_not_available);
    EXPECT_EQ(client.heartbeat(consumer), none);
    EXPECT_EQ(client.fetch("t", 0).error, none);
    leave_free(1u << 30);
    EXPECT_EQ(client.commit(consumer, "t", 0), none);
}

TEST_F(SimKafka, GroupsAndMembersAreLimited) {
    for (const auto& [groups, members] : {std::pair{1000, 1000}, {100, 10'000}}) {
        for (int member = 0; member < members; ++member)
            client.send(kJoinGroupInTwoSteps, join_request(std::to_string(member % groups)));
        for (int member = 0; member < members; ++member)
            ASSERT_EQ(client.receive(kJoinGroupInTwoSteps).error, member_id_required);
        EXPECT_EQ(client.call(kJoinGroup, join_request("one more")).error, coordinator_not_available);
        run_until([&] { return gateways[0]->used(Resource::kafka_state_bytes) == 0; });
    }
}

// Authentication and quotas

TEST_F(SimKafka, EachRequestNeedsItsPermission) {
    const std::string batch = make_batch({"a"});
    struct Case {
        Permission required;
        ErrorCode denial;
        std::function<ErrorCode(TestClient&)> send;
    };
    constexpr ErrorCode kTopic = topic_authorization_failed, kGroup = group_authorization_failed;
    using enum Permission;
    const Case kCases[] = {
        {append, kTopic, [&](TestClient& c) { return c.produce("t", batch).error; }},
        {append, kTopic, [&](TestClient& c) { return c.produce("__all", batch).error; }},
        {append, cluster_authorization_failed, [](TestClient& c) { return c.call(kInitProducerId, {}).error; }},
        {append, kTopic, [](TestClient& c) { return c.create({"created"}); }},
        {admin, kTopic, [](TestClient& c) { return c.call(kDeleteTopics, {{"created"}}).results.at(0).error; }},
        {read, kTopic, [](TestClient& c) { return c.fetch("t", 0).error; }},
        {read, kTopic, [](TestClient& c) { return c.list_offset("t", ListOffsetsRequest::kLatest).error; }},
        {read, kTopic, [](TestClient& c) { return c.call(kDescribeConfigs, {{{.name = "t"}}}).results.at(0).error; }},
        {read, kGroup, [](TestClient& c) { return c.call(kFindCoordinator, {"g"}).error; }},
        {read, kGroup,
         [&](TestClient& c) { return c.call(kJoinGroupInTwoSteps, join_request(fmt::to_string(++starts))).error; }},
        {read, kGroup, [](TestClient& c) { return c.call(kSyncGroup, {{"g"}}).error; }},
        {read, kGroup, [](TestClient& c) { return c.heartbeat({"g"}); }},
        {read, kGroup, [](TestClient& c) { return c.call(kLeaveGroup, {"g"}).error; }},
        {read, kGroup, [](TestClient& c) { return c.call(kDeleteGroups, {{"g"}}).results.at(0).error; }},
        {read, kGroup, [](TestClient& c) { return c.commit({"g"}, "t", 0); }},
        {read, kGroup, [](TestClient& c) { return c.committed("g", "t").error; }},
        {read, kGroup, [](TestClient& c) { return c.call(kDescribeGroups, {{"g"}}).groups.at(0).error; }},
        {read, kGroup, [](TestClient& c) { return c.call(kOffsetDelete, {"g"}).error; }},
        {admin, kTopic,
         [](TestClient& c) {
             return c.call(kCreatePartitions, {{{"t", 2}}}).results.at(0).error;
         }},
        {admin, kTopic,
         [](TestClient& c) {
             return TestClient::only(c.call(kDeleteRecords, {{{"t", {{0, 0}}}}})).error;
         }},
        {admin, kTopic,
         [](TestClient& c) { return c.call(kAlterConfigs, {{{.name = "t", .configs = {}}}}).results.at(0).error; }},
        {admin, kTopic,
         [](TestClient& c) {
             return c.call(kIncrementalAlterConfigs, {{{.name = "t", .configs = {}}}}).results.at(0).error;
         }},
        // The following requests omit their results instead of failing.
        {read, kTopic, [](TestClient& c) { return c.call(kDescribeLogDirs, {}).results.empty() ? kTopic : none; }},
        {read, kGroup, [](TestClient& c) { return c.call(kListGroups, {}).groups.empty() ? kGroup : none; }},
        {read, kTopic, [](TestClient& c) { return c.call(kMetadata, {}).topics.empty() ? kTopic : none; }},
        {append, unknown_topic_or_partition,
         [&](TestClient& c) { return c.describe(fmt::to_string(++starts), true).error; }},
    };
    for (const auto& [of_client, of_gateway] :
         {std::pair{"read", "admin"}, {"append", "admin"}, {"admin", "admin"}, {"admin", "append+read"}}) {
        set_tokens({of_client}, *parse_permissions(of_gateway));
        const Permissions permissions = *parse_permissions(of_client);
        TestClient with_token = connect(), with_certificate = connect(0, Principal{{}, {}, permissions, "name"});
        EXPECT_EQ(with_token.log_in(of_client), none);
        for (TestClient* sender : {&with_token, &with_certificate})
            for (const Case& row : kCases) {
                const bool is_allowed = has_permission(permissions, row.required) &&
                                        has_permission(*parse_permissions(of_gateway), row.required);
                EXPECT_EQ(row.send(*sender) != row.denial, is_allowed) << of_client << ", row " << &row - kCases;
            }
    }
}

TEST_F(SimKafka, SaslAcceptsOnlyCurrentTokens) {
    set_tokens({"append", "admin"});
    TestClient wrong = connect(), revoked = connect(), kept = connect();
    EXPECT_EQ(wrong.log_in("read"), sasl_authentication_failed);
    EXPECT_FALSE(wrong.wait());
    EXPECT_EQ(revoked.call(kApiVersions, {}).error, none);
    EXPECT_EQ(revoked.log_in("admin"), none);
    EXPECT_EQ(kept.log_in("append"), none);
    // Two callers with the same producer ID do not share sequence numbers.
    EXPECT_EQ(outcome(revoked.produce("t", make_batch({"a"}, 0))), Appended(none, 0));
    EXPECT_EQ(outcome(kept.produce("t", make_batch({"b"}, 0))), Appended(none, 1));
    revoked.send(kFetch, {.max_wait_ms = 20'000, .topics = {{"t", {{0, 2}}}}});
    run_for(seconds(1));
    set_tokens({"append"});
    EXPECT_EQ(kept.produce("t", make_batch({"secret"})).error, none);
    EXPECT_FALSE(revoked.wait());

    EXPECT_EQ(connect().call(kSaslHandshake, {"SCRAM-SHA-256"}).error, unsupported_sasl_mechanism);
    EXPECT_EQ(connect().call(decltype(kSaslHandshake){17, 0}, {"PLAIN"}).error, unsupported_version);
    EXPECT_EQ(connect().call(kSaslAuthenticate, {{"append"}}).error, illegal_sasl_state);
    const std::pair<std::string, const char*> kUnauthenticated[] = {
        {TestClient::encode(kMetadata, {}), "authentication required"},
        {TestClient::encode(kSaslAuthenticate, {{std::string(64u << 10, 'x')}}), "the limit is 65536"},
        {"x", "did not authenticate in time"}};
    for (const auto& [bytes, expected] : kUnauthenticated) {
        run_for(seconds(10));  // resets the log's rate limit
        TestClient stranger = connect();
        stranger.send_bytes(bytes);
        EXPECT_FALSE(stranger.wait());
        EXPECT_TRUE(has_logged(expected)) << expected;
    }
}

// Each client disconnects or stops reading while its request holds some resource.
TEST_F(SimKafka, WaitingForARebalanceReleasesTheMemoryForReadingAhead) {
    for (int count = 0; count < 3; ++count) client.produce("t", make_batch({std::string(30'000, 'x')}));
    TestClient first = connect();
    join_alone(first, "g");
    client.call(kFetch, {.max_bytes = 1, .topics = {{"t", {{0, 0}}}}});
    client.send(kJoinGroup, join_request("g"));
    EXPECT_NE(gateways[0]->used(Resource::download_bytes), 0u);
    run_for(seconds(3));
    EXPECT_FALSE(client.has_response());
    EXPECT_EQ(gateways[0]->used(Resource::download_bytes), 0u);
}

TEST_F(SimKafka, QuotasAreReleasedWhenConnectionsClose) {
    const std::string batch = make_batch({std::string(30'000, 'x')}), idempotent = make_batch({"a"}, 0);
    for (int count = 0; count < 3; ++count) client.produce("t", batch);
    client.socket->is_stalled = true;
    client.send(kFetch, {.topics = {{"t", {{0, 0}}}}});
    const std::string upload = TestClient::encode(kProduce, {.topics = {{"t", {{1, {batch}}}}}});
    {
        std::deque<TestClient> clients;
        const auto send = [&](const std::string& bytes) {
            clients.emplace_back(*this, *gateways[0]).send_bytes(bytes);
        };
        send(upload.substr(0, 20'000));
        send(TestClient::encode(kFetch, {.max_wait_ms = 20'000, .topics = {{"t", {{0, 3}}}}}));
        for (int count = 0; count < 2; ++count) {  // the second member waits for the first to join again
            send(TestClient::encode(kJoinGroup, join_request("g")));
            run_for(seconds(1));
        }
        for (uint32_t member : {1u, 2u, 3u}) block_responses(member, 0, true);
        send(upload + upload);
        send(TestClient::encode(kProduce, {.topics = {{"t", {{1, {idempotent}}}}}}));
        send(TestClient::encode(kOffsetCommit, {.sender = {"h"}, .topics = {{"t", {{0, 1}}}}}));
        for (int count = 0; count < 2; ++count) send(TestClient::encode(kMetadata, {}));
        run_for(milliseconds(100));
        EXPECT_EQ(count_used(), 6);  // all resources except HTTP streams
    }
    network.heal_all();
    run_until([&] { return count_used() == 0; });
    EXPECT_TRUE(client.is_closed() && has_logged("reason=not_reading"));
}

// The fuzz target covers only the decoders. This test passes unusual values to the request handlers.
TEST_F(SimKafka, CorruptRequestsAndDisconnectsLeaveNothingBehind) {
    Values requests{TestClient::encode(kProduce, {.topics = {{"t", {{0, {make_batch({"a"}, 0)}}}}}}),
                    TestClient::encode(kDeleteGroups, {{"g"}}), TestClient::encode(kListGroups, {})};
    for (const char* name : {"admin", "flexible", "group", "requests"}) {
        std::ifstream file(std::string(RAFTD_SOURCE_DIR "/tests/fuzz/corpus/kafka/") + name);
        const std::string stream(std::istreambuf_iterator<char>(file), {});
        ASSERT_FALSE(stream.empty());
        for (Codec codec = Codec::decoder(stream); !codec.remaining().empty();) {
            BytesView request;
            codec(request);
            Codec::encoder(requests.emplace_back())(request);
        }
    }
    Random random(1);
    std::array<std::optional<TestClient>, 8> senders;
    for (int step = 0; step < 5000; ++step) {
        std::optional<TestClient>& sender = senders[random.below(senders.size())];
        if (!sender || sender->is_closed() || random.chance(0.2)) sender.emplace(*this, *gateways[0]);
        std::string request = requests[random.below(requests.size())];
        if (random.chance(0.5)) request[4 + random.below(request.size() - 4)] = "\0\1\2\x7f\x80\xff"[random.below(6)];
        sender->send_bytes(request);
        run_for(microseconds(static_cast<int64_t>(random.below(3000))));
    }
    for (std::optional<TestClient>& sender : senders) sender.reset();
    EXPECT_EQ(connect().describe("after", true).error, none);
    for (int minute = 0; minute < 65 && count_used() != 0; ++minute)
        run_for(seconds(60));  // sessions last up to an hour
    EXPECT_EQ(count_used(), 0);
}

TEST_F(SimKafka, LargeLookupsCountAgainstTheQuota) {
    const Values names{"a", "b", "c"};
    for (const std::string& name : names) client.create({name, 1024});
    uint64_t peak = 0;
    gateways[0]->after_turn = [&] { peak = std::max(peak, gateways[0]->used(Resource::kafka_state_bytes)); };
    const MetadataResponse response = client.call(kMetadata, {Values{"a", "b", "c", "t"}});
    for (size_t i = 0; i < names.size(); ++i) EXPECT_EQ(response.topics.at(i).partitions.size(), 1024u);
    EXPECT_GT(peak, 0u);
    EXPECT_EQ(gateways[0]->used(Resource::kafka_state_bytes), 0u);
}

// The requests of all clients together are four times as large as the memory for uploads.
TEST_F(SimKafka, LargeRequestsWaitForMemory) {
    const std::string batch(8u << 20, 'x');
    std::deque<TestClient> clients;
    for (int count = 0; count < 12; ++count)
        clients.emplace_back(*this, *gateways[0]).send(kProduce, {.topics = {{"t", {{0, {batch}}}}}});
    uint64_t peak = 0;
    gateways[0]->after_turn = [&] { peak = std::max(peak, gateways[0]->used(Resource::upload_bytes)); };
    for (TestClient& sender : clients) EXPECT_EQ(TestClient::only(sender.receive(kProduce)).error, corrupt_message);
    EXPECT_GE(peak, batch.size());
    EXPECT_LE(peak, gateways[0]->process->quotas().limit(Resource::upload_bytes));
}

}  // namespace
}  // namespace raftd::gateway::kafka
