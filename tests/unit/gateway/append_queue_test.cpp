// Tests that small writers do not wait for bulk writers in the gateway, and that each writer's order is preserved.
#include "gateway/backend/append_queue.h"

#include <gtest/gtest.h>

#include "tests/support/fake_cluster.h"

namespace raftd::gateway {
namespace {

using BatchId = std::optional<client::SequencedAppender::BatchId>;

constexpr size_t kLargeBytes = 500'000;

struct AppendQueueTest : testing::Test, io::Handler {
    AppendQueueTest() {
        options.endpoints = cluster.addresses();
        queue.emplace(cluster, cluster, options);
        cluster.attach(*this);
        cluster.bytes_per_second = kLargeBytes * 10;  // A large batch occupies its connection for 100 ms.
    }
    void handle(io::Event& event) override { queue->handle(event); }
    void end_turn(Instant now) override { queue->end_turn(now); }

    uint64_t submit(uint64_t writer, size_t bytes, BatchId id = {}, std::shared_ptr<client::BatchSeries> series = {}) {
        client::EncodedBatch batch = client::EncodedBatch::encode(as_bytes(std::string(bytes, 'x')));
        batch.series = std::move(series);
        const uint64_t ticket = queue->submit(std::move(batch), id, {"caller", writer, 0});
        end_turn(cluster.now());
        return ticket;
    }
    /// Waits until the batch is committed, and returns its LSN.
    Lsn lsn_of(uint64_t ticket) {
        std::optional<client::AppendReceipt> result;
        EXPECT_TRUE(cluster.run_until([&] {
            if (!result) result = queue->take_result(ticket);
            return result.has_value();
        }));
        EXPECT_EQ(result.value().outcome, Outcome::committed);
        return result->first_lsn;
    }

    fakes::FakeCluster cluster{3};
    client::SessionOptions options;
    std::optional<AppendQueue> queue;
};

TEST_F(AppendQueueTest, ASmallWriterOvertakesLargeBatchesInFlight) {
    const uint64_t large = submit(1, kLargeBytes);
    cluster.run_for(milliseconds(20));
    const uint64_t small = submit(2, 10, {}, std::make_shared<client::BatchSeries>());
    EXPECT_EQ(lsn_of(small), Lsn{1});
    EXPECT_EQ(lsn_of(large), Lsn{2});
    EXPECT_TRUE(queue->is_idle());
}

TEST_F(AppendQueueTest, KeyConditionsTakeTurnsOnlyWithTheSameKeyAndAreLeftToTheLeader) {
    const auto submit_conditional = [&](const char* key, Lsn expected_lsn) {
        client::EncodedBatch batch = client::EncodedBatch::encode(as_bytes("x"));
        batch.expected_lsn = expected_lsn;
        if (key != nullptr) batch.key_conditions = {{key, Lsn{}}};
        if (key != nullptr) batch.topic_id = TopicId{7};
        return queue->submit(std::move(batch), {}, {"caller", queue->create_writer(), 0});
    };
    const uint64_t by_lsn = submit_conditional(nullptr, Lsn{1});
    const uint64_t first = submit_conditional("a", {}), second = submit_conditional("a", {});
    const uint64_t other = submit_conditional("b", {});
    end_turn(cluster.now());

    // The commit of the first batch reveals the next LSN, which says nothing about the waiting key condition.
    EXPECT_EQ(lsn_of(by_lsn), Lsn{1});
    EXPECT_EQ(lsn_of(first), Lsn{2});
    EXPECT_EQ(lsn_of(other), Lsn{3});
    EXPECT_EQ(lsn_of(second), Lsn{4});
}

TEST_F(AppendQueueTest, ASmallProducerOvertakesOtherProducersButNotItself) {
    const uint64_t bulk = cluster.log().open_producer("bulk", 0)->id, other = cluster.log().open_producer("b", 0)->id;
    const uint64_t large = submit(bulk, kLargeBytes, {{bulk, 1, 1}});
    cluster.run_for(milliseconds(20));
    const uint64_t successor = submit(bulk, 10, {{bulk, 1, 2}});
    EXPECT_EQ(lsn_of(submit(other, 10, {{other, 1, 1}})), Lsn{1});
    EXPECT_EQ(lsn_of(large), Lsn{2});
    EXPECT_EQ(lsn_of(successor), Lsn{3});
    EXPECT_EQ(cluster.member(1).appends, 3u) << "no batch is sent twice";
}

// The producer becomes a bulk writer with its second batch, which is shorter and would arrive first.
TEST_F(AppendQueueTest, AProducerThatBecomesABulkWriterIsNotRejected) {
    const uint64_t producer = cluster.log().open_producer("job", 0)->id;
    const uint64_t first = submit(producer, 60'000, {{producer, 1, 1}});
    const uint64_t second = submit(producer, 10'000, {{producer, 1, 2}});
    EXPECT_EQ(lsn_of(first), Lsn{1});
    EXPECT_EQ(lsn_of(second), Lsn{2});
    EXPECT_EQ(cluster.member(1).appends, 2u) << "no batch is sent twice";
}

// HTTP requests can arrive in any order, so a batch must not wait for its successor.
TEST_F(AppendQueueTest, ALargeBatchOvertakesASuccessorThatArrivedFirst) {
    const uint64_t producer = cluster.log().open_producer("job", 0)->id;
    const uint64_t second = submit(producer, 10, {{producer, 1, 2}});
    cluster.run_for(milliseconds(20));
    const uint64_t first = submit(producer, kLargeBytes, {{producer, 1, 1}});
    EXPECT_EQ(lsn_of(first), Lsn{1});
    EXPECT_EQ(lsn_of(second), Lsn{2});
}

TEST_F(AppendQueueTest, ASeriesOfUnevenBatchesStaysInOrder) {
    cluster.bytes_per_second = kLargeBytes;
    const auto series = std::make_shared<client::BatchSeries>();
    std::vector<uint64_t> tickets;
    // The second batch alone would be a small writer's, and would arrive before the first one.
    for (const size_t bytes : {size_t{60'000}, size_t{10'000}, kLargeBytes, size_t{10}})
        tickets.push_back(submit(1, bytes, {}, series));
    for (size_t i = 0; i < tickets.size(); ++i) EXPECT_EQ(lsn_of(tickets[i]), Lsn{i + 1});
}

}  // namespace
}  // namespace raftd::gateway
