// Tests backups to a bucket under chosen faults, and the requests with which a member serves them. Without these tests,
// damage that random runs do not cause could yield a wrong restore or an error that names no way out.
#include <gtest/gtest.h>

#include "base/atomic_append.h"
#include "daemon/requests/backup_requests.h"
#include "tests/simulated/cluster/bucket_fixture.h"
#include "tests/support/state_log.h"

namespace raftd::sim {
namespace {

struct BucketBackup : BucketCluster, testing::Test {};

// Each object is deleted, corrupted and truncated in turn.
TEST_F(BucketBackup, DamageCausesAFallbackOrNamesTheNewestPoint) {
    for (const int batches : {70, 70, 5, 5, 5}) append_and_follow(batches);
    ASSERT_EQ(stored(StoredKind::manifest).size(), 2u);
    const SimBucket::Objects intact = objects;
    const BackupObject newest_log = stored(StoredKind::log).back();
    const std::string newest_manifest = stored(StoredKind::manifest).back().info.name;
    const std::string oldest_manifest = stored(StoredKind::manifest).front().info.name;
    std::map<std::string, int> outcomes;
    for (const auto& [name, content] : intact)
        for (const std::string damage : {"missing", "corrupt", "short"}) {
            SCOPED_TRACE(name + " is " + damage);
            objects = intact;
            objects[name][content.size() / 2] ^= 1;
            if (damage == "short") objects[name] = content.substr(0, content.size() - 1);
            if (damage == "missing") objects.erase(name);
            // Nothing refers to these objects.
            const bool is_unnoticed = damage == "missing" && (name == newest_log.info.name || name == newest_manifest ||
                                                              name == oldest_manifest);
            EXPECT_EQ(code_of(open_reader()->verify()), is_unnoticed ? Errc::ok : Errc::damaged);
            const Result<LogPoint> end = restore();
            if (end) {
                EXPECT_EQ(end->index, is_unnoticed && name == newest_log.info.name ? newest_log.after : committed());
                ++outcomes["fallback"];
                continue;
            }
            ASSERT_EQ(end.error().code, Errc::damaged) << end.error().message;
            const std::string &message = end.error().message, prefix = "the newest restorable point is LSN ";
            if (message.ends_with("no point can be restored")) {
                EXPECT_TRUE(name.starts_with("files/manifest-0.json/") || name.starts_with("files/1-"));
                ++outcomes["nothing"];
                continue;
            }
            const uint64_t lsn = std::stoull(message.substr(message.find(prefix) + prefix.size()));
            EXPECT_EQ(code_of(restore(RestoreTarget{.value = lsn})), Errc::ok) << message;
            EXPECT_EQ(code_of(restore(RestoreTarget{.value = lsn + 1})), Errc::damaged) << message;
            ++outcomes["earlier point"];
        }
    EXPECT_EQ(outcomes.size(), 3u);
}

/// Returns an atomic append of three batches with one `record` each.
AppendDraft make_atomic_append(const std::string& record) {
    const AppendDraft batch = AppendDraft::of({record});
    const std::vector<Draft> drafts(3, {batch.header, batch.body});
    AppendDraft append{make_atomic_header(drafts), {}, 0, proto::kAppendResume | proto::kAppendAtomic};
    for (const Draft& draft : drafts)
        for (const ByteView part : {ByteView(std::as_bytes(std::span(&draft.header, 1))), draft.body})
            append.body.insert(append.body.end(), part.begin(), part.end());
    return append;
}

struct AtomicBucketBackup : BucketCluster, testing::Test {
    static ClusterOptions one_segment() {
        ClusterOptions large;
        large.segment_bytes = 4u << 20;
        large.use_default_sizes();
        return large;
    }
    AtomicBucketBackup() : BucketCluster(one_segment()) {}
};

// A saver can stop after any log object, so none may end inside an atomic append (H31).
TEST_F(AtomicBucketBackup, NeitherLogObjectsNorRestoresSplitAnAtomicAppend) {
    options.log_object_bytes = 1;
    append_and_follow(3);

    // The member's limit of 1 MiB for a response is reached inside the third append.
    for (const size_t bytes : {10u, 200'000u, 200'000u, 10u}) {
        const uint32_t stream = appender.send_append(make_atomic_append(std::string(bytes, 'x')));
        run_until([&] { return appender.responses.appends.contains(stream); });
        ASSERT_EQ(appender.responses.appends[stream].code, proto::AppendCode::committed);
    }
    follow_for(seconds(6)).value();
    ASSERT_EQ(process->restorable(), committed());
    for (const BackupObject& object : stored(StoredKind::log)) EXPECT_EQ((raw(object.lsn_next) - 1) % 3, 0u);

    for (uint64_t lsn = 3; lsn <= 15; ++lsn) {
        SimStorage storage;
        SimFiles files(storage);
        const auto reader = open_reader();
        backup::RestoreSource source = backup::open_bucket_source(*reader, RestoreTarget{.value = lsn}).value();
        ASSERT_TRUE(backup::truncate_source(files, source, {.value = lsn}));
        EXPECT_EQ(raw(source.last.lsn_next) - 1, lsn - lsn % 3);
    }

    // Replace the last object with one that lacks the last batch, as a faulty saver would leave it.
    BackupObject torn = stored(StoredKind::log).back();
    objects.erase(torn.info.name);
    while (point(torn.last).lsn_next != Lsn{15}) torn.last = torn.last - 1;
    torn.lsn_next = Lsn{15};
    torn.time_ms = raw(point(torn.last).timestamp_ms);
    std::string entries;
    for (Index index = torn.after + 1; index <= torn.last; ++index) entries += entry(index);
    const std::string content = backup::compress_entries(entries);
    torn.set_content(content);
    objects[torn.info.name] = content;
    EXPECT_EQ(restore().value().lsn_next, Lsn{13});
}

// Only the hash in the name protects the settings in a manifest.
TEST_F(BucketBackup, ObjectThatDoesNotMatchItsNameIsNotUsed) {
    append(5);
    save().value();
    save().value();
    for (const BackupObject& manifest : stored(StoredKind::manifest)) {
        std::string& content = objects.at(manifest.info.name);
        if (const size_t at = content.find("snapshots/"); at != content.npos)
            content[at] = 'S';
        else
            objects.erase(manifest.info.name);
    }
    EXPECT_EQ(code_of(restore()), Errc::damaged);
}

TEST_F(BucketBackup, SaverReplacesLostParts) {
    for (const int batches : {70, 70}) append_and_follow(batches);
    for (const BackupObject& part : stored(StoredKind::part))
        if (part.file().starts_with("1-")) objects.erase(part.info.name);
    append_and_follow(1);
    open_reader()->verify().value();
    for (auto& [name, content] : objects)
        if (name.starts_with("files/manifest-0.json/")) content[0] ^= 1;
    append_and_follow(1);
    open_reader()->verify().value();
    objects.clear();
    append_and_follow(1);
    EXPECT_EQ(restore().value().index, committed());
}

// The replacement also has the later entries, so it has another name, and the corrupt object stays.
TEST_F(BucketBackup, VerifyOnlyWarnsOfALogObjectThatWasReplaced) {
    options.snapshot_interval = seconds(3600);
    append(3);
    save().value();
    for (int i = 0; i < 3; ++i) {
        append(1);
        follow().value();
    }
    const std::vector<BackupObject> log = stored(StoredKind::log);
    ASSERT_EQ(log.size(), 3u);
    objects.at(log[1].info.name)[0] ^= 1;
    EXPECT_EQ(code_of(open_reader()->verify()), Errc::damaged);
    follow_for(options.check_interval * 2).value();
    const std::vector<std::string> warnings = open_reader()->verify().value();
    ASSERT_EQ(warnings.size(), 1u);
    EXPECT_NE(warnings.front().find(log[1].info.name), std::string::npos);
    EXPECT_EQ(restore().value().index, committed());
    for (const BackupObject& object : stored(StoredKind::log))
        if (object.after == log[1].after) objects.at(object.info.name) = std::string(object.info.bytes, 'x');
    EXPECT_EQ(code_of(open_reader()->verify()), Errc::damaged);
}

TEST_F(BucketBackup, InvalidNamesAreIgnoredAndNeverDeleted) {
    options.keep = seconds(1);
    append_and_follow(70);
    const BackupObject manifest = stored(StoredKind::manifest).front();
    const std::string suffix = manifest.info.name.substr(manifest.info.name.size() - 50), one(19, '0');
    const std::string names[] = {"files/",
                                 "files/../" + one + "1" + suffix,
                                 "files/CURRENT\n/" + one + "1" + suffix,
                                 "files/a/b/" + one + "1" + suffix,
                                 "log/1-0-1-1-1" + suffix,
                                 "log/" + one + "1-2-1-1-1" + suffix,
                                 "log/" + one + "2-1-0-1-1" + suffix,
                                 "log/99999999999999999999-0-1-1-1" + suffix,
                                 "snapshots/" + one + "2-" + one + "1-1-1" + suffix,
                                 "snapshots/\xff" + std::string(1000, '-'),
                                 manifest.info.name + ".tmp"};
    for (const std::string& name : names) objects[name] = objects.at(manifest.info.name);
    append_and_follow(70);
    EXPECT_FALSE(objects.contains(manifest.info.name));
    for (const std::string& name : names) EXPECT_TRUE(objects.contains(name)) << name;
    open_reader()->verify().value();
    EXPECT_EQ(restore().value().index, committed());
}

// A copy of the newest manifest under an old time would make everything else expire.
TEST_F(BucketBackup, RenamedManifestIsNoBase) {
    options.keep = seconds(1000);
    for (const int batches : {70, 70}) append_and_follow(batches);
    BackupObject copy = stored(StoredKind::manifest).back();
    const std::string content = objects.at(copy.info.name);
    copy.time_ms = 1;
    copy.set_content(content);
    objects[copy.info.name] = content;
    append_and_follow(1);
    EXPECT_EQ(bucket.counts.deletes, 0u);
}

// Two clusters that are created from one cluster file have the same genesis.
TEST_F(BucketBackup, OtherClusterAndOtherHistoryAreRefused) {
    for (const int batches : {70, 10}) append_and_follow(batches);
    for (const auto& [members, batches] : {std::pair(1u, 100), {3, 20}, {3, 80}, {3, 200}}) {
        SCOPED_TRACE(batches);
        ClusterOptions other_options = no_log_kept();
        other_options.members = members;
        BucketCluster other(other_options);
        other.append(batches, "other");
        other.objects = objects;
        EXPECT_EQ(code_of(other.save()), Errc::conflict);
        other.options.keep = seconds(1);
        other.process.emplace(other, other.options);
        other.process->origin.on_report = [&] { EXPECT_FALSE(other.process->origin.progress.restorable); };
        EXPECT_EQ(code_of(other.follow_for(seconds(6))), Errc::conflict);
        EXPECT_TRUE(other.objects == objects);
        if (members == 3) continue;
        other.objects.clear();
        other.save().value();
        other.objects.insert(objects.begin(), objects.end());
        EXPECT_EQ(code_of(BucketReader::open(other.reliable)), Errc::conflict);
    }
}

TEST_F(BucketBackup, InterruptedSaveLeavesTheEarlierBackupAndResumes) {
    append(70);
    const Index earlier{save().value().info.index()};
    append(600);
    const SimBucket::Objects before = objects;
    for (int calls = 0;; ++calls) {
        SCOPED_TRACE(calls);
        objects = before;
        int remaining = calls;
        bucket.interfere = [&] {
            --remaining;
            if (remaining == -1) throw SaverKilled();
        };
        try {
            save().value();
            break;
        } catch (const SaverKilled&) {
        }
        open_reader()->verify().value();
        const bool is_complete = stored(StoredKind::manifest).size() == 2;
        EXPECT_EQ(restore().value().index, is_complete ? committed() : earlier);
        reached["some parts"] += !is_complete && objects.size() > before.size();
        const SimBucket::Objects interrupted = objects;
        bucket.on_changed = [&](const std::string& name, bool) { EXPECT_FALSE(interrupted.contains(name)) << name; };
        save().value();
        bucket.on_changed = [](const std::string&, bool) {};
        EXPECT_EQ(restore().value().index, committed());
    }
    EXPECT_GE(reached["some parts"], 3u);
}

TEST_F(BucketBackup, TrimThatOvertakesTheSaverStartsANewPeriod) {
    append_and_follow(70);
    const LogPoint before = point(committed());
    append(300);
    trim();
    follow().value();
    EXPECT_TRUE(process->origin.progress.has_gap);
    const std::vector<backup::RestorablePeriod> periods = open_reader()->periods().value();
    ASSERT_EQ(periods.size(), 2u);
    EXPECT_EQ(periods[0].last_lsn + 1, raw(before.lsn_next));
    EXPECT_EQ(code_of(restore(RestoreTarget{.value = raw(before.lsn_next)})), Errc::not_found);
    // The snapshot is pruned, and no record follows the trim.
    EXPECT_EQ(stored(StoredKind::manifest).back().last, committed());
    const RestoreTarget reported{.value = raw(process->origin.progress.restorable->end().lsn_next) - 1};
    EXPECT_EQ(restore(reported, true).value().index, committed());
    open_reader()->verify().value();
}

// Two savers have saved one snapshot, before and after a trim. The first copy has archives that the base lacks.
TEST_F(BucketBackup, PrunedBaseIsNotItsOwnBound) {
    append_and_follow(200);
    append_and_follow(70);
    const BackupObject complete = stored(StoredKind::manifest).back();
    const auto unlisted = objects.extract(complete.info.name);
    trim();
    options.keep = seconds(1);
    process.reset();
    append_and_follow(0);
    ASSERT_EQ(stored(StoredKind::manifest).size(), 1u);
    ASSERT_EQ(stored(StoredKind::manifest).front().after, complete.after);
    objects[unlisted.key()] = unlisted.mapped();
    open_reader()->verify().value();
}

/// A cluster with two topics that have a rule, and a saver that has saved their records.
struct BucketCleaning : BucketCluster, testing::Test {
    pb::Request rule;

    static ClusterOptions with_log_kept() {
        ClusterOptions result = no_log_kept();
        result.wal_keep_bytes = 1u << 30;
        return result;
    }
    BucketCleaning() : BucketCluster(with_log_kept(), true) {
        oracle.foreign_prefix = "record";
        rule.mutable_change_rule()->set_pattern("t*");
        admin.call(rule).value();
        start_writer({.appends_per_second = 50, .reads_per_second = 0, .topics = 2, .has_keys = true});
        run_for(seconds(3));
        writer->set_appending(false);
        run_for(seconds(1));
        append(150);
        follow().value();
    }
    /// Compacts the topics, and waits until the leader has erased the superseded records.
    void compact_and_erase() {
        rule.mutable_change_rule()->set_tombstone_ms(1000);
        admin.call(rule).value();
        pb::Request erase;
        erase.mutable_erase();
        admin.call(erase).value();
        run_for(seconds(15));
        ASSERT_NE(finished_on(leader()), 0u);
    }
    uint64_t finished_on(uint32_t member) { return cluster.node(member)->snapshot()->cleaning.finished; }
    uint64_t saved_round() { return open_reader()->newest_snapshot().value().current.snapshot->cleaning.finished; }
};

TEST_F(BucketCleaning, IdleSaverReplacesItsSnapshotAfterAnErasure) {
    ASSERT_EQ(saved_round(), 0u);
    compact_and_erase();
    for (int i = 0; i < 3; ++i) follow().value();
    EXPECT_EQ(saved_round(), finished_on(leader()));
    EXPECT_EQ(restore({}, true).value().index, committed());
    EXPECT_EQ(reached["start with kept files"], 1u);
}

TEST_F(BucketCleaning, MemberThatHasNotFinishedTheRoundIsNotSaved) {
    const uint32_t slow = follower();
    cluster.storage(slow).fault_hook = [](uint64_t, const DiskCall& call) {
        const bool fails = call.op == DiskOp::write && call.path.ends_with(snapshot::ArchiveWriter::kKeptTempName);
        return DiskFault{fails ? ENOSPC : 0};
    };
    compact_and_erase();
    ASSERT_EQ(finished_on(slow), 0u);
    SaverProcess other(*this, options, 1);
    other.origin.snapshot_member = leader();
    other.saver.save().value();
    const uint64_t round = saved_round();
    ASSERT_NE(round, 0u);
    append(1);
    other.origin.snapshot_member = slow;
    EXPECT_EQ(code_of(other.saver.save()), Errc::unavailable);
    EXPECT_EQ(saved_round(), round);
    cluster.storage(slow).fault_hook = nullptr;
    run_until([&] { return finished_on(slow) >= round; });
    other.saver.save().value();
    open_reader()->verify().value();
}

// Under a retention policy, every snapshot is pruned.
TEST_F(BucketBackup, BucketStaysBoundedIfEverySnapshotIsPruned) {
    options.keep = seconds(40);
    pb::Request request;
    request.mutable_change_retention()->set_records(100);
    admin.call(request).value();
    size_t steady_size = 0;
    for (int round = 0; round < 24; ++round) {
        for (int i = 0; i < 2; ++i) append(36), follow().value();
        append_and_follow(0);
        open_reader()->verify().value();
        if (round == 11) steady_size = objects.size();
    }
    for (const BackupObject& manifest : stored(StoredKind::manifest)) EXPECT_NE(manifest.last, manifest.after);
    EXPECT_LT(objects.size(), steady_size * 3 / 2);
    EXPECT_EQ(restore({}, true).value().index, committed());
}

TEST_F(BucketBackup, IdleSaverMakesNoRequestsBetweenChecks) {
    options.snapshot_interval = seconds(100);
    for (const int batches : {0, 10}) {
        append(batches);
        follow().value();
        EXPECT_EQ(objects.empty(), batches == 0);
        bucket.counts = {};
        for (const Instant end = now() + seconds(50); now() < end;) run_for(follow().value());
        EXPECT_EQ(bucket.counts.total(), 0u);
    }
}

// Prints the requests of a saver with the default options, from the last four of ten hours.
TEST(BucketRequests, StayWithinTheirBudgetPerDay) {
    for (const bool is_busy : {false, true})
        for (const bool has_keep : {false, true}) {
            ClusterOptions cluster_options{.members = 1, .heartbeat = seconds(1), .election_timeout = seconds(10)};
            cluster_options.state.archive.entries = 600;  // about one archive per hour
            BucketCluster run(cluster_options);
            run.options = {.keep = has_keep ? std::optional(seconds(4 * 3600)) : std::nullopt};
            run.append(1);
            for (const int64_t hours : {6, 4}) {
                run.bucket.counts = {};
                for (const Instant end = run.now() + seconds(hours * 3600); run.now() < end;) {
                    const Duration wait = run.follow().value();
                    if (is_busy) run.appender.send_append(AppendDraft::of({"record"}));
                    run.run_for(wait);
                }
            }
            const SimBucket::Counts& counts = run.bucket.counts;
            std::printf("%s, %s: %zu PUT, %zu GET, %zu LIST, %zu DELETE, %zu KiB written, %zu KiB read, %zu listed\n",
                        is_busy ? "busy" : "idle", has_keep ? "--keep" : "no --keep", counts.puts * 6, counts.gets * 6,
                        counts.lists * 6, counts.deletes * 6, counts.written_bytes * 6 >> 10,
                        counts.read_bytes * 6 >> 10, counts.listed_objects * 6);
            EXPECT_LE(counts.gets * 6, is_busy ? 72'000u : 8000u);
            EXPECT_LE(counts.lists * 6, 5000u);
            EXPECT_LE(std::max(counts.puts, counts.deletes) * 6, is_busy ? 19'000u : 0u);
        }
}

TEST_F(BucketBackup, DiscardedUploadIsNotReported) {
    append_and_follow(5);
    const Index saved = committed();
    bucket.discard_chance = 1;
    append(1);
    EXPECT_EQ(code_of(follow()), Errc::unavailable);
    EXPECT_EQ(process->restorable(), saved);
    EXPECT_EQ(code_of(save()), Errc::unavailable);
    bucket.discard_chance = 0;
    follow_for(seconds(4)).value();
    EXPECT_EQ(process->restorable(), committed());
}

// The bucket refuses the repair, so the point must stay withdrawn, also after a restart.
TEST_F(BucketBackup, CheckWithdrawsThePointUnlessItCanDoWithoutTheObject) {
    options.snapshot_interval = seconds(3600);
    append(70);
    save().value();
    append(70);
    save().value();
    append(1);
    follow().value();
    const SimBucket::Objects intact = objects;
    const std::string state = newest_state_part(), log = stored(StoredKind::log).back().info.name;
    const std::string unneeded = stored(StoredKind::manifest).front().info.name;
    bucket.denies = [](const std::string&, bool) { return true; };
    for (const std::string& name : {state, log, unneeded})
        for (const bool is_deleted : {false, true}) {
            SCOPED_TRACE(name);
            objects = intact;
            process.reset();
            follow().value();
            objects.at(name)[0] ^= 1;
            if (is_deleted) objects.erase(name);
            run_for(options.check_interval);
            EXPECT_EQ(code_of(follow()), name == unneeded ? Errc::ok : Errc::damaged);
            EXPECT_EQ(process->restorable() == committed(), name == unneeded);
            process.reset();
            EXPECT_EQ(code_of(follow()), name == unneeded ? Errc::ok : Errc::denied);
            EXPECT_EQ(process->restorable() == committed(), name == unneeded);
        }
}

TEST_F(BucketBackup, CheckOfALargeBackupIsBoundedAndFinallyReadsEverything) {
    options.snapshot_interval = seconds(360'000);
    options.check_interval = seconds(1);
    options.part_bytes = 16;
    append(70);
    follow().value();
    follow().value();  // uploads the log after the snapshot
    std::vector<BackupObject> parts = open_reader()->newest_snapshot().value().manifest.parts;
    const size_t needed = parts.size() + 1;
    std::ranges::sort(parts, backup::NameOrder());
    std::erase_if(parts, [](const BackupObject& part) { return !snapshot::is_archive_name(part.file()); });
    ASSERT_GT(parts.size(), 64u);
    objects.at(parts.back().info.name)[0] ^= 1;
    size_t checks = 0;
    for (bool is_found = false; !is_found; ++checks) {
        ASSERT_LE(checks, parts.size() / 32 + 1);
        run_for(options.check_interval);
        bucket.counts = {};
        is_found = !follow();
        EXPECT_EQ(bucket.counts.lists, 3u);
        EXPECT_LE(bucket.counts.gets, needed - parts.size() + 32);
    }
    follow().value();
    open_reader()->verify().value();
}

TEST_F(BucketBackup, CheckFindsAnObjectThatIsMissingFromTheStartOfALongListing) {
    options.snapshot_interval = seconds(360'000);
    append(70);
    follow().value();
    follow().value();  // uploads the log after the snapshot
    const std::vector<BackupObject> parts = stored(StoredKind::part);
    BackupObject later = parts.back();
    for (size_t i = 0; i < backup::BucketChecker::kListedMax; ++i) {
        later.after = later.after + 1;
        later.set_content("x", parts.back().file());
        objects[later.info.name] = "x";
    }
    for (const bool is_sorted : {false, true}) {
        bucket.is_sorted = is_sorted;
        run_for(options.check_interval);
        follow().value();
    }
    objects.erase(parts.front().info.name);
    run_for(options.check_interval);
    bucket.counts = {};
    EXPECT_EQ(code_of(follow()), Errc::damaged);
    EXPECT_EQ(bucket.counts.gets, 1u);  // The rotation of a large backup would not have reached the object.
}

TEST_F(BucketBackup, CheckReadsTheArchivesEvenIfTheLogGrowsFasterThanItIsRead) {
    options.snapshot_interval = seconds(360'000);
    append(70);
    follow().value();
    follow().value();  // uploads the log after the snapshot
    std::vector<BackupObject> parts = stored(StoredKind::part);
    std::erase_if(parts, [](const BackupObject& part) { return !snapshot::is_archive_name(part.file()); });
    const auto grow_and_check = [&] {
        for (int i = 0; i < backup::BucketChecker::kRotationObjects + 1; ++i) {
            append(1);
            follow().value();
        }
        run_for(options.check_interval);
        return code_of(follow());
    };
    ASSERT_EQ(grow_and_check(), Errc::ok);
    ASSERT_EQ(grow_and_check(), Errc::ok);
    objects.at(parts.front().info.name)[0] ^= 1;
    for (int checks = 1; grow_and_check() != Errc::damaged; ++checks) ASSERT_LT(checks, 6);
}

// The damaged snapshot is not the newest one, so only expiry itself can find the damage.
TEST_F(BucketBackup, CorruptBaseCausesNoDeletion) {
    std::string state;
    for (int i = 0; i < 2; ++i) {
        append(70);
        save().value();
        state = newest_state_part();
    }
    objects.at(state)[0] ^= 1;
    run_for(seconds(100));
    append(70);
    save().value();
    options.keep = seconds(50);
    EXPECT_EQ(code_of(save()), Errc::damaged);
    follow_for(seconds(10)).value();
    EXPECT_EQ(bucket.counts.deletes, 0u);
    follow_for(seconds(70)).value();
    EXPECT_FALSE(objects.contains(state));
    open_reader()->verify().value();
}

TEST_F(BucketBackup, SuspendedExpiryIsReportedUntilTheMarkerIsDeleted) {
    options.keep = seconds(8);
    append_and_follow(70);
    objects[backup::kUnverifiedGapName] = "marker";
    append(70);
    const Result<Duration> suspended = follow_for(seconds(20));
    ASSERT_FALSE(suspended);
    EXPECT_EQ(suspended.error().message, backup::describe_unverified_gap(bucket));
    EXPECT_EQ(process->restorable(), committed());
    EXPECT_EQ(bucket.counts.deletes, 0u);
    objects.erase(backup::kUnverifiedGapName);
    follow_for(seconds(10)).value();
    EXPECT_GT(bucket.counts.deletes, 0u);
}

TEST_F(BucketBackup, IgnoredDeletionIsReportedUntilItSucceeds) {
    options.keep = seconds(8);
    append_and_follow(70);
    SimBucket::Objects stored_once = objects;
    bucket.on_changed = [&](const std::string& name, bool) {
        if (objects.contains(name))
            stored_once[name] = objects.at(name);
        else
            objects[name] = stored_once.at(name);
    };
    const uint64_t deleted = process->saver.totals().deleted_objects;
    append(70);
    const Result<Duration> ignored = follow_for(seconds(20));
    ASSERT_FALSE(ignored);
    EXPECT_NE(ignored.error().message.find("still has expired objects"), std::string::npos);
    EXPECT_EQ(process->saver.totals().deleted_objects, deleted);
    EXPECT_EQ(process->restorable(), committed());
    bucket.on_changed = [](const std::string&, bool) {};
    follow_for(seconds(10)).value();
    EXPECT_GT(process->saver.totals().deleted_objects, deleted);
}

TEST_F(BucketBackup, FailingTaskIsReportedAndStopsNoOther) {
    options.keep = seconds(8);
    append_and_follow(70);
    for (const std::string denied : {"snapshot", "deletion", "upload"}) {
        SCOPED_TRACE(denied);
        bucket.denies = [&](const std::string& name, bool is_upload) {
            if (denied == "snapshot") return is_upload && name.starts_with("files/");
            return is_upload == (denied == "upload");
        };
        bucket.counts = {};
        append(70);
        EXPECT_EQ(code_of(follow_for(seconds(20))), Errc::denied);
        append(1);
        EXPECT_EQ(code_of(follow()), Errc::denied);
        EXPECT_EQ(process->restorable() == committed(), denied != "upload");
        EXPECT_EQ(bucket.counts.deletes != 0, denied == "upload");
    }
    bucket.denies = [](const std::string&, bool) { return false; };
    follow_for(seconds(6)).value();
    EXPECT_EQ(restore().value().index, committed());
}

// The requests that a member serves

// No member can commit such an entry, so the test stores it as a newer saver would.
TEST_F(BucketBackup, LogThatRaisesTheFeatureLevelTooFarIsRefused) {
    append(3);
    save().value();
    daemon::StateLog newer;
    newer.end = point(committed());
    newer.term = newer.end.term;
    newer.now_ms = raw(newer.end.timestamp_ms);
    const daemon::LoggedEntry raise = newer.raise_feature(feature_level_max() + 1);
    std::string encoded(as_text(std::as_bytes(std::span(&raise.header, 1))));
    encoded += as_text(raise.body);
    const std::string content = backup::compress_entries(encoded);
    BackupObject object{StoredKind::log,
                        {},
                        committed(),
                        newer.end.index,
                        newer.end.lsn_next,
                        raw(newer.end.timestamp_ms),
                        true,
                        stored(StoredKind::manifest).back().history};
    object.set_content(content);
    objects[object.info.name] = content;

    EXPECT_EQ(code_of(restore()), Errc::too_new);
    EXPECT_EQ(code_of(open_reader()->verify()), Errc::too_new);
}

TEST_F(BucketBackup, MemberServesOnlyCommittedEntries) {
    append(3);
    const uint32_t member = leader();
    const Index end = committed();
    isolate(member, true);
    appender.send_append(AppendDraft::of({"uncommitted"}));
    run_until([&] { return cluster.node(member)->core().status().durable > end; });
    const pb::LogEntries log = admin.read_entries(end - 2).value();
    EXPECT_EQ(log.entries(), entry(end - 1) + entry(end));
    EXPECT_EQ(log.commit_chain(), point(end).chain);
    for (const Index after : {end, end + 1, Index{UINT64_MAX}})
        EXPECT_EQ(admin.read_entries(after).value().entries(), "");
}

TEST_F(BucketBackup, MemberReportsTrimmedEntries) {
    append(300);
    EXPECT_TRUE(admin.read_entries(Index{}).value().entries().starts_with(entry(Index{1})));
    trim();
    const pb::LogEntries log = admin.read_entries(Index{}).value();
    EXPECT_TRUE(log.is_trimmed() && log.entries().empty());
    const Index start = cluster.node(leader())->snapshot()->log_start().index;
    EXPECT_TRUE(admin.read_entries(start).value().entries().starts_with(entry(start + 1)));
}

TEST_F(BucketBackup, OneClientCannotUseAllReadsOfTheLog) {
    append(3);
    cluster.disk(leader()).hung_until = now() + milliseconds(200);
    const pb::Request request = backup::make_entries_request(Index{});
    for (int i = 0; i < 10; ++i) appender.send_request(request);
    run_until([&] { return appender.responses.control.size() == 10 - daemon::BackupRequests::kBackupsMax / 2; });
    for (const auto& [stream, response] : appender.responses.control)
        EXPECT_EQ(static_cast<Errc>(response.error().code()), Errc::unavailable);
    EXPECT_NE(admin.read_entries(Index{}).value().entries(), "");
    run_until([&] { return appender.responses.control.size() == 10; });
    const uint32_t stream = appender.send_request(request);
    run_until([&] { return appender.responses.control.contains(stream); });
    EXPECT_TRUE(appender.responses.control.at(stream).has_log_entries());
}

TEST(BucketLargeEntry, IsSavedFromTheLogAndFromAnArchive) {
    constexpr uint64_t kLimit = 8u << 20;
    ClusterOptions options{.members = 1, .segment_bytes = kLimit, .buffer_bytes = kLimit, .batch_bytes_max = kLimit};
    for (const bool is_archived : {false, true}) {
        options.archives_first = is_archived;
        BucketCluster run(options);
        run.append_and_follow(1);
        run.append(1, std::string(conf::NodeSettings().log.record_bytes_max, 'x'));
        run.append(1);
        run.follow().value();
        EXPECT_EQ(run.restore().value().lsn_next, Lsn{4});
    }
}

TEST_F(BucketBackup, PrunedSnapshotStaysPinnedAndNeedsConsent) {
    append(200);
    trim();
    pb::Request request;
    request.mutable_begin_backup();
    EXPECT_EQ(code_of(admin.call(request)), Errc::conflict);
    const Index pruned_at = committed();
    bucket.on_changed = [&](const std::string& name, bool) {  // replaces the snapshot during its download
        if (name.starts_with("files/") && committed() == pruned_at) append(200), trim();
    };
    options.part_bytes = 16;
    follow().value();
    EXPECT_GT(committed(), pruned_at);
    EXPECT_EQ(stored(StoredKind::manifest).at(0).last, pruned_at);
    EXPECT_EQ(restore({}, true).value().index, pruned_at);
}

TEST_F(BucketBackup, StatusShowsTheLagAndTheGapAlarmClears) {
    append(3);
    EXPECT_FALSE(status().has_backup());
    pb::Request request;
    request.mutable_end_backup()->set_saver(1);
    pb::BackupPoint& followed = *request.mutable_end_backup()->mutable_followed();
    followed.set_index(UINT64_MAX), followed.set_lsn(3), followed.set_time_ms(UINT64_MAX);
    request.mutable_end_backup()->set_has_gap(true);
    admin.call(request).value();
    const auto reported_ms = raw(wall());
    run_for(seconds(30));
    EXPECT_EQ(status().backup().lag_ms(), 0u);
    append(1);
    followed.Clear();  // a slower saver does not move the point back
    request.mutable_end_backup()->set_saver(2);
    admin.call(request).value();
    const pb::Status lagging = status();
    EXPECT_EQ(lagging.backup().lsn(), 3u);
    EXPECT_NEAR(static_cast<double>(lagging.backup().lag_ms()), static_cast<double>(raw(wall()) - reported_ms), 10);
    EXPECT_EQ(std::ranges::count(lagging.alarms(), "backup_gap"), 1);
    cluster.clock(leader()).set_wall_offset(kernel.now(), -3'600'000);
    EXPECT_GT(status().backup().lag_ms(), 30'000u);
    cluster.clock(leader()).set_wall_offset(kernel.now(), 0);
    run_for(daemon::BackupRequests::kGapAlarmTime);
    const pb::Status later = status();
    EXPECT_EQ(std::ranges::count(later.alarms(), "backup_gap"), 0);
}

TEST_F(BucketBackup, MemberWithdrawsAPointWithoutRecentEvidence) {
    append(3);
    pb::Request request;
    pb::EndBackup& report = *request.mutable_end_backup();
    report.set_saver(1);
    report.mutable_followed()->set_lsn(3);
    report.set_evidence_age_ms(100'000);
    report.set_problem("denied\n" + std::string(5000, 'x'));
    admin.call(request).value();
    run_for(seconds(10));
    EXPECT_EQ(status().backup().lsn(), 3u);
    EXPECT_EQ(status().backup().evidence_age_ms() / 1000, 110u);
    EXPECT_EQ(status().backup().problem(), "denied\\x0a" + std::string(993, 'x'));
    run_for(seconds(10));
    EXPECT_FALSE(status().backup().has_lsn() || status().backup().is_silent());
    run_for(seconds(100));
    EXPECT_TRUE(status().backup().is_silent() && status().backup().problem().empty());
    for (const uint64_t age_ms : {uint64_t{0}, UINT64_MAX}) {  // A report replaces the same saver's previous one.
        report.set_evidence_age_ms(age_ms);
        admin.call(request).value();
        EXPECT_EQ(status().backup().has_lsn(), age_ms == 0);
    }
}

}  // namespace
}  // namespace raftd::sim
