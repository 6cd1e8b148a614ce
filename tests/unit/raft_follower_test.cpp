// A core that doesn't lead, given events that are rare or come at an odd moment.
#include <gtest/gtest.h>

#include "raft/state.h"
#include "tests/support/raft_one_core.h"

namespace raftd::raft::test {
namespace {

Role role_after_a_timeout(OneCore& one) {
    one.tick_after(seconds(1));
    return one.core.role();
}

// It would raise the others' terms for an election that it can't finish.
TEST(RaftFollower, DoesNotCampaignWithoutRoomForItsVoteOrATermToDoItIn) {
    OneCore well, full({.health = {.may_vote = false}}), old({.term = kTermMax - 1});
    EXPECT_EQ(role_after_a_timeout(well), Role::pre_candidate);
    EXPECT_EQ(role_after_a_timeout(full), Role::follower);
    EXPECT_EQ(role_after_a_timeout(old), Role::follower);
}

// A learner campaigns for a candidate whose log is too old to get its vote. One that is no member mustn't.
TEST(RaftFollower, OnlyAMemberCampaignsBecauseItWasAskedForItsVote) {
    for (const bool member : {true, false}) {
        OneCore one({.members = member ? members_named({2, 3}, {1}) : members_named({2, 3}),
                     .term = Term{2},
                     .runs = {{Term{2}, Index{1}}},
                     .last = Index{1}});
        one.from(2, msg::Vote{Term{3}, {Term{1}, Index{5}}, true, false});
        EXPECT_EQ(role_after_a_timeout(one), member ? Role::pre_candidate : Role::follower);
    }
}

TEST(RaftFollower, AStrangerDoesNotCountForTheFirstElection) {
    OneCore one({.options = {.min_members = 2}, .term = Term{}});
    one.step(ev::Link{NodeId{9}, true});
    EXPECT_EQ(role_after_a_timeout(one), Role::follower);
    one.step(ev::Link{NodeId{2}, true});
    EXPECT_EQ(role_after_a_timeout(one), Role::pre_candidate);
}

// Returns true if the member has started an election after `wait`, which is less than any election timeout.
bool campaigns_within(OneCore& one, Duration wait) {
    one.tick_after(wait);
    return one.core.role() != Role::follower;
}

TEST(RaftFollower, TheOnlyMemberCampaignsImmediately) {
    for (const bool is_new : {true, false}) {
        OneCore alone({.members = members_named({1}), .term = Term{is_new ? 0u : 2u}});
        EXPECT_TRUE(campaigns_within(alone, {}));
        OneCore with_learner({.members = members_named({1}, {2}), .term = Term{is_new ? 0u : 2u}});
        EXPECT_FALSE(campaigns_within(with_learner, {}));
    }
}

TEST(RaftFollower, OnlyANewClusterElectsEarlyWhenAMemberConnects) {
    for (const bool is_new : {true, false}) {
        OneCore one({.term = Term{is_new ? 0u : 2u}});
        EXPECT_FALSE(campaigns_within(one, milliseconds(100)));
        one.step(ev::Link{NodeId{2}, true});
        EXPECT_EQ(campaigns_within(one, milliseconds(100)), is_new);
    }
}

TEST(RaftFollower, AnUnansweredFirstPreVoteIsRepeatedWhenAMemberConnects) {
    OneCore one({.term = Term{}});
    ASSERT_EQ(role_after_a_timeout(one), Role::pre_candidate);
    one.turn();
    one.step(ev::Link{NodeId{2}, true});
    one.tick_after(milliseconds(100));
    one.turn();
    EXPECT_EQ(one.sent_to<msg::Vote>(2).size(), 1u);
}

TEST(RaftFollower, GrantingAPreVoteCancelsTheEarlyFirstElection) {
    OneCore one({.term = Term{}});
    one.step(ev::Link{NodeId{2}, true});
    one.from(2, msg::Vote{Term{1}, {}, true, false});
    EXPECT_FALSE(campaigns_within(one, milliseconds(100)));
}

// The request came twice, and between the two this member began to ask for pre-votes itself.
TEST(RaftFollower, AVoteIsRepeatedDuringItsOwnPreVote) {
    OneCore one;
    const msg::Vote request{Term{2}, {}, false, false};
    one.from(2, request);
    one.turn_and_sync();
    ASSERT_EQ(role_after_a_timeout(one), Role::pre_candidate);
    one.from(2, request);
    one.from(3, request);
    one.turn();
    EXPECT_TRUE(one.sent_to<msg::VoteOk>(2).at(0).granted);
    EXPECT_FALSE(one.sent_to<msg::VoteOk>(3).at(0).granted);
}

// Bytes that are still under way from an older term don't show that the present leader is alive.
TEST(RaftFollower, OnlyADownloadOfThePresentTermPutsTheElectionOff) {
    OneCore one;
    one.from(2, msg::Append{Term{3}, {}, {}, {}, 1});
    const Instant due = one.core.deadline();
    one.now = one.now + milliseconds(100);
    one.step(ev::Heard{NodeId{2}, Term{2}});
    EXPECT_EQ(one.core.deadline(), due);
    one.step(ev::Heard{NodeId{2}, Term{3}});
    EXPECT_EQ(one.core.deadline(), due + milliseconds(100));
}

// Figure 8: entry 2 of term 2 was committed in term 4, while the leader of term 3 has its own entry there.
TEST(RaftFollower, ADeposedLeaderDoesntContradictASnapshot) {
    OneCore one({.term = Term{3}});
    one.step(ev::Heard{NodeId{3}, Term{4}});
    one.step(ev::Installed{{Term{2}, Index{2}}, members_named({1, 2, 3})});
    one.from(2, msg::Append{Term{3}, {Term{3}, Index{2}}, Index{2}, {}, 1});
    one.turn();
    EXPECT_FALSE(one.output.diverged);
    EXPECT_EQ(one.core.term(), Term{4});
    one.step(ev::Heard{NodeId{3}, Term{uint64_t{1} << 50}});
    EXPECT_EQ(one.core.term(), Term{4}) << "nobody has missed so many elections";
}

TEST(RaftFollower, WhatIsMeantForALeaderChangesNothing) {
    OneCore one;
    const Core::Taken taken = one.propose();
    EXPECT_EQ(taken.last, taken.keep_upto);
    one.step(ev::ProposeMembership{members_named({1, 2})});
    for (uint64_t id : {2u, 3u}) one.step(ev::Contradicted{NodeId{id}, Index{1}});
    one.turn();
    EXPECT_EQ(one.core.last(), Index{});
    EXPECT_FALSE(one.output.write);
    EXPECT_FALSE(one.output.diverged);
}

// P7: a leader that doesn't answer mustn't let them pile up.
TEST(RaftFollower, MoreReadsThanCanWaitAreRefused) {
    constexpr uint64_t kWaiting = 1u << 14;
    OneCore one;
    one.from(2, msg::Append{Term{1}, {}, {}, {}, 1});
    for (uint64_t id = 1; id <= kWaiting + 1; ++id) one.step(ev::Read{ReadId{id}});
    one.turn();
    EXPECT_EQ(one.output.reads_failed, std::vector<ReadId>{ReadId{kWaiting + 1}});
}

// It would be in force at once, and no majority could be counted by it.
TEST(RaftFollower, AConfigurationThatCannotBeIsNotAppended) {
    const std::vector<Member> three = members_named({1, 2, 3}).now, learners = members_named({}, {1, 2}).now;
    std::vector<Member> crowd;
    for (uint64_t id = 1; id <= kVotersMax + 1; ++id) crowd.push_back({NodeId{id}});
    const std::pair<Membership, bool> all[] = {{{three, three, true}, true},
                                               {{learners, {}, false}, false},
                                               {{three, learners, true}, false},
                                               {{crowd, {}, false}, false}};
    for (const auto& [members, good] : all) {
        OneCore one;
        const EntryMeta entry{{Term{1}, Index{1}}, 100, &members};
        one.from(2, msg::Append{Term{1}, {}, Index{1}, {}, 1}, {&entry, 1});
        EXPECT_EQ(one.core.last(), Index{good ? 1u : 0u});
    }
}

/// Entries 3 to 5 are damaged, of unknown terms from 2 to 3. A snapshot says that `commit` is committed.
CoreStart start_with_a_gap(Index commit = {}) {
    return {.term = Term{3},
            .runs = {{Term{2}, Index{1}}, {Term{3}, Index{6}}},
            .last = Index{9},
            .health = {.hole_first = Index{3}, .known_from = Index{6}},
            .commit = commit};
}

// A conflict makes the leader go back and replace entries, which it must never do to committed ones.
TEST(RaftGap, AProbeIsAConflictOnlyIfItsTermCannotStandThereAndNothingIsCommitted) {
    const auto answer_to = [](Term probed, Index commit) {
        OneCore one(start_with_a_gap(commit));
        one.from(2, msg::Append{Term{4}, {probed, Index{4}}, Index{4}, {}, 1});
        one.turn();
        return one.sent_to<msg::AppendNo>(2).at(0).why;
    };
    EXPECT_EQ(answer_to(Term{4}, Index{}), msg::Why::conflict);
    EXPECT_EQ(answer_to(Term{3}, Index{}), msg::Why::repairing);
    EXPECT_EQ(answer_to(Term{4}, Index{4}), msg::Why::repairing);
}

// H6: no repair could make these logs agree, so the member stops instead of waiting for one.
TEST(RaftGap, ALeaderThatContradictsACommittedEntryInItIsReported) {
    OneCore one(start_with_a_gap(Index{7}));
    const EntryMeta entries[] = {{{Term{2}, Index{3}}, 10}, {{Term{4}, Index{4}}, 10}};
    one.from(2, msg::Append{Term{4}, {Term{2}, Index{2}}, Index{4}, {}, 1}, entries);
    one.turn();
    EXPECT_EQ(one.output.diverged, Index{4});
    EXPECT_EQ(one.core.last(), Index{9});
}

// Terms never fall along a log, so there is nothing to wait for.
TEST(RaftGap, ASnapshotOfAnOlderTermThanTheEntryBeforeItIsTaken) {
    const OneCore one(start_with_a_gap());
    EXPECT_TRUE(one.core.may_install({Term{1}, Index{4}}));
    EXPECT_FALSE(one.core.may_install({Term{2}, Index{4}}));
}

// The log's files learn of the snapshot only with the next write. Until then the core still knows of a hole.
TEST(RaftGap, EntriesAfterASnapshotThatReplacedItWaitUntilItIsReportedGone) {
    OneCore one(start_with_a_gap());
    const EntryMeta entries[] = {{{Term{4}, Index{4}}, 10}, {{Term{4}, Index{5}}, 10}};
    const msg::Append append{Term{4}, {Term{4}, Index{3}}, Index{5}, Index{4}, 1};
    one.step(ev::Installed{entries[0].id, members_named({1, 2, 3})});
    one.from(2, append, entries);
    one.turn();
    EXPECT_EQ(one.sent_to<msg::AppendNo>(2).at(0).why, msg::Why::repairing);
    one.step(Health{});
    one.from(2, append, entries);
    EXPECT_EQ(one.core.last(), Index{5});
}

// The commit index passed the snapshot while that was being installed. The damaged entries will go without a
// repair, so only the snapshot can tell of a change of members among them.
TEST(RaftGap, ASnapshotThatTheLogOvertookStillBringsItsMembers) {
    OneCore one(start_with_a_gap());
    one.from(2, msg::Append{Term{3}, {Term{3}, Index{9}}, Index{9}, Index{8}, 1});
    ASSERT_EQ(one.core.commit(), Index{8});
    const Membership changed = members_named({1, 2, 3, 4, 5});
    one.step(ev::Installed{{Term{3}, Index{7}}, changed});
    EXPECT_EQ(one.core.view().membership.members, changed);
    one.step(ev::Installed{{Term{2}, Index{2}}, members_named({1, 2, 3})});
    EXPECT_EQ(one.core.view().membership.members, changed) << "an older one brings nothing back";
    EXPECT_EQ(one.core.commit(), Index{8});
    EXPECT_EQ(one.core.last(), Index{9});
}

TEST(RaftInstall, ASnapshotThatTheLogOvertookChangesNothing) {
    OneCore one({.runs = {{Term{1}, Index{1}}}, .last = Index{9}, .commit = Index{8}});
    one.step(ev::Installed{{Term{1}, Index{7}}, members_named({1, 2, 3})});
    one.turn();
    EXPECT_FALSE(one.output.write);
    EXPECT_EQ(one.core.view().base, EntryId{});
}

// The entries came from a leader that has been deposed since (figure 8), in the turn of the install. Neither
// the answer to them nor a write that is under way may vouch for what the snapshot has replaced.
TEST(RaftInstall, NothingVouchesForEntriesThatItReplaced) {
    OneCore one({.term = Term{3}});
    const EntryMeta entries[] = {
        {{Term{3}, Index{1}}, 10}, {{Term{3}, Index{2}}, 10}, {{Term{3}, Index{3}}, 10}};
    const msg::Append append{Term{3}, {}, Index{3}, {}, 5};
    one.from(2, append, entries);
    one.turn();
    one.from(2, append, entries);
    one.step(ev::Installed{{Term{2}, Index{2}}, members_named({1, 2, 3})});
    one.core.check_invariants(false);  // so that a mistake fails this test and doesn't end the program
    one.turn_and_sync();
    EXPECT_EQ(one.sent_to<msg::AppendOk>(2).at(0).match, Index{2});
    EXPECT_EQ(one.sent_to<msg::AppendOk>(2).at(0).round, 5u);
    EXPECT_EQ(one.core.view().durable, Index{2});
}

// A snapshot covers the repaired entries by now, or a new leader has cut them off.
TEST(RaftRepaired, WhatLiesOutsideTheLogByNowIsIgnored) {
    OneCore one({.base = {Term{1}, Index{5}}, .runs = {{Term{2}, Index{6}}}, .last = Index{9}});
    const TermRun run{Term{1}, Index{3}};
    for (const Index last : {Index{5}, Index{12}}) {
        const ConfigAt found{last, members_named({1, 2})};
        one.step(ev::Repaired{Index{3}, last, {&run, 1}, {&found, 1}});
        EXPECT_EQ(one.core.view().membership.index, Index{});
        EXPECT_EQ(one.core.term_at(Index{6}), Term{2});
    }
}

// A snapshot has taken the first terms away. Of the configurations, one was known and one is older than that.
TEST(RaftRepaired, WhatIsKnownOrGoneIsNotAddedAgain) {
    const std::vector<ConfigAt> known{{Index{}, members_named({1})}, {Index{8}, members_named({1}, {2, 3})}};
    const TermRun guessed[] = {{Term{2}, Index{6}}, {Term{4}, Index{9}}};
    Log log(Restart{{}, {Term{2}, Index{5}}, guessed, Index{9}, known, {}}, 1000);
    const TermRun runs[] = {{Term{1}, Index{3}}, {Term{2}, Index{5}}, {Term{3}, Index{7}}, guessed[1]};
    const ConfigAt found[] = {{Index{7}, members_named({1}, {2})}, known[1]};
    log.restate(Index{6}, Index{9}, runs, found);
    const TermRun wanted[] = {guessed[0], runs[2], runs[3]};
    EXPECT_TRUE(std::ranges::equal(log.runs(), wanted));
    EXPECT_EQ(log.configs().size(), 3u);
    EXPECT_EQ(log.config_at(Index{7}).members, found[0].members);
    EXPECT_EQ(log.config().members, known[1].members);
    EXPECT_FALSE(log.matches({Term{}, Index{4}})) << "below the base, 0 means that the term isn't known";
}

}  // namespace
}  // namespace raftd::raft::test
