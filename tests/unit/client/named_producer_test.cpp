// Producers with a name: who opens it again goes on after the last batch, and fences who held it before.
// Nobody takes another session's opening for their own, or their own for another's.
#include "tests/unit/client/writer.h"

namespace raftd::client {
namespace {

using proto::AppendCode;
using raftd::fakes::FakeMember;
using NamedProducer = raftd::fakes::ProducerTest;

// H8 c: a second process with the same name. Of the first one's batches in doubt some landed; none is taken
// for the other's, and nothing of it lands any more.
TEST_F(NamedProducer, AFencedSessionLearnsTheTruth) {
    start_named("job");
    writer->submit("r1");
    ASSERT_TRUE(writer->wait_for(1));
    cluster.member(1).holds_responses = true;
    writer->submit_many(2, 3);  // land, and the answers are lost
    cluster.run_for(milliseconds(5));
    cluster.member(1).held.clear();
    cluster.member(1).holds_responses = false;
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

// In doubt and fenced at once: opening again must not take the producer back from its new holder.
TEST_F(NamedProducer, ASessionInDoubtDoesNotStealItsProducerBack) {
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

// An opening of its own that was lost long ago isn't an excuse for ever: this one is somebody else's.
TEST_F(NamedProducer, ALostOpeningDoesNotHideATakeover) {
    start_named("job");
    writer->submit("r1");
    cluster.run_until([&] { return cluster.member(1).hellos == 1; });
    cluster.run_for(microseconds(150));
    cluster.disconnect(1, FakeMember::Reachability::up);  // with the opening on its way
    ASSERT_TRUE(writer->wait_for(1));
    EXPECT_EQ(only_producer().epoch, 1u);
    cluster.run_for(seconds(20));
    cluster.log().open_producer("job", 0);
    writer->submit("r2");
    ASSERT_TRUE(writer->wait_for(2));
    EXPECT_EQ(writer->count(Outcome::refused), 1u);
    EXPECT_EQ(only_producer().epoch, 2u);
}

// Its own opening, whose answer was lost just now, isn't a takeover, however long it has been open.
TEST_F(NamedProducer, ItsOwnLostReopeningIsNoTakeover) {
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

TEST_F(NamedProducer, ANamedOneGoesOnWhereItWas) {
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

}  // namespace
}  // namespace raftd::client
