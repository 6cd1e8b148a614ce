// Tests scans, repairs, truncations and segment removals that overlap, as they do on a slow disk. The
// sequence of segment files must never have a gap and a removed file must never reappear, because recovery
// rejects both.
#include <cerrno>

#include "tests/unit/wal/running_log.h"

namespace raftd::wal {
namespace {

struct WalConcurrentJobs : testing::Test {
    RunningLog log;
    const std::string oldest = log.last_group_of(0).path, second = log.last_group_of(1).path;
};

// A scan that read the old file would report the hole again after the repair.
TEST_F(WalConcurrentJobs, ScanAndRepairDoNotRunConcurrently) {
    const Hole hole = log.make_hole_at(log.groups[2]);
    log.holds_jobs = true;
    log.scan(log.model.end().index + 1);
    EXPECT_EQ(log.held.size(), 0u) << "no segment contains this entry";
    log.scan(hole.to.index);
    log.scan(log.model.end().index);
    log.begin_repair(hole);
    EXPECT_EQ(log.held.size(), 1u) << "only the first scan should run";
    log.release();
    EXPECT_EQ(log.repair_failure(), "");

    const Hole next = log.make_hole_at(log.groups[4]);
    log.holds_jobs = true;
    log.begin_repair(next);
    log.scan(next.to.index);
    EXPECT_EQ(log.held.size(), 1u) << "only the repair should run";
    log.release();
    EXPECT_EQ(log.repair_failure(), "");
    EXPECT_TRUE(log.wal->holes().empty());
    log.expect_intact();
}

TEST_F(WalConcurrentJobs, SegmentDroppedDuringScanIsNotRecycledOrReportedAsHole) {
    log.corrupt_group(log.groups[2]);
    log.holds_jobs = true;
    log.scan(Index{1});
    log.drop_upto(log.last_group_of(0).last);
    EXPECT_EQ(log.wal->path_of_entry(Index{1}), "");
    log.roll_over(1);
    EXPECT_TRUE(log.has_file(oldest));
    log.release();
    EXPECT_TRUE(log.wal->holes().empty());
    EXPECT_EQ(log.errors, "");
}

// A logged error would alert an operator needlessly.
TEST_F(WalConcurrentJobs, SegmentRemovedBeforeScanLogsNoError) {
    log.run_and_settle([&] {
        log.wal->scan_for_corruption(Index{1});
        log.wal->drop_below(log.model.end());
    });
    ASSERT_FALSE(log.has_file(oldest));
    EXPECT_EQ(log.errors, "");
}

// The entries were fetched for a hole that has since been dropped or truncated.
TEST_F(WalConcurrentJobs, StaleRepairChangesNothing) {
    const Hole dropped = log.make_hole_at(log.groups[2]);
    log.make_hole_at(log.last_group_of(1));
    const Hole truncated = log.make_hole_at(log.last_group_of(3));
    const std::vector<Slice> entries = entries_of(log, truncated);
    log.drop_upto(log.last_group_of(0).last);
    log.write(raw(truncated.to.index) - 1, 2, {Term{log.term() + 1}, NodeId{1}});
    log.run_until_idle();
    const uint64_t calls = log.storage.call_count();
    EXPECT_TRUE(log.wal->has_space_to_repair(dropped));
    log.begin_repair(dropped);
    EXPECT_EQ(log.repair_failure(), "the entries were truncated or are no longer needed");
    log.run_and_settle([&] { log.wal->repair(truncated, entries); });
    EXPECT_EQ(log.repair_failure(), "the entries were truncated or are no longer needed");
    EXPECT_EQ(log.storage.call_count(), calls);
    EXPECT_EQ(log.wal->holes().size(), 2u);
    ASSERT_TRUE(repair_all(log));
    log.expect_intact();
}

TEST_F(WalConcurrentJobs, DropWaitsForRunningRepair) {
    const Hole hole = log.make_hole_at(log.groups[2]);
    log.holds_jobs = true;
    log.begin_repair(hole);
    log.drop_upto(log.last_group_of(3).last);
    log.run_and_settle([&] { log.wal->drop_below(log.model.at(1)); });  // must not undo the drop
    EXPECT_TRUE(log.has_file(oldest) && log.has_file(second));
    log.release();
    EXPECT_FALSE(log.has_file(oldest));
    EXPECT_EQ(log.wal->base().index, log.last_group_of(3).last);
    log.expect_intact();
}

TEST_F(WalConcurrentJobs, QueuedRepairDoesNotDelayDrop) {
    const Hole hole = log.make_hole_at(log.groups[2]);
    log.holds_jobs = true;
    log.scan(hole.to.index);
    log.begin_repair(hole);
    log.drop_upto(log.last_group_of(0).last);
    EXPECT_FALSE(log.has_file(oldest));
    log.release();
    EXPECT_EQ(log.repair_failure(), "the entries were truncated or are no longer needed");
    log.expect_intact();
}

TEST_F(WalConcurrentJobs, ResetRemovesFilesInOrderAfterRunningRepair) {
    const Hole hole = log.make_hole_at(log.groups[2]);
    log.holds_jobs = true;
    log.begin_repair(hole);
    const HardState hard{Term{log.term() + 1}, NodeId{1}};
    const LogPoint base = log.snapshot_point(log.model.log().size() + 50, hard.term);
    ASSERT_TRUE(log.run_until_durable(log.reset(base, hard)));
    log.roll_over(2);
    const std::string newer = log.wal->path_of_entry(base.index + 1);
    log.drop_upto(log.model.end().index);
    log.roll_over(1);
    EXPECT_TRUE(log.has_file(oldest) && log.has_file(second) && log.has_file(newer));
    log.release();
    EXPECT_FALSE(log.wal->is_repairing());
    for (const GroupLocation& group : log.groups) ASSERT_FALSE(log.has_file(group.path)) << group.path;
    log.expect_intact();
}

// Until the truncation is durable, recovery finds the old log and needs the truncated entries.
TEST_F(WalConcurrentJobs, KeepsTruncatedSegmentUntilTruncationIsDurable) {
    const Index keep = log.groups[2].last;
    log.append(1);  // the roll has to wait for this group
    const WriteId id = log.write(raw(keep), 2, {Term{log.term() + 1}, NodeId{1}});
    log.world->machine().run([&] { log.wal->drop_below(log.options.base = log.model.at(raw(keep))); });
    EXPECT_EQ(log.wal->path_of_entry(Index{1}), oldest);
    ASSERT_TRUE(log.run_until_durable(id));
    log.run_and_settle([&] { log.wal->release_recycled(); });
    EXPECT_FALSE(log.has_file(oldest));
    log.expect_intact();
}

TEST_F(WalConcurrentJobs, DoesNotRecycleWhileOlderFileCannotBeRemoved) {
    log.storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
        return sim::DiskFault{call.op == sim::DiskOp::remove && call.path == oldest ? EIO : 0};
    };
    log.drop_upto(log.last_group_of(3).last);
    log.roll_over(2);
    EXPECT_TRUE(log.has_file(oldest) && log.has_file(second));
    log.storage.fault_hook = nullptr;
    log.run_until_idle();
    EXPECT_FALSE(log.has_file(oldest));
    log.expect_intact();
}

TEST_F(WalConcurrentJobs, RemovesFileAfterFailedRecycling) {
    log.drop_upto(log.last_group_of(1).last);
    bool failing = true;
    log.storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
        const bool refused = failing && (call.path == oldest || call.creates);
        failing &= !call.creates;
        return sim::DiskFault{refused ? EIO : 0};
    };
    while (!log.wal->is_preallocation_failing()) {
        ASSERT_TRUE(log.has_file(oldest));
        ASSERT_TRUE(log.run_until_durable(log.append(1, 3000)));
    }
    log.world->run_for(milliseconds(100));
    EXPECT_FALSE(log.has_file(oldest)) << "the next attempt may need the file's space";
    log.roll_over(2);
    log.expect_intact();
}

// Otherwise the log would retry forever and could neither free space nor accept a large entry.
TEST_F(WalConcurrentJobs, ToleratesExternallyRemovedFile) {
    ASSERT_EQ(log.storage.remove(oldest), 0);
    log.drop_upto(log.last_group_of(3).last);
    EXPECT_FALSE(log.has_file(second));
    // Remove the spare segment, which is too small for the next record.
    ASSERT_EQ(log.storage.remove(log.storage.paths().back()), 0);
    ASSERT_TRUE(log.run_until_durable(log.append_record(std::string(100'000, 'x'))));
    log.expect_intact();
}

}  // namespace
}  // namespace raftd::wal
