// Tests the raise of the feature level next to gateways and savers of the previous release. Without these tests,
// such a gateway could coordinate groups, and such a saver could copy entries that it does not understand.
#include "base/features.h"
#include "tests/unit/daemon/request_fixture.h"

namespace raftd::sim {
namespace {

struct FeatureRequestsTest : RequestFixture, testing::Test {
    void SetUp() override {
        harness.genesis.feature_level = kFirstFeatureLevel;
        start_as_leader();
    }
    pb::Response heartbeat(uint32_t level) {
        return rpc(
            fmt::format("gateway_heartbeat {{ gateway {{ name: 'n1' incarnation: 1 }} feature_level: {} }}", level));
    }
    pb::Response read_entries(Index after, uint32_t level) {
        return rpc(fmt::format("read_entries {{ after: {} feature_level: {} }}", after, level));
    }
    pb::Response raise() { return rpc("raise_feature {}"); }
};

TEST_F(FeatureRequestsTest, LiveOutdatedGatewayPreventsTheRaise) {
    ASSERT_TRUE(heartbeat(kPreviousFeatureLevel).has_gateway_lease());
    EXPECT_EQ(rpc("features {}").features().gateways(0).level_max(), kPreviousFeatureLevel);
    EXPECT_EQ(raise().features().level(), kPreviousFeatureLevel);
    EXPECT_TRUE(is_error(raise(), Errc::conflict, "by gateway n1 (older version, level 6);"));

    harness.run_for(seconds(5));  // The lease expires.
    EXPECT_TRUE(raise().features().raised());
    EXPECT_TRUE(is_error(heartbeat(kPreviousFeatureLevel), Errc::too_new, "this gateway is too old"));
    EXPECT_TRUE(heartbeat(feature_level_max()).has_gateway_lease());
}

TEST_F(FeatureRequestsTest, ProgramsFromBeforeThePreviousReleaseAreRefused) {
    for (const uint32_t level : {0u, kPreviousFeatureLevel - 1}) {
        EXPECT_TRUE(is_error(heartbeat(level), Errc::too_new, "this gateway is too old"));
        EXPECT_TRUE(is_error(read_entries(Index{}, level), Errc::too_new, "this saver is too old"));
    }
}

TEST_F(FeatureRequestsTest, LevelOfAGatewayStaysOutOfTheLog) {
    ASSERT_TRUE(heartbeat(kPreviousFeatureLevel).has_gateway_lease());
    const Index before = last();
    ASSERT_TRUE(heartbeat(feature_level_max()).has_gateway_lease());
    EXPECT_EQ(last(), before);
}

TEST_F(FeatureRequestsTest, NewLeaderWaitsForTheLevelsOfLiveGateways) {
    ASSERT_TRUE(heartbeat(feature_level_max()).has_gateway_lease());
    start_as_leader();  // A restart loses the leases, as an election does.
    EXPECT_TRUE(is_error(raise(), Errc::unavailable, "feature level of gateway n1"));

    ASSERT_TRUE(heartbeat(feature_level_max()).has_gateway_lease());
    EXPECT_TRUE(raise().features().raised());
}

TEST_F(FeatureRequestsTest, OutdatedGatewayCannotRegisterBeforeTheRaiseIsApplied) {
    hold_acks(true);
    const uint32_t raising = post("raise_feature {}");
    run_turn();
    const uint32_t registering = post("gateway_heartbeat { gateway { name: 'n1' incarnation: 1 } feature_level: 6 }");
    run_turn();
    hold_acks(false);
    EXPECT_TRUE(wait_for_response(raising).features().raised());
    EXPECT_TRUE(is_error(wait_for_response(registering), Errc::too_new, "this gateway"));
}

TEST_F(FeatureRequestsTest, OutdatedSaverReadsOnlyUntilTheRaise) {
    EXPECT_NE(read_entries(Index{}, kPreviousFeatureLevel).log_entries().entries(), "");
    ASSERT_TRUE(raise().features().raised());
    for (const Index after : {Index{}, last()})
        EXPECT_TRUE(is_error(read_entries(after, kPreviousFeatureLevel), Errc::too_new, "this saver"));
    EXPECT_NE(read_entries(Index{}, feature_level_max()).log_entries().entries(), "");
}

TEST_F(FeatureRequestsTest, RaiseLeadsToAManifestOfTheNewLevel) {
    ASSERT_TRUE(raise().features().raised());
    ASSERT_TRUE(harness.run_until([&] { return harness.node().snapshot() != nullptr; }));
    EXPECT_EQ(harness.node().snapshot()->feature_level, feature_level_max());
    EXPECT_NE(harness.node().snapshot()->history, 0u);
}

TEST_F(FeatureRequestsTest, SecondTokenWaitsForTheRaiseAndMustBeValid) {
    const auto rotate = [&](const std::string& previous_hash) {
        return rpc(fmt::format(
            "change_tokens {{ put {{ name: 'a' permissions: 'read' hash: '{}' previous {{ permissions: 'read' "
            "hash: '{}' }} }} }}",
            std::string(64, '2'), previous_hash));
    };
    EXPECT_TRUE(is_error(rotate(std::string(64, '1')), Errc::conflict, "feature level 7"));
    EXPECT_TRUE(is_error(rpc("change_tokens { revoke_hashes: '1' }"), Errc::conflict, "feature level 7"));
    ASSERT_TRUE(raise().features().raised());
    for (const std::string& hash : {std::string("short"), std::string(64, '2')})
        EXPECT_TRUE(is_error(rotate(hash), Errc::bad_input, "invalid"));
    EXPECT_TRUE(rotate(std::string(64, '1')).has_tokens());
}

}  // namespace
}  // namespace raftd::sim
