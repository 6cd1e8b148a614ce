// A log of ten thousand archives: a member starts with it, another one gets it, a client saves it, each with
// work that grows no faster than their number. Work is measured as allocated memory: code that looks through
// all archives for each of them makes names or copies. A turn with nothing to do takes none, however many
// there are.
#include <gtest/gtest.h>

#include <atomic>
#include <cstdlib>
#include <new>

#include "client/save_fetch.h"
#include "sim/actors/cluster.h"
#include "sim/actors/tar_in_memory.h"
#include "tests/support/saved_cluster.h"
#include "tests/support/talker.h"
#include "wal/offline.h"

namespace {
std::atomic<uint64_t> asked_for{0};  // bytes of memory
}

// Not inlined: the compiler would see memory of one kind given back as another.
[[gnu::noinline]] void* operator new(size_t bytes) {
    asked_for.fetch_add(bytes, std::memory_order_relaxed);
    if (void* memory = std::malloc(bytes)) return memory;
    throw std::bad_alloc();
}
[[gnu::noinline]] void* operator new(size_t bytes, const std::nothrow_t&) noexcept {
    asked_for.fetch_add(bytes, std::memory_order_relaxed);
    return std::malloc(bytes);
}
[[gnu::noinline]] void operator delete(void* memory) noexcept { std::free(memory); }
[[gnu::noinline]] void operator delete(void* memory, size_t) noexcept { std::free(memory); }

namespace raftd::sim {
namespace {

constexpr uint32_t kFormer = 3, kStays = 4, kJoins = 6;  // members 4 to 6 begin with the backup

/// A cluster that begins with a backup of so many archives.
struct ManyArchives : Run {
    std::unique_ptr<Cluster> cluster;

    explicit ManyArchives(uint32_t count) : Run(5) {
        snapshot::SavedCluster saved(1);
        saved.add_archives(count);
        SimStorage storage;
        SimFiles files(storage);
        storage.make_dir("/old");
        saved.put_snapshot(files, "/old");
        const std::string save = snapshot::tar_of(snapshot::files_of_save(files, "/old"));
        ClusterOptions options;
        options.state = saved.limits;
        cluster = std::make_unique<Cluster>(*this, options, save, kFormer);
    }
    void until(const std::function<bool()>& done) {
        const Instant end = kernel.now() + seconds(600);
        while (!done() && kernel.now() < end) kernel.run_until(kernel.now() + milliseconds(5));
        ASSERT_TRUE(done());
    }
    /// Its directory is as `member add` makes one.
    void empty(uint32_t member) {
        SimStorage& storage = cluster->storage(member);
        SimFiles files(storage);
        const snapshot::DataDir had = snapshot::inspect(files, Cluster::kDataDir).value();
        storage = SimStorage();
        ASSERT_TRUE(snapshot::create(files, Cluster::kDataDir, had.manifest, had.identity));
        const daemon::NodeOptions options = cluster->node_options(member);
        wal::Options wal;
        wal.dir = std::string(Cluster::kDataDir) + "/wal";
        wal.cluster_id = had.identity.cluster_id;
        wal.incarnation = had.identity.incarnation;
        wal.base = snapshot::empty_base(had.manifest);
        wal.first_segment_bytes = options.first_segment_bytes;
        wal.segment_bytes = options.settings.log.segment_bytes;
        ASSERT_TRUE(wal::create_first(files, wal));
    }
    void start_two() {
        for (uint32_t member : {kStays, kStays + 1}) cluster->start(member);
        until([&] { return cluster->truth().leader() != 0; });
    }
};

struct Work {
    uint64_t start = 0, catch_up = 0, save = 0;
};

std::string save_of_running(ManyArchives& world) {
    Talker talker(world.kernel, world.network, 150);
    talker.be_client_of(Cluster::name_of(kStays));
    auto ask = [&](const pb::Request& request) {
        const uint32_t stream = talker.ask(request);
        world.until([&] { return talker.heard.answers.contains(stream); });
        return std::move(talker.heard.answers[stream]);
    };
    pb::Request begin;
    begin.mutable_begin_save();
    const pb::Answer begun = ask(begin);
    EXPECT_TRUE(begun.has_save_begun()) << begun.error().what();
    TarInMemory tar;
    client::SaveFetch fetch(begun.save_begun(), tar);
    EXPECT_TRUE(fetch.begin());
    while (!fetch.done() && !testing::Test::HasFailure()) EXPECT_TRUE(fetch.take(ask(fetch.next().value())));
    EXPECT_TRUE(tar.tar.finish());
    return std::move(tar.bytes);
}

/// One answer can't name them all: a frame is bounded, and so is a turn.
void expect_archives_listed_in_parts(ManyArchives& world) {
    Talker talker(world.kernel, world.network, 151);
    talker.be_client_of(Cluster::name_of(kStays));
    pb::Request request;
    const auto archives = world.cluster->node(kStays)->snapshot()->archives;
    while (request.snapshots().from() <= raw(archives.back().last())) {
        const uint64_t from = request.mutable_snapshots()->from();
        const uint32_t stream = talker.ask(request);
        world.until([&] { return talker.heard.answers.contains(stream); });
        const auto& named = talker.heard.answers[stream].snapshots().archives();
        ASSERT_TRUE(!named.empty() && named.size() <= 4096) << named.size();
        EXPECT_EQ(named.begin()->first(), std::max(from, raw(archives.front().first())));
        request.mutable_snapshots()->set_from(named.rbegin()->last() + 1);
    }
}

Work work_with(uint32_t archives) {
    ManyArchives world(archives);
    world.empty(kJoins);
    Work work;
    uint64_t before = asked_for;
    auto done = [&before] { return asked_for - std::exchange(before, asked_for); };
    world.start_two();
    work.start = done();
    world.cluster->start(kJoins);
    world.until([&] {
        const auto* snapshot = world.cluster->node(kJoins)->snapshot();
        return snapshot != nullptr && snapshot->archives.size() > archives;
    });
    work.catch_up = done();
    const std::string save = save_of_running(world);
    work.save = done();
    expect_archives_listed_in_parts(world);
    SimStorage storage;
    SimFiles files(storage);
    snapshot::put_file(files, "/save", save);
    auto saved = snapshot::Saved::open(files, "/save");
    EXPECT_TRUE(saved) << saved.error().what;
    EXPECT_TRUE(!saved || saved->snapshot().archives.size() > archives);
    return work;
}

TEST(SimManyArchives, TenThousandTakeTenTimesTheWorkOfAThousand) {
    const Work few = work_with(1000), many = work_with(10'000);
    EXPECT_LT(many.start, 15 * few.start);
    EXPECT_LT(many.catch_up, 15 * few.catch_up);
    EXPECT_LT(many.save, 15 * few.save);
}

void expect_free_turns(Run& run, Cluster& cluster, uint32_t first) {
    for (uint32_t member = first; member < first + 3; ++member) cluster.start(member);
    run.kernel.run_until(run.kernel.now() + seconds(10));
    ASSERT_NE(cluster.truth().leader(), 0u);
    for (uint32_t member = first; member < first + 3; ++member) {
        auto& node = const_cast<daemon::Node&>(*cluster.node(member));
        const uint64_t before = asked_for;
        node.end_turn({});
        EXPECT_EQ(asked_for - before, 0u) << "member " << member;
    }
}

// An append takes eight turns in a cluster of three, and pays for all that each of them looks at.
TEST(SimManyArchives, ATurnWithNothingToDoTakesNoMemory) {
    ManyArchives old(1000);
    expect_free_turns(old, *old.cluster, kStays);
    sim::Run run(5);
    Cluster young(run, {});
    expect_free_turns(run, young, 1);
}

}  // namespace
}  // namespace raftd::sim
