// Tests how a follower handles rare or unusually timed events.
#include <gtest/gtest.h>

#include "raft/state.h"
#include "tests/unit/raft/single_core.h"

namespace raftd::raft::test {
namespace {

Role role_after_timeout(SingleCore& node) {
    node.tick_after(seconds(1));
    return node.core.role();
}

// The member would raise the terms of its peers for an election that it cannot complete.
TEST(RaftFollower, DoesNotCampaignWithFullDiskOrExhaustedTerms) {
    SingleCore healthy, full({.health = {.can_vote = false}}), exhausted({.term = kTermMax - 1});
    EXPECT_EQ(role_after_timeout(healthy), Role::pre_candidate);
    EXPECT_EQ(role_after_timeout(full), Role::follower);
    EXPECT_EQ(role_after_timeout(exhausted), Role::follower);
}

// A learner campaigns after rejecting a candidate whose log is out of date. A non-member must not.
TEST(RaftFollower, VoteRequestTriggersCampaignOnlyForMembers) {
    for (const bool is_member : {true, false}) {
        SingleCore node({.members = is_member ? make_config({2, 3}, {1}) : make_config({2, 3}),
                         .term = Term{2},
                         .runs = {{Term{2}, Index{1}}},
                         .last = Index{1}});
        node.receive(2, msg::RequestVote{Term{3}, {Term{1}, Index{5}}, true, false});
        EXPECT_EQ(role_after_timeout(node), is_member ? Role::pre_candidate : Role::follower);
    }
}

TEST(RaftFollower, NonMemberDoesNotCountTowardFirstElection) {
    SingleCore node({.options = {.min_members = 2}, .term = Term{}});
    node.step(ev::LinkChanged{NodeId{9}, true});
    EXPECT_EQ(role_after_timeout(node), Role::follower);
    node.step(ev::LinkChanged{NodeId{2}, true});
    EXPECT_EQ(role_after_timeout(node), Role::pre_candidate);
}

// Returns true if the member has started an election after `wait`, which is less than any election timeout.
bool campaigns_within(SingleCore& node, Duration wait) {
    node.tick_after(wait);
    return node.core.role() != Role::follower;
}

TEST(RaftFollower, TheOnlyMemberCampaignsImmediately) {
    for (const bool is_new : {true, false}) {
        SingleCore alone({.members = make_config({1}), .term = Term{is_new ? 0u : 2u}});
        EXPECT_TRUE(campaigns_within(alone, {}));
        SingleCore with_learner({.members = make_config({1}, {2}), .term = Term{is_new ? 0u : 2u}});
        EXPECT_FALSE(campaigns_within(with_learner, {}));
    }
}

TEST(RaftFollower, OnlyANewClusterElectsEarlyWhenAMemberConnects) {
    for (const bool is_new : {true, false}) {
        SingleCore node({.term = Term{is_new ? 0u : 2u}});
        EXPECT_FALSE(campaigns_within(node, milliseconds(100)));
        node.step(ev::LinkChanged{NodeId{2}, true});
        EXPECT_EQ(campaigns_within(node, milliseconds(100)), is_new);
    }
}

TEST(RaftFollower, AnUnansweredFirstPreVoteIsRepeatedWhenAMemberConnects) {
    SingleCore node({.term = Term{}});
    ASSERT_EQ(role_after_timeout(node), Role::pre_candidate);
    node.turn();
    node.step(ev::LinkChanged{NodeId{2}, true});
    node.tick_after(milliseconds(100));
    node.turn();
    EXPECT_EQ(node.sent_to<msg::RequestVote>(2).size(), 1u);
}

TEST(RaftFollower, GrantingAPreVoteCancelsTheEarlyFirstElection) {
    SingleCore node({.term = Term{}});
    node.step(ev::LinkChanged{NodeId{2}, true});
    node.receive(2, msg::RequestVote{Term{1}, {}, true, false});
    EXPECT_FALSE(campaigns_within(node, milliseconds(100)));
}

// The request is duplicated, and this member starts a pre-vote between the two copies.
TEST(RaftFollower, RepeatsVoteDuringOwnPreVote) {
    SingleCore node;
    const msg::RequestVote request{Term{2}, {}, false, false};
    node.receive(2, request);
    node.turn_and_sync();
    ASSERT_EQ(role_after_timeout(node), Role::pre_candidate);
    node.receive(2, request);
    node.receive(3, request);
    node.turn();
    EXPECT_TRUE(node.sent_to<msg::VoteResponse>(2).at(0).granted);
    EXPECT_FALSE(node.sent_to<msg::VoteResponse>(3).at(0).granted);
}

// Snapshot data from an older term does not prove that the current leader is alive.
TEST(RaftFollower, OnlyCurrentTermSnapshotProgressDelaysElection) {
    SingleCore node;
    node.receive(2, msg::AppendEntries{Term{3}, {}, {}, {}, 1});
    const Instant due = node.core.deadline();
    node.now = node.now + milliseconds(100);
    node.step(ev::SnapshotProgress{NodeId{2}, Term{2}});
    EXPECT_EQ(node.core.deadline(), due);
    node.step(ev::SnapshotProgress{NodeId{2}, Term{3}});
    EXPECT_EQ(node.core.deadline(), due + milliseconds(100));
}

TEST(RaftFollower, OnlyALongMessageFromTheLeaderDelaysAnElection) {
    SingleCore node;
    node.receive(2, msg::AppendEntries{Term{3}, {}, {}, {}, 1});
    node.turn_and_sync();
    const Instant due = node.core.deadline();
    node.now = node.now + milliseconds(100);
    node.step(ev::Receiving{NodeId{3}});
    EXPECT_EQ(node.core.deadline(), due);

    node.step(ev::Receiving{NodeId{2}});
    node.turn();
    EXPECT_EQ(node.core.deadline(), due + milliseconds(100));
    EXPECT_TRUE(node.sent_to<msg::AppendAck>(2).at(0).is_advancing);
}

// A lost packet can interrupt a message for longer than the election timeout, and the rest may take much longer still.
TEST(RaftFollower, FollowsItsLeaderAgainWhenALongMessageResumes) {
    SingleCore node;
    node.receive(2, msg::AppendEntries{Term{3}, {}, {}, {}, 1});
    node.turn_and_sync();
    ASSERT_EQ(role_after_timeout(node), Role::pre_candidate);
    node.step(ev::Receiving{NodeId{2}});
    EXPECT_EQ(node.core.leader(), NodeId{2});

    node.receive(3, msg::RequestVote{Term{4}, {}, false, true});
    node.step(ev::Receiving{NodeId{2}});
    EXPECT_EQ(node.core.leader(), NodeId{});
}

// The leader repeats a rejected entry, so its clients would be told of progress for as long as the disk is full.
TEST(RaftFollower, EntriesThatWillBeRejectedAreNoProgress) {
    SingleCore node({.health = {.can_ack = false}});
    node.receive(2, msg::AppendEntries{Term{1}, {}, {}, {}, 1});
    node.step(ev::Receiving{NodeId{2}});
    node.turn();
    EXPECT_FALSE(node.sent_to<msg::AppendAck>(2).at(0).is_advancing);
}

// Otherwise the leader would count a follower whose disk hangs for as long as further entries arrive.
TEST(RaftFollower, WithAPendingWriteOnlyTheDiskShowsProgress) {
    SingleCore node;
    const EntryMeta entry{{Term{1}, Index{1}}, 100};
    node.receive(2, msg::AppendEntries{Term{1}, {}, Index{1}, {}, 1}, {&entry, 1});
    node.turn();
    node.step(ev::Receiving{NodeId{2}});
    node.turn();
    EXPECT_FALSE(node.sent_to<msg::AppendAck>(2).at(0).is_advancing);

    node.step(ev::Durable{WriteId{}});
    node.turn();
    EXPECT_TRUE(node.sent_to<msg::AppendAck>(2).at(0).is_advancing);
    EXPECT_EQ(node.sent_to<msg::AppendAck>(2).at(0).match, Index{});
}

// Figure 8: entry 2 of term 2 was committed in term 4, but the leader of term 3 has a different entry 2.
TEST(RaftFollower, DeposedLeaderCannotConflictWithSnapshot) {
    SingleCore node({.term = Term{3}});
    node.step(ev::SnapshotProgress{NodeId{3}, Term{4}});
    node.step(ev::SnapshotInstalled{{Term{2}, Index{2}}, make_config({1, 2, 3})});
    node.receive(2, msg::AppendEntries{Term{3}, {Term{3}, Index{2}}, Index{2}, {}, 1});
    node.turn();
    EXPECT_FALSE(node.output.diverged);
    EXPECT_EQ(node.core.term(), Term{4});
    node.step(ev::SnapshotProgress{NodeId{3}, Term{uint64_t{1} << 50}});
    EXPECT_EQ(node.core.term(), Term{4}) << "an implausibly large term must be ignored";
}

TEST(RaftFollower, IgnoresLeaderOnlyEvents) {
    SingleCore node;
    const Core::AppendResult result = node.propose();
    EXPECT_EQ(result.last, result.keep_upto);
    node.step(ev::ProposeMembership{make_config({1, 2})});
    for (uint64_t id : {2u, 3u}) node.step(ev::ChainMismatch{NodeId{id}, Index{1}});
    node.turn();
    EXPECT_EQ(node.core.last(), Index{});
    EXPECT_FALSE(node.output.write);
    EXPECT_FALSE(node.output.diverged);
}

// P7: reads must not accumulate without limit while the leader is unresponsive.
TEST(RaftFollower, RejectsReadsOverPendingLimit) {
    constexpr uint64_t kWaiting = 1u << 14;
    SingleCore node;
    node.receive(2, msg::AppendEntries{Term{1}, {}, {}, {}, 1});
    for (uint64_t id = 1; id <= kWaiting + 1; ++id) node.step(ev::Read{ReadId{id}});
    node.turn();
    EXPECT_EQ(node.output.reads_failed, std::vector<ReadId>{ReadId{kWaiting + 1}});
}

// The configuration would take effect immediately, and no quorum could be computed from it.
TEST(RaftFollower, DoesNotAppendInvalidConfiguration) {
    const std::vector<Member> three = make_config({1, 2, 3}).current, learners = make_config({}, {1, 2}).current;
    std::vector<Member> too_many;
    for (uint64_t id = 1; id <= kVotersMax + 1; ++id) too_many.push_back({NodeId{id}});
    const std::pair<Configuration, bool> cases[] = {{{three, three, true}, true},
                                                    {{learners, {}, false}, false},
                                                    {{three, learners, true}, false},
                                                    {{too_many, {}, false}, false}};
    for (const auto& [members, is_valid] : cases) {
        SingleCore node;
        const EntryMeta entry{{Term{1}, Index{1}}, 100, &members};
        node.receive(2, msg::AppendEntries{Term{1}, {}, Index{1}, {}, 1}, {&entry, 1});
        EXPECT_EQ(node.core.last(), Index{is_valid ? 1u : 0u});
    }
}

/// Returns a start state in which entries 3 to 5 are corrupt and have unknown terms between 2 and 3. A
/// snapshot shows that `commit` is committed.
CoreStart start_with_gap(Index commit = {}) {
    return {.term = Term{3},
            .runs = {{Term{2}, Index{1}}, {Term{3}, Index{6}}},
            .last = Index{9},
            .health = {.hole_first = Index{3}, .terms_known_from = Index{6}},
            .commit = commit};
}

// A conflict causes the leader to back up and overwrite entries, which must never affect committed entries.
TEST(RaftGap, ProbeConflictsOnlyIfTermIsImpossibleAndUncommitted) {
    const auto reject_reason = [](Term probed, Index commit) {
        SingleCore node(start_with_gap(commit));
        node.receive(2, msg::AppendEntries{Term{4}, {probed, Index{4}}, Index{4}, {}, 1});
        node.turn();
        return node.sent_to<msg::AppendReject>(2).at(0).reason;
    };
    EXPECT_EQ(reject_reason(Term{4}, Index{}), msg::RejectReason::conflict);
    EXPECT_EQ(reject_reason(Term{3}, Index{}), msg::RejectReason::repairing);
    EXPECT_EQ(reject_reason(Term{4}, Index{4}), msg::RejectReason::repairing);
}

// H6: no repair can reconcile these logs, so the member stops instead of waiting.
TEST(RaftGap, ReportsConflictWithCommittedEntry) {
    SingleCore node(start_with_gap(Index{7}));
    const EntryMeta entries[] = {{{Term{2}, Index{3}}, 10}, {{Term{4}, Index{4}}, 10}};
    node.receive(2, msg::AppendEntries{Term{4}, {Term{2}, Index{2}}, Index{4}, {}, 1}, entries);
    node.turn();
    EXPECT_EQ(node.output.diverged, Index{4});
    EXPECT_EQ(node.core.last(), Index{9});
}

// Terms never decrease along a log, so the mismatch is known without a repair.
TEST(RaftGap, AcceptsSnapshotWithTermOlderThanPrecedingEntry) {
    const SingleCore node(start_with_gap());
    EXPECT_TRUE(node.core.can_install({Term{1}, Index{4}}));
    EXPECT_FALSE(node.core.can_install({Term{2}, Index{4}}));
}

// The WAL is reset to the snapshot only by the next write. Until then, the core still sees a hole.
TEST(RaftGap, RejectsAppendsAfterSnapshotUntilHoleIsCleared) {
    SingleCore node(start_with_gap());
    const EntryMeta entries[] = {{{Term{4}, Index{4}}, 10}, {{Term{4}, Index{5}}, 10}};
    const msg::AppendEntries append{Term{4}, {Term{4}, Index{3}}, Index{5}, Index{4}, 1};
    node.step(ev::SnapshotInstalled{entries[0].id, make_config({1, 2, 3})});
    node.receive(2, append, entries);
    node.turn();
    EXPECT_EQ(node.sent_to<msg::AppendReject>(2).at(0).reason, msg::RejectReason::repairing);
    node.step(Health{});
    node.receive(2, append, entries);
    EXPECT_EQ(node.core.last(), Index{5});
}

// The commit index passes the snapshot during its installation. The corrupt entries will be discarded without
// a repair, so the snapshot is the only source for a membership change among them.
TEST(RaftGap, OvertakenSnapshotStillUpdatesMembership) {
    SingleCore node(start_with_gap());
    node.receive(2, msg::AppendEntries{Term{3}, {Term{3}, Index{9}}, Index{9}, Index{8}, 1});
    ASSERT_EQ(node.core.commit(), Index{8});
    const Configuration changed = make_config({1, 2, 3, 4, 5});
    node.step(ev::SnapshotInstalled{{Term{3}, Index{7}}, changed});
    EXPECT_EQ(node.core.status().membership.members, changed);
    node.step(ev::SnapshotInstalled{{Term{2}, Index{2}}, make_config({1, 2, 3})});
    EXPECT_EQ(node.core.status().membership.members, changed) << "an older snapshot must not revert the change";
    EXPECT_EQ(node.core.commit(), Index{8});
    EXPECT_EQ(node.core.last(), Index{9});
}

TEST(RaftInstall, IgnoresSnapshotOvertakenByLog) {
    SingleCore node({.runs = {{Term{1}, Index{1}}}, .last = Index{9}, .commit = Index{8}});
    node.step(ev::SnapshotInstalled{{Term{1}, Index{7}}, make_config({1, 2, 3})});
    node.turn();
    EXPECT_FALSE(node.output.write);
    EXPECT_EQ(node.core.status().base, EntryId{});
}

// Entries from a leader that has since been deposed (figure 8) arrive in the same turn as the installation.
// Neither the response nor a write in progress may acknowledge entries that the snapshot replaced.
TEST(RaftInstall, NeverAcknowledgesReplacedEntries) {
    SingleCore node({.term = Term{3}});
    const EntryMeta entries[] = {{{Term{3}, Index{1}}, 10}, {{Term{3}, Index{2}}, 10}, {{Term{3}, Index{3}}, 10}};
    const msg::AppendEntries append{Term{3}, {}, Index{3}, {}, 5};
    node.receive(2, append, entries);
    node.turn();
    node.receive(2, append, entries);
    node.step(ev::SnapshotInstalled{{Term{2}, Index{2}}, make_config({1, 2, 3})});
    node.core.set_invariant_checks(false);  // fail the test instead of aborting the program
    node.turn_and_sync();
    EXPECT_EQ(node.sent_to<msg::AppendAck>(2).at(0).match, Index{2});
    EXPECT_EQ(node.sent_to<msg::AppendAck>(2).at(0).round, 5u);
    EXPECT_EQ(node.core.status().durable, Index{2});
}

// A snapshot now covers the repaired entries, or a new leader has truncated them.
TEST(RaftRepaired, IgnoresRepairOutsideLog) {
    SingleCore node({.base = {Term{1}, Index{5}}, .runs = {{Term{2}, Index{6}}}, .last = Index{9}});
    const TermRun run{Term{1}, Index{3}};
    for (const Index last : {Index{5}, Index{12}}) {
        const ConfigEntry repaired{last, make_config({1, 2})};
        node.step(ev::Repaired{Index{3}, last, {&run, 1}, {&repaired, 1}});
        EXPECT_EQ(node.core.status().membership.index, Index{});
        EXPECT_EQ(node.core.term_at(Index{6}), Term{2});
    }
}

// A snapshot covers the first term runs. One repaired configuration is already known, and the other precedes
// it.
TEST(RaftRepaired, SkipsKnownAndDroppedMetadata) {
    const std::vector<ConfigEntry> known_configs{{Index{}, make_config({1})}, {Index{8}, make_config({1}, {2, 3})}};
    const TermRun guessed[] = {{Term{2}, Index{6}}, {Term{4}, Index{9}}};
    Log log(RecoveredState{{}, {Term{2}, Index{5}}, guessed, Index{9}, known_configs, {}}, 1000);
    const TermRun runs[] = {{Term{1}, Index{3}}, {Term{2}, Index{5}}, {Term{3}, Index{7}}, guessed[1]};
    const ConfigEntry repaired[] = {{Index{7}, make_config({1}, {2})}, known_configs[1]};
    log.replace_metadata(Index{6}, Index{9}, runs, repaired);
    const TermRun expected[] = {guessed[0], runs[2], runs[3]};
    EXPECT_TRUE(std::ranges::equal(log.runs(), expected));
    EXPECT_EQ(log.configs().size(), 3u);
    EXPECT_EQ(log.config_at(Index{7}).members, repaired[0].members);
    EXPECT_EQ(log.active_config().members, known_configs[1].members);
    EXPECT_FALSE(log.matches({Term{}, Index{4}})) << "below the base, 0 means that the term is unknown";
}

}  // namespace
}  // namespace raftd::raft::test
