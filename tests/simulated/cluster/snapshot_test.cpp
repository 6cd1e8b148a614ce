// Tests snapshots under load: creating archives and state files, removing old segments, and restarting.
#include <gtest/gtest.h>

#include "daemon/storage/archive_throttle.h"
#include "snapshot/archive_reader.h"
#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

/// Returns options that keep all segments, so that a member can catch up from the log after any downtime.
ClusterOptions keep_all_segments() {
    ClusterOptions options = small_archives();
    options.wal_keep_bytes = uint64_t{1} << 50;
    options.archives_first = true;
    return options;
}

struct SnapshotTest : SimFixture, testing::Test {
    explicit SnapshotTest(const ClusterOptions& options = small_archives()) : SimFixture(33, options) {}

    void SetUp() override { start_loaded(seconds(10)); }
    Index snapshot_index(uint32_t member) const {
        const auto* snapshot = cluster.node(member)->snapshot();
        return snapshot == nullptr ? Index{} : snapshot->at.index;
    }
    /// Makes all later writes to the member's state files fail with `error`.
    void fail_state_writes(uint32_t member, int error) {
        cluster.storage(member).fault_hook = [this, error](uint64_t, const DiskCall& call) {
            const bool state = call.op == DiskOp::write && call.path.find("/snapshot/state-") != std::string_view::npos;
            failed_writes += state;
            return DiskFault{state ? error : 0};
        };
    }
    uint64_t failed_writes = 0;
    size_t segment_count(uint32_t member) {
        int error = 0;
        return cluster.storage(member).list("/data/wal", error).size();
    }
    /// Verifies that all members have applied the complete log and have identical, readable states and
    /// archives.
    void expect_all_equal() {
        expect_states_equal();
        run_for(seconds(2));
        for (uint32_t i = 1; i <= cluster.count(); ++i) {
            ASSERT_NE(cluster.node(i)->snapshot(), nullptr);
            const auto& archives = cluster.node(i)->snapshot()->archives;
            cluster.checker().check_archives(i, archives);
            EXPECT_EQ(cluster.node(i)->snapshot()->state, cluster.node(1)->snapshot()->state);
            for (const auto& archive : archives) {
                SimFiles files(cluster.storage(i));
                auto verified = snapshot::verify_archive(files, "/data/snapshot", archive.name());
                EXPECT_TRUE(verified) << verified.error().message;
            }
        }
        EXPECT_GT(coverage[CoveragePoint::archives_compared], 0u);
        expect_full_reads();
    }
};

struct LongSnapshotTest : SnapshotTest {
    LongSnapshotTest() : SnapshotTest(keep_all_segments()) {}
};

// If the members wrote at the same time, every majority would include a busy disk and appends would stall.
TEST_F(SnapshotTest, MembersStaggerStateFileWrites) {
    std::map<std::string, std::map<uint32_t, Instant>> write_times;  // by file and member
    for (uint32_t i = 1; i <= cluster.count(); ++i)
        cluster.storage(i).fault_hook = [&, i](uint64_t, const DiskCall& call) {
            if (call.op == DiskOp::write && call.path.find("/snapshot/state-") != std::string_view::npos)
                write_times[std::string(call.path)].emplace(i, kernel.now());
            return DiskFault{};
        };
    run_for(seconds(10));
    for (uint32_t i = 1; i <= cluster.count(); ++i) cluster.storage(i).fault_hook = nullptr;
    size_t staggered = 0;
    for (auto& [file, at] : write_times)
        staggered += at.size() == 3 && at[1] + milliseconds(10) < at[2] && at[2] + milliseconds(10) < at[3];
    EXPECT_GT(staggered, write_times.size() * 3 / 4);
}

TEST_F(SnapshotTest, ArchivesAreIdenticalAndLogIsBounded) {
    // A member keeps two 64 KiB segments, the segments of one archive, the active segment and a preallocated
    // one.
    for (int round = 0; round < 3; ++round) {
        for (uint32_t i = 1; i <= cluster.count(); ++i) {
            EXPECT_GT(snapshot_index(i), Index{500} + 1000u * static_cast<uint64_t>(round));
            EXPECT_GT(cluster.node(i)->core().status().base.index, Index{100});
            EXPECT_LE(segment_count(i), 8u);
        }
        run_for(seconds(10));
    }
    expect_all_equal();
}

// Regression test: a member that started with the commit index at its log base assumed that its oldest known
// configuration was active there, and wrongly told another member that it had been removed.
TEST_F(SnapshotTest, CommitIndexStartsAtSnapshot) {
    const uint32_t member = follower();
    for (uint32_t i = 1; i <= cluster.count(); ++i) cluster.kill(i);
    cluster.start(member);
    const raft::Status view = cluster.node(member)->core().status();
    ASSERT_LT(view.base.index, snapshot_index(member));
    EXPECT_EQ(view.commit, snapshot_index(member));
    for (uint32_t i = 1; i <= cluster.count(); ++i)
        if (i != member) cluster.start(i);
    run_for(seconds(3));
    expect_all_equal();
}

// H5: the log before the latest snapshot is gone, so replaying the log cannot rebuild the state.
TEST_F(SnapshotTest, LostStateStoreIsRebuiltFromSnapshot) {
    for (int round = 0; round < 3; ++round) {
        const uint32_t member = follower();
        const Index at = snapshot_index(member);
        cluster.kill(member);
        if (round == 0) cluster.store(member).delete_all();
        if (round == 1) cluster.store(member).corrupt();
        if (round == 2) cluster.store(member).roll_back(1000);
        cluster.start(member);
        EXPECT_GE(state(member).applied(), at);
        EXPECT_LE(state(member).applied(), at + 200);
        run_for(seconds(3));
    }
    expect_all_equal();
}

// A crash at any disk call must leave a valid snapshot and lose no data.
TEST_F(LongSnapshotTest, SurvivesCrashAtAnyDiskCall) {
    for (uint32_t round = 0; round < 60; ++round) {
        const uint32_t member = round % cluster.count() + 1;
        uint64_t remaining = 1 + kernel.random.below(60);
        cluster.storage(member).fault_hook = [&remaining](uint64_t, const DiskCall& call) {
            const bool is_snapshot_file = call.path.find("/snapshot") != std::string_view::npos;
            if (is_snapshot_file && remaining != 0) --remaining;
            return DiskFault{0, is_snapshot_file && remaining == 0};
        };
        run_until([&] { return !cluster.is_up(member); });
        run_until([&] { return cluster.is_up(member); });
        run_for(milliseconds(1500));
    }
    EXPECT_GE(coverage[CoveragePoint::power_cut_inside_turn], 60u);
    expect_all_equal();
}

// H19: appends continue while snapshots fail, and the alarm clears automatically.
TEST_F(SnapshotTest, WriteErrorRaisesAlarmAndIsRetried) {
    for (int error : {ENOSPC, EIO}) {
        const uint32_t member = leader();
        const Index before = snapshot_index(member);
        cluster.storage(member).fault_hook = [error](uint64_t, const DiskCall& call) {
            const bool writes =
                call.op == DiskOp::write && call.path.find("/snapshot/archive.tmp") != std::string_view::npos;
            return DiskFault{writes ? error : 0, false};
        };
        run_for(seconds(5));
        EXPECT_LE(snapshot_index(member), before + 80);
        EXPECT_NE(cluster.node(member)->dump().find("alarm=snapshot"), std::string::npos);
        const uint64_t acked = writer->acked();
        run_for(seconds(5));
        EXPECT_GT(writer->acked(), acked + 300);
        cluster.storage(member).fault_hook = nullptr;
        run_until([&] {
            return snapshot_index(member) > before + 300 &&
                   cluster.node(member)->dump().find("alarm=snapshot") == std::string::npos;
        });
    }
    expect_all_equal();
}

// Appends have stopped, so no later archive boundary can trigger the snapshot.
TEST_F(SnapshotTest, FailedStateFileWriteIsRetried) {
    const uint32_t member = follower();
    writer->set_appending(false);
    run_until([&] { return writer->outstanding() == 0; });
    run_for(seconds(2));
    const Index before = snapshot_index(member);
    fail_state_writes(member, ENOSPC);
    writer->set_appending(true);
    run_until([&] { return failed_writes > 0; });
    writer->set_appending(false);
    run_for(seconds(3));
    EXPECT_EQ(snapshot_index(member), before);
    EXPECT_NE(cluster.node(member)->dump().find("alarm=snapshot"), std::string::npos);
    cluster.storage(member).fault_hook = nullptr;
    run_until([&] { return snapshot_index(member) > before; });
    EXPECT_EQ(cluster.node(member)->dump().find("alarm=snapshot"), std::string::npos);
    expect_all_equal();
}

TEST_F(SnapshotTest, ShutdownDoesNotWaitForFailingStateFileWrite) {
    const uint32_t member = follower();
    fail_state_writes(member, EIO);
    run_until([&] { return failed_writes > 3; });
    cluster.auto_restart = false;
    const Instant stop_time = kernel.now();
    cluster.stop(member);
    run_until([&] { return !cluster.is_up(member); });
    EXPECT_LT(kernel.now(), stop_time + seconds(1));
}

/// A cluster in which clients write about 1 MB/s and selected members archive only a fraction of that.
struct SlowArchiveWorld : SimFixture {
    // Segments have 64 KiB. Seven may wait for archiving, and a snapshot frees them once seven more are
    // waiting. Four are kept or in use, and the appends in flight fill four more.
    static constexpr size_t kSegmentsMax = 2 * (7 + 4) + 4;
    static constexpr Duration kPieceTime = milliseconds(300);

    static ClusterOptions make_options(uint32_t members) {
        ClusterOptions options = small_archives();
        options.members = members;
        return options;
    }
    SlowArchiveWorld(uint64_t seed, uint32_t members) : SimFixture(seed, make_options(members)) {
        start_loaded(seconds(1), 4000);
    }
    bool has_backlog_alarm(uint32_t member) const {
        return cluster.dump(member).find("alarm=archiving_behind") != std::string::npos;
    }
    size_t max_segment_count() {
        size_t max_count = 0;
        int error = 0;
        for (uint32_t i = 1; i <= cluster.count(); ++i)
            max_count = std::max(max_count, cluster.storage(i).list("/data/wal", error).size());
        return max_count;
    }
    uint64_t acked_in(Duration time) {
        const uint64_t before = writer->acked();
        run_for(time);
        return writer->acked() - before;
    }
    /// Runs `rounds` periods of two seconds. Verifies that appends succeed in each period and that the logs
    /// stay bounded.
    void run_bounded(int rounds) {
        for (int round = 0; round < rounds; ++round) {
            uint64_t acked = 0;
            for (int poll = 0; poll < 20; ++poll) {
                acked += acked_in(milliseconds(100));
                ASSERT_LE(max_segment_count(), kSegmentsMax) << "round " << round;
            }
            ASSERT_GT(acked, 0u) << "round " << round;
        }
    }
};

TEST(SlowArchivesTest, AppendsSlowDownForTheLeaderOrAMajority) {
    for (const std::string slow : {"alone", "leader", "followers"}) {
        SCOPED_TRACE(slow);
        SlowArchiveWorld world(41, slow == "alone" ? 1 : 3);
        for (uint32_t i = 1; i <= world.cluster.count(); ++i)
            if ((i == world.leader()) != (slow == "followers"))
                world.cluster.disk(i).archive_delay = SlowArchiveWorld::kPieceTime;
        ASSERT_NO_FATAL_FAILURE(world.run_bounded(5));
        world.run_until(
            [&] { return world.has_backlog_alarm(slow == "followers" ? world.follower() : world.leader()); });
        for (uint32_t i = 1; i <= world.cluster.count(); ++i) world.cluster.disk(i).archive_delay = {};
        world.run_for(seconds(1));
        for (uint32_t i = 1; i <= world.cluster.count(); ++i) EXPECT_FALSE(world.has_backlog_alarm(i));
        world.expect_states_equal();
    }
}

std::unique_ptr<SimClient> start_client(SlowArchiveWorld& world, uint32_t number, const ClientLoad& load) {
    auto client = std::make_unique<SimClient>(world, world.oracle, number, world.cluster.names(), load);
    client->start();
    return client;
}

TEST(SlowArchivesTest, SmallWritersAreNotThrottledUnlessTheyOutrunArchiving) {
    for (const bool is_leader_slow : {true, false}) {
        SCOPED_TRACE(is_leader_slow);
        SlowArchiveWorld world(41, 3);
        ClientLoad load{.appends_per_second = 2, .window = 1, .batch_max = 1, .reads_per_second = 0};
        const auto light = start_client(world, 2, load);
        world.run_until([&] { return light->acked() != 0; });  // A new client waits for a silent endpoint.
        const uint32_t follower = world.follower(), slow = is_leader_slow ? world.leader() : follower;
        world.cluster.kill(1 + 2 + 3 - follower - world.leader());  // Only the majority's logs are bounded.
        world.cluster.disk(slow).archive_delay = SlowArchiveWorld::kPieceTime;
        world.run_until([&] { return world.has_backlog_alarm(slow); });
        const uint64_t before = light->acked();
        int waiting_ms = 0;
        for (int ms = 0; ms < 10'000; ++ms) {
            world.run_for(milliseconds(1));
            waiting_ms += light->outstanding() != 0;
        }
        ASSERT_GT(light->acked(), before + 5);
        EXPECT_LT(waiting_ms, 20 * static_cast<int>(light->acked() - before));
        load.appends_per_second = 500;
        const auto heavy = start_client(world, 3, load);
        for (int poll = 0; poll < 300; ++poll) {
            world.run_for(milliseconds(100));
            ASSERT_LE(world.max_segment_count(), SlowArchiveWorld::kSegmentsMax);
        }
    }
}

TEST(SlowArchivesTest, FollowerSlowsAppendsOnlyWhenMajorityNeedsIt) {
    SlowArchiveWorld world(44, 3);
    const uint64_t baseline = world.acked_in(seconds(1));
    const uint32_t slow = world.follower();
    world.cluster.disk(slow).archive_delay = SlowArchiveWorld::kPieceTime;
    world.run_until([&] { return world.has_backlog_alarm(slow); });
    EXPECT_GT(world.acked_in(seconds(1)), baseline * 2 / 3);
    world.cluster.kill(1 + 2 + 3 - slow - world.leader());
    world.run_for(milliseconds(500));
    EXPECT_LT(world.acked_in(seconds(1)), baseline / 3);
    const uint64_t acked = world.writer->acked();
    world.run_until([&] { return world.writer->acked() > acked; });
}

TEST(SlowArchivesTest, StalledOrFailingArchivingDoesNotThrottleAppends) {
    for (const bool hangs : {true, false}) {
        SlowArchiveWorld world(45, 1);
        const uint64_t baseline = world.acked_in(seconds(1));
        world.cluster.disk(1).archive_delay = SlowArchiveWorld::kPieceTime;
        world.run_until([&] { return world.has_backlog_alarm(1); });
        world.cluster.disk(1).archive_delay = hangs ? seconds(3600) : Duration{};
        world.cluster.storage(1).fault_hook = [hangs](uint64_t, const DiskCall& call) {
            return DiskFault{!hangs && call.op == DiskOp::write && call.path.ends_with("archive.tmp") ? EIO : 0};
        };
        world.run_for(hangs ? daemon::ArchiveThrottle::kStallTimeout + seconds(1) : milliseconds(1500));
        EXPECT_GT(world.acked_in(seconds(1)), baseline * 2 / 3) << hangs;
        EXPECT_FALSE(world.has_backlog_alarm(1));
    }
}

}  // namespace
}  // namespace raftd::sim
