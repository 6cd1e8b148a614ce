// Tests the replicated state across restarts with a state store that is intact, missing, stale, corrupt, full
// or copied from another member.
#include <gtest/gtest.h>

#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

ClusterOptions with_archives_of(uint64_t entries) {
    ClusterOptions options;
    options.state.archive = {.bytes = 1u << 30, .entries = entries};
    return options;
}

/// By default no archive ends, so the state can come only from the log or from the store that a clean stop
/// writes.
struct StateTest : SimFixture, testing::Test {
    explicit StateTest(uint64_t archive_entries = UINT64_MAX) : SimFixture(21, with_archives_of(archive_entries)) {}

    void SetUp() override { start_loaded(seconds(4)); }

    /// Starts the member and returns its applied index immediately after the start.
    Index start_and_get_applied(uint32_t member) {
        cluster.start(member);
        return state(member).applied();
    }
    void stop(uint32_t member) {
        cluster.stop(member);
        run_until([&] { return !cluster.is_up(member); });
    }
};

constexpr uint64_t kArchiveEntries = 100;
struct StoreTest : StateTest {
    StoreTest() : StateTest(kArchiveEntries) {}
};

// Regression test: the shutdown kept requesting flushes, so every stop took 5 seconds.
TEST_F(StateTest, ShutdownCompletesOnceStateIsFlushed) {
    uint32_t member = follower();
    Instant stop_time = kernel.now();
    stop(member);
    EXPECT_LT(kernel.now() - stop_time, seconds(1));
}

TEST_F(StateTest, ShutdownPersistsCompleteState) {
    uint32_t member = follower();
    cluster.stop(member);
    Index applied{};
    // The member can apply an entry and exit within one step of run_until().
    for (const Instant end = kernel.now() + seconds(1); cluster.is_up(member); run_for(microseconds(10))) {
        ASSERT_LT(kernel.now(), end);
        applied = state(member).applied();
    }
    EXPECT_GT(applied, Index{100});
    run_for(milliseconds(1));
    EXPECT_EQ(start_and_get_applied(member), applied);
    expect_states_equal();
}

// The store is at the latest archive boundary, or at the previous boundary while a write is in progress.
TEST_F(StoreTest, ReplayAfterCrashIsBounded) {
    for (int round = 0; round < 6; ++round) {
        uint32_t member = follower();
        Index before = state(member).applied();
        if (round % 2 == 0)
            cluster.kill(member);
        else
            cluster.cut_power(member, CrashPolicy::sample(kernel.random));
        run_for(milliseconds(300));
        const Index applied = start_and_get_applied(member);
        EXPECT_LE(applied, before);
        EXPECT_GT(applied + 2 * kArchiveEntries, before);
        run_for(seconds(4));
    }
    expect_states_equal();
}

TEST_F(StateTest, UnusableStoreIsRebuiltFromLog) {
    auto restart = [&](uint32_t member) {
        stop(member);
        cluster.start(member);
        run_for(seconds(4));
    };
    for (uint32_t member : {1, 2, 3}) restart(member);
    auto applied_after = [&](auto change) {
        uint32_t member = follower();
        restart(member);
        stop(member);
        change(cluster.store(member), cluster.store(member % 3 + 1));
        Index applied = start_and_get_applied(member);
        run_for(seconds(4));
        EXPECT_GT(state(member).applied(), applied);
        return applied;
    };
    EXPECT_EQ(applied_after([](auto& store, auto&) { store.delete_all(); }), Index{0});
    EXPECT_EQ(applied_after([](auto& store, auto&) { store.corrupt(); }), Index{0});
    EXPECT_EQ(applied_after([](auto& store, auto& other) { store.copy_from(other); }), Index{0});
    EXPECT_GT(applied_after([](auto& store, auto&) { store.roll_back(1); }), Index{0});
    EXPECT_EQ(applied_after([](auto& store, auto&) { store.roll_back(1000); }), Index{0});
    expect_states_equal();
}

// H19: LevelDB rejects all writes after one failed write. The member must keep running and reopen the store.
TEST_F(StoreTest, WriteErrorRaisesAlarmAndStoreIsReopened) {
    for (uint64_t fails_at : {1, 2, 3}) {
        uint32_t member = cluster.checker().leader();
        SimStoreDisk& store = cluster.store(member);
        store.fail_at(fails_at, true);
        run_until([&] { return store.has_failed(); });
        run_for(seconds(3));
        EXPECT_NE(cluster.node(member)->dump().find("alarm=state_store"), std::string::npos);
        uint64_t acked = writer->acked();
        run_for(seconds(5));
        EXPECT_GT(writer->acked(), acked + 100);
        store.fail_at(0, false);
        run_until([&] { return cluster.node(member)->dump().find("alarm=state_store") == std::string::npos; });
        run_for(seconds(3));
        Index before = state(member).applied();
        cluster.kill(member);
        EXPECT_GT(start_and_get_applied(member) + 1000, before);
        EXPECT_GT(state(member).applied(), Index{0});
        run_for(seconds(3));
    }
    expect_states_equal();
}

TEST_F(StateTest, StoreOpenFailureDoesNotPreventStartup) {
    uint32_t member = follower();
    cluster.kill(member);
    cluster.store(member).fail_at(1, true);
    EXPECT_EQ(start_and_get_applied(member), Index{0});
    run_for(seconds(5));
    EXPECT_GT(state(member).applied(), Index{100});
    cluster.store(member).fail_at(0, false);
    run_for(seconds(40));
    cluster.kill(member);
    EXPECT_GT(start_and_get_applied(member), Index{100});
    expect_states_equal();
}

// The member must remain responsive while it replays a long log.
TEST_F(StateTest, ALongLogIsAppliedInManyTurns) {
    uint32_t member = follower();
    run_for(seconds(20));
    cluster.kill(member);
    cluster.store(member).delete_all();
    cluster.start(member);
    uint64_t steps = 0;
    Index last_applied{};
    run_until([&] {
        steps += state(member).applied() != last_applied;
        last_applied = state(member).applied();
        return last_applied >= Index{cluster.checker().committed()} - 50;
    });
    EXPECT_GT(raw(last_applied), 3000u);
    EXPECT_GT(steps, 1u);
    expect_states_equal();
}

}  // namespace
}  // namespace raftd::sim
