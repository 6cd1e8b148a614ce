// Scans, repairs, cuts and removals of segments that overlap. In a quick test each ends before the next
// begins; on a slow disk they don't. The files must never have a gap, and none that went may come back: a
// start refuses both.
#include <cerrno>

#include "tests/support/running_log.h"

namespace raftd::wal {
namespace {

struct WalOverlap : testing::Test {
    RunningLog log;
    const std::string oldest = log.last_of(0).path, second = log.last_of(1).path;
};

// A scan that saw the old file would report the hole again after its repair.
TEST_F(WalOverlap, ASegmentIsScannedOrRepairedButNotBoth) {
    const Hole hole = log.hole_at(log.places[2]);
    log.holding = true;
    log.scan(log.model.end().index + 1);
    EXPECT_EQ(log.held.size(), 0u) << "no segment holds it";
    log.scan(hole.to.index);
    log.scan(log.model.end().index);
    log.begin_repair(hole);
    EXPECT_EQ(log.held.size(), 1u) << "the first scan";
    log.release();
    EXPECT_EQ(log.failure(), "");

    const Hole next = log.hole_at(log.places[4]);
    log.holding = true;
    log.begin_repair(next);
    log.scan(next.to.index);
    EXPECT_EQ(log.held.size(), 1u) << "the repair";
    log.release();
    EXPECT_EQ(log.failure(), "");
    EXPECT_TRUE(log.wal->holes().empty());
    log.expect_whole();
}

TEST_F(WalOverlap, ASegmentThatIsDroppedUnderAScanIsNeitherUsedAgainNorAHole) {
    log.rot(log.places[2]);
    log.holding = true;
    log.scan(Index{1});
    log.drop_upto(log.last_of(0).last);
    EXPECT_EQ(log.wal->file_of(Index{1}), "");
    log.roll_over(1);
    EXPECT_TRUE(log.has(oldest));
    log.release();
    EXPECT_TRUE(log.wal->holes().empty());
    EXPECT_EQ(log.errors, "");
}

// An error wakes someone up.
TEST_F(WalOverlap, AFileThatGoesBeforeItsScanBeginsIsNoError) {
    log.does([&] {
        log.wal->scan_damage(Index{1});
        log.wal->drop_below(log.model.end());
    });
    ASSERT_FALSE(log.has(oldest));
    EXPECT_EQ(log.errors, "");
}

// The entries were fetched for a hole that has changed since.
TEST_F(WalOverlap, ARepairThatComesTooLateChangesNothing) {
    const Hole dropped = log.hole_at(log.places[2]);
    log.hole_at(log.last_of(1));
    const Hole cut = log.hole_at(log.last_of(3));
    const std::vector<Slice> entries = entries_of(log, cut);
    log.drop_upto(log.last_of(0).last);
    log.write(raw(cut.to.index) - 1, 2, {Term{log.term() + 1}, NodeId{1}});
    log.until_quiet();
    const uint64_t calls = log.storage.calls();
    EXPECT_TRUE(log.wal->room_to_repair(dropped));
    log.begin_repair(dropped);
    EXPECT_EQ(log.failure(), "it was cut off, or is no longer needed");
    log.does([&] { log.wal->repair(cut, entries); });
    EXPECT_EQ(log.failure(), "it was cut off, or is no longer needed");
    EXPECT_EQ(log.storage.calls(), calls);
    EXPECT_EQ(log.wal->holes().size(), 2u);
    ASSERT_TRUE(repair_all(log));
    log.expect_whole();
}

TEST_F(WalOverlap, ASegmentIsDroppedOnlyAfterItsRepair) {
    const Hole hole = log.hole_at(log.places[2]);
    log.holding = true;
    log.begin_repair(hole);
    log.drop_upto(log.last_of(3).last);
    log.does([&] { log.wal->drop_below(log.model.at(1)); });  // takes nothing back
    EXPECT_TRUE(log.has(oldest) && log.has(second));
    log.release();
    EXPECT_FALSE(log.has(oldest));
    EXPECT_EQ(log.wal->base().index, log.last_of(3).last);
    log.expect_whole();
}

TEST_F(WalOverlap, ARepairThatStillWaitsHoldsNoSegmentBack) {
    const Hole hole = log.hole_at(log.places[2]);
    log.holding = true;
    log.scan(hole.to.index);
    log.begin_repair(hole);
    log.drop_upto(log.last_of(0).last);
    EXPECT_FALSE(log.has(oldest));
    log.release();
    EXPECT_EQ(log.failure(), "it was cut off, or is no longer needed");
    log.expect_whole();
}

TEST_F(WalOverlap, ALogThatWasReplacedGoesOnlyAfterItsRepairAndBeforeNewerFiles) {
    const Hole hole = log.hole_at(log.places[2]);
    log.holding = true;
    log.begin_repair(hole);
    const HardState hard{Term{log.term() + 1}, NodeId{1}};
    const LogPoint base = log.snapshot_point(log.model.log().size() + 50, hard.term);
    ASSERT_TRUE(log.until_durable(log.reset(base, hard)));
    log.roll_over(2);
    const std::string newer = log.wal->file_of(base.index + 1);
    log.drop_upto(log.model.end().index);
    log.roll_over(1);
    EXPECT_TRUE(log.has(oldest) && log.has(second) && log.has(newer));
    log.release();
    EXPECT_FALSE(log.wal->repairing());
    for (const GroupPlace& place : log.places) ASSERT_FALSE(log.has(place.path)) << place.path;
    log.expect_whole();
}

// Until the cut is durable, a start finds the log without it, and needs what it cut off.
TEST_F(WalOverlap, ASegmentThatACutShortenedStaysUntilTheCutIsDurable) {
    const Index keep = log.places[2].last;
    log.append(1);  // the roll has to wait for this group
    const WriteId id = log.write(raw(keep), 2, {Term{log.term() + 1}, NodeId{1}});
    log.world->machine().run([&] { log.wal->drop_below(log.options.base = log.model.at(raw(keep))); });
    EXPECT_EQ(log.wal->file_of(Index{1}), oldest);
    ASSERT_TRUE(log.until_durable(id));
    log.does([&] { log.wal->free_old(); });
    EXPECT_FALSE(log.has(oldest));
    log.expect_whole();
}

TEST_F(WalOverlap, NoFileIsUsedAgainWhileAnOlderOneCannotBeRemoved) {
    log.storage.fault = [&](uint64_t, const sim::DiskCall& call) {
        return sim::Verdict{call.op == sim::DiskOp::remove && call.path == oldest ? EIO : 0};
    };
    log.drop_upto(log.last_of(3).last);
    log.roll_over(2);
    EXPECT_TRUE(log.has(oldest) && log.has(second));
    log.storage.fault = nullptr;
    log.until_quiet();
    EXPECT_FALSE(log.has(oldest));
    log.expect_whole();
}

TEST_F(WalOverlap, AFileThatCouldNotBeUsedAgainIsRemoved) {
    log.drop_upto(log.last_of(1).last);
    bool failing = true;
    log.storage.fault = [&](uint64_t, const sim::DiskCall& call) {
        const bool refused = failing && (call.path == oldest || call.makes);
        failing &= !call.makes;
        return sim::Verdict{refused ? EIO : 0};
    };
    while (!log.wal->next_refused()) {
        ASSERT_TRUE(log.has(oldest));
        ASSERT_TRUE(log.until_durable(log.append(1, 3000)));
    }
    log.world->run_for(milliseconds(100));
    EXPECT_FALSE(log.has(oldest)) << "at once: the next try may need its room";
    log.roll_over(2);
    log.expect_whole();
}

// Else the log would try for ever, and neither free space nor take a large entry.
TEST_F(WalOverlap, AFileThatSomebodyElseRemovedCountsAsRemoved) {
    ASSERT_EQ(log.storage.remove(oldest), 0);
    log.drop_upto(log.last_of(3).last);
    EXPECT_FALSE(log.has(second));
    ASSERT_EQ(log.storage.remove(log.storage.paths().back()), 0);  // the next segment, too small for this:
    ASSERT_TRUE(log.until_durable(log.append_record(std::string(100'000, 'x'))));
    log.expect_whole();
}

}  // namespace
}  // namespace raftd::wal
