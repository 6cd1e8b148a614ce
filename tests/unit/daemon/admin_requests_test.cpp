// What an operator asks of one member: its status and events, faults, and plans for changes of the members.
// A wrong answer here sends somebody to repair the wrong thing, or makes a change that was only to be shown.
#include "tests/unit/daemon/fake_leader.h"
#include "tests/unit/daemon/request_fixture.h"

namespace raftd::sim {
namespace {

struct OperatorRequestsTest : RequestFixture, testing::Test {
    OperatorRequestsTest() { harness.options.settings.debug.faults = true; }

    /// Members above 3 are new, and have to be asked who they are.
    pb::Request change_request(const std::vector<uint64_t>& voters, bool dry_run) {
        pb::Request request = harness.change_members_request(voters, {});
        request.mutable_change_members()->set_dry_run(dry_run);
        for (pb::MemberInfo& info : *request.mutable_change_members()->mutable_target())
            if (info.id() > 3) info.clear_incarnation();
        return request;
    }
    /// Answers the newest probe at that member's address.
    void respond_to_probe(uint64_t id, bool is_present) {
        const auto dial = std::find_if(
            harness.dials.rbegin(), harness.dials.rend(),
            [&](const auto& attempt) { return attempt.address == "n" + std::to_string(id) + ":7001"; });
        ASSERT_NE(dial, harness.dials.rend());
        NodeHarness::FakePeer peer;
        peer.id = NodeId{id};
        is_present ? harness.accept_dial(peer, dial->conn) : harness.refuse_dial(peer, dial->conn, {});
    }
    /// As `DROP to n2, `.
    std::string apply_fault(const std::string& fields) {
        const pb::Response response = rpc("fault { for_ms: 60000 " + fields + " }");
        EXPECT_TRUE(response.has_faults()) << response.error().message();
        std::string text;
        for (const pb::ActiveFault& fault : response.faults().faults())
            text += pb::FaultRequest::Kind_Name(fault.kind()) + (fault.outgoing() ? " to " : " from ") +
                    fault.peer() + ", ";
        return text;
    }
};

TEST_F(OperatorRequestsTest, StatusTellsAStalledDiskFromAHandOver) {
    start_as_leader();
    ASSERT_TRUE(rpc("transfer_leader { to: 2 }").has_transfer_started());  // n2 never campaigns
    EXPECT_EQ(status().appends_refused(), "transfer");
    ASSERT_TRUE(harness.run_until([&] { return harness.node().core().accepts_proposals(); }));
    hang_disk(true);
    append(1);
    // It hands over at the end of the turn in which the core learns the time, here from a read.
    post("cursors {}");
    const uint32_t stream = post("status {}");
    advance_clock(seconds(2));
    EXPECT_EQ(wait_for_response(stream).status().appends_refused(), "disk_stalled");
}

// Each start numbers its events from 1 again.
TEST_F(OperatorRequestsTest, EventsGoOnAfterANumberOfTheSameStartOnly) {
    start_as_leader();
    const pb::Events all = rpc("events {}").events();
    ASSERT_GE(all.events_size(), 2);
    const auto after_first = [&](uint64_t boot) {
        return rpc("events { after: 1 boot: " + std::to_string(boot) + " }").events().events_size();
    };
    EXPECT_EQ(after_first(all.boot()), all.events_size() - 1);
    EXPECT_EQ(after_first(all.boot() + 1), all.events_size());
}

TEST_F(OperatorRequestsTest, NoFaultIsMadeUnlessTheSettingsAllowIt) {
    harness.options.settings.debug.faults = false;
    start_as_leader();
    EXPECT_TRUE(is_error(rpc("fault { kind: DISCONNECT for_ms: 1000 }"), Errc::denied, "takes no faults"));
    append(1);
}

TEST_F(OperatorRequestsTest, FaultsAreShownAsTheyWereAskedForUntilTheyAreEnded) {
    start_as_leader();
    EXPECT_EQ(apply_fault("kind: DROP per_million: 1000000 to: 'n3'"), "DROP to n3, ");
    EXPECT_EQ(apply_fault("kind: CLEAR"), "");
    EXPECT_EQ(apply_fault("kind: DUPLICATE per_million: 1"), "DUPLICATE to , DUPLICATE from , ");
    EXPECT_TRUE(is_error(rpc("fault { kind: DUPLICATE for_ms: 1000 }"), Errc::bad_input, "share"));
    EXPECT_EQ(apply_fault("kind: CLEAR"), "");
    EXPECT_EQ(apply_fault("kind: DELAY delay_us: 5 from: 'n2'"), "DELAY from n2, ");
    EXPECT_EQ(apply_fault("kind: DISCONNECT to: 'n3'"), "DISCONNECT to n3, DELAY from n2, ");
    EXPECT_EQ(apply_fault("kind: RECONNECT to: 'n3'"), "DELAY from n2, ");
}

TEST_F(OperatorRequestsTest, OnlyAFollowerThatMayLeadIsMadeToCampaign) {
    const std::string timeout = "fault { kind: TIMEOUT }";
    FakeLeader leader(harness);
    harness.start();
    EXPECT_TRUE(is_error(rpc(timeout), Errc::unavailable, "follows nobody"));
    hang_disk(true);
    leader.log.append("a", leader.term);
    for (int i = 0; i < 60; ++i) leader.send(Index{1}, Index{1});
    EXPECT_TRUE(is_error(rpc(timeout), Errc::unavailable, "can't campaign"));
    hang_disk(false);
    for (int i = 0; i < 10; ++i) leader.send(Index{1}, Index{1});
    harness.peer(3).grants_votes = true;
    EXPECT_EQ(rpc(timeout).faults().term(), raw(leader.term) + 1);
    ASSERT_TRUE(harness.wait_for_leadership());
    EXPECT_TRUE(is_error(rpc(timeout), Errc::conflict, "leads already"));
}

TEST_F(OperatorRequestsTest, ADryRunTellsThePlanAndChangesNothing) {
    start_as_leader();
    const Index before = last();
    pb::MemberPlan plan = harness.rpc(change_request({1, 2}, true)).member_plan();
    ASSERT_EQ(plan.steps_size(), 2);
    EXPECT_EQ(plan.steps(0).members(), "n1 n2 n3 -> n1 n2");
    EXPECT_EQ(plan.steps(0).needs(1), "2 of 2");
    EXPECT_EQ(plan.refused(), "");
    EXPECT_NE(harness.rpc(change_request({}, true)).member_plan().refused().find("no voter"),
              std::string::npos);

    const uint32_t stream = harness.send_request(change_request({1, 2, 3, 4, 5}, true));
    respond_to_probe(5, false);
    respond_to_probe(4, true);
    plan = wait_for_response(stream).member_plan();
    ASSERT_EQ(plan.steps_size(), 2);
    EXPECT_EQ(plan.steps(0).members(), "n1 n2 n3 n4(learner) n5(learner)");
    ASSERT_EQ(plan.missing_size(), 1);
    EXPECT_EQ(plan.missing(0), "n5");

    harness.disconnect(harness.peer(2));
    plan = harness.rpc(change_request({1, 2}, true)).member_plan();
    ASSERT_EQ(plan.missing_size(), 1);
    EXPECT_EQ(plan.missing(0), "n2");
    EXPECT_EQ(last(), before);
}

TEST_F(OperatorRequestsTest, AProbeThatEndsAfterItsChangeWasRefusedBeginsNothing) {
    start_as_leader();
    const Index before = last();
    pb::Request request = change_request({1, 2, 3, 4, 5}, false);
    for (int i : {3, 4}) request.mutable_change_members()->mutable_target(i)->set_voter(false);
    const uint32_t stream = harness.send_request(request);
    respond_to_probe(5, false);
    EXPECT_TRUE(is_error(wait_for_response(stream), Errc::unreachable, "n5 at n5:7001"));
    respond_to_probe(4, true);
    harness.run_for(milliseconds(10));
    EXPECT_FALSE(harness.exit_status());
    EXPECT_EQ(last(), before);
}

TEST_F(OperatorRequestsTest, AChangeThatDependsOnAnImpairedMemberNamesTheCause) {
    start_as_leader();
    const Index before = last();
    for (const auto& [flag, cause] :
         {std::pair{proto::kTrailerDiskFull, "n2 has too little disk space"},
          {proto::kTrailerDiskStalled, "n2 has a disk that does not complete writes"},
          {proto::kTrailerCorrupt, "n2 is repairing a corrupt log"},
          {proto::kTrailerStopping, "n2 is shutting down"},
          {proto::kTrailerDirRemoved, "n2 cannot write because its data directory"}}) {
        harness.peer(2).trailer_flags = flag;
        harness.run_for(milliseconds(300));
        EXPECT_TRUE(is_error(harness.rpc(change_request({1, 2}, false)), Errc::conflict, cause));
        EXPECT_NE(harness.rpc(change_request({1, 2}, true)).member_plan().refused().find(cause),
                  std::string::npos);
    }
    EXPECT_EQ(last(), before);
}

TEST_F(OperatorRequestsTest, AFailedWriteCheckNamesTheMemberAndChangesNothing) {
    start_as_leader();
    harness.peer(2).acks_upto = last();
    const uint32_t stream = harness.send_request(change_request({1, 2}, false));
    EXPECT_FALSE(rpc("list_members {}").member_list().settled());
    EXPECT_TRUE(
        is_error(wait_for_response(stream), Errc::conflict, "write check: n2 did not sync a test entry"));
    const pb::MemberList list = rpc("list_members {}").member_list();
    EXPECT_TRUE(list.settled());
    EXPECT_EQ(list.members_size(), 3);
}

TEST_F(OperatorRequestsTest, AChangeKeepsItsNewAddressesDuringTheWriteCheck) {
    start_as_leader();
    hold_acks(true);
    pb::Request request = change_request({1, 2}, false);
    request.mutable_change_members()->mutable_target(1)->set_client("moved:7002");
    const uint32_t stream = harness.send_request(request);
    harness.run_for(milliseconds(200));
    hold_acks(false);
    const pb::MemberList list = wait_for_response(stream).member_list();
    ASSERT_EQ(list.members_size(), 2);
    EXPECT_EQ(list.members(1).client(), "moved:7002");
}

TEST_F(OperatorRequestsTest, ALeaderThatStepsDownDuringTheWriteCheckSaysSo) {
    start_as_leader();
    hold_acks(true);
    EXPECT_TRUE(is_error(harness.rpc(change_request({1, 2}, false)), Errc::unavailable, "doesn't lead"));
}

TEST_F(OperatorRequestsTest, AMemberWithoutANameIsCalledByItsId) {
    start_as_leader();
    EXPECT_TRUE(is_error(rpc("change_members { target {} }"), Errc::bad_input, "member 0: an id is missing"));
}

// While one name takes the place of another there is one too many. Removing a member would be the wrong hint.
TEST_F(OperatorRequestsTest, AClusterAtItsLimitMayExchangeAMember) {
    harness.genesis.max_members = 3;
    start_as_leader();
    harness.add_peer(4);
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = last() + 1;  // only the write check
    pb::Request request = harness.change_members_request({1, 2}, {4});
    request.mutable_change_members()->mutable_target(0)->set_promote(true);  // means nothing for a voter
    ASSERT_TRUE(harness.rpc(request).has_member_list());
    const pb::MemberList list = rpc("list_members {}").member_list();
    ASSERT_TRUE(list.joint());
    EXPECT_FALSE(list.members(0).promote());
    EXPECT_TRUE(
        is_error(harness.rpc(harness.change_members_request({1, 2, 3}, {4})), Errc::conflict, "under way"));
}

}  // namespace
}  // namespace raftd::sim
