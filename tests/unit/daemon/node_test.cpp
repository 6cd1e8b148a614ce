// Tests how a member interprets its files and settings at startup, and how it behaves as a running process.
#include <gtest/gtest.h>

#include "daemon/log/black_box.h"
#include "daemon/startup.h"
#include "tests/unit/daemon/observed_harness.h"

namespace raftd::sim {
namespace {

// If the entry were skipped, the member would count votes in an outdated configuration.
TEST(NodeStart, UndecodableMembershipEntryIsCorruption) {
    snapshot::CurrentManifest current;
    current.genesis = NodeHarness().genesis;
    wal::RecoveryResult recovered;
    recovered.configs.push_back({Index{7}, {std::byte{0xff}}});
    const auto configs = daemon::recover_configs(current, recovered);
    ASSERT_FALSE(configs);
    EXPECT_EQ(configs.error().code, Errc::damaged);
    EXPECT_NE(configs.error().message.find("entry 7"), std::string::npos);
}

// An outdated file would point to the address that a member had before it moved.
TEST(NodeStart, UsesClusterTomlAddressesUnlessLogIsNewer) {
    daemon::ClusterConfig config = snapshot::genesis_config(NodeHarness().genesis);
    config.index = Index{5};
    conf::ClusterSpec file;
    for (uint64_t id : {2, 9}) {
        conf::MemberSpec& member = file.members.emplace_back();
        member.name = "n" + std::to_string(id);
        member.id = NodeId{id}, member.peer = "there:7001", member.client = "there:7002";
    }
    file.config_index = 4;
    EXPECT_TRUE(daemon::address_hints_of(file, config).empty());
    file.config_index = 5;
    EXPECT_EQ(daemon::address_hints_of(file, config).size(), 1u) << "9 is not a member";
    file.members.front().name = "draft";
    EXPECT_TRUE(daemon::address_hints_of(file, config).empty()) << "a draft with a copied ID must not move a member";
}

// This happens after `raftctl member add` has created the data directory and before the membership entry
// arrives.
TEST(NodeStart, MemberOutsideConfigurationUsesConfiguredAddresses) {
    SimStorage storage;
    SimWorld world(storage);
    daemon::NodeOptions options;
    snapshot::DataDir dir;
    dir.identity.id = NodeId{4}, dir.identity.name = "n4";
    daemon::EventLog events(world.io().log, world.io().clock);
    const daemon::Context context{.world = world.io(),
                                  .options = options,
                                  .dir = dir,
                                  .events = events,
                                  .members = {},
                                  .address_hints = {},
                                  .log_clock = daemon::LogClock(dir.identity.id, seconds(1), seconds(1))};
    EXPECT_FALSE(daemon::resolve_self(context));
    options.settings.listen_peer = "0.0.0.0:7001";
    EXPECT_TRUE(daemon::resolve_self(context));
    conf::MemberSpec& listed = options.cluster_spec.emplace().members.emplace_back();  // has no id yet
    listed.name = "n4", listed.peer = "n4:7001";
    EXPECT_EQ(daemon::resolve_self(context)->peer, "n4:7001");
}

TEST(NodeProcess, ExpiringAndExpiredCertificatesRaiseDifferentAlarms) {
    ObservedHarness harness;
    harness.options.certificates_expiry_s = kWallStartMs / 1000 + 60;
    harness.options.certificates_warning_s = kWallStartMs / 1000 + 30;
    harness.start();
    EXPECT_FALSE(harness.has_alarm("certificate_expiring"));
    harness.clock.wall_offset_ms = 31'000;
    EXPECT_TRUE(harness.has_alarm("certificate_expiring"));
    harness.clock.wall_offset_ms = 61'000;
    EXPECT_TRUE(harness.has_alarm("certificate_expired"));
}

// A job that runs once a day never shows the member that its one-day certificate was renewed in time.
TEST(NodeProcess, ClientThatLeftBeforeItsCertificateWasDueRaisesNoAlarm) {
    ObservedHarness harness;
    harness.start();
    for (const uint64_t id : {9001, 9002}) {
        const Principal client{harness.genesis.cluster_id, {}, {.read = true}, std::to_string(id)};
        const int64_t warning_s = kWallStartMs / 1000 + (id == 9001 ? 10 : -10);
        harness.inject_event(io::Opened{io::ConnId{id}, io::ConnClass::client, true, "host", client, warning_s});
        harness.inject_event(io::Closed{io::ConnId{id}, io::CloseReason::remote});
    }
    harness.run_for(seconds(20));
    EXPECT_FALSE(harness.has_alarm("client_certificate_expiring client=9001"));
    EXPECT_TRUE(harness.has_alarm("client_certificate_expiring client=9002"));
}

TEST(NodeProcess, GatewayThatMissedItsMembersRenewalRaisesAnAlarm) {
    ObservedHarness harness;
    harness.options.certificates_expiry_s = kWallStartMs / 1000 + 600;
    harness.options.certificates_warning_s = kWallStartMs / 1000 + 300;
    harness.start();
    const io::ConnId conn{9001};
    const Principal gateway{{}, {}, Permissions::all(), "n1", true, {"n1"}};
    harness.inject_event(io::Opened{conn, io::ConnClass::client, true, "host", gateway, kWallStartMs / 1000 + 30});
    EXPECT_FALSE(harness.has_alarm("client_certificate_expiring"));
    harness.clock.wall_offset_ms = 31'000;
    EXPECT_TRUE(harness.has_alarm("client_certificate_expiring client=n1"));
    harness.inject_event(io::Closed{conn, io::CloseReason::remote});
    EXPECT_FALSE(harness.has_alarm("client_certificate_expiring"));
}

// The black box is read only after a failed check, so no other test would notice if it were empty.
TEST(NodeProcess, BlackBoxCanBeReplayed) {
    NodeHarness harness;
    harness.options.black_box = true;
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    const auto replayed = daemon::replay(harness.node().black_box(), [](const std::string&) {});
    ASSERT_TRUE(replayed) << replayed.error().message;
    EXPECT_GT(*replayed, 0u);
}

// If the network layer let such a connection through by mistake, any process at a member's address could
// receive the log.
TEST(NodeProcess, ClosesDialedConnectionWithoutCertificate) {
    ObservedHarness harness;
    harness.options.settings.tls.dir = "/tls";
    harness.start();
    const io::ConnId conn = harness.wait_for_dial("n2:7001");
    harness.inject_event(io::Opened{conn, io::ConnClass::peer_control, false, "played"});
    EXPECT_TRUE(harness.closed.contains(conn));
    const Instant since = harness.kernel.now();
    harness.wait_for_dial("n2:7001");
    EXPECT_LT(harness.kernel.now(), since + seconds(2)) << "n1 must redial without waiting for a response";
    EXPECT_TRUE(harness.unhandled.empty());
}

}  // namespace
}  // namespace raftd::sim
