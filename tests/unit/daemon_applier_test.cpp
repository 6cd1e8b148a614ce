// Applying the log while the store or the disk fails, or a snapshot arrives; and what a start makes of the
// store that it finds. A mistake here gives a member another state than the others have, or leaves it without
// snapshots.
#include <cerrno>

#include "base/features.h"
#include "tests/support/log_parts.h"
#include "tests/support/memory_store.h"

namespace raftd::daemon {
namespace {

struct Applying : testing::Test, LogParts {
    /// The next write to the store, or of a state file, fails.
    void fail_once(bool of_store) {
        if (of_store) return store.fail_at(1, false);
        rig.storage.fault = [failed = false](uint64_t, const sim::DiskCall& call) mutable {
            const bool hit = call.op == sim::DiskOp::write && call.path.starts_with("d/snapshot");
            return sim::Verdict{hit && !std::exchange(failed, true) ? ENOSPC : 0};
        };
    }
    /// Where the newest state file stands; 0: none was written.
    Index saved() {
        const std::optional<StateSaved> newest = applier->take_saved();
        return newest && newest->file ? newest->point.at.index : Index{};
    }
    /// Puts the entry into memory alone.
    Index hold(const LoggedEntry& entry) {
        return Index{replica.propose({}, entry.header, entry.body, LogTime{log.now_ms}).index};
    }
    Index hold_archive() {
        hold(log.records(1, 4));
        return hold(log.cut());
    }
    void restart_after_a_stop() {
        run();
        applier->flush_soon();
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
    for (int i = 0; i < 10'000; ++i) last = hold(log.records(1, 4));
    EXPECT_TRUE(applier->turn(last));
    EXPECT_LT(applier->state().applied(), last);
    EXPECT_FALSE(applier->turn(last));
    EXPECT_EQ(applier->state().applied(), last);
}

TEST_F(Applying, ABatchOutOfOrderIsReportedAndTheLogGoesOn) {
    start();
    hold(log.open("jobs"));
    applier->turn(hold(log.batch(1, 1, 1)));
    EXPECT_FALSE(has_logged("producer_order"));
    hold(log.batch(1, 1, 3));
    applier->turn(hold(log.batch(1, 1, 2)));
    EXPECT_TRUE(has_logged("error producer_order index=3 producer=1 epoch=1 sequence=3")) << logged;
    EXPECT_EQ(applier->state().find(1)->last, 2u);
}

// The leader chose it by a state that hadn't applied the close yet.
TEST_F(Applying, AProducerMayBeClosedBeforeItIsForgotten) {
    options.simulated = true;
    options.state_limits.producers_max = 2;
    start();
    hold(log.open("old"));
    hold(log.close(1, 1));
    const Index last = hold(log.open("new", {1}));
    EXPECT_TRUE(rig.world->machine().run([&] { applier->turn(last); })) << rig.why();
    EXPECT_NE(applier->state().find("new"), nullptr);
}

TEST_F(Applying, WhatWasReadBeforeASnapshotCameIsNotAppliedToIt) {
    start();
    write(log.open("a"));
    State installed(options.state_limits, write(log.open("b")), 1);
    write(log.open("c"));
    applier->turn(end.index);
    applier->replace(std::move(installed));
    ASSERT_TRUE(rig.world->machine().run([&] { run(); })) << rig.why();
    EXPECT_EQ(applier->state().point(), end);
    EXPECT_EQ(applier->state().producers(), 1u);
}

// Its file would take the place of the one that the installer has named.
TEST_F(Applying, NoStateIsSavedWhereASnapshotIsBeingInstalled) {
    start();
    applier->pass_over_end(write_archive().index);
    run();
    EXPECT_EQ(saved(), Index{});
    write_archive();
    run();
    EXPECT_EQ(saved(), end.index);
}

TEST_F(Applying, TheSameHoldsForASecondTry) {
    start();
    fail_once(false);
    const Index at = hold_archive();
    applier->turn(at);
    applier->pass_over_end(at);
    run();
    EXPECT_EQ(saved(), Index{});
}

// Else the newer archive would have no snapshot until yet another one ends.
TEST_P(ApplyingFails, ASecondTryDoesNotDisplaceANewerArchive) {
    start();
    fail_once(GetParam());
    applier->turn(hold_archive());
    const Index newer = hold_archive();
    applier->turn(newer);
    run();
    EXPECT_EQ(saved(), newer);
}

// A full disk would hold up every stop for as long as a stop may take.
TEST_P(ApplyingFails, AStopDoesNotWaitForASecondTry) {
    start();
    fail_once(GetParam());
    applier->turn(hold_archive());
    applier->flush_soon();
    EXPECT_FALSE(applier->flushed());
    settle();
    apply_upto({});
    EXPECT_TRUE(applier->flushed());
}

// Otherwise there would be no snapshots or backups, and the log would grow without bound.
TEST_F(Applying, StateFilesAreWrittenWhileTheStoreKeepsFailing) {
    start();
    store.fail_at(1, true);
    for (int i = 0; i < 3; ++i) {
        const Index at = hold_archive();
        applier->turn(at);
        settle();
        EXPECT_EQ(saved(), at);
    }
    EXPECT_TRUE(has_logged("state_store_failed"));
}

TEST_F(Applying, WithoutAStoreTheStateStaysInMemory) {
    options.store = nullptr;
    start();
    write(log.open("jobs"));
    write_archive();
    run();
    EXPECT_EQ(applier->state().point(), end);
    EXPECT_EQ(applier->deadline(), kNever);
    applier->flush_soon();
    EXPECT_TRUE(applier->flushed());
}

TEST_F(Applying, AStoreOfAnotherClusterOrAnotherLogIsNotTaken) {
    start();
    write(log.open("jobs"));
    restart_after_a_stop();
    EXPECT_EQ(load().state.point(), end);

    ++dir.identity.cluster_id.low;
    EXPECT_EQ(load().state.applied(), Index{});
    EXPECT_TRUE(has_logged("it is of cluster")) << logged;

    LogParts other;
    other.store.copy_from(store);
    other.write(other.log.open("mail"));
    const Result<LoadedState> refused = other.try_load();
    ASSERT_FALSE(refused);
    EXPECT_NE(refused.error().what.find("the log has another entry there"), std::string::npos);
}

// No snapshot has these archives. To apply many of them again makes a start slow, and the next one that ends
// brings a snapshot too, if one ever ends.
TEST_F(Applying, AStartAppliesManyArchivesAgainOnlyIfNobodyWrites) {
    start();
    for (int i = 0; i < 3; ++i) write_archive();
    write(log.add(EntryKind::noop, {}));
    restart_after_a_stop();
    EXPECT_EQ(load().state.applied(), Index{});
    start();
    write(log.records(1, 4));
    restart_after_a_stop();
    EXPECT_EQ(load().state.point(), end);
}

TEST_F(Applying, ManyEntriesBehindTheStoredStateMeanThatSomebodyWrites) {
    start();
    for (int i = 0; i < 3; ++i) write_archive();
    const LogPoint stored = write(log.add(EntryKind::noop, {}));
    restart_after_a_stop();
    for (int i = 0; i < 100; ++i) write(log.records(1, 4));
    EXPECT_EQ(load().state.point(), stored);
}

TEST_F(Applying, AStartAppliesFewArchivesAgainUnlessTheSnapshotsStateIsLost) {
    start();
    write_archive();
    write(log.records(1, 4));
    restart_after_a_stop();
    EXPECT_EQ(load().state.applied(), Index{});
    dir.current.snapshot.emplace().state.name = "state-0";
    EXPECT_EQ(load().state.point(), end);
}

// Or a member that is killed again and again would hardly ever begin a snapshot.
TEST_F(Applying, AStateThatStandsAtAnArchivesEndIsSavedAtTheStart) {
    start();
    for (int i = 0; i < 3; ++i) write_archive();
    restart_after_a_stop();
    start();
    EXPECT_EQ(applier->state().point(), end);
    run();
    EXPECT_EQ(saved(), end.index);
}

// The entry that raised the level lies before the stored state, so nothing else would stop an older program.
TEST_F(Applying, AStoreOfANewerLevelEndsTheStart) {
    const State newer(options.state_limits, write(log.records(1, 4)), feature_level_max() + 1);
    ASSERT_TRUE(maker.open().value()->write(newer.content()));
    ASSERT_FALSE(rig.world->machine().run([&] { load(); }));
    EXPECT_EQ(rig.world->ended()->code, ExitCode::too_new) << rig.why();
}

TEST_F(Applying, ASnapshotWhoseStateIsOfAnotherEntryEndsTheStart) {
    const State earlier(options.state_limits, write(log.records(1, 4)), 1);
    snapshot::MemoryStore content;
    ASSERT_TRUE(content.write(earlier.content()));
    dir.current.snapshot.emplace().state =
        snapshot::write_state_file(files(), "d/snapshot", end, content).value();
    dir.base = end;
    EXPECT_EQ(load().state.point(), end);
    dir.base = write(log.records(1, 4));
    ASSERT_FALSE(rig.world->machine().run([&] { load(); }));
    EXPECT_EQ(rig.world->ended()->code, ExitCode::damaged);
    EXPECT_NE(rig.why().find("it stands at another entry"), std::string::npos) << rig.why();
}

}  // namespace
}  // namespace raftd::daemon
