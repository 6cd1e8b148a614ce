// Scans, repairs, cuts and removals of segments that overlap. In a quick test each ends before the next
// begins; on a slow disk they don't. The files must never have a gap, and none that went may come back: a
// start refuses both.
#include <cerrno>

#include "tests/unit/wal/running_log.h"

namespace raftd::wal {
namespace {

struct WalOverlap : testing::Test {
    RunningLog log;
    const std::string oldest = log.last_group_of(0).path, second = log.last_group_of(1).path;
};

// A scan that saw the old file would report the hole again after its repair.
TEST_F(WalOverlap, ASegmentIsScannedOrRepairedButNotBoth) {
    const Hole hole = log.make_hole_at(log.groups[2]);
    log.holds_jobs = true;
    log.scan(log.model.end().index + 1);
    EXPECT_EQ(log.held.size(), 0u) << "no segment holds it";
    log.scan(hole.to.index);
    log.scan(log.model.end().index);
    log.begin_repair(hole);
    EXPECT_EQ(log.held.size(), 1u) << "the first scan";
    log.release();
    EXPECT_EQ(log.repair_failure(), "");

    const Hole next = log.make_hole_at(log.groups[4]);
    log.holds_jobs = true;
    log.begin_repair(next);
    log.scan(next.to.index);
    EXPECT_EQ(log.held.size(), 1u) << "the repair";
    log.release();
    EXPECT_EQ(log.repair_failure(), "");
    EXPECT_TRUE(log.wal->holes().empty());
    log.expect_intact();
}

TEST_F(WalOverlap, ASegmentThatIsDroppedUnderAScanIsNeitherUsedAgainNorAHole) {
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

// An error wakes someone up.
TEST_F(WalOverlap, AFileThatGoesBeforeItsScanBeginsIsNoError) {
    log.run_and_settle([&] {
        log.wal->scan_for_corruption(Index{1});
        log.wal->drop_below(log.model.end());
    });
    ASSERT_FALSE(log.has_file(oldest));
    EXPECT_EQ(log.errors, "");
}

// The entries were fetched for a hole that has changed since.
TEST_F(WalOverlap, ARepairThatComesTooLateChangesNothing) {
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
    EXPECT_EQ(log.repair_failure(), "it was cut off, or is no longer needed");
    log.run_and_settle([&] { log.wal->repair(truncated, entries); });
    EXPECT_EQ(log.repair_failure(), "it was cut off, or is no longer needed");
    EXPECT_EQ(log.storage.call_count(), calls);
    EXPECT_EQ(log.wal->holes().size(), 2u);
    ASSERT_TRUE(repair_all(log));
    log.expect_intact();
}

TEST_F(WalOverlap, ASegmentIsDroppedOnlyAfterItsRepair) {
    const Hole hole = log.make_hole_at(log.groups[2]);
    log.holds_jobs = true;
    log.begin_repair(hole);
    log.drop_upto(log.last_group_of(3).last);
    log.run_and_settle([&] { log.wal->drop_below(log.model.at(1)); });  // takes nothing back
    EXPECT_TRUE(log.has_file(oldest) && log.has_file(second));
    log.release();
    EXPECT_FALSE(log.has_file(oldest));
    EXPECT_EQ(log.wal->base().index, log.last_group_of(3).last);
    log.expect_intact();
}

TEST_F(WalOverlap, ARepairThatStillWaitsHoldsNoSegmentBack) {
    const Hole hole = log.make_hole_at(log.groups[2]);
    log.holds_jobs = true;
    log.scan(hole.to.index);
    log.begin_repair(hole);
    log.drop_upto(log.last_group_of(0).last);
    EXPECT_FALSE(log.has_file(oldest));
    log.release();
    EXPECT_EQ(log.repair_failure(), "it was cut off, or is no longer needed");
    log.expect_intact();
}

TEST_F(WalOverlap, ALogThatWasReplacedGoesOnlyAfterItsRepairAndBeforeNewerFiles) {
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

// Until the cut is durable, a start finds the log without it, and needs what it cut off.
TEST_F(WalOverlap, ASegmentThatACutShortenedStaysUntilTheCutIsDurable) {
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

TEST_F(WalOverlap, NoFileIsUsedAgainWhileAnOlderOneCannotBeRemoved) {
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

TEST_F(WalOverlap, AFileThatCouldNotBeUsedAgainIsRemoved) {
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
    EXPECT_FALSE(log.has_file(oldest)) << "at once: the next try may need its room";
    log.roll_over(2);
    log.expect_intact();
}

// Else the log would try for ever, and neither free space nor take a large entry.
TEST_F(WalOverlap, AFileThatSomebodyElseRemovedCountsAsRemoved) {
    ASSERT_EQ(log.storage.remove(oldest), 0);
    log.drop_upto(log.last_group_of(3).last);
    EXPECT_FALSE(log.has_file(second));
    ASSERT_EQ(log.storage.remove(log.storage.paths().back()), 0);  // the next segment, too small for this:
    ASSERT_TRUE(log.run_until_durable(log.append_record(std::string(100'000, 'x'))));
    log.expect_intact();
}

}  // namespace
}  // namespace raftd::wal
