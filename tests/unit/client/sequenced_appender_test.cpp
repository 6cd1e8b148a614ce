// Tests appends with caller-supplied sequence numbers. Each batch is committed at most once, and its reported
// outcome is always correct.
#include "client/session/sequenced_appender.h"

#include <gtest/gtest.h>

#include "tests/support/fake_cluster.h"

namespace raftd::client {
namespace {

using proto::AppendCode;
using Strings = std::vector<std::string>;

struct SequencedAppend : ::testing::Test, io::Handler {
    SequencedAppend() {
        options.endpoints = cluster.addresses();
        options.timeout = seconds(5);
        appender.emplace(cluster, options);
        cluster.attach(*this);
        producer = cluster.log().open_producer("job", 0)->id;
    }
    void handle(io::Event& event) override { appender->handle(event); }
    void end_turn(Instant now) override {
        if (const Instant at = appender->run(now); at != kNever) cluster.wake_at(at);
        AppendReceipt result;
        while (appender->take_result(result)) results[result.sequence] = result;
    }
    void submit(uint64_t sequence, const std::string& text, uint32_t epoch = 1, Lsn expect = {}) {
        EncodedBatch batch = EncodedBatch::encode(as_bytes(text));
        batch.expected_lsn = expect;
        ASSERT_NE(appender->submit(std::move(batch), {producer, epoch, sequence}, cluster.now()), 0u);
        end_turn(cluster.now());
    }
    const AppendReceipt& wait_for_result(uint64_t sequence) {
        EXPECT_TRUE(cluster.run_until([&] { return results.contains(sequence); }));
        return results[sequence];
    }

    fakes::FakeCluster cluster{3};
    SessionOptions options;
    std::optional<SequencedAppender> appender;
    uint64_t producer = 0;
    std::map<uint64_t, AppendReceipt> results;
};

TEST_F(SequencedAppend, CommitsInOrderExactlyOnce) {
    for (uint64_t i = 1; i <= 20; ++i) submit(i, std::to_string(i));
    for (uint64_t i = 1; i <= 20; ++i) EXPECT_EQ(wait_for_result(i).first_lsn, Lsn{i});
    results.clear();
    submit(7, "7");
    EXPECT_TRUE(wait_for_result(7).is_duplicate);
    EXPECT_EQ(wait_for_result(7).first_lsn, Lsn{7});
    EXPECT_EQ(cluster.log().records().size(), 20u);
}

// Without a producer, nothing can stop a lost attempt, and a deleted topic may have received it.
TEST_F(SequencedAppend, OnlyAReusedIdRefusesABatchAfterALostAttempt) {
    for (const auto& [code, outcome] :
         {std::pair{AppendCode::id_reused, Outcome::refused}, std::pair{AppendCode::repeated_id, Outcome::committed},
          std::pair{AppendCode::no_topic, Outcome::unknown}, std::pair{AppendCode::key_changed, Outcome::unknown},
          std::pair{AppendCode::indexing, Outcome::unknown}}) {
        results.clear();
        cluster.member(1).scripted_codes = {AppendCode::unknown, code};
        appender->submit(EncodedBatch::join({EncodedBatch::encode(as_bytes("x"))}, {}, "id").value(), {},
                         cluster.now());
        end_turn(cluster.now());
        EXPECT_EQ(wait_for_result(0).outcome, outcome);
        EXPECT_EQ(wait_for_result(0).is_repeated_id, code == AppendCode::repeated_id);
    }
}

// A gateway cancels a batch when its client disconnects, which can be sooner than the silence timeout.
TEST_F(SequencedAppend, LeavesPausedLeaderEvenIfEachBatchIsCanceled) {
    cluster.election_timeout_ms = 1000;
    submit(1, "1");
    ASSERT_EQ(wait_for_result(1).outcome, Outcome::committed);
    cluster.member(1).mute = true;
    cluster.set_leader(2);
    for (int attempt = 0; attempt < 20 && !results.contains(2); ++attempt) {
        const uint64_t ticket = appender->submit(EncodedBatch::encode(as_bytes("2")), {producer, 1, 2}, cluster.now());
        end_turn(cluster.now());
        cluster.run_for(milliseconds(700));
        if (!results.contains(2)) appender->cancel(ticket);
        end_turn(cluster.now());
        cluster.run_for(milliseconds(100));
    }
    EXPECT_EQ(cluster.log().records(), (Strings{"1", "2"}));
}

// A repeated rejection of the first attempt must not refuse the batch that the second attempt commits.
TEST_F(SequencedAppend, ResponseToAnEarlierAttemptIsIgnored) {
    cluster.member(1).repeats_responses = true;
    cluster.member(1).scripted_codes = {AppendCode::out_of_order};
    submit(1, "1");
    EXPECT_EQ(wait_for_result(1).outcome, Outcome::committed);
    EXPECT_EQ(cluster.log().records(), Strings{"1"});
}

// The kernel of a frozen leader keeps acknowledging small appends, which must not count as a sign of life.
TEST_F(SequencedAppend, LeavesAFrozenLeaderWhileAppendsKeepArriving) {
    submit(1, "1");
    wait_for_result(1);
    cluster.bytes_per_second = 100'000;
    cluster.member(1).mute = true;
    cluster.set_leader(2);
    for (uint64_t i = 2; i <= 60; ++i) {
        submit(i, std::to_string(i));
        cluster.run_for(milliseconds(100));
    }
    EXPECT_EQ(wait_for_result(2).outcome, Outcome::committed);
}

// Neither a deferred batch nor the batches after it may be refused as out of order.
TEST_F(SequencedAppend, DeferredBatchHoldsBackLaterBatches) {
    cluster.member(1).scripted_codes = {AppendCode::busy};
    for (uint64_t i = 1; i <= 5; ++i) submit(i, std::to_string(i));
    for (uint64_t i = 1; i <= 5; ++i) EXPECT_EQ(wait_for_result(i).outcome, Outcome::committed) << i;
    EXPECT_EQ(cluster.log().records(), (Strings{"1", "2", "3", "4", "5"}));
}

// The leader delays a refusal until its log is committed, so the preceding batch may be committed first.
TEST_F(SequencedAppend, RetriesAfterStaleOutOfOrderRefusal) {
    cluster.member(1).refusal_delay = milliseconds(300);
    cluster.member(1).scripted_codes = {AppendCode::busy};
    for (uint64_t i = 1; i <= 3; ++i) submit(i, std::to_string(i));
    for (uint64_t i = 1; i <= 3; ++i) EXPECT_EQ(wait_for_result(i).outcome, Outcome::committed) << i;
    submit(9, "9");
    EXPECT_EQ(wait_for_result(9).refusal, Refusal::out_of_order);
    EXPECT_EQ(cluster.log().records(), (Strings{"1", "2", "3"}));
}

// Under steady load, some batch is always in flight to the old leader, which is still reachable.
TEST_F(SequencedAppend, SwitchesToNewLeaderUnderSteadyLoad) {
    submit(1, "1");
    EXPECT_EQ(wait_for_result(1).outcome, Outcome::committed);
    cluster.set_leader(2);
    for (uint64_t next = 2; next < 4000 && cluster.log().records().size() < 3; ++next) {
        submit(next, std::to_string(next));
        cluster.run_for(microseconds(50));  // less than a round trip
    }
    EXPECT_EQ(cluster.log().records().size(), 3u);
}

TEST_F(SequencedAppend, SurvivesLostResponse) {
    cluster.member(1).responses_left = 0;
    submit(1, "a");
    ASSERT_TRUE(cluster.run_until([&] { return cluster.log().records().size() == 1; }));
    cluster.disconnect(1);
    cluster.set_leader(2);
    EXPECT_EQ(wait_for_result(1).outcome, Outcome::committed);
    EXPECT_FALSE(wait_for_result(1).is_duplicate) << "the caller submitted the batch only once";
    EXPECT_EQ(cluster.log().records(), Strings{"a"});
}

// `refused` guarantees that the batch was not committed, so it is wrong while an earlier attempt is in doubt.
TEST_F(SequencedAppend, RefusalAfterUnknownAttemptIsUnknown) {
    cluster.member(1).scripted_codes = {AppendCode::unknown, AppendCode::fenced};
    submit(1, "a");
    EXPECT_EQ(wait_for_result(1).outcome, Outcome::unknown);
    cluster.member(1).scripted_codes = {AppendCode::fenced};
    submit(2, "b");
    EXPECT_EQ(wait_for_result(2).outcome, Outcome::refused);
    EXPECT_EQ(wait_for_result(2).refusal, Refusal::fenced);
    EXPECT_EQ(wait_for_result(2).error->code, Errc::conflict);
}

TEST_F(SequencedAppend, TimesOutWhenClusterIsUnreachable) {
    for (uint64_t id : {1, 2, 3}) cluster.disconnect(id);
    submit(1, "a");
    EXPECT_EQ(wait_for_result(1).outcome, Outcome::refused);
    EXPECT_EQ(wait_for_result(1).error->code, Errc::unreachable);
    EXPECT_EQ(appender->size(), 0u);
}

TEST_F(SequencedAppend, FailedConditionReportsNextLsn) {
    submit(1, "a", 1, Lsn{5});
    EXPECT_EQ(wait_for_result(1).refusal, Refusal::condition);
    EXPECT_EQ(wait_for_result(1).next_position, Position{1});
}

}  // namespace
}  // namespace raftd::client
