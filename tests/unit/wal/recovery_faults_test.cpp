// Tests recovery with injected disk faults on logs that need cleanup after a crash.
#include "sim/world/files.h"
#include "tests/support/group_locations.h"
#include "tests/support/wal_repair.h"
#include "tests/unit/wal/segment_editing.h"
#include "wal/dump.h"
#include "wal/recovery.h"

namespace raftd::wal {
namespace {

/// Writes a log in which segment 1 is sealed, segment 2 truncates the entries of term 2, and segment 3 is the
/// spare.
void prepare_truncated_log(WalRig& rig) {
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 4, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.write(4, 3, {Term{2}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.write(3, 2, {Term{3}, NodeId{2}})));
    rig.run_until_idle();
    rig.crash(sim::CrashPolicy::keep_all());
}
void prepare_unfinished_roll(WalRig& rig) {
    prepare_truncated_log(rig);
    unseal(rig.storage, 1);
}
void prepare_torn_vote(WalRig& rig) {
    prepare_truncated_log(rig);
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    const WriteId before = rig.model.acked;
    ASSERT_TRUE(rig.run_until_durable(rig.write(5, 2, {Term{4}, NodeId{3}})));
    rig.crash(sim::CrashPolicy::keep_all());
    rig.model.acked = before;
    const GroupLocation last = group_locations(rig.storage).back();
    ASSERT_TRUE(rig.storage.flip_bit(last.path, last.offset + kGroupHeaderBytes + 5, 1));
}
void prepare_torn_spare(WalRig& rig) {
    prepare_truncated_log(rig);
    ASSERT_TRUE(rig.storage.flip_bit(segment_path("d/wal", 3), 9, 1));
}
void prepare_installed_snapshot(WalRig& rig) {
    prepare_truncated_log(rig);
    rig.install(rig.snapshot_point(100, Term{3}));
    // Leave a removed file, whose stale blocks may appear in a new file after a power loss.
    sim::SimFiles files(rig.storage);
    ASSERT_EQ(io::write_file_atomically(files, "d", "old", as_bytes(std::string(8192, 'x'))).error, 0);
    ASSERT_EQ(files.remove("d/old").error, 0);
    ASSERT_EQ(files.sync_dir("d").error, 0);
}

struct FaultedRecovery {
    std::unique_ptr<WalRig> rig;
    sim::DiskOp op{};  // the call that received the fault
    uint64_t offset = 0;
    std::optional<Error> error;
};
/// Runs recovery on each prepared disk once per disk call, injects `verdict` into that call, and passes the
/// result to `check`.
void fault_each_recovery_call(sim::DiskFault verdict, const std::function<void(FaultedRecovery&)>& check) {
    const std::pair<const char*, void (*)(WalRig&)> disks[] = {{"roll", prepare_unfinished_roll},
                                                               {"vote", prepare_torn_vote},
                                                               {"spare", prepare_torn_spare},
                                                               {"snapshot", prepare_installed_snapshot}};
    for (const auto& disk : disks) {
        WalRig pristine;
        disk.second(pristine);
        for (uint64_t nth = 1;; ++nth) {
            FaultedRecovery attempt;
            attempt.rig = pristine.copy();
            uint64_t calls = 0;
            attempt.rig->storage.fault_hook = [&](uint64_t, const sim::DiskCall& call) {
                ++calls;
                if (calls != nth) return sim::DiskFault{};
                attempt.op = call.op;
                attempt.offset = call.offset;
                return verdict;
            };
            sim::SimFiles files(attempt.rig->storage);
            files.set_in_job(true);  // makes a failed sync return an error instead of exiting
            RecoveryResult recovered;
            if (auto result = recover(files, pristine.options, recovered); !result) attempt.error = result.error();
            attempt.rig->storage.fault_hook = nullptr;
            if (calls < nth) break;
            SCOPED_TRACE(std::string(disk.first) + ", call " + std::to_string(nth) + ": " + text_of(attempt.op));
            EXPECT_EQ(files.open_count(), 0u);
            check(attempt);
        }
    }
}
/// Checks that recovery finds all acknowledged writes, both now and after another append and a power loss.
void expect_usable_log(WalRig& rig) {
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.append(1)));
    rig.crash(sim::CrashPolicy::lose_all());
    ASSERT_TRUE(rig.start()) << rig.failure_message();
}

// A recovery that ignored a failure would rely on data that is not on disk. Only a failed footer write is
// tolerated, and failed reads may be retried.
TEST(WalRecoveryFaults, ReportsFailedCallAndSucceedsOnRetry) {
    fault_each_recovery_call({EIO}, [](FaultedRecovery& attempt) {
        const bool footer = attempt.op == sim::DiskOp::write && attempt.offset == kFirstGroupOffset + 2 * kBlockBytes &&
                            read_struct<Seal>(attempt.rig->storage, 1, kSealOffset).footer_offset == 0;
        if (attempt.op != sim::DiskOp::read) {
            EXPECT_EQ(attempt.error.has_value(), !footer);
        }
        if (attempt.op != sim::DiskOp::read && attempt.error) {
            EXPECT_EQ(attempt.error->code, Errc::io);
            EXPECT_NE(attempt.error->message.find("d/wal"), std::string::npos) << attempt.error->message;
        }
        // Recovery skips corrupt segments before a snapshot, so a wrong order of removals causes only a warning.
        const std::unique_ptr<WalRig> copy = attempt.rig->copy();
        sim::SimFiles files(copy->storage);
        RecoveryResult recovered;
        const Result<RecoveredFiles> retried = recover(files, copy->options, recovered);
        ASSERT_TRUE(retried) << retried.error().message;
        EXPECT_EQ(retried->warnings, std::vector<std::string>());
        expect_usable_log(*attempt.rig);
    });
}

// The entries and the term are intact. A member that started with this log could vote twice in that term.
TEST(WalRecoveryFaults, RefusesLogThatLostOnlyAVote) {
    WalRig rig;
    rig.init();
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 4, {Term{2}, NodeId{}})));
    const std::unique_ptr<WalRig> before_vote = rig.copy();
    ASSERT_TRUE(rig.run_until_durable(rig.write(4, 0, {Term{2}, NodeId{3}})));
    before_vote->options.durable_end = rig.wal->durable_end();
    before_vote->crash(sim::CrashPolicy::keep_all());
    EXPECT_FALSE(before_vote->start_unchecked());
    EXPECT_EQ(before_vote->open_error.code, Errc::damaged) << before_vote->failure_message();
}

TEST(WalRecoveryFaults, DiscardsUnreadableSpare) {
    const std::pair<uint64_t, uint64_t> ranges[] = {{0, 1},
                                                    {kSealOffset, kSealOffset + 1},
                                                    {kFirstGroupOffset, kFirstGroupOffset + 1},
                                                    {40'000, 40'001},
                                                    {0, UINT64_MAX}};
    for (const auto& [from, to] : ranges) {
        SCOPED_TRACE(from);
        WalRig rig;
        prepare_truncated_log(rig);
        make_bad_sectors(rig.storage, 3, from, to - from);
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        EXPECT_EQ(rig.storage.size_of(segment_path("d/wal", 3)), 0u);
        rig.crash(sim::CrashPolicy::keep_all());
        expect_usable_log(rig);
    }
}

TEST(WalRecoveryFaults, KeepsUnreadableSegmentWithGroups) {
    for (const bool is_sealed : {true, false}) {
        WalRig rig;
        if (is_sealed)
            prepare_truncated_log(rig);
        else
            prepare_unfinished_roll(rig);
        make_bad_sectors(rig.storage, 2, 0, is_sealed ? UINT64_MAX : 1);
        ASSERT_FALSE(rig.start());
        EXPECT_EQ(rig.open_error.code, Errc::damaged);
        EXPECT_NE(rig.storage.size_of(segment_path("d/wal", 2)), 0u);
    }
}

TEST(WalRecoveryFaults, DiscardsCorruptSegmentOnlyIfSnapshotCoversIt) {
    WalRig pristine;
    pristine.init();
    ASSERT_TRUE(pristine.start()) << pristine.failure_message();
    pristine.write(0, 1, {Term{1}, NodeId{1}});
    while (pristine.wal->counters().rolls < 3) ASSERT_TRUE(pristine.run_until_durable(pristine.append(6, 3000)));
    pristine.run_until_idle();
    pristine.crash(sim::CrashPolicy::keep_all());
    const uint64_t end_of_second = raw(read_struct<SegmentHeader>(pristine.storage, 3, 0).base.index);
    const std::function<void(WalRig&)> corruptions[] = {
        [](WalRig& rig) { rig.storage.flip_bit(segment_path("d/wal", 2), 9, 1); },
        [](WalRig& rig) { make_bad_sectors(rig.storage, 2, 0, UINT64_MAX); },
        [](WalRig& rig) { rig.storage.remove(segment_path("d/wal", 2)); }};
    for (const auto& corrupt : corruptions) {
        const auto rig = pristine.copy();
        corrupt(*rig);
        rig->options.base = rig->model.at(end_of_second - 1);
        ASSERT_FALSE(rig->start());
        EXPECT_EQ(rig->open_error.code, Errc::damaged);
        EXPECT_NE(rig->storage.size_of(segment_path("d/wal", 1)), 0u);
        rig->kill();
        rig->options.base = rig->model.at(end_of_second);
        expect_usable_log(*rig);
        EXPECT_EQ(rig->storage.size_of(segment_path("d/wal", 1)), 0u);
    }
}

// Recovery is idempotent: no intermediate state may look like corruption to the next recovery.
TEST(WalRecoveryFaults, SurvivesPowerLossAtEveryCall) {
    Random random(1);
    fault_each_recovery_call({0, true}, [&](FaultedRecovery& attempt) {
        for (int remaining = attempt.rig->storage.has_unsynced() ? 100 : 1; remaining > 0; --remaining) {
            const auto rig = attempt.rig->copy();
            rig->storage.crash(random, {0.5, 0.7, 0.5, 0.5, 0.5});
            expect_usable_log(*rig);
        }
    });
}

// Otherwise `raftctl fsck` would report corruption on a healthy disk. The footer must index all entries in
// the file, including truncated entries, and the seal must not refer to a partially written footer.
TEST(WalRecoveryFaults, FinishedRollLeavesValidSegment) {
    for (const bool has_space : {true, false}) {
        WalRig rig;
        prepare_unfinished_roll(rig);
        rig.storage.fault_hook = [has_space](uint64_t, const sim::DiskCall& call) {
            const bool footer = call.op == sim::DiskOp::write && call.offset > kSealOffset;
            return sim::DiskFault{0, false, footer && !has_space ? 20 : UINT64_MAX};
        };
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        EXPECT_TRUE(rig.recovered.stats.finished_roll);
        rig.kill();
        EXPECT_EQ(read_struct<Seal>(rig.storage, 1, kSealOffset).footer_offset != 0, has_space);
        sim::SimFiles files(rig.storage);
        const auto dumped = dump_segment(files, segment_path("d/wal", 1), DumpFormat::text);
        ASSERT_TRUE(dumped);
        EXPECT_EQ(dumped->corruption_count, 0u) << dumped->text;
    }
}

// A file with an invalid header is removed only if it has no groups, and unreadable blocks may contain
// groups.
TEST(WalRecoveryFaults, KeepsFileWithCorruptHeaderAndUnreadableGroups) {
    WalRig rig;
    prepare_unfinished_roll(rig);
    ASSERT_TRUE(rig.storage.flip_bit(segment_path("d/wal", 2), 9, 1));
    make_bad_sectors(rig.storage, 2, kFirstGroupOffset, 2 * kBlockBytes);
    const std::vector<std::string> before = rig.storage.paths();
    EXPECT_FALSE(rig.start_unchecked());
    EXPECT_EQ(rig.open_error.code, Errc::damaged);
    EXPECT_NE(rig.open_error.message.find("2.wal at byte 12288: read failed"), std::string::npos)
        << rig.failure_message();
    EXPECT_EQ(rig.storage.paths(), before);
}

// Without a seal before the gap, only the next header reveals the gap. Recovery must not mistake this state
// for an unfinished roll.
TEST(WalRecoveryFaults, RejectsMissingMiddleSegment) {
    WalRig pristine;
    prepare_truncated_log(pristine);
    ASSERT_TRUE(pristine.start()) << pristine.failure_message();
    ASSERT_TRUE(pristine.run_until_durable(pristine.write(4, 1, {Term{4}, NodeId{2}})));
    pristine.crash(sim::CrashPolicy::keep_all());
    for (const bool sealed : {true, false}) {
        const auto rig = pristine.copy();
        if (!sealed) unseal(rig->storage, 1);
        ASSERT_EQ(sim::SimFiles(rig->storage).remove(segment_path("d/wal", 2)).error, 0);
        EXPECT_FALSE(rig->start_unchecked());
        EXPECT_EQ(rig->open_error.code, Errc::damaged);
        EXPECT_NE(rig->open_error.message.find("3.wal at byte 0: the segment is not a successor of"), std::string::npos)
            << rig->failure_message();
    }
}

// H11: the log's entry at the snapshot index is from a deposed leader, so all later entries must be discarded
// too.
TEST(WalRecoveryFaults, ResetsLogThatConflictsWithSnapshotTerm) {
    for (const Term term : {Term{2}, Term{4}}) {
        WalRig rig;
        prepare_truncated_log(rig);
        rig.install(rig.snapshot_point(4, term));
        ASSERT_TRUE(rig.start_unchecked()) << rig.failure_message();
        EXPECT_TRUE(rig.recovered.stats.finished_reset);
        EXPECT_EQ(rig.recovered.last, rig.options.base);
        EXPECT_EQ(rig.recovered.hard_state, (HardState{Term{3}, NodeId{2}}));
    }
}

// `raftctl fsck` and the offline readers must neither write nor expose a log that a snapshot has replaced.
TEST(WalRecoveryFaults, ReadOnlyModeDoesNotFinishInstall) {
    WalRig rig;
    prepare_installed_snapshot(rig);
    const std::vector<std::string> before = rig.storage.paths();
    sim::SimFiles files(rig.storage);
    RecoveryResult recovered;
    const auto inspected = recover(files, rig.options, recovered, RecoveryMode::read_only);
    ASSERT_FALSE(inspected);
    EXPECT_EQ(inspected.error().code, Errc::conflict) << inspected.error().message;
    EXPECT_TRUE(recovered.stats.finished_reset);
    EXPECT_EQ(rig.storage.paths(), before);
}

// Both blocks contain only redundant information, so losing either must not prevent startup.
TEST(WalRecoveryFaults, ToleratesUnreadableFooterOrMarker) {
    WalRig pristine;
    prepare_truncated_log(pristine);
    ASSERT_TRUE(pristine.start()) << pristine.failure_message();
    ASSERT_TRUE(pristine.run_until_durable(pristine.append(2)));  // after the closing marker
    pristine.crash(sim::CrashPolicy::keep_all());
    const uint64_t footer = read_struct<Seal>(pristine.storage, 1, kSealOffset).footer_offset;
    const uint64_t marker = kFirstGroupOffset + kBlockBytes;
    ASSERT_EQ(read_struct<GroupHeader>(pristine.storage, 2, marker).entry_count, 0u);
    for (const uint64_t id : {1, 2}) {
        const auto rig = pristine.copy();
        make_bad_sectors(rig->storage, id, id == 1 ? footer : marker, 512);
        ASSERT_TRUE(rig->start()) << rig->failure_message();
        EXPECT_EQ(rig->recovered.last, pristine.model.end());
        rig->check_content();
    }
    // A footer that becomes unreadable after recovery is not reported as entry corruption either.
    ASSERT_TRUE(pristine.start_unchecked()) << pristine.failure_message();
    make_bad_sectors(pristine.storage, 1, footer, 512);
    EXPECT_EQ(pristine.read({ReadRequest::By::index, 3, 20'000, Index{1}}).code, ReadCode::past_end);
}

// H2: an unreadable block is harmless only if readable blocks prove that no group has reached it.
TEST(WalRecoveryFaults, OverwritesUnreadableBlockOnlyIfItIsUnused) {
    enum class End { marker, group, torn_group, corrupt_header };  // what the last group is
    const struct {
        End end;
        int64_t block;  // 0 is the first block after the last group
        bool is_unused;
    } cases[] = {{End::marker, 1, true},          {End::marker, 5, true},      {End::marker, 0, false},
                 {End::marker, -1, false},        {End::group, 1, true},       {End::group, 0, false},
                 {End::group, -1, false},         {End::torn_group, 1, true},  {End::torn_group, 0, false},
                 {End::corrupt_header, 0, false}, {End::torn_group, -1, false}};
    for (const auto& [end, block, is_unused] : cases) {
        SCOPED_TRACE(testing::Message() << "end " << static_cast<int>(end) << ", block " << block);
        WalRig rig;
        rig.init();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        const WriteId before = rig.model.acked;
        ASSERT_TRUE(rig.run_until_durable(rig.write(0, 30, {Term{1}, NodeId{1}})));
        if (end == End::marker) rig.run_until_idle();
        rig.crash(sim::CrashPolicy::keep_all());

        const std::string path = segment_path("d/wal", 1);
        const uint64_t last = group_locations(rig.storage).back().offset;
        uint64_t next = last + read_struct<GroupHeader>(rig.storage, 1, last).group_bytes;
        if (end == End::marker) next += kBlockBytes;
        if (end == End::torn_group) rig.storage.flip_bit(path, last + kGroupHeaderBytes + 5, 1);
        if (end == End::torn_group) rig.model.acked = before;
        if (end == End::corrupt_header) rig.storage.flip_bit(path, last + kGroupHeaderBytes - 1, 1);
        rig.storage.make_unreadable(path, next + static_cast<uint64_t>(block) * kBlockBytes, 1);

        sim::SimFiles files(rig.storage);
        const std::vector<Corruption> found = dump_segment(files, path, DumpFormat::none).value().corruptions;
        ASSERT_EQ(found.size(), 1u);
        EXPECT_EQ(found[0].part == SegmentPart::unused, is_unused);
        ASSERT_EQ(rig.start(), is_unused) << rig.failure_message();
        EXPECT_EQ(dump_segment(files, path, DumpFormat::none).value().corruption_count, is_unused ? 0u : 1u);
    }
}

// H1: only the next file can tell whether an unreadable seal was written.
TEST(WalRecoveryFaults, RewritesUnreadableSealOnlyIfNextFileIsKnown) {
    const struct {
        uint64_t id, removed;  // segment 2 is active, and segment 3 is the spare
        bool is_known;
    } cases[] = {{1, 0, true}, {2, 0, true}, {1, 2, false}, {2, 3, false}};
    for (const auto& [id, removed, is_known] : cases) {
        SCOPED_TRACE(testing::Message() << "seal " << id << ", removed " << removed);
        WalRig rig;
        prepare_truncated_log(rig);
        rig.storage.remove(segment_path("d/wal", removed));
        rig.storage.make_unreadable(segment_path("d/wal", id), kSealOffset, 1);
        ASSERT_EQ(rig.start(), is_known) << rig.failure_message();
        sim::SimFiles files(rig.storage);
        EXPECT_EQ(dump_segment(files, segment_path("d/wal", id), DumpFormat::none).value().corruption_count,
                  is_known ? 0u : 1u);
    }
}

/// Writes five groups of four entries in term 2 and then a group of one entry in term 3. Returns their
/// locations.
std::vector<GroupLocation> prepare_small_groups(WalRig& rig) {
    rig.options.allow_holes = true;
    rig.init();
    EXPECT_TRUE(rig.start()) << rig.failure_message();
    for (uint64_t i = 0; i < 5; ++i) EXPECT_TRUE(rig.run_until_durable(rig.write(4 * i, 4, {Term{2}, NodeId{1}})));
    EXPECT_TRUE(rig.run_until_durable(rig.write(20, 1, {Term{3}, NodeId{1}})));
    rig.run_until_idle();
    rig.crash(sim::CrashPolicy::keep_all());
    return group_locations(rig.storage);
}

// The entries of a deposed leader may have a higher term than the entries that were committed instead.
TEST(WalRecoveryFaults, ResetsLogWhenOlderTermSnapshotEndsInHole) {
    WalRig rig;
    const GroupLocation group = prepare_small_groups(rig).at(1);
    ASSERT_TRUE(rig.storage.flip_bit(group.path, group.offset + 9, 1));
    rig.install(rig.snapshot_point(6, Term{1}));
    ASSERT_TRUE(rig.start_unchecked()) << rig.failure_message();
    EXPECT_TRUE(rig.recovered.stats.finished_reset);
    EXPECT_EQ(rig.recovered.last, rig.options.base);
}

// The group after a hole records the term of the hole's last entry, which here is the only entry.
TEST(WalRecoveryFaults, InfersTermOfSingleEntryHole) {
    WalRig rig;
    const GroupLocation group = prepare_small_groups(rig).back();
    ASSERT_TRUE(rig.storage.flip_bit(group.path, group.offset + 9, 1));
    ASSERT_TRUE(rig.start_with_holes()) << rig.failure_message();
    ASSERT_EQ(rig.wal->holes().size(), 1u);
    EXPECT_TRUE(rig.wal->holes().front().has_known_terms());
    EXPECT_EQ(rig.recovered.term_runs, (std::vector<TermRun>{{Term{2}, Index{1}}, {Term{3}, Index{21}}}));
}

// Recovery accepts a hole only if the surrounding group numbers increase, so repairs must preserve that
// order.
TEST(WalRecoveryFaults, FindsHoleBetweenRepairedGroups) {
    WalRig rig;
    const std::vector<GroupLocation> groups = prepare_small_groups(rig);
    const auto corrupt = [&](size_t i) {
        rig.storage.flip_bit(groups[i].path, groups[i].offset + kGroupHeaderBytes + 5, 1);
    };
    for (size_t i = 1; i <= 3; ++i) corrupt(i);
    ASSERT_TRUE(rig.start_with_holes()) << rig.failure_message();
    ASSERT_EQ(rig.wal->holes().size(), 3u);
    ASSERT_TRUE(repair_all(rig));
    rig.crash();
    corrupt(2);
    rig.storage.flip_bit(groups[2].path, read_struct<Seal>(rig.storage, 1, kSealOffset).footer_offset, 1);
    ASSERT_TRUE(rig.start_with_holes()) << rig.failure_message();
    ASSERT_EQ(rig.wal->holes().size(), 1u);
    ASSERT_TRUE(repair_all(rig));
    rig.check_content();
}

}  // namespace
}  // namespace raftd::wal
