// Tests that startup, catch-up and backup scale linearly up to 10,000 archives. Work is measured in allocated
// bytes, because code that scans all archives for each archive builds names or copies. For the same reason,
// no turn may allocate in proportion to the number of archives. An idle turn must not allocate at all.
#include <google/protobuf/text_format.h>
#include <gtest/gtest.h>

#include <array>
#include <atomic>
#include <cstdlib>
#include <new>

#include "base/format.h"
#include "client/backup_fetcher.h"
#include "sim/actors/cluster.h"
#include "sim/actors/memory_backup_sink.h"
#include "tests/support/backup_source.h"
#include "tests/support/raw_client.h"
#include "wal/offline.h"

namespace {
std::atomic<uint64_t> allocated_bytes{0};
uint64_t chunk_bytes = 0;  // the part of allocated_bytes that went to I/O buffers
uint64_t live_chunk_bytes = 0;

/// Attributes any growth of the I/O buffers since the previous call to chunk_bytes.
void update_chunk_bytes() {
    const uint64_t live = raftd::Chunk::live_bytes();
    chunk_bytes += live - std::min(live, std::exchange(live_chunk_bytes, live));
}
}  // namespace

// If these were inlined, the compiler would warn about mismatched allocation and deallocation functions.
[[gnu::noinline]] void* operator new(size_t bytes) {
    update_chunk_bytes();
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

    explicit ManyArchives(uint32_t count, uint64_t marks_max = state::ArchiveLimits{}.marks_max) : SimContext(5) {
        snapshot::BackupSource source(1, marks_max);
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
    auto backup = backup::BackupReader::open(files, "/save");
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

/// Finds the most bytes that one turn of a member allocates, apart from I/O buffers. Jobs run outside of turns.
class TurnMeter final : public io::Handler {
public:
    void attach(Cluster& cluster, uint32_t member) {
        node_ = const_cast<daemon::Node*>(cluster.node(member));
        cluster.set_handler(member, this);
    }
    void handle(io::Event& event) override {
        const uint64_t before = count_bytes();
        node_->handle(event);
        turn_bytes_ += count_bytes() - before;
    }
    void end_turn(Instant now) override {
        const uint64_t before = count_bytes();
        node_->end_turn(now);
        bytes_max_ = std::max(bytes_max_, std::exchange(turn_bytes_, 0) + count_bytes() - before);
    }
    uint64_t take_bytes_max() { return std::exchange(bytes_max_, 0); }

private:
    static uint64_t count_bytes() {
        update_chunk_bytes();
        return allocated_bytes - chunk_bytes;
    }

    daemon::Node* node_ = nullptr;
    uint64_t turn_bytes_ = 0, bytes_max_ = 0;
};

/// Measures the turns of all members. The state keeps few marks, because their number has a limit of its own.
struct SimTurnsWithManyArchives : testing::Test {
    static constexpr uint32_t kArchives = 2000, kMarksMax = 16;

    std::array<TurnMeter, 3> meters;
    ManyArchives world{kArchives, kMarksMax};
    RawClient client{world.kernel, world.network, 150};

    const snapshot::SnapshotManifest* manifest(uint32_t member) { return world.cluster->node(member)->snapshot(); }
    void until_all(const std::function<bool(uint32_t)>& done) {
        world.until([&] { return done(kFirstMember) && done(kFirstMember + 1) && done(kJoiningMember); });
    }
    pb::Response call(const std::string& text) {
        pb::Request request;
        EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &request)) << text;
        const uint32_t stream = client.send_request(request);
        world.until([&] { return client.responses.control.contains(stream); });
        EXPECT_FALSE(client.responses.control[stream].has_error()) << client.responses.control[stream].DebugString();
        return client.responses.control[stream];
    }
    /// One copy of the list of archives, or of their names, exceeds the bound.
    void expect_short_turns(std::string_view operation) {
        world.kernel.run_until(world.kernel.now() + seconds(2));
        for (TurnMeter& meter : meters) EXPECT_LT(meter.take_bytes_max(), kArchives * 64u) << operation;
    }
};

TEST_F(SimTurnsWithManyArchives, DoNotCopyOrNameAllArchives) {
    Cluster& cluster = *world.cluster;
    world.reset_data_dir(kJoiningMember);
    world.start_two();
    cluster.start(kJoiningMember);
    until_all([&](uint32_t member) { return cluster.is_serving(member); });
    for (uint32_t i = 0; i < meters.size(); ++i) meters[i].attach(cluster, kFirstMember + i);
    ASSERT_EQ(manifest(kJoiningMember), nullptr);
    until_all([&](uint32_t member) { return manifest(member) != nullptr; });
    expect_short_turns("installation");

    const uint32_t leader = cluster.checker().leader();
    client.connect_to(Cluster::name_of(leader));
    const Index end{call("take_snapshot {}").snapshot_started().index()};
    ASSERT_GT(end, manifest(kJoiningMember)->archives.front().last() + kArchives);
    until_all([&](uint32_t member) { return manifest(member)->at.index == end; });
    expect_short_turns("snapshot");

    while (!call("verify { run: 1 }").verify_progress().done() && !HasFailure())
        world.kernel.run_until(world.kernel.now() + seconds(1));
    call("status {}");
    expect_short_turns("scrub");

    const uint64_t backup = call("begin_backup {}").backup_started().id();
    expect_short_turns("backup");

    // The backup pins the leader's archives, so their deletion and the erasure have to wait.
    const std::string oldest = std::string(Cluster::kDataDir) + "/snapshot/" + manifest(leader)->archives[0].name();
    call(fmt::format("trim {{ before: {} }}", raw(manifest(leader)->at.lsn_next) - 1));
    call("erase {}");
    until_all([&](uint32_t member) { return member == leader || cluster.node(member)->erased_index() != Index{}; });
    expect_short_turns("trim");
    EXPECT_TRUE(cluster.storage(leader).exists(oldest));
    EXPECT_EQ(cluster.node(leader)->erased_index(), Index{});

    call(fmt::format("end_backup {{ id: {} }}", backup));
    world.until([&] { return cluster.node(leader)->erased_index() != Index{}; });
    expect_short_turns("deletion");
    EXPECT_LT(cluster.storage(leader).paths().size(), 50u);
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
