// Tests what Kafka clients see of offsets and of the limits around them: gaps after compaction, searches by time,
// committed offsets and their metadata, and the names and keys that a topic accepts.
#include "tests/simulated/cluster/kafka_fixture.h"
#include "tests/support/memory_store.h"

namespace raftd::gateway::kafka {
namespace {

using enum ErrorCode;
using Offsets = std::vector<int64_t>;

struct TestRecord {
    std::optional<std::string_view> key = {};
    int64_t time_ms = 0;
    bool is_tombstone = false;
};

std::string batch_of(const std::vector<TestRecord>& records, const std::string& value = "") {
    RecordBatchWriter writer;
    int64_t offset = 0;
    for (const TestRecord& record : records) {
        std::string item;
        RecordMetadata{record.time_ms, record.is_tombstone, record.key}.encode(item);
        writer.try_add({.data = as_bytes(value), .metadata = as_bytes(item)}, offset++, UINT64_MAX);
    }
    return writer.finish();
}

/// Returns the offsets of the records in `batch`, followed by the offset at which a consumer continues.
Offsets offsets_of(std::string_view batch) {
    if (batch.empty()) return {};
    BatchHeader header;
    Codec::decoder(batch)(header);
    Offsets offsets;
    std::optional<std::string_view> record;
    for (batch.remove_prefix(BatchHeader::kBytes); take_nullable(batch, record);) {
        record->remove_prefix(1);
        take_varint(*record);  // the timestamp
        offsets.push_back(header.base_offset + from_zigzag(take_varint(*record).value()));
    }
    EXPECT_EQ(std::ssize(offsets), header.record_count);
    offsets.push_back(header.base_offset + header.last_offset_delta + 1);
    return offsets;
}

sim::ClusterOptions small_limits(uint32_t feature_level) {
    sim::ClusterOptions options;
    options.feature_level = feature_level;
    options.state.retention = {.cursors_max = 3, .offsets_max = 20, .metadata_bytes_max = 10'000};
    return options;
}

struct SimKafkaOffsets : testing::Test, KafkaWorld {
    explicit SimKafkaOffsets(uint32_t level = feature_level_max()) : KafkaWorld(1, small_limits(level)) {
        wait_for_coordinator(0);
    }

    void set_rule(pb::RuleChange::Op op, uint64_t tombstone_ms = 0) {
        pb::Request request;
        pb::RuleChange& rule = *request.mutable_change_rule();
        rule.set_op(op), rule.set_pattern("t"), rule.set_tombstone_ms(tombstone_ms);
        administer(request);
    }
    /// Has the members compact the topics and remove the dead records.
    void erase() {
        pb::Request request;
        request.mutable_erase();
        administer(request);
        run_for(seconds(5));
    }
    Offsets fetch_offsets(int64_t from) { return offsets_of(connect(1).fetch("t", from).records.data); }
    std::pair<int64_t, int64_t> search(int64_t time_ms) {
        const ListOffsetsResponse::Partition result = client.list_offset("t", time_ms);
        EXPECT_EQ(result.error, none);
        return {result.offset, result.timestamp};
    }
    std::vector<ErrorCode> commit(const std::string& group, const std::string& topic, const Values& metadata) {
        OffsetCommitRequest request{.sender = {group}, .topics = {{topic, {}}}};
        for (int32_t i = 0; const std::string& text : metadata) request.topics[0].partitions.push_back({i++, 7, text});
        const OffsetCommitResponse response = client.call(kOffsetCommit, request);
        std::vector<ErrorCode> errors;
        for (const auto& partition : response.topics.at(0).partitions) errors.push_back(partition.error);
        return errors;
    }

    TestClient client = connect();
};

// A consumer that stops short of the end offset waits forever, as Kafka Connect does at its start.
TEST_F(SimKafkaOffsets, ConsumerReachesTheEndOfACompactedTopic) {
    set_rule(pb::RuleChange::SET, 1000);
    client.produce("t", batch_of({{"a"}, {"a", 10}, {"b", 90}, {"c", 30}, {"b", 20}}));
    client.produce("t", batch_of({{"d"}, {"d", 0, true}}));
    client.produce("t", batch_of({{"e"}}));
    for (int round = 0; round < 20 && fetch_offsets(5) != Offsets{7, 8}; ++round) erase();
    EXPECT_EQ(fetch_offsets(0), (Offsets{1, 3, 4, 7, 8}));
    EXPECT_EQ(fetch_offsets(2), (Offsets{3, 4, 7, 8}));
    EXPECT_EQ(fetch_offsets(5), (Offsets{7, 8}));
    EXPECT_EQ(client.list_offset("t", ListOffsetsRequest::kEarliest).offset, 0);
    EXPECT_EQ(search(15), std::pair(3L, 30L));
    EXPECT_EQ(search(31).first, -1);

    pb::Request trim;
    trim.mutable_trim_topic()->set_topic(raw(state(leader()).topics().find("t")->id));
    trim.mutable_trim_topic()->set_before(3);
    administer(trim);
    EXPECT_EQ(client.list_offset("t", ListOffsetsRequest::kEarliest).offset, 2);
}

/// At the first feature level, a topic can lose its last record.
struct SimKafkaOffsetsAtFirstLevel : SimKafkaOffsets {
    SimKafkaOffsetsAtFirstLevel() : SimKafkaOffsets(kFirstFeatureLevel) {}
};

TEST_F(SimKafkaOffsetsAtFirstLevel, ConsumerPassesTheLastOffsetsIfTheyHaveNoRecord) {
    set_rule(pb::RuleChange::SET, 1000);
    client.produce("t", batch_of({{"b"}, {"a"}}));
    client.produce("t", batch_of({{"b", 0, true}}));
    for (int round = 0; round < 20 && fetch_offsets(2) != Offsets{3}; ++round) erase();
    for (const char* topic : {"t", "__all"}) {
        // The response may leave before the gateway has learned that the last offset has no record.
        const Offsets first = offsets_of(connect().fetch(topic, 0).records.data);
        EXPECT_TRUE(first == (Offsets{1, 2}) || first == (Offsets{1, 3})) << topic;
        EXPECT_EQ(offsets_of(connect().fetch(topic, 2).records.data), Offsets{3}) << topic;
        EXPECT_EQ(client.list_offset(topic, ListOffsetsRequest::kEarliest).offset, 0) << topic;
        EXPECT_EQ(client.list_offset(topic, 0).offset, 1) << topic;
    }
}

// A reader leaves the shared tail while it looks up its partitions again. The other reader keeps the buffer meanwhile.
TEST_F(SimKafkaOffsets, SharedTailOfTheEntireLogForgetsErasedRecords) {
    TestClient followers[] = {connect(), connect()};
    for (TestClient& follower : followers) EXPECT_EQ(follower.read("__all"), Values{});
    run_for(milliseconds(100));
    client.produce("t", batch_of({{"a"}}));
    run_for(milliseconds(100));
    EXPECT_EQ(client.call(kDeleteTopics, {{"t"}}).results.at(0).error, none);
    for (int round = 0; round < 3; ++round) {
        for (TestClient& follower : followers) {
            follower.send(kFetch, {.max_wait_ms = 9000, .min_bytes = 1, .topics = {{"__all", {{0, 1}}}}});
            run_for(milliseconds(100));
        }
        erase();
        for (TestClient& follower : followers) follower.receive(kFetch);
    }
    EXPECT_EQ(offsets_of(connect().fetch("__all", 0).records.data), Offsets{1});
}

// A reader that got the value from the shared tail and then moved to another gateway would never see the tombstone.
TEST_F(SimKafkaOffsets, SharedTailForgetsCompactedRecords) {
    set_rule(pb::RuleChange::SET, 1000);
    TestClient follower = connect();
    EXPECT_EQ(follower.read("t"), Values{});
    run_for(milliseconds(100));
    client.produce("t", batch_of({{"a"}, {"b"}, {"a", 0, true}, {"c"}}));
    run_for(milliseconds(100));
    EXPECT_EQ(offsets_of(follower.fetch("t", 0).records.data), (Offsets{0, 1, 2, 3, 4}));
    for (int round = 0; round < 20 && fetch_offsets(0) != Offsets{1, 3, 4}; ++round) {
        follower.send(kFetch, {.max_wait_ms = 9000, .min_bytes = 1, .topics = {{"t", {{0, 4}}}}});
        erase();
        follower.receive(kFetch);
    }
    EXPECT_EQ(offsets_of(connect().fetch("t", 0).records.data), (Offsets{1, 3, 4}));
}

TEST_F(SimKafkaOffsets, ReaderThatCatchesUpWithTheSharedTailGetsNoCompactedRecord) {
    set_rule(pb::RuleChange::SET, 1000);
    client.produce("t", batch_of({{"x"}, {"y"}}));
    const auto fetch_from = [this](int64_t offset, int32_t bytes_max) {
        return offsets_of(
            TestClient::only(client.call(kFetch, {.topics = {{"t", {{0, offset, bytes_max}}}}})).records.data);
    };
    EXPECT_EQ(fetch_from(0, 1), (Offsets{0, 1}));
    run_for(milliseconds(100));
    connect(1).produce("t", batch_of({{"a"}}));
    connect(1).produce("t", batch_of({{"a"}}, std::string(1000, '.')));  // This record ends the backlog's batch.
    for (int round = 0; round < 5 && fetch_offsets(2) != Offsets{3, 4}; ++round) {
        client.send(kFetch, {.max_wait_ms = 9000, .min_bytes = 1, .topics = {{"t", {{1, 0}}}}});
        erase();
        client.receive(kFetch);
    }
    EXPECT_EQ(fetch_from(1, 500), (Offsets{1, 2}));
    EXPECT_EQ(fetch_from(2, 500), (Offsets{3, 4}));
}

TEST_F(SimKafkaOffsets, SlowReaderOfTheSharedTailSoonNoticesATrim) {
    EXPECT_EQ(client.read("t"), Values{});
    run_for(milliseconds(100));
    connect(1).produce("t", batch_of(std::vector<TestRecord>(20)));
    pb::Request trim;
    trim.mutable_trim()->set_before(raw(state(leader()).point().lsn_next));
    administer(trim);
    ErrorCode error = none;
    for (int64_t offset = 0; offset < 7 && error == none; ++offset) {
        error = TestClient::only(client.call(kFetch, {.topics = {{"t", {{0, offset, 1}}}}})).error;
        run_for(seconds(1));
    }
    EXPECT_EQ(error, offset_out_of_range);
}

// One tail reads a compacted partition from kept files, and another partition from the log.
TEST_F(SimKafkaOffsets, CompactedAndTrimmedPartitionsShareAFetch) {
    set_rule(pb::RuleChange::SET, 1000);
    EXPECT_EQ(client.create({"u", 2}), none);
    client.produce("t", batch_of({{"a"}, {"a"}, {"b"}}));
    for (int32_t index : {0, 1}) client.produce("u", batch_of({{"x"}}), index);
    client.produce("t", batch_of({{"b"}, {"c"}}));
    for (int round = 0; round < 20 && fetch_offsets(0) != Offsets{1, 3, 4, 5}; ++round) erase();
    pb::Request trim;
    trim.mutable_trim()->set_before(raw(state(leader()).point().lsn_next));
    administer(trim);
    for (int32_t index : {0, 1}) client.produce("u", batch_of({{"y"}}), index);
    FetchRequest request{.max_wait_ms = 500, .topics = {{"t", {{0, 2}}}, {"u", {{0, 1}, {1, 1}}}}};
    const FetchResponse response = connect().call(kFetch, request);
    EXPECT_EQ(offsets_of(TestClient::only(response).records.data), (Offsets{3, 4, 5}));
    for (const auto& result : response.topics.at(1).partitions)
        EXPECT_EQ(offsets_of(result.records.data), (Offsets{1, 2}));

    TestClient late = connect();
    request.topics[1].partitions[0].offset = 0;
    EXPECT_EQ(offsets_of(TestClient::only(late.call(kFetch, request)).records.data), (Offsets{3, 4, 5}));
    request.topics[0].partitions[0].offset = 5;
    const std::vector<FetchResponse::Partition> results = late.call(kFetch, request).topics.at(1).partitions;
    EXPECT_EQ(results.at(0).error, offset_out_of_range);
    EXPECT_EQ(offsets_of(results.at(1).records.data), (Offsets{1, 2}));
}

TEST(RecordBatchWriter, SpansAtMost31BitsOfOffsets) {
    constexpr int64_t kFar = int64_t{1} << 40;
    RecordBatchWriter writer;
    EXPECT_TRUE(writer.try_add({}, 5, UINT64_MAX));
    EXPECT_FALSE(writer.try_add({}, kFar, UINT64_MAX));
    EXPECT_EQ(writer.skip(6, kFar), int64_t{5} + INT32_MAX);
    EXPECT_EQ(offsets_of(writer.finish()), (Offsets{5, int64_t{5} + INT32_MAX}));
}

TEST(RecordBatchDecoder, LimitsTheNumberOfRecords) {
    const client::Limits limits{.batch_bytes_max = 4u << 20};
    EXPECT_EQ(decode_batch(make_batch(Values(262'144)), limits).failure.code, none);
    EXPECT_EQ(decode_batch(make_batch(Values(262'145)), limits).failure.code, message_too_large);
}

// The gateway caches the policy, and the rule is changed without it.
TEST_F(SimKafkaOffsets, OnlyACompactedTopicRequiresKeys) {
    const std::string keyless = batch_of({{"a"}, {}});
    set_rule(pb::RuleChange::SET);
    EXPECT_EQ(outcome(client.produce("t", keyless)), Appended(none, 0));
    set_rule(pb::RuleChange::SET, 1000);
    run_for(seconds(2));
    EXPECT_EQ(client.produce("t", keyless).error, invalid_record);
    EXPECT_EQ(client.produce("t", make_batch({"idempotent"}, 0)).error, invalid_record);
    EXPECT_EQ(outcome(client.produce("t", batch_of({{""}}))), Appended(none, 2));
    set_rule(pb::RuleChange::REMOVE);
    EXPECT_EQ(outcome(client.produce("t", keyless)), Appended(none, 3));
}

TEST_F(SimKafkaOffsets, SearchFindsTheFirstRecordWithTheTimeOrALaterOne) {
    const std::string value(20'000, 'v');  // two batches fill an archive
    for (int64_t time = 100; time <= 800; time += 100)
        client.produce("t", batch_of({{.time_ms = time - 150}, {.time_ms = time}}, value));
    client.produce("t", batch_of({{.time_ms = 900}}));
    for (const bool is_archived : {false, true}) {
        if (is_archived) run_for(seconds(10));
        EXPECT_EQ(search(0), std::pair(1L, 100L));
        EXPECT_EQ(search(450), std::pair(9L, 500L));
        EXPECT_EQ(search(500), std::pair(9L, 500L));
        EXPECT_EQ(search(801), std::pair(16L, 900L));
        EXPECT_EQ(search(901).first, -1);
    }
}

TEST_F(SimKafkaOffsets, MetadataIsStoredWithinItsLimits) {
    using Errors = std::vector<ErrorCode>;
    const std::string longest(kCommitMetadataBytesMax, 'm');
    EXPECT_EQ(commit("g", "t", {"first", longest + "m"}), (Errors{none, offset_metadata_too_large}));
    EXPECT_EQ(connect(1).committed("g", "t").metadata, "first");
    EXPECT_EQ(commit("g", "t", {longest, longest}), (Errors{none, none}));  // changes only the metadata of partition 0
    EXPECT_EQ(client.committed("g", "t").metadata, longest);
    const state::State& stored = state(leader());
    snapshot::MemoryStore store;
    store.write(stored.encode()).value();
    EXPECT_EQ(state::State::load(stored.limits(), store).value().retention().cursors().all(),
              stored.retention().cursors().all());

    EXPECT_EQ(commit("h", "t", {longest}), Errors{offset_metadata_too_large});
    EXPECT_EQ(client.committed("h", "t").offset, -1);
    EXPECT_EQ(client.commit({"g"}, "t", 7), none);  // without metadata
    EXPECT_EQ(client.committed("g", "t").metadata, "");
    EXPECT_EQ(commit("h", "t", {longest}), Errors{none});
    EXPECT_EQ(client.call(kDeleteTopics, {{"t"}}).results.at(0).error, none);
    EXPECT_EQ(state(leader()).retention().cursors().metadata_bytes(), 0u);
}

// Each of these offsets takes a command of its own, and the cluster has room for the metadata of two.
TEST_F(SimKafkaOffsets, APartlyStoredCommitReportsEachPartition) {
    using Errors = std::vector<ErrorCode>;
    const std::string longest(kCommitMetadataBytesMax, 'm');
    ASSERT_EQ(commit("g", "t", {longest}), Errors{none});
    EXPECT_EQ(commit("h", "t", {longest, longest}), (Errors{none, offset_metadata_too_large}));
    EXPECT_EQ(client.committed("h", "t").metadata, longest);
    EXPECT_EQ(state(leader()).retention().cursors().metadata_bytes(), 2 * longest.size());
}

// A page has three cursors here, and pages end both within a topic and between topics.
TEST_F(SimKafkaOffsets, OffsetsHaveTheirOwnLimitAndAreListedInPages) {
    ASSERT_EQ(client.create({"wide", 10}), none);
    EXPECT_EQ(commit("g", "wide", Values(10, "m")).at(9), none);
    for (int i = 0; i < 10; ++i) EXPECT_EQ(client.commit({fmt::format("h{}", i)}, "wide", i, 9), none);
    EXPECT_EQ(client.commit({"last"}, "t", 1), invalid_commit_offset_size);
    pb::Request request;
    request.mutable_change_cursor()->set_name("reader"), request.mutable_change_cursor()->set_lsn(1);
    administer(request);
    request.mutable_cursors();
    EXPECT_TRUE(call_leader(request).error) << "a client that cannot read pages must not get a part of the list";

    EXPECT_EQ(client.call(kListGroups, {}).groups.size(), 11u);
    EXPECT_EQ(client.call(kOffsetFetch, {"g"}).topics.at(0).partitions.size(), 10u);
    EXPECT_EQ(client.call(kDescribeGroups, {{"h9"}}).groups.at(0).state, "Empty");
    for (const char* group : {"g", "h9"}) EXPECT_EQ(client.call(kDeleteGroups, {{group}}).results.at(0).error, none);
    EXPECT_EQ(client.call(kDeleteGroups, {{"g"}}).results.at(0).error, group_id_not_found);
    EXPECT_EQ(state(leader()).retention().cursors().offset_count(), 9u);
}

TEST_F(SimKafkaOffsets, TopicMayStartWithUnderscores) {
    EXPECT_EQ(client.describe("__debezium-heartbeat.shop", true).error, none);
    EXPECT_EQ(outcome(client.produce("__debezium-heartbeat.shop", make_batch({"beat"}))), Appended(none, 0));
    EXPECT_EQ(client.read("__debezium-heartbeat.shop"), Values{"beat"});
}

TEST_F(SimKafkaOffsets, AutomaticCreationCanBeTurnedOff) {
    gateways[1].reset();
    gateways[1].emplace(*this, 1, ++starts, timeout, 0, conf::GatewaySettings{.kafka_auto_create_topics = false});
    run_until([&] { return gateways[1]->is_accepting; });
    EXPECT_EQ(connect(1).describe("new", true).error, unknown_topic_or_partition);
    EXPECT_EQ(connect(1).create({"new"}), none);
}

}  // namespace
}  // namespace raftd::gateway::kafka
