// Tests exactly-once appends against an in-memory cluster (H8, H10, H12). An in-doubt batch is resent with
// the same sequence number, is committed once, and gets its correct outcome. A session never mistakes another
// producer's sequence numbers for its own.
#include <gtest/gtest.h>

#include "tests/unit/client/writer.h"

namespace raftd::client {
namespace {

using proto::AppendCode;
using raftd::fakes::FakeCluster;
using raftd::fakes::FakeMember;
using raftd::fakes::Writer;

using ClientProducer = raftd::fakes::ProducerTest;

TEST_F(ClientProducer, OpensAutomaticallyAndAssignsSequencesInOrder) {
    cluster.set_leader(2);
    start();
    writer->submit_many(1, 40);
    ASSERT_TRUE(writer->wait_for(40));
    EXPECT_EQ(writer->count(Outcome::committed), 40u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 40));
    EXPECT_EQ(only_producer().last, 40u);
    EXPECT_EQ(cluster.member(2).opens, 1u);
    EXPECT_EQ(writer->results[39].producer, only_producer().id);
    EXPECT_EQ(writer->results[39].sequence, 40u);
    EXPECT_FALSE(writer->results[39].is_duplicate);
}

struct AutomaticBatching : raftd::fakes::ProducerTest {
    AutomaticBatching() { automatic_batching = true; }
    /// Starts a session and commits record r1, so that the producer is open and the leader is known.
    void start_and_append(SessionOptions options = {}) {
        start(std::move(options));
        writer->submit("r1");
        ASSERT_TRUE(writer->wait_for(1));
    }
    std::vector<uint64_t> sequences() const {
        std::vector<uint64_t> all;
        for (const AppendReceipt& result : writer->results) all.push_back(result.sequence);
        return all;
    }
};

TEST_F(AutomaticBatching, EachAppendGetsItsOwnLsns) {
    start_and_append();
    const ByteView pair[] = {as_bytes("r3"), as_bytes("r4")};
    writer->submit("r2");
    writer->session.submit(EncodedBatch::encode(pair));
    writer->submit("r5");
    ASSERT_TRUE(writer->wait_for(4));
    EXPECT_EQ(cluster.member(1).appends, 2u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 5));
    for (const auto [ticket, first, last] : {std::array{2u, 2u, 2u}, {3, 3, 4}, {4, 5, 5}}) {
        const AppendReceipt& result = writer->results[ticket - 1];
        EXPECT_EQ(std::tuple(result.ticket, raw(result.first_lsn), raw(result.last_lsn())),
                  std::tuple(ticket, first, last));
    }
    EXPECT_EQ(writer->session.appender().bytes(), 0u);
}

TEST_F(AutomaticBatching, ABadAppendDoesNotFailItsNeighbors) {
    cluster.member(1).record_bytes_max = 100;
    start_and_append();
    writer->submit("r2");
    writer->submit(std::string(101, 'x'));
    writer->submit("r3");
    writer->session.submit(EncodedBatch::encode(std::span<const ByteView>()));
    writer->submit("r4");
    writer->submit("stale", Lsn{1});
    writer->submit_many(5, 6);
    ASSERT_TRUE(writer->wait_for(9));
    EXPECT_EQ(writer->count(Outcome::refused), 3u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 6));
}

TEST_F(AutomaticBatching, ABatchIsAtMost64KiB) {
    start_and_append();
    for (size_t bytes : {32'764u, 32'764u, 0u, 70'000u, 1u}) writer->submit(std::string(bytes, 'x'));
    ASSERT_TRUE(writer->wait_for(6));
    EXPECT_EQ(sequences(), (std::vector<uint64_t>{1, 2, 2, 3, 4, 5}));
}

// A resent batch that had absorbed later appends would reuse its sequence number for different data.
TEST_F(AutomaticBatching, ABatchDoesNotChangeOnceItWasSent) {
    start_and_append();
    cluster.member(1).holds_responses = true;
    writer->submit_many(2, 3);
    cluster.run_for(milliseconds(10));
    cluster.set_leader(2);
    cluster.disconnect(1);
    writer->submit_many(4, 5);
    ASSERT_TRUE(writer->wait_for(5));
    EXPECT_EQ(cluster.log().records(), record_range(1, 5));
    EXPECT_EQ(sequences(), (std::vector<uint64_t>{1, 2, 2, 3, 3}));
    EXPECT_TRUE(writer->results[2].is_duplicate);
    EXPECT_EQ(writer->results[2].first_lsn, Lsn{3});
}

TEST_F(ClientProducer, NotOpenedWithoutExactlyOnce) {
    SessionOptions plain;
    plain.exactly_once = false;
    start(plain);
    writer->submit("y");
    ASSERT_TRUE(writer->wait_for(1));
    EXPECT_EQ(cluster.member(1).opens, 0u);
    EXPECT_EQ(writer->results[0].producer, 0u);
}

// The responses for 10 committed batches are lost when the leader disconnects.
TEST_F(ClientProducer, ResendsBatchesWithLostResponses) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).holds_responses = true;
    writer->submit_many(2, 11);
    cluster.run_for(milliseconds(10));
    cluster.set_leader(2);
    cluster.disconnect(1);
    writer->submit_many(12, 14);
    ASSERT_TRUE(writer->wait_for(14));
    EXPECT_EQ(writer->count(Outcome::committed), 14u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 14));
    for (size_t i = 0; i < 14; ++i) {
        EXPECT_EQ(raw(writer->results[i].first_lsn), i + 1);
        EXPECT_EQ(writer->results[i].is_duplicate, i >= 1 && i <= 10) << i;
    }
    EXPECT_EQ(only_producer().epoch, 1u);  // resending resolved every batch without a reopen
}

// With many batches in flight, the client leaves an unresponsive leader long before the timeout.
TEST_F(ClientProducer, LargeWindowFailsOverToNextLeader) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    Instant before = cluster.now();
    writer->submit_many(2, 1500);
    cluster.run_for(microseconds(150));
    cluster.member(1).mute = true;
    cluster.set_leader(3);
    ASSERT_TRUE(writer->wait_for(1500));
    EXPECT_EQ(writer->count(Outcome::committed), 1500u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 1500));
    EXPECT_LT(cluster.now() - before, seconds(4));
}

// When the leader does not respond, the client connects to another member and learns of the new leader there.
TEST_F(ClientProducer, LeavesUnresponsiveLeaderWhenAnotherIsElected) {
    cluster.leader_term = 1;
    cluster.election_timeout_ms = 1000;
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    EXPECT_EQ(cluster.connections(2) + cluster.connections(3), 0u);
    Instant before = cluster.now();
    cluster.member(1).mute = true;
    writer->submit_many(2, 500);
    cluster.run_for(milliseconds(700));
    EXPECT_EQ(cluster.connections(2) + cluster.connections(3), 1u) << "expected a connection to one other member";
    cluster.leader_term = 2;
    cluster.set_leader(3);
    cluster.announce_members(2);
    cluster.announce_members(3);
    ASSERT_TRUE(writer->wait_for(500));
    EXPECT_LT(cluster.now() - before, milliseconds(750));
    EXPECT_EQ(writer->count(Outcome::committed), 500u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 500));
}

// No member announces a new leader here, so the client relies on its timeout.
TEST_F(ClientProducer, LeavesUnresponsiveLeaderAfterTwoElectionTimeouts) {
    cluster.election_timeout_ms = 300;
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    Instant before = cluster.now();
    cluster.member(1).mute = true;
    cluster.set_leader(2);
    writer->submit("r2");
    ASSERT_TRUE(writer->wait_for(2));
    EXPECT_LT(cluster.now() - before, milliseconds(700));
    EXPECT_EQ(cluster.log().records(), record_range(1, 2));
}

// H8 e: the number of batches in flight never exceeds the number of results that the cluster remembers.
TEST_F(ClientProducer, InFlightBatchesStayWithinDeduplicationWindow) {
    start();
    writer->submit("r0");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).holds_responses = true;
    writer->submit_many(1, 3000);
    cluster.run_for(milliseconds(50));
    EXPECT_EQ(writer->session.appender().in_flight(), proto::kProducerInFlightMax);
    cluster.release(1);
    ASSERT_TRUE(writer->wait_for(3001));
}

TEST_F(ClientProducer, ResendsUnknownBatchWhetherCommittedOrNot) {
    for (bool is_committed : {false, true}) {
        cluster.log() = {};
        cluster.set_leader(1);
        start();
        cluster.member(1).commits_unknown = is_committed;
        cluster.member(1).scripted_codes = {AppendCode::committed, AppendCode::unknown};
        writer->submit_many(1, 6);
        ASSERT_TRUE(writer->wait_for(6));
        EXPECT_EQ(writer->count(Outcome::committed), 6u);
        EXPECT_EQ(cluster.log().records(), record_range(1, 6));
        EXPECT_EQ(writer->results[1].is_duplicate, is_committed);
    }
}

TEST_F(ClientProducer, ResendsOverwrittenEntry) {
    start();
    cluster.member(1).scripted_codes = {AppendCode::committed, AppendCode::refused};
    writer->submit_many(1, 5);
    ASSERT_TRUE(writer->wait_for(5));
    EXPECT_EQ(writer->count(Outcome::committed), 5u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 5));
}

// When a batch in the middle of a pipeline is permanently refused, the next batch reuses its sequence number.
TEST_F(ClientProducer, ARefusedBatchLeavesNoGap) {
    for (AppendCode code : {AppendCode::too_large, AppendCode::bad_batch, AppendCode::condition_failed}) {
        cluster.log() = {};
        start();
        writer->submit("r1");
        ASSERT_TRUE(writer->wait_for(1));
        cluster.member(1).scripted_codes = {AppendCode::committed, code};
        cluster.member(1).refusal_delay = milliseconds(2);
        writer->submit_many(2, 9);
        ASSERT_TRUE(writer->wait_for(9));
        EXPECT_EQ(writer->results[2].outcome, Outcome::refused);
        EXPECT_EQ(writer->count(Outcome::committed), 8u);
        std::vector<std::string> expected = record_range(1, 9);
        expected.erase(expected.begin() + 2);
        EXPECT_EQ(cluster.log().records(), expected);
        EXPECT_EQ(only_producer().last, 8u);
        EXPECT_EQ(only_producer().epoch, 1u);
    }
}

// A refused batch's sequence number must not be reused while a delayed frame can still deliver that batch.
// Here r2 and r3 are in flight to the old leader when the client disconnects, and the new leader refuses r2.
TEST_F(ClientProducer, SequenceOfDelayedFrameIsNotReused) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.latency = milliseconds(5);
    writer->submit_many(2, 3);
    cluster.run_for(milliseconds(1));
    cluster.disconnect_with_late_delivery(1, milliseconds(500));
    cluster.set_leader(2);
    cluster.member(2).scripted_codes = {AppendCode::too_large};
    ASSERT_TRUE(writer->wait_for(3));
    cluster.member(1).leader = 1;  // the old leader accepts the delayed frames
    writer->submit_many(4, 6);
    ASSERT_TRUE(writer->wait_for(6));
    cluster.run_for(seconds(1));
    EXPECT_EQ(writer->results[1].outcome, Outcome::refused);
    EXPECT_EQ(cluster.log().records(), (std::vector<std::string>{"r1", "r3", "r4", "r5", "r6"}));
    EXPECT_EQ(only_producer().epoch, 2u);
    EXPECT_EQ(writer->count(Outcome::committed), 5u);
}

TEST_F(ClientProducer, ConditionIsNotCheckedForDuplicates) {
    start();
    writer->submit("r1", Lsn{1});
    writer->submit("r2", Lsn{7});
    writer->submit("r3", Lsn{2});
    ASSERT_TRUE(writer->wait_for(3));
    EXPECT_EQ(writer->results[0].outcome, Outcome::committed);
    EXPECT_EQ(writer->results[1].outcome, Outcome::refused);
    EXPECT_EQ(writer->results[1].error->code, Errc::conflict);
    EXPECT_EQ(writer->results[1].next_position, Position{2});
    EXPECT_EQ(writer->results[2].first_lsn, Lsn{2});
    // H12: the retry of a successful conditional append is a duplicate, even though the log has grown since.
    cluster.member(1).holds_responses = true;
    writer->submit("r4", Lsn{3});
    cluster.run_for(milliseconds(5));
    cluster.log().add_text({"another's"});
    cluster.set_leader(2);
    cluster.disconnect(1);
    ASSERT_TRUE(writer->wait_for(4));
    EXPECT_EQ(writer->results[3].outcome, Outcome::committed);
    EXPECT_EQ(writer->results[3].first_lsn, Lsn{3});
    EXPECT_TRUE(writer->results[3].is_duplicate);
}

// H8 a: an unknown producer ID never restarts at sequence 1. Batches that may be committed are reported as
// unknown, and the other batches are sent with a new producer.
TEST_F(ClientProducer, ExpiryMakesInDoubtBatchesUnknownAndOthersContinue) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).holds_responses = true;
    writer->submit("r2");
    cluster.run_for(milliseconds(5));
    cluster.log().producers.clear();
    cluster.set_leader(2);
    cluster.disconnect(1);
    cluster.run_for(microseconds(150));
    writer->submit_many(3, 5);
    ASSERT_TRUE(writer->wait_for(5));
    EXPECT_EQ(writer->results[1].outcome, Outcome::unknown);
    EXPECT_EQ(writer->results[1].sequence, 2u);
    EXPECT_EQ(writer->count(Outcome::committed), 4u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 5));
    EXPECT_EQ(only_producer().last, 3u);
}

TEST_F(ClientProducer, ExpiryOfNamedProducerIsAConflict) {
    start_named("job");
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.log().producers.clear();
    writer->submit("r2");
    ASSERT_TRUE(writer->wait_for(2));
    EXPECT_EQ(writer->results[1].outcome, Outcome::refused);
    EXPECT_EQ(writer->results[1].error->code, Errc::conflict);
}

TEST_F(ClientProducer, ReopensAfterOutOfOrderSequence) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).scripted_codes = {AppendCode::out_of_order};
    cluster.member(1).refusal_delay = milliseconds(3);
    writer->submit_many(2, 8);
    ASSERT_TRUE(writer->wait_for(8));
    EXPECT_EQ(writer->count(Outcome::committed), 8u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 8));
    EXPECT_EQ(only_producer().epoch, 2u);
}

TEST_F(ClientProducer, SequenceReusedForDifferentDataIsRefused) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).scripted_codes = {AppendCode::sequence_reused};
    writer->submit_many(2, 4);
    ASSERT_TRUE(writer->wait_for(4));
    EXPECT_EQ(writer->results[1].outcome, Outcome::refused);
    EXPECT_EQ(writer->results[1].error->code, Errc::conflict);
    EXPECT_EQ(cluster.log().records(), (std::vector<std::string>{"r1", "r3", "r4"}));
}

TEST_F(ClientProducer, DuplicateWithEvictedResultIsCommitted) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).holds_responses = true;
    writer->submit("r2");
    cluster.run_for(milliseconds(5));
    only_producer().batches.clear();
    cluster.set_leader(2);
    cluster.disconnect(1);
    ASSERT_TRUE(writer->wait_for(2));
    EXPECT_EQ(writer->results[1].outcome, Outcome::committed);
    EXPECT_EQ(writer->results[1].first_lsn, Lsn{});
    EXPECT_TRUE(writer->results[1].is_duplicate);
}

// An open that was committed even though its leader stepped down must not fence the session either.
TEST_F(ClientProducer, OpenWithUnknownOutcomeDoesNotFenceSession) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).scripted_codes = {AppendCode::out_of_order};
    cluster.member(1).next_open_unknown = true;
    writer->submit_many(2, 3);
    ASSERT_TRUE(writer->wait_for(3));
    EXPECT_EQ(writer->count(Outcome::committed), 3u);
    EXPECT_EQ(only_producer().epoch, 2u);
}

// Nobody else appends as an unnamed producer, so the new epoch is the session's own.
TEST_F(ClientProducer, FencedUnnamedSessionContinues) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.log().open_producer({}, only_producer().id);
    writer->submit_many(2, 4);
    ASSERT_TRUE(writer->wait_for(4));
    EXPECT_EQ(writer->count(Outcome::committed), 4u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 4));
    EXPECT_EQ(only_producer().epoch, 2u);
}

// The session learns of the expiry only when it reopens the producer. Batches that may be committed are
// reported as unknown, and no batch is duplicated.
TEST_F(ClientProducer, ExpiryFoundOnReopenMakesInDoubtBatchesUnknown) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).commits_unknown = true;
    cluster.member(1).scripted_codes = {AppendCode::unknown, AppendCode::out_of_order};
    writer->submit_many(2, 4);
    cluster.run_for(microseconds(250));
    cluster.log().producers.clear();
    ASSERT_TRUE(writer->wait_for(4));
    EXPECT_EQ(writer->results[1].outcome, Outcome::unknown);
    EXPECT_EQ(cluster.log().records(), record_range(1, 4));
}

// If the timeout expires first, the result is unknown and includes the producer and sequence number. The
// session then continues after that batch.
TEST_F(ClientProducer, OutcomeIsUnknownOnlyAfterTimeout) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).holds_responses = true;
    writer->submit("r2");
    cluster.run_for(milliseconds(5));
    for (uint64_t id : {1, 2, 3}) cluster.disconnect(id);
    cluster.run_for(milliseconds(1));
    writer->submit("r3");
    ASSERT_TRUE(writer->wait_for(3));
    EXPECT_EQ(writer->results[1].outcome, Outcome::unknown);
    EXPECT_EQ(writer->results[1].producer, only_producer().id);
    EXPECT_EQ(writer->results[1].sequence, 2u);
    EXPECT_EQ(writer->results[2].outcome, Outcome::refused);
    for (uint64_t id : {1, 2, 3}) cluster.member(id).reachability = FakeMember::Reachability::up;
    cluster.member(1).holds_responses = false;
    writer->submit("r4");
    ASSERT_TRUE(writer->wait_for(4));
    EXPECT_EQ(writer->results[3].outcome, Outcome::committed);
    EXPECT_EQ(writer->results[3].sequence, 3u);
    EXPECT_EQ(cluster.log().records(), (std::vector<std::string>{"r1", "r2", "r4"}));
    EXPECT_EQ(writer->session.appender().make_close_frame().size(), 0u);  // stays open for resolve()
}

// A program may resolve a batch long after it has appended the next one.
TEST_F(ClientProducer, InDoubtSequenceIsNeverReused) {
    start();
    cluster.member(1).scripted_codes = {AppendCode::unknown};
    writer->submit("r1");
    cluster.run_for(milliseconds(1));
    for (uint64_t id : {1, 2, 3}) cluster.disconnect(id);
    ASSERT_TRUE(writer->wait_for(1));
    EXPECT_EQ(writer->results[0].outcome, Outcome::unknown);
    for (uint64_t id : {1, 2, 3}) cluster.member(id).reachability = FakeMember::Reachability::up;
    writer->submit_many(2, 9);
    ASSERT_TRUE(writer->wait_for(9));
    EXPECT_EQ(cluster.log().records(), record_range(2, 9));
    EXPECT_EQ(cluster.log().producers.at(writer->results[0].producer).last, 0u);
}

TEST_F(ClientProducer, CancelReportsInDoubtBatchesAsUnknown) {
    start();
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).holds_responses = true;
    writer->submit_many(2, 3);
    cluster.run_for(milliseconds(5));
    cluster.set_leader(2);
    cluster.disconnect(1);
    cluster.run_for(microseconds(150));
    writer->submit("r4");
    writer->session.cancel_appends();
    ASSERT_TRUE(writer->wait_for(4));
    EXPECT_EQ(writer->count(Outcome::unknown), 2u);
    EXPECT_EQ(writer->results[1].sequence, 2u);
    EXPECT_EQ(writer->results[2].sequence, 3u);
    EXPECT_EQ(writer->results[3].outcome, Outcome::refused);
}

}  // namespace
}  // namespace raftd::client
