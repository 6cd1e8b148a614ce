// A member detects that its log has lost synced entries or votes (P5, docs/internals/design.md#durable-end).
#include "sim/actors/bit_rot.h"
#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

struct DurableEndWorld : SimFixture {
    using SimFixture::SimFixture;

    /// Stops the writer, and then the member: cleanly, or by a power loss after two idle seconds.
    void stop_member(uint32_t member, bool is_clean) {
        writer->set_appending(false);
        run_until([&] { return writer->outstanding() == 0; });
        cluster.auto_restart = false;
        if (is_clean) cluster.stop(member);
        run_for(seconds(2));
        cluster.cut_power(member, CrashPolicy::lose_all());
    }
    /// Starts the member and returns true if it stays up. The invariant checker throws if the member runs
    /// without data that it acknowledged.
    bool try_start(uint32_t member) {
        cluster.expect_corruption(member);
        cluster.start(member);
        run_for(milliseconds(1));
        return cluster.is_up(member);
    }
    /// Overwrites the newest `count` groups of the member's log, which are one block each.
    void destroy_last_blocks(uint32_t member, uint64_t count, std::byte fill) {
        SimStorage& storage = cluster.storage(member);
        const std::string path = wal::segment_path("/data/wal", 1);
        const std::vector<std::byte> bytes = storage.durable_bytes(path);
        uint64_t end = bytes.size();
        while (wal::is_all_zero(ByteView(bytes).subspan(end - wal::kBlockBytes, wal::kBlockBytes)))
            end -= wal::kBlockBytes;
        storage.overwrite(path, end - count * wal::kBlockBytes, std::vector(count * wal::kBlockBytes, fill));
    }
};

TEST(DurableEnd, CorruptionOfTheLastGroupsIsRefusedUnlessOnlyTheMarkerIsLost) {
    for (const bool is_clean : {true, false})
        for (const std::byte fill : {std::byte{0}, std::byte{0x5a}})
            for (const uint64_t blocks : {1u, 2u, 3u, 9u}) {
                DurableEndWorld world(1, {.members = 1, .segment_bytes = 1u << 20});
                world.start_loaded(milliseconds(200));
                world.stop_member(1, is_clean);
                world.cluster.store(1).delete_all();
                world.destroy_last_blocks(1, blocks, fill);
                EXPECT_EQ(world.try_start(1), blocks == 1) << blocks << " blocks, clean stop: " << is_clean;
                if (blocks == 1) continue;
                EXPECT_NE(world.cluster.last_exit_message(1).find("it was synced up to entry"), std::string::npos);
            }
}

// The state store is the only evidence if the log and `boots` are rolled back together, and the snapshot is
// the only evidence if the store is missing too.
TEST(DurableEnd, BootsStoreOrSnapshotRevealsRolledBackLog) {
    enum Newer { boots, store, snapshot };
    for (const auto& [newer, message] :
         {std::pair{boots, "it was synced up to entry"}, std::pair{store, "state/ has applied entry"},
          std::pair{snapshot, "the snapshot ends at entry"}}) {
        ClusterOptions options = small_archives();
        options.members = 1;
        DurableEndWorld world(2, options);
        world.start_loaded(milliseconds(300));
        SimStorage old = world.cluster.storage(1);
        Random random(1);
        old.crash(random, CrashPolicy::keep_all());
        world.run_for(seconds(1));
        world.stop_member(1, true);

        SimStorage& storage = world.cluster.storage(1);
        storage.copy_directory(old, "/data/wal");
        if (newer != snapshot) storage.copy_directory(old, "/data/snapshot");
        if (newer != boots) storage.overwrite("/data/boots", 0, old.durable_bytes("/data/boots"));
        if (newer != store) world.cluster.store(1).delete_all();
        EXPECT_FALSE(world.try_start(1)) << message;
        EXPECT_NE(world.cluster.last_exit_message(1).find(message), std::string::npos)
            << world.cluster.last_exit_message(1);
    }
}

TEST(DurableEnd, TheCommitIndexSurvivesARestart) {
    for (const bool is_clean : {true, false}) {
        DurableEndWorld world(3);
        world.start_loaded(milliseconds(200));
        const uint32_t member = world.follower();
        world.stop_member(member, is_clean);
        const Index committed = synced_boots(world.cluster.storage(member), "/data").durable_end.value().commit;
        EXPECT_GT(committed, Index{20});
        world.isolate(member, true);
        ASSERT_TRUE(world.try_start(member));
        EXPECT_EQ(world.cluster.node(member)->core().commit(), committed);
    }
}

TEST(DurableEnd, FailedWriteIsRetriedAndRaisesAlarm) {
    DurableEndWorld world(4, {.members = 1});
    world.start_loaded(milliseconds(100));
    SimStorage& storage = world.cluster.storage(1);
    storage.fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::write && call.path.ends_with("/boots") ? EIO : 0};
    };
    const auto has_alarm = [&] { return world.cluster.dump(1).find("durable_end") != std::string::npos; };
    world.run_until(has_alarm);
    world.writer->set_appending(false);
    world.run_for(seconds(3));
    storage.fault_hook = nullptr;
    world.run_until([&] { return !has_alarm(); });
    EXPECT_EQ(synced_boots(storage, "/data").durable_end.value().last, world.cluster.node(1)->log_end());
}

}  // namespace
}  // namespace raftd::sim
