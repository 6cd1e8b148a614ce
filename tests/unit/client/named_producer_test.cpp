// Tests named producers. A session that reopens a producer resumes after the last batch and fences the
// previous holder. A session must distinguish its own opens from those of other sessions.
#include "tests/unit/client/writer.h"

namespace raftd::client {
namespace {

using proto::AppendCode;
using raftd::fakes::FakeMember;

struct NamedProducer : raftd::fakes::ProducerTest {
    void commit_three_and_lose_two_responses() {
        start_named("job");
        writer->submit("r1");
        ASSERT_TRUE(writer->wait_for(1));
        cluster.member(1).holds_responses = true;
        writer->submit_many(2, 3);
        cluster.run_for(milliseconds(5));
        cluster.member(1).held.clear();
        cluster.member(1).holds_responses = false;
    }
};

// H8 c: a second process uses the same name while some of the first process's in-doubt batches are committed.
// No batch is attributed to the wrong process, and the first process can commit no further batches.
TEST_F(NamedProducer, FencedSessionGetsCorrectOutcomes) {
    commit_three_and_lose_two_responses();
    cluster.member(1).mute = true;
    writer->submit_many(4, 6);  // never arrive
    cluster.run_for(milliseconds(5));
    auto first = std::move(writer);
    cluster.disconnect(1);
    cluster.member(1).mute = false;
    cluster.set_leader(2);
    start_named("job");
    writer->submit_many(101, 102);
    ASSERT_TRUE(writer->wait_for(2));
    EXPECT_EQ(writer->results[0].sequence, 4u);
    first->submit("r7");
    ASSERT_TRUE(first->wait_for(7));
    EXPECT_EQ(first->count(Outcome::committed), 3u);
    EXPECT_EQ(raw(first->results[2].first_lsn), 3u);
    EXPECT_EQ(first->count(Outcome::refused), 4u);
    EXPECT_EQ(first->results[6].error->code, Errc::conflict);
    writer->submit("r103");
    ASSERT_TRUE(writer->wait_for(3));
    EXPECT_EQ(cluster.log().records(), (std::vector<std::string>{"r1", "r2", "r3", "r101", "r102", "r103"}));
    first->submit("too late");
    ASSERT_TRUE(first->wait_for(8));
    EXPECT_EQ(first->results[7].outcome, Outcome::refused);
}

// The other session's batch has the number and the content of a pending one, but follows a different batch. Reporting
// it would hide the gap before it from a caller that counts its committed records.
TEST_F(NamedProducer, FencedSessionCommitsNothingAfterAReplacedBatch) {
    for (const AppendCode replaced : {AppendCode::unknown, AppendCode::refused}) {
        start_named("job");
        writer->submit("r1");
        ASSERT_TRUE(writer->wait_for(1));
        auto first = std::move(writer);
        start_named("job");
        writer->submit("other");
        ASSERT_TRUE(writer->wait_for(1));
        writer->submit("r3");
        ASSERT_TRUE(writer->wait_for(2));

        cluster.member(1).scripted_codes = {replaced, AppendCode::unknown};
        first->submit_many(2, 3);
        ASSERT_TRUE(first->wait_for(3));
        EXPECT_EQ(first->results[1].refusal, Refusal::fenced);
        EXPECT_EQ(first->results[2].outcome, Outcome::unknown);
    }
}

// The forgotten batch may belong to either session, and so may the next one.
TEST_F(NamedProducer, FencedSessionCommitsNothingAfterAForgottenBatch) {
    commit_three_and_lose_two_responses();
    auto& batches = cluster.log().open_producer("job", 0)->batches;
    batches.erase(batches.begin(), std::prev(batches.end()));
    cluster.disconnect(1, FakeMember::Reachability::up);
    ASSERT_TRUE(writer->wait_for(3));
    EXPECT_EQ(writer->results[1].outcome, Outcome::unknown);
    EXPECT_EQ(writer->results[2].outcome, Outcome::unknown);
}

// The session queries its in-doubt batches one at a time, which here takes longer than the timeout. An older batch
// that cannot be in a log must not wait for that, or no outcome could be reported in the meantime.
TEST_F(NamedProducer, FencedSessionReportsOutcomesWhileItQueriesLaterBatches) {
    start_named("job");
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.latency = milliseconds(250);
    cluster.log().open_producer("job", 0);
    cluster.member(1).scripted_codes.assign(31, AppendCode::unknown);
    cluster.member(1).scripted_codes.front() = AppendCode::refused;
    writer->submit_many(2, 32);
    ASSERT_TRUE(writer->wait_for(2, seconds(5)));
    ASSERT_TRUE(writer->wait_for(32));
    EXPECT_EQ(cluster.member(1).queries, 30u);
    EXPECT_EQ(writer->count(Outcome::refused), 31u);
}

// A session that is both in doubt and fenced must not take the producer back by reopening it.
TEST_F(NamedProducer, FencedInDoubtSessionDoesNotReclaimProducer) {
    start_named("job");
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.log().open_producer("job", 0);
    cluster.member(1).scripted_codes = {AppendCode::out_of_order};
    writer->submit_many(2, 3);
    ASSERT_TRUE(writer->wait_for(3));
    EXPECT_EQ(writer->count(Outcome::refused), 2u);
    EXPECT_EQ(only_producer().epoch, 2u);
}

// An open that was lost long ago must not explain a later epoch change, which another session caused.
TEST_F(NamedProducer, OldLostOpenDoesNotHideTakeover) {
    start_named("job");
    writer->submit("r1");
    cluster.run_until([&] { return cluster.member(1).hellos == 1; });
    cluster.run_for(microseconds(150));
    cluster.disconnect(1, FakeMember::Reachability::up);  // while the open is in flight
    ASSERT_TRUE(writer->wait_for(1));
    EXPECT_EQ(only_producer().epoch, 1u);
    cluster.run_for(seconds(20));
    cluster.log().open_producer("job", 0);
    writer->submit("r2");
    ASSERT_TRUE(writer->wait_for(2));
    EXPECT_EQ(writer->count(Outcome::refused), 1u);
    EXPECT_EQ(only_producer().epoch, 2u);
}

// A recent lost open can explain another session's epoch, but not its batches. Continuing after those batches would
// append the input twice. The session learns of the epoch from an append, or from an attempt to reopen the producer.
TEST_F(NamedProducer, RecentLostOpenDoesNotHideBatchesOfAnotherSession) {
    for (const bool is_reopening : {false, true}) {
        const std::string name = is_reopening ? "reopening" : "appending";
        const size_t earlier_count = cluster.log().records().size();
        start_named(name);
        cluster.member(1).next_open_unknown = true;
        writer->submit("r1");
        ASSERT_TRUE(writer->wait_for(1));

        auto first = std::move(writer);
        start_named(name);
        writer->submit_many(2, 3);
        ASSERT_TRUE(writer->wait_for(2));

        if (is_reopening) cluster.member(1).scripted_codes = {AppendCode::out_of_order};
        first->submit("r2");
        ASSERT_TRUE(first->wait_for(2));
        first->submit("r3");
        ASSERT_TRUE(first->wait_for(3));
        EXPECT_EQ(first->results[2].outcome, Outcome::refused);
        EXPECT_EQ(cluster.log().records().size(), earlier_count + 3);
    }
}

// The batch under the number of an unknown one may be the session's own, so only its checksum can reveal a takeover.
TEST_F(NamedProducer, LostOpenDoesNotHideBatchThatReplacedAnUnknownOne) {
    for (const bool is_taken_over : {false, true}) {
        const std::string name = is_taken_over ? "shared" : "alone";
        start_named(name);
        writer->submit("r1");
        ASSERT_TRUE(writer->wait_for(1));

        // The batch is committed only if the session stays alone.
        const auto fault = is_taken_over ? &FakeMember::mute : &FakeMember::holds_responses;
        cluster.member(1).*fault = true;
        writer->submit("r2");
        ASSERT_TRUE(writer->wait_for(2));
        ASSERT_EQ(writer->results[1].outcome, Outcome::unknown);
        cluster.member(1).*fault = false;

        auto first = std::move(writer);
        if (is_taken_over) {
            start_named(name);
            writer->submit("r2 and r3");
            ASSERT_TRUE(writer->wait_for(1));
        }

        cluster.member(1).next_open_unknown = true;
        first->submit("r3");
        ASSERT_TRUE(first->wait_for(3));
        EXPECT_EQ(first->results[2].outcome, is_taken_over ? Outcome::refused : Outcome::committed);
    }
}

// The other session divides the same input differently, and only its last batch equals the pending one.
TEST_F(NamedProducer, LostOpenDoesNotHideBatchThatReplacedAPendingOne) {
    start_named("job");
    cluster.member(1).next_open_unknown = true;
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).mute = true;
    writer->submit_many(2, 4);  // never arrive
    cluster.run_for(milliseconds(5));
    cluster.member(1).mute = false;

    auto first = std::move(writer);
    start_named("job");
    writer->submit("r2 and more");
    writer->submit("r3");
    ASSERT_TRUE(writer->wait_for(2));

    cluster.disconnect(1, FakeMember::Reachability::up);
    ASSERT_TRUE(first->wait_for(4));
    EXPECT_EQ(first->results[1].refusal, Refusal::fenced);
    EXPECT_EQ(first->results[3].refusal, Refusal::fenced);
    EXPECT_EQ(cluster.log().records(), (std::vector<std::string>{"r1", "r2 and more", "r3"}));
}

// Verifying the batches one at a time takes longer than the timeout here.
TEST_F(NamedProducer, LoneSessionContinuesAfterVerifyingManyBatches) {
    start_named("job");
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).holds_responses = true;
    writer->submit_many(2, 32);
    ASSERT_TRUE(writer->wait_for(32));
    ASSERT_EQ(writer->count(Outcome::unknown), 31u);

    cluster.member(1).holds_responses = false;
    cluster.member(1).next_open_unknown = true;
    cluster.latency = milliseconds(250);
    writer->submit("r33");
    ASSERT_TRUE(writer->wait_for(33, seconds(60)));
    EXPECT_EQ(cluster.member(1).queries, 31u);
    EXPECT_EQ(cluster.log().records(), record_range(1, 33));
}

// A successful open ends the doubt about earlier epochs, so a later reopen needs no checksums.
TEST_F(NamedProducer, OldLostReopenDoesNotRequireVerification) {
    start_named("job");
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).scripted_codes = {AppendCode::out_of_order};
    cluster.member(1).next_open_unknown = true;
    writer->submit("r2");
    ASSERT_TRUE(writer->wait_for(2));

    cluster.member(1).holds_responses = true;
    writer->submit("r3");
    ASSERT_TRUE(writer->wait_for(3));
    cluster.member(1).holds_responses = false;
    only_producer().batches.clear();
    writer->submit("r4");
    ASSERT_TRUE(writer->wait_for(4));
    EXPECT_EQ(cluster.log().records(), record_range(1, 4));
}

// The response to the lost open arrives after the append has timed out, so the session has no reason to try again.
TEST_F(NamedProducer, LostReopenIsNotATakeoverAfterAPause) {
    start_named("job");
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).scripted_codes = {AppendCode::out_of_order};
    cluster.member(1).drops_responses = true;
    writer->submit("r2");
    ASSERT_TRUE(writer->wait_for(2));
    ASSERT_EQ(writer->results[1].outcome, Outcome::refused);

    cluster.member(1).drops_responses = false;
    cluster.run_for(seconds(60));
    writer->submit("r2");
    ASSERT_TRUE(writer->wait_for(3));
    EXPECT_EQ(cluster.log().records(), record_range(1, 2));
}

// The session has assigned the number, but knows that its batch is in no log.
TEST_F(NamedProducer, LostOpenDoesNotHideBatchThatReplacedARefusedOne) {
    start_named("job");
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).scripted_codes.assign(1000, AppendCode::disk_full);
    writer->submit("r2");
    ASSERT_TRUE(writer->wait_for(2));
    ASSERT_EQ(writer->results[1].outcome, Outcome::refused);

    auto first = std::move(writer);
    cluster.member(1).scripted_codes.clear();
    start_named("job");
    writer->submit("r2");
    ASSERT_TRUE(writer->wait_for(1));

    cluster.member(1).scripted_codes = {AppendCode::out_of_order};
    cluster.member(1).next_open_unknown = true;
    first->submit("r2");
    ASSERT_TRUE(first->wait_for(3));
    EXPECT_EQ(cluster.log().records(), record_range(1, 2));
}

// A reopen whose response was just lost is not a takeover, regardless of how long the producer has been open.
TEST_F(NamedProducer, LostReopenResponseIsNotATakeover) {
    start_named("job");
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.run_for(seconds(60));
    cluster.member(1).scripted_codes = {AppendCode::out_of_order};
    cluster.member(1).drops_responses = true;
    writer->submit("r2");
    ASSERT_TRUE(cluster.run_until([&] { return cluster.member(1).opens == 2; }));
    cluster.set_leader(2);
    cluster.disconnect(1);
    ASSERT_TRUE(writer->wait_for(2));
    EXPECT_EQ(writer->count(Outcome::committed), 2u);
}

TEST_F(NamedProducer, ResumesAfterLastSequence) {
    start_named("job");
    writer->submit_many(1, 3);
    ASSERT_TRUE(writer->wait_for(3));
    start_named("job");
    writer->session.require_producer();
    ASSERT_TRUE(cluster.run_until([&] { return writer->session.appender().producer().is_open(); }));
    EXPECT_EQ(writer->session.appender().producer().info().records, 3u);
    writer->submit("r4");
    ASSERT_TRUE(writer->wait_for(1));
    EXPECT_EQ(writer->results[0].sequence, 4u);
    EXPECT_EQ(only_producer().epoch, 2u);
}

// Another process has opened the name, and the cluster has forgotten the checksum, so the batch may belong to either
// process. This holds whether or not the session mistakes that open for one of its own.
TEST_F(NamedProducer, ForgottenBatchAfterATakeoverIsUnknown) {
    for (const bool has_lost_open : {false, true}) {
        start_named("job");
        cluster.member(1).next_open_unknown = has_lost_open;
        writer->submit("r1");
        ASSERT_TRUE(writer->wait_for(1));
        cluster.member(1).responses_left = 0;
        writer->submit("r2");
        cluster.run_for(milliseconds(5));
        cluster.log().open_producer("job", 0)->batches.clear();
        cluster.member(1).responses_left = UINT32_MAX;
        cluster.disconnect(1, FakeMember::Reachability::up);
        ASSERT_TRUE(writer->wait_for(2));
        EXPECT_EQ(writer->results[1].outcome, Outcome::unknown);
        EXPECT_EQ(writer->session.appender().producer().state(), Producer::State::fenced);
    }
}

}  // namespace
}  // namespace raftd::client
