// Tests named producers. A session that reopens a producer resumes after the last batch and fences the
// previous holder. A session must distinguish its own opens from those of other sessions.
#include <fstream>
#include <sstream>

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

// Equal bytes under the same number do not make the other session's batches this session's own. Without the end of
// its epoch, the session cannot tell.
TEST_F(NamedProducer, FencedSessionIsNotToldCommittedForEqualBatches) {
    for (const bool keeps_epochs : {true, false}) {
        cluster.log() = {};
        cluster.log().keeps_epochs = keeps_epochs;
        commit_three_and_lose_two_responses();
        cluster.member(1).mute = true;
        writer->submit_many(4, 6);  // never arrive
        cluster.run_for(milliseconds(5));
        cluster.member(1).mute = false;

        auto first = std::move(writer);
        start_named("job");
        writer->submit_many(4, 5);
        ASSERT_TRUE(writer->wait_for(2));
        only_producer().batches.erase(2);  // The outcome does not depend on the stored result.

        cluster.disconnect(1, FakeMember::Reachability::up);
        ASSERT_TRUE(first->wait_for(6));
        EXPECT_EQ(first->count(Outcome::committed), keeps_epochs ? 3u : 1u);
        EXPECT_EQ(first->count(Outcome::unknown), keeps_epochs ? 0u : 4u);
        EXPECT_EQ(first->results[5].refusal, Refusal::fenced);
        EXPECT_EQ(cluster.log().records(), record_range(1, 5));
    }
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

// A lost reopening raises the epoch just as a takeover does, and only the holder tells them apart.
TEST_F(NamedProducer, ContinuesAfterALostReopeningOnlyAsTheHolder) {
    for (const auto [keeps_epochs, is_taken_over] : {std::array{true, false}, {true, true}, {false, false}}) {
        cluster.log() = {};
        cluster.log().keeps_epochs = keeps_epochs;
        start_named("job");
        writer->submit("r1");
        ASSERT_TRUE(writer->wait_for(1));

        if (is_taken_over) cluster.log().open_producer("job", 0);
        cluster.member(1).scripted_codes = {AppendCode::out_of_order};
        cluster.member(1).next_open_unknown = true;
        writer->submit("r2");
        ASSERT_TRUE(writer->wait_for(2));
        EXPECT_EQ(writer->results[1].outcome, keeps_epochs && !is_taken_over ? Outcome::committed : Outcome::refused);
        EXPECT_EQ(only_producer().epoch, 2u);
    }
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

// An interrupted raftctl prints the epoch of such a batch, which would resolve as aborted although it is in the log.
TEST_F(NamedProducer, CanceledBatchIsNotSentInTheNextEpoch) {
    SessionOptions options;
    options.producer = "job";
    options.stop_on_failure = true;
    start(options);
    cluster.member(1).scripted_codes = {AppendCode::unknown, AppendCode::out_of_order};
    writer->submit("r1");
    ASSERT_TRUE(cluster.run_until([&] { return cluster.member(1).opens == 2; }));

    writer->session.cancel_appends();
    ASSERT_TRUE(writer->wait_for(1));
    EXPECT_EQ(writer->results[0].outcome, Outcome::unknown);
    EXPECT_EQ(writer->results[0].epoch, 1u);
    cluster.run_for(seconds(1));
    EXPECT_TRUE(cluster.log().records().empty());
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

// The clients in other languages are tested with the same table.
TEST(ClientResolveSequence, FollowsTheSharedTable) {
    std::ifstream table(RAFTD_SOURCE_DIR "/tests/support/producer_outcomes.txt");
    int cases = 0;
    for (std::string line; std::getline(table, line);) {
        if (line.empty() || line.starts_with('#')) continue;
        uint32_t batch_epoch = 0;
        uint64_t sequence = 0;
        std::string epoch, last_sequence, epoch_end, outcome;
        std::istringstream(line) >> batch_epoch >> sequence >> epoch >> last_sequence >> epoch_end >> outcome;

        LeaderResponse response;
        if (epoch != "-")
            response.producer = {7, static_cast<uint32_t>(std::stoul(epoch)), std::stoull(last_sequence), 0, "job"};
        if (epoch_end != "-") response.epoch_end = std::stoull(epoch_end);
        EXPECT_EQ(status_name(resolve_sequence(response, sequence, batch_epoch).status), outcome) << line;
        ++cases;
    }
    EXPECT_GT(cases, 10);
}

}  // namespace
}  // namespace raftd::client
