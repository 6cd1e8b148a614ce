// Tests slow links and slow disks with the default sizes of batches and chunks: the work finishes, the leader stays,
// and what has really stopped is still detected. The simulator's profile `slow` varies the load.
#include "base/transfer.h"
#include "sim/actors/control_client.h"
#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

constexpr uint64_t kOneMegabit = 125'000;  // bytes per second

ClusterOptions with_default_sizes() {
    ClusterOptions options;
    options.use_default_sizes();
    return options;
}

struct SlowCluster : SimFixture {
    std::vector<std::unique_ptr<SimClient>> clients;
    uint64_t elections = 0;

    explicit SlowCluster(const ClusterOptions& options = with_default_sizes()) : SimFixture(1, options) {
        start_all();
        run_for(seconds(1));
        elections = cluster.checker().elections();
    }
    /// Starts a writer that keeps `window` batches of up to `records` records of up to `bytes` in flight.
    SimClient& add_writer(uint32_t window, uint32_t records, uint32_t bytes) {
        const ClientLoad load{.appends_per_second = 100,
                              .window = window,
                              .batch_max = records,
                              .bytes_max = bytes,
                              .reads_per_second = 0,
                              .follow = false,
                              .producer_chance = 1,
                              .is_incompressible = true};
        const auto number = static_cast<uint32_t>(clients.size() + 1);
        clients.push_back(std::make_unique<SimClient>(*this, oracle, number, cluster.names(), load));
        clients.back()->start();
        return *clients.back();
    }
    /// Waits until the followers receive a batch that takes them at least ten more seconds at one megabit.
    void start_long_transfer() {
        network.limit_uplink(leader(), kOneMegabit);
        add_writer(1, 64, 65'000);
        const auto is_long = [](const raft::Status::Follower& to) { return to.in_flight_bytes > 12 * kOneMegabit; };
        run_until([&] { return std::ranges::all_of(cluster.node(leader())->core().status().followers, is_long); });
    }
    void expect_no_failures() {
        EXPECT_EQ(cluster.checker().elections(), elections);
        EXPECT_EQ(coverage[CoveragePoint::append_unknown] + coverage[CoveragePoint::append_refused_client], 0u);
    }
};

TEST(SlowLink, BatchesThatTakeLongerThanEveryTimeoutAreCommitted) {
    SlowCluster slow;
    slow.start_long_transfer();
    const SimClient& small = slow.add_writer(1, 1, 100);
    slow.run_until([&] { return slow.clients[0]->acked() >= 3 && small.acked() >= 2; }, seconds(200));
    slow.expect_no_failures();
}

// Without a window, each small append would wait for 16 MiB of the import.
TEST(SlowLink, AnImportFillsTheLinkButLeavesRoomForOthers) {
    SlowCluster slow;
    slow.network.limit_uplink(slow.leader(), kOneMegabit);
    slow.add_writer(500, 2, 65'000);
    slow.run_for(seconds(5));
    const SimClient& small = slow.add_writer(1, 1, 100);
    const uint64_t bytes_before = slow.network.stats.bytes;
    slow.run_for(seconds(30));
    EXPECT_GE(small.acked(), 12u);
    // The client sends one copy, and the leader two.
    EXPECT_GE(slow.network.stats.bytes - bytes_before, 3 * 30 * kOneMegabit * 7 / 10);
    slow.expect_no_failures();
}

TEST(SlowLink, ALinearizableReadWaitsBehindALongBatch) {
    SlowCluster slow;
    slow.start_long_transfer();
    slow.clients[0]->set_appending(false);
    ControlClient reader(slow.kernel, slow.network, 197);
    reader.restart(slow.cluster.committed_addresses());
    pb::Request request;
    request.mutable_get_topics();
    reader.send(request);
    slow.run_for(seconds(10));
    ASSERT_TRUE(reader.is_pending());
    slow.run_until([&] { return !reader.is_pending(); });
    EXPECT_EQ(reader.session().leader_call().last_error(), nullptr);
}

TEST(SlowLink, ALeaderThatOnlyTricklesIsReplaced) {
    SlowCluster slow;
    const uint32_t old_leader = slow.leader();
    slow.network.limit_uplink(old_leader, kTransferRateMin / 2);
    slow.add_writer(1, 64, 65'000);
    slow.run_until([&] { return slow.leader() != 0 && slow.leader() != old_leader; }, seconds(3));
}

TEST(SlowLink, ALeaderThatIsCutOffDuringATransferIsReplacedAsQuicklyAsEver) {
    SlowCluster slow;
    slow.start_long_transfer();
    const uint32_t old_leader = slow.leader();
    slow.isolate(old_leader, true);
    slow.run_until([&] { return slow.leader() != 0 && slow.leader() != old_leader; }, milliseconds(1100));
}

TEST(SlowLink, TheEntriesOfALeaderThatHasSteppedDownDoNotDelayTheElection) {
    SlowCluster slow;
    slow.start_long_transfer();
    const uint32_t old_leader = slow.leader();
    for (uint32_t member = 1; member <= 3; ++member) slow.network.block_link(member, old_leader, true);
    slow.run_until([&] { return slow.leader() == 0; });
    for (uint32_t member = 1; member <= 3; ++member) slow.network.block_link(member, old_leader, false);
    slow.run_until([&] { return slow.leader() != 0; }, seconds(2));
}

TEST(SlowLink, ASnapshotArrivesAtTheRateOfTheLink) {
    ClusterOptions options = with_default_sizes();
    options.segment_bytes = 1u << 20;
    options.wal_keep_bytes = 0;
    options.state.archive.bytes = 3u << 20;
    SlowCluster slow(options);
    const uint32_t behind = slow.follower();
    slow.cluster.kill(behind);
    SimClient& writer = slow.add_writer(1, 2, 65'000);
    const daemon::Node& leader = *slow.cluster.node(slow.leader());
    slow.run_until([&] { return leader.core().status().base.index > Index{1}; });
    writer.set_appending(false);
    slow.run_for(seconds(1));

    for (uint32_t member = 1; member <= 3; ++member) slow.network.limit_uplink(member, kOneMegabit);
    slow.cluster.start(behind);
    uint64_t bytes = 0;
    for (const snapshot::ArchiveInfo& archive : leader.snapshot()->archives) bytes += archive.file_bytes;
    const auto ideal_s = static_cast<int64_t>(bytes / kOneMegabit);
    ASSERT_GT(ideal_s, 16);
    slow.run_until([&] { return slow.coverage[CoveragePoint::snapshot_installed] != 0; }, seconds(ideal_s) * 10 / 7);
    slow.expect_no_failures();
}

TEST(SlowDisk, ManyWritersGetBackpressureInsteadOfAnElection) {
    SlowCluster slow;
    for (int writer = 0; writer < 8; ++writer) slow.add_writer(8, 8, 65'000);
    for (uint32_t member = 1; member <= 3; ++member) slow.cluster.disk(member).write_bytes_per_second = 2'000'000;
    slow.run_for(seconds(5));
    const SimClient& small = slow.add_writer(1, 1, 100);
    slow.run_for(seconds(10));
    EXPECT_GE(small.acked(), 8u);
    for (const auto& client : slow.clients) EXPECT_GT(client->acked(), 2u);
    slow.expect_no_failures();
}

// The followers commit at their own speed, so only the leader's disk can limit what waits for it.
TEST(SlowDisk, ALeaderAcceptsNoMoreThanItsOwnDiskWrites) {
    SlowCluster slow;
    slow.cluster.disk(slow.leader()).write_bytes_per_second = 2'000'000;
    slow.add_writer(64, 8, 65'000);
    slow.run_for(seconds(5));
    EXPECT_LT(slow.cluster.node(slow.leader())->memory_usage().not_durable, 2'000'000u);
    slow.expect_no_failures();
}

}  // namespace
}  // namespace raftd::sim
