// Tests consumers that catch up on many interleaved partitions (docs/internals/design.md#topic-sets). Each record must
// arrive once and in order. However a client arranges its fetches, the members must not read the log once per
// partition, and no partition may wait for long.
#include <numeric>

#include "gateway/kafka/backlog_pacer.h"
#include "gateway/kafka/compression.h"
#include "tests/simulated/cluster/kafka_fixture.h"

namespace raftd::gateway::kafka {
namespace {

using enum ErrorCode;

sim::ClusterOptions only_archives() {
    sim::ClusterOptions options;
    options.wal_keep_bytes = 0;
    options.segment_bytes = options.state.archive.bytes = 1u << 20;
    return options;
}

/// The topic `wide`, in which each batch has two records and is followed by a batch of the next partition.
struct SimKafkaBacklog : testing::Test, KafkaWorld {
    using Indexes = std::vector<int32_t>;
    static constexpr int32_t kPartitions = 12;
    static constexpr int64_t kRecords = 60, kRecordBytes = 8000, kTotalBytes = kPartitions * kRecords * kRecordBytes;

    SimKafkaBacklog() : KafkaWorld(1, only_archives()) {
        std::iota(all.begin(), all.end(), 0);
        EXPECT_EQ(client.create({"wide", kPartitions}), none);
        for (int64_t offset = 0; offset < kRecords; offset += 2)
            for (int32_t index : all)
                client.produce("wide", make_batch({value_at(index, offset), value_at(index, offset + 1)}), index);
        run_for(seconds(2));
    }
    static std::string value_at(int32_t index, int64_t offset) {
        return fmt::format("{:.<{}}", fmt::format("{} {}", index, offset), kRecordBytes);
    }
    /// Fetches the partitions `indexes` at `offsets`, checks the records and advances `offsets`. Returns the partitions
    /// that had records.
    Indexes fetch(const Indexes& indexes, int32_t each_max = INT32_MAX, int32_t total_max = INT32_MAX) {
        FetchRequest request{
            .max_wait_ms = 500, .min_bytes = bytes_min, .max_bytes = total_max, .topics = {{"wide", {}}}};
        for (int32_t index : indexes) request.topics[0].partitions.push_back({index, offsets[index], each_max});
        const FetchResponse response = client.call(kFetch, request);
        ++fetch_count;
        Indexes served;
        for (const FetchResponse::Partition& result : response.topics.at(0).partitions) {
            if (result.error != none) errors[result.index] = result.error;
            int64_t& offset = offsets[result.index];
            if (!result.records.data.empty()) served.push_back(result.index);
            EXPECT_LE(std::ssize(result.records.data), each_max);
            for (const std::string& value : values_of(result.records.data, offset))
                EXPECT_TRUE(value == value_at(result.index, offset++)) << value.substr(0, 20);
        }
        return served;
    }
    /// Returns true if `indexes` have been read or have failed, or if there were far too many fetches.
    bool is_done(const Indexes& indexes) {
        EXPECT_LT(fetch_count, 1000);
        const auto has_ended = [this](int32_t index) { return offsets[index] == kRecords || errors.contains(index); };
        return fetch_count >= 1000 || std::ranges::all_of(indexes, has_ended);
    }
    /// Returns the value of a counter of one member, or the sum over all members.
    int64_t count(const std::string& name, uint32_t only_member = 0) {
        int64_t sum = 0;
        for (uint32_t member = 1; member <= cluster.count(); ++member) {
            if (only_member != 0 && member != only_member) continue;
            const std::string dump = cluster.node(member)->dump();
            sum += std::stoll(dump.substr(dump.find("\n" + name + "=") + name.size() + 2));
        }
        return sum;
    }
    /// Expects that the members have read and sent the topic about once since this test started to fetch.
    void expect_one_pass() {
        EXPECT_LE(count("tail_bytes"), kTotalBytes * 21 / 20);
        EXPECT_LE(count("log_reads") - reads_before, 18);  // a pass takes two reads for each of the six archives
    }
    void SetUp() override { reads_before = count("log_reads"); }
    void TearDown() override { EXPECT_EQ(errors, expected_errors); }

    TestClient client = connect();
    Indexes all = Indexes(kPartitions);
    std::map<int32_t, int64_t> offsets;
    std::map<int32_t, ErrorCode> errors, expected_errors;
    int32_t bytes_min = INT32_MAX;  // makes the size of a response independent of the speed of the disk
    int64_t fetch_count = 0, reads_before = 0;
};

TEST_F(SimKafkaBacklog, OnePassServesAllPartitionsInAnyOrder) {
    for (; !is_done(all); std::rotate(all.begin(), all.begin() + 5, all.end())) fetch(all);
    expect_one_pass();
    EXPECT_LE(fetch_count, 7);
}

TEST_F(SimKafkaBacklog, GatewayReceivesOnlyTheRequestedPartitions) {
    const Indexes third{1, 4, 7, 10};
    while (!is_done(third)) fetch(third);
    EXPECT_LE(count("tail_bytes"), kTotalBytes / 3 * 21 / 20);
}

// librdkafka often starts like this. A full response would take the first partition through the entire log.
TEST_F(SimKafkaBacklog, FetchThatHasItsMinimumDoesNotWaitForAFullResponse) {
    bytes_min = 1;
    EXPECT_EQ(fetch({0}), Indexes{0});
    EXPECT_LT(offsets[0], kRecords / 2);
}

TEST_F(SimKafkaBacklog, SmallLimitsCauseNoSecondPass) {
    while (!is_done(all)) fetch(all, 3 * kRecordBytes + 500, 20 * kRecordBytes);
    expect_one_pass();
}

TEST_F(SimKafkaBacklog, LimitMayShrinkAfterTheGatewayHasReadAhead) {
    for (int32_t round = 0; !is_done(all); ++round) {
        fetch(all, round % 2 == 0 ? INT32_MAX : kRecordBytes + 500);
        run_for(milliseconds(100));
    }
}

// Like the Java client, this one processes one partition of a response at a time, and requests only the others.
TEST_F(SimKafkaBacklog, OmittingBufferedPartitionsCausesNoSecondPass) {
    for (std::deque<int32_t> buffered; !is_done(all);) {
        Indexes requested = all;
        std::erase_if(requested, [&](int32_t index) { return std::ranges::count(buffered, index) != 0; });
        std::ranges::copy(fetch(requested), std::back_inserter(buffered));
        if (!buffered.empty()) buffered.pop_front();
        run_for(milliseconds(20));
    }
    expect_one_pass();
}

TEST_F(SimKafkaBacklog, PausedPartitionsDelayTheOthersOnlyBriefly) {
    fetch(all);
    const Indexes active{2, 3};
    while (!is_done(active)) fetch(active);
    EXPECT_LE(fetch_count, 5);
    while (!is_done(all)) fetch(all);
    EXPECT_LE(count("tail_bytes"), 2 * kTotalBytes);
}

// Kafka Streams pauses a partition whenever it has enough of its records. Each response has one batch per partition.
TEST_F(SimKafkaBacklog, OccasionalPartitionDoesNotSetThePace) {
    int64_t empty_count = 0;
    while (!is_done({0}))
        empty_count += fetch(fetch_count % 10 == 0 ? Indexes{0, 1} : Indexes{0}, 2 * kRecordBytes + 500).empty();
    EXPECT_LE(empty_count, fetch_count - empty_count + 32);
}

// The client requests the omitted partition once it has processed its records, which a long poll would delay.
TEST_F(SimKafkaBacklog, IdlePartitionDoesNotDelayABufferedOne) {
    bytes_min = 1;
    offsets[1] = kRecords;
    EXPECT_EQ(fetch({0, 1}, 2 * kRecordBytes + 500), Indexes{0});
    run_for(seconds(3));  // The gateway closes the backlog.
    const Instant start = kernel.now();
    EXPECT_EQ(fetch({1}), Indexes{});
    EXPECT_LT(kernel.now() - start, milliseconds(100));
}

TEST_F(SimKafkaBacklog, ShortPausesCauseNoSecondPass) {
    for (int32_t round = 0; !is_done(all); ++round) {
        Indexes requested = all;
        if (round != 0) std::erase(requested, round / 2 % kPartitions);
        fetch(requested);
    }
    expect_one_pass();
}

// Small fetches could otherwise make the records that were read ahead last for hours.
TEST_F(SimKafkaBacklog, SlowConsumerSoonNoticesADeletion) {
    fetch({0}, INT32_MAX, 3 * kRecordBytes);
    fetch({0}, INT32_MAX, 3 * kRecordBytes);
    EXPECT_EQ(connect(1).call(kDeleteTopics, {{"wide"}}).results.at(0).error, none);
    for (int round = 0; round < 12; ++round) {
        run_for(milliseconds(500));
        client.describe("t");  // Any request keeps the connection from being idle.
    }
    EXPECT_EQ(fetch({0}, INT32_MAX, 3 * kRecordBytes), Indexes{});
    fetch({0});
    expected_errors = {{0, unknown_topic_or_partition}};
}

TEST_F(SimKafkaBacklog, LongPollDoesNotProlongTheReadAhead) {
    bytes_min = 1;
    fetch({1});
    while (offsets[0] < 6) fetch({0}, 3 * kRecordBytes);  // Partition 1 now counts as paused.
    run_for(seconds(3));                                  // The gateway closes the backlog.
    client.send(kFetch, {.max_wait_ms = 9000, .min_bytes = INT32_MAX, .topics = {{"wide", {{0, offsets[0]}}}}});
    run_for(seconds(1));
    EXPECT_EQ(TestClient::only(connect(1).call(kDeleteRecords, {{{"wide", {{1, kRecords}}}}})).error, none);
    run_for(seconds(7));
    ASSERT_FALSE(client.has_response());
    client.receive(kFetch);
    EXPECT_EQ(fetch({1}), Indexes{});
    expected_errors = {{1, offset_out_of_range}};
}

TEST_F(SimKafkaBacklog, SlowFirstResponseCausesNoSecondPass) {
    timeout = seconds(20);
    restart_gateway(0);
    TestClient patient = connect();
    for (uint32_t member = 1; member <= cluster.count(); ++member)
        cluster.disk(member).hung_until = kernel.now() + seconds(6);
    std::vector<int64_t> sent;
    for (int64_t offset : {0, 1}) {
        const FetchRequest request{.max_bytes = 1, .topics = {{"wide", {{0, offset}}}}};
        EXPECT_EQ(values_of(TestClient::only(patient.call(kFetch, request)).records.data, offset).size(), 1u);
        run_for(milliseconds(100));
        sent.push_back(count("tail_bytes"));
    }
    EXPECT_EQ(sent[0], sent[1]) << "the first pass has read the entire partition";
}

TEST_F(SimKafkaBacklog, PartitionsThatAreNeverRequestedTogetherDoNotWaitForEachOther) {
    for (int round = 0; round < 3; ++round)
        for (int32_t index : {0, 1, 2}) EXPECT_EQ(fetch({index}, 10 * kRecordBytes + 500), Indexes{index});
    EXPECT_EQ(offsets, (std::map<int32_t, int64_t>{{0, 30}, {1, 30}, {2, 30}}));
}

TEST_F(SimKafkaBacklog, PartitionThatIsFarAheadGetsTurns) {
    offsets[2] = kRecords - 4;
    while (!is_done({2})) fetch({0, 1, 2}, INT32_MAX, 1);
    EXPECT_LE(fetch_count, 16 + 4);
}

TEST_F(SimKafkaBacklog, SeekingJoiningAndFailoverLoseNoRecord) {
    fetch({0, 1, 2, 3, 4, 5}, 4 * kRecordBytes + 500);
    offsets[1] = 1, offsets[2] = 41;
    EXPECT_EQ(fetch(all).size(), 11u) << "all but the partition that has moved ahead";
    EXPECT_GE(count("tail_bytes", 1), count("tail_bytes") * 9 / 10) << "the gateway prefers its first endpoint";
    cluster.kill(1);
    while (!is_done(all)) fetch(all);
}

// The gateway needs no connection to a follower for any other purpose.
TEST_F(SimKafkaBacklog, GatewayReturnsToItsFirstEndpointAfterARestart) {
    cluster.kill(1);
    run_for(seconds(3));
    fetch(all);
    cluster.start(1);
    run_for(seconds(3));
    fetch(all);
    run_for(milliseconds(100));  // A new tail avoids a member whose response to a ping is still behind the records.
    const int64_t before = count("tail_bytes", 1);
    for (offsets.clear(); !is_done(all);) fetch(all);
    EXPECT_GE(count("tail_bytes", 1) - before, kTotalBytes);
}

TEST_F(SimKafkaBacklog, TrimOrDeletionFailsOnlyItsPartition) {
    fetch(all);
    pb::Request request;
    request.mutable_trim_topic()->set_topic(raw(state(leader()).topics().find("wide:3")->id));
    request.mutable_trim_topic()->set_before(kRecords);
    administer(request);
    request.mutable_delete_topics()->add_topics()->set_id(raw(state(leader()).topics().find("wide:11")->id));
    administer(request);
    while (!is_done(all)) fetch(all);
    fetch(all);
    expected_errors = {{3, offset_out_of_range}, {11, unknown_topic_or_partition}};
}

TEST_F(SimKafkaBacklog, NextResponseIsPreparedWithinTheReservedMemory) {
    fetch(all);
    run_for(milliseconds(500));
    const auto reserved = static_cast<int64_t>(gateways[0]->used(Resource::download_bytes));
    EXPECT_LE(count("tail_bytes"), ((1 << 20) + reserved) * 21 / 20);  // the first response, and the entries' headers
    cut_off(0, true);
    EXPECT_EQ(fetch(all), all);
    run_for(seconds(2));
    EXPECT_EQ(gateways[0]->used(Resource::download_bytes), 0u);
}

// If each turn filled a response, the members' caches would have lost its frames before the next turn.
TEST(SimKafkaPacing, ConsumersThatTakeTurnsStayTogether) {
    constexpr int32_t kPartitions = 24, kRecords = 36, kRecordBytes = 20'000;
    constexpr int64_t kStrideRecords = BacklogPacer::kStrideBytes / kPartitions / kRecordBytes;
    KafkaWorld world(1, only_archives());
    std::deque<TestClient> clients;
    for (int32_t index = 0; index < kPartitions / 2; ++index) clients.emplace_back(world, *world.gateways[0]);
    ASSERT_EQ(clients[0].create({"wide", kPartitions}), none);
    for (int32_t number = 0; number < kRecords * kPartitions; ++number)
        clients[0].produce("wide", make_batch({std::string(kRecordBytes, 'x')}), number % kPartitions);
    world.run_for(seconds(2));

    // Each client reads one partition, and the first is ahead. The gateway learns that from a first, small fetch.
    std::map<int32_t, int64_t> offsets{{0, 19}};
    const auto fetch_all = [&](int32_t bytes_max) {
        for (int32_t index = 0; index < std::ssize(clients); ++index)
            clients[static_cast<size_t>(index)].send(
                kFetch,
                {.max_wait_ms = 10'000, .min_bytes = 1, .topics = {{"wide", {{index, offsets[index], bytes_max}}}}});
        for (TestClient& client : clients) {
            const FetchResponse::Partition result = TestClient::only(client.receive(kFetch));
            offsets[result.index] += std::ssize(values_of(result.records.data, offsets[result.index]));
        }
    };
    fetch_all(1);
    world.run_for(seconds(2));
    fetch_all(INT32_MAX);
    EXPECT_GE(offsets[0], 20 + int64_t{BacklogPacer::kRunsMin});
    EXPECT_LT(offsets[0], kRecords);
    EXPECT_GE(offsets[1], kStrideRecords);
    EXPECT_LE(offsets[1], kStrideRecords + 7);
}

TEST(BacklogPacer, OnlyNearbyFetchesWithTheSameCredentialShortenATurn) {
    constexpr uint64_t kRecordBytes = 8192, kFirst = 1'000'000, kReach = BacklogPacer::kReachBytes / kRecordBytes;
    BacklogPacer pacer;
    BacklogExtent sparse, dense;
    for (uint64_t i = 0; i < BacklogPacer::kRunsMin; ++i) {
        sparse.add(Lsn{kFirst + 100 * i}, kRecordBytes);
        dense.add(Lsn{kFirst + i}, kRecordBytes);
    }
    const BacklogPacer::Place own(pacer, 7, Lsn{kFirst - 1});
    const auto is_shortened_by = [&](uint64_t credential_id, uint64_t lsn, const BacklogExtent& extent) {
        const BacklogPacer::Place place(pacer, credential_id, Lsn{lsn});
        return pacer.is_turn_over(7, extent);
    };
    EXPECT_TRUE(is_shortened_by(7, kFirst - kReach, sparse));
    EXPECT_FALSE(is_shortened_by(7, kFirst - kReach, dense));
    EXPECT_FALSE(is_shortened_by(7, kFirst - kReach - 1, sparse));
    EXPECT_FALSE(is_shortened_by(7, kFirst + kReach, sparse));
    EXPECT_FALSE(is_shortened_by(8, kFirst - kReach, sparse));
    EXPECT_EQ(BacklogPacer::limit_window(1u << 20, dense), 1u << 20);
    EXPECT_LT(BacklogPacer::limit_window(1u << 20, sparse), 32u << 10);

    // A fetch that is alone gets a full response, and so does one that has read only a few bytes.
    sparse.add(Lsn{kFirst + kReach}, kRecordBytes);
    EXPECT_FALSE(pacer.is_turn_over(7, sparse));
    sparse.bytes = BacklogPacer::kTurnBytesMin - 1;
    EXPECT_FALSE(is_shortened_by(7, kFirst, sparse));
}

TEST(SimKafkaWideFetch, ServesTheEntireLogAndMorePartitionsThanOneTailHas) {
    KafkaWorld world;
    TestClient client = world.connect();
    constexpr int32_t kPartitions = proto::kTopicSetSizeMax + 1;
    EXPECT_EQ(client.create({"wide", kPartitions}), none);
    FetchRequest request{.max_wait_ms = 500, .min_bytes = INT32_MAX, .topics = {{"wide", {}}, {"__all", {{0, 0}}}}};
    for (int32_t index = 0; index < kPartitions; ++index) {
        client.produce("wide", make_batch({"x"}), index);
        request.topics[0].partitions.push_back({index, 0});
    }
    for (int round = 0; round < 3; ++round) {
        const FetchResponse response = client.call(kFetch, request);
        for (size_t t = 0; t < request.topics.size(); ++t)
            for (size_t p = 0; FetchRequest::Partition & partition : request.topics[t].partitions)
                partition.offset +=
                    std::ssize(values_of(response.topics.at(t).partitions.at(p++).records.data, partition.offset));
    }
    for (const FetchRequest::Partition& partition : request.topics[0].partitions) EXPECT_EQ(partition.offset, 1);
    EXPECT_EQ(request.topics[1].partitions[0].offset, kPartitions);
}

struct SimKafkaCompression : testing::Test, KafkaWorld {
    /// Changes the setting through the other gateway, and waits until the first one has renewed its lease.
    void set_codec(const std::string& name) {
        const std::vector<ConfigEdit> edits{{"compression.type", name}};
        EXPECT_EQ(connect(1).call(kIncrementalAlterConfigs, {{{ResourceType::topic, "t", edits}}}).results.at(0).error,
                  none);
        run_for(seconds(2));
    }
    /// Fetches `values` at `offset`, and returns their codec.
    Compression fetch_codec(TestClient& reader, int64_t offset, int16_t version = kFetch.version) {
        const FetchRequest request{.max_wait_ms = 2000, .min_bytes = 4000, .topics = {{"t", {{0, offset}}}}};
        const std::string batches =
            TestClient::only(reader.call(decltype(kFetch){kFetch.key, version}, request)).records.data;
        EXPECT_EQ(values_of(batches, offset), values);
        return static_cast<Compression>(decode_batch(batches, {}).header.attributes & BatchHeader::kCompressionMask);
    }

    const Values values = Values(4, std::string(1000, 'x'));
    TestClient client = connect();
};

// A consumer at the shared tail would otherwise never look its topic up again.
TEST_F(SimKafkaCompression, ChangeReachesARunningConsumer) {
    const std::pair<const char*, Compression> settings[] = {
        {"gzip", Compression::gzip}, {"producer", Compression::none}, {"snappy", Compression::snappy},
        {"lz4", Compression::lz4},   {"zstd", Compression::zstd},     {"uncompressed", Compression::none}};
    for (const auto& [name, compression] : settings) {
        set_codec(name);
        const int64_t offset = client.produce("t", make_batch(values)).base_offset;
        EXPECT_EQ(fetch_codec(client, offset), compression) << name;
    }
}

TEST_F(SimKafkaCompression, OnlyZstdNeedsFetchVersion10) {
    set_codec("zstd");
    client.produce("t", make_batch(values));
    EXPECT_EQ(fetch_codec(client, 0, 10), Compression::zstd);
    EXPECT_EQ(fetch_codec(client, 0, 9), Compression::none);
    set_codec("lz4");
    EXPECT_EQ(fetch_codec(client, 0, 4), Compression::lz4);
}

}  // namespace
}  // namespace raftd::gateway::kafka
