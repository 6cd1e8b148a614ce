// Tests the gapless points, the plans and the purges. A wrong plan makes every member delete live records.
#include <cstring>

#include "state/state_format.h"
#include "tests/unit/state/random_entry.h"
#include "tests/unit/state/rule_state.h"

namespace raftd::snapshot {
namespace {

/// Starts with three archives that have ten records of the topic `t`, which is kept forever.
struct CleaningState : RuleState {
    using Rejection = state::RetentionResult::Rejection;

    void SetUp() override {
        set("t");
        for (int i = 0; i < 3; ++i) append("t");
    }
    const state::CleaningPlan& plan() const { return *state.cleaning().plan(); }
    const state::ErasureRecord& erasure() const { return state.cleaning().erasure(); }
    /// Returns the row of `t`, or all zeros if there is none.
    state::PlanRow row() {
        const TopicId id = topic("t").record.id;
        return plan().find(id) != nullptr ? *plan().find(id) : state::PlanRow{};
    }
    /// Raises the gapless points as far as possible, and returns the LSN.
    uint64_t advance() {
        apply(log.advance(state.archives().open_first()));
        return raw(state.gapless_lsn());
    }
    bool is_pending(uint64_t confirmed) const {
        pb::Clean step;
        step.set_clock_ms(log.now_ms);
        step.set_confirmed(confirmed);
        return state::has_pending_records(plan(), state::make_next_plan(state, step, LogTime{log.now_ms}));
    }
};

TEST_F(RuleState, WithoutAPlanOnlyTrimsMoveTheGaplessPoints) {
    append("t"), append("t");
    apply(log.advance(state.archives().open_first()));
    EXPECT_EQ(state.gapless_lsn(), Lsn{1});
    trim(15);
    EXPECT_TRUE(apply(log.clean(0, true)).ends_archive);
    EXPECT_FALSE(state.has_plan());
    EXPECT_EQ(state.cleaning().erasure().purged_upto.lsn, Lsn{11});
    const Index first = state.gapless_index();
    set("t");
    trim(21);
    EXPECT_EQ(state.cleaning().plan()->upto.first, first);
    EXPECT_EQ(state.first_needed_index(), first);
}

TEST_F(CleaningState, AdvancingAndCleaningChangeNoFloor) {
    apply(log.records(5)), append("gone"), append("t");
    trim_topic("t", "before: 4 lsn: 4");
    trim_topic("gone", "before: 11");
    EXPECT_EQ(advance(), 56u);
    append("later");
    apply(log.clean());
    EXPECT_EQ(state.trim_point(), Lsn{1});
    const std::vector<state::PlanRow> expected{{kNoTopic, Position{}, Lsn{1}, Lsn{36}},
                                               {topic("t").record.id, Position{4}, Lsn{4}, Lsn{56}}};
    EXPECT_EQ(plan().rows, expected);
    EXPECT_FALSE(is_pending(1));
    trim(36);
    EXPECT_TRUE(is_pending(1));
}

TEST_F(CleaningState, HoldLimitsTheAdvanceUntilItMovesOrIsExceeded) {
    apply(log.set_cursor("reader", 15, true));
    EXPECT_EQ(state.retention().plan_advance(state.archives().open_first(), state.archives()).hold, "reader");
    EXPECT_EQ(advance(), 11u);
    EXPECT_EQ(apply(log.set_cursor("late", 10, true)).retention->rejection, Rejection::trimmed);
    EXPECT_EQ(apply(log.set_cursor("plain", 10)).retention->rejection, Rejection::none);
    apply(log.advance_cursor("reader", 21));
    EXPECT_EQ(advance(), 21u);
    apply(log.set_cursor("reader", 21, true, 1));
    append("t");
    EXPECT_EQ(apply(log.advance(state.archives().open_first())).retention->exceeded_holds,
              std::vector<std::string>{"reader"});
    EXPECT_EQ(state.gapless_lsn(), Lsn{41});
}

TEST_F(CleaningState, NewestCheckpointAndUploadsLimitTheAdvance) {
    const uint64_t older = raw(state.applied()) + 1, newest = older + 1, upload = older + 2;
    apply(log.put_checkpoint(5, 1, 0, 1)), apply(log.put_checkpoint(15, 1, 0, 1)),
        apply(log.put_checkpoint(25, 2, 0, 1));
    append("t");
    EXPECT_EQ(state.retention().plan_advance(state.archives().open_first(), state.archives()).checkpoint, newest);
    EXPECT_EQ(advance(), 11u);
    EXPECT_FALSE(state.retention().checkpoints().all().contains(older));
    apply(fmt::format("delete_checkpoint {{ id: {} }}", newest));
    EXPECT_EQ(advance(), 21u);
    EXPECT_EQ(apply(log.put_checkpoint(19, 1, 0, 1)).retention->rejection, Rejection::trimmed);
    apply(fmt::format("delete_checkpoint {{ id: {} }}", upload));
    EXPECT_EQ(advance(), 41u);
}

TEST_F(CleaningState, TombstonesWaitForAllMembersAndThenForTheirTime) {
    apply("change_rule { pattern: 't' tombstone_ms: 100 }");
    advance();
    apply(log.clean(7));
    EXPECT_EQ(std::tuple(row().compact_before, row().candidate, plan().confirmed), std::tuple(Lsn{31}, Lsn{31}, 0u));
    for (int i = 0; i < 2; ++i) {
        log.now_ms += 1000;
        EXPECT_FALSE(is_pending(0));
        apply(log.clean(0));
    }
    EXPECT_EQ(row().sweep_before, Lsn{});
    EXPECT_TRUE(is_pending(1));
    apply(log.clean(1));
    log.now_ms += 100;
    EXPECT_FALSE(is_pending(4));
    log.now_ms += 1;
    EXPECT_TRUE(is_pending(4));
    apply(log.clean(4));
    EXPECT_EQ(std::tuple(row().sweep_before, row().candidate, plan().swept_round), std::tuple(Lsn{31}, Lsn{}, 1u));
    log.now_ms += 1'000'000;
    EXPECT_FALSE(is_pending(5));
}

TEST_F(CleaningState, LastRecordStaysOnlyAtOneFeatureLevel) {
    const auto sweep = [&] {
        advance();
        for (int i = 0; i < 3; ++i) {
            apply(log.clean(plan().round));
            log.now_ms += 1000;
        }
        EXPECT_FALSE(is_pending(plan().round));
        return raw(row().sweep_before);
    };
    apply(log.raise_feature(state::kLastRecordLevel));
    apply("change_rule { pattern: 't' tombstone_ms: 100 }");
    EXPECT_EQ(sweep(), 30u);
    append("t");
    EXPECT_EQ(sweep(), 40u);
    apply(log.raise_feature(state::kLastRecordLevel + 1));
    EXPECT_EQ(sweep(), 41u);
}

TEST_F(CleaningState, CompactionRespectsTheLagAndThePause) {
    remove("t");
    change("t", "cleanup: COMPACT compaction_lag_ms: 50");
    advance();
    const auto compact = [&](uint64_t lag_ms, uint64_t before) {
        apply(fmt::format("keep {{ clean {{ lags {{ lag_ms: {} before: {} }} }} }}", lag_ms, before));
        return raw(row().compact_before);
    };
    EXPECT_EQ(compact(49, 20), 0u);
    EXPECT_EQ(compact(60, 20), 20u);
    EXPECT_EQ(compact(50, 10), 20u);
    apply("change_rule { op: PAUSE }");
    EXPECT_EQ(compact(50, 1000), 20u);
    apply("change_rule { op: RESUME }");
    EXPECT_EQ(compact(50, 1000), 31u);
    EXPECT_EQ(row().previous_compact_before, Lsn{20});
}

TEST_F(CleaningState, RecordsThatAPurgeMissesAreDueAgain) {
    trim_topic("t", "before: 15 lsn: 15");
    apply("erase {}");
    EXPECT_TRUE(erasure().is_erase_pending());
    EXPECT_EQ(erasure().requested_before, Lsn{15});
    apply(log.clean(0, true));
    EXPECT_FALSE(erasure().is_erase_pending());
    EXPECT_EQ(std::pair(erasure().purged_upto.lsn, erasure().death_ms), std::pair(Lsn{1}, LogTime{}));
    log.now_ms = 2000;
    advance();
    EXPECT_EQ(erasure().death_ms, LogTime{2000});
    apply(log.clean(0, true));
    EXPECT_EQ(std::pair(erasure().purged_upto.lsn, erasure().purged_round), std::pair(Lsn{31}, uint64_t{2}));
    apply("keep { end_purge { purged_at: 1 } }");
    EXPECT_TRUE(erasure().is_purge_open);
    apply(fmt::format("keep {{ end_purge {{ purged_at: {} }} }}", erasure().purged_at));
    EXPECT_FALSE(erasure().is_purge_open);
    EXPECT_EQ(erasure().death_ms, LogTime{});
    EXPECT_FALSE(is_pending(2));
}

TEST_F(CleaningState, LoadRejectsInvalidValues) {
    advance();
    apply(log.clean());
    const auto is_rejected = [&](const std::string& key, size_t offset) {
        MemoryStore store;
        EXPECT_TRUE(store.write(state.encode()));
        const uint64_t forged = 1000;
        std::memcpy(&store.keys.at(key).at(offset), &forged, sizeof forged);
        return !state::State::load(limits, store);
    };
    using state::CleaningRecord, state::PlanHeader, state::PlanRow;
    const std::string head(state::kCleaningKey), rows = state::state_key(state::kPlanRowKeys, 0);
    for (const size_t offset :
         {offsetof(CleaningRecord, origin), offsetof(CleaningRecord, dirty_end),
          offsetof(CleaningRecord, untopical_end), offsetof(CleaningRecord, erasure.purged_round)})
        EXPECT_TRUE(is_rejected(head, offset)) << offset;
    for (const size_t offset :
         {offsetof(PlanHeader, index), offsetof(PlanHeader, upto.first), offsetof(PlanHeader, upto.lsn),
          offsetof(PlanHeader, confirmed), offsetof(PlanHeader, swept_round)})
        EXPECT_TRUE(is_rejected(head, sizeof(CleaningRecord) + offset)) << offset;
    for (size_t offset = offsetof(PlanRow, lsn); offset < sizeof(PlanRow); offset += sizeof(uint64_t))
        EXPECT_TRUE(is_rejected(rows, offset)) << offset;
}

/// Returns how many records of `batch` are dead. `floor` is null if all are.
uint32_t count_dead(const state::TopicFloor* floor, const EntryHeader& batch) {
    return floor != nullptr ? floor->count_dead(batch) : batch.record_count;
}

/// A batch, and the number of its records that were dead after the last entry.
struct WatchedBatch {
    EntryHeader header;
    uint32_t dead = 0;
};

/// Checks the deaths that one entry has caused. Returns in `died_end` the LSN after the last record that has died.
void check_deaths(const state::State& state, bool may_delete, Lsn& died_end, std::vector<WatchedBatch>& batches) {
    const state::Floors floors = state.collect_floors();
    const state::SharedPlan& plan = state.cleaning().plan();
    for (auto& [batch, dead] : batches) {
        const uint32_t before = std::exchange(dead, count_dead(floors.find(batch.topic), batch));
        ASSERT_TRUE(may_delete ? dead >= before : dead == before) << "batch " << batch.index;
        if (dead > before) died_end = Lsn{batch.lsn_first + dead};
        if (!plan || Index{batch.index} >= plan->upto.first) continue;
        const state::PlanRow* row = plan->find(batch.topic);
        ASSERT_LE(row != nullptr ? row->floor().count_dead(batch) : batch.record_count, dead)
            << "batch " << batch.index;
    }
}

daemon::LoggedEntry random_history_entry(daemon::StateLog& log, const state::State& state, Random& random) {
    switch (random.below(12)) {
        case 0: return log.records(2);
        case 1: return daemon::random_retention_entry(log, state, random);
        default: return daemon::random_topic_entry(log, state, random);
    }
}

TEST(CleaningHistory, NothingRevivesAndNoPlanOmitsALiveRecord) {
    uint64_t sweeps = 0;
    for (uint64_t seed = 1; seed <= 30; ++seed) {
        SCOPED_TRACE(seed);
        Random random(seed);
        const state::StateLimits limits{.archive = {.entries = 7, .marks_max = seed % 2 == 0 ? 4u : 1000u}};
        state::State state(limits, {}, kFirstFeatureLevel);
        daemon::StateLog log;
        std::vector<WatchedBatch> batches;
        for (int i = 0; i < 500; ++i) {
            log.now_ms += random.below(20);
            const daemon::LoggedEntry entry = random_history_entry(log, state, random);
            const Lsn gapless_lsn = state.gapless_lsn();
            const Index gapless_index = state.gapless_index();
            const state::ApplyResult result = daemon::apply(state, entry);
            if (entry.header.kind == EntryKind::batch) batches.push_back({entry.header});
            ASSERT_TRUE(state.check_invariants());
            ASSERT_TRUE(state.gapless_lsn() >= gapless_lsn && state.gapless_index() >= gapless_index);
            const bool has_trimmed = result.retention && result.retention->trimmed_to != Lsn{};
            const bool is_topic_trim = state::decode_command(entry.body).request().has_trim_topic();
            const bool may_delete =
                has_trimmed || is_topic_trim || (result.topic_retention && !result.topic_retention->died.empty());
            Lsn died_end{};
            ASSERT_NO_FATAL_FAILURE(check_deaths(state, may_delete, died_end, batches)) << "entry " << i;
            // A random trim of a topic can have too low an LSN, which the state cannot notice.
            ASSERT_TRUE(is_topic_trim || died_end <= state.cleaning().record().dirty_end) << "entry " << i;
            if (!result.has_new_plan) continue;
            ASSERT_TRUE(state.cleaning().plan()->is_consistent(state.point()));
            sweeps += state.cleaning().plan()->swept_round != 0;
        }
    }
    EXPECT_GT(sweeps, 0u);
}

}  // namespace
}  // namespace raftd::snapshot
