// Tests that startup, catch-up and backup scale linearly up to 10,000 archives. Work is measured in allocated
// bytes, because code that scans all archives for each archive builds names or copies. An idle turn must not
// allocate at all.
#include <gtest/gtest.h>

#include <atomic>
#include <cstdlib>
#include <new>

#include "client/backup_fetcher.h"
#include "sim/actors/cluster.h"
#include "sim/actors/memory_backup_sink.h"
#include "tests/support/backup_source.h"
#include "tests/support/raw_client.h"
#include "wal/offline.h"

namespace {
std::atomic<uint64_t> allocated_bytes{0};
}

// If these were inlined, the compiler would warn about mismatched allocation and deallocation functions.
[[gnu::noinline]] void* operator new(size_t bytes) {
    allocated_bytes.fetch_add(bytes, std::memory_order_relaxed);
    if (void* memory = std::malloc(bytes)) return memory;
    throw std::bad_alloc();
}
[[gnu::noinline]] void* operator new(size_t bytes, const std::nothrow_t&) noexcept {
    allocated_bytes.fetch_add(bytes, std::memory_order_relaxed);
    return std::malloc(bytes);
}
[[gnu::noinline]] void operator delete(void* memory) noexcept { std::free(memory); }
[[gnu::noinline]] void operator delete(void* memory, size_t) noexcept { std::free(memory); }

namespace raftd::sim {
namespace {

constexpr uint32_t kFormerMembers = 3, kFirstMember = 4,
                   kJoiningMember = 6;  // members 4 to 6 are restored from the backup

/// A cluster restored from a backup with `count` archives.
struct ManyArchives : SimContext {
    std::unique_ptr<Cluster> cluster;

    explicit ManyArchives(uint32_t count) : SimContext(5) {
        snapshot::BackupSource source(1);
        source.add_archives(count);
        SimStorage storage;
        SimFiles files(storage);
        storage.make_dir("/old");
        source.write_snapshot(files, "/old");
        const std::string tar_bytes = snapshot::make_tar(snapshot::backup_files(files, "/old"));
        ClusterOptions options;
        options.state = source.limits;
        cluster = std::make_unique<Cluster>(*this, options, tar_bytes, kFormerMembers);
    }
    void until(const std::function<bool()>& done) {
        const Instant end = kernel.now() + seconds(600);
        while (!done() && kernel.now() < end) kernel.run_until(kernel.now() + milliseconds(5));
        ASSERT_TRUE(done());
    }
    /// Replaces the member's data directory with an empty one, like the one that `member add` creates.
    void reset_data_dir(uint32_t member) {
        SimStorage& storage = cluster->storage(member);
        SimFiles files(storage);
        const snapshot::DataDir original = snapshot::inspect_data_dir(files, Cluster::kDataDir).value();
        storage = SimStorage();
        ASSERT_TRUE(snapshot::create_data_dir(files, Cluster::kDataDir, original.genesis, original.identity));
        const daemon::NodeOptions options = cluster->node_options(member);
        wal::Options wal;
        wal.dir = std::string(Cluster::kDataDir) + "/wal";
        wal.cluster_id = original.identity.cluster_id;
        wal.incarnation = original.identity.incarnation;
        wal.base = snapshot::initial_log_base(original.genesis);
        wal.first_segment_bytes = options.first_segment_bytes;
        wal.segment_bytes = options.settings.log.segment_bytes;
        ASSERT_TRUE(wal::create_first_segment(files, wal));
    }
    void start_two() {
        for (uint32_t member : {kFirstMember, kFirstMember + 1}) cluster->start(member);
        until([&] { return cluster->checker().leader() != 0; });
    }
};

struct AllocationCost {
    uint64_t start = 0, catch_up = 0, backup = 0;
};

std::string fetch_backup(ManyArchives& world) {
    RawClient raw_client(world.kernel, world.network, 150);
    raw_client.connect_to(Cluster::name_of(kFirstMember));
    auto rpc = [&](const pb::Request& request) {
        const uint32_t stream = raw_client.send_request(request);
        world.until([&] { return raw_client.responses.control.contains(stream); });
        return std::move(raw_client.responses.control[stream]);
    };
    pb::Request begin;
    begin.mutable_begin_backup();
    const pb::Response begun = rpc(begin);
    EXPECT_TRUE(begun.has_backup_started()) << begun.error().message();
    MemoryBackupSink tar;
    client::BackupFetcher fetch(begun.backup_started(), tar);
    EXPECT_TRUE(fetch.start());
    while (!fetch.is_done() && !testing::Test::HasFailure())
        EXPECT_TRUE(fetch.on_response(rpc(fetch.next_request().value())));
    EXPECT_TRUE(tar.tar.finish());
    return std::move(tar.bytes);
}

/// Verifies that the archive list is paginated, which bounds the frame size and the work per turn.
void expect_paginated_archive_list(ManyArchives& world) {
    RawClient raw_client(world.kernel, world.network, 151);
    raw_client.connect_to(Cluster::name_of(kFirstMember));
    pb::Request request;
    const auto archives = world.cluster->node(kFirstMember)->snapshot()->archives;
    while (request.snapshots().from() <= raw(archives.back().last())) {
        const uint64_t from = request.mutable_snapshots()->from();
        const uint32_t stream = raw_client.send_request(request);
        world.until([&] { return raw_client.responses.control.contains(stream); });
        const auto& listed = raw_client.responses.control[stream].snapshots().archives();
        ASSERT_TRUE(!listed.empty() && listed.size() <= 4096) << listed.size();
        EXPECT_EQ(listed.begin()->first(), std::max(from, raw(archives.front().first())));
        request.mutable_snapshots()->set_from(listed.rbegin()->last() + 1);
    }
}

AllocationCost measure_cost(uint32_t archives) {
    ManyArchives world(archives);
    world.reset_data_dir(kJoiningMember);
    AllocationCost cost;
    uint64_t before = allocated_bytes;
    auto take_allocated = [&before] { return allocated_bytes - std::exchange(before, allocated_bytes); };
    world.start_two();
    cost.start = take_allocated();
    world.cluster->start(kJoiningMember);
    world.until([&] {
        const auto* snapshot = world.cluster->node(kJoiningMember)->snapshot();
        return snapshot != nullptr && snapshot->archives.size() > archives;
    });
    cost.catch_up = take_allocated();
    const std::string tar_bytes = fetch_backup(world);
    cost.backup = take_allocated();
    expect_paginated_archive_list(world);
    SimStorage storage;
    SimFiles files(storage);
    snapshot::put_file(files, "/save", tar_bytes);
    auto backup = snapshot::BackupReader::open(files, "/save");
    EXPECT_TRUE(backup) << backup.error().message;
    EXPECT_TRUE(!backup || backup->snapshot().archives.size() > archives);
    return cost;
}

TEST(SimManyArchives, WorkScalesLinearly) {
    const AllocationCost few = measure_cost(1000), many = measure_cost(10'000);
    EXPECT_LT(many.start, 15 * few.start);
    EXPECT_LT(many.catch_up, 15 * few.catch_up);
    EXPECT_LT(many.backup, 15 * few.backup);
}

void expect_idle_turns_allocate_nothing(SimContext& run, Cluster& cluster, uint32_t first) {
    for (uint32_t member = first; member < first + 3; ++member) cluster.start(member);
    run.kernel.run_until(run.kernel.now() + seconds(10));
    ASSERT_NE(cluster.checker().leader(), 0u);
    for (uint32_t member = first; member < first + 3; ++member) {
        auto& node = const_cast<daemon::Node&>(*cluster.node(member));
        const uint64_t before = allocated_bytes;
        node.end_turn({});
        EXPECT_EQ(allocated_bytes - before, 0u) << "member " << member;
    }
}

// An append takes eight turns in a three-member cluster, so any per-turn overhead adds to its latency.
TEST(SimManyArchives, IdleTurnDoesNotAllocate) {
    ManyArchives old(1000);
    expect_idle_turns_allocate_nothing(old, *old.cluster, kFirstMember);
    sim::SimContext run(5);
    Cluster young(run, {});
    expect_idle_turns_allocate_nothing(run, young, 1);
}

}  // namespace
}  // namespace raftd::sim
