// Tests that no kind of entry makes a turn long, even with every table at its limit. A long turn delays heartbeats on
// all members at once, and again at every restart. The tests count work; `scripts/bench state` measures the time.
#include "daemon/retention/erasure_obstacles.h"
#include "tests/support/full_state.h"

namespace raftd::daemon {
namespace {

struct WorkCounter : LogListener {
    using LogListener::LogListener;
    void on_applied(const EntryHeader&, const state::ApplyResult& effects) override {
        work += effects.work;
        ++entries;
        plans += effects.has_new_plan;
    }
    uint64_t work = 0, entries = 0, plans = 0;
};

void expect_full(const state::State& state) {
    const state::StateLimits& limits = state.limits();
    EXPECT_EQ(state.topics().size(), limits.topics.topics_max);
    EXPECT_EQ(state.producers().count(), limits.producers_max);
    EXPECT_EQ(state.producers().count(true), limits.proxied_max);
    EXPECT_EQ(state.producers().evicted().size(), limits.evicted_max);
    EXPECT_GT(state.producers().result_count(), limits.results_total_max * 7 / 8 - 1);
    EXPECT_EQ(state.retention().cursors().offset_count(), limits.retention.offsets_max);
    EXPECT_EQ(state.retention().cursors().count(), limits.retention.cursors_max + limits.retention.offsets_max);
    EXPECT_EQ(state.retention().checkpoints().all().size(),
              limits.retention.checkpoints_max + limits.retention.uploads_max);
    EXPECT_GT(state.archives().marks().size(), limits.archive.marks_max - 10);
}

/// A query about an erasure visits the topics once, and only one runs in a turn. Returns the number of its topics.
int expect_bounded_erasure_query(FullState& full) {
    const state::State& state = full.state();
    EXPECT_LE(state.topics().visit({}, [](const state::NamedTopic&) {}), 2 * full.context().options.turn_work_max);

    pb::ErasureTicket ticket;
    ticket.set_before(raw(state.point().lsn_next));
    pb::Erasure erasure;
    add_topic_obstacles(state, ticket, {}, {}, erasure);
    const int topics = erasure.obstacles_size();
    add_log_obstacles(state, Lsn{ticket.before()}, erasure);
    EXPECT_LE(erasure.ByteSizeLong(), 16u << 10);
    return topics;
}

TEST(TurnWork, IsBoundedWithEveryTableAtItsLimit) {
    // These limits do not depend on ApplyResult::work, so they detect an expensive step that is not counted.
    const std::map<std::string, uint64_t> entries_max{
        {"batches", 5000},      {"proxied batches", 3000}, {"proxied evictions", 250},  {"cursor updates", 500},
        {"offset commits", 25}, {"gateway changes", 25},   {"stored groups", 25},       {"token changes", 2},
        {"trims", 1},           {"checkpoint chunks", 4},  {"membership changes", 500}, {"archive boundaries", 1000},
        {"single topics", 500}, {"topic lists", 1},        {"evictions", 10},           {"rule changes", 1},
        {"advances", 1},        {"plans", 6000},           {"pattern cursors", 500},    {"overtaking deletions", 1}};
    FullState full;
    expect_full(full.state());
    // No step of encoding a snapshot may exceed about 30 ms.
    for (state::StateEncoding encoding; !encoding.is_complete();)
        ASSERT_LE(full.state().encode_step(encoding), 300'000u);
    expect_bounded_erasure_query(full);
    WorkCounter counter(full.context());
    for (const FullState::Workload& workload : FullState::workloads()) {
        (full.*workload.propose)();
        const Index first = full.state().applied();
        // These entries cannot be split. One does the work of the largest deletion and visits every cursor, and the
        // other visits every topic twice.
        const std::string_view name = workload.name;
        const uint64_t turns_per_entry = name == "overtaking deletions" || name == "plans" ? 4 : 2;
        uint64_t turns = 0;
        for (bool has_more = true; has_more; ++turns) {
            counter.work = counter.entries = counter.plans = 0;
            has_more = full.turn();
            ASSERT_LE(counter.work, turns_per_entry * full.context().options.turn_work_max) << workload.name;
            ASSERT_LE(counter.plans, 1u);
            ASSERT_LE(counter.entries, entries_max.at(workload.name)) << workload.name;
        }
        EXPECT_LE(full.state().memory_bytes(), state::State::memory_bytes_max(full.state().limits())) << workload.name;
        if (workload.name == std::string("plans")) {
            EXPECT_GE(full.state().cleaning().plan()->rows.size(), full.state().topics().size());
            EXPECT_EQ(expect_bounded_erasure_query(full), kTopicObstaclesMax);
        }
        if (workload.name != std::string("batches")) continue;
        EXPECT_GE((full.state().applied() - first) / turns, io::kTurnEventsMax)
            << "the state must keep up with appends";
    }
}

// One read returns up to 4 MiB of entries. Startup and a follower that catches up replay the log in this way.
TEST(TurnWork, EntriesFromFilesAreSplitAcrossTurns) {
    LogComponents parts;
    parts.options.turn_work_max = 1000;
    parts.start();
    WorkCounter counter(*parts.context);
    for (int i = 0; i < 50; ++i) parts.write(parts.log.advance_cursor("reader", 1));
    parts.apply_upto(parts.end.index);
    EXPECT_GT(counter.entries, 0u);
    for (bool has_more = true; has_more; counter.work = 0) {
        has_more = parts.applier->turn(parts.end.index);
        ASSERT_LT(counter.work, 1200u);
    }
    EXPECT_EQ(parts.applier->state().point(), parts.end);
}

TEST(TurnWork, InstalledSnapshotDiscardsPartlyAppliedRead) {
    LogComponents parts;
    parts.options.turn_work_max = 1;
    parts.start();
    for (int i = 0; i < 3; ++i) parts.write(parts.log.open_producer());
    state::State installed(parts.options.state_limits, parts.end, kFirstFeatureLevel);
    parts.write(parts.log.open_producer());
    parts.apply_upto(parts.end.index);
    ASSERT_EQ(parts.applier->state().applied(), Index{1});
    parts.applier->replace(std::move(installed));
    ASSERT_TRUE(parts.rig.world->machine().run([&] { parts.run(); })) << parts.rig.failure_message();
    EXPECT_EQ(parts.applier->state().point(), parts.end);
    EXPECT_EQ(parts.applier->state().producers().count(), 1u);
}

// The state must not change between the steps, or the snapshot would mix two states.
TEST(TurnWork, SnapshotIsEncodedInSeveralTurnsBeforeTheNextEntry) {
    LogComponents parts;
    parts.options.turn_work_max = 1000;
    parts.start();
    const auto propose = [&](const LoggedEntry& entry) {
        return Index{parts.replica.propose({}, entry.header, entry.body, LogTime{parts.log.now_ms}).index};
    };
    for (int i = 0; i < 300; ++i) parts.applier->turn(propose(parts.log.open_producer()));
    const Index boundary = propose(parts.log.take_snapshot());
    EXPECT_TRUE(parts.applier->turn(boundary));
    const uint64_t digest = parts.applier->state().digest();
    const Index last = propose(parts.log.close_producer(300, 1));
    int turns = 0;
    for (; parts.applier->turn(last); ++turns) ASSERT_EQ(parts.applier->state().applied(), boundary);
    EXPECT_GE(turns, 3);
    EXPECT_EQ(parts.applier->state().applied(), last);
    parts.run();
    const auto file =
        snapshot::StateFile::open(parts.files(), "d/snapshot", parts.applier->take_saved_state().value().file.value());
    EXPECT_EQ(state::State::load(parts.options.state_limits, file.value()).value().digest(), digest);
}

}  // namespace
}  // namespace raftd::daemon
