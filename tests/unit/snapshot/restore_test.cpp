// A restore of unusual snapshots, and one that is disturbed: trimmed logs, large archives, states that
// contradict their manifest, calls that fail. The usual ones are in restore_test.cpp.
#include "snapshot/backup/restore.h"

#include <gtest/gtest.h>

#include "snapshot/state/state_format.h"
#include "tests/support/backup_source.h"
#include "tests/unit/snapshot/short_io_files.h"

namespace raftd::snapshot {
namespace {

using StateKeys = std::map<std::string, std::string>;

/// A test adds to the cluster's log, calls save(), and restores from the member's folder.
struct RestoreRig {
    BackupSource cluster{2};
    fakes::ShortIoFiles files;
    std::optional<BackupReader> backup;
    RestorePlan plan{.cluster_id = {7, 8},
                     .cluster_name = "other",
                     .members = {{NodeId{7}, "m1", "h:1", "h:2", {5, 6}, false, 0}},
                     .restore_point = {}};
    uint64_t attempts = 0;

    /// `change`: of the state; the manifest has the hash of what it leaves.
    void make_backup(const std::function<void(StateKeys&)>& change = [](StateKeys&) {}) {
        cluster.add_archives(1);
        files.create_dir("/member");
        cluster.write_snapshot(files, "/member");
        MemoryStore store;
        EXPECT_TRUE(store.write(cluster.state.encode()));
        change(store.keys);
        SnapshotManifest manifest = *read_current(files, "/member").value().snapshot;
        manifest.state = write_state_file(files, "/member", manifest.at, store).value();
        publish_manifest(manifest);
    }
    void publish_manifest(const SnapshotManifest& manifest) {
        EXPECT_TRUE(publish(files, "/member", manifest));
        backup.emplace(BackupReader::open_directory(files, "/member").value());
    }
    Result<void> set_restore_point(uint64_t lsn) {
        TRY(cut, find_restore_point(*backup, {RestoreTarget::By::lsn, lsn}));
        plan.restore_point = cut;
        return {};
    }
    uint64_t last_lsn() const { return raw(cluster.log.end.lsn_next) - 1; }
    /// Of the newest try.
    std::string data_dir() const { return "/restored" + std::to_string(attempts); }
    Result<RestoreResult> restore() {
        ++attempts;
        return restore_data_dir(files, data_dir(), *backup, plan, NodeId{7});
    }
    /// As a start of the restored member loads it.
    Result<daemon::State> restore_and_load() {
        TRY(result, restore());
        TRY(file, StateFile::open(files, data_dir() + "/snapshot", result.snapshot.state));
        return daemon::State::load(cluster.limits, file);
    }
};

// The records before the first one are still in the archives, but no reader gets them: the log would be
// empty.
TEST(Restoring, ACutKeepsAtLeastOneRecordThatWasntTrimmed) {
    RestoreRig rig;
    const uint64_t first = rig.last_lsn() + 1;
    rig.cluster.write_records(2, 0, 0);
    rig.cluster.apply_entry(rig.cluster.log.trim(first));
    rig.make_backup();
    auto trimmed = rig.set_restore_point(first - 1), within_batch = rig.set_restore_point(first);
    auto too_old = find_restore_point(
        *rig.backup, {RestoreTarget::By::time_ms, rig.cluster.records[first].timestamp_ms - 1});
    ASSERT_FALSE(trimmed || within_batch || too_old);
    EXPECT_NE(trimmed.error().message.find("was trimmed"), std::string::npos) << trimmed.error().message;
    for (const Error& failure : {trimmed.error(), within_batch.error(), too_old.error()}) {
        EXPECT_EQ(failure.code, Errc::not_found);
        EXPECT_TRUE(failure.message.ends_with("in the backup is " + std::to_string(first)))
            << failure.message;
    }
    ASSERT_TRUE(rig.set_restore_point(first + 1));
    EXPECT_EQ(rig.restore_and_load().value().first_lsn(), Lsn{first});
}

// Real archives have hundreds of frames. A cut lies within one of them, or at its end.
TEST(Restoring, CutsAnArchiveOfSeveralFramesAtEachBatch) {
    RestoreRig rig;
    const std::string record(kFrameContentBytes / 2, 'x');
    std::vector<std::byte> body(body_bytes_for(1, record.size()));
    encode_body(std::array{as_bytes(record)}, body);
    std::vector<LogPoint> ends;
    for (int i = 0; i < 5; ++i) {
        rig.cluster.apply_entry(rig.cluster.log.add(EntryKind::batch, body, make_batch_header(1, body)));
        ends.push_back(rig.cluster.log.end);
    }
    rig.make_backup();
    ASSERT_EQ(rig.backup->open_archive(rig.cluster.archive_ends.size() - 1)->frames().size(), 3u);
    for (const LogPoint& end : ends) {
        ASSERT_TRUE(rig.set_restore_point(raw(end.lsn_next) - 1));
        ASSERT_TRUE(rig.restore());
        auto result = BackupReader::open_directory(rig.files, rig.data_dir() + "/snapshot");
        ASSERT_TRUE(result) << result.error().message;
        EXPECT_EQ(result->snapshot().at, end);
        EXPECT_TRUE(result->verify());
    }
}

TEST(Restoring, OnlyABatchWithRecordsEndsALog) {
    EntryHeader header = make_batch_header(1, {});
    header.lsn_first = 5;
    EXPECT_TRUE(is_batch_within_target({RestoreTarget::By::lsn, 5}, header));
    header.record_count = 0;
    EXPECT_FALSE(is_batch_within_target({RestoreTarget::By::lsn, 5}, header));
}

// An archive that can't be read must not pass for one without batches: the cut would lie too early.
TEST(Restoring, ACallThatFailsIsSaid) {
    RestoreRig rig;
    rig.make_backup();
    EXPECT_GT(rig.files.fail_each_call([&] { return rig.set_restore_point(rig.last_lsn()); }), 6u);
    EXPECT_GT(rig.files.fail_each_call([&] { return rig.restore(); }), 40u);
}

TEST(Restoring, AWriteThatComesShortIsSaid) {
    RestoreRig rig;
    rig.make_backup();
    for (uint64_t nth = 1;; ++nth) {
        rig.files.short_write_at = nth;
        auto result = rig.restore();
        const bool was_short = rig.files.short_write_at == 0;
        ASSERT_EQ(result.has_value(), !was_short) << nth;
        if (!was_short) break;
        EXPECT_TRUE(result.error().message.ends_with(std::strerror(ENOSPC))) << result.error().message;
    }
}

// Somebody copies a newer backup over this one after it was checked. The state comes before the archives in
// the tar, so it may still be right when they are gone.
TEST(Restoring, ABackupThatShrinksMeanwhileIsRefused) {
    RestoreRig rig;
    rig.make_backup();
    const std::string tar = make_tar(backup_files(rig.files, "/member"));
    rig.files.put("/save", tar);
    rig.backup.emplace(BackupReader::open(rig.files, "/save").value());
    ASSERT_TRUE(rig.backup->verify());
    put_file(rig.files, "/save", tar.substr(0, tar.size() - kTarEndBytes - kTarBlockBytes));
    auto result = rig.restore();
    ASSERT_FALSE(result);
    EXPECT_EQ(result.error().code, Errc::damaged);
    EXPECT_EQ(result.error().message,
              "/save/" + rig.backup->snapshot().archives.back().name() + " changed while it was read");
}

// A folder has no headers that say how long its files were.
TEST(Restoring, AnArchiveOfAFolderThatWasCutAfterItsCheckIsRefused) {
    RestoreRig rig;
    rig.make_backup();
    rig.backup.emplace(BackupReader::open_directory(rig.files, "/member").value());
    ASSERT_TRUE(rig.backup->verify());
    const std::string path = "/member/" + rig.backup->snapshot().archives.back().name();
    put_file(rig.files, path, "the beginning");
    auto result = rig.restore();
    ASSERT_FALSE(result);
    EXPECT_EQ(result.error().message, path + " changed while it was read");
}

// Ctrl-C, while an archive is copied or the last one is made again. What is left must never start.
TEST(Restoring, StopsWheneverItIsToldTo) {
    RestoreRig rig;
    rig.make_backup();
    ASSERT_TRUE(rig.set_restore_point(rig.last_lsn()));
    ASSERT_TRUE(rig.plan.restore_point->has_partial_archive);
    for (uint64_t nth = 1; nth <= rig.plan.restore_point->complete_archives + 1; ++nth) {
        uint64_t polls = 0;
        rig.plan.should_continue = [&] { return ++polls != nth; };
        auto result = rig.restore();
        ASSERT_FALSE(result) << nth;
        EXPECT_EQ(result.error().message, "interrupted; nothing was made");
        EXPECT_EQ(polls, nth);
        EXPECT_FALSE(inspect_data_dir(rig.files, rig.data_dir()));
    }
}

// Its state counts on records that are gone. The new member must know, or it would give that out as a backup.
TEST(Restoring, RemembersThatArchivesWereReleased) {
    RestoreRig rig;
    rig.make_backup();
    EXPECT_FALSE(rig.restore().value().snapshot.has_trimmed_archives(true));
    SnapshotManifest manifest = rig.backup->snapshot();
    manifest.archives.erase(manifest.archives.begin());
    manifest.revision = 1;
    rig.publish_manifest(manifest);
    EXPECT_TRUE(rig.restore().value().snapshot.has_trimmed_archives(true));
}

// `append --resume` under a name that the cut has dropped would begin with its first record again.
TEST(Restoring, ACutMakesNamesIncompleteIfThereWereAny) {
    for (const bool has_names : {true, false}) {
        RestoreRig rig;
        rig.cluster.apply_entry(rig.cluster.log.close_producer(rig.cluster.state.find("job")->id, 1));
        rig.cluster.apply_entry(rig.cluster.log.open_producer());
        rig.make_backup([&](StateKeys& keys) {
            if (!has_names) {
                EXPECT_EQ(keys.erase(state_key(kEvictedProducerKeys, 1)), 1u);
            }
        });
        ASSERT_TRUE(rig.set_restore_point(rig.last_lsn()));
        auto state = rig.restore_and_load();
        ASSERT_TRUE(state) << state.error().message;
        EXPECT_EQ(state->producer_count(), 0u);
        EXPECT_EQ(state->evicted_producers().find("job"), nullptr);
        EXPECT_EQ(state->evicted_producers().is_incomplete(), has_names);
    }
}

// The state doesn't say how much of an upload had come by the cut.
TEST(Restoring, ACutKeepsCheckpointsAndDropsUploads) {
    RestoreRig rig;
    const size_t complete_count = rig.cluster.state.retention().checkpoints().size();
    rig.cluster.apply_entry(rig.cluster.log.put_checkpoint(rig.last_lsn(), 3, 0, 1));
    rig.make_backup();
    EXPECT_EQ(rig.restore_and_load().value().retention().checkpoints().size(), complete_count + 1);
    ASSERT_TRUE(rig.set_restore_point(rig.last_lsn()));
    EXPECT_EQ(rig.restore_and_load().value().retention().checkpoints().size(), complete_count);
}

void edit_state_header(StateKeys& keys, void (*change)(StateHeader&)) {
    std::string& value = keys.at(std::string(kStateHeaderKey));
    StateHeader header = decode_state_header(value).value();
    change(header);
    value = encode_state_header(header);
}

/// The key of the newest mark, which says where the archives end.
std::string last_mark_key(const StateKeys& keys) {
    return std::prev(keys.upper_bound(state_key(kArchiveMarkKeys, UINT64_MAX)))->first;
}

// A backup is foreign bytes, and the hash of a changed state may have been made to fit.
TEST(Restoring, AStateThatCantBeIsRefused) {
    const std::pair<void (*)(StateKeys&), const char*> cases[] = {
        {[](StateKeys& keys) { keys.erase("t"); }, "which record is the first"},
        {[](StateKeys& keys) { keys.erase("f"); }, "another format"},
        {[](StateKeys& keys) { edit_state_header(keys, [](StateHeader& h) { ++h.format; }); },
         "another format"},
        {[](StateKeys& keys) { edit_state_header(keys, [](StateHeader& h) { ++h.archive_entries; }); },
         "the end of an archive"},
        {[](StateKeys& keys) { edit_state_header(keys, [](StateHeader& h) { ++h.feature_level; }); },
         "another feature level"},
        {[](StateKeys& keys) { keys.erase(last_mark_key(keys)); }, "where its archives end"},
        {[](StateKeys& keys) {
             keys[last_mark_key(keys)] = encode_archive_mark({1, 0, 0, 0});
         },
         "where its archives end"},
        {[](StateKeys& keys) { keys[state_key(kUsedIdKeys, UINT64_MAX)] = ""; }, "a member id that can't be"},
    };
    for (const auto& [change, message] : cases) {
        RestoreRig rig;
        rig.make_backup(change);
        const Result<void> cut = rig.set_restore_point(rig.last_lsn());
        const Result<RestoreResult> result = cut ? rig.restore() : cut.error();
        ASSERT_FALSE(result) << message;
        EXPECT_EQ(result.error().code, Errc::damaged);
        EXPECT_NE(result.error().message.find(message), std::string::npos) << result.error().message;
        EXPECT_FALSE(inspect_data_dir(rig.files, rig.data_dir()));
    }
}

// A restore judges only the keys that it needs. Others must reach the start as they are, which then refuses
// them, unless the cut drops their kind.
TEST(Restoring, WhatItCantReadIsDroppedOrLeftForTheStart) {
    const std::pair<std::string, bool> cases[] = {{state_key(kProducerKeys, 99), false},
                                                  {state_key(kCheckpointKeys, 99), false},
                                                  {state_key(kArchiveMarkKeys, 2), true},
                                                  {"cx", true}};
    for (const auto& test_case : cases) {
        RestoreRig rig;
        rig.make_backup([&](StateKeys& keys) { keys[test_case.first] = "?"; });
        ASSERT_TRUE(rig.set_restore_point(rig.last_lsn()));
        auto result = rig.restore();
        ASSERT_TRUE(result) << result.error().message;
        EXPECT_EQ(rig.restore_and_load().has_error(), test_case.second) << test_case.first[0];
    }
}

}  // namespace
}  // namespace raftd::snapshot
