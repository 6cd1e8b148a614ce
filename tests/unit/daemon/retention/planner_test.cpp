// Tests the leader's decisions about retention per topic: where it cuts a topic, and what it waits for.
#include "daemon/log/age_clock.h"
#include "daemon/retention/cleaner_report.h"
#include "tests/unit/daemon/topic_fixture.h"

namespace raftd::sim {
namespace {

struct Planning : TopicFixture {
    TopicId topic = kNoTopic;

    void SetUp() override {
        harness.options.settings.snapshot.clean_delay = milliseconds(100);
        start_as_leader();
        topic = create("t");
    }
    const state::State& state() const { return harness.node().state(); }
    const state::CleaningPlan& plan() const { return *state().cleaning().plan(); }
    state::TopicFloor floor() const { return state::floor_of(*state().topics().describe(topic), state().trim_point()); }
    /// Adds batches of three records, each after a record without a topic. Position 1 has LSN 2, and position 4 LSN 6.
    void add_batches(int count) {
        for (int i = 0; i < count; ++i) add(kNoTopic), add(topic, 3, 1000);
    }
    /// Trims the topic, and returns the LSN of its floor.
    uint64_t trim_topic(uint64_t before) {
        EXPECT_TRUE(rpc(fmt::format("trim_topic {{ topic: {} before: {} }}", topic, before)).has_retained());
        EXPECT_EQ(floor().position, Position{before});
        return raw(floor().lsn);
    }
    bool has_held_alarm(const std::string& obstacle) {
        const pb::Status current = status();
        return std::ranges::count(current.alarms(), "retention_held " + obstacle) != 0;
    }
    /// Makes a peer report the round that n1 has finished, with the same files.
    void finish_round(uint64_t id) {
        const snapshot::CleaningProgress& progress = harness.node().snapshot()->cleaning;
        harness.peer(id).extra_trailer.finished_round = progress.finished;
        harness.peer(id).extra_trailer.kept_digest = progress.digest;
    }
};

TEST_F(Planning, TrimOfRecordsInMemoryHasTheLsnOfItsPosition) {
    add_batches(3);
    EXPECT_EQ(trim_topic(2), 3u);
    EXPECT_EQ(trim_topic(4), 5u) << "follows the last trimmed record";
    EXPECT_EQ(trim_topic(9), 12u);
    EXPECT_EQ(trim_topic(10), 13u);
}

TEST_F(Planning, TrimOfRecordsInFilesHasTheLsnOfItsPosition) {
    for (int i = 0; i < 2; ++i) add_batches(2), take_snapshot();
    restart();
    EXPECT_EQ(trim_topic(5), 7u);
    ASSERT_TRUE(harness.run_until([&] { return harness.node().snapshot()->cleaning.finished != 0; }));
    EXPECT_EQ(trim_topic(6), 8u) << "the batch has lost a record";
    EXPECT_EQ(trim_topic(11), 15u);
}

TEST_F(Planning, TrimWithFieldsOfTheLeaderIsRefused) {
    add_batches(1);
    const Index before = last();
    for (const char* field : {"lsn: 3", "bytes_max: 1"}) {
        const pb::Response response = rpc(fmt::format("trim_topic {{ topic: {} before: 2 {} }}", topic, field));
        EXPECT_TRUE(is_error(response, Errc::bad_input, "only the leader sets")) << field;
    }
    EXPECT_EQ(last(), before);
}

// Each search reads a file, and only one runs at a time.
TEST_F(Planning, TrimsOfOneClientDoNotHoldUpAnother) {
    add_batches(2), take_snapshot();
    restart();
    const auto connect = [&](const std::string& name) {
        return harness.connect_client(Principal{harness.genesis.cluster_id, {}, Permissions::all(), name});
    };
    const io::ConnId greedy = connect("greedy"), modest = connect("modest");
    const pb::Request request = parse_request(fmt::format("trim_topic {{ topic: {} before: 2 }}", topic));
    hang_disk(true);
    std::vector<uint32_t> flood;
    for (int i = 0; i < 2100; ++i) flood.push_back(post(greedy, request));
    // The queries of a client are served in order, so all its searches are queued before this response.
    ASSERT_TRUE(wait_for_response(post(greedy, parse_request("cursors {}"))).has_retained());
    const uint32_t first = post(modest, request), second = post(modest, request);
    run_turn();
    hang_disk(false);
    EXPECT_TRUE(wait_for_response(first).has_retained());
    EXPECT_TRUE(wait_for_response(second).has_retained());
    EXPECT_FALSE(has_response(flood[2000]));
}

TEST_F(Planning, SizeLimitKeepsAtLeastItsBytes) {
    add_batches(4), take_snapshot(), add_batches(2);
    const uint64_t batch_bytes = state().topics().describe(topic)->details.bytes / 6;
    const auto limit_to = [&](uint64_t bytes) {
        EXPECT_TRUE(rpc(fmt::format("change_rule {{ pattern: 't' bytes_max: {} }}", bytes)).has_retained());
        harness.run_for(seconds(5));
        return raw(floor().position);
    };
    EXPECT_EQ(limit_to(5 * batch_bytes + 1), 1u);
    EXPECT_EQ(limit_to(3 * batch_bytes + 1), 7u);
    EXPECT_EQ(limit_to(3 * batch_bytes), 10u);
    EXPECT_EQ(limit_to(1), 16u);
}

struct PlanningWithoutRounds : Planning {
    void SetUp() override { start_as_leader(); }
};

// Ages that share their searches must expire neither earlier nor later than ages with searches of their own.
TEST_F(PlanningWithoutRounds, SimilarAgesShareTheirExpiriesWithoutAnExtraDelay) {
    std::map<int64_t, TopicId> topics;  // by age
    for (int64_t age_ms = 2000; age_ms <= 2600; age_ms += 40) {
        ASSERT_TRUE(rpc(fmt::format("change_rule {{ pattern: 'a{0}' age_ms: {0} }}", age_ms)).has_retained());
        topics[age_ms] = create(fmt::format("a{}", age_ms));
    }
    std::map<Lsn, Instant> appended_at;
    const Index first = last();
    for (int round = 0; round < 150; ++round) {
        for (const auto& [age_ms, id] : topics) {
            appended_at[state().point().lsn_next] = harness.kernel.now();
            add(id);
            ASSERT_TRUE(harness.run_until([&] { return state().applied() == last(); }));
            const state::TopicDetails details = state().topics().describe(id)->details;
            const auto age_of = [&](Lsn lsn) {
                return (harness.kernel.now() - appended_at.lower_bound(lsn)->second).ms();
            };
            ASSERT_LE(age_of(state::live_range_of(details, {}).begin), age_ms + 1150);
            ASSERT_TRUE(details.first_lsn <= details.begin_lsn || age_of(details.first_lsn - 1) >= age_ms);
        }
        harness.run_for(milliseconds(30));
    }
    EXPECT_LT(last() - first - appended_at.size(), 30u);
}

TEST_F(Planning, HoldAndCheckpointKeepDeadRecordsAndRaiseAnAlarm) {
    add_batches(2);
    ASSERT_TRUE(rpc("change_cursor { name: 'reader' lsn: 1 hold: true }").has_retained());
    take_snapshot();
    trim_topic(4);
    harness.run_for(seconds(2));
    EXPECT_TRUE(has_held_alarm("cursor=reader"));
    rpc(fmt::format("put_checkpoint {{ name: 'app' upto: 2 size: 1 sha256: '{}' data: 'x' }}", std::string(32, 'h')));
    ASSERT_EQ(state().retention().checkpoints().all().size(), 1u);
    rpc("change_cursor { op: REMOVE name: 'reader' }");
    harness.run_for(seconds(2));
    EXPECT_TRUE(has_held_alarm("checkpoint=2"));
    EXPECT_EQ(state().gapless_lsn(), Lsn{1});
    rpc(fmt::format("delete_checkpoint {{ id: {} }}", state().retention().checkpoints().all().begin()->first));
    harness.run_for(seconds(2));
    EXPECT_FALSE(has_held_alarm("checkpoint=2"));
    EXPECT_EQ(state().gapless_lsn(), Lsn{9});
}

TEST_F(Planning, HoldCanStartAtTheFirstRecordUntilOneCanBeSuperseded) {
    ASSERT_TRUE(rpc(fmt::format("change_rule {{ pattern: 't' tombstone_ms: {} }}", state::kForeverMs)).has_retained());
    for (const Lsn gapless : {Lsn{1}, Lsn{3}}) {
        add(topic);
        harness.run_for(seconds(5));
        EXPECT_EQ(state().gapless_lsn(), gapless);
    }
}

TEST_F(Planning, TombstonesWaitForEveryMemberAndThenTheLogRests) {
    ASSERT_TRUE(rpc("change_rule { pattern: 't' tombstone_ms: 1 }").has_retained());
    add_batches(1);
    harness.run_for(seconds(20));  // includes the purge
    ASSERT_NE(plan().find(topic), nullptr);
    finish_round(2);
    harness.run_for(seconds(20));
    EXPECT_EQ(plan().confirmed, 0u);
    EXPECT_EQ(plan().find(topic)->sweep_before, Lsn{});
    finish_round(3);
    ASSERT_TRUE(harness.run_until([&] { return plan().find(topic)->sweep_before == Lsn{5}; }));
    harness.run_for(seconds(20));
    const Index end = last();
    harness.run_for(seconds(60));
    EXPECT_EQ(last(), end);
}

/// The rules are paused, as after a restore. The first archive has the topic `t`, and the second a compacted topic.
struct PlanningWhilePaused : Planning {
    void SetUp() override {
        Planning::SetUp();
        ASSERT_TRUE(rpc("change_rule { pattern: 'table' tombstone_ms: 1 }").has_retained());
        const_cast<state::State&>(state()).pause_retention();
        add(topic, 3), take_snapshot();
        add(create("table"), 3);
    }
    /// Expects a purge of the first archive alone, so that a hold can still start in the second one.
    void expect_purge_of_first_archive() {
        harness.run_for(seconds(20));
        EXPECT_TRUE(state().topic_retention().is_paused());
        EXPECT_EQ(state().cleaning().erasure().purged_upto.lsn, Lsn{4});
        EXPECT_EQ(state().gapless_lsn(), Lsn{4});
    }
};

TEST_F(PlanningWhilePaused, GaplessPointStaysUntilATopicIsDeleted) {
    harness.run_for(seconds(20));
    EXPECT_EQ(state().gapless_lsn(), Lsn{1});
    ASSERT_FALSE(rpc(deletion_of(topic)).has_error());
    expect_purge_of_first_archive();
}

TEST_F(PlanningWhilePaused, TrimOfTheLogIsPurged) {
    trim(2);
    expect_purge_of_first_archive();
}

TEST_F(PlanningWhilePaused, DeletionIsPurgedAfterARestart) {
    ASSERT_TRUE(rpc("change_cursor { name: 'reader' lsn: 1 hold: true }").has_retained());
    ASSERT_FALSE(rpc(deletion_of(topic)).has_error());
    take_snapshot(), restart();
    rpc("change_cursor { op: REMOVE name: 'reader' }");
    expect_purge_of_first_archive();
}

TEST_F(PlanningWhilePaused, TrimOfATopicIsPurgedAfterARestart) {
    ASSERT_TRUE(rpc("change_cursor { name: 'reader' lsn: 1 hold: true }").has_retained());
    trim_topic(2);
    take_snapshot(), restart();
    rpc("change_cursor { op: REMOVE name: 'reader' }");
    expect_purge_of_first_archive();
}

/// A log at rest, in which the small topics `t` and `table` share their files with much larger records.
struct PlanningInLargeLog : Planning {
    TopicId table = kNoTopic, large = kNoTopic;
    uint64_t round = 0;

    void SetUp() override {
        harness.options.state_limits.archive.bytes = 256u << 10;
        Planning::SetUp();
        ASSERT_TRUE(rpc("change_rule { pattern: 'table' tombstone_ms: 1 }").has_retained());
        table = create("table");
        large = create("large");
        for (int i = 0; i < 4; ++i) add(topic), add(table), add(large, 1, 100'000);
        harness.run_for(seconds(30));
        round = plan().round;
    }
    /// Returns true if a round starts well before the purge, which is due after 7.2 seconds.
    bool has_early_round() {
        harness.run_for(seconds(4));
        return plan().round != round;
    }
    void expect_only_a_purge() {
        EXPECT_FALSE(has_early_round());
        harness.run_for(seconds(10));
        EXPECT_GT(state().cleaning().erasure().purged_round, round);
    }
};

TEST_F(PlanningInLargeLog, FewUpdatesWaitForThePurge) {
    add(table, 8, 8);
    expect_only_a_purge();
    EXPECT_EQ(plan().find(table)->compact_before, state().point().lsn_next);
}

TEST_F(PlanningInLargeLog, TrimOfASmallTopicWaitsForThePurge) {
    trim_topic(4);
    expect_only_a_purge();
}

TEST_F(PlanningInLargeLog, DeletionOfASmallTopicWaitsForThePurge) {
    ASSERT_FALSE(rpc(deletion_of(topic)).has_error());
    expect_only_a_purge();
}

TEST_F(PlanningInLargeLog, RequestForErasureDoesNotWait) {
    add(table, 8, 8);
    ASSERT_FALSE(rpc("erase {}").has_error());
    EXPECT_TRUE(has_early_round());
}

TEST_F(PlanningInLargeLog, ManyUpdatesDoNotWait) {
    add(table, 100, 1000);
    EXPECT_TRUE(has_early_round());
}

TEST_F(PlanningInLargeLog, TrimOfALargeTopicDoesNotWait) {
    topic = large;
    trim_topic(4);
    EXPECT_TRUE(has_early_round());
}

TEST_F(PlanningInLargeLog, DeletionOfALargeTopicDoesNotWait) {
    ASSERT_FALSE(rpc(deletion_of(large)).has_error());
    EXPECT_TRUE(has_early_round());
}

using PlanningWithLogTimeAhead = TopicFixture;

TEST_F(PlanningWithLogTimeAhead, DelaysEndAlthoughTheyExceedTheIdleTimeOfProducers) {
    harness.options.settings.snapshot.clean_delay = seconds(5);
    harness.options.state_limits.producer_idle_ms = 1000;
    harness.options.state_limits.proxied_idle_ms = 1000;
    start_as_leader();
    const TopicId topic = create("t");
    harness.clock.set_wall_offset(harness.kernel.now(), -3'600'000);
    harness.run_for(seconds(10));
    const state::State& applied = harness.node().state();
    ASSERT_EQ(applied.clock_history().status(), state::ClockHistory::Status::ahead);
    add(topic);
    ASSERT_FALSE(rpc(deletion_of(topic)).has_error());
    harness.run_for(seconds(2));
    EXPECT_EQ(applied.gapless_lsn(), Lsn{1});
    harness.run_for(seconds(60));
    ASSERT_TRUE(applied.has_plan());
    EXPECT_EQ(applied.cleaning().plan()->upto.lsn, Lsn{2});
}

TEST_F(PlanningWithLogTimeAhead, LongestDelayCanBeMeasured) {
    const daemon::CleaningDelays longest(conf::SnapshotSettings{}.clean_delay);  // the default is also the maximum
    EXPECT_LE(longest.open_archive, daemon::AgeClock::kIdleAgeMax);
}

}  // namespace
}  // namespace raftd::sim
