// Tests how a running member responds to blank volumes. The simulator's profile `bootstrap` covers the entire protocol,
// but has only honest volumes with identical settings.
#include <gtest/gtest.h>

#include "base/features.h"
#include "daemon/config_history.h"
#include "proto/serialize.h"
#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

struct JoinServiceTest : testing::Test {
    NodeHarness harness;
    uint64_t last_conn = 1'000'000;

    void start(bool accepts_joins = true) {
        harness.options.accepts_joins = accepts_joins;
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
    }
    pb::JoinRequest request_of(const std::string& name, const std::string& host = {}) const {
        pb::JoinRequest request;
        request.set_name(name);
        request.set_peer((host.empty() ? name : host) + ":7001");
        request.set_client((host.empty() ? name : host) + ":7002");
        proto::set_id(*request.mutable_incarnation(), {7, static_cast<uint64_t>(name.back())});
        proto::set_id(*request.mutable_cluster_id(), harness.genesis.cluster_id);
        for (const char* initial : {"n1", "n2", "n3"}) request.add_initial_names(initial);
        request.set_feature_level(feature_level_max());
        return request;
    }
    pb::JoinResponse ask(const pb::JoinRequest& request, const std::optional<Principal>& principal = {}) {
        const io::ConnId conn{++last_conn};
        harness.inject_event(io::Opened{conn, io::ConnClass::peer_control, true, "volume", principal, 0, {!principal}});
        harness.deliver(conn, proto::encode_frame(proto::FrameType::join_request, request), true);
        harness.run_for(milliseconds(50));
        EXPECT_TRUE(harness.closed.contains(conn));
        const auto sent = std::ranges::find(harness.unhandled, conn, &NodeHarness::SentFrame::conn);
        return sent == harness.unhandled.end() ? pb::JoinResponse()
                                               : parse_message<pb::JoinResponse>(sent->payload().view());
    }
    Errc refusal(const pb::JoinRequest& request, const std::optional<Principal>& principal = {}) {
        const Index before = harness.node().config_history().active().index;
        const pb::JoinResponse response = ask(request, principal);
        EXPECT_EQ(harness.node().config_history().active().index, before);
        return static_cast<Errc>(response.refusal().code());
    }
    const daemon::MemberInfos& members() const { return harness.node().config_history().active().infos; }
};

TEST_F(JoinServiceTest, RepeatedRequestGetsTheSameId) {
    start();
    EXPECT_EQ(ask(request_of("n4")).admitted_id(), 0u);
    EXPECT_EQ(ask(request_of("n4")).admitted_id(), 4u);
    EXPECT_EQ(ask(request_of("n4")).admitted_id(), 4u);
    EXPECT_EQ(members().size(), 4u);
}

TEST_F(JoinServiceTest, IdIsWithheldUntilTheAdmissionIsCommitted) {
    start();
    harness.peer(2).acks_upto = harness.peer(3).acks_upto = harness.node().core().last();
    ask(request_of("n4"));
    ASSERT_EQ(members().size(), 4u);
    EXPECT_EQ(ask(request_of("n4")).admitted_id(), 0u);
}

TEST_F(JoinServiceTest, MemberWithoutTheOptionReportsItsClusterButAdmitsNobody) {
    start(false);
    EXPECT_EQ(ask(request_of("n4")).genesis(), snapshot::encode_genesis(harness.genesis));
    EXPECT_EQ(refusal(request_of("n4")), Errc::denied);
}

TEST_F(JoinServiceTest, MemberIsReplacedOnlyAfterItHasBeenDisconnectedForAWhile) {
    start();
    harness.peer(3).mute = true;
    harness.run_for(seconds(5));
    EXPECT_EQ(refusal(request_of("n3")), Errc::conflict);
    EXPECT_EQ(refusal(request_of("n1")), Errc::conflict);
    harness.peer(3).mute = false;
    harness.run_for(seconds(1));
    harness.disconnect(harness.peer(3));
    EXPECT_EQ(refusal(request_of("n3")), Errc::unavailable);
    harness.run_for(seconds(3));
    ask(request_of("n3"));
    harness.run_for(seconds(1));
    EXPECT_EQ(ask(request_of("n3")).admitted_id(), 4u);
    EXPECT_FALSE(members().contains(NodeId{3}));
}

TEST_F(JoinServiceTest, CertificateMustBeForTheHostOfTheName) {
    start();
    harness.disconnect(harness.peer(3));
    harness.run_for(seconds(3));
    const auto issued_for = [](const char* host) { return Principal{.cluster = {}, .hosts = {host}}; };
    EXPECT_EQ(refusal(request_of("n3"), issued_for("n4")), Errc::denied);
    EXPECT_EQ(refusal(request_of("n3", "n3.other"), issued_for("n3.other")), Errc::denied);
    EXPECT_EQ(refusal(request_of("n5", "n4"), issued_for("n4")), Errc::denied);
    EXPECT_EQ(refusal(request_of("n3"), Principal{harness.genesis.cluster_id, NodeId{2}}), Errc::denied);
    ask(request_of("n4", "n4.example"), issued_for("*.example"));
    EXPECT_EQ(members().size(), 4u);
}

TEST_F(JoinServiceTest, LaterMembersBecomeAMajorityOnlyWithAPinnedCluster) {
    start();
    for (const char* name : {"n4", "n5", "n6"}) ask(request_of(name));
    ASSERT_EQ(members().size(), 6u);
    pb::JoinRequest request = request_of("n7");
    EXPECT_EQ(refusal(request), Errc::conflict);
    request.set_is_pinned(true);
    ask(request);
    EXPECT_EQ(members().size(), 7u);
}

TEST_F(JoinServiceTest, TenthVoterIsRefused) {
    start();
    const auto pinned_request_of = [&](const std::string& name) {
        pb::JoinRequest request = request_of(name);
        request.set_is_pinned(true);
        return request;
    };
    for (const char* name : {"n4", "n5", "n6", "n7", "n8", "n9"}) ask(pinned_request_of(name));
    ASSERT_EQ(members().size(), 9u);
    EXPECT_EQ(refusal(pinned_request_of("n10")), Errc::conflict);
}

TEST_F(JoinServiceTest, InvalidRequestChangesNothing) {
    start();
    EXPECT_EQ(refusal(request_of("../a\n", "n4")), Errc::bad_input);
    EXPECT_EQ(refusal(request_of("n4", "0.0.0.0")), Errc::bad_input);
    EXPECT_EQ(refusal(request_of("n4", "n2")), Errc::bad_input);
    pb::JoinRequest request = request_of("n4");
    request.set_feature_level(1);
    EXPECT_EQ(refusal(request), Errc::too_new);
    request = request_of("n4");
    request.clear_incarnation();
    EXPECT_EQ(refusal(request), Errc::bad_input);
    request = request_of("n4");
    request.mutable_cluster_id()->set_high(1);
    ask(request);
    EXPECT_EQ(members().size(), 3u);
}

TEST_F(JoinServiceTest, SurvivorReportsTheLossOfTheQuorum) {
    start();
    for (uint64_t id : {2, 3}) harness.disconnect(harness.peer(id));
    harness.run_for(seconds(5));
    EXPECT_EQ(ask(request_of("n2")).refusal().message(), "the cluster has no leader");
    EXPECT_TRUE(
        ask(request_of("n3")).refusal().hint().ends_with("RAFTD_RECOVER=n1:" + to_hex(harness.genesis.cluster_id)));
    pb::Request status;
    status.mutable_status();
    const pb::Response response = harness.rpc(status);
    EXPECT_EQ(std::ranges::count(response.status().alarms(), "quorum_lost blank=n2,n3"), 1);
}

}  // namespace
}  // namespace raftd::sim
