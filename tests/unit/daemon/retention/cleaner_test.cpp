// Tests when a member's cleaner publishes and deletes files, with injected disk errors. The tests of CleaningRound
// cover the content of the files, and the simulator covers crashes.
#include "snapshot/file_names.h"
#include "tests/unit/daemon/topic_fixture.h"

namespace raftd::sim {
namespace {

/// `audit` is kept forever, and the records of `debug` share its archives.
struct Cleaning : TopicFixture {
    TopicId audit = kNoTopic, debug = kNoTopic;

    void SetUp() override {
        harness.options.settings.log.scrub_rate = 0;
        harness.options.settings.snapshot.clean_delay = milliseconds(100);
        start_as_leader();
        audit = create("audit"), debug = create("debug");
        ASSERT_EQ(rpc("change_rule { pattern: 'audit' }").retained().rules_size(), 1);
    }
    const state::State& state() const { return harness.node().state(); }
    const snapshot::SnapshotManifest& manifest() const { return *harness.node().snapshot(); }
    bool exists(const snapshot::ArchiveInfo& file) { return harness.storage.exists("/data/snapshot/" + file.name()); }
    bool is_blocked() const { return harness.node().dump().find("alarm=cleaning_blocked") != std::string::npos; }

    /// Adds an archive with ten records of each topic, and returns it.
    snapshot::ArchiveInfo add_archive() {
        for (int i = 0; i < 10; ++i) add(audit, 1, 100), add(debug, 1, 100);
        take_snapshot();
        return manifest().archives.back();
    }
    /// Waits until the member has finished a plan that covers all dead records.
    bool settle() {
        harness.run_for(seconds(4));
        return harness.run_until([&] {
            const state::CleaningPlan& plan = *state().cleaning().plan();
            return plan.upto.lsn >= state().cleaning().record().dirty_end && manifest().cleaning.finished == plan.round;
        });
    }
    /// Returns the number of files with records that the manifest does not list.
    size_t count_strays() {
        const auto is_stray = [&](const std::string& path) {
            const std::string name = path.substr(path.rfind('/') + 1);
            return name == "kept.tmp" || (snapshot::is_archive_name(name) && !manifest().needs_file(name));
        };
        return static_cast<size_t>(std::ranges::count_if(harness.storage.paths(), is_stray));
    }
    void fail_creation_of(std::string part) {
        harness.storage.fault_hook = [part](uint64_t, const DiskCall& call) {
            return DiskFault{call.creates && call.path.find(part) != std::string::npos ? ENOSPC : 0};
        };
    }
};

TEST_F(Cleaning, ReplacesItsSourcesAndComesToRest) {
    const snapshot::ArchiveInfo source = add_archive();
    rpc(deletion_of(debug));
    ASSERT_TRUE(settle());
    ASSERT_EQ(manifest().kept.size(), 1u);
    EXPECT_FALSE(exists(source));
    EXPECT_EQ(count_strays(), 0u);
    EXPECT_EQ(read(audit, {}), through(1, 10));
    EXPECT_EQ(status().finished_round(), state().cleaning().plan()->round);
    EXPECT_EQ(manifest().cleaning.readable_at, Index{});

    harness.run_for(seconds(30));  // includes the purge
    const std::string name = manifest().name();
    harness.run_for(seconds(30));
    EXPECT_EQ(manifest().name(), name);
}

TEST_F(Cleaning, CountsTheDataOfABlockedRound) {
    add_archive();
    const uint64_t before = status().data_bytes();
    fail_creation_of("kept.tmp");
    rpc(deletion_of(debug));
    harness.run_for(seconds(4));
    ASSERT_TRUE(harness.run_until([&] { return is_blocked(); }));
    EXPECT_GE(status().data_bytes(), before);

    harness.storage.fault_hook = nullptr;
    ASSERT_TRUE(settle());
    EXPECT_LT(status().data_bytes(), before);
}

TEST_F(Cleaning, NewSnapshotsAndRestartsKeepTheProgress) {
    add_archive();
    rpc(deletion_of(debug));
    ASSERT_TRUE(settle());
    const snapshot::SnapshotManifest before = manifest();
    add(audit);
    take_snapshot();
    restart();
    EXPECT_EQ(manifest().kept, before.kept);
    EXPECT_GE(manifest().cleaning.finished, before.cleaning.finished);
    EXPECT_EQ(manifest().archive_count, state().archives().find_mark(manifest().at.index + 1).number);
    EXPECT_EQ(read(audit, {}), through(1, 11));
}

// The kept file has the name of its source.
TEST_F(Cleaning, KeepsAnArchiveThatMovesUnchanged) {
    add(audit, 3);
    take_snapshot();
    const snapshot::ArchiveInfo source = manifest().archives.back();
    rpc("change_rule { pattern: 'audit' tombstone_ms: 1 }");
    ASSERT_TRUE(settle());
    EXPECT_EQ(manifest().kept, std::vector{source});
    EXPECT_TRUE(exists(source));
    EXPECT_EQ(read(audit, {}), through(1, 3));
}

TEST_F(Cleaning, FailedWriteKeepsTheSourcesAndRaisesAnAlarm) {
    const snapshot::ArchiveInfo source = add_archive();
    fail_creation_of("kept.tmp");
    rpc(deletion_of(debug));
    ASSERT_TRUE(harness.run_until([&] { return is_blocked(); }));
    harness.run_for(seconds(3));
    EXPECT_NE(harness.node().dump().find("cleaning_blocked ENOSPC"), std::string::npos);
    EXPECT_TRUE(exists(source));
    EXPECT_EQ(read(audit, {}), through(1, 10));
    harness.storage.fault_hook = nullptr;
    ASSERT_TRUE(settle());
    EXPECT_FALSE(is_blocked());
    EXPECT_EQ(count_strays(), 0u);
}

TEST_F(Cleaning, FailedRevisionKeepsTheSources) {
    const snapshot::ArchiveInfo source = add_archive();
    add(audit);
    take_snapshot();
    fail_creation_of("manifest-");
    rpc(deletion_of(debug));
    ASSERT_TRUE(harness.run_until([&] { return is_blocked(); }));
    EXPECT_TRUE(exists(source));
    EXPECT_EQ(read(audit, {}), through(1, 11));
    harness.storage.fault_hook = nullptr;
    ASSERT_TRUE(settle());
    EXPECT_FALSE(exists(source));
}

// After the failed sync, either manifest can be current.
TEST_F(Cleaning, RevisionThatMayBeCurrentKeepsItsFiles) {
    const snapshot::ArchiveInfo source = add_archive();
    bool has_written = false, has_renamed = false;
    harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
        const bool is_sync = call.op == DiskOp::sync_dir && call.path.ends_with("snapshot");
        if (has_renamed) return DiskFault{is_sync ? ENOENT : 0};  // any other error of a sync ends the process
        has_written |= call.creates && call.path.ends_with("kept.tmp");
        has_renamed = has_written && call.op == DiskOp::rename && call.path.find("CURRENT") != std::string::npos;
        return DiskFault{};
    };
    rpc(deletion_of(debug));
    ASSERT_TRUE(harness.run_until([&] { return is_blocked(); }));
    harness.run_for(milliseconds(500));
    EXPECT_TRUE(exists(source));
    EXPECT_EQ(count_strays(), 1u);
    harness.storage.fault_hook = nullptr;
    restart();
    EXPECT_EQ(read(audit, {}), through(1, 10));
}

TEST_F(Cleaning, CleansWithoutASnapshotIfSnapshotsFail) {
    const snapshot::ArchiveInfo source = add_archive();
    add(audit);
    take_snapshot();
    fail_creation_of(snapshot::ArchiveWriter::kTempName);
    rpc(deletion_of(debug));
    ASSERT_TRUE(harness.run_until([&] { return !exists(source); }));
    harness.run_for(milliseconds(100));
    EXPECT_GT(manifest().cleaning.readable_at, manifest().at.index);
    EXPECT_TRUE(manifest().is_pruned);
    EXPECT_EQ(read(audit, {}), through(1, 11));
    harness.storage.fault_hook = nullptr;
    EXPECT_TRUE(harness.run_until([&] { return manifest().cleaning.readable_at == Index{} && !manifest().is_pruned; }));
}

TEST_F(Cleaning, PinnedSourceDelaysErasure) {
    const snapshot::ArchiveInfo source = add_archive();
    const io::ConnId saver = harness.connect_client();
    ASSERT_TRUE(wait_for_response(post(saver, parse_request("begin_backup {}"))).has_backup_started());
    rpc(deletion_of(debug));
    rpc("erase {}");
    ASSERT_TRUE(settle());
    EXPECT_FALSE(manifest().needs_file(source.name()));
    EXPECT_TRUE(exists(source));
    EXPECT_EQ(harness.node().erased_index(), Index{});
    disconnect(saver);
    ASSERT_TRUE(harness.run_until([&] { return harness.node().erased_index() != Index{}; }));
    EXPECT_FALSE(exists(source));
}

// A revision for each archive would make freeing a full disk take quadratic time.
TEST_F(Cleaning, RemovesManyDeadArchivesInOneRevision) {
    for (int i = 0; i < 20; ++i) {
        add(debug);
        take_snapshot();
    }
    int manifests = 0;
    harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
        manifests += call.creates && call.path.find("manifest-") != std::string::npos;
        return DiskFault{};
    };
    rpc(deletion_of(debug));
    ASSERT_TRUE(settle());
    harness.storage.fault_hook = nullptr;
    EXPECT_TRUE(manifest().kept.empty());
    EXPECT_LT(manifests, 10);
}

TEST_F(Cleaning, ChangesOnlyValidSettingsOfExistingTopics) {
    const auto change = [&](TopicId topic, const char* settings) {
        return rpc(fmt::format("change_settings {{ topic: {} settings {{ {} }} }}", topic, settings)).error().code();
    };
    EXPECT_EQ(change(debug, "cleanup: 9"), static_cast<uint32_t>(Errc::bad_input));
    EXPECT_EQ(change(debug + 1, "retention_ms: 5"), static_cast<uint32_t>(Errc::not_found));
    EXPECT_EQ(change(debug, "cleanup: COMPACT"), 0u);
    EXPECT_EQ(change(debug, "tombstone_ms: 5"), 0u);
    const pb::TopicPolicy policy = rpc("get_topics { names: 'debug' }").topics().topics(0).policy();
    EXPECT_EQ(std::pair(policy.age_ms(), policy.tombstone_ms()), std::pair(state::kForeverMs, uint64_t{5}));
}

TEST_F(Cleaning, RefusesInvalidRequests) {
    EXPECT_TRUE(is_error(rpc("change_rule { pattern: 'a*b' }"), Errc::bad_input, "only at the end"));
    EXPECT_TRUE(is_error(rpc("keep { expire { age_ms: 1 before: 5 } }"), Errc::bad_input, "does not support"));
    const auto trim_of = [](TopicId topic) { return fmt::format("trim_topic {{ topic: {} before: 2 }}", topic); };
    EXPECT_TRUE(is_error(rpc(trim_of(audit)), Errc::not_found, Reason::beyond_end));
    EXPECT_TRUE(is_error(rpc(trim_of(audit + 1)), Errc::not_found, Reason::no_topic));
}

TEST_F(Cleaning, AcceptsRulesUpToTheLimit) {
    for (uint64_t i = 1; i < state().limits().topic_retention.rules_max; ++i)
        ASSERT_TRUE(rpc(fmt::format("change_rule {{ pattern: 'r{}' }}", i)).has_retained()) << i;
    EXPECT_TRUE(is_error(rpc("change_rule { pattern: 'more' }"), Errc::conflict, Reason::rule_limit));
    EXPECT_TRUE(rpc("change_rule { op: REMOVE pattern: 'r1' }").has_retained());
}

}  // namespace
}  // namespace raftd::sim
