// Applying the log while the store or the disk fails, or a snapshot arrives; and what a start makes of the
// store that it finds. A mistake here gives a member another state than the others have, or leaves it without
// snapshots.
#include <cerrno>

#include "base/features.h"
#include "tests/support/memory_store.h"
#include "tests/unit/daemon/log_components.h"

namespace raftd::daemon {
namespace {

struct Applying : testing::Test, LogComponents {
    /// The next write to the store, or of a state file, fails.
    void fail_once(bool in_store) {
        if (in_store) return store.fail_at(1, false);
        rig.storage.fault_hook = [failed = false](uint64_t, const sim::DiskCall& call) mutable {
            const bool matches = call.op == sim::DiskOp::write && call.path.starts_with("d/snapshot");
            return sim::DiskFault{matches && !std::exchange(failed, true) ? ENOSPC : 0};
        };
    }
    /// Where the newest state file stands; 0: none was written.
    Index take_saved_index() {
        const std::optional<SavedState> newest = applier->take_saved_state();
        return newest && newest->file ? newest->point.at.index : Index{};
    }
    /// Puts the entry into memory alone.
    Index propose(const LoggedEntry& entry) {
        return Index{replica.propose({}, entry.header, entry.body, LogTime{log.now_ms}).index};
    }
    Index propose_archive() {
        propose(log.records(1, 4));
        return propose(log.take_snapshot());
    }
    void stop_cleanly() {
        run();
        applier->request_flush();
        run();
        applier.reset();
        logged.clear();
    }
};
struct ApplyingFails : Applying, testing::WithParamInterface<bool> {};
INSTANTIATE_TEST_SUITE_P(StoreOrFile, ApplyingFails, testing::Bool());

// Heartbeats wait for the end of a turn.
TEST_F(Applying, ALongBacklogTakesSeveralTurnsThatFollowAtOnce) {
    start();
    Index last{};
    for (int i = 0; i < 10'000; ++i) last = propose(log.records(1, 4));
    EXPECT_TRUE(applier->turn(last));
    EXPECT_LT(applier->state().applied(), last);
    EXPECT_FALSE(applier->turn(last));
    EXPECT_EQ(applier->state().applied(), last);
}

TEST_F(Applying, ABatchOutOfOrderIsReportedAndTheLogGoesOn) {
    start();
    propose(log.open_producer("jobs"));
    applier->turn(propose(log.batch(1, 1, 1)));
    EXPECT_FALSE(has_logged("producer_order"));
    propose(log.batch(1, 1, 3));
    applier->turn(propose(log.batch(1, 1, 2)));
    EXPECT_TRUE(has_logged("error producer_order index=3 producer=1 epoch=1 sequence=3")) << logged;
    EXPECT_EQ(applier->state().find(1)->last_sequence, 2u);
}

// The leader chose it by a state that hadn't applied the close yet.
TEST_F(Applying, AProducerMayBeClosedBeforeItIsForgotten) {
    options.simulated = true;
    options.state_limits.producers_max = 2;
    start();
    propose(log.open_producer("old"));
    propose(log.close_producer(1, 1));
    const Index last = propose(log.open_producer("new", {1}));
    EXPECT_TRUE(rig.world->machine().run([&] { applier->turn(last); })) << rig.failure_message();
    EXPECT_NE(applier->state().find("new"), nullptr);
}

TEST_F(Applying, WhatWasReadBeforeASnapshotCameIsNotAppliedToIt) {
    start();
    write(log.open_producer("a"));
    State installed(options.state_limits, write(log.open_producer("b")), 1);
    write(log.open_producer("c"));
    applier->turn(end.index);
    applier->replace(std::move(installed));
    ASSERT_TRUE(rig.world->machine().run([&] { run(); })) << rig.failure_message();
    EXPECT_EQ(applier->state().point(), end);
    EXPECT_EQ(applier->state().producer_count(), 1u);
}

// Its file would take the place of the one that the installer has named.
TEST_F(Applying, NoStateIsSavedWhereASnapshotIsBeingInstalled) {
    start();
    applier->skip_save_at(write_archive().index);
    run();
    EXPECT_EQ(take_saved_index(), Index{});
    write_archive();
    run();
    EXPECT_EQ(take_saved_index(), end.index);
}

TEST_F(Applying, TheSameHoldsForASecondTry) {
    start();
    fail_once(false);
    const Index at = propose_archive();
    applier->turn(at);
    applier->skip_save_at(at);
    run();
    EXPECT_EQ(take_saved_index(), Index{});
}

// Else the newer archive would have no snapshot until yet another one ends.
TEST_P(ApplyingFails, ASecondTryDoesNotDisplaceANewerArchive) {
    start();
    fail_once(GetParam());
    applier->turn(propose_archive());
    const Index newer = propose_archive();
    applier->turn(newer);
    run();
    EXPECT_EQ(take_saved_index(), newer);
}

// A full disk would hold up every stop for as long as a stop may take.
TEST_P(ApplyingFails, AStopDoesNotWaitForASecondTry) {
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
TEST_F(Applying, StateFilesAreWrittenWhileTheStoreKeepsFailing) {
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

TEST_F(Applying, WithoutAStoreTheStateStaysInMemory) {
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

TEST_F(Applying, AStoreOfAnotherClusterOrAnotherLogIsNotTaken) {
    start();
    write(log.open_producer("jobs"));
    stop_cleanly();
    EXPECT_EQ(load().state.point(), end);

    ++dir.identity.cluster_id.low;
    EXPECT_EQ(load().state.applied(), Index{});
    EXPECT_TRUE(has_logged("it is of cluster")) << logged;

    LogComponents other;
    other.store.copy_from(store);
    other.write(other.log.open_producer("mail"));
    const Result<LoadedState> result = other.try_load();
    ASSERT_FALSE(result);
    EXPECT_NE(result.error().message.find("the log has another entry there"), std::string::npos);
}

// No snapshot has these archives. To apply many of them again makes a start slow, and the next one that ends
// brings a snapshot too, if one ever ends.
TEST_F(Applying, AStartAppliesManyArchivesAgainOnlyIfNobodyWrites) {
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

TEST_F(Applying, ManyEntriesBehindTheStoredStateMeanThatSomebodyWrites) {
    start();
    for (int i = 0; i < 3; ++i) write_archive();
    const LogPoint stored = write(log.add(EntryKind::noop, {}));
    stop_cleanly();
    for (int i = 0; i < 100; ++i) write(log.records(1, 4));
    EXPECT_EQ(load().state.point(), stored);
}

TEST_F(Applying, AStartAppliesFewArchivesAgainUnlessTheSnapshotsStateIsLost) {
    start();
    write_archive();
    write(log.records(1, 4));
    stop_cleanly();
    EXPECT_EQ(load().state.applied(), Index{});
    dir.current.snapshot.emplace().state.name = "state-0";
    EXPECT_EQ(load().state.point(), end);
}

// Or a member that is killed again and again would hardly ever begin a snapshot.
TEST_F(Applying, AStateThatStandsAtAnArchivesEndIsSavedAtTheStart) {
    start();
    for (int i = 0; i < 3; ++i) write_archive();
    stop_cleanly();
    start();
    EXPECT_EQ(applier->state().point(), end);
    run();
    EXPECT_EQ(take_saved_index(), end.index);
}

// The entry that raised the level lies before the stored state, so nothing else would stop an older program.
TEST_F(Applying, AStoreOfANewerLevelEndsTheStart) {
    const State newer(options.state_limits, write(log.records(1, 4)), feature_level_max() + 1);
    ASSERT_TRUE(store_factory.open().value()->write(newer.encode()));
    ASSERT_FALSE(rig.world->machine().run([&] { load(); }));
    EXPECT_EQ(rig.world->exit_status()->code, ExitCode::too_new) << rig.failure_message();
}

TEST_F(Applying, ASnapshotWhoseStateIsOfAnotherEntryEndsTheStart) {
    const State earlier(options.state_limits, write(log.records(1, 4)), 1);
    snapshot::MemoryStore content;
    ASSERT_TRUE(content.write(earlier.encode()));
    dir.current.snapshot.emplace().state =
        snapshot::write_state_file(files(), "d/snapshot", end, content).value();
    dir.base = end;
    EXPECT_EQ(load().state.point(), end);
    dir.base = write(log.records(1, 4));
    ASSERT_FALSE(rig.world->machine().run([&] { load(); }));
    EXPECT_EQ(rig.world->exit_status()->code, ExitCode::damaged);
    EXPECT_NE(rig.failure_message().find("it stands at another entry"), std::string::npos)
        << rig.failure_message();
}

}  // namespace
}  // namespace raftd::daemon
