// What an operator asks of one member: its status and events, faults, and plans for changes of the members.
// A wrong answer here sends somebody to repair the wrong thing, or makes a change that was only to be shown.
#include "tests/support/asking_rig.h"
#include "tests/support/played_leader.h"

namespace raftd::sim {
namespace {

struct OperatorRequestsTest : AskingRig, testing::Test {
    OperatorRequestsTest() { stage.options.settings.debug.faults = true; }

    /// Members above 3 are new, and have to be asked who they are.
    pb::Request with_new(const std::vector<uint64_t>& voters, bool dry_run) {
        pb::Request request = stage.members_wanted(voters, {});
        request.mutable_change_members()->set_dry_run(dry_run);
        for (pb::MemberInfo& info : *request.mutable_change_members()->mutable_target())
            if (info.id() > 3) info.clear_incarnation();
        return request;
    }
    /// Answers the newest probe at that member's address.
    void answer_probe(uint64_t id, bool there) {
        const auto dial = std::find_if(stage.dialed.rbegin(), stage.dialed.rend(), [&](const auto& one) {
            return one.address == "n" + std::to_string(id) + ":7001";
        });
        ASSERT_NE(dial, stage.dialed.rend());
        Stage::Peer peer;
        peer.id = NodeId{id};
        there ? stage.take_dial(peer, dial->conn) : stage.refuse_dial(peer, dial->conn, {});
    }
    /// As `DROP to n2, `.
    std::string faults(const std::string& wanted) {
        const pb::Answer said = asked("fault { for_ms: 60000 " + wanted + " }");
        EXPECT_TRUE(said.has_faults()) << said.error().what();
        std::string text;
        for (const pb::FaultInForce& one : said.faults().faults())
            text += pb::FaultRequest::Kind_Name(one.kind()) + (one.outgoing() ? " to " : " from ") +
                    one.peer() + ", ";
        return text;
    }
};

TEST_F(OperatorRequestsTest, StatusTellsAStalledDiskFromAHandOver) {
    lead();
    ASSERT_TRUE(asked("transfer_leader { to: 2 }").has_transfer_begun());  // n2 never campaigns
    EXPECT_EQ(status().appends_refused(), "transfer");
    ASSERT_TRUE(stage.until([&] { return stage.node().core().accepting(); }));
    hang_disk(true);
    append(1);
    // It hands over at the end of the turn in which the core learns the time, here from a read.
    post("cursors {}");
    const uint32_t stream = post("status {}");
    skip(seconds(2));
    EXPECT_EQ(answer_to(stream).status().appends_refused(), "disk_stalled");
}

// Each start numbers its events from 1 again.
TEST_F(OperatorRequestsTest, EventsGoOnAfterANumberOfTheSameStartOnly) {
    lead();
    const pb::Events all = asked("events {}").events();
    ASSERT_GE(all.events_size(), 2);
    const auto after_first = [&](uint64_t boot) {
        return asked("events { after: 1 boot: " + std::to_string(boot) + " }").events().events_size();
    };
    EXPECT_EQ(after_first(all.boot()), all.events_size() - 1);
    EXPECT_EQ(after_first(all.boot() + 1), all.events_size());
}

TEST_F(OperatorRequestsTest, NoFaultIsMadeUnlessTheSettingsAllowIt) {
    stage.options.settings.debug.faults = false;
    lead();
    EXPECT_TRUE(refuses(asked("fault { kind: DISCONNECT for_ms: 1000 }"), Errc::denied, "takes no faults"));
    append(1);
}

TEST_F(OperatorRequestsTest, FaultsAreShownAsTheyWereAskedForUntilTheyAreEnded) {
    lead();
    EXPECT_EQ(faults("kind: DROP per_million: 1000000 to: 'n3'"), "DROP to n3, ");
    EXPECT_EQ(faults("kind: CLEAR"), "");
    EXPECT_EQ(faults("kind: DUPLICATE per_million: 1"), "DUPLICATE to , DUPLICATE from , ");
    EXPECT_TRUE(refuses(asked("fault { kind: DUPLICATE for_ms: 1000 }"), Errc::bad_input, "share"));
    EXPECT_EQ(faults("kind: CLEAR"), "");
    EXPECT_EQ(faults("kind: DELAY delay_us: 5 from: 'n2'"), "DELAY from n2, ");
    EXPECT_EQ(faults("kind: DISCONNECT to: 'n3'"), "DISCONNECT to n3, DELAY from n2, ");
    EXPECT_EQ(faults("kind: RECONNECT to: 'n3'"), "DELAY from n2, ");
}

TEST_F(OperatorRequestsTest, OnlyAFollowerThatMayLeadIsMadeToCampaign) {
    const std::string timeout = "fault { kind: TIMEOUT }";
    PlayedLeader leader(stage);
    stage.start();
    EXPECT_TRUE(refuses(asked(timeout), Errc::unavailable, "follows nobody"));
    hang_disk(true);
    leader.log.append("a", leader.term);
    for (int i = 0; i < 60; ++i) leader.send(Index{1}, Index{1});
    EXPECT_TRUE(refuses(asked(timeout), Errc::unavailable, "can't campaign"));
    hang_disk(false);
    for (int i = 0; i < 10; ++i) leader.send(Index{1}, Index{1});
    stage.peer(3).grants = true;
    EXPECT_EQ(asked(timeout).faults().term(), raw(leader.term) + 1);
    ASSERT_TRUE(stage.lead());
    EXPECT_TRUE(refuses(asked(timeout), Errc::conflict, "leads already"));
}

TEST_F(OperatorRequestsTest, ADryRunTellsThePlanAndChangesNothing) {
    lead();
    const Index before = last();
    pb::MemberPlan plan = stage.asked(with_new({1, 2}, true)).member_plan();
    ASSERT_EQ(plan.steps_size(), 2);
    EXPECT_EQ(plan.steps(0).members(), "n1 n2 n3 -> n1 n2");
    EXPECT_EQ(plan.steps(0).needs(1), "2 of 2");
    EXPECT_EQ(plan.refused(), "");
    EXPECT_NE(stage.asked(with_new({}, true)).member_plan().refused().find("no voter"), std::string::npos);

    const uint32_t stream = stage.ask(with_new({1, 2, 3, 4, 5}, true));
    answer_probe(5, false);
    answer_probe(4, true);
    plan = answer_to(stream).member_plan();
    ASSERT_EQ(plan.steps_size(), 2);
    EXPECT_EQ(plan.steps(0).members(), "n1 n2 n3 n4(learner) n5(learner)");
    ASSERT_EQ(plan.missing_size(), 1);
    EXPECT_EQ(plan.missing(0), "n5");

    stage.hang_up(stage.peer(2));
    plan = stage.asked(with_new({1, 2}, true)).member_plan();
    ASSERT_EQ(plan.missing_size(), 1);
    EXPECT_EQ(plan.missing(0), "n2");
    EXPECT_EQ(last(), before);
}

TEST_F(OperatorRequestsTest, AProbeThatEndsAfterItsChangeWasRefusedBeginsNothing) {
    lead();
    const Index before = last();
    pb::Request request = with_new({1, 2, 3, 4, 5}, false);
    for (int i : {3, 4}) request.mutable_change_members()->mutable_target(i)->set_voter(false);
    const uint32_t stream = stage.ask(request);
    answer_probe(5, false);
    EXPECT_TRUE(refuses(answer_to(stream), Errc::unreachable, "n5 at n5:7001"));
    answer_probe(4, true);
    stage.run_for(milliseconds(10));
    EXPECT_FALSE(stage.ended());
    EXPECT_EQ(last(), before);
}

TEST_F(OperatorRequestsTest, AChangeThatDependsOnAnImpairedMemberNamesTheCause) {
    lead();
    const Index before = last();
    for (const auto& [flag, cause] :
         {std::pair{proto::kTrailerFull, "n2 has too little disk space"},
          {proto::kTrailerStalled, "n2 has a disk that does not complete writes"},
          {proto::kTrailerDamaged, "n2 is repairing a corrupt log"},
          {proto::kTrailerStopping, "n2 is shutting down"},
          {proto::kTrailerRemoved, "n2 cannot write because its data directory"}}) {
        stage.peer(2).flags = flag;
        stage.run_for(milliseconds(300));
        EXPECT_TRUE(refuses(stage.asked(with_new({1, 2}, false)), Errc::conflict, cause));
        EXPECT_NE(stage.asked(with_new({1, 2}, true)).member_plan().refused().find(cause), std::string::npos);
    }
    EXPECT_EQ(last(), before);
}

TEST_F(OperatorRequestsTest, AFailedWriteCheckNamesTheMemberAndChangesNothing) {
    lead();
    stage.peer(2).acks_upto = last();
    const uint32_t stream = stage.ask(with_new({1, 2}, false));
    EXPECT_FALSE(asked("list_members {}").member_list().settled());
    EXPECT_TRUE(refuses(answer_to(stream), Errc::conflict, "write check: n2 did not sync a test entry"));
    const pb::MemberList list = asked("list_members {}").member_list();
    EXPECT_TRUE(list.settled());
    EXPECT_EQ(list.members_size(), 3);
}

TEST_F(OperatorRequestsTest, AChangeKeepsItsNewAddressesDuringTheWriteCheck) {
    lead();
    hold_acks(true);
    pb::Request request = with_new({1, 2}, false);
    request.mutable_change_members()->mutable_target(1)->set_client("moved:7002");
    const uint32_t stream = stage.ask(request);
    stage.run_for(milliseconds(200));
    hold_acks(false);
    const pb::MemberList list = answer_to(stream).member_list();
    ASSERT_EQ(list.members_size(), 2);
    EXPECT_EQ(list.members(1).client(), "moved:7002");
}

TEST_F(OperatorRequestsTest, ALeaderThatStepsDownDuringTheWriteCheckSaysSo) {
    lead();
    hold_acks(true);
    EXPECT_TRUE(refuses(stage.asked(with_new({1, 2}, false)), Errc::unavailable, "doesn't lead"));
}

TEST_F(OperatorRequestsTest, AMemberWithoutANameIsCalledByItsId) {
    lead();
    EXPECT_TRUE(
        refuses(asked("change_members { target {} }"), Errc::bad_input, "member 0: an id is missing"));
}

// While one name takes the place of another there is one too many. Removing a member would be the wrong hint.
TEST_F(OperatorRequestsTest, AClusterAtItsLimitMayExchangeAMember) {
    stage.manifest.max_members = 3;
    lead();
    stage.add_peer(4);
    for (uint64_t id : {2, 3}) stage.peer(id).acks_upto = last() + 1;  // only the write check
    pb::Request request = stage.members_wanted({1, 2}, {4});
    request.mutable_change_members()->mutable_target(0)->set_promote(true);  // means nothing for a voter
    ASSERT_TRUE(stage.asked(request).has_member_list());
    const pb::MemberList list = asked("list_members {}").member_list();
    ASSERT_TRUE(list.joint());
    EXPECT_FALSE(list.members(0).promote());
    EXPECT_TRUE(refuses(stage.asked(stage.members_wanted({1, 2, 3}, {4})), Errc::conflict, "under way"));
}

}  // namespace
}  // namespace raftd::sim
