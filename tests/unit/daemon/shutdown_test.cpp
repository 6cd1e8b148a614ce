// Tests graceful shutdown. The leader transfers leadership first, so that no append fails.
#include <gtest/gtest.h>

#include "tests/support/sim_fixture.h"
#include "tests/unit/daemon/observed_harness.h"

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
        run_until([&] { return writer->acked() > 100; });
    }
};

TEST_F(ShutdownTest, LeaderTransfersLeadershipWithoutFailedAppends) {
    for (int round = 0; round < 10; ++round) {
        uint32_t old_leader = leader();
        ASSERT_NE(old_leader, 0u);
        Instant stop_time = kernel.now();
        cluster.stop(old_leader);
        run_until([&] { return !cluster.is_up(old_leader); });
        // Shutdown takes the transfer plus one heartbeat interval before and after. An election would take at
        // least an election timeout.
        EXPECT_LT((kernel.now() - stop_time).ns, cluster.election_timeout().ns);
        EXPECT_NE(leader(), 0u) << "no leader after the old leader exited";
        uint64_t before = writer->acked();
        run_until([&] { return writer->acked() > before + 50; });
        cluster.start(old_leader);
        run_until([&] { return cluster.is_up(old_leader) && cluster.node(old_leader)->core().leader() != NodeId{}; });
    }
    EXPECT_EQ(coverage[CoveragePoint::append_unknown], 0u);
}

TEST_F(ShutdownTest, StoppingAllMembersSkipsTransfer) {
    Term term = cluster.node(leader())->core().term();
    writer->set_appending(false);
    run_until([&] { return writer->outstanding() == 0; });
    Instant stop_time = kernel.now();
    for (uint32_t i = 1; i <= cluster.count(); ++i) cluster.stop(i);
    run_until([&] {
        for (uint32_t i = 1; i <= cluster.count(); ++i) {
            if (!cluster.is_up(i)) continue;
            EXPECT_EQ(raw(cluster.node(i)->core().term()), raw(term));
        }
        return !cluster.is_up(1) && !cluster.is_up(2) && !cluster.is_up(3);
    });
    EXPECT_LT((kernel.now() - stop_time).ns, seconds(1).ns) << "there is no successor to wait for";
}

// The target of the transfer in progress has just died, but another member can still take over.
TEST(ShutdownTransfer, TriesAnotherMemberWhenTargetIsDead) {
    NodeHarness harness;
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    pb::Request request;
    request.mutable_transfer_leader()->set_to(2);
    harness.peer(2).mute = true;
    harness.send_request(request);
    harness.run_for(milliseconds(100));
    ASSERT_EQ(harness.node().core().status().transfer_to, NodeId{2});
    harness.stop();
    const auto received_timeout_now = [&](uint64_t id) {
        const auto& received = harness.peer(id).received;
        return std::find(received.begin(), received.end(), proto::FrameType::timeout_now) != received.end();
    };
    EXPECT_TRUE(harness.run_until([&] { return received_timeout_now(3) || harness.node().is_stopped(); }));
    EXPECT_TRUE(received_timeout_now(3));
}

/// n1 is the leader. The fake peers never start an election.
struct LeaderShutdownTest : testing::Test {
    ObservedHarness harness;

    void lead() {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        harness.run_for(milliseconds(200));
    }
    bool received_timeout_now(uint64_t id) {
        return ObservedHarness::has_received(harness.peer(id), proto::FrameType::timeout_now);
    }
    bool stops_within(Duration time) {
        harness.run_for(time);
        return harness.node().is_stopped();
    }
    void transfer_to(uint64_t id) {
        pb::Request request;
        request.mutable_transfer_leader()->set_to(id);
        harness.send_request(request);
        ASSERT_TRUE(harness.run_until([&] { return harness.node().core().status().transfer_to == NodeId{id}; }));
    }
    /// Requests a shutdown of n1 and lets n2 take over.
    void stop_and_transfer() {
        harness.stop();
        ASSERT_TRUE(harness.run_until([&] { return received_timeout_now(2); }));
        harness.send_append_as(harness.peer(2), {harness.node().core().term() + 1, {}, Index{}, Index{}, 1}, 0, {});
        ASSERT_FALSE(harness.is_leader());
    }
    void fill_disk() { harness.storage.set_free_bytes(harness.options.settings.log.disk_free_min / 2); }
    /// Makes n1 the only voter. n2 becomes a learner, and n3 is removed but has not acknowledged its removal.
    void become_only_voter() {
        ASSERT_TRUE(harness.rpc(harness.change_members_request({1}, {2, 3})).has_member_list());
        harness.run_for(milliseconds(200));
        harness.peer(3).acks_upto = harness.peer(3).match;
        ASSERT_TRUE(harness.rpc(harness.change_members_request({1}, {2})).has_member_list());
        ASSERT_EQ(harness.node().core().status().followers.size(), 2u);
    }
};

// Regression test: the end of an earlier transfer was mistaken for the end of the current transfer, and the
// leader exited without a successor.
TEST_F(LeaderShutdownTest, EarlierTransferDoesNotEndCurrentTransfer) {
    lead();
    transfer_to(2);
    ASSERT_TRUE(harness.run_until([&] { return harness.node().core().status().transfer_to == NodeId{}; }));
    transfer_to(3);
    harness.stop();
    EXPECT_FALSE(stops_within(milliseconds(500)));
}

TEST_F(LeaderShutdownTest, DoesNotWaitForDisconnectedSuccessor) {
    lead();
    harness.stop();
    ASSERT_TRUE(harness.run_until([&] { return received_timeout_now(2); }));
    harness.disconnect(harness.peer(2));
    EXPECT_TRUE(stops_within(milliseconds(200)));
}

// n1 has not transferred leadership, so it does not wait for its clients to become idle.
TEST_F(LeaderShutdownTest, StopsImmediatelyIfDeposedBeforeTransfer) {
    lead();
    harness.stop();
    harness.send_append_as(harness.peer(2), {harness.node().core().term() + 1, {}, Index{}, Index{}, 1}, 0, {});
    EXPECT_TRUE(stops_within(milliseconds(50)));
    EXPECT_FALSE(received_timeout_now(2) || received_timeout_now(3));
}

// All transfer attempts share one election timeout.
TEST_F(LeaderShutdownTest, TransferAttemptsShareOneTimeout) {
    lead();
    transfer_to(2);
    harness.run_for(milliseconds(500));
    harness.stop();
    EXPECT_TRUE(stops_within(milliseconds(1200)));
    EXPECT_TRUE(received_timeout_now(3));
}

// Regression test: with a full disk, the core starts the transfer itself. When the core switched to another
// target, the leader exited before sending TimeoutNow to that target.
TEST_F(LeaderShutdownTest, FollowsFullDiskTransferToNewTarget) {
    lead();
    fill_disk();
    ASSERT_TRUE(harness.run_until([&] { return received_timeout_now(2); }));
    harness.peer(2).mute = true;
    harness.run_for(milliseconds(500));
    harness.stop();
    EXPECT_TRUE(stops_within(milliseconds(1200)));
    EXPECT_TRUE(received_timeout_now(3));
}

// If there were a possible successor, n1 would first wait for one heartbeat interval.
TEST_F(LeaderShutdownTest, OnlyVotersAreSuccessors) {
    lead();
    become_only_voter();
    harness.stop();
    EXPECT_TRUE(stops_within(milliseconds(50)));
}

// Otherwise the cluster would have no leader, and no client could free space.
TEST_F(LeaderShutdownTest, FullDiskTransfersOnlyToVoter) {
    lead();
    become_only_voter();
    fill_disk();
    const Term term = harness.node().core().term();
    harness.run_for(seconds(3));
    EXPECT_TRUE(harness.is_leader());
    EXPECT_EQ(harness.node().core().term(), term);
    EXPECT_NE(harness.append_and_wait(AppendDraft::of({"a"})).code, proto::AppendCode::committed);
}

TEST_F(LeaderShutdownTest, SilentOrRegressedMemberIsNotSuccessor) {
    harness.peer(3).mute = true;
    lead();
    harness.peer(2).intercept = [&](NodeHarness::FakePeer& peer, const NodeHarness::SentFrame&,
                                    const daemon::PeerMessage& message) {
        const auto& append = std::get<raft::msg::AppendEntries>(message.message);
        harness.send_as(
            peer, raft::msg::AppendReject{append.term, {}, Index{}, append.round, raft::msg::RejectReason::conflict});
        return true;
    };
    ASSERT_TRUE(harness.run_until([&] { return harness.node().core().status().followers[0].regressed; }));
    harness.stop();
    EXPECT_TRUE(stops_within(milliseconds(50)));
}

TEST_F(LeaderShutdownTest, BusyClientDoesNotBlockShutdown) {
    lead();
    stop_and_transfer();
    for (int i = 0; i < 140 && !harness.node().is_stopped(); ++i) {
        harness.send_append(AppendDraft::of({"a"}));
        harness.run_for(milliseconds(50));
    }
    EXPECT_TRUE(harness.node().is_stopped());
}

// Regression test: n1 used to busy-loop until the disk responded or the shutdown timed out.
TEST_F(LeaderShutdownTest, DoesNotBusyLoopWhileDiskHangs) {
    lead();
    harness.append_records(1);
    harness.disk.hung_until = harness.kernel.now() + seconds(60);
    stop_and_transfer();
    for (int i = 0; i < 2000 && !harness.node().is_stopped(); ++i) harness.kernel.step();
    EXPECT_TRUE(harness.node().is_stopped());
}

TEST_F(LeaderShutdownTest, SecondStopRequestStopsImmediately) {
    lead();
    harness.stop();
    ASSERT_FALSE(harness.node().is_stopped());
    harness.stop();
    EXPECT_TRUE(harness.node().is_stopped());
    harness.run_for(milliseconds(300));
    EXPECT_FALSE(received_timeout_now(2));
}

// The successor hangs during the transfer. The shutdown must still finish, and a new leader must be elected.
TEST_F(ShutdownTest, DeadSuccessorDoesNotBlockShutdown) {
    uint32_t old_leader = leader();
    for (uint32_t i = 1; i <= cluster.count(); ++i)
        if (i != old_leader) cluster.set_paused(i, true);
    Instant stop_time = kernel.now();
    cluster.stop(old_leader);
    run_until([&] { return !cluster.is_up(old_leader); });
    EXPECT_LT((kernel.now() - stop_time).ns, seconds(8).ns);
    for (uint32_t i = 1; i <= cluster.count(); ++i)
        if (i != old_leader) cluster.set_paused(i, false);
    uint64_t before = writer->acked();
    run_until([&] { return writer->acked() > before; });
}

}  // namespace
}  // namespace raftd::sim
