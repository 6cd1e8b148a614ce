// A core that leads, given events that are rare or come at an odd moment.
#include <gtest/gtest.h>

#include "raft/text.h"
#include "tests/support/raft_one_core.h"

namespace raftd::raft::test {
namespace {

// Entries would pile up in memory, and a change would count on a copy that isn't being made.
TEST(RaftLeader, WithAStalledDiskTakesNothingAndDoesNotCountItself) {
    OneCore one;
    one.lead();
    one.acknowledges(2);
    one.propose();
    one.turn();
    one.now = one.now + milliseconds(1001);
    one.acknowledges(2);
    EXPECT_FALSE(one.core.accepting());
    EXPECT_EQ(one.core.may_change(members_named({1, 2})), Refusal::would_lose_quorum);
    one.turn_and_sync();
    EXPECT_TRUE(one.core.accepting());
    EXPECT_EQ(one.core.may_change(members_named({1, 2})), std::nullopt);
}

// H22, at the two moments when no configuration waits for its commit: before the first entry, and before the
// second.
TEST(RaftLeader, ASecondChangeIsRefusedFromTheRequestToTheEnd) {
    OneCore one;
    one.lead();
    for (uint64_t id : {2u, 3u}) one.acknowledges(id);
    const Membership first = members_named({1, 2}), second = members_named({1, 3});
    EXPECT_EQ(one.core.may_change({first.now, second.now, true}), Refusal::malformed);
    one.step(ev::ProposeMembership{first});
    EXPECT_EQ(one.core.may_change(second), Refusal::in_progress);
    one.step(ev::ProposeMembership{second});
    for (int entry = 0; entry < 2; ++entry) {  // the write check, then the joint configuration
        one.turn_and_sync();
        one.acknowledges(2);
    }
    ASSERT_EQ(one.core.commit(), one.core.last());
    EXPECT_EQ(one.core.may_change(second), Refusal::in_progress);
    one.turn();
    EXPECT_EQ(one.core.view().membership.members, first);
}

// Otherwise a lowered limit would forbid the very changes that lead back under it.
TEST(RaftLeader, MoreMembersThanAllowedMayBecomeFewer) {
    OneCore one({.members = members_named({1, 2}, {3, 4}), .options = {.members_max = 2}});
    one.lead();
    one.acknowledges(2);
    EXPECT_EQ(one.core.may_change(members_named({1, 2}, {3})), std::nullopt);
    EXPECT_EQ(one.core.may_change(members_named({1, 2}, {3, 4, 5})), Refusal::too_many);
}

TEST(RaftLeader, LeavesAJointConfigurationOnlyIfThatSaysSo) {
    OneCore one({.members = {members_named({1, 2, 3}).now, members_named({1, 2}).now, false}});
    one.lead();
    one.acknowledges(2);
    one.turn();
    EXPECT_EQ(one.core.commit(), one.core.last());
    EXPECT_NE(text(one.core.view()).find("members={1 2 3}->{1 2}"), std::string::npos);
}

// The answer that commits its removal ends its leadership in the middle of the step.
TEST(RaftLeader, RemovedWithoutASuccessorStepsDownAtTheCommit) {
    OneCore one({.members = {members_named({1, 2}).now, members_named({2}).now, true}});
    one.lead();
    one.step(ev::Peer{NodeId{2}, false});
    one.acknowledges(2);
    one.turn_and_sync();
    one.acknowledges(2);
    EXPECT_EQ(one.core.commit(), Index{2});
    EXPECT_EQ(one.core.role(), Role::follower);
}

// Otherwise it would take no appends until the transfer timed out.
TEST(RaftLeader, ATransferEndsWhenItsTargetLosesItsVote) {
    OneCore one({.members = {members_named({1, 2, 3}).now, members_named({1, 2}).now, true}});
    one.lead();
    one.acknowledges(3);
    one.step(ev::Transfer{NodeId{3}});
    ASSERT_FALSE(one.core.accepting());
    one.acknowledges(2);
    one.turn();
    EXPECT_EQ(one.output.transfer, Output::TransferEnd::unfit);
    EXPECT_TRUE(one.core.accepting());
}

// Members that stop say that they are unfit, and those that are then removed never take it back. In a process
// that outlived 64 of them, no other member could be marked any more.
TEST(RaftLeader, KnowsWhoIsUnfitHoweverManyHaveLeft) {
    OneCore one;
    one.lead();
    one.step(ev::Peer{NodeId{3}, false});
    for (uint64_t gone = 100; gone < 300; ++gone) one.step(ev::Peer{NodeId{gone}, false});
    one.step(ev::Peer{NodeId{2}, false});
    for (uint64_t id : {2u, 3u}) {
        one.acknowledges(id);
        one.step(ev::Transfer{NodeId{id}});
        one.turn();
        EXPECT_EQ(one.output.transfer, Output::TransferEnd::unfit) << id;
    }
}

// A cluster that can't commit has more pressing needs than its favourite leader.
TEST(RaftLeader, PriorityWaitsForItsFirstCommit) {
    CoreStart start{.members = members_named({1, 2, 3, 4, 5}), .options = {.check_quorum = false}};
    start.members.now[1].priority = 5;
    OneCore one(start);
    one.lead();
    for (int beat = 0; beat < 110; ++beat) {
        one.acknowledges(2);
        one.tick_after(milliseconds(100));
    }
    EXPECT_EQ(one.core.view().transfer_to, NodeId{});
    one.acknowledges(3);
    one.tick_after(milliseconds(100));
    EXPECT_EQ(one.core.view().transfer_to, NodeId{2});
}

/// Leads term 2, with entries up to 8 of term 1 in files only, and none up to `base`.
OneCore leader_with_old_entries(Index base = {}) {
    OneCore one(
        {.base = {Term{raw(base) == 0 ? 0u : 1u}, base}, .runs = {{Term{1}, base + 1}}, .last = Index{8}});
    one.lead();
    return one;
}

// It may have got the entries from another member meanwhile.
TEST(RaftLeader, StopsOfferingASnapshotToAFollowerThatNamesACommonEntry) {
    OneCore one = leader_with_old_entries(Index{5});
    const auto mode_after = [&](EntryId hint) {
        one.from(2, msg::AppendNo{Term{2}, hint, hint.index, 1, msg::Why::conflict});
        one.turn();
        return one.core.view().followers.at(0).mode;
    };
    EXPECT_EQ(mode_after({Term{1}, Index{2}}), FollowerMode::snapshot);
    EXPECT_EQ(mode_after({Term{2}, Index{7}}), FollowerMode::snapshot);
    EXPECT_EQ(mode_after({Term{1}, Index{7}}), FollowerMode::probe);
    EXPECT_EQ(one.sent_to<msg::Append>(2).at(0).prev, (EntryId{Term{1}, Index{7}}));
}

/// Member 2 has entries up to 2. Returns the number of the fetch that the leader starts for it.
uint64_t fetch_for_a_lagging_follower(OneCore& one) {
    one.from(2, msg::AppendNo{Term{2}, {Term{1}, Index{2}}, Index{2}, 1, msg::Why::conflict});
    one.from(2, msg::AppendOk{Term{2}, Index{2}, 1, false});
    one.turn();
    return one.output.fetch.at(0).id;
}

// Asking again at once would keep a processor and the disk busy until the repair.
TEST(RaftLeader, AsksForDamagedEntriesAgainAHeartbeatLater) {
    OneCore one = leader_with_old_entries();
    one.step(ev::Fetched{fetch_for_a_lagging_follower(one), NodeId{2}, {}, {}, 0, ev::Got::damaged});
    one.turn();
    EXPECT_TRUE(one.output.fetch.empty());
    one.tick_after(milliseconds(100));
    one.turn();
    EXPECT_EQ(one.output.fetch.at(0).first, Index{3});
}

TEST(RaftLeader, OffersASnapshotForEntriesThatWentWhileTheyWereRead) {
    OneCore one = leader_with_old_entries();
    const uint64_t fetch = fetch_for_a_lagging_follower(one);
    one.acknowledges(3);
    one.step(ev::Compacted{{Term{1}, Index{6}}});
    one.step(ev::Fetched{fetch, NodeId{2}, {}, {}, 0, ev::Got::gone});
    EXPECT_EQ(one.core.view().followers.at(0).mode, FollowerMode::snapshot);
    one.turn();
    EXPECT_EQ(one.sent_to<msg::Snapshot>(2).at(0).at.index, Index{6});
}

TEST(RaftLeader, SendsNoFetchedRangeThatItsLogDoesNotHave) {
    for (const Index last : {Index{1}, Index{10}}) {
        OneCore one = leader_with_old_entries();
        one.step(ev::Fetched{fetch_for_a_lagging_follower(one), NodeId{2}, Index{3}, last, 100, ev::Got::ok});
        one.core.check_invariants(false);  // so that a mistake fails this test and doesn't end the program
        one.turn();
        EXPECT_TRUE(one.sent_to<msg::Append>(2).empty());
        EXPECT_EQ(one.output.fetch.size(), 1u);
    }
}

// It was elected while the snapshot was being installed.
TEST(RaftLeader, KeepsItsLogWhateverASnapshotSays) {
    OneCore one = leader_with_old_entries();
    one.step(ev::Installed{{Term{1}, Index{20}}, members_named({1, 2, 3})});
    one.turn();
    EXPECT_FALSE(one.output.reset);
    EXPECT_EQ(one.core.last(), Index{9});
    EXPECT_EQ(one.core.commit(), Index{});
}

// Majorities are counted over the followers that it knows: a member that isn't among them fails a CHECK.
TEST(RaftLeader, FollowsMembersThatASnapshotOrARepairBrings) {
    const ConfigAt found{Index{4}, members_named({1, 2, 3, 4})};
    const TermRun run{Term{1}, Index{3}};
    OneCore installed = leader_with_old_entries(), repaired = leader_with_old_entries();
    installed.step(ev::Installed{{Term{1}, Index{5}}, found.members});
    repaired.step(ev::Repaired{Index{3}, Index{5}, {&run, 1}, {}});
    EXPECT_EQ(repaired.core.view().followers.size(), 2u);
    repaired.step(ev::Repaired{Index{3}, Index{5}, {&run, 1}, {&found, 1}});
    for (OneCore* one : {&installed, &repaired}) {
        one->turn();
        EXPECT_EQ(one->sent_to<msg::Append>(4).size(), 1u);
        EXPECT_TRUE(one->sent_to<msg::AppendOk>(1).empty());
    }
}

}  // namespace
}  // namespace raftd::raft::test
