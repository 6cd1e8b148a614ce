// Tests restoring from unusual snapshots and under faults: trimmed logs, large archives, states that
// contradict their manifest, and I/O errors.
#include "backup/restore.h"

#include <gtest/gtest.h>

#include "state/state_format.h"
#include "tests/support/backup_source.h"
#include "tests/support/faulty_files.h"

namespace raftd::backup {
namespace {

using namespace snapshot;

using StateKeys = std::map<std::string, std::string>;

/// Tests append to the cluster's log, call make_backup(), and restore from the member's directory.
struct RestoreRig {
    BackupSource cluster{2};
    fakes::FaultyFiles files;
    std::optional<BackupReader> backup;
    RestorePlan plan{.cluster_id = {7, 8},
                     .cluster_name = "other",
                     .members = {{NodeId{7}, "m1", "h:1", "h:2", {5, 6}, false, 0}},
                     .restore_point = {}};
    uint64_t attempts = 0;

    /// Creates a backup whose state is modified by `change`. The manifest has the hash of the modified state.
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
    /// Returns the directory of the latest restore attempt.
    std::string data_dir() const { return "/restored" + std::to_string(attempts); }
    Result<RestoreResult> restore() {
        ++attempts;
        return restore_data_dir(files, data_dir(), *backup, plan, NodeId{7});
    }
    /// Restores the backup and loads the state as the restored member would at startup.
    Result<state::State> restore_and_load() {
        TRY(result, restore());
        TRY(file, StateFile::open(files, data_dir() + "/snapshot", result.snapshot.state));
        return state::State::load(cluster.limits, file);
    }
};

// Trimmed records remain in the archives but cannot be read, so the restored log would be empty.
TEST(Restore, RestorePointMustKeepAnUntrimmedRecord) {
    RestoreRig rig;
    const uint64_t first = rig.last_lsn() + 1;
    rig.cluster.write_records(2, 0, 0);
    rig.cluster.apply_entry(rig.cluster.log.trim(first));
    rig.make_backup();
    auto trimmed = rig.set_restore_point(first - 1), within_batch = rig.set_restore_point(first);
    auto too_old =
        find_restore_point(*rig.backup, {RestoreTarget::By::time_ms, rig.cluster.records[first].timestamp_ms - 1});
    ASSERT_FALSE(trimmed || within_batch || too_old);
    EXPECT_NE(trimmed.error().message.find("was trimmed"), std::string::npos) << trimmed.error().message;
    for (const Error& failure : {trimmed.error(), within_batch.error(), too_old.error()}) {
        EXPECT_EQ(failure.code, Errc::not_found);
        EXPECT_TRUE(failure.message.ends_with("in the backup is " + std::to_string(first))) << failure.message;
    }
    ASSERT_TRUE(rig.set_restore_point(first + 1));
    EXPECT_EQ(rig.restore_and_load().value().trim_point(), Lsn{first});
}

// Otherwise the new cluster would delete records a second after it starts.
TEST(Restore, TurnsThePolicyOff) {
    RestoreRig rig;
    pb::RetentionChange change;
    change.set_bytes(1), change.set_age_ms(1), change.set_records(1);
    rig.cluster.apply_entry(rig.cluster.log.change_retention(change));
    rig.cluster.apply_entry(rig.cluster.log.trim(3));
    rig.make_backup();
    for (const bool has_point : {false, true}) {
        ASSERT_TRUE(!has_point || rig.set_restore_point(rig.last_lsn()));
        const state::State state = rig.restore_and_load().value();
        EXPECT_FALSE(state.retention().policy().is_bounded());
        EXPECT_EQ(state.trim_point(), Lsn{3});
    }
}

// Real archives have hundreds of frames. A restore point can be inside a frame or at its end.
TEST(Restore, TruncatesMultiFrameArchiveAtEachBatch) {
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
    ASSERT_EQ(rig.backup->open_archive(rig.backup->snapshot().archives.back())->frames().size(), 3u);
    for (const LogPoint& end : ends) {
        ASSERT_TRUE(rig.set_restore_point(raw(end.lsn_next) - 1));
        ASSERT_TRUE(rig.restore());
        auto result = BackupReader::open_directory(rig.files, rig.data_dir() + "/snapshot");
        ASSERT_TRUE(result) << result.error().message;
        EXPECT_EQ(result->snapshot().at, end);
        EXPECT_TRUE(result->verify());
    }
}

TEST(Restore, EmptyBatchIsNotARestorePoint) {
    EntryHeader header = make_batch_header(1, {});
    header.lsn_first = 5;
    EXPECT_TRUE(is_within_target({RestoreTarget::By::lsn, 5}, header));
    header.record_count = 0;
    EXPECT_FALSE(is_within_target({RestoreTarget::By::lsn, 5}, header));
}

// If an unreadable archive were treated as having no batches, the restore point would be too early.
TEST(Restore, ReportsEveryIoError) {
    RestoreRig rig;
    rig.make_backup();
    EXPECT_GT(rig.files.fail_each_call([&] { return rig.set_restore_point(rig.last_lsn()); }), 6u);
    EXPECT_GT(rig.files.fail_each_call([&] { return rig.restore(); }), 40u);
}

TEST(Restore, ReportsShortWrites) {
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

// A newer backup overwrites this one after verification. The state precedes the archives in the tar file, so
// the state may still be valid when the archives are gone.
TEST(Restore, RejectsBackupTruncatedAfterVerification) {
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

// Unlike a tar file, a directory has no headers that record the original file sizes.
TEST(Restore, RejectsDirectoryArchiveTruncatedAfterVerification) {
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

// Simulates Ctrl-C while an archive is copied or the last archive is rewritten. A member must never start
// from the partial result.
TEST(Restore, StopsWhenInterrupted) {
    RestoreRig rig;
    rig.make_backup();
    ASSERT_TRUE(rig.set_restore_point(rig.last_lsn()));
    ASSERT_TRUE(rig.plan.restore_point->has_partial_archive);
    for (uint64_t nth = 1; nth <= rig.plan.restore_point->complete_archives + 1; ++nth) {
        uint64_t polls = 0;
        rig.plan.should_continue = [&] { return ++polls != nth; };
        auto result = rig.restore();
        ASSERT_FALSE(result) << nth;
        EXPECT_EQ(result.error().message, "interrupted; nothing was created");
        EXPECT_EQ(polls, nth);
        EXPECT_FALSE(inspect_data_dir(rig.files, rig.data_dir()));
    }
}

// The state refers to records that no longer exist. The restored member must know this so that it does not
// serve the snapshot as a backup.
TEST(Restore, RemembersThatArchivesWereTrimmed) {
    RestoreRig rig;
    rig.make_backup();
    EXPECT_FALSE(rig.restore().value().snapshot.is_pruned);
    SnapshotManifest manifest = rig.backup->snapshot();
    manifest.archives.erase(manifest.archives.begin());
    manifest.is_pruned = true;
    rig.publish_manifest(manifest);
    EXPECT_TRUE(rig.restore().value().snapshot.is_pruned);
}

// Otherwise `append --resume` would restart from the first record for a producer name that the restore
// dropped.
TEST(Restore, RestorePointKeepsProducerNames) {
    RestoreRig rig;
    const uint64_t records = rig.cluster.state.producers().find("job")->records;
    rig.cluster.apply_entry(rig.cluster.log.open_producer());
    rig.make_backup();
    ASSERT_TRUE(rig.set_restore_point(rig.last_lsn()));
    auto state = rig.restore_and_load();
    ASSERT_TRUE(state) << state.error().message;
    EXPECT_EQ(state->producers().count(), 0u);
    ASSERT_NE(state->producers().evicted().find("job"), nullptr);
    EXPECT_EQ(state->producers().evicted().find("job")->records, records);
    EXPECT_FALSE(state->producers().evicted().may_have_dropped(0, "job"));
}

// The state does not record how much of an upload had arrived at the restore point.
TEST(Restore, RestorePointKeepsCheckpointsAndDropsUploads) {
    RestoreRig rig;
    const size_t complete_count = rig.cluster.state.retention().checkpoints().all().size();
    rig.cluster.apply_entry(rig.cluster.log.put_checkpoint(rig.last_lsn(), 3, 0, 1));
    rig.make_backup();
    EXPECT_EQ(rig.restore_and_load().value().retention().checkpoints().all().size(), complete_count + 1);
    ASSERT_TRUE(rig.set_restore_point(rig.last_lsn()));
    EXPECT_EQ(rig.restore_and_load().value().retention().checkpoints().all().size(), complete_count);
}

void edit_state_header(StateKeys& keys, void (*change)(state::StateHeader&)) {
    std::string& value = keys.at(std::string(state::kStateHeaderKey));
    state::StateHeader header = state::decode_state_header(value).value();
    change(header);
    value = state::encode_state_header(header);
}

/// Returns the key of the newest archive mark, which records where the archives end.
std::string last_mark_key(const StateKeys& keys) {
    return std::prev(keys.upper_bound(state::state_key(state::kArchiveMarkKeys, UINT64_MAX)))->first;
}

// A backup is untrusted input, and the hash of a modified state may have been forged to match.
TEST(Restore, RejectsInvalidState) {
    const std::pair<void (*)(StateKeys&), const char*> cases[] = {
        {[](StateKeys& keys) { keys.erase("t"); }, "the stored values are inconsistent"},
        {[](StateKeys& keys) { keys.erase("f"); }, "the header of the state is missing"},
        {[](StateKeys& keys) { edit_state_header(keys, [](state::StateHeader& h) { ++h.format; }); },
         "invalid value for a key of kind 'f'"},
        {[](StateKeys& keys) { edit_state_header(keys, [](state::StateHeader& h) { ++h.archive_entries; }); },
         "the stored values are inconsistent"},
        {[](StateKeys& keys) { edit_state_header(keys, [](state::StateHeader& h) { h.uploads_max = 0; }); },
         "the stored limits are invalid"},
        {[](StateKeys& keys) { edit_state_header(keys, [](state::StateHeader& h) { h.results_each_max = 0; }); },
         "the stored limits are invalid"},
        {[](StateKeys& keys) { edit_state_header(keys, [](state::StateHeader& h) { ++h.feature_level; }); },
         "wrong feature level"},
        {[](StateKeys& keys) { keys.erase(last_mark_key(keys)); }, "the stored values are inconsistent"},
        {[](StateKeys& keys) {
             keys[last_mark_key(keys)] = state::encode_archive_mark({1, 0, 0, 0});
         },
         "the stored values are inconsistent"},
        {[](StateKeys& keys) {
             for (auto& [key, value] : keys) {
                 if (!state::parse_state_key(key, state::kArchiveMarkKeys)) continue;
                 state::ArchiveMarkRecord mark = state::decode_archive_mark(value).value();
                 mark.bytes_before = mark.record_bytes_before = 0;
                 value = state::encode_archive_mark(mark);
             }
             std::erase_if(keys, [](auto& item) { return item.first[0] == state::kCheckpointKeys; });
         },
         "the archive boundaries do not match the log"},
        {[](StateKeys& keys) { keys[state::state_key(state::kUsedIdKeys, UINT64_MAX)] = ""; },
         "a member ID is out of range"},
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

// Each file is valid, but belongs to another position in the log.
TEST(Restore, RejectsFilesThatDoNotMatchTheManifest) {
    RestoreRig rig;
    rig.make_backup();
    SnapshotManifest manifest = rig.backup->snapshot();
    const std::string path = "/member/" + manifest.archives[0].name(), intact = rig.files.content(path);
    const auto verify = [&] { return rig.backup->verify_entries([](size_t) { return true; }); };
    rig.files.put(path, rig.files.content("/member/" + manifest.archives[1].name()));
    EXPECT_TRUE(verify().error().message.ends_with("the archive does not match the manifest"));
    rig.files.put(path, intact);
    LogPoint other = manifest.at;
    other.chain ^= 1;
    manifest.state = write_state_file(rig.files, "/member", other, MemoryStore()).value();
    rig.publish_manifest(manifest);
    EXPECT_TRUE(verify().error().message.ends_with("the state does not match the snapshot"));
}

// If an unreadable archive were skipped, topics would keep the positions of records that the restore dropped.
TEST(Restore, CutOfTopicsReportsIoErrorsAndInterruption) {
    RestoreRig rig;
    rig.make_backup();
    ASSERT_TRUE(rig.set_restore_point(rig.cluster.batch_ends.front()));
    EXPECT_GT(rig.files.fail_each_call([&] { return rig.restore(); }), 40u);
    uint64_t polls = 0;
    rig.plan.should_continue = [&] { return ++polls != 2; };  // the first poll is in the partial archive
    EXPECT_EQ(rig.restore().error().message, "interrupted; nothing was created");
}

TEST(Restore, RebuildsCorruptIndexAndReportsEveryIoError) {
    RestoreRig rig;
    rig.make_backup();
    const std::string name = rig.backup->snapshot().archives.front().name();
    const std::string intact = rig.files.content("/member/" + name);
    const uint64_t genesis = genesis_hash(rig.restore().value().genesis);
    rig.files.put("/member/" + name, intact.substr(0, intact.size() - 1));
    EXPECT_EQ(rig.backup->verify().error().code, Errc::damaged);
    ASSERT_EQ(rig.backup->verify_entries([](size_t) { return true; }).value().size(), 1u);
    EXPECT_GT(rig.files.fail_each_call([&] { return rig.restore(); }), 40u);
    EXPECT_EQ(genesis_hash(rig.restore().value().genesis), genesis);
    EXPECT_EQ(rig.files.content(rig.data_dir() + "/snapshot/" + name), intact);
    ASSERT_TRUE(rig.set_restore_point(rig.cluster.batch_ends.front()));
    EXPECT_TRUE(rig.restore_and_load());
}

// Otherwise the restore would report success for a cluster that cannot start.
TEST(Restore, RejectsEveryInvalidKey) {
    for (const std::string& key :
         {std::string(state::kRetentionKey), state::state_key(state::kTopicKeys, 1),
          state::state_key(state::kProducerKeys, 99), state::state_key(state::kCheckpointKeys, 99),
          state::state_key(state::kArchiveMarkKeys, 2), std::string("cx")}) {
        RestoreRig rig;
        rig.make_backup([&](StateKeys& keys) { keys[key] = "?"; });
        const Result<RestoreResult> result = rig.restore();
        ASSERT_FALSE(result) << key[0];
        EXPECT_EQ(result.error().code, Errc::damaged) << result.error().message;
        EXPECT_FALSE(inspect_data_dir(rig.files, rig.data_dir()));
    }
}

}  // namespace
}  // namespace raftd::backup
