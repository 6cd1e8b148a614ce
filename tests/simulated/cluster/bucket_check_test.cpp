// Tests what a saver and a reader conclude from the objects that earlier processes have stored. Without these tests,
// saves could report success forever for a backup that cannot be restored, or expiry could delete the only good one.
#include <gtest/gtest.h>

#include "tests/simulated/cluster/bucket_fixture.h"

namespace raftd::sim {
namespace {

struct BucketCheck : BucketCluster, testing::Test {
    /// Saves a snapshot with many more parts than one check of a running saver reads. Returns its archives' parts.
    std::vector<BackupObject> save_many_parts() {
        options.snapshot_interval = seconds(360'000);
        options.part_bytes = 8;
        append(70);
        save().value();
        std::vector<BackupObject> parts = stored(StoredKind::part);
        std::erase_if(parts, [](const BackupObject& part) { return !snapshot::is_archive_name(part.file()); });
        std::ranges::sort(parts, backup::NameOrder());
        EXPECT_GT(parts.size(), 4u * backup::BucketChecker::kRotationObjects);
        return parts;
    }
    /// Saves three snapshots, and the log between them.
    void save_three_points() {
        options.snapshot_interval = seconds(360'000);
        for (int i = 0; i < 3; ++i) {
            for (int j = 0; i != 0 && j < 2; ++j) {
                append(1);
                follow().value();
            }
            if (i == 0) append(5);
            save().value();
        }
    }
    void corrupt(const std::string& name) { objects.at(name)[0] ^= 1; }
    void deny_uploads(const std::string& prefix) {
        bucket.denies = [prefix](const std::string& name, bool) { return name.starts_with(prefix); };
    }
    void allow_uploads() { deny_uploads("nothing"); }
};

template <class T>
std::string message_of(const Result<T>& result) {
    return result ? "" : result.error().message;
}
bool names_glacier(const std::string& message) { return message.find("class GLACIER") != message.npos; }

TEST_F(BucketCheck, SingleSaveRepairsAnyPartOfASmallBackupOrFails) {
    const std::vector<BackupObject> parts = save_many_parts();
    for (size_t i = 0; i < parts.size(); i += parts.size() / 6) {
        SCOPED_TRACE(i);
        corrupt(parts[i].info.name);
        deny_uploads(parts[i].info.name);
        EXPECT_EQ(code_of(save()), Errc::denied);

        allow_uploads();
        EXPECT_TRUE(save().value().content.is_complete());
        ASSERT_EQ(message_of(open_reader()->verify()), "");
    }
    EXPECT_FALSE(objects.contains(backup::kCheckPositionName));
}

TEST_F(BucketCheck, SingleSaveOfASmallBackupReportsWhatVerifyFinds) {
    save_three_points();
    const backup::ContentEvidence content = save().value().content;
    uint64_t bytes = 0;
    for (const auto& [name, object] : objects) bytes += object.size();
    EXPECT_EQ(content.checked_bytes(), bytes);
    EXPECT_EQ(content.total_bytes(), bytes);
    EXPECT_TRUE(content.damage().empty());

    const SimBucket::Objects intact = objects;
    for (const auto& [name, object] : intact)
        for (const bool is_deleted : {false, true}) {
            SCOPED_TRACE(name + (is_deleted ? " is deleted" : " is corrupt"));
            objects = intact;
            corrupt(name);
            if (is_deleted) objects.erase(name);
            const bool was_damaged = !open_reader()->verify();

            SaverProcess other(*this, options, 1);
            const bool has_damage = !other.saver.save().value().content.damage().empty();
            EXPECT_EQ(has_damage, !open_reader()->verify());
            EXPECT_EQ(has_damage || !other.origin.warnings.empty(), was_damaged);
        }
}

TEST_F(BucketCheck, SingleSavesOfALargeBackupReachEveryOlderObject) {
    save_three_points();
    options.check_bytes = 1;
    const SimBucket::Objects intact = objects;
    const std::string oldest = stored(StoredKind::manifest).front().info.name;
    for (const std::string& name : {oldest, stored(StoredKind::log).front().info.name}) {
        objects = intact;
        corrupt(name);
        for (size_t saves = 0; save().value().content.damage().empty(); ++saves) ASSERT_LT(saves, 2 * intact.size());
    }
}

TEST_F(BucketCheck, ObjectsThatExpireDuringTheCheckAreNoDamage) {
    save_three_points();
    const std::string oldest = stored(StoredKind::manifest).front().info.name;
    const SimBucket::Objects intact = objects;
    bucket.counts = {};
    save().value();

    // The check of the older points makes the last reads of a save.
    const uint64_t gets = bucket.counts.gets;
    objects = intact;
    bucket.counts = {};
    bucket.interfere = [&] {
        if (bucket.counts.gets == gets) objects.erase(oldest);
    };
    EXPECT_TRUE(save().value().content.damage().empty());
    EXPECT_FALSE(objects.contains(oldest));
}

// If the listing after a save fails, the evidence still rests on the previous snapshot. The saver must not delete that
// snapshot and then report it as lost.
TEST_F(BucketCheck, ExpiryWaitsUntilTheEvidenceRestsOnTheBase) {
    options.keep = seconds(1);
    append_and_follow(5);
    append(5);
    admin.take_snapshot().value();
    run_for(options.snapshot_interval);

    // After the manifest is stored, the bucket interferes once in the upload, twice in the read, and then in the
    // listing.
    int countdown = 0;
    bucket.on_changed = [&](const std::string& name, bool) {
        if (name.starts_with("snapshots/") && objects.contains(name)) countdown = 5;
    };
    bucket.interfere = [&] {
        --countdown;
        bucket.failure_chance = countdown == 1 ? 1 : 0;
    };
    EXPECT_EQ(code_of(follow()), Errc::unavailable);

    follow_for(seconds(10)).value();
    EXPECT_EQ(stored(StoredKind::manifest).size(), 1u);
}

// Maintenance is due more often than a check here. If it postponed the check, the failure would be reported forever.
TEST_F(BucketCheck, FrequentMaintenanceDoesNotPostponeChecks) {
    options.keep = seconds(1);
    append_and_follow(5);
    bucket.failure_chance = 1;
    EXPECT_EQ(code_of(follow_for(seconds(4))), Errc::unavailable);

    // The first call after the outage finds both maintenance and a check due.
    bucket.failure_chance = 0;
    run_for(seconds(2));
    EXPECT_EQ(message_of(follow_for(seconds(10))), "");
    EXPECT_EQ(process->restorable(), committed());
}

TEST_F(BucketCheck, SingleSavesOfALargeBackupContinueEachOthersCheck) {
    const std::vector<BackupObject> parts = save_many_parts();
    constexpr uint64_t kSaves = 8;
    options.check_bytes = (parts.size() / kSaves + 1) * options.part_bytes;
    const backup::ContentEvidence first = save().value().content;
    EXPECT_GE(first.checked_bytes(), options.check_bytes);
    EXPECT_LT(first.checked_bytes(), first.total_bytes());

    for (size_t i = 0; i < parts.size(); i += parts.size() / 6) {
        SCOPED_TRACE(i);
        corrupt(parts[i].info.name);
        for (uint64_t saves = 0; !open_reader()->verify(); ++saves) {
            ASSERT_LT(saves, kSaves);
            const std::string position = objects.at(backup::kCheckPositionName);
            if (!save().value().content.is_complete()) {
                EXPECT_NE(objects.at(backup::kCheckPositionName), position);
            }
        }
    }
}

TEST_F(BucketCheck, SingleSaveContinuesAtTheStoredPositionUntilItHasRepairedTheDamage) {
    const std::vector<BackupObject> parts = save_many_parts();
    options.check_bytes = 1;
    objects[backup::kCheckPositionName] = parts[11].info.name;
    corrupt(parts[10].info.name);
    deny_uploads(parts[10].info.name);
    for (int i = 0; i < 4; ++i) EXPECT_EQ(code_of(save()), Errc::denied);

    deny_uploads(backup::kCheckPositionName);
    SaverProcess other(*this, options, 1);
    other.saver.save().value();
    EXPECT_TRUE(other.origin.warnings.back().ends_with("may check the same objects again"));
    open_reader()->verify().value();
}

TEST_F(BucketCheck, SaverThatKeepsRestartingFinallyChecksEverything) {
    const std::vector<BackupObject> parts = save_many_parts();
    for (const size_t i : {size_t{0}, parts.size() / 2, parts.size() - 1}) {
        corrupt(parts[i].info.name);
        for (int starts = 0; !open_reader()->verify(); ++starts) {
            ASSERT_LT(starts, 100) << i;
            process.reset();
            (void)follow();
        }
    }
}

TEST_F(BucketCheck, ColdObjectIsNotRestorableAndIsNamed) {
    options.snapshot_interval = seconds(3600);
    append(70);
    save().value();
    for (int i = 0; i < 2; ++i) {
        append(1);
        follow().value();
    }
    const SimBucket::Objects intact = objects;
    for (const auto& [name, content] : intact) {
        SCOPED_TRACE(name);
        objects = intact;
        bucket.cold.clear();
        process.reset();
        follow().value();

        bucket.cold = reliable.cold = {name};
        EXPECT_PRED1(names_glacier, message_of(open_reader()->verify()));
        EXPECT_PRED1(names_glacier, message_of(restore()));
        const auto periods = open_reader()->periods();
        EXPECT_TRUE(!periods || periods->empty() || periods->back().last_lsn + 1 < raw(point(committed()).lsn_next));

        run_for(options.check_interval);
        EXPECT_PRED1(names_glacier, message_of(follow()));
        EXPECT_EQ(process->restorable(), Index{});

        // Without its manifests, a saver cannot tell whose backup it would continue.
        const bool is_manifest = name.starts_with("snapshots/") || name.starts_with("files/manifest-");
        const Result<Duration> later = follow_for(seconds(6));
        EXPECT_EQ(names_glacier(message_of(later)), is_manifest);
        reliable.cold = bucket.cold;
        EXPECT_EQ(open_reader()->verify().has_value(), !is_manifest);
    }
}

TEST_F(BucketCheck, SingleSaveReplacesAColdPartOrFails) {
    append(70);
    save().value();
    const std::string archive = stored(StoredKind::part).front().info.name;
    bucket.cold = {archive};
    SaverProcess other(*this, options, 1);
    other.saver.save().value();
    EXPECT_TRUE(bucket.cold.empty());
    EXPECT_PRED1(names_glacier, other.origin.warnings.at(0));

    bucket.cold = {archive};
    bucket.on_changed = [&](const std::string& name, bool) {
        if (name.starts_with("snapshots/")) bucket.cold = {archive};
    };
    append(1);
    EXPECT_PRED1(names_glacier, message_of(save()));
}

// A part must not end before the last chunk of the snapshot manifest has arrived, because its name depends on it.
TEST(BucketSave, SnapshotManifestMayHaveManyChunksAndParts) {
    ClusterOptions cluster_options = no_log_kept();
    cluster_options.state.archive.entries = 1;
    BucketCluster fixture(cluster_options);
    fixture.options.part_bytes = client::BackupFetcher::kChunkBytes / 4;
    fixture.append(1800);
    fixture.run_for(seconds(60));

    ASSERT_EQ(message_of(fixture.save()), "");
    const backup::SavedSnapshot saved = fixture.open_reader()->newest_snapshot().value();
    EXPECT_GT(saved.manifest.files().at(saved.current.snapshot->name()).size(), 4u);
    EXPECT_EQ(message_of(fixture.restore()), "");
}

/// A bucket with three snapshots. The second one is the base, and is not the newest, so only expiry reads its objects.
struct CorruptBase : BucketCheck, testing::WithParamInterface<bool> {
    std::map<std::string, std::string> needed;  // This maps each kind of object that only the base needs to a name.

    void SetUp() override {
        const bool is_pruned = GetParam();
        append(70);
        save().value();
        const SimBucket::Objects earlier = objects;
        append(200);
        if (is_pruned) trim();
        if (is_pruned)
            follow().value();
        else
            save().value();
        const BackupObject base = stored(StoredKind::manifest).back();
        ASSERT_EQ(base.last != base.after, is_pruned);
        for (const auto& [name, content] : objects) {
            const BackupObject object = backup::parse_object({name, 1}).value();
            if (!earlier.contains(name) && object.after >= base.after) needed[kind_of(object)] = name;
        }

        run_for(seconds(100));
        append(200);
        trim();
        save().value();
        options.keep = seconds(50);
    }
    static std::string kind_of(const BackupObject& object) {
        if (object.kind != StoredKind::part) return object.kind == StoredKind::log ? "log" : "manifest";
        if (snapshot::is_archive_name(object.file())) return "archive";
        return object.file().starts_with("state-") ? "state" : "snapshot manifest";
    }
};

TEST_P(CorruptBase, CausesNoDeletion) {
    for (const char* kind : {"manifest", "snapshot manifest", "state", GetParam() ? "log" : "archive"})
        ASSERT_TRUE(needed.contains(kind)) << kind;
    const SimBucket::Objects intact = objects;
    for (const auto& [kind, name] : needed)
        for (const std::string damage : {"corrupt", "short", "missing", "cold"}) {
            SCOPED_TRACE("the " + kind + " is " + damage);
            objects = intact;
            bucket.cold.clear();
            bucket.counts = {};
            if (damage == "corrupt") corrupt(name);
            if (damage == "short") objects.at(name).pop_back();
            if (damage == "missing") objects.erase(name);
            if (damage == "cold") bucket.cold = {name};
            // A repair would make the deletion safe.
            deny_uploads(name);
            (void)save();
            EXPECT_EQ(bucket.counts.deletes, 0u);
        }

    objects = intact;
    bucket.cold.clear();
    allow_uploads();
    save().value();
    EXPECT_GT(bucket.counts.deletes, 0u);
}
INSTANTIATE_TEST_SUITE_P(IsPruned, CorruptBase, testing::Bool());

}  // namespace
}  // namespace raftd::sim
