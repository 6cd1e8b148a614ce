// Tests revoked client certificates against simulated members and gateways. Without these tests, a stolen key could
// keep a connection, or get a new one from a member that has restarted or from a gateway that is cut off.
#include "proto/serialize.h"
#include "tests/simulated/cluster/grants_fixture.h"

namespace raftd::gateway::kafka {
namespace {

struct SimRevocation : testing::Test, GrantsWorld {
    Principal certificate(uint64_t key) const {
        Principal holder = identity("app", "append+read");
        holder.key_id = kKeyIdFlag | key;
        return holder;
    }
    static pb::Request revocation(uint64_t first_key, uint64_t count = 1) {
        pb::Request request;
        for (uint64_t key = first_key; key < first_key + count; ++key)
            request.mutable_change_tokens()->add_revoke_keys()->set_id(kKeyIdFlag | key);
        return request;
    }
    /// Connects `native` to `member`. Returns the code of the rejection, or std::nullopt if the client is admitted.
    std::optional<pb::HelloReject::Code> greet(uint32_t member, const Principal& holder) {
        network.certificates[kNativeHost] = holder;
        native.received.clear();
        // The reset of a rejected connection can overtake the rejection. A real client then connects again too.
        for (int attempt = 0; attempt < 20 && native.received.empty(); ++attempt) {
            native.connect_to(sim::Cluster::name_of(member));
            run_for(milliseconds(50));
        }
        const sim::RawClient::ReceivedFrame& frame = native.received.at(0);
        if (frame.type != static_cast<uint16_t>(proto::FrameType::hello_reject)) return std::nullopt;
        pb::HelloReject reject;
        EXPECT_TRUE(proto::decode_payload(frame.bytes.view(), reject));
        return reject.code();
    }
    bool has_applied_revocation(uint32_t member) {
        return state(member).gateways().contents(cluster.id()).tokens().version() != 0;
    }
    /// Returns true if the connection of `native` still serves a request.
    bool is_native_served() {
        const uint32_t stream = native.send_request(parse("status {}"));
        run_for(seconds(1));
        return native.responses.control.contains(stream);
    }

    const Principal stolen = certificate(1), renewed = certificate(2);
};

TEST_F(SimRevocation, EveryMemberClosesAndRefusesOnlyTheRevokedKey) {
    for (const uint32_t member : {1u, 2u, 3u}) {
        const Principal holder = certificate(10 + member);
        ASSERT_EQ(greet(member, holder), std::nullopt);
        ASSERT_TRUE(is_native_served());
        administer(revocation(10 + member));
        run_for(seconds(1));
        EXPECT_FALSE(is_native_served());
        EXPECT_EQ(greet(member, holder), pb::HelloReject::CERTIFICATE_REVOKED);
        EXPECT_EQ(greet(member, renewed), std::nullopt);
    }
}

TEST_F(SimRevocation, ALaggingMemberClosesTheConnectionWhenItCatchesUp) {
    const uint32_t follower = leader() % 3 + 1;
    const auto separate = [&](bool is_separated) {
        for (const uint32_t other : {1u, 2u, 3u})
            if (other != follower) network.block_link(other, follower, is_separated);
    };
    separate(true);
    administer(revocation(1));
    ASSERT_EQ(greet(follower, stolen), std::nullopt);
    separate(false);
    run_until([&] { return has_applied_revocation(follower); });
    EXPECT_FALSE(is_native_served());
}

TEST_F(SimRevocation, AMemberThatCrashedNeedsNoLeaderToRefuseTheKey) {
    administer(revocation(1));
    run_until([&] { return has_applied_revocation(1); });
    run_for(milliseconds(300));  // less than EndRecorder::kDelay
    for (const uint32_t member : {1u, 2u, 3u}) cluster.kill(member);
    cluster.start(1);
    run_for(seconds(1));
    EXPECT_EQ(greet(1, stolen), pb::HelloReject::CERTIFICATE_REVOKED);
    EXPECT_EQ(greet(1, renewed), std::nullopt);
}

TEST_F(SimRevocation, GatewaysEndStreamsConnectionsAndMemberships) {
    const fakes::FakeResponse& stream = begin_http("GET /v1/records?follow", stolen, "");
    const fakes::FakeResponse& kept_stream = begin_http("GET /v1/records?follow", renewed, "");
    TestClient thief = connect(gate, stolen), owner = connect(gate, renewed);
    const MemberIdentity member = join_alone(thief, "g");
    ASSERT_FALSE(stream.is_finished());
    administer(revocation(1));
    EXPECT_TRUE(stream.aborted);
    EXPECT_TRUE(thief.is_closed());
    EXPECT_FALSE(kept_stream.is_finished());
    run_for(seconds(1));
    EXPECT_EQ(owner.heartbeat(member), ErrorCode::unknown_member_id);
    EXPECT_EQ(http(stolen, "GET /v1/status").status, 401);
    EXPECT_FALSE(connect(gate, stolen).wait());
}

TEST_F(SimRevocation, AGatewayWithoutALeaseServesNoNewRecords) {
    const fakes::FakeResponse& stream = begin_http("GET /v1/records?follow", stolen, "");
    block_responses(leader(), gate, true);
    administer(revocation(1));
    run_until([&] { return registration(gate).state() == Registration::State::expired; });
    EXPECT_TRUE(stream.is_finished());
    EXPECT_EQ(http(stolen, "GET /v1/records").status, 503);
}

TEST_F(SimRevocation, AFullTableRefusesAKeyUntilAnotherIsRemoved) {
    administer(revocation(100, proto::kRevokedKeysMax));
    const client::LeaderResponse refused = call_leader(revocation(1));
    ASSERT_TRUE(refused.error);
    EXPECT_EQ(refused.error->code, Errc::conflict);
    administer(parse(fmt::format("change_tokens {{ unrevoke_keys: {} }}", kKeyIdFlag | 100)));
    administer(revocation(1));
    EXPECT_EQ(greet(leader(), stolen), pb::HelloReject::CERTIFICATE_REVOKED);
    EXPECT_EQ(greet(leader(), certificate(100)), std::nullopt);
}

TEST(RevokedKeys, OnlyTheyMoveToARestoredCluster) {
    const ClusterId original{1, 1}, restored{2, 2};
    pb::TokenTable table;
    for (const uint64_t key : {7u, 3u, 7u}) table.add_revoked_keys()->set_id(kKeyIdFlag | key);
    pb::Command command = state::make_revocation_command(table, original);
    command.mutable_request()->mutable_change_tokens()->add_put()->set_name("alice");
    state::GatewayRegistry registry;
    registry.apply(Index{5}, command);
    registry.apply(Index{6}, state::make_revocation_command(registry.contents(original).tokens(), restored));
    const pb::TokenTable& kept = registry.contents(restored).tokens();
    EXPECT_TRUE(kept.tokens().empty());
    EXPECT_EQ(kept.revoked_keys_size(), 2);
    for (const uint64_t key : {3u, 5u, 7u}) EXPECT_EQ(proto::is_key_revoked(kept, kKeyIdFlag | key), key != 5);
}

}  // namespace
}  // namespace raftd::gateway::kafka
