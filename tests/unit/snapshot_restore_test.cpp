// A restore of unusual snapshots, and one that is disturbed: trimmed logs, large archives, states that
// contradict their manifest, calls that fail. The usual ones are in cli_restore_test.cpp.
#include "snapshot/restore.h"

#include <gtest/gtest.h>

#include "snapshot/state_format.h"
#include "tests/support/saved_cluster.h"
#include "tests/support/short_files.h"

namespace raftd::snapshot {
namespace {

using StateKeys = std::map<std::string, std::string>;

/// A test adds to the cluster's log, calls save(), and restores from the member's folder.
struct RestoreRig {
    SavedCluster cluster{2};
    fakes::ShortFiles files;
    std::optional<Saved> saved;
    RestorePlan plan{.cluster_id = {7, 8},
                     .cluster_name = "other",
                     .members = {{NodeId{7}, "m1", "h:1", "h:2", {5, 6}, false, 0}},
                     .cut = {}};
    uint64_t tries = 0;

    /// `change`: of the state; the manifest has the hash of what it leaves.
    void save(const std::function<void(StateKeys&)>& change = [](StateKeys&) {}) {
        cluster.add_archives(1);
        files.make_dir("/member");
        cluster.put_snapshot(files, "/member");
        MemoryStore store;
        EXPECT_TRUE(store.write(cluster.state.content()));
        change(store.keys);
        SnapshotManifest manifest = *read_current(files, "/member").value().snapshot;
        manifest.state = write_state_file(files, "/member", manifest.at, store).value();
        put(manifest);
    }
    void put(const SnapshotManifest& manifest) {
        EXPECT_TRUE(put_in_force(files, "/member", manifest));
        saved.emplace(Saved::open_folder(files, "/member").value());
    }
    Result<void> cut_at(uint64_t lsn) {
        TRY(cut, find_cut(*saved, {RestoreUpto::By::lsn, lsn}));
        plan.cut = cut;
        return {};
    }
    uint64_t last_lsn() const { return raw(cluster.log.end.lsn_next) - 1; }
    /// Of the newest try.
    std::string data_dir() const { return "/restored" + std::to_string(tries); }
    Result<Restored> restore() {
        ++tries;
        return make_restored(files, data_dir(), *saved, plan, NodeId{7});
    }
    /// As a start of the restored member loads it.
    Result<daemon::State> restored() {
        TRY(made, restore());
        TRY(file, StateFile::open(files, data_dir() + "/snapshot", made.snapshot.state));
        return daemon::State::load(cluster.limits, file);
    }
};

// The records before the first one are still in the archives, but no reader gets them: the log would be
// empty.
TEST(Restoring, ACutKeepsAtLeastOneRecordThatWasntTrimmed) {
    RestoreRig rig;
    const uint64_t first = rig.last_lsn() + 1;
    rig.cluster.write_records(2, 0, 0);
    rig.cluster.take(rig.cluster.log.trim(first));
    rig.save();
    auto trimmed = rig.cut_at(first - 1), within_batch = rig.cut_at(first);
    auto too_old =
        find_cut(*rig.saved, {RestoreUpto::By::time_ms, rig.cluster.records[first].timestamp_ms - 1});
    ASSERT_FALSE(trimmed || within_batch || too_old);
    EXPECT_NE(trimmed.error().what.find("was trimmed"), std::string::npos) << trimmed.error().what;
    for (const Error& why : {trimmed.error(), within_batch.error(), too_old.error()}) {
        EXPECT_EQ(why.code, Errc::not_found);
        EXPECT_TRUE(why.what.ends_with("in the backup is " + std::to_string(first))) << why.what;
    }
    ASSERT_TRUE(rig.cut_at(first + 1));
    EXPECT_EQ(rig.restored().value().first_lsn(), Lsn{first});
}

// Real archives have hundreds of frames. A cut lies within one of them, or at its end.
TEST(Restoring, CutsAnArchiveOfSeveralFramesAtEachBatch) {
    RestoreRig rig;
    const std::string record(kFrameContentBytes / 2, 'x');
    std::vector<std::byte> body(body_bytes_for(1, record.size()));
    encode_body(std::array{as_bytes(record)}, body);
    std::vector<LogPoint> ends;
    for (int i = 0; i < 5; ++i) {
        rig.cluster.take(rig.cluster.log.add(EntryKind::batch, body, draft_batch(1, body)));
        ends.push_back(rig.cluster.log.end);
    }
    rig.save();
    ASSERT_EQ(rig.saved->archive(rig.cluster.ends.size() - 1)->frames().size(), 3u);
    for (const LogPoint& end : ends) {
        ASSERT_TRUE(rig.cut_at(raw(end.lsn_next) - 1));
        ASSERT_TRUE(rig.restore());
        auto made = Saved::open_folder(rig.files, rig.data_dir() + "/snapshot");
        ASSERT_TRUE(made) << made.error().what;
        EXPECT_EQ(made->snapshot().at, end);
        EXPECT_TRUE(made->verify());
    }
}

TEST(Restoring, OnlyABatchWithRecordsEndsALog) {
    EntryHeader header = draft_batch(1, {});
    header.lsn_first = 5;
    EXPECT_TRUE(keeps({RestoreUpto::By::lsn, 5}, header));
    header.record_count = 0;
    EXPECT_FALSE(keeps({RestoreUpto::By::lsn, 5}, header));
}

// An archive that can't be read must not pass for one without batches: the cut would lie too early.
TEST(Restoring, ACallThatFailsIsSaid) {
    RestoreRig rig;
    rig.save();
    EXPECT_GT(rig.files.fail_each([&] { return rig.cut_at(rig.last_lsn()); }), 6u);
    EXPECT_GT(rig.files.fail_each([&] { return rig.restore(); }), 40u);
}

TEST(Restoring, AWriteThatComesShortIsSaid) {
    RestoreRig rig;
    rig.save();
    for (uint64_t nth = 1;; ++nth) {
        rig.files.short_write_at = nth;
        auto made = rig.restore();
        const bool came_short = rig.files.short_write_at == 0;
        ASSERT_EQ(made.has_value(), !came_short) << nth;
        if (!came_short) break;
        EXPECT_TRUE(made.error().what.ends_with(std::strerror(ENOSPC))) << made.error().what;
    }
}

// Somebody copies a newer backup over this one after it was checked. The state comes before the archives in
// the tar, so it may still be right when they are gone.
TEST(Restoring, ABackupThatShrinksMeanwhileIsRefused) {
    RestoreRig rig;
    rig.save();
    const std::string tar = tar_of(files_of_save(rig.files, "/member"));
    rig.files.put("/save", tar);
    rig.saved.emplace(Saved::open(rig.files, "/save").value());
    ASSERT_TRUE(rig.saved->verify());
    put_file(rig.files, "/save", tar.substr(0, tar.size() - kTarEndBytes - kTarBlockBytes));
    auto made = rig.restore();
    ASSERT_FALSE(made);
    EXPECT_EQ(made.error().code, Errc::damaged);
    EXPECT_EQ(made.error().what,
              "/save/" + rig.saved->snapshot().archives.back().name() + " changed while it was read");
}

// A folder has no headers that say how long its files were.
TEST(Restoring, AnArchiveOfAFolderThatWasCutAfterItsCheckIsRefused) {
    RestoreRig rig;
    rig.save();
    rig.saved.emplace(Saved::open_folder(rig.files, "/member").value());
    ASSERT_TRUE(rig.saved->verify());
    const std::string path = "/member/" + rig.saved->snapshot().archives.back().name();
    put_file(rig.files, path, "the beginning");
    auto made = rig.restore();
    ASSERT_FALSE(made);
    EXPECT_EQ(made.error().what, path + " changed while it was read");
}

// Ctrl-C, while an archive is copied or the last one is made again. What is left must never start.
TEST(Restoring, StopsWheneverItIsToldTo) {
    RestoreRig rig;
    rig.save();
    ASSERT_TRUE(rig.cut_at(rig.last_lsn()));
    ASSERT_TRUE(rig.plan.cut->part);
    for (uint64_t nth = 1; nth <= rig.plan.cut->archives + 1; ++nth) {
        uint64_t asked = 0;
        rig.plan.go_on = [&] { return ++asked != nth; };
        auto made = rig.restore();
        ASSERT_FALSE(made) << nth;
        EXPECT_EQ(made.error().what, "interrupted; nothing was made");
        EXPECT_EQ(asked, nth);
        EXPECT_FALSE(inspect(rig.files, rig.data_dir()));
    }
}

// Its state counts on records that are gone. The new member must know, or it would give that out as a backup.
TEST(Restoring, RemembersThatArchivesWereReleased) {
    RestoreRig rig;
    rig.save();
    EXPECT_FALSE(rig.restore().value().snapshot.released(true));
    SnapshotManifest manifest = rig.saved->snapshot();
    manifest.archives.erase(manifest.archives.begin());
    manifest.revision = 1;
    rig.put(manifest);
    EXPECT_TRUE(rig.restore().value().snapshot.released(true));
}

// `append --resume` under a name that the cut has dropped would begin with its first record again.
TEST(Restoring, ACutMakesNamesIncompleteIfThereWereAny) {
    for (const bool named : {true, false}) {
        RestoreRig rig;
        rig.cluster.take(rig.cluster.log.close(rig.cluster.state.find("job")->id, 1));
        rig.cluster.take(rig.cluster.log.open());
        rig.save([&](StateKeys& keys) {
            if (!named) {
                EXPECT_EQ(keys.erase(state_key(kFormerNameKeys, 1)), 1u);
            }
        });
        ASSERT_TRUE(rig.cut_at(rig.last_lsn()));
        auto state = rig.restored();
        ASSERT_TRUE(state) << state.error().what;
        EXPECT_EQ(state->producers(), 0u);
        EXPECT_EQ(state->former_names().find("job"), nullptr);
        EXPECT_EQ(state->former_names().incomplete(), named);
    }
}

// The state doesn't say how much of an upload had come by the cut.
TEST(Restoring, ACutKeepsCheckpointsAndDropsUploads) {
    RestoreRig rig;
    const size_t whole = rig.cluster.state.retained().checkpoints().size();
    rig.cluster.take(rig.cluster.log.put(rig.last_lsn(), 3, 0, 1));
    rig.save();
    EXPECT_EQ(rig.restored().value().retained().checkpoints().size(), whole + 1);
    ASSERT_TRUE(rig.cut_at(rig.last_lsn()));
    EXPECT_EQ(rig.restored().value().retained().checkpoints().size(), whole);
}

void change_state_header(StateKeys& keys, void (*change)(StateHeader&)) {
    std::string& value = keys.at(std::string(kStateHeaderKey));
    StateHeader header = decode_header(value).value();
    change(header);
    value = encode_header(header);
}

/// The key of the newest mark, which says where the archives end.
std::string last_mark_in(const StateKeys& keys) {
    return std::prev(keys.upper_bound(state_key(kArchiveMarkKeys, UINT64_MAX)))->first;
}

// A backup is foreign bytes, and the hash of a changed state may have been made to fit.
TEST(Restoring, AStateThatCantBeIsRefused) {
    const std::pair<void (*)(StateKeys&), const char*> cases[] = {
        {[](StateKeys& keys) { keys.erase("t"); }, "which record is the first"},
        {[](StateKeys& keys) { keys.erase("f"); }, "another format"},
        {[](StateKeys& keys) { change_state_header(keys, [](StateHeader& h) { ++h.format; }); },
         "another format"},
        {[](StateKeys& keys) { change_state_header(keys, [](StateHeader& h) { ++h.archive_entries; }); },
         "the end of an archive"},
        {[](StateKeys& keys) { change_state_header(keys, [](StateHeader& h) { ++h.feature_level; }); },
         "another feature level"},
        {[](StateKeys& keys) { keys.erase(last_mark_in(keys)); }, "where its archives end"},
        {[](StateKeys& keys) {
             keys[last_mark_in(keys)] = encode_archive_mark({1, 0, 0, 0});
         },
         "where its archives end"},
        {[](StateKeys& keys) { keys[state_key(kUsedIdKeys, UINT64_MAX)] = ""; }, "a member id that can't be"},
    };
    for (const auto& [change, why] : cases) {
        RestoreRig rig;
        rig.save(change);
        const Result<void> cut = rig.cut_at(rig.last_lsn());
        const Result<Restored> made = cut ? rig.restore() : cut.error();
        ASSERT_FALSE(made) << why;
        EXPECT_EQ(made.error().code, Errc::damaged);
        EXPECT_NE(made.error().what.find(why), std::string::npos) << made.error().what;
        EXPECT_FALSE(inspect(rig.files, rig.data_dir()));
    }
}

// A restore judges only the keys that it needs. Others must reach the start as they are, which then refuses
// them, unless the cut drops their kind.
TEST(Restoring, WhatItCantReadIsDroppedOrLeftForTheStart) {
    const std::pair<std::string, bool> cases[] = {{state_key(kProducerKeys, 99), false},
                                                  {state_key(kCheckpointKeys, 99), false},
                                                  {state_key(kArchiveMarkKeys, 2), true},
                                                  {"cx", true}};
    for (const auto& one : cases) {
        RestoreRig rig;
        rig.save([&](StateKeys& keys) { keys[one.first] = "?"; });
        ASSERT_TRUE(rig.cut_at(rig.last_lsn()));
        auto made = rig.restore();
        ASSERT_TRUE(made) << made.error().what;
        EXPECT_EQ(rig.restored().has_error(), one.second) << one.first[0];
    }
}

}  // namespace
}  // namespace raftd::snapshot
