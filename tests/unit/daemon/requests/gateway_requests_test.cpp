// Tests the registration of gateways: the replicated table, and how a leader grants and ends leases. Without these
// tests, two gateways could coordinate at once, or a restored cluster could trust the tokens of its source.
#include <google/protobuf/text_format.h>
#include <gtest/gtest.h>

#include "base/format.h"
#include "proto/gateways.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"
#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

pb::Request parse_gateway_request(const std::string& text) {
    pb::Request request;
    EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &request)) << text;
    return request;
}

struct GatewayState : testing::Test {
    static constexpr ClusterId kCluster{1, 1};
    daemon::StateLog log;
    state::State state{{}, LogPoint{}, kFirstFeatureLevel};

    void apply(const std::string& text, ClusterId cluster = kCluster) {
        daemon::apply(state, log.add_gateway_request(parse_gateway_request(text), cluster));
    }
    /// Applies a row with a listener called `a`, and with `fields`.
    void change(int id, const std::string& fields = "can_append: true incarnation: 1") {
        apply(fmt::format("change_gateway {{ id: {} listeners {{ name: 'a' }} {} }}", id, fields));
    }
    void store(uint64_t epoch, int serial, const std::string& members) {
        apply(fmt::format("store_groups {{ epoch: {} serial: {} groups {{ name: 'g' {} }} }}", epoch, serial, members));
    }
    const pb::GatewayState& contents() const { return state.gateways().contents(kCluster); }
    uint64_t coordinator() const { return contents().table().coordinator(); }
    uint64_t epoch() const { return contents().table().epoch(); }
};

TEST_F(GatewayState, CoordinatorChangesOnlyWhenItCannotServe) {
    change(1, "incarnation: 1");
    EXPECT_EQ(coordinator(), 0u) << "a gateway that cannot append";
    change(3);
    const uint64_t first = epoch();
    change(2);
    change(1, "incarnation: 1 listeners { name: 'b' }");
    EXPECT_EQ(std::pair(coordinator(), epoch()), std::pair(uint64_t{3}, first));
    change(4, "can_append: true incarnation: 1 listeners { name: 'b' }");
    EXPECT_EQ(coordinator(), 4u) << "the only gateway that can append and has both listeners";
    change(1, "incarnation: 1 state: SILENT");
    const uint64_t second = epoch();
    change(4, "can_append: true incarnation: 2 listeners { name: 'b' }");
    EXPECT_GT(epoch(), second) << "a new process knows none of the groups";
    daemon::apply(state, log.change_members({1, 2, 3}));
    EXPECT_EQ(contents().table().gateways_size(), 3);
    EXPECT_EQ(coordinator(), 2u);
}

TEST_F(GatewayState, FailedStandaloneGatewayStaysUntilItStopsOrHasASuccessor) {
    const auto change_named = [this](uint64_t id, const char* name, const char* to) {
        apply(fmt::format("change_gateway {{ id: {} name: '{}' is_standalone: true state: {} }}", id, name, to));
        std::vector<uint64_t> ids;
        for (const pb::GatewayInfo& row : contents().table().gateways()) ids.push_back(row.id());
        return ids;
    };
    using Ids = std::vector<uint64_t>;
    constexpr uint64_t kRandom = uint64_t{1} << 63;
    change_named(1, "a", "LIVE");
    change_named(1, "a", "SILENT");
    EXPECT_EQ(change_named(2, "a", "LIVE"), (Ids{1, 2})) << "another broker ID is another gateway";
    change_named(1, "a", "STOPPED");
    EXPECT_EQ(change_named(2, "a", "STOPPED"), Ids{});

    change_named(kRandom, "a", "LIVE");
    change_named(kRandom, "a", "DISCONNECTED");
    EXPECT_EQ(change_named(kRandom + 1, "b", "LIVE"), (Ids{kRandom, kRandom + 1}));
    EXPECT_EQ(change_named(kRandom + 2, "a", "LIVE"), (Ids{kRandom + 1, kRandom + 2}));
    change_named(kRandom + 3, "b", "LIVE");
    EXPECT_EQ(change_named(kRandom + 1, "b", "SILENT"), (Ids{kRandom + 2, kRandom + 3})) << "the successor came first";
}

TEST_F(GatewayState, FailedStandaloneGatewayMakesWayForALiveOne) {
    for (int id = 1; std::cmp_less_equal(id, proto::kStandaloneGatewaysMax); ++id) change(id, "is_standalone: true");
    for (const int id : {1, 2, 3}) change(id, "is_standalone: true state: SILENT");
    change(2, "is_standalone: true");
    EXPECT_NE(proto::find_gateway(contents().table(), 3), nullptr);
    change(1000, "is_standalone: true");
    EXPECT_NE(proto::find_gateway(contents().table(), 1000), nullptr);
    EXPECT_EQ(proto::find_gateway(contents().table(), 3), nullptr);
    EXPECT_EQ(proto::count_standalone(contents().table()), proto::kStandaloneGatewaysMax);
}

TEST_F(GatewayState, DelayedOrFencedStoreHasNoEffect) {
    change(1);
    store(epoch(), 2, "members {} members {}");
    store(epoch(), 1, "members {}");
    store(epoch() + 1, 3, "members {}");
    EXPECT_EQ(contents().groups(0).members_size(), 2);
    change(1, "can_append: true incarnation: 2");
    store(epoch(), 1, "");
    EXPECT_EQ(contents().groups_size(), 0);
}

TEST_F(GatewayState, ContentsBelongToOneClusterAndSurviveTheStore) {
    EXPECT_FALSE(state.encode().keys.contains("w"));
    change(1);
    store(epoch(), 1, "members {}");
    apply("change_tokens { put { name: 'b' } put { name: 'a' } put { name: 'c' } }");
    apply("change_tokens { revoke: 'b' put { name: 'c' hash: 'new' } }");
    EXPECT_EQ(contents().tokens().tokens_size(), 2);
    EXPECT_EQ(contents().tokens().tokens(1).hash(), "new");
    snapshot::MemoryStore saved;
    ASSERT_TRUE(saved.write(state.encode()));
    EXPECT_EQ(state::State::load({}, saved)->digest(), state.digest());
    saved.keys["w"].pop_back();
    EXPECT_FALSE(state::State::load({}, saved));

    const ClusterId restored{2, 2};
    EXPECT_EQ(state.gateways().contents(restored).ByteSizeLong(), 0u);
    apply("change_gateway { id: 7 }", restored);
    EXPECT_EQ(state.gateways().contents(restored).table().gateways_size(), 1);
    EXPECT_FALSE(state.gateways().contents(restored).has_tokens());
    EXPECT_EQ(state.gateways().contents(restored).groups_size(), 0);
}

TEST_F(GatewayState, NumberOfTokensIsBounded) {
    const auto accepts = [&](const std::string& changes) {
        apply("change_tokens { " + changes + " }");
        return contents().tokens().version() == raw(state.applied());
    };
    std::string all;
    for (uint64_t i = 0; i < proto::kTokensMax; ++i) all += fmt::format("put {{ name: '{}' }} ", i);
    EXPECT_TRUE(accepts(all));
    EXPECT_FALSE(accepts("put { name: 'extra' }"));
    EXPECT_TRUE(accepts("put { name: '0' hash: 'new' }")) << "a replacement needs no further row";
    EXPECT_TRUE(accepts("revoke: '1' put { name: 'extra' }"));
    EXPECT_EQ(contents().tokens().tokens_size(), 10'000);
}

TEST_F(GatewayState, PermissionsOfAllTokensAreBounded) {
    const auto put = [&](const char* name, uint64_t bytes, const char* more = "") {
        apply(fmt::format("change_tokens {{ {} put {{ name: '{}' permissions: '{}' }} }}", more, name,
                          std::string(bytes, 'x')));
        return contents().tokens().version() == raw(state.applied());
    };
    constexpr uint64_t kHalf = proto::kTokenPermissionBytesMax / 2;
    EXPECT_TRUE(put("a", kHalf));
    EXPECT_FALSE(put("b", kHalf + 1));
    EXPECT_TRUE(put("b", kHalf));
    EXPECT_GT(state.gateways().memory_bytes(), proto::kTokenPermissionBytesMax);
    EXPECT_TRUE(put("b", kHalf)) << "a replaced token no longer counts";
    EXPECT_FALSE(put("c", 1));
    EXPECT_TRUE(put("c", 1, "revoke: 'a'"));
}

struct GatewayRequests : testing::Test {
    NodeHarness harness;

    void SetUp() override {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
    }
    pb::Response heartbeat(const std::string& fields) {
        return harness.rpc(parse_gateway_request(
            fmt::format("gateway_heartbeat {{ gateway {{ {} }} feature_level: {} }}", fields, feature_level_max())));
    }
    pb::GatewayTable table() {
        return harness.rpc(parse_gateway_request("status { with_metrics: true }")).status().gateways();
    }
};

TEST_F(GatewayRequests, SilenceEndsALease) {
    EXPECT_EQ(heartbeat("name: 'n1' incarnation: 1 alarms: 'limit'").gateway_lease().id(), 1u);
    EXPECT_GT(heartbeat("is_standalone: true incarnation: 5").gateway_lease().id(), uint64_t{INT32_MAX});
    EXPECT_EQ(table().gateways(0).alarms(0), "limit");
    const Index end = harness.node().log_end().index;
    heartbeat("name: 'n1' incarnation: 1");
    EXPECT_EQ(harness.node().log_end().index, end);
    EXPECT_EQ(table().gateways_size(), 2);
    harness.run_for(seconds(5));
    ASSERT_EQ(table().gateways_size(), 2);
    for (const int row : {0, 1}) EXPECT_EQ(table().gateways(row).state(), pb::GatewayInfo::SILENT);
}

// After a partition, TCP still delivers the last heartbeat and the end of a connection that the gateway has abandoned.
TEST_F(GatewayRequests, LateHeartbeatOnAnAbandonedConnectionDoesNotAffectTheLease) {
    const Principal gateway{harness.genesis.cluster_id, {}, {.read = true, .append = true}, "n1", true};
    const io::ConnId abandoned = harness.connect_client(gateway);
    harness.reconnect_client(gateway);
    const std::string self = "name: 'n1' incarnation: 1 listeners {}";
    const pb::GatewayLease lease = heartbeat(self).gateway_lease();
    ASSERT_EQ(lease.table().coordinator(), 1u);
    const pb::Request request = parse_gateway_request(
        fmt::format("gateway_heartbeat {{ gateway {{ {} }} table_version: {} tokens_version: {} wait_ms: 500 "
                    "feature_level: {} }}",
                    self, lease.table().version(), lease.tokens().version(), feature_level_max()));
    const uint32_t waiting = harness.send_request(request);

    harness.deliver(abandoned, message_frame(proto::FrameType::request, 1000, request), false);
    EXPECT_TRUE(harness.closed.contains(abandoned)) << "a gateway that still uses the connection must leave it";
    harness.post_as_client(io::Closed{abandoned, io::CloseReason::remote});
    harness.run_for(seconds(1));
    EXPECT_TRUE(harness.responses.control[waiting].has_gateway_lease());
    EXPECT_EQ(table().ShortDebugString(), lease.table().ShortDebugString());
}

TEST_F(GatewayRequests, FailedStandaloneGatewayIsForgottenUnlessNoBrokerIsLive) {
    heartbeat("name: 'n1' incarnation: 1");
    heartbeat("name: 'http' is_standalone: true incarnation: 1");
    heartbeat("name: 'broker' id: 1000000 is_standalone: true incarnation: 1 listeners {}");
    harness.run_for(seconds(590));
    EXPECT_EQ(table().gateways_size(), 3);
    harness.run_for(seconds(20));
    ASSERT_EQ(table().gateways_size(), 2);
    EXPECT_EQ(table().gateways(1).name(), "broker");
    heartbeat("name: 'n1' incarnation: 1 listeners {}");
    harness.run_for(seconds(1));
    EXPECT_EQ(table().gateways_size(), 1);
}

TEST_F(GatewayRequests, FailedStandaloneGatewaysDoNotCountTowardTheLimit) {
    for (uint64_t count = 1; count <= proto::kStandaloneGatewaysMax; ++count)
        heartbeat(fmt::format("name: 'g{0}' is_standalone: true incarnation: {0}", count));
    harness.run_for(seconds(10));
    const pb::Status status = harness.rpc(parse_gateway_request("status { with_metrics: true }")).status();
    EXPECT_EQ(proto::count_standalone(status.gateways()), proto::kStandaloneGatewaysMax);
    EXPECT_EQ(status.alarms_size(), 0);
    EXPECT_TRUE(heartbeat("name: 'new' is_standalone: true incarnation: 1000").has_gateway_lease());
}

TEST_F(GatewayRequests, InvalidOrSurplusGatewaysAreRefused) {
    for (const char* fields : {"name: 'n1'", "name: 'other' incarnation: 1", "id: 9 name: 'n1' incarnation: 1",
                               "id: 1 is_standalone: true incarnation: 1", "name: 'n1' incarnation: 1 state: SILENT",
                               "name: 'n1' incarnation: 1 listeners {} listeners {}"})
        EXPECT_TRUE(heartbeat(fields).has_error()) << fields;
    EXPECT_TRUE(heartbeat("name: 'n1' incarnation: 1 alarms: '" + std::string(5000, 'x') + "'").has_error());
    for (uint64_t count = 1; count <= proto::kStandaloneGatewaysMax + 1; ++count)
        EXPECT_EQ(heartbeat(fmt::format("is_standalone: true incarnation: {}", count)).has_error(),
                  count > proto::kStandaloneGatewaysMax);
    EXPECT_FALSE(heartbeat("name: 'n1' incarnation: 1").has_error());
}

TEST_F(GatewayRequests, AnotherCertificateCannotActForAGateway) {
    const auto connect_as = [&](const std::string& name) {
        harness.reconnect_client(Principal{harness.genesis.cluster_id, {}, {.read = true, .append = true}, name, true});
    };
    connect_as("n1");
    const uint64_t epoch = heartbeat("name: 'n1' incarnation: 1 listeners {}").gateway_lease().table().epoch();
    const pb::Request store = parse_gateway_request(fmt::format("store_groups {{ epoch: {} serial: 1 }}", epoch));
    EXPECT_FALSE(harness.rpc(store).has_error());
    connect_as("edge");
    EXPECT_TRUE(harness.rpc(store).has_error());
    EXPECT_TRUE(heartbeat("name: 'n1' incarnation: 1 state: STOPPED").has_error());
}

TEST_F(GatewayRequests, HostNameMustBeThatOfTheGatewaysMember) {
    for (const std::string host : {"n2", "n1"}) {
        harness.reconnect_client(Principal{{}, {}, Permissions::all(), host, true, {host}});
        EXPECT_EQ(heartbeat("name: 'n1' incarnation: 1").has_error(), host == "n2");
    }
}

TEST_F(GatewayRequests, PermissionToAppendComesFromTheCertificate) {
    harness.reconnect_client(Principal{harness.genesis.cluster_id, {}, {.read = true}, "n1", true});
    const pb::GatewayLease lease = heartbeat("name: 'n1' incarnation: 1 can_append: true listeners {}").gateway_lease();
    EXPECT_FALSE(lease.table().gateways(0).can_append());
    EXPECT_EQ(lease.table().coordinator(), 0u);
}

}  // namespace
}  // namespace raftd::sim
