// Tests how a leader handles rare or unusually timed events.
#include <gtest/gtest.h>

#include "raft/text.h"
#include "tests/unit/raft/single_core.h"

namespace raftd::raft::test {
namespace {

// Otherwise entries would accumulate in memory, and a membership change would rely on a replica that cannot
// write.
TEST(RaftLeader, StalledDiskBlocksProposalsAndLeavesQuorum) {
    SingleCore node;
    node.become_leader();
    node.ack_from(2);
    node.propose();
    node.turn();
    node.now = node.now + milliseconds(1001);
    node.ack_from(2);
    EXPECT_FALSE(node.core.accepts_proposals());
    EXPECT_EQ(node.core.check_change(make_config({1, 2})), ChangeRefusal::would_lose_quorum);
    node.turn_and_sync();
    EXPECT_TRUE(node.core.accepts_proposals());
    EXPECT_EQ(node.core.check_change(make_config({1, 2})), std::nullopt);
}

TEST(RaftLeader, StaysWhileAFollowerAndItsOwnDiskAreSlowButAdvancing) {
    for (const bool is_advancing : {true, false}) {
        SingleCore node;
        node.become_leader();
        node.ack_from(2);
        const WriteId durable = node.written;
        node.propose();
        for (int heartbeat = 0; heartbeat < 30; ++heartbeat) {
            node.turn();
            node.receive(2, msg::AppendAck{node.core.term(), {}, 0, false, is_advancing});
            node.step(ev::Durable{durable});
            node.tick_after(milliseconds(100));
        }
        EXPECT_EQ(node.core.accepts_proposals(), is_advancing);
    }
}

TEST(RaftLeader, SendsNoMoreThanTheWindowOfEachFollower) {
    SingleCore node;
    node.become_leader();
    for (const uint64_t id : {2u, 3u}) node.ack_from(id);
    node.step(ev::SendWindow{NodeId{2}, 250});
    node.step(ev::SendWindow{NodeId{3}, 0});
    for (int entry = 0; entry < 5; ++entry) node.propose();
    node.tick_after(milliseconds(100));
    node.turn();
    EXPECT_EQ(node.sent_to<msg::AppendEntries>(2).at(0).last, Index{3});
    EXPECT_EQ(node.sent_to<msg::AppendEntries>(3).at(0).last, Index{1});
}

// A follower that received only the first entries of an atomic append could be elected with them (H31).
TEST(RaftLeader, EndsNoMessageAtAContinuedEntry) {
    SingleCore node;
    node.become_leader();
    for (const uint64_t id : {2u, 3u}) node.ack_from(id);
    node.step(ev::SendWindow{NodeId{2}, 50});
    for (const bool is_continued : {true, true, false, false}) {
        const EntryMeta entry{node.core.next_id(), 100, nullptr, is_continued};
        node.step(ev::Propose{{&entry, 1}});
    }
    node.step(ev::SendWindow{NodeId{3}, 250});
    node.turn();
    for (const uint64_t id : {2u, 3u}) EXPECT_EQ(node.sent_to<msg::AppendEntries>(id).at(0).last, Index{4});
}

// Each request for a transfer would otherwise block the appends for another election timeout.
TEST(RaftLeader, OnlyAWriteCheckWaitsForAFollowerThatAdvances) {
    for (const bool is_transfer : {true, false}) {
        SingleCore node;
        node.become_leader();
        for (const uint64_t id : {2u, 3u}) node.ack_from(id);
        node.propose();
        node.turn_and_sync();
        if (!is_transfer) node.step(ev::ProposeMembership{make_config({1, 2})});
        for (int heartbeat = 0; heartbeat < 30; ++heartbeat) {
            if (is_transfer) node.step(ev::TransferLeadership{NodeId{2}});
            EXPECT_EQ(node.core.accepts_proposals(), !is_transfer || heartbeat >= 10) << heartbeat;
            node.receive(2, msg::AppendAck{node.core.term(), {}, 0, false, true});
            node.tick_after(milliseconds(100));
            node.turn_and_sync();
        }
        EXPECT_EQ(node.core.is_checking_writes(), !is_transfer);
    }
}

// n3 responds, and lacks only a few bytes, so nothing but time shows that it must not lead or vote.
TEST(RaftLeader, LagIsTheAgeOfTheOldestMissingCommit) {
    SingleCore node({.members = make_config({1, 2}, {3})});
    node.become_leader();
    for (const uint64_t id : {2u, 3u}) node.ack_from(id);
    constexpr int64_t kCommits = 1000;  // more than the leader remembers exactly
    for (int64_t commit = 1; commit <= kCommits; ++commit) {
        node.propose();
        node.turn_and_sync();
        node.ack_from(2);
        node.tick_after(milliseconds(100));
        node.receive(3, msg::AppendAck{node.core.term(), {}, 1, false, true});
        ASSERT_EQ(node.core.status().followers[1].lag, milliseconds(100) * commit);
        ASSERT_EQ(node.core.check_change(make_config({1, 2, 3})).has_value(), commit >= 10);
    }
    for (const int64_t missing : {900, 300, 5, 0}) {
        node.receive(3, msg::AppendAck{node.core.term(), node.core.last() - static_cast<uint64_t>(missing), 1, false});
        EXPECT_GE(node.core.status().followers[1].lag, milliseconds(100) * missing);
        EXPECT_LE(node.core.status().followers[1].lag, milliseconds(107) * missing);
    }
}

// H22: covers the two points at which no configuration is uncommitted, which are before the first and before
// the second configuration entry.
TEST(RaftLeader, RejectsSecondChangeUntilFirstCompletes) {
    SingleCore node;
    node.become_leader();
    for (uint64_t id : {2u, 3u}) node.ack_from(id);
    const Configuration first = make_config({1, 2}), second = make_config({1, 3});
    EXPECT_EQ(node.core.check_change({first.current, second.current, true}), ChangeRefusal::malformed);
    node.step(ev::ProposeMembership{first});
    EXPECT_EQ(node.core.check_change(second), ChangeRefusal::in_progress);
    node.step(ev::ProposeMembership{second});
    for (int entry = 0; entry < 2; ++entry) {  // the write check, then the joint configuration
        node.turn_and_sync();
        node.ack_from(2);
    }
    ASSERT_EQ(node.core.commit(), node.core.last());
    EXPECT_EQ(node.core.check_change(second), ChangeRefusal::in_progress);
    node.turn();
    EXPECT_EQ(node.core.status().membership.members, first);
}

// Otherwise lowering the limit would forbid the changes that are needed to satisfy it.
TEST(RaftLeader, AllowsShrinkingWhileOverMemberLimit) {
    SingleCore node({.members = make_config({1, 2}, {3, 4}), .options = {.members_max = 2}});
    node.become_leader();
    node.ack_from(2);
    EXPECT_EQ(node.core.check_change(make_config({1, 2}, {3})), std::nullopt);
    EXPECT_EQ(node.core.check_change(make_config({1, 2}, {3, 4, 5})), ChangeRefusal::too_many_members);
}

TEST(RaftLeader, StaysInJointConfigurationWithoutAutoLeave) {
    SingleCore node({.members = {make_config({1, 2, 3}).current, make_config({1, 2}).current, false}});
    node.become_leader();
    node.ack_from(2);
    node.turn();
    EXPECT_EQ(node.core.commit(), node.core.last());
    EXPECT_NE(to_text(node.core.status()).find("members={1 2 3}->{1 2}"), std::string::npos);
}

// The response that commits the leader's removal makes the leader step down in the middle of a step.
TEST(RaftLeader, StepsDownWhenRemovalCommitsWithoutSuccessor) {
    SingleCore node({.members = {make_config({1, 2}).current, make_config({2}).current, true}});
    node.become_leader();
    node.step(ev::PeerHealth{NodeId{2}, false});
    node.ack_from(2);
    node.turn_and_sync();
    node.ack_from(2);
    EXPECT_EQ(node.core.commit(), Index{2});
    EXPECT_EQ(node.core.role(), Role::follower);
}

// Otherwise the leader would reject appends until the transfer timed out.
TEST(RaftLeader, AbortsTransferWhenTargetIsNoLongerVoter) {
    SingleCore node({.members = {make_config({1, 2, 3}).current, make_config({1, 2}).current, true}});
    node.become_leader();
    node.ack_from(3);
    node.step(ev::TransferLeadership{NodeId{3}});
    ASSERT_FALSE(node.core.accepts_proposals());
    node.ack_from(2);
    node.turn();
    EXPECT_EQ(node.output.transfer, Output::TransferResult::ineligible);
    EXPECT_TRUE(node.core.accepts_proposals());
}

// Regression test: a stopping member reports itself as unhealthy, and a removed member never clears that
// report. After 64 removals, no further member could be marked as unhealthy.
TEST(RaftLeader, TracksUnhealthyPeersAfterManyRemovals) {
    SingleCore node;
    node.become_leader();
    node.step(ev::PeerHealth{NodeId{3}, false});
    for (uint64_t removed_id = 100; removed_id < 300; ++removed_id)
        node.step(ev::PeerHealth{NodeId{removed_id}, false});
    node.step(ev::PeerHealth{NodeId{2}, false});
    for (uint64_t id : {2u, 3u}) {
        node.ack_from(id);
        node.step(ev::TransferLeadership{NodeId{id}});
        node.turn();
        EXPECT_EQ(node.output.transfer, Output::TransferResult::ineligible) << id;
    }
}

// A priority-based transfer must not disrupt a cluster that cannot commit yet.
TEST(RaftLeader, PriorityTransferWaitsForFirstCommit) {
    CoreStart start{.members = make_config({1, 2, 3, 4, 5}), .options = {.check_quorum = false}};
    start.members.current[1].priority = 5;
    SingleCore node(start);
    node.become_leader();
    for (int beat = 0; beat < 110; ++beat) {
        node.ack_from(2);
        node.tick_after(milliseconds(100));
    }
    EXPECT_EQ(node.core.status().transfer_to, NodeId{});
    node.ack_from(3);
    node.tick_after(milliseconds(100));
    EXPECT_EQ(node.core.status().transfer_to, NodeId{2});
}

/// Returns a leader of term 2. Its entries up to 8 are from term 1 and only on disk, and entries up to `base`
/// are dropped.
SingleCore leader_with_old_entries(Index base = {}) {
    SingleCore node({.base = {Term{raw(base) == 0 ? 0u : 1u}, base}, .runs = {{Term{1}, base + 1}}, .last = Index{8}});
    node.become_leader();
    return node;
}

// The follower may have received the entries from another member in the meantime.
TEST(RaftLeader, StopsOfferingSnapshotWhenFollowerReportsCommonEntry) {
    SingleCore node = leader_with_old_entries(Index{5});
    const auto mode_after = [&](EntryId hint) {
        node.receive(2, msg::AppendReject{Term{2}, hint, hint.index, 1, msg::RejectReason::conflict});
        node.turn();
        return node.core.status().followers.at(0).mode;
    };
    EXPECT_EQ(mode_after({Term{1}, Index{2}}), FollowerMode::snapshot);
    EXPECT_EQ(mode_after({Term{2}, Index{7}}), FollowerMode::snapshot);
    EXPECT_EQ(mode_after({Term{1}, Index{7}}), FollowerMode::probe);
    EXPECT_EQ(node.sent_to<msg::AppendEntries>(2).at(0).prev, (EntryId{Term{1}, Index{7}}));
}

/// Reports that member 2 has entries up to 2. Returns the ID of the fetch that the leader starts for it.
uint64_t start_fetch_for_follower(SingleCore& node) {
    node.receive(2, msg::AppendReject{Term{2}, {Term{1}, Index{2}}, Index{2}, 1, msg::RejectReason::conflict});
    node.receive(2, msg::AppendAck{Term{2}, Index{2}, 1, false});
    node.turn();
    return node.output.fetch.at(0).id;
}

// Retrying immediately would keep a CPU and the disk busy until the repair completes.
TEST(RaftLeader, RetriesCorruptFetchAfterHeartbeat) {
    SingleCore node = leader_with_old_entries();
    node.step(ev::Fetched{start_fetch_for_follower(node), NodeId{2}, {}, {}, 0, ev::FetchStatus::corrupt});
    node.turn();
    EXPECT_TRUE(node.output.fetch.empty());
    node.tick_after(milliseconds(100));
    node.turn();
    EXPECT_EQ(node.output.fetch.at(0).first, Index{3});
}

TEST(RaftLeader, OffersSnapshotIfEntriesAreDroppedDuringFetch) {
    SingleCore node = leader_with_old_entries();
    const uint64_t fetch = start_fetch_for_follower(node);
    node.ack_from(3);
    node.step(ev::Dropped{{Term{1}, Index{6}}});
    node.step(ev::Fetched{fetch, NodeId{2}, {}, {}, 0, ev::FetchStatus::dropped});
    EXPECT_EQ(node.core.status().followers.at(0).mode, FollowerMode::snapshot);
    node.turn();
    EXPECT_EQ(node.sent_to<msg::InstallSnapshot>(2).at(0).last_included.index, Index{6});
}

TEST(RaftLeader, DoesNotSendFetchedRangeOutsideLog) {
    for (const Index last : {Index{1}, Index{10}}) {
        SingleCore node = leader_with_old_entries();
        node.step(ev::Fetched{start_fetch_for_follower(node), NodeId{2}, Index{3}, last, 100, ev::FetchStatus::ok});
        node.core.set_invariant_checks(false);  // fail the test instead of aborting the program
        node.turn();
        EXPECT_TRUE(node.sent_to<msg::AppendEntries>(2).empty());
        EXPECT_EQ(node.output.fetch.size(), 1u);
    }
}

// The member was elected while the snapshot was being installed.
TEST(RaftLeader, KeepsLogWhenSnapshotIsInstalled) {
    SingleCore node = leader_with_old_entries();
    node.step(ev::SnapshotInstalled{{Term{1}, Index{20}}, make_config({1, 2, 3})});
    node.turn();
    EXPECT_FALSE(node.output.reset);
    EXPECT_EQ(node.core.last(), Index{9});
    EXPECT_EQ(node.core.commit(), Index{});
}

// Quorums are computed from the tracked followers, so an untracked member would fail a CHECK.
TEST(RaftLeader, TracksMembersAddedBySnapshotOrRepair) {
    const ConfigEntry config{Index{4}, make_config({1, 2, 3, 4})};
    const TermRun run{Term{1}, Index{3}};
    SingleCore installed = leader_with_old_entries(), repaired = leader_with_old_entries();
    installed.step(ev::SnapshotInstalled{{Term{1}, Index{5}}, config.members});
    repaired.step(ev::Repaired{Index{3}, Index{5}, {&run, 1}, {}});
    EXPECT_EQ(repaired.core.status().followers.size(), 2u);
    repaired.step(ev::Repaired{Index{3}, Index{5}, {&run, 1}, {&config, 1}});
    for (SingleCore* node : {&installed, &repaired}) {
        node->turn();
        EXPECT_EQ(node->sent_to<msg::AppendEntries>(4).size(), 1u);
        EXPECT_TRUE(node->sent_to<msg::AppendAck>(1).empty());
    }
}

}  // namespace
}  // namespace raftd::raft::test
