// Tests that a member whose log ends before the start of the others' logs catches up from a snapshot, even if
// the transfer is interrupted.
#include <gtest/gtest.h>

#include "daemon/storage/file_fetcher.h"

#include "tests/simulated/cluster/catch_up_fixture.h"

namespace raftd::sim {
namespace {

TEST(SimCatchUp, LaggingMemberInstallsSnapshot) {
    CatchUpFixture world(31);
    const uint32_t member = world.follower();
    world.fall_behind(member);
    world.cluster.start(member);
    world.expect_all_equal();
    EXPECT_EQ(world.install_count(), 1u);
}

TEST(SimCatchUp, InstalledSnapshotSurvivesPowerLoss) {
    CatchUpFixture world(32);
    const uint32_t member = world.follower();
    world.fall_behind(member);
    world.cluster.start(member);
    world.run_until([&] { return world.install_count() == 1; });
    world.cluster.cut_power(member, CrashPolicy::lose_all());
    world.run_for(milliseconds(100));
    world.cluster.start(member);
    world.expect_all_equal();
    EXPECT_EQ(world.install_count(), 1u);
}

// Data lost by a failed sync can still be read from the page cache. The resumed transfer must not assume that
// this data is on disk.
TEST(SimCatchUp, RewritesDataLostByFailedSync) {
    CatchUpFixture world(33);
    const uint32_t member = world.follower();
    world.fall_behind(member);
    SimStorage& storage = world.cluster.storage(member);
    world.cluster.expect_sync_failure(member);
    uint64_t failed = 0;
    storage.fault_hook = [&failed](uint64_t, const DiskCall& call) {
        const bool fails = failed == 0 && call.op == DiskOp::sync && call.path.ends_with(".part");
        failed += fails;
        return DiskFault{fails ? EIO : 0};
    };
    world.cluster.start(member);
    world.run_until([&] { return failed == 1 && !world.cluster.is_up(member); });
    world.cluster.start(member);
    world.run_until([&] { return world.install_count() == 1; });
    world.cluster.cut_power(member, CrashPolicy::lose_all());
    world.run_for(milliseconds(100));
    world.cluster.start(member);
    world.expect_all_equal();
}

TEST(SimCatchUp, DiscardsAPartialFileThatEndsInABadSector) {
    CatchUpFixture world(34);
    const uint32_t member = world.follower();
    world.fall_behind(member);
    std::optional<std::string> bad_file;  // empty once the file was removed
    world.cluster.storage(member).fault_hook = [&bad_file](uint64_t, const DiskCall& call) {
        const bool continues_file = call.op == DiskOp::write && call.offset != 0 && call.path.ends_with(".part");
        if (!bad_file && continues_file) bad_file = call.path;
        if (call.op == DiskOp::remove && call.path == bad_file) bad_file->clear();
        return DiskFault{call.op == DiskOp::write && call.path == bad_file ? EIO : 0};
    };
    world.cluster.start(member);
    world.expect_all_equal();
    EXPECT_EQ(bad_file, "");
}

// Kills the member or its source, or cuts their power, at random points of the transfer.
TEST(SimCatchUp, ResumesAfterCrashAtAnyPoint) {
    uint64_t crashes = 0;
    for (uint64_t seed = 100; seed < 140; ++seed) {
        SCOPED_TRACE("seed " + std::to_string(seed));
        CatchUpFixture world(seed);
        Random random(seed);
        const uint32_t member = world.follower();
        world.fall_behind(member);
        world.cluster.start(member);
        for (int round = 0; round < 8; ++round) {
            world.run_for(Duration{static_cast<int64_t>(random.below(60'000'000))});
            const uint32_t victim = random.chance(0.7) ? member : world.leader();
            if (victim == 0 || !world.cluster.is_up(victim)) continue;
            if (random.chance(0.5))
                world.cluster.kill(victim);
            else
                world.cluster.cut_power(victim, CrashPolicy::sample(random));
            ++crashes;
            world.run_for(milliseconds(20));
            world.cluster.start(victim);
        }
        world.expect_all_equal();
        if (testing::Test::HasFailure()) return;
    }
    EXPECT_GT(crashes, 200u);
}

enum class LagKind : uint8_t {
    empty_log,  // the member fell behind right after the cluster was created
    old_log,
    old_tail,  // a partitioned leader with uncommitted entries
};
enum class Interruption : uint8_t { none, leader_change, killed, power_loss, stopped };

/// Makes a member fall behind, brings it back and returns its number.
uint32_t make_lagging_member(CatchUpFixture& world, LagKind lag) {
    const uint32_t member = lag == LagKind::old_tail ? world.leader() : world.follower();
    const Index last = world.cluster.node(member)->core().last();
    if (lag == LagKind::old_tail)
        world.isolate(member, true);
    else
        world.cluster.kill(member);
    world.run_until([&] {
        const uint32_t leader = world.leader();
        return leader != 0 && leader != member && world.needs_snapshot(member, last);
    });
    world.run_for(seconds(1));
    if (lag == LagKind::old_tail)
        world.isolate(member, false);
    else
        world.cluster.start(member);
    return member;
}

void interrupt(CatchUpFixture& world, uint32_t member, Interruption interruption) {
    const uint32_t victim = interruption == Interruption::leader_change ? world.leader() : member;
    if (victim == 0 || !world.cluster.is_up(victim)) return;
    switch (interruption) {
        case Interruption::none: return;
        case Interruption::leader_change:
        case Interruption::killed: world.cluster.kill(victim); break;
        case Interruption::power_loss: world.cluster.cut_power(victim, CrashPolicy::lose_all()); break;
        case Interruption::stopped:
            world.cluster.stop(victim);
            world.run_until([&] { return !world.cluster.is_up(victim); });
            break;
    }
    world.run_for(milliseconds(300));
    world.cluster.start(victim);
}

// Varies how much log the others keep, where the member's log ends and what interrupts the transfer.
TEST(SimCatchUp, SucceedsForEveryKindOfLagAndInterruption) {
    uint64_t seed = 200, installed = 0;
    for (uint64_t keep : {uint64_t{0}, uint64_t{2}}) {
        for (LagKind lag : {LagKind::empty_log, LagKind::old_log, LagKind::old_tail}) {
            for (Interruption interruption : {Interruption::none, Interruption::leader_change, Interruption::killed,
                                              Interruption::power_loss, Interruption::stopped}) {
                SCOPED_TRACE("keep " + std::to_string(keep) + " lag " + std::to_string(static_cast<int>(lag)) +
                             " interruption " + std::to_string(static_cast<int>(interruption)));
                ClusterOptions options = no_log_kept();
                options.wal_keep_bytes = keep * options.segment_bytes;
                options.transfer_part_bytes = 1024;
                CatchUpFixture world(++seed, options, lag == LagKind::empty_log ? Duration{} : seconds(2));
                const uint32_t member = make_lagging_member(world, lag);
                world.run_for(milliseconds(5 + 7 * static_cast<int64_t>(seed % 9)));
                interrupt(world, member, interruption);
                world.expect_all_equal();
                installed += world.install_count();
                if (testing::Test::HasFailure()) return;
            }
        }
    }
    EXPECT_GE(installed, 30u);
}

/// Measures the snapshot bytes that the other members have sent and that `member` has stored, including
/// partial files.
struct TransferMeter {
    CatchUpFixture& world;
    const uint32_t member;
    uint64_t initial_bytes = 0;  // stored before the transfer

    TransferMeter(CatchUpFixture& fixture, uint32_t to) : world(fixture), member(to) {
        initial_bytes = bytes_received();
    }
    uint64_t bytes_received() const {
        uint64_t bytes = 0;
        const SimStorage& storage = world.cluster.storage(member);
        for (const std::string& path : storage.paths())
            if (path.ends_with(".part") || path.ends_with(".zst") || path.find("/state-") != path.npos)
                bytes += storage.size_of(path);
        return bytes - initial_bytes;
    }
    uint64_t bytes_sent() const {
        uint64_t bytes = 0;
        for (uint32_t i = 1; i <= world.cluster.count(); ++i) {
            const std::string text = world.cluster.is_up(i) ? world.cluster.node(i)->dump() : "";
            const size_t at = text.find("files_sent_bytes=");
            if (i != member && at != text.npos) bytes += std::stoull(text.substr(at + 17));
        }
        return bytes;
    }
};

// The member is killed repeatedly while it fetches a large archive. Each kill may cause only the chunks in
// flight to be sent again, plus one byte per partial file, which the member requests to identify the source's
// file. There are up to three partial files: the state, the archive being verified and the next archive.
TEST(SimCatchUp, InterruptedTransferResendsOnlyChunksInFlight) {
    ClusterOptions options = no_log_kept();
    options.state.archive = {.bytes = 256u << 10, .entries = 65'536};
    options.transfer_part_bytes = 512;
    CatchUpFixture world(33, options);
    const uint32_t member = world.follower();
    world.fall_behind(member);
    world.writer->set_appending(false);
    world.run_for(seconds(3));
    TransferMeter transfer(world, member);
    constexpr uint64_t kFilesBegun = 3;
    uint64_t parts = 0, resent = 0;
    world.cluster.checker().on_frame = [&](uint32_t, uint32_t to, const std::string& text) {
        if (to == member && text.starts_with("file-part")) ++parts;
    };
    world.cluster.start(member);
    uint64_t kills = 0;
    while (world.install_count() == 0 && kills < 20) {
        const uint64_t before = parts;
        world.run_until([&] { return parts >= before + 40 || world.install_count() != 0; });
        if (world.install_count() != 0) break;
        world.cluster.kill(member);
        ++kills;
        world.run_for(milliseconds(50));  // lets the source stop sending
        const uint64_t lost = transfer.bytes_sent() - transfer.bytes_received() - resent;
        EXPECT_LE(lost, daemon::FileFetcher::kChunksInFlightMax * options.transfer_part_bytes + kFilesBegun);
        resent += lost;
        world.cluster.start(member);
    }
    EXPECT_LE(transfer.bytes_sent(), transfer.bytes_received() + resent + kFilesBegun) << "after the last kill";
    world.expect_all_equal();
    EXPECT_GE(kills, 3u);
    uint64_t bytes = 0, files = 1;
    for (const auto& archive : world.cluster.node(member)->snapshot()->archives) {
        bytes += archive.file_bytes;
        ++files;
    }
    bytes += world.cluster.node(member)->snapshot()->state.bytes;
    const uint64_t needed_parts = bytes / options.transfer_part_bytes + files + 1;
    EXPECT_LE(parts, needed_parts + kills * (daemon::FileFetcher::kChunksInFlightMax + kFilesBegun));
}

// The member sends no requests while the rate limit or its own disk delays it. That must not count as a
// connection timeout.
TEST(SimCatchUp, RateLimitDoesNotTimeOutConnection) {
    ClusterOptions options = no_log_kept();
    options.transfer_rate = options.transfer_part_bytes / 3;  // 3 s per chunk
    CatchUpFixture world(41, options, milliseconds(500));
    const uint32_t member = world.follower();
    world.fall_behind(member);
    world.run_for(milliseconds(600));  // makes the snapshot large enough for many pauses
    world.writer->set_appending(false);
    world.run_for(seconds(3));
    int manifests = 0, parts = 0;
    world.cluster.checker().on_frame = [&](uint32_t from, uint32_t to, const std::string& text) {
        manifests += from == member && text.starts_with("file-ask  ");
        parts += to == member && text.starts_with("file-part");
    };
    world.cluster.start(member);
    world.run_until([&] { return world.install_count() == 1; });
    EXPECT_EQ(manifests, 1);
    EXPECT_GT(parts, 10);
    world.expect_all_equal();
}

// New snapshots are taken faster than a snapshot can be transferred. The source must keep the state file and
// the log after it until the transfer completes.
TEST(SimCatchUp, CompletesWhileSourceTakesNewerSnapshots) {
    for (const uint64_t seed : {31, 34, 37, 40}) {
        SCOPED_TRACE(seed);
        ClusterOptions options = no_log_kept();
        options.transfer_part_bytes = 512;
        options.transfer_rate = 40'000;  // the transfer of a state file outlasts the 0.3 s snapshot interval
        CatchUpFixture world(seed, options, seconds(5));
        const uint32_t member = world.follower();
        world.fall_behind(member);
        world.cluster.start(member);
        world.run_until([&] { return world.install_count() >= 1; });
        world.run_for(seconds(10));
        EXPECT_EQ(world.install_count(), 1u);
        world.expect_all_equal();
    }
}

// The core streams entries that have left the leader's buffer. The entries are too large for a probe, so each
// retransmission begins while the leader is still reading later entries, which the follower will reject.
TEST(SimCatchUp, CompletesFromDiskIfBufferIsSmallerThanWindow) {
    for (const uint64_t seed : {1, 2, 3}) {
        SCOPED_TRACE(seed);
        const ClusterOptions options{.segment_bytes = 1u << 20,
                                     .buffer_bytes = 32u << 10,
                                     .read_bytes_per_second = 4u << 20,
                                     .batch_bytes_max = 16u << 10,
                                     .in_flight_bytes_max = 16u << 20,
                                     .state = {}};
        CatchUpFixture world(seed, options, Duration{}, 8000);
        const uint32_t member = world.follower();
        world.cluster.kill(member);
        world.run_for(seconds(2));
        world.writer->set_appending(false);
        world.cluster.start(member);
        const Index last = world.cluster.node(world.leader())->core().last();
        world.run_until(
            [&] { return world.cluster.is_up(member) && world.cluster.node(member)->core().last() >= last; },
            seconds(20));
    }
}

// H19: the leader sends more entries at once than the preallocated segments of a young log can hold. If the
// follower accepted them, its vote would wait behind them for free space.
TEST(SimCatchUp, YoungFollowerWithFullDiskCanStillVote) {
    const ClusterOptions options{.segment_bytes = 4u << 20,
                                 .first_segment_bytes = 64u << 10,
                                 .buffer_bytes = 4u << 20,
                                 .batch_bytes_max = 1u << 20,
                                 .in_flight_bytes_max = 4u << 20};
    CatchUpFixture world(42, options, Duration{}, 2000);
    const uint32_t member = world.follower();
    world.isolate(member, true);
    world.cluster.storage(member).set_free_bytes(0);
    world.run_for(seconds(2));
    world.writer->set_appending(false);
    world.isolate(member, false);
    world.run_for(seconds(5));
    EXPECT_LT(world.cluster.node(member)->core().last(), world.cluster.node(world.leader())->core().last());
    const uint32_t old_leader = world.leader();
    world.cluster.kill(old_leader);
    world.run_until([&] { return world.leader() != 0 && world.leader() != old_leader; });
    world.cluster.storage(member).set_capacity(UINT64_MAX);
    world.cluster.start(old_leader);
    world.expect_states_equal();
}

}  // namespace
}  // namespace raftd::sim
