// Starts that have something to put in order, and meet trouble themselves while they do.
#include "sim/world/files.h"
#include "tests/support/group_places.h"
#include "tests/support/repair_rig.h"
#include "tests/support/segment_bytes.h"
#include "wal/dump.h"
#include "wal/recovery.h"

namespace raftd::wal {
namespace {

/// Segment 1 is sealed, and the entries of term 2 in it are cut off by segment 2. Segment 3 is the spare.
void leave_a_cut(WalRig& rig) {
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.why();
    ASSERT_TRUE(rig.until_durable(rig.write(0, 4, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.until_durable(rig.write(4, 3, {Term{2}, NodeId{1}})));
    ASSERT_TRUE(rig.until_durable(rig.write(3, 2, {Term{3}, NodeId{2}})));
    rig.until_quiet();
    rig.crash(sim::CrashPolicy::keep_all());
}
void leave_half_a_roll(WalRig& rig) {
    leave_a_cut(rig);
    take_seal_back(rig.storage, 1);
}
void leave_a_torn_vote(WalRig& rig) {
    leave_a_cut(rig);
    ASSERT_TRUE(rig.start()) << rig.why();
    const WriteId before = rig.model.acked;
    ASSERT_TRUE(rig.until_durable(rig.write(5, 2, {Term{4}, NodeId{3}})));
    rig.crash(sim::CrashPolicy::keep_all());
    rig.model.acked = before;
    const GroupPlace last = group_places(rig.storage).back();
    ASSERT_TRUE(rig.storage.flip_bit(last.path, last.offset + kGroupHeaderBytes + 5, 1));
}
void leave_a_torn_spare(WalRig& rig) {
    leave_a_cut(rig);
    ASSERT_TRUE(rig.storage.flip_bit(segment_path("d/wal", 3), 9, 1));
}
void leave_an_installed_snapshot(WalRig& rig) {
    leave_a_cut(rig);
    rig.install(rig.snapshot_point(100, Term{3}));
    // A removed file, whose blocks may show in a new one after a power cut.
    sim::SimFiles files(rig.storage);
    ASSERT_EQ(io::write_file_atomically(files, "d", "old", as_bytes(std::string(8192, 'x'))).error, 0);
    ASSERT_EQ(files.remove("d/old").error, 0);
    ASSERT_EQ(files.sync_dir("d").error, 0);
}

struct TroubledStart {
    std::unique_ptr<WalRig> rig;
    sim::DiskOp op{};  // of the call that met the trouble
    uint64_t offset = 0;
    std::optional<Error> refused;
};
/// Recovers each of these disks again and again, each time with `verdict` for the next one of its calls.
void trouble_each_call_of_a_start(sim::Verdict verdict, const std::function<void(TroubledStart&)>& check) {
    const std::pair<const char*, void (*)(WalRig&)> disks[] = {{"roll", leave_half_a_roll},
                                                               {"vote", leave_a_torn_vote},
                                                               {"spare", leave_a_torn_spare},
                                                               {"snapshot", leave_an_installed_snapshot}};
    for (const auto& disk : disks) {
        WalRig made;
        disk.second(made);
        for (uint64_t nth = 1;; ++nth) {
            TroubledStart start;
            start.rig = made.copy();
            uint64_t calls = 0;
            start.rig->storage.fault = [&](uint64_t, const sim::DiskCall& call) {
                if (++calls != nth) return sim::Verdict{};
                start.op = call.op;
                start.offset = call.offset;
                return verdict;
            };
            sim::SimFiles files(start.rig->storage);
            files.set_in_job(true);  // so that a failed sync returns
            Recovered found;
            if (auto done = recover(files, made.options, found); !done) start.refused = done.error();
            start.rig->storage.fault = nullptr;
            if (calls < nth) break;
            SCOPED_TRACE(std::string(disk.first) + ", call " + std::to_string(nth) + ": " +
                         text_of(start.op));
            EXPECT_EQ(files.open_count(), 0u);
            check(start);
        }
    }
}
/// The next start finds all that was promised, and so does the one after more work and a power cut.
void expect_a_working_log(WalRig& rig) {
    ASSERT_TRUE(rig.start()) << rig.why();
    ASSERT_TRUE(rig.until_durable(rig.append(1)));
    rig.crash(sim::CrashPolicy::lose_all());
    ASSERT_TRUE(rig.start()) << rig.why();
}

// A start that overlooked a failure would go on from what isn't on the disk. It can do without the footer
// only, and may read again.
TEST(WalStart, SaysWhichCallFailedAndTheNextOneFinishes) {
    trouble_each_call_of_a_start({EIO}, [](TroubledStart& start) {
        const bool footer = start.op == sim::DiskOp::write &&
                            start.offset == kFirstGroupAt + 2 * kBlockBytes &&
                            read_back<Seal>(start.rig->storage, 1, kSealAt).footer_offset == 0;
        if (start.op != sim::DiskOp::read) {
            EXPECT_EQ(start.refused.has_value(), !footer);
        }
        if (start.op != sim::DiskOp::read && start.refused) {
            EXPECT_EQ(start.refused->code, Errc::io);
            EXPECT_NE(start.refused->what.find("d/wal"), std::string::npos) << start.refused->what;
        }
        expect_a_working_log(*start.rig);
    });
}

TEST(WalStart, AnUnreadableSpareIsDiscarded) {
    const std::pair<uint64_t, uint64_t> ranges[] = {{0, 1},
                                                    {kSealAt, kSealAt + 1},
                                                    {kFirstGroupAt, kFirstGroupAt + 1},
                                                    {40'000, 40'001},
                                                    {0, UINT64_MAX}};
    for (const auto& [from, to] : ranges) {
        SCOPED_TRACE(from);
        WalRig rig;
        leave_a_cut(rig);
        make_bad_sectors(rig.storage, 3, from, to - from);
        ASSERT_TRUE(rig.start()) << rig.why();
        EXPECT_EQ(rig.storage.size_of(segment_path("d/wal", 3)), 0u);
        rig.crash(sim::CrashPolicy::keep_all());
        expect_a_working_log(rig);
    }
}

TEST(WalStart, AnUnreadableSegmentWithGroupsIsNeverDiscarded) {
    for (const bool is_sealed : {true, false}) {
        WalRig rig;
        is_sealed ? leave_a_cut(rig) : leave_half_a_roll(rig);
        make_bad_sectors(rig.storage, 2, 0, is_sealed ? UINT64_MAX : 1);
        ASSERT_FALSE(rig.start());
        EXPECT_EQ(rig.refused.code, Errc::damaged);
        EXPECT_NE(rig.storage.size_of(segment_path("d/wal", 2)), 0u);
    }
}

TEST(WalStart, ACorruptSegmentIsDiscardedOnlyIfTheSnapshotReplacesIt) {
    WalRig made;
    made.init();
    ASSERT_TRUE(made.start()) << made.why();
    made.write(0, 1, {Term{1}, NodeId{1}});
    while (made.wal->counters().rolls < 3) ASSERT_TRUE(made.until_durable(made.append(6, 3000)));
    made.until_quiet();
    made.crash(sim::CrashPolicy::keep_all());
    const uint64_t end_of_second = raw(read_back<SegmentHeader>(made.storage, 3, 0).base.index);
    const std::function<void(WalRig&)> corruptions[] = {
        [](WalRig& rig) { rig.storage.flip_bit(segment_path("d/wal", 2), 9, 1); },
        [](WalRig& rig) { make_bad_sectors(rig.storage, 2, 0, UINT64_MAX); },
        [](WalRig& rig) { rig.storage.remove(segment_path("d/wal", 2)); }};
    for (const auto& corrupt : corruptions) {
        const auto rig = made.copy();
        corrupt(*rig);
        rig->options.base = rig->model.at(end_of_second - 1);
        ASSERT_FALSE(rig->start());
        EXPECT_EQ(rig->refused.code, Errc::damaged);
        EXPECT_NE(rig->storage.size_of(segment_path("d/wal", 1)), 0u);
        rig->kill();
        rig->options.base = rig->model.at(end_of_second);
        expect_a_working_log(*rig);
        EXPECT_EQ(rig->storage.size_of(segment_path("d/wal", 1)), 0u);
    }
}

// Every step of a start can be repeated: no order of them leaves files that the next one takes for damage.
TEST(WalStart, APowerCutAtAnyCallLeavesALogThatStarts) {
    Random random(1);
    trouble_each_call_of_a_start({0, true}, [&](TroubledStart& start) {
        for (int left = start.rig->storage.has_unsynced() ? 100 : 1; left > 0; --left) {
            const auto rig = start.rig->copy();
            rig->storage.crash(random, {0.5, 0.7, 0.5, 0.5, 0.5});
            expect_a_working_log(*rig);
        }
    });
}

// Else `raftctl fsck` finds damage on a disk that has none. The footer tells of all entries in the file, also
// of those that are cut off; and the seal names none of which only a part was written.
TEST(WalStart, ARollThatItFinishesLeavesASegmentWithoutDamage) {
    for (const bool room : {true, false}) {
        WalRig rig;
        leave_half_a_roll(rig);
        rig.storage.fault = [room](uint64_t, const sim::DiskCall& call) {
            const bool footer = call.op == sim::DiskOp::write && call.offset > kSealAt;
            return sim::Verdict{0, false, footer && !room ? 20 : UINT64_MAX};
        };
        ASSERT_TRUE(rig.start()) << rig.why();
        EXPECT_TRUE(rig.found.report.finished_roll);
        rig.kill();
        EXPECT_EQ(read_back<Seal>(rig.storage, 1, kSealAt).footer_offset != 0, room);
        sim::SimFiles files(rig.storage);
        const auto dumped = dump_segment(files, segment_path("d/wal", 1), DumpForm::text);
        ASSERT_TRUE(dumped);
        EXPECT_EQ(dumped->damages, 0u) << dumped->text;
    }
}

// A file without a good header is removed only if it has no groups. What can't be read may be groups.
TEST(WalStart, KeepsAFileWhoseGroupsCannotBeRead) {
    WalRig rig;
    leave_half_a_roll(rig);
    ASSERT_TRUE(rig.storage.flip_bit(segment_path("d/wal", 2), 9, 1));
    make_bad_sectors(rig.storage, 2, kFirstGroupAt, 2 * kBlockBytes);
    const std::vector<std::string> before = rig.storage.paths();
    EXPECT_FALSE(rig.start_unchecked());
    EXPECT_EQ(rig.refused.code, Errc::damaged);
    EXPECT_NE(rig.refused.what.find("2.wal at byte 12288: can't be read"), std::string::npos) << rig.why();
    EXPECT_EQ(rig.storage.paths(), before);
}

// Without a seal before the gap, only the next header shows it. The start must not take it for half a roll.
TEST(WalStart, RefusesALogThatLacksASegmentInTheMiddle) {
    WalRig made;
    leave_a_cut(made);
    ASSERT_TRUE(made.start()) << made.why();
    ASSERT_TRUE(made.until_durable(made.write(4, 1, {Term{4}, NodeId{2}})));
    made.crash(sim::CrashPolicy::keep_all());
    for (const bool sealed : {true, false}) {
        const auto rig = made.copy();
        if (!sealed) take_seal_back(rig->storage, 1);
        ASSERT_EQ(sim::SimFiles(rig->storage).remove(segment_path("d/wal", 2)).error, 0);
        EXPECT_FALSE(rig->start_unchecked());
        EXPECT_EQ(rig->refused.code, Errc::damaged);
        EXPECT_NE(rig->refused.what.find("3.wal at byte 0: the segment isn't a successor of"),
                  std::string::npos)
            << rig->why();
    }
}

// H11: the log has an entry where the snapshot ends, but a deposed leader's. What follows it must go too.
TEST(WalStart, BeginsAgainAfterASnapshotOfAnotherTermThanItsEntry) {
    for (const Term term : {Term{2}, Term{4}}) {
        WalRig rig;
        leave_a_cut(rig);
        rig.install(rig.snapshot_point(4, term));
        ASSERT_TRUE(rig.start_unchecked()) << rig.why();
        EXPECT_TRUE(rig.found.report.began_again);
        EXPECT_EQ(rig.found.last, rig.options.base);
        EXPECT_EQ(rig.found.hard, (HardState{Term{3}, NodeId{2}}));
    }
}

// `raftctl fsck` and the offline readers only look. They must neither write nor show the log that is void.
TEST(WalStart, OneThatOnlyLooksLeavesAnInstallUnfinished) {
    WalRig rig;
    leave_an_installed_snapshot(rig);
    const std::vector<std::string> before = rig.storage.paths();
    sim::SimFiles files(rig.storage);
    Recovered found;
    const auto looked = recover(files, rig.options, found, Repair::no);
    ASSERT_FALSE(looked);
    EXPECT_EQ(looked.error().code, Errc::conflict) << looked.error().what;
    EXPECT_TRUE(found.report.began_again);
    EXPECT_EQ(rig.storage.paths(), before);
}

// Neither block holds anything that isn't known from elsewhere, so neither may cost the member.
TEST(WalStart, DoesWithoutAFooterOrAMarkerThatCannotBeRead) {
    WalRig made;
    leave_a_cut(made);
    ASSERT_TRUE(made.start()) << made.why();
    ASSERT_TRUE(made.until_durable(made.append(2)));  // after the closing marker
    made.crash(sim::CrashPolicy::keep_all());
    const uint64_t footer = read_back<Seal>(made.storage, 1, kSealAt).footer_offset;
    const uint64_t marker = kFirstGroupAt + kBlockBytes;
    ASSERT_EQ(read_back<GroupHeader>(made.storage, 2, marker).entry_count, 0u);
    for (const uint64_t id : {1, 2}) {
        const auto rig = made.copy();
        make_bad_sectors(rig->storage, id, id == 1 ? footer : marker, 512);
        ASSERT_TRUE(rig->start()) << rig->why();
        EXPECT_EQ(rig->found.last, made.model.end());
        rig->check_content();
    }
    // A footer that goes bad later is no damage of entries either.
    ASSERT_TRUE(made.start_unchecked()) << made.why();
    make_bad_sectors(made.storage, 1, footer, 512);
    EXPECT_EQ(made.read({ReadRequest::By::index, 3, 20'000, Index{1}}).code, ReadCode::beyond);
}

/// Groups of four entries of term 2, and one of a single entry of term 3 after them.
std::vector<GroupPlace> leave_groups_for_holes(WalRig& rig) {
    rig.options.holes = true;
    rig.init();
    EXPECT_TRUE(rig.start()) << rig.why();
    for (uint64_t i = 0; i < 5; ++i)
        EXPECT_TRUE(rig.until_durable(rig.write(4 * i, 4, {Term{2}, NodeId{1}})));
    EXPECT_TRUE(rig.until_durable(rig.write(20, 1, {Term{3}, NodeId{1}})));
    rig.until_quiet();
    rig.crash(sim::CrashPolicy::keep_all());
    return group_places(rig.storage);
}

// The entries of a deposed leader may have a higher term than those that were committed in their place.
TEST(WalStart, BeginsAgainAfterASnapshotOfAnOlderTermInAHole) {
    WalRig rig;
    const GroupPlace group = leave_groups_for_holes(rig).at(1);
    ASSERT_TRUE(rig.storage.flip_bit(group.path, group.offset + 9, 1));
    rig.install(rig.snapshot_point(6, Term{1}));
    ASSERT_TRUE(rig.start_unchecked()) << rig.why();
    EXPECT_TRUE(rig.found.report.began_again);
    EXPECT_EQ(rig.found.last, rig.options.base);
}

// The group after a hole tells the term of its last entry: if that is its only one, nothing is guessed.
TEST(WalStart, KnowsTheTermOfAHoleOfOneEntry) {
    WalRig rig;
    const GroupPlace group = leave_groups_for_holes(rig).back();
    ASSERT_TRUE(rig.storage.flip_bit(group.path, group.offset + 9, 1));
    ASSERT_TRUE(rig.start_with_holes()) << rig.why();
    ASSERT_EQ(rig.wal->holes().size(), 1u);
    EXPECT_TRUE(rig.wal->holes().front().terms_known());
    EXPECT_EQ(rig.found.runs, (std::vector<TermRun>{{Term{2}, Index{1}}, {Term{3}, Index{21}}}));
}

// A hole is believed only if the numbers of the groups around it rise, so repairs must keep them rising.
TEST(WalStart, FindsAHoleBetweenGroupsThatWereRepaired) {
    WalRig rig;
    const std::vector<GroupPlace> groups = leave_groups_for_holes(rig);
    const auto hurt = [&](size_t i) {
        rig.storage.flip_bit(groups[i].path, groups[i].offset + kGroupHeaderBytes + 5, 1);
    };
    for (size_t i = 1; i <= 3; ++i) hurt(i);
    ASSERT_TRUE(rig.start_with_holes()) << rig.why();
    ASSERT_EQ(rig.wal->holes().size(), 3u);
    ASSERT_TRUE(repair_all(rig));
    rig.crash();
    hurt(2);
    rig.storage.flip_bit(groups[2].path, read_back<Seal>(rig.storage, 1, kSealAt).footer_offset, 1);
    ASSERT_TRUE(rig.start_with_holes()) << rig.why();
    ASSERT_EQ(rig.wal->holes().size(), 1u);
    ASSERT_TRUE(repair_all(rig));
    rig.check_content();
}

}  // namespace
}  // namespace raftd::wal
