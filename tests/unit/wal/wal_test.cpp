#include "tests/support/wal_rig.h"
#include "wal/create.h"
#include "wal/recovery.h"

namespace raftd::wal {
namespace {

/// Appends until the log has rolled `count` more times, and then waits until the log is idle.
void roll_segments(WalRig& rig, uint64_t count) {
    for (const uint64_t until = rig.wal->counters().rolls + count; rig.wal->counters().rolls < until;)
        ASSERT_TRUE(rig.run_until_durable(rig.write(raw(rig.model.end().index), 10, {Term{1}, NodeId{1}}, 3000)));
    rig.run_until_idle();
}

TEST(Wal, AppendsSurvivePowerLoss) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_TRUE(rig.wal->is_closed());
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 3, {Term{1}, NodeId{2}})));
    EXPECT_FALSE(rig.wal->is_closed());
    ASSERT_TRUE(rig.run_until_durable(rig.append(5)));
    rig.run_until_idle();
    EXPECT_TRUE(rig.wal->is_closed());
    EXPECT_EQ(rig.wal->counters().marker_groups, 1u);
    rig.check_content();
    rig.crash(sim::CrashPolicy::lose_all());
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_EQ(rig.recovered.last, rig.model.end());
    EXPECT_EQ(rig.recovered.hard_state, (HardState{Term{1}, NodeId{2}}));
}

TEST(Wal, RollsOverManySegmentsAndReadsAcrossThem) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    rig.write(0, 1, {Term{1}, NodeId{1}});
    for (int i = 0; i < 200; ++i) ASSERT_TRUE(rig.run_until_durable(rig.append(10)));
    EXPECT_GT(rig.wal->counters().rolls, 5u);
    rig.run_until_idle();
    rig.check_content();
    rig.crash();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_EQ(rig.recovered.last, rig.model.end());
    EXPECT_LT(rig.recovered.stats.bytes_read, 10u * (64 << 10));  // sealed segments: footers only
}

/// Starts a log whose segments grow from 64 KiB to 256 KiB.
void start_growing_log(WalRig& rig) {
    rig.options.segment_bytes = 256 << 10;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    rig.run_until_idle();
}

std::vector<uint64_t> segment_sizes_kib(WalRig& rig) {
    std::vector<uint64_t> sizes;
    for (const std::string& path : rig.storage.paths()) sizes.push_back(rig.storage.size_of(path) >> 10);
    return sizes;
}

// Only files of the final size are worth keeping for recycling.
TEST(WalGrowth, SegmentsDoubleUpToConfiguredSize) {
    WalRig rig;
    start_growing_log(rig);
    EXPECT_EQ(segment_sizes_kib(rig), (std::vector<uint64_t>{64, 64}));
    roll_segments(rig, 4);
    EXPECT_EQ(segment_sizes_kib(rig), (std::vector<uint64_t>{64, 64, 128, 256, 256, 256}));
    rig.check_content();
    rig.world->machine().run([&] { rig.wal->drop_below(rig.model.end()); });
    rig.run_until_idle();
    EXPECT_EQ(segment_sizes_kib(rig), (std::vector<uint64_t>{256, 256, 256}));
}

// Otherwise a few elections would enlarge the segments of an empty cluster.
TEST(WalGrowth, TruncationsAndResetsKeepTheSize) {
    WalRig rig;
    start_growing_log(rig);
    for (uint64_t term = 1; term <= 4; ++term)
        ASSERT_TRUE(rig.run_until_durable(rig.write(0, 1, {Term{term}, NodeId{1}})));
    rig.run_until_idle();
    EXPECT_EQ(segment_sizes_kib(rig), std::vector<uint64_t>(5, 64));
    rig.kill();
    rig.install(rig.snapshot_point(1000, Term{4}));  // recovery completes this reset
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    rig.run_until_idle();
    EXPECT_EQ(segment_sizes_kib(rig), (std::vector<uint64_t>{64, 64}));
}

// The configured size of a segment may have changed since the spare was preallocated.
TEST(WalGrowth, RestartKeepsSpareOnlyIfItsSizeIsUsable) {
    for (const auto& [bytes, kept_kib] : std::vector<std::pair<uint64_t, uint64_t>>{
             {64 << 10, 64}, {128 << 10, 128}, {256 << 10, 256}, {32 << 10, 0}, {100'000, 0}, {512 << 10, 0}}) {
        SCOPED_TRACE(bytes);
        WalRig rig;
        rig.options.segment_bytes = 256 << 10;
        rig.options.disk_free_reserve = 1 << 20;
        rig.init();
        sim::SimFiles files(rig.storage);
        const io::ScopedFile spare(files, segment_path("d/wal", 2), io::OpenMode::create_new);
        ASSERT_EQ(files.fill_zeros(spare.id(), 0, bytes).error, 0);
        rig.storage.set_free_bytes(0);
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        EXPECT_EQ(rig.wal->total_bytes() - rig.wal->live_bytes(), kept_kib << 10);
    }
}

// H19: a vote cannot overtake entries that are waiting for space.
TEST(WalGrowth, FullDiskAcceptsOnlyEntriesThatLeaveSpaceForVotes) {
    for (const uint64_t bytes : {1000, 20'000, 45'000, 100'000}) {
        SCOPED_TRACE(bytes);
        WalRig rig;
        rig.options.disk_free_reserve = 1 << 20;
        start_growing_log(rig);
        ASSERT_TRUE(rig.run_until_durable(rig.write(0, 1, {Term{1}, NodeId{1}})));
        EXPECT_TRUE(rig.wal->can_accept_entries(1 << 20));
        rig.storage.set_free_bytes(0);
        EXPECT_EQ(rig.wal->can_accept_entries(bytes), bytes < 40 << 10);
        for (int burst = 0; burst < 5; ++burst) {
            for (int i = 0; i < 200 && rig.wal->can_accept_entries(bytes + 200); ++i)
                rig.append_record(std::string(bytes, 'x'));
            ASSERT_TRUE(rig.run_until_durable(rig.model.writes.back().id));
        }
        EXPECT_TRUE(rig.run_until_durable(rig.write(rig.model.log().size(), 0, {Term{2}, NodeId{1}})));
    }
}

// Recovery reads the active segment once, because a later group could prove a sync, and the spare once,
// because its header may have been lost. Only the footers of sealed segments are read.
TEST(Wal, RecoveryReadsOnlyActiveSegmentSpareAndFooters) {
    for (const uint64_t entries : {1, 2000}) {
        WalRig rig;
        rig.options.first_segment_bytes = rig.options.segment_bytes = 8u << 20;
        rig.init();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        ASSERT_TRUE(rig.run_until_durable(rig.write(0, entries, {Term{1}, NodeId{1}}, 30'000)));
        rig.run_until_idle();
        rig.crash(sim::CrashPolicy::lose_all());
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        EXPECT_EQ(rig.recovered.stats.segments > 1, entries > 1);
        const uint64_t sealed = rig.recovered.stats.segments - 1;
        EXPECT_LE(rig.recovered.stats.bytes_read, (2 * 8u << 20) + (sealed + 2) * (1u << 20));
        EXPECT_EQ(rig.recovered.stats.torn_bytes, 0u);
    }
}

// A range as large as a drive's erase block is zeroed, and power failed before the predecessor's seal reached
// the disk.
TEST(Wal, SegmentWithZeroedStartIsNotMistakenForSpare) {
    WalRig rig;
    rig.options.first_segment_bytes = rig.options.segment_bytes = 8u << 20;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    const std::vector<std::byte> seal(kBlockBytes), beginning(4u << 20);
    const auto in_second = [&] {
        const std::vector<std::byte> bytes = rig.storage.visible_bytes(segment_path("d/wal", 2));
        return bytes.size() > beginning.size() && !is_all_zero(ByteView(bytes).subspan(beginning.size()));
    };
    while (!in_second())
        ASSERT_TRUE(rig.run_until_durable(rig.write(raw(rig.model.end().index), 20, {Term{1}, NodeId{1}}, 30'000)));
    rig.crash(sim::CrashPolicy::lose_all());
    rig.storage.overwrite(segment_path("d/wal", 1), kSealOffset, seal);
    rig.storage.overwrite(segment_path("d/wal", 2), 0, beginning);
    EXPECT_FALSE(rig.start_unchecked());
    EXPECT_EQ(rig.open_error.code, Errc::damaged) << rig.failure_message();
}

// The completion of a duplicate removal would be attributed to the next segment. Two files are kept for
// recycling.
TEST(Wal, RepeatedDropsRemoveEachSegmentOnce) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    roll_segments(rig, 4);
    std::map<std::string, int> removed;
    rig.storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
        if (call.op == sim::DiskOp::remove) ++removed[std::string(call.path)];
        return sim::DiskFault{};
    };
    const LogPoint end = rig.model.end();
    rig.world->machine().run([&] {
        for (uint64_t back = 3; back > 0; --back) rig.wal->drop_below(rig.model.at(raw(end.index) - back));
    });
    rig.run_until_idle();
    EXPECT_EQ(removed.size(), 2u);
    for (const size_t expected_removed : {3, 4}) {  // a nearly full disk releases them one at a time
        rig.world->machine().run([&] { rig.wal->release_recycled(); });
        rig.run_until_idle();
        EXPECT_EQ(removed.size(), expected_removed);
    }
    for (const auto& [path, times] : removed) EXPECT_EQ(times, 1) << path;
}

TEST(Wal, KeepsRequestedBytesForRecycling) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    roll_segments(rig, 6);
    int removed = 0;
    rig.storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
        removed += call.op == sim::DiskOp::remove ? 1 : 0;
        return sim::DiskFault{};
    };
    rig.world->machine().run(
        [&] { rig.wal->drop_below(rig.model.at(raw(rig.model.end().index) - 1), 5 * rig.options.segment_bytes); });
    rig.run_until_idle();
    EXPECT_EQ(removed, 1);
    EXPECT_EQ(rig.wal->live_bytes(), rig.options.segment_bytes);
}

// Recycling avoids freeing and zeroing blocks, which are the most expensive disk operations.
TEST(Wal, RecyclesDroppedSegments) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    roll_segments(rig, 4);
    std::map<sim::DiskOp, int> calls;
    rig.storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
        ++calls[call.op];
        return sim::DiskFault{};
    };
    for (int i = 0; i < 20; ++i) {
        rig.world->machine().run([&] { rig.wal->drop_below(rig.model.at(raw(rig.model.end().index) - 1)); });
        roll_segments(rig, 1);
    }
    EXPECT_GE(calls[sim::DiskOp::rename], 2 * 18);
    EXPECT_LE(calls[sim::DiskOp::remove], 4);
    rig.check_content();
    rig.options.base = rig.wal->base();  // the snapshot that allowed the drops
    rig.crash(sim::CrashPolicy::keep_all());
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_EQ(rig.recovered.stats.torn_bytes, 0u);  // stale groups are not counted as torn data
    rig.check_content();
}

// The file may belong to a newer segment by the time the read executes, which is not corruption.
TEST(Wal, ReadOfRecycledSegmentIsDiscarded) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    roll_segments(rig, 4);
    const std::string oldest = rig.wal->path_of_entry(Index{1});
    rig.storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
        if (call.op == sim::DiskOp::read && call.path == oldest)
            rig.storage.overwrite(oldest, kFirstGroupOffset, std::vector<std::byte>(kBlockBytes, std::byte{7}));
        return sim::DiskFault{};
    };
    const LogPoint end = rig.model.at(raw(rig.model.end().index) - 1);
    rig.world->machine().run([&] {
        rig.wal->read({ReadRequest::By::index, 1, 20'000, Index{UINT64_MAX}}, 5);
        rig.wal->drop_below(end);
    });
    std::optional<ReadResult> result = rig.wal->take_read_result();
    for (; !result; result = rig.wal->take_read_result()) ASSERT_TRUE(rig.world->step());
    EXPECT_EQ(result->code, ReadCode::discarded) << result->message;
}

TEST(Wal, RecoveryRemovesUnfinishedSegmentFile) {
    WalRig rig;
    rig.init();
    const std::string leftover = segment_path("d/wal", 9) + io::kUnfinishedSuffix;
    int err = 0;
    rig.storage.open(leftover, true, true, false, err);
    ASSERT_EQ(err, 0);
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_EQ(std::ranges::count(rig.storage.paths(), leftover), 0);
}

// The next segment ID is predictable, so a client must not be able to use the ID to prevent startup.
TEST(Wal, RecoveryIgnoresForgedGroupsInSpare) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start());
    roll_segments(rig, 3);
    const std::string spare = segment_path("d/wal", 5);
    const uint64_t bytes = rig.storage.size_of(spare);
    ASSERT_NE(bytes, 0u);
    rig.crash(sim::CrashPolicy::keep_all());
    for (uint64_t at = kFirstGroupOffset; at < bytes; at += kBlockBytes) {
        Segment fake;
        fake.key.id = 5;
        fake.end_offset = at;
        const GroupHeader header = make_empty_group(fake, {});
        rig.storage.overwrite(spare, at, {reinterpret_cast<const std::byte*>(&header), sizeof header});
    }
    rig.storage.overwrite(spare, bytes - 1, std::vector<std::byte>(1));  // keeps the original file size
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    rig.check_content();
}

TEST(Wal, WritesMergeWhileAGroupIsInFlight) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    WriteId last = rig.write(0, 1, {Term{1}, NodeId{1}});
    for (int i = 0; i < 20; ++i) last = rig.append(1, 20);
    ASSERT_TRUE(rig.run_until_durable(last));
    EXPECT_EQ(rig.wal->counters().groups, 2u);
}

// Every write gets a completion, even if the write changes no state.
TEST(Wal, EmptyWriteCompletes) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 2, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.append(0)));
    const WriteId nonempty_write = rig.append(1);
    rig.append(0);
    ASSERT_TRUE(rig.run_until_durable(rig.append(0)));
    EXPECT_GE(rig.model.acked, nonempty_write);
}

// The entries must reach the disk in a single write, so that the event loop's cost per entry stays low.
TEST(Wal, WritesThousandEntriesAsOneGroup) {
    WalRig rig;
    rig.options.first_segment_bytes = rig.options.segment_bytes = 4 << 20;
    rig.options.group_bytes_max = 1 << 20;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    // The first groups are small, because the disk may be slow.
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 2000, {Term{1}, NodeId{1}}, 60)));
    const Counters before = rig.wal->counters();
    EXPECT_GT(before.groups, 1u);

    rig.storage.record_calls(true);
    ASSERT_TRUE(rig.run_until_durable(rig.write(2000, 1000, {Term{1}, NodeId{1}}, 60)));
    EXPECT_EQ(rig.wal->counters().groups, before.groups + 1);
    EXPECT_EQ(rig.wal->counters().group_entries, 3000u);
    uint64_t writes = 0;
    for (const auto& call : rig.storage.recorded_calls()) writes += call.op == sim::DiskOp::write;
    EXPECT_EQ(writes, 1u);
}

TEST(Wal, ATruncationRollsAndTheOldSuffixIsNeverRead) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 30, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.write(12, 3, {Term{2}, NodeId{3}})));
    EXPECT_EQ(rig.wal->counters().rolls, 1u);
    rig.check_content();
    ASSERT_TRUE(rig.run_until_durable(rig.write(5, 0, {Term{3}, NodeId{}})));
    ASSERT_TRUE(rig.run_until_durable(rig.append(40)));
    rig.check_content();
    rig.crash();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_EQ(rig.recovered.last, rig.model.end());
}

// A reset discards the old entries immediately and removes their files later, oldest first.
TEST(Wal, ResetStartsAfterSnapshotAndRemovesOldSegments) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 20, {Term{1}, NodeId{1}})));
    while (rig.wal->counters().rolls < 3) ASSERT_TRUE(rig.run_until_durable(rig.append(6, 3000)));
    const LogPoint base = rig.snapshot_point(1000, Term{2});
    rig.append(3);  // a group in flight
    const WriteId reset_id = rig.reset(base, {Term{2}, NodeId{}});
    EXPECT_EQ(rig.wal->base(), base);
    EXPECT_LT(rig.model.acked, reset_id);
    EXPECT_EQ(rig.read({ReadRequest::By::index, 5, 4096, Index{UINT64_MAX}}).code, ReadCode::discarded);
    ASSERT_TRUE(rig.run_until_durable(reset_id));
    ASSERT_TRUE(rig.run_until_durable(rig.append(5)));
    rig.check_content();
    rig.run_until_idle();
    EXPECT_EQ(rig.wal->base(), base);
    EXPECT_EQ(rig.wal->total_bytes(), 2 * rig.options.segment_bytes);  // the active segment and the spare
    rig.crash();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_EQ(rig.recovered.base, base);
    EXPECT_EQ(rig.recovered.last, rig.model.end());
    EXPECT_FALSE(rig.recovered.stats.finished_reset);
}

// The completion of a reset promises that the new base is durable. A group of the old log that is in flight
// must not complete the reset, even if the hard state is unchanged.
TEST(Wal, ResetIsNotCompletedByGroupOfOldLog) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    const HardState hard{Term{1}, NodeId{1}};
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 2, hard)));
    rig.append(2);
    const WriteId reset_id = rig.reset(rig.snapshot_point(10, Term{1}), hard);
    ASSERT_TRUE(rig.run_until_durable(reset_id));
    EXPECT_EQ(rig.wal->counters().rolls, 1u);
}

// The process exited after the snapshot's commit point but before the log was reset.
TEST(Wal, RecoveryFinishesInterruptedReset) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 20, {Term{1}, NodeId{1}})));
    const LogPoint base = rig.snapshot_point(100, Term{1});
    rig.kill();
    rig.install(base);
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_TRUE(rig.recovered.stats.finished_reset);
    EXPECT_EQ(rig.recovered.base, base);
    EXPECT_EQ(rig.recovered.last, base);
    EXPECT_EQ(rig.recovered.hard_state, (HardState{Term{1}, NodeId{1}}));
    ASSERT_TRUE(rig.run_until_durable(rig.append(3)));
    rig.kill();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_FALSE(rig.recovered.stats.finished_reset);
    rig.check_content();
}

// The snapshot ends inside a hole. The log is reset only if the hole's entries are from a different term.
TEST(Wal, RecoveryResetsLogWhenSnapshotTermConflictsWithHole) {
    for (const uint64_t term : {1, 2}) {
        WalRig rig;
        rig.options.allow_holes = true;
        rig.init();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        ASSERT_TRUE(rig.run_until_durable(rig.write(0, 4, {Term{1}, NodeId{1}})));
        const uint64_t middle = kFirstGroupOffset + rig.wal->counters().bytes_written;
        ASSERT_TRUE(rig.run_until_durable(rig.append(6)));
        ASSERT_TRUE(rig.run_until_durable(rig.append(4)));
        rig.run_until_idle();
        rig.kill();
        ASSERT_TRUE(rig.storage.flip_bit(segment_path("d/wal", 1), middle + 9, 1));
        const LogPoint base = term == 1 ? rig.model.at(7) : rig.snapshot_point(7, Term{term});
        rig.options.base = base;
        ASSERT_TRUE(rig.start_unchecked()) << rig.failure_message();
        EXPECT_EQ(rig.recovered.stats.finished_reset, term == 2);
        EXPECT_EQ(rig.recovered.last, term == 2 ? base : rig.model.end());
        rig.kill();
    }
}

TEST(Wal, RecoveryKeepsLogThatContainsSnapshotEnd) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 20, {Term{1}, NodeId{1}})));
    rig.kill();
    rig.options.base = rig.model.at(12);
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    EXPECT_FALSE(rig.recovered.stats.finished_reset);
    EXPECT_EQ(rig.recovered.last, rig.model.end());
}

}  // namespace
}  // namespace raftd::wal
