// Injects random faults into an in-memory cluster. With a producer, every outcome must be correct and known.
#include <gtest/gtest.h>

#include "base/random.h"
#include "tests/unit/client/writer.h"

namespace raftd::client {
namespace {

using proto::AppendCode;
using raftd::fakes::FakeCluster;
using raftd::fakes::FakeMember;
using raftd::fakes::Writer;

/// A cluster with random refusals, disconnects, delayed frames, lost responses and leader changes.
struct RandomFaults {
    FakeCluster cluster{3};
    Random random;
    explicit RandomFaults(uint64_t seed) : random(seed) {}

    void inject() {
        uint64_t leader = random.between(1, 3);
        FakeMember& member = cluster.member(leader);
        switch (random.below(12)) {
            case 0: cluster.set_leader(leader); break;
            case 1: member.scripted_codes = {AppendCode::committed, AppendCode::busy}; break;
            case 2: cluster.disconnect(leader, FakeMember::Reachability::up); break;
            case 3: member.holds_responses = true; break;
            case 4: member.scripted_codes = {AppendCode::retry, AppendCode::not_leader}; break;
            case 5: cluster.member(1).leader = random.below(4); break;
            case 6:
                cluster.disconnect_with_late_delivery(leader, milliseconds(static_cast<int64_t>(random.below(40))));
                break;
            case 7: member.scripted_codes = {AppendCode::unknown, AppendCode::out_of_order}; break;
            case 8: member.scripted_codes = {AppendCode::too_large}; break;
            case 9: member.drops_responses = random.chance(0.3); break;
            case 10: member.refusal_delay = milliseconds(static_cast<int64_t>(random.below(4))); break;
            default: break;
        }
        member.commits_unknown = random.chance(0.5);
        cluster.latency = microseconds(static_cast<int64_t>(random.between(50, 1500)));
        cluster.run_for(microseconds(static_cast<int64_t>(random.below(3000))));
        if (random.chance(0.3))
            for (uint64_t id = 1; id <= 3; ++id) cluster.release(id);
    }
    void heal() {
        cluster.set_leader(1);
        for (uint64_t id = 1; id <= 3; ++id) {
            FakeMember& member = cluster.member(id);
            member.scripted_codes.clear();
            member.reachability = FakeMember::Reachability::up;
            member.drops_responses = false;
            cluster.release(id);
        }
    }
};

// H10: `unknown` does not end a pipelined run, so a batch that was sent later may be in the log. Reporting
// that batch as refused would make the caller append it twice.
TEST(ClientProducerFaults, BatchesAfterUnknownOutcomeAreUnknown) {
    for (AppendCode code : {AppendCode::unknown, AppendCode::refused}) {
        FakeCluster cluster(3);
        Writer writer(cluster, {.automatic_batching = false});
        writer.submit("r1");
        ASSERT_TRUE(writer.wait_for(1));
        FakeMember& leader = cluster.member(1);
        leader.scripted_codes = {code};
        leader.commits_unknown = true;
        leader.responses_left = 1;
        writer.submit("r2");
        writer.submit("r3");
        cluster.run_for(milliseconds(2));
        for (uint64_t id : {1, 2, 3}) cluster.disconnect(id);
        ASSERT_TRUE(writer.wait_for(3));
        EXPECT_EQ(writer.results[2].outcome, Outcome::unknown);
    }
}

// No record is duplicated or reordered, and every outcome is correct. No outcome is unknown, because sequence
// numbers let the client resolve every batch.
TEST(ClientProducerFaults, OutcomesAreCorrectAndNeverUnknown) {
    size_t resent = 0, repeated = 0, reopened = 0;
    for (uint64_t seed = 1; seed <= 400; ++seed) {
        RandomFaults faults(seed);
        SessionOptions options;
        options.seed = seed;
        options.timeout = seconds(1000);
        if (seed % 2 == 0) options.producer = "job";
        options.automatic_batching = seed % 4 < 2;
        Writer writer(faults.cluster, options);
        int submitted = 0;
        for (int round = 0; round < 60; ++round) {
            for (uint64_t n = faults.random.below(6); n > 0; --n)
                if (writer.submit(std::to_string(submitted)) != 0) ++submitted;
            faults.inject();
        }
        faults.heal();
        ASSERT_TRUE(writer.wait_for(static_cast<size_t>(submitted), seconds(900)))
            << "seed " << seed << ": " << writer.results.size() << " of " << submitted;
        faults.cluster.run_for(seconds(1));  // let delayed frames arrive
        std::vector<std::string> log_records = faults.cluster.log().records();
        std::vector<int> order;
        for (const std::string& text : log_records) order.push_back(std::stoi(text));
        EXPECT_TRUE(std::is_sorted(order.begin(), order.end())) << "seed " << seed;
        EXPECT_EQ(std::adjacent_find(order.begin(), order.end()), order.end()) << "duplicate record, seed " << seed;
        for (size_t i = 0; i < writer.results.size(); ++i) {
            const AppendReceipt& result = writer.results[i];
            bool is_in_log = std::binary_search(order.begin(), order.end(), static_cast<int>(i));
            EXPECT_NE(result.outcome, Outcome::unknown) << "seed " << seed << " append " << i;
            EXPECT_EQ(is_in_log, result.outcome == Outcome::committed) << "seed " << seed << " append " << i;
            if (is_in_log) {
                EXPECT_EQ(log_records[raw(result.first_lsn) - 1], std::to_string(i)) << "seed " << seed;
            }
            repeated += result.is_duplicate;
        }
        resent += writer.session.appender().resent_count();
        reopened += writer.session.appender().producer().epoch() > 1;
    }
    // Check that the faults had an effect.
    EXPECT_GT(resent, 2000u);
    EXPECT_GT(repeated, 200u);
    EXPECT_GT(reopened, 100u);
}

// Sessions take turns using one producer name. Each record must be committed at most once and each outcome
// must be correct, regardless of which session holds the name.
TEST(ClientProducerFaults, SessionsSharingANameGetCorrectOutcomes) {
    size_t refused = 0;
    for (uint64_t seed = 1; seed <= 150; ++seed) {
        RandomFaults faults(seed);
        SessionOptions options;
        options.producer = "job";
        options.seed = seed;
        options.timeout = seconds(1000);
        std::vector<std::unique_ptr<Writer>> writers;
        std::vector<int> submitted;
        for (int turn = 0; turn < 3; ++turn) {
            writers.push_back(std::make_unique<Writer>(faults.cluster, options));
            submitted.push_back(0);
            for (int round = 0; round < 25; ++round) {
                size_t writer_id = faults.random.below(writers.size());
                faults.cluster.attach(writers[0]->session);
                for (size_t i = 1; i < writers.size(); ++i) faults.cluster.attach_additional(writers[i]->session);
                for (uint64_t n = faults.random.below(4); n > 0; --n)
                    if (writers[writer_id]->submit(std::to_string(writer_id) + ":" +
                                                   std::to_string(submitted[writer_id])) != 0)
                        ++submitted[writer_id];
                faults.inject();
            }
        }
        faults.heal();
        auto all_done = [&] {
            bool all = true;
            for (size_t writer_id = 0; writer_id < writers.size(); ++writer_id) {
                writers[writer_id]->collect();
                all &= writers[writer_id]->results.size() == static_cast<size_t>(submitted[writer_id]);
            }
            return all;
        };
        ASSERT_TRUE(faults.cluster.run_until(all_done, seconds(900))) << "seed " << seed;
        std::vector<std::string> log_records = faults.cluster.log().records();
        for (size_t writer_id = 0; writer_id < writers.size(); ++writer_id)
            for (size_t i = 0; i < writers[writer_id]->results.size(); ++i) {
                const AppendReceipt& result = writers[writer_id]->results[i];
                std::string text = std::to_string(writer_id) + ":" + std::to_string(i);
                auto occurrences = std::count(log_records.begin(), log_records.end(), text);
                EXPECT_LE(occurrences, 1) << "seed " << seed << " " << text;
                EXPECT_EQ(occurrences == 1, result.outcome == Outcome::committed) << "seed " << seed << " " << text;
                if (result.outcome == Outcome::committed && result.first_lsn != Lsn{}) {
                    EXPECT_EQ(log_records[raw(result.first_lsn) - 1], text) << "seed " << seed;
                }
                refused += result.outcome == Outcome::refused;
            }
    }
    EXPECT_GT(refused, 500u);
}

// On a slow link, sending a large batch takes longer than the inactivity timeout. The connection counts as
// active while bytes are being transferred, and times out when the transfer stalls.
struct ClientSlowLink : ::testing::Test {
    FakeCluster cluster{3};
    std::unique_ptr<Writer> writer;
    void SetUp() override {
        cluster.election_timeout_ms = 100;  // gives an inactivity timeout of 250 ms
        writer = std::make_unique<Writer>(cluster, SessionOptions{});
        writer->submit("first");
        ASSERT_TRUE(writer->wait_for(1));
        cluster.bytes_per_second = 1'000'000;
    }
};

TEST_F(ClientSlowLink, TransferProgressPreventsTimeout) {
    const uint32_t hellos = cluster.member(1).hellos;
    for (int i = 0; i < 3; ++i) writer->submit(std::string(1u << 20, 'x'));
    ASSERT_TRUE(writer->wait_for(4, seconds(20)));
    EXPECT_EQ(writer->count(Outcome::committed), 4u);
    EXPECT_EQ(cluster.member(1).hellos, hellos) << "the client reconnected";
    EXPECT_EQ(writer->session.appender().resent_count(), 0u);
}

TEST_F(ClientSlowLink, StalledTransferTimesOut) {
    writer->submit(std::string(1u << 20, 'x'));
    cluster.run_for(milliseconds(500));  // half of the batch has been sent
    ASSERT_GT(cluster.unacknowledged_bytes(io::ConnId{1}), 0u);
    cluster.disconnect(1, FakeMember::Reachability::silent);
    cluster.set_leader(2);
    cluster.bytes_per_second = 100'000'000;
    const Instant disconnected_at = cluster.now();
    ASSERT_TRUE(writer->wait_for(2, seconds(20)));
    EXPECT_EQ(writer->count(Outcome::committed), 2u);
    EXPECT_LT(cluster.now() - disconnected_at, seconds(1));
}

// The batch may wait for a large batch of another client, whose replication only the leader can see.
TEST_F(ClientSlowLink, ReportsOfProgressRestartTheTimeoutUntilTheyEnd) {
    cluster.member(1).holds_responses = true;
    writer->submit("second");
    for (int second = 0; second < 30; ++second) {
        cluster.report_progress(1);
        ASSERT_FALSE(writer->wait_for(2, seconds(1)));
    }
    ASSERT_TRUE(writer->wait_for(2, seconds(10)));
    EXPECT_EQ(writer->count(Outcome::unknown), 1u);
}

// Each upload of the batch makes progress, but the append does not.
TEST_F(ClientSlowLink, ABatchThatIsAlwaysRejectedTimesOut) {
    cluster.member(1).scripted_codes.assign(1000, AppendCode::disk_full);
    writer->submit(std::string(1u << 20, 'x'));
    for (int second = 0; second < 30 && !writer->wait_for(2, seconds(1)); ++second) cluster.report_progress(1);
    EXPECT_EQ(writer->count(Outcome::refused) + writer->count(Outcome::unknown), 1u);
}

// H10: if the repeated rejection counted for the second attempt, the client would send a third attempt, mistake the
// duplicate for another sender's batch, and report a committed batch as refused.
TEST(ClientProducerFaults, ResponseToAnEarlierAttemptIsIgnored) {
    FakeCluster cluster(3);
    Writer writer(cluster, {});
    cluster.member(1).repeats_responses = true;
    cluster.member(1).scripted_codes = {AppendCode::busy};
    writer.submit("r1");
    ASSERT_TRUE(writer.wait_for(1));
    EXPECT_EQ(writer.results[0].outcome, Outcome::committed);
    EXPECT_EQ(cluster.member(1).appends, 2u);
}

}  // namespace
}  // namespace raftd::client
