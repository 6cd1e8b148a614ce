// Tests idempotent Kafka producers against simulated members. Without these tests, a record could be stored twice, or
// be acknowledged without being stored, and a producer could fail permanently once the cluster has forgotten it.
#include "tests/simulated/cluster/kafka_fixture.h"

namespace raftd::gateway::kafka {
namespace {

using enum ErrorCode;

struct SimKafkaProducer : testing::Test, KafkaWorld {
    TestClient client = connect();
};

/// Sends each batch to both partitions of `t`, and retries like a Kafka client with five requests in flight.
struct RetryingProducer {
    static constexpr int32_t kBatchRecords = 3;

    static Values batch_values(int32_t batch) {
        return {fmt::format("{}a", batch), fmt::format("{}b", batch), fmt::format("{}c", batch)};
    }
    void connect(int32_t gateway) {
        if (!world.gateways[gateway]->is_accepting) return;  // the gateway has no lease
        connection.emplace(world, *world.gateways[gateway]);
        next = acknowledged;
        in_flight = ignored = 0;
    }
    void run(int32_t batch_count) {
        for (; connection->has_response(); --in_flight) on_response(connection->receive(kProduce));
        for (; in_flight < 5 && next < batch_count; ++in_flight, ++next) {
            const std::string batch = make_batch(batch_values(next), next * kBatchRecords);
            connection->send(kProduce, {.topics = {{"t", {{0, {batch}}, {1, {batch}}}}}});
            const uint32_t leader = world.leader();
            const auto* topic =
                leader != 0 && world.cluster.is_up(leader) ? world.state(leader).topics().find("t") : nullptr;
            repeated += topic != nullptr && std::cmp_greater(raw(topic->next_position) - 1, next * kBatchRecords);
        }
    }
    void on_response(const ProduceResponse& response) {
        if (ignored > 0) return void(--ignored);
        for (const ProduceResponse::Partition& result : response.topics.at(0).partitions) {
            if (result.error == none) {
                EXPECT_EQ(result.base_offset, acknowledged * kBatchRecords);
                continue;
            }
            EXPECT_TRUE(result.error == not_enough_replicas || result.error == request_timed_out)
                << static_cast<int>(result.error);
            ignored = in_flight - 1;
            next = acknowledged;
        }
        acknowledged += next != acknowledged;
    }

    KafkaWorld& world;
    std::optional<TestClient> connection = {};
    int32_t acknowledged = 0, next = 0;  // numbers of batches
    int32_t in_flight = 0, ignored = 0;  // `ignored` responses belong to batches that followed a failed batch
    int32_t repeated = 0;                // batches that were sent although they were already committed
};

/// Injects a fault, and returns how long it should last.
Duration inject_fault(KafkaWorld& world, RetryingProducer& producer, Random& random) {
    const auto gateway = static_cast<int32_t>(random.below(2));
    const uint32_t leader = world.leader();
    switch (leader == 0 ? 0 : random.below(6)) {
        case 0: producer.connect(gateway); return {};  // the gateway still handles the old connection's requests
        case 1: world.restart_gateway(gateway); return {};
        case 2: world.cluster.kill(leader); break;
        case 3: world.cluster.cut_power(leader, sim::CrashPolicy::sample(random)); break;
        case 4: world.isolate(leader, true); break;
        default:
            for (uint32_t member : {1u, 2u, 3u}) world.block_responses(member, gateway, true);
    }
    return milliseconds(static_cast<int64_t>(random.below(8000)));
}

TEST(SimKafkaFaults, IdempotentProducerStoresEveryRecordOnceAndInOrder) {
    int32_t repeated = 0;
    for (uint64_t seed = 1; seed <= 12; ++seed) {
        SCOPED_TRACE(seed);
        KafkaWorld world(seed);
        Random random(seed);
        RetryingProducer producer{world};
        producer.connect(0);
        int32_t batch_count = 0;
        const auto run = [&] {
            producer.run(batch_count);
            // A client gives up on a gateway after its request timeout.
            if (producer.connection->is_closed() || random.below(4000) == 0)
                producer.connect(static_cast<int32_t>(random.below(2)));
            return producer.acknowledged == batch_count;
        };
        for (int round = 0; round < 15; ++round) {
            batch_count += 12;
            run();
            world.run_for(microseconds(static_cast<int64_t>(random.below(6000))));
            const Instant end = world.kernel.now() + inject_fault(world, producer, random);
            world.run_until([&] { return run() || world.kernel.now() >= end; });
            world.network.heal_all();
            for (uint32_t member : {1u, 2u, 3u}) world.cluster.start(member);
            world.run_until(run);
        }
        Values expected;
        for (int32_t batch = 0; batch < batch_count; ++batch)
            std::ranges::copy(RetryingProducer::batch_values(batch), std::back_inserter(expected));
        world.run_for(seconds(10));  // abandoned connections must not append anything either
        for (int32_t partition : {0, 1}) ASSERT_EQ(world.connect().read("t", 0, partition), expected);
        repeated += producer.repeated;
    }
    EXPECT_GT(repeated, 50);
}

TEST_F(SimKafkaProducer, SequenceNumbersDecideWhetherABatchIsAppended) {
    client.produce("t", make_batch({"plain"}));  // makes offsets differ from sequence numbers
    for (int32_t sequence = 0; sequence < 12; sequence += 2)
        EXPECT_EQ(outcome(client.produce("t", make_batch({"a", "b"}, sequence))), Appended(none, sequence + 1));
    const std::pair<std::string, Appended> kCases[] = {
        {make_batch({"a", "b"}, 10), {none, 11}},
        {make_batch({"a", "b"}, 2), {none, 3}},                            // the oldest of the last five
        {make_batch({"a", "b"}, 0), {out_of_order_sequence_number, -1}},   // too old to be compared
        {make_batch({"a"}, 10), {out_of_order_sequence_number, -1}},       // another count
        {make_batch({"a", "x"}, 10), {out_of_order_sequence_number, -1}},  // other contents
        {make_batch({"b", "c"}, 11), {out_of_order_sequence_number, -1}},  // only its first record is stored
        {make_batch({"x"}, 13), {out_of_order_sequence_number, -1}},
        {make_batch({"x"}, INT32_MAX), {out_of_order_sequence_number, -1}},
    };
    TestClient other = connect(1);
    for (TestClient* sender : {&client, &other})
        for (const auto& [batch, expected] : kCases) EXPECT_EQ(outcome(sender->produce("t", batch)), expected);
    EXPECT_EQ(outcome(other.produce("t", make_batch({"c"}, 12))), Appended(none, 13));
    EXPECT_EQ(outcome(other.produce("t", make_batch({"d"}, 0, 1))), Appended(none, 14));
    EXPECT_EQ(outcome(other.produce("t", make_batch({"e"}, 0), 1)), Appended(none, 0));
    // The first connection still expects sequence number 12, but it has been fenced.
    client.send(kProduce, {.topics = {{"t", {{0, {make_batch({"c"}, 12)}}}}}});
    EXPECT_FALSE(client.wait());
    EXPECT_EQ(other.read("t", 11), (Values{"a", "b", "c", "d"}));
}

// kafkajs sets the timestamps again for each retry, and reuses the sequence number of a batch that it has given up on.
TEST_F(SimKafkaProducer, RetryMayDifferOnlyInItsTimestamps) {
    const auto batch = [](int64_t time_ms, const RecordMetadata& metadata) {
        std::string item;
        metadata.encode(item);
        RecordBatchWriter records;
        records.try_add({.data = as_bytes(std::string_view("first"))}, 0, UINT64_MAX);
        client::StreamRecord record;
        record.metadata = as_bytes(item);
        records.try_add(record, 1, UINT64_MAX);
        return seal({.last_offset_delta = 1,
                     .base_time_ms = time_ms,
                     .producer_id = 77,
                     .producer_epoch = 0,
                     .base_sequence = 0,
                     .record_count = 2},
                    records.finish().substr(BatchHeader::kBytes));
    };
    client.produce("t", make_batch({"plain"}));
    EXPECT_EQ(outcome(client.produce("t", batch(1000, {.key = "k"}))), Appended(none, 1));
    pb::Request trim;  // the comparison must not need the records
    trim.mutable_trim()->set_before(4);
    administer(trim);
    EXPECT_EQ(outcome(connect(1).produce("t", batch(2000, {.time_delta_ms = 300, .key = "k"}))), Appended(none, 1));
    const RecordMetadata kOthers[] = {
        {.key = "x"}, {}, {.is_null = true, .key = "k"}, {.key = "k", .headers = "\2h\2v", .header_count = 1}};
    for (const RecordMetadata& other : kOthers)
        EXPECT_EQ(connect(1).produce("t", batch(1000, other)).error, out_of_order_sequence_number);
    EXPECT_EQ(client.list_offset("t", ListOffsetsRequest::kLatest).offset, 3);
}

TEST_F(SimKafkaProducer, UnknownProducerStartsAtAnySequenceNumberAndWrapsAround) {
    const std::string first = make_batch({"a", "b", "c"}, INT32_MAX - 1);
    EXPECT_EQ(outcome(client.produce("t", first)), Appended(none, 0));
    EXPECT_EQ(outcome(client.produce("t", make_batch({"d"}, 1))), Appended(none, 3));
    EXPECT_EQ(outcome(connect(1).produce("t", first)), Appended(none, 0));
    EXPECT_EQ(outcome(connect(1).produce("t", make_batch({"d"}, 1))), Appended(none, 3));
    EXPECT_EQ(connect(1).produce("t", make_batch({"x"}, INT32_MAX - 2)).error, out_of_order_sequence_number);
    EXPECT_EQ(outcome(connect(1).produce("t", make_batch({"e"}, 2))), Appended(none, 4));
    EXPECT_EQ(client.read("t"), (Values{"a", "b", "c", "d", "e"}));
}

// Only librdkafka recovers from UNKNOWN_PRODUCER_ID. The batches are pipelined, so several carry the stale IDs.
TEST_F(SimKafkaProducer, ProducerContinuesAfterItsEvictionAndInARecreatedTopic) {
    int32_t sequence = 0;
    const auto send = [&](int64_t offset) {
        for (int count = 0; count < 8; ++count, ++sequence)
            client.send(kProduce, {.topics = {{"t", {{0, {make_batch({std::to_string(sequence)}, sequence)}}}}}});
        for (int count = 0; count < 8; ++count)
            EXPECT_EQ(outcome(TestClient::only(client.receive(kProduce))), Appended(none, offset + count));
    };
    send(0);
    const std::string name = fmt::format("__kafka//4d/0/{}", state(leader()).topics().find("t")->id);
    pb::Request eviction;
    eviction.mutable_close_producer()->set_id(state(leader()).producers().find(name, true)->id);
    eviction.mutable_close_producer()->set_epoch(1);
    administer(eviction);
    send(8);
    EXPECT_EQ(connect(1).call(kDeleteTopics, {{"t"}}).results.at(0).error, none);
    EXPECT_EQ(connect(1).create({"t"}), none);
    send(0);
    EXPECT_EQ(connect(1).read("t"), (Values{"16", "17", "18", "19", "20", "21", "22", "23"}));
    EXPECT_EQ(connect(1).call(kDeleteTopics, {{"t"}}).results.at(0).error, none);
    for (int attempt = 0; attempt < 2; ++attempt)  // with and without the cached topic ID
        EXPECT_EQ(client.produce("t", make_batch({"x"}, sequence)).error, unknown_topic_or_partition);
    EXPECT_EQ(connect(1).create({"t"}), none);
    send(0);
}

// The client will retry the failed batch, which would then be out of order.
TEST_F(SimKafkaProducer, BatchDoesNotBecomeTheFirstAfterAnEarlierOneHasFailed) {
    EXPECT_EQ(client.produce("late", make_batch({"a"}, 4)).error, unknown_topic_or_partition);
    EXPECT_EQ(connect(1).create({"late"}), none);
    EXPECT_EQ(client.produce("late", make_batch({"b"}, 5)).error, not_enough_replicas);
    EXPECT_TRUE(client.is_closed());
    EXPECT_EQ(connect().produce("late", make_batch({"a"}, 4)).error, none);

    std::string corrupt = make_batch({"a"}, 4);
    corrupt.back() ^= 1;
    const ProduceResponse response =
        connect().call(kProduce, {.topics = {{"t", {{0, {corrupt}}, {0, {make_batch({"b"}, 5)}}}}}});
    EXPECT_EQ(response.topics.at(0).partitions.at(1).error, not_enough_replicas);
    EXPECT_EQ(connect().read("t"), Values());
    EXPECT_EQ(connect().produce("t", make_batch({"b"}, 5)).error, none);  // the client has given up on the first batch
}

// The second request starts before the first one has its response.
TEST_F(SimKafkaProducer, PipelinedBatchDoesNotBecomeTheFirstAfterAnEarlierOneHasFailed) {
    std::string corrupt = make_batch({"a"}, 4);
    corrupt.back() ^= 1;
    client.send(kProduce, {.topics = {{"t", {{1, {make_batch({"other"}, 0)}}, {0, {corrupt}}}}}});
    client.send(kProduce, {.topics = {{"t", {{0, {make_batch({"b"}, 5)}}}}}});
    EXPECT_EQ(TestClient::only(client.receive(kProduce)).error, none);
    EXPECT_EQ(TestClient::only(client.receive(kProduce)).error, not_enough_replicas);
    EXPECT_EQ(connect().read("t"), Values());
}

/// Writes one batch to each partition of a wide topic. The parameter is the number of partitions in a request.
struct SimKafkaWideTopic : testing::TestWithParam<int32_t>, KafkaWorld {
    static constexpr int32_t kPartitions = 240;
    struct Cost {
        uint64_t entries, commits;  // `commits` counts how often the leader has applied one or more entries
    };

    SimKafkaWideTopic() { EXPECT_EQ(connect().create({"wide", kPartitions}), none); }
    /// Keeps five requests in flight, and expects each batch to get `offset`.
    Cost write(TestClient& sender, int32_t sequence, int64_t offset) {
        const std::string batch = make_batch({std::to_string(sequence)}, sequence);
        const auto& leader_state = state(leader());
        const Index start = leader_state.applied();
        Index applied = start;
        uint64_t commits = 0;
        for (int32_t sent = 0, received = 0; received < kPartitions; received += GetParam()) {
            while (sent < std::min(kPartitions, received + 5 * GetParam())) {
                std::vector<ProduceRequest::Partition> partitions;
                while (std::ssize(partitions) < GetParam()) partitions.push_back({sent++, {batch}});
                sender.send(kProduce, {.topics = {{"wide", partitions}}});
            }
            while (!sender.has_response() && !sender.is_closed()) {
                run_for(microseconds(50));  // shorter than a commit
                commits += leader_state.applied() != applied;
                applied = leader_state.applied();
            }
            const ProduceResponse response = sender.receive(kProduce);
            for (const ProduceResponse::Partition& result : response.topics.at(0).partitions)
                EXPECT_EQ(outcome(result), Appended(none, offset));
        }
        run_for(milliseconds(100));
        return {raw(leader_state.applied()) - raw(start), commits};
    }
};
INSTANTIATE_TEST_SUITE_P(PartitionsPerRequest, SimKafkaWideTopic, testing::Values(1, SimKafkaWideTopic::kPartitions));

// A gateway that opens one producer at a time needs at least one commit for each partition.
TEST_P(SimKafkaWideTopic, ProducersOfDifferentPartitionsAreOpenedTogether) {
    const uint64_t partitions = kPartitions, commits_max = GetParam() == 1 ? partitions * 3 / 4 : partitions / 4;
    const auto expect_cost = [&](const Cost& cost, uint64_t entries_per_partition) {
        EXPECT_EQ(cost.entries, entries_per_partition * partitions);
        EXPECT_LE(cost.commits, commits_max);
    };
    TestClient client = connect(), other = connect(1);
    expect_cost(write(client, 0, 0), 2);
    expect_cost(write(client, 1, 1), 1);
    expect_cost(write(other, 1, 1), 1);  // a retry only opens the producers
    EXPECT_EQ(connect().call(kDeleteTopics, {{"wide"}}).results.at(0).error, none);
    EXPECT_EQ(connect().create({"wide", kPartitions}), none);
    expect_cost(write(other, 2, 0), 2);  // every batch is refused, and is submitted again
    EXPECT_EQ(gateways[1]->used(Resource::producer_queries), 0u);
    EXPECT_EQ(gateways[1]->used(Resource::upload_bytes), 0u);
}

TEST(SimKafkaLimits, NewProducerWaitsUntilAnotherHasBeenIdleLongEnough) {
    sim::ClusterOptions options;
    options.state.proxied_max = 2;
    options.state.proxied_idle_ms = 20'000;
    KafkaWorld world(1, options);
    const auto produce = [&](int16_t epoch) {
        return outcome(world.connect().produce("t", make_batch({"x"}, 0, epoch)));
    };
    EXPECT_EQ(produce(0), Appended(none, 0));
    EXPECT_EQ(produce(1), Appended(none, 1));
    world.run_for(seconds(15));
    EXPECT_EQ(produce(2).first, request_timed_out);
    EXPECT_EQ(produce(0), Appended(none, 0));  // a retry counts as a use
    world.run_for(seconds(7));
    EXPECT_EQ(produce(2), Appended(none, 2));
    EXPECT_EQ(produce(3).first, request_timed_out);
    EXPECT_EQ(produce(0), Appended(none, 0));
}

TEST(SimKafkaLimits, ProducerBecomesIdleWhileLogTimeStandsStill) {
    sim::ClusterOptions options;
    options.state.proxied_max = 1;
    options.state.proxied_idle_ms = 20'000;
    KafkaWorld world(1, options);
    const auto produce = [&](int16_t epoch) {
        return outcome(world.connect().produce("t", make_batch({"x"}, 0, epoch)));
    };
    for (const uint32_t member : world.cluster.machines())
        world.cluster.clock(member).set_wall_offset(world.kernel.now(), -3'600'000);
    world.run_for(seconds(5));
    EXPECT_EQ(produce(0), Appended(none, 0));
    world.run_for(seconds(15));
    EXPECT_EQ(produce(1).first, request_timed_out);
    world.run_for(seconds(8));
    EXPECT_EQ(produce(1), Appended(none, 1));
}

}  // namespace
}  // namespace raftd::gateway::kafka
