// What a member makes of its files and settings at a start, and of what its process tells it later.
#include <gtest/gtest.h>

#include "daemon/log/black_box.h"
#include "daemon/startup.h"
#include "tests/support/watched_stage.h"

namespace raftd::sim {
namespace {

// Without it the member would count votes in an older configuration.
TEST(NodeStart, AMembershipEntryThatCannotBeReadIsDamage) {
    snapshot::Current current;
    current.genesis = Stage().manifest;
    wal::Recovered found;
    found.configs.push_back({Index{7}, {std::byte{0xff}}});
    const auto configs = daemon::configs_of(current, found);
    ASSERT_FALSE(configs);
    EXPECT_EQ(configs.error().code, Errc::damaged);
    EXPECT_NE(configs.error().what.find("entry 7"), std::string::npos);
}

// An old file would lead back to where a member was before it moved.
TEST(NodeStart, AddressesOfClusterTomlCountUnlessTheLogHasNewerOnes) {
    daemon::Configuration now = snapshot::genesis_configuration(Stage().manifest);
    now.index = Index{5};
    conf::ClusterSpec file;
    for (uint64_t id : {2, 9}) {
        conf::MemberSpec& member = file.members.emplace_back();
        member.id = NodeId{id}, member.peer = "there:7001", member.client = "there:7002";
    }
    file.config_index = 4;
    EXPECT_TRUE(daemon::addresses_of(file, now).empty());
    file.config_index = 5;
    EXPECT_EQ(daemon::addresses_of(file, now).size(), 1u) << "9 is no member";
}

// As when `raftctl member add` has made the directory, and the entry hasn't come yet.
TEST(NodeStart, AMemberThatNoConfigurationNamesListensWhereItsFilesSay) {
    SimStorage storage;
    SimWorld world(storage);
    daemon::NodeOptions options;
    snapshot::DataDir dir;
    dir.identity.id = NodeId{4}, dir.identity.name = "n4";
    daemon::Events events(world.io().log, world.io().clock);
    const daemon::Context context{.world = world.io(),
                                  .options = options,
                                  .dir = dir,
                                  .events = events,
                                  .members = {},
                                  .addresses = {},
                                  .log_clock = daemon::LogClock(dir.identity.id, seconds(1), seconds(1))};
    EXPECT_FALSE(daemon::own_place(context));
    options.settings.listen_peer = "0.0.0.0:7001";
    EXPECT_TRUE(daemon::own_place(context));
    conf::MemberSpec& listed = options.file.emplace().members.emplace_back();  // without an id yet
    listed.name = "n4", listed.peer = "n4:7001";
    EXPECT_EQ(daemon::own_place(context)->peer, "n4:7001");
}

TEST(NodeProcess, ACertificateThatHasEndedIsAnotherAlarmThanOneThatWill) {
    WatchedStage stage;
    stage.options.certificates_end_s = kWallStartMs / 1000 + 60;
    stage.start();
    EXPECT_TRUE(stage.has_alarm("certificate_ends_soon"));
    stage.clock.wall_offset_ms = 61'000;
    EXPECT_TRUE(stage.has_alarm("certificate_ended"));
}

// Only a failed check asks for it, so nothing else would show that it is empty.
TEST(NodeProcess, ItsBlackBoxReplays) {
    Stage stage;
    stage.options.black_box = true;
    stage.start();
    ASSERT_TRUE(stage.lead());
    const auto replayed = daemon::replay(stage.node().black_box(), [](const std::string&) {});
    ASSERT_TRUE(replayed) << replayed.error().what;
    EXPECT_GT(*replayed, 0u);
}

// If the network passed it on by mistake, the log would go to any process at a member's address.
TEST(NodeProcess, WhoIsDialedAndShowsNoCertificateHearsNothing) {
    WatchedStage stage;
    stage.options.settings.tls.folder = "/tls";
    stage.start();
    const io::ConnId conn = stage.next_dial("n2:7001");
    stage.happen(io::Opened{conn, io::ConnClass::peer_control, false, "played"});
    EXPECT_TRUE(stage.closed.contains(conn));
    const Instant since = stage.kernel.now();
    stage.next_dial("n2:7001");
    EXPECT_LT(stage.kernel.now(), since + seconds(2)) << "it doesn't wait for an answer there";
    EXPECT_TRUE(stage.others.empty());
}

}  // namespace
}  // namespace raftd::sim
