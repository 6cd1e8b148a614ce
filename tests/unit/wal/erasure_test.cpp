// Tests that erasure removes every copy of an entry from the log's files (P14). Dropping segments is not enough,
// because recycled files keep their old contents and truncated entries stay in their segments.
#include "tests/support/wal_rig.h"

namespace raftd::wal {
namespace {

constexpr std::string_view kErasedText = "SECRET-RECORD";

struct ErasureRig : WalRig {
    explicit ErasureRig(uint64_t seed = 1) : WalRig(seed) {
        init();
        EXPECT_TRUE(start());
        EXPECT_TRUE(run_until_durable(write(0, 1, {Term{1}, NodeId{1}})));
    }
    /// Appends `record` until the log has rolled `count` times.
    void fill_segments(uint64_t count, std::string_view record) {
        for (const uint64_t end = wal->counters().rolls + count; wal->counters().rolls < end;)
            ASSERT_TRUE(run_until_durable(append_record(record)));
        run_until_idle();
    }
    /// Drops what a snapshot at the end of the log would cover, and keeps the files for recycling.
    void take_snapshot() {
        options.base = model.end();
        call([&] { wal->drop_below(model.end(), 1u << 20); });
    }
    /// Leaves the secret only in recycled files: the active segment, the spare, and two files in the pool.
    void recycle_secrets() {
        fill_segments(4, kErasedText);
        fill_segments(1, "other");
        take_snapshot();
        fill_segments(2, "other");
        take_snapshot();
    }
    void call(const std::function<void()>& action) {
        if (!world->exit_status() && world->machine().run(action)) run_until_idle();
    }
    void erase() {
        call([&] { wal->mark_files_stale(); });
        call([&] { wal->leave_stale_files(); });
        take_snapshot();
    }
    /// Returns the number of files in which the secret would survive a power loss.
    size_t count_secrets() const {
        return static_cast<size_t>(std::ranges::count_if(storage.durable_paths(), [&](const std::string& path) {
            return as_text(storage.durable_bytes(path)).find(kErasedText) != std::string_view::npos;
        }));
    }
    void expect_erased() {
        EXPECT_FALSE(wal->has_stale_files());
        EXPECT_EQ(count_secrets(), 0u);
        crash();
        ASSERT_TRUE(start()) << failure_message();
    }
};

TEST(WalErasure, RemovesOldContentsOfRecycledFiles) {
    ErasureRig rig;
    rig.recycle_secrets();
    ASSERT_GE(rig.count_secrets(), 3u);
    rig.erase();
    rig.expect_erased();
}

TEST(WalErasure, BusyLogNeedsNoExtraRoll) {
    ErasureRig rig;
    rig.recycle_secrets();
    rig.call([&] { rig.wal->mark_files_stale(); });
    rig.fill_segments(2, "other");
    EXPECT_TRUE(rig.wal->has_stale_files());
    rig.take_snapshot();
    rig.expect_erased();
}

// The truncated segments begin after the end of the log, so no snapshot ever covers them.
TEST(WalErasure, RemovesTruncatedEntries) {
    ErasureRig rig;
    rig.fill_segments(3, kErasedText);
    ASSERT_TRUE(rig.run_until_durable(rig.write(1, 1, {Term{2}, NodeId{2}})));
    rig.take_snapshot();
    ASSERT_GE(rig.count_secrets(), 3u);
    rig.erase();
    rig.expect_erased();
}

TEST(WalErasure, RemovesRecycledFileThatContinuesAResetLog) {
    ErasureRig rig;
    rig.recycle_secrets();
    ASSERT_TRUE(rig.run_until_durable(rig.reset(rig.snapshot_point(1000, Term{2}), {Term{2}, NodeId{}})));
    rig.run_until_idle();
    ASSERT_GE(rig.count_secrets(), 1u);
    rig.erase();
    rig.expect_erased();
}

TEST(WalErasure, WaitsForDiskSpaceAndForFailedRemovals) {
    ErasureRig rig;
    rig.recycle_secrets();
    rig.storage.fault_hook = [](uint64_t, const sim::DiskCall& call) {
        return sim::DiskFault{call.op == sim::DiskOp::remove ? EIO : 0};
    };
    rig.storage.set_free_bytes(0);
    rig.erase();
    EXPECT_EQ(rig.wal->stale_end(), std::nullopt);
    EXPECT_TRUE(rig.run_until_durable(rig.append(1)));
    rig.storage.set_capacity(UINT64_MAX);
    rig.call([&] { rig.wal->leave_stale_files(); });
    rig.take_snapshot();
    EXPECT_EQ(rig.wal->stale_end(), rig.wal->base().index);
    EXPECT_TRUE(rig.wal->has_stale_files());
    rig.storage.fault_hook = nullptr;
    rig.run_until_idle();
    rig.expect_erased();
}

TEST(WalErasure, CanBeRepeatedAfterPowerLossAtEveryCall) {
    uint64_t calls = 1;
    for (bool has_crashed = true; has_crashed && !HasFailure(); ++calls) {
        SCOPED_TRACE("power loss at call " + std::to_string(calls));
        ErasureRig rig(calls);
        rig.recycle_secrets();
        rig.storage.fault_hook = [at = rig.storage.call_count() + calls](uint64_t number, const sim::DiskCall&) {
            return sim::DiskFault{0, number == at};
        };
        rig.erase();
        has_crashed = rig.storage.is_down();
        rig.crash();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        rig.erase();
        rig.expect_erased();
    }
    EXPECT_GT(calls, 20u);
}

}  // namespace
}  // namespace raftd::wal
