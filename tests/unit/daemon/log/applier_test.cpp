// Tests applying the log while the store or the disk fails or a snapshot is installed, and loading the stored
// state at startup. A bug here makes a member's state diverge or stops its snapshots.
#include <cerrno>

#include "base/features.h"
#include "tests/support/memory_store.h"
#include "tests/unit/daemon/log_components.h"

namespace raftd::daemon {
namespace {

struct ApplierTest : testing::Test, LogComponents {
    /// Makes the next write to the store (if `in_store`) or to a state file fail.
    void fail_once(bool in_store) {
        if (in_store) return store.fail_at(1, false);
        rig.storage.fault_hook = [failed = false](uint64_t, const sim::DiskCall& call) mutable {
            const bool matches = call.op == sim::DiskOp::write && call.path.starts_with("d/snapshot");
            if (!matches || failed) return sim::DiskFault{};
            failed = true;
            return sim::DiskFault{ENOSPC};
        };
    }
    /// Takes the most recently saved state and returns its index, or 0 if no state file was written.
    Index take_saved_index() {
        const std::optional<SavedState> newest = applier->take_saved_state();
        return newest && newest->file ? newest->point.at.index : Index{};
    }
    /// Appends the entry to the in-memory log only.
    Index propose(const LoggedEntry& entry) {
        return Index{replica.propose({}, entry.header, entry.body, LogTime{log.now_ms}).index};
    }
    Index propose_archive() {
        propose(log.records(1, 4));
        return propose(log.take_snapshot());
    }
    /// Fails a write of the store, and leaves the state for its retry partly encoded. Returns the index of that state.
    Index begin_store_retry() {
        fail_once(true);
        const Index at = propose_archive();
        apply_upto(at);
        rig.world->run_for(seconds(5));
        settle();
        options.turn_work_max = 1;
        EXPECT_TRUE(applier->turn(at));
        return at;
    }
    void stop_cleanly() {
        run();
        applier->request_flush();
        run();
        applier.reset();
        logged.clear();
    }
};
struct ApplierWriteFailureTest : ApplierTest, testing::WithParamInterface<bool> {};
INSTANTIATE_TEST_SUITE_P(StoreOrFile, ApplierWriteFailureTest, testing::Bool());

// Heartbeats are sent only at the end of a turn, so turns must stay short.
TEST_F(ApplierTest, SplitsLongBacklogAcrossTurns) {
    start();
    Index last{};
    for (int i = 0; i < 10'000; ++i) last = propose(log.records(1, 4));
    EXPECT_TRUE(applier->turn(last));
    EXPECT_LT(applier->state().applied(), last);
    EXPECT_FALSE(applier->turn(last));
    EXPECT_EQ(applier->state().applied(), last);
}

TEST_F(ApplierTest, HashesOnlySmallStates) {
    start();
    EXPECT_EQ(applier->state_digest(), applier->state().digest());
    Index last{};
    for (int i = 0; i < 7000; ++i) last = propose(log.open_producer(std::to_string(i)));
    while (applier->state().applied() < last) applier->turn(last);
    EXPECT_EQ(applier->state_digest(), std::nullopt);
}

TEST_F(ApplierTest, SplitsRetryOfStoreAcrossTurns) {
    start();
    const Index at = begin_store_retry();
    const Index later = propose(log.open_producer("jobs"));
    while (applier->turn(later)) ASSERT_TRUE(applier->check_invariants());
    settle();
    EXPECT_EQ(applier->stored_index(), at);
    EXPECT_EQ(applier->state().applied(), later);
}

TEST_F(ApplierTest, InstallDuringRetryOfStoreWritesInstalledState) {
    start();
    begin_store_retry();
    const LogPoint installed = point_after(log.records(1, 4).header);
    applier->replace(state::State(options.state_limits, installed, kFirstFeatureLevel));
    while (applier->turn(installed.index)) ASSERT_TRUE(applier->check_invariants());
    settle();
    EXPECT_EQ(applier->stored_index(), installed.index);
}

TEST_F(ApplierTest, ShutdownFinishesRetryOfStoreWithoutAnotherTurn) {
    start();
    for (int i = 0; i < 10; ++i) propose(log.open_producer(std::to_string(i)));  // more steps to encode
    const Index at = begin_store_retry();
    applier->request_flush();
    settle();
    EXPECT_EQ(applier->stored_index(), at);
    EXPECT_TRUE(applier->is_flushed());
}

TEST_F(ApplierTest, LogsOutOfOrderBatchAndContinues) {
    start();
    propose(log.open_producer("jobs"));
    applier->turn(propose(log.batch(1, 1, 1)));
    EXPECT_FALSE(has_logged("producer_order"));
    propose(log.batch(1, 1, 3));
    applier->turn(propose(log.batch(1, 1, 2)));
    EXPECT_TRUE(has_logged("error producer_order index=3 producer=1 epoch=1 sequence=3")) << logged;
    EXPECT_EQ(applier->state().producers().find(1)->last_sequence, 2u);
}

// The leader chose the producer to evict before it had applied the close.
TEST_F(ApplierTest, ToleratesEvictionOfClosedProducer) {
    options.simulated = true;
    options.state_limits.producers_max = 2;
    start();
    propose(log.open_producer("old"));
    propose(log.close_producer(1, 1));
    const Index last = propose(log.open_producer("new", {1}));
    EXPECT_TRUE(rig.world->machine().run([&] { applier->turn(last); })) << rig.failure_message();
    EXPECT_NE(applier->state().producers().find("new"), nullptr);
}

TEST_F(ApplierTest, DiscardsEntriesReadBeforeSnapshotInstall) {
    start();
    write(log.open_producer("a"));
    state::State installed(options.state_limits, write(log.open_producer("b")), kFirstFeatureLevel);
    write(log.open_producer("c"));
    applier->turn(end.index);
    applier->replace(std::move(installed));
    ASSERT_TRUE(rig.world->machine().run([&] { run(); })) << rig.failure_message();
    EXPECT_EQ(applier->state().point(), end);
    EXPECT_EQ(applier->state().producers().count(), 1u);
}

// The saved state file would overwrite the file that the installer has put in place.
TEST_F(ApplierTest, SkipsSaveAtIndexBeingInstalled) {
    start();
    applier->skip_save_at(write_archive().index);
    run();
    EXPECT_EQ(take_saved_index(), Index{});
    write_archive();
    run();
    EXPECT_EQ(take_saved_index(), end.index);
}

TEST_F(ApplierTest, SkipsRetriedSaveAtIndexBeingInstalled) {
    start();
    fail_once(false);
    const Index at = propose_archive();
    applier->turn(at);
    applier->skip_save_at(at);
    run();
    EXPECT_EQ(take_saved_index(), Index{});
}

// Otherwise the newer archive would have no snapshot until the next archive ends.
TEST_P(ApplierWriteFailureTest, RetryDoesNotDisplaceNewerArchive) {
    start();
    fail_once(GetParam());
    applier->turn(propose_archive());
    const Index newer = propose_archive();
    applier->turn(newer);
    run();
    EXPECT_EQ(take_saved_index(), newer);
}

// Otherwise a full disk would delay every shutdown until the shutdown timeout.
TEST_P(ApplierWriteFailureTest, ShutdownDoesNotWaitForRetry) {
    start();
    fail_once(GetParam());
    applier->turn(propose_archive());
    applier->request_flush();
    EXPECT_FALSE(applier->is_flushed());
    settle();
    apply_upto({});
    EXPECT_TRUE(applier->is_flushed());
}

// Otherwise there would be no snapshots or backups, and the log would grow without bound.
TEST_F(ApplierTest, StateFilesAreWrittenWhileTheStoreKeepsFailing) {
    start();
    store.fail_at(1, true);
    for (int i = 0; i < 3; ++i) {
        const Index at = propose_archive();
        applier->turn(at);
        settle();
        EXPECT_EQ(take_saved_index(), at);
    }
    EXPECT_TRUE(has_logged("state_store_failed"));
}

TEST_F(ApplierTest, KeepsStateInMemoryWithoutStore) {
    options.store_factory = nullptr;
    start();
    write(log.open_producer("jobs"));
    write_archive();
    run();
    EXPECT_EQ(applier->state().point(), end);
    EXPECT_EQ(applier->deadline(), kNever);
    applier->request_flush();
    EXPECT_TRUE(applier->is_flushed());
}

TEST_F(ApplierTest, RejectsStoreOfDifferentClusterOrLog) {
    start();
    write(log.open_producer("jobs"));
    stop_cleanly();
    EXPECT_EQ(load().state.point(), end);

    ++dir.identity.cluster_id.low;
    EXPECT_EQ(load().state.applied(), Index{});
    EXPECT_TRUE(has_logged("the state store belongs to cluster")) << logged;

    LogComponents other;
    other.store.copy_from(store);
    other.write(other.log.open_producer("mail"));
    const Result<LoadedState> result = other.try_load();
    ASSERT_FALSE(result);
    EXPECT_NE(result.error().message.find("the log has a different entry at that index"), std::string::npos);
}

// No snapshot covers these archives. Replaying many of them slows down startup, and on an active log the next
// completed archive produces a snapshot anyway.
TEST_F(ApplierTest, StartupReplaysManyArchivesOnlyIfLogIsIdle) {
    start();
    for (int i = 0; i < 3; ++i) write_archive();
    write(log.add(EntryKind::noop, {}));
    stop_cleanly();
    EXPECT_EQ(load().state.applied(), Index{});
    start();
    write(log.records(1, 4));
    stop_cleanly();
    EXPECT_EQ(load().state.point(), end);
}

TEST_F(ApplierTest, ManyEntriesAfterStoredStateCountAsActiveLog) {
    start();
    for (int i = 0; i < 3; ++i) write_archive();
    const LogPoint stored = write(log.add(EntryKind::noop, {}));
    stop_cleanly();
    for (int i = 0; i < 100; ++i) write(log.records(1, 4));
    EXPECT_EQ(load().state.point(), stored);
}

TEST_F(ApplierTest, StartupReplaysFewArchivesUnlessSnapshotStateIsLost) {
    start();
    write_archive();
    write(log.records(1, 4));
    stop_cleanly();
    EXPECT_EQ(load().state.applied(), Index{});
    dir.current.snapshot.emplace().state.name = "state-0";
    EXPECT_EQ(load().state.point(), end);
}

// Otherwise a member that is killed repeatedly would rarely start a snapshot.
TEST_F(ApplierTest, StartupSavesStateAtArchiveBoundary) {
    start();
    for (int i = 0; i < 3; ++i) write_archive();
    stop_cleanly();
    start();
    EXPECT_EQ(applier->state().point(), end);
    run();
    EXPECT_EQ(take_saved_index(), end.index);
}

// The entry that raised the feature level precedes the stored state, so no other check would stop an older
// version.
TEST_F(ApplierTest, StartupExitsOnStoreWithNewerFeatureLevel) {
    const state::State newer(options.state_limits, write(log.records(1, 4)), feature_level_max() + 1);
    ASSERT_TRUE(store_factory.open().value()->write(newer.encode()));
    ASSERT_FALSE(rig.world->machine().run([&] { load(); }));
    EXPECT_EQ(rig.world->exit_status()->code, ExitCode::too_new) << rig.failure_message();
}

TEST_F(ApplierTest, StartupExitsIfSnapshotStateIsForDifferentEntry) {
    const state::State earlier(options.state_limits, write(log.records(1, 4)), kFirstFeatureLevel);
    snapshot::MemoryStore content;
    ASSERT_TRUE(content.write(earlier.encode()));
    dir.current.snapshot.emplace().state = snapshot::write_state_file(files(), "d/snapshot", end, content).value();
    dir.base = end;
    EXPECT_EQ(load().state.point(), end);
    dir.base = write(log.records(1, 4));
    ASSERT_FALSE(rig.world->machine().run([&] { load(); }));
    EXPECT_EQ(rig.world->exit_status()->code, ExitCode::damaged);
    EXPECT_NE(rig.failure_message().find("the state file corresponds to a different log entry"), std::string::npos)
        << rig.failure_message();
}

}  // namespace
}  // namespace raftd::daemon
