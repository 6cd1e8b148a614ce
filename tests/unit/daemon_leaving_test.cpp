// A graceful stop in whole simulated clusters: the leader hands over first, and clients that append notice
// nothing.
#include <gtest/gtest.h>

#include "tests/support/sim_fixture.h"
#include "tests/support/watched_stage.h"

namespace raftd::sim {
namespace {

struct ShutdownTest : SimFixture, testing::Test {
    ShutdownTest() : SimFixture(21) {}

    void SetUp() override {
        start_all();
        ClientLoad load;
        load.appends_per_second = 500;
        load.reads_per_second = 0;
        load.timeout = seconds(50);
        start_writer(load);
        until([&] { return writer->acked() > 100; });
    }
};

TEST_F(ShutdownTest, AStoppedLeaderHandsOverAndNoAppendFails) {
    for (int round = 0; round < 10; ++round) {
        uint32_t old = leader();
        ASSERT_NE(old, 0u);
        Instant asked = kernel.now();
        cluster.stop(old);
        until([&] { return !cluster.up(old); });
        // A heartbeat of listening, the transfer, a heartbeat of silence; an election would take T or more.
        EXPECT_LT((kernel.now() - asked).ns, cluster.election_timeout().ns);
        EXPECT_NE(leader(), 0u) << "nobody leads when the old leader has gone";
        uint64_t before = writer->acked();
        until([&] { return writer->acked() > before + 50; });
        cluster.start(old);
        until([&] { return cluster.up(old) && cluster.node(old)->core().leader() != NodeId{}; });
    }
    EXPECT_EQ(reached[Reach::append_unknown], 0u);
}

TEST_F(ShutdownTest, AllStoppedAtOnceHandNothingOver) {
    Term term = cluster.node(leader())->core().term();
    writer->set_appending(false);
    until([&] { return writer->outstanding() == 0; });
    Instant asked = kernel.now();
    for (uint32_t i = 1; i <= cluster.count(); ++i) cluster.stop(i);
    until([&] {
        for (uint32_t i = 1; i <= cluster.count(); ++i) {
            if (!cluster.up(i)) continue;
            EXPECT_EQ(raw(cluster.node(i)->core().term()), raw(term));
        }
        return !cluster.up(1) && !cluster.up(2) && !cluster.up(3);
    });
    EXPECT_LT((kernel.now() - asked).ns, seconds(1).ns) << "nobody is there to wait for";
}

// Leadership was on its way to a member that has just died: that says nothing against the others.
TEST(Leaving, AHandOverUnderWayToADeadMemberIsntTheLast) {
    Stage stage;
    stage.start();
    ASSERT_TRUE(stage.lead());
    pb::Request request;
    request.mutable_transfer_leader()->set_to(2);
    stage.peer(2).mute = true;
    stage.ask(request);
    stage.run_for(milliseconds(100));
    ASSERT_EQ(stage.node().core().view().transfer_to, NodeId{2});
    stage.stop();
    const auto asked = [&](uint64_t id) {
        const auto& got = stage.peer(id).got;
        return std::find(got.begin(), got.end(), proto::FrameType::timeout_now) != got.end();
    };
    EXPECT_TRUE(stage.until([&] { return asked(3) || stage.node().stopped(); }));
    EXPECT_TRUE(asked(3));
}

/// n1 leads. The others, which the test plays, never take over by themselves.
struct LeavingLeader : testing::Test {
    WatchedStage stage;

    void lead() {
        stage.start();
        ASSERT_TRUE(stage.lead());
        stage.run_for(milliseconds(200));
    }
    bool told_to_lead(uint64_t id) {
        return WatchedStage::got(stage.peer(id), proto::FrameType::timeout_now);
    }
    bool stops_within(Duration time) {
        stage.run_for(time);
        return stage.node().stopped();
    }
    void transfer_to(uint64_t id) {
        pb::Request request;
        request.mutable_transfer_leader()->set_to(id);
        stage.ask(request);
        ASSERT_TRUE(stage.until([&] { return stage.node().core().view().transfer_to == NodeId{id}; }));
    }
    /// Asks it to stop, and n2 takes over.
    void hand_over() {
        stage.stop();
        ASSERT_TRUE(stage.until([&] { return told_to_lead(2); }));
        stage.send_append_as(stage.peer(2), {stage.node().core().term() + 1, {}, Index{}, Index{}, 1}, 0, {});
        ASSERT_FALSE(stage.leads());
    }
    void fill_the_disk() { stage.storage.set_room(stage.options.settings.log.disk_free_min / 2); }
    /// n1 is the only voter. n2 is a learner, and n3 was removed but is still being told so.
    void be_the_only_voter() {
        ASSERT_TRUE(stage.asked(stage.members_wanted({1}, {2, 3})).has_member_list());
        stage.run_for(milliseconds(200));
        stage.peer(3).acks_upto = stage.peer(3).match;
        ASSERT_TRUE(stage.asked(stage.members_wanted({1}, {2})).has_member_list());
        ASSERT_EQ(stage.node().core().view().followers.size(), 2u);
    }
};

// The end of an earlier transfer was taken for that of the one under way, and the leader left without a
// successor.
TEST_F(LeavingLeader, AnEarlierTransferSaysNothingAboutTheOneUnderWay) {
    lead();
    transfer_to(2);
    ASSERT_TRUE(stage.until([&] { return stage.node().core().view().transfer_to == NodeId{}; }));
    transfer_to(3);
    stage.stop();
    EXPECT_FALSE(stops_within(milliseconds(500)));
}

TEST_F(LeavingLeader, ItDoesNotWaitForASuccessorWhoseLinkHasEnded) {
    lead();
    stage.stop();
    ASSERT_TRUE(stage.until([&] { return told_to_lead(2); }));
    stage.hang_up(stage.peer(2));
    EXPECT_TRUE(stops_within(milliseconds(200)));
}

// It has handed nothing over, so it doesn't wait for its clients to fall silent.
TEST_F(LeavingLeader, DeposedBeforeItHasAskedAnybodyItStopsAtOnce) {
    lead();
    stage.stop();
    stage.send_append_as(stage.peer(2), {stage.node().core().term() + 1, {}, Index{}, Index{}, 1}, 0, {});
    EXPECT_TRUE(stops_within(milliseconds(50)));
    EXPECT_FALSE(told_to_lead(2) || told_to_lead(3));
}

// One election timeout is for all of them together.
TEST_F(LeavingLeader, ItDoesNotWaitForOneSuccessorAfterTheOther) {
    lead();
    transfer_to(2);
    stage.run_for(milliseconds(500));
    stage.stop();
    EXPECT_TRUE(stops_within(milliseconds(1200)));
    EXPECT_TRUE(told_to_lead(3));
}

// The core hands over by itself here. When it turned to another member, the leader left before it had told
// that one.
TEST_F(LeavingLeader, ItFollowsAHandOverForAFullDiskThatTurnsToAnother) {
    lead();
    fill_the_disk();
    ASSERT_TRUE(stage.until([&] { return told_to_lead(2); }));
    stage.peer(2).mute = true;
    stage.run_for(milliseconds(500));
    stage.stop();
    EXPECT_TRUE(stops_within(milliseconds(1200)));
    EXPECT_TRUE(told_to_lead(3));
}

// With a successor in sight it would first listen for a heartbeat.
TEST_F(LeavingLeader, OnlyAVoterIsASuccessor) {
    lead();
    be_the_only_voter();
    stage.stop();
    EXPECT_TRUE(stops_within(milliseconds(50)));
}

// Else nobody would lead, and nobody could free space.
TEST_F(LeavingLeader, WithAFullDiskItMakesWayOnlyForAVoter) {
    lead();
    be_the_only_voter();
    fill_the_disk();
    const Term term = stage.node().core().term();
    stage.run_for(seconds(3));
    EXPECT_TRUE(stage.leads());
    EXPECT_EQ(stage.node().core().term(), term);
    EXPECT_NE(stage.appended(Draft::of({"a"})).code, proto::AppendCode::committed);
}

TEST_F(LeavingLeader, NeitherASilentMemberNorOneThatLostEntriesIsASuccessor) {
    stage.peer(3).mute = true;
    lead();
    stage.peer(2).instead = [&](Stage::Peer& peer, const Stage::Sent&, const daemon::PeerMessage& message) {
        const auto& append = std::get<raft::msg::Append>(message.message);
        stage.send_as(peer,
                      raft::msg::AppendNo{append.term, {}, Index{}, append.round, raft::msg::Why::conflict});
        return true;
    };
    ASSERT_TRUE(stage.until([&] { return stage.node().core().view().followers[0].regressed; }));
    stage.stop();
    EXPECT_TRUE(stops_within(milliseconds(50)));
}

TEST_F(LeavingLeader, AClientThatNeverFallsSilentDoesNotHoldTheStopUp) {
    lead();
    hand_over();
    for (int i = 0; i < 140 && !stage.node().stopped(); ++i) {
        stage.append(Draft::of({"a"}));
        stage.run_for(milliseconds(50));
    }
    EXPECT_TRUE(stage.node().stopped());
}

// It took turn after turn without a pause, until the disk answered or its time was over.
TEST_F(LeavingLeader, ItSleepsWhileItWaitsForItsDisk) {
    lead();
    stage.append_records(1);
    stage.disk.hung_until = stage.kernel.now() + seconds(60);
    hand_over();
    for (int i = 0; i < 2000 && !stage.node().stopped(); ++i) stage.kernel.step();
    EXPECT_TRUE(stage.node().stopped());
}

TEST_F(LeavingLeader, AskedTwiceItStopsAtOnce) {
    lead();
    stage.stop();
    ASSERT_FALSE(stage.node().stopped());
    stage.stop();
    EXPECT_TRUE(stage.node().stopped());
    stage.run_for(milliseconds(300));
    EXPECT_FALSE(told_to_lead(2));
}

// Its successor dies in the middle of the transfer: the stop ends all the same, and another is elected.
TEST_F(ShutdownTest, ADeadSuccessorDoesNotHoldTheStopUp) {
    uint32_t old = leader();
    for (uint32_t i = 1; i <= cluster.count(); ++i)
        if (i != old) cluster.pause(i, true);
    Instant asked = kernel.now();
    cluster.stop(old);
    until([&] { return !cluster.up(old); });
    EXPECT_LT((kernel.now() - asked).ns, seconds(8).ns);
    for (uint32_t i = 1; i <= cluster.count(); ++i)
        if (i != old) cluster.pause(i, false);
    uint64_t before = writer->acked();
    until([&] { return writer->acked() > before; });
}

}  // namespace
}  // namespace raftd::sim
