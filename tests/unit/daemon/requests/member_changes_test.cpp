// Tests membership change requests on a real leader, which probes each new member for its identity first.
#include "tests/support/raw_client.h"
#include "tests/support/sim_fixture.h"
#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

struct MemberChangesTest : SimFixture, testing::Test {
    MemberChangesTest() : SimFixture(41) {}
    RawClient requester{kernel, network, 150};

    void SetUp() override {
        start_all();
        requester.connect_to(Cluster::name_of(leader()));
    }
    const pb::Response& await_response(uint32_t stream) {
        run_until([&] { return requester.responses.control.contains(stream); });
        return requester.responses.control[stream];
    }
    pb::MemberList list_members() {
        pb::Request request;
        request.mutable_list_members();
        return await_response(requester.send_request(request)).member_list();
    }
    struct NewMember {
        uint64_t id;
        std::string name, peer;
    };
    /// Requests the current membership plus `added` as learners. Returns the stream id of the request.
    uint32_t add_learners(const std::vector<NewMember>& added) {
        pb::MemberList current = list_members();
        pb::Request request;
        pb::ChangeMembers& change = *request.mutable_change_members();
        change.set_expected_config_index(current.config_index());
        *change.mutable_target() = current.members();
        for (const NewMember& member : added) {
            pb::MemberInfo& info = *change.add_target();
            info.set_id(member.id);
            info.set_name(member.name);
            info.set_peer(member.peer);
            info.set_client(member.name + ":7002");
        }
        return requester.send_request(request);
    }
};

/// Listens on a peer address and responds to a probe only when the test calls accept_hello().
struct FakeNewMember {
    RawClient raw_client;
    FakeNewMember(Kernel& kernel, SimNetwork& network, uint32_t host, const std::string& address)
        : raw_client(kernel, network, host) {
        raw_client.listen(io::ConnClass::peer_control, address);
    }
    bool was_probed() const { return !raw_client.received.empty(); }
    void accept_hello(uint64_t id, uint64_t incarnation) {
        auto hello = parse_message<pb::Hello>(raw_client.received.front().bytes.view());
        EXPECT_TRUE(hello.probe());
        pb::HelloAccept accept;
        accept.set_version(proto::kProtocolVersion);
        *accept.mutable_cluster_id() = hello.cluster_id();
        accept.set_genesis(hello.genesis());
        accept.set_node_id(id);
        accept.mutable_incarnation()->set_high(incarnation);
        accept.mutable_incarnation()->set_low(incarnation);
        accept.set_boot(1);
        accept.set_features(feature_level_max());
        raw_client.send(raw_client.received.front().conn, message_frame(proto::FrameType::hello_accept, 0, accept));
    }
};

// Regression test: a rejected change leaves its probes in flight. Their results used to reach the next change
// if that added the same id at another address, so the wrong data directory became the new member (P6).
TEST_F(MemberChangesTest, StaleProbeResultDoesNotAffectLaterChange) {
    FakeNewMember first(kernel, network, 151, "first:7001"), second(kernel, network, 152, "second:7001");
    uint32_t refused = add_learners({{4, "n4", "first:7001"}, {5, "n5", "nobody:7001"}});
    run_until([&] { return first.was_probed(); });
    ASSERT_TRUE(await_response(refused).has_error());
    EXPECT_NE(await_response(refused).error().message().find("n5 at nobody:7001"), std::string::npos)
        << await_response(refused).error().message();

    uint32_t accepted = add_learners({{4, "n4", "second:7001"}});
    run_until([&] { return second.was_probed(); });
    first.accept_hello(4, 111);
    run_for(milliseconds(100));
    EXPECT_FALSE(requester.responses.control.contains(accepted)) << "only the stale probe has a response";
    second.accept_hello(4, 222);
    const pb::Response& response = await_response(accepted);
    ASSERT_TRUE(response.has_member_list()) << response.error().message();
    pb::MemberList current = list_members();
    ASSERT_EQ(current.members_size(), 4);
    EXPECT_EQ(current.members(3).peer(), "second:7001");
    EXPECT_EQ(current.members(3).incarnation().high(), 222u);
}

// The leader must validate the request because raftctl is not the only client. A rejected change probes no
// member and leaves the membership unchanged.
TEST_F(MemberChangesTest, RejectsInvalidTargetMembership) {
    FakeNewMember new_member(kernel, network, 151, "first:7001");
    const auto add_error = [&](const std::vector<NewMember>& added) {
        return await_response(add_learners(added)).error().message();
    };
    const NewMember valid{4, "n4", "first:7001"};
    EXPECT_EQ(add_error({{0, "n4", "first:7001"}}), "n4: the member ID is missing");
    EXPECT_EQ(add_error({{4, "4 n", "first:7001"}}), "invalid member name `4 n`");
    EXPECT_EQ(add_error({{4, "n4", "first"}}), "n4: `first` is not a valid HOST:PORT address");
    const std::string too_long = "first:" + std::string(300, '0') + "7001";
    EXPECT_EQ(add_error({{4, "n4", too_long}}), "n4: an address is too long");
    EXPECT_EQ(add_error({valid, {5, "n4", "second:7001"}}), "`n4` appears twice in the requested membership");
    EXPECT_EQ(add_error({valid, {4, "n5", "second:7001"}}), "a member ID appears twice in the requested membership");
    std::vector<NewMember> many;
    for (uint64_t id = 4; id <= 17; ++id)
        many.push_back({id, "n" + std::to_string(id), "n" + std::to_string(id) + ":7001"});
    EXPECT_NE(add_error(many).find("at most 9 voters and 16 members"), std::string::npos) << add_error(many);
    EXPECT_FALSE(new_member.was_probed());
    EXPECT_EQ(list_members().members_size(), 3);
}

// An address change must not promote a learner, which would change the quorum without a request to do so.
TEST_F(MemberChangesTest, AddressChangeDoesNotPromoteLearner) {
    FakeNewMember learner(kernel, network, 151, "first:7001");
    const uint32_t added = add_learners({{4, "n4", "first:7001"}});
    run_until([&] { return learner.was_probed(); });
    learner.accept_hello(4, 111);
    ASSERT_TRUE(await_response(added).has_member_list()) << await_response(added).error().message();
    run_until([&] { return list_members().settled(); });

    const pb::MemberList before = list_members();
    pb::Request request;
    pb::ChangeMembers& change = *request.mutable_change_members();
    change.set_expected_config_index(before.config_index());
    *change.mutable_target() = before.members();
    change.mutable_target(3)->set_peer("second:7001");
    const uint32_t moved = requester.send_request(request);
    ASSERT_TRUE(await_response(moved).has_member_list()) << await_response(moved).error().message();
    run_for(seconds(3));
    const pb::MemberList current = list_members();
    ASSERT_EQ(current.members_size(), 4);
    EXPECT_TRUE(current.settled());
    EXPECT_EQ(current.members(3).peer(), "second:7001");
    EXPECT_FALSE(current.members(3).voter() || current.members(3).promote());
    EXPECT_EQ(current.members(3).incarnation().high(), 111u);
}

// Right after a link is restored, the leader does not know yet that the voter is reachable. A change that
// needs the voter waits up to one election timeout for its response before it is rejected.
TEST_F(MemberChangesTest, WaitsForVoterWhoseLinkWasJustRestored) {
    const uint32_t leader_id = leader();
    std::vector<uint32_t> others;
    for (uint32_t i = 1; i <= 3; ++i)
        if (i != leader_id) others.push_back(i);
    auto remove_leader = [&] {
        pb::MemberList current = list_members();
        pb::Request request;
        pb::ChangeMembers& change = *request.mutable_change_members();
        change.set_expected_config_index(current.config_index());
        for (const pb::MemberInfo& info : current.members())
            if (info.id() != leader_id) *change.add_target() = info;
        return requester.send_request(request);
    };
    network.block_link(leader_id, others[0], true);
    network.block_link(others[0], leader_id, true);
    run_for(milliseconds(1500));
    ASSERT_EQ(leader(), leader_id);
    uint32_t refused = remove_leader();
    ASSERT_TRUE(await_response(refused).has_error()) << "one of the two remaining voters is partitioned";
    EXPECT_NE(await_response(refused).error().message().find("majority"), std::string::npos);

    uint32_t accepted = remove_leader();
    run_for(milliseconds(100));
    network.block_link(leader_id, others[0], false);
    network.block_link(others[0], leader_id, false);
    EXPECT_TRUE(await_response(accepted).has_member_list()) << await_response(accepted).error().message();
}

// Once a snapshot has dropped a membership entry, only the replicated state records the ids that the entry
// used.
TEST(MemberIds, IdRecordedOnlyInStateIsNotReused) {
    NodeHarness harness;
    auto before = daemon::genesis_config(harness.genesis);
    before.membership.current.push_back({NodeId{9}, true, false, 0});
    before.infos[NodeId{9}] = {NodeId{9}, "n9", "n9:7001", "n9:7002", {}, true, 0};
    const state::State state(harness.options.state_limits, snapshot::genesis_point(harness.genesis),
                             harness.genesis.feature_level, before);
    state::StoreBatch batch = state.encode();
    batch.marker = {harness.genesis.cluster_id, harness.genesis.members[0].incarnation, state.point()};
    ASSERT_TRUE((*SimStoreFactory(harness.store).open())->write(batch).has_value());

    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    EXPECT_EQ(harness.node().state().used_ids().size(), 4u);
    pb::Request list;
    list.mutable_list_members();
    EXPECT_EQ(harness.rpc(list).member_list().next_id(), 10u);
    pb::Response refused = harness.rpc(harness.change_members_request({1, 2, 3}, {9}));
    ASSERT_TRUE(refused.has_error());
    EXPECT_EQ(static_cast<Reason>(refused.error().reason()), Reason::member_id_reused) << refused.error().message();
    // A single request must not exhaust the id space either.
    refused = harness.rpc(harness.change_members_request({1, 2, 3}, {5000}));
    EXPECT_NE(refused.error().message().find("the next free ID (10)"), std::string::npos) << refused.error().message();
    EXPECT_TRUE(harness.rpc(harness.change_members_request({1, 2, 3}, {10})).has_member_list());
}

}  // namespace
}  // namespace raftd::sim
