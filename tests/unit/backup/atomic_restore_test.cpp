// Tests that restores and recoveries never split an atomic append (H31). Each append in these logs is a transfer whose
// amounts add up to 0. Without these tests, a restored cluster could have a debit without its credit.
#include <gtest/gtest.h>

#include "base/atomic_append.h"
#include "tests/support/stopped_member.h"

namespace raftd::backup {
namespace {

using By = RestoreTarget::By;

/// Appends the first `written` of the `batches` batches of a transfer. Only a complete transfer adds up to 0.
void add_transfer(BackupSource& cluster, uint64_t batches, uint64_t written) {
    const uint64_t time_ms = cluster.log.now_ms;
    for (uint64_t at = 1; at <= written; ++at) {
        const std::string amount = at < batches ? "-1" : std::to_string(batches - 1);
        const std::vector<ByteView> body{as_bytes(amount), as_bytes(amount)};
        std::vector<std::byte> encoded(body_bytes_for(body.size(), 2 * amount.size()));
        encode_body(body, encoded);

        EntryHeader draft = make_batch_header(2, encoded);
        draft.sequence = batches - at;
        cluster.log.now_ms = time_ms;
        cluster.apply_entry(cluster.log.add(EntryKind::batch, std::move(encoded), draft));
    }
    if (written == batches) cluster.batch_ends.push_back(raw(cluster.log.end.lsn_next) - 1);
}

void add_transfers(BackupSource& cluster) {
    for (const uint64_t batches : {2u, 7u, 3u, 9u, 4u}) add_transfer(cluster, batches, batches);
}

/// Returns a log of two archives. The first one reaches its limit of 20 entries inside a transfer.
BackupSource archived_transfers() {
    BackupSource cluster(0);
    add_transfers(cluster);
    cluster.apply_entry(cluster.log.take_snapshot());
    return cluster;
}

/// Verifies that the restored member has only complete transfers, and that its last record is `last_lsn`.
void expect_balanced(io::Files& files, uint64_t last_lsn) {
    const RestoreSource member = open_and_verify(files, "/new/m1/data").value();
    EXPECT_EQ(member.warnings, std::vector<std::string>());
    EXPECT_EQ(raw(member.last.lsn_next) - 1, last_lsn);

    int sum = 0;
    const auto add = [&](std::string_view record) { sum += std::atoi(std::string(record).c_str()); };
    if (member.backup)
        for (const auto& [lsn, record] : read_archived_records(files, member.dir)) add(record);
    EXPECT_TRUE(for_each_log_chunk(files, member, [&](ByteView entries) {
        for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
            if (header->kind != EntryKind::batch) continue;
            for (RecordReader records(*header, cursor.body()); const auto record = records.next();)
                add(as_text(*record));
        }
        return Result<void>();
    }));
    EXPECT_EQ(sum, 0);
}

uint64_t last_end_up_to(const BackupSource& cluster, uint64_t lsn) {
    return *std::prev(std::ranges::upper_bound(cluster.batch_ends, lsn));
}

TEST(AtomicRestore, EveryLsnOfABackupMovesBackToAnEnd) {
    BackupSource cluster = archived_transfers();
    sim::SimStorage with_backup;
    sim::SimFiles saved(with_backup);
    with_backup.make_dir("/member");
    cluster.write_snapshot(saved, "/member");
    snapshot::put_file(saved, "/save", snapshot::make_tar(snapshot::backup_files(saved, "/member")));

    for (uint64_t lsn = 1; lsn <= cluster.batch_ends.back(); ++lsn) {
        SCOPED_TRACE(lsn);
        sim::SimStorage storage = with_backup;
        sim::SimFiles files(storage);
        ASSERT_TRUE(restore(files, restore_plan(1), RestoreTarget{By::lsn, lsn}));
        expect_balanced(files, last_end_up_to(cluster, lsn));
    }
}

TEST(AtomicRestore, EveryLsnOfAMemberMovesBackToAnEnd) {
    const StoppedMember old(LogLayout::after_archives, {1, 2, 3}, archived_transfers(), add_transfers);
    const uint64_t last = old.cluster.batch_ends.back();
    for (uint64_t lsn = 1; lsn <= last; ++lsn) {
        // Skip the ordinary batches that StoppedMember puts between the archived transfers and the last 50 records.
        if (lsn > raw(old.at.lsn_next) && lsn < last - 50) continue;

        SCOPED_TRACE(lsn);
        sim::SimStorage storage = old.storage;
        sim::SimFiles files(storage);
        ASSERT_TRUE(recover(files, restore_plan(1), "/old/data", RestoreTarget{By::lsn, lsn}));
        expect_balanced(files, last_end_up_to(old.cluster, lsn));
    }
}

TEST(AtomicRestore, TimeKeepsAllOfATransferOrNothing) {
    const StoppedMember old(LogLayout::after_archives, {1, 2, 3}, archived_transfers(), add_transfers);
    const uint64_t time_ms = raw(old.cluster.log.end.timestamp_ms), last = old.cluster.batch_ends.back();
    for (const uint64_t target : {time_ms - 1, time_ms}) {
        sim::SimStorage storage = old.storage;
        sim::SimFiles files(storage);
        ASSERT_TRUE(recover(files, restore_plan(1), "/old/data", RestoreTarget{By::time_ms, target}));
        expect_balanced(files, target == time_ms ? last : last_end_up_to(old.cluster, last - 1));
    }
}

TEST(AtomicRestore, RecoveryDropsATornAppendWithAWarning) {
    for (const uint64_t written : {1u, 2u, 3u}) {
        StoppedMember old(LogLayout::no_snapshot, {1, 2, 3}, archived_transfers(),
                          [&](BackupSource& cluster) { add_transfer(cluster, 3, written); });
        sim::SimFiles files(old.storage);
        EXPECT_EQ(open_and_verify(files, "/old/data").value().warnings.size(), written < 3 ? 1u : 0u);
        ASSERT_TRUE(recover(files, restore_plan(1)));
        expect_balanced(files, old.cluster.batch_ends.back());
    }
}

// The first batches of the transfer are readable, but must count neither for the hint nor as a place to stop.
TEST(AtomicRestore, CorruptionInALaterBatchExcludesTheWholeAppend) {
    StoppedMember old(LogLayout::after_archives, {1, 2, 3}, archived_transfers(), add_transfers);
    const std::string segment = "/old/data/wal/" + wal::segment_name(1);
    ASSERT_TRUE(
        old.storage.flip_bit(segment, wal::kFirstGroupOffset + wal::kGroupHeaderBytes + old.tail.size() - 20, 2));
    sim::SimFiles files(old.storage);

    const uint64_t usable = last_end_up_to(old.cluster, old.cluster.batch_ends.back() - 1);
    const Error failure = open_and_verify(files, "/old/data").error();
    EXPECT_NE(failure.hint.find("--to " + std::to_string(usable) + " "), std::string::npos) << failure.hint;
    for (const uint64_t lsn : {usable, usable + 2}) {
        RestoreSource member = open_member_source(files, "/old/data").value();
        ignore_log_after(files, member, Lsn{lsn});
        EXPECT_EQ(verify_source(files, member).has_value(), lsn == usable);
    }
}

}  // namespace
}  // namespace raftd::backup
