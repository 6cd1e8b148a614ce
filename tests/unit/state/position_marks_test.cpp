// Tests what the state knows about the start of a topic. Bounds that are too low let a reader skip expired records, and
// bounds that are too high fail a reader that has missed nothing.
#include "base/codec.h"
#include "base/features.h"
#include "base/random.h"
#include "tests/unit/state/rule_state.h"

namespace raftd::snapshot {
namespace {

using state::PositionMarks;

/// The topic `t` expires, and shares the log with records that have no topic.
struct MarkedTopic : RuleState {
    std::vector<Lsn> lsns;  // of the records of `t`

    void SetUp() override { set("t", 1); }
    void raise_level() { apply(log.raise_feature(feature_level_max())); }
    /// Appends `count` batches to `t`, one per millisecond. Most of them start a run.
    void add_batches(int count, Random& random) {
        for (int i = 0; i < count; ++i) {
            ++log.now_ms;
            if (random.chance(0.8))
                daemon::apply(state, log.batch(0, 0, 0, 1 + static_cast<uint32_t>(random.below(5))));
            const state::TopicRecord record = topic("t").record;
            const Lsn first = log.end.lsn_next;
            daemon::apply(state, log.topic_records(record, 1 + static_cast<uint32_t>(random.below(3))));
            for (Lsn lsn = first; lsn < log.end.lsn_next; ++lsn) lsns.push_back(lsn);
        }
    }
    /// Expires the records before `floor`, and requires that the bounds contain the true start. Returns the number of
    /// positions that are live but not known to be, or 1 if only the loss end is too high.
    uint64_t expire(Lsn floor) {
        apply(fmt::format("keep {{ expire {{ age_ms: 1 before: {} }} }}", floor));
        const state::StartBounds start = state.topic_retention().find_start(topic("t"), state.trim_point());
        const auto live = std::ranges::lower_bound(lsns, floor);
        const Position first = Position{1} + static_cast<uint64_t>(live - lsns.begin());
        const Lsn loss_end = live == lsns.begin() ? Lsn{} : *std::prev(live) + 1;

        EXPECT_LE(start.first_min, first) << floor;
        EXPECT_GE(start.first_max, first) << floor;
        EXPECT_GE(start.loss_end, loss_end) << floor;
        return std::max<uint64_t>(start.first_max - start.first_min, start.loss_end != loss_end);
    }
};

TEST_F(MarkedTopic, StartIsExactWhileEveryRunHasAMark) {
    raise_level();
    Random random(1);
    Lsn floor{1};
    for (int round = 0; round < 3; ++round) {
        add_batches(50, random);
        for (; floor < lsns[lsns.size() - 20]; ++floor) EXPECT_EQ(expire(floor), 0u) << floor;
    }
    for (; floor <= log.end.lsn_next; ++floor) EXPECT_EQ(expire(floor), 0u) << floor;
}

TEST_F(MarkedTopic, TrimOfTheFirstRunKeepsTheStartExact) {
    raise_level();
    append("t");
    ASSERT_TRUE(trim_topic("t", "before: 4 lsn: 4"));
    for (Lsn lsn{1}; lsn <= Lsn{10}; ++lsn) lsns.push_back(lsn);
    EXPECT_EQ(expire(Lsn{7}), 0u);
}

// Compaction has left position 6 as the first record after the trim, so the LSN of the floor passes live positions.
TEST_F(MarkedTopic, TrimWithinAGapKeepsTheLossEndWhenRunsAreAdded) {
    raise_level();
    const auto add_run = [&] {
        daemon::apply(state, log.topic_records(topic("t").record, 1));
        daemon::apply(state, log.batch(0, 0, 0, 3));
    };
    for (int i = 0; i < 10; ++i) add_run();
    ASSERT_TRUE(trim_topic("t", "before: 2 lsn: 21"));

    for (int i = 0; i < 3; ++i) {
        EXPECT_EQ(state.topic_retention().find_start(topic("t"), state.trim_point()).loss_end, Lsn{2}) << i;
        add_run();
    }
}

TEST_F(MarkedTopic, BusyTopicKeepsTheMarksOfItsPauses) {
    raise_level();
    Random random(2);
    add_batches(1000, random);
    const Lsn pause = log.end.lsn_next;
    log.now_ms += 100;
    daemon::apply(state, log.batch(0, 0, 0, 2));
    add_batches(1000, random);
    ASSERT_EQ(state.topic_retention().marks().of(topic("t").record.id).size(), PositionMarks::kTopicMarksMax);

    for (Lsn floor{1}; floor < pause; floor = floor + 37) EXPECT_LT(expire(floor), lsns.size() / 40) << floor;
    EXPECT_EQ(expire(pause + 1), 0u);
}

// A member of version 0.4.0 could neither load the marks nor compute the same digest.
TEST_F(MarkedTopic, MarksBeginWithTheRaise) {
    Random random(3);
    add_batches(30, random);
    ASSERT_TRUE(trim_topic("t", fmt::format("before: 2 lsn: {}", lsns[0] + 1)));
    EXPECT_EQ(state.topic_retention().marks().memory_bytes(), 0u);

    const Lsn raised = log.end.lsn_next;
    raise_level();
    daemon::apply(state, log.batch(0, 0, 0, 1));
    add_batches(30, random);
    for (Lsn floor = lsns[1]; floor < raised; ++floor) expire(floor);
    for (Lsn floor = raised; floor <= log.end.lsn_next; ++floor) EXPECT_EQ(expire(floor), 0u) << floor;
}

TEST_F(MarkedTopic, DeletionRemovesTheMarks) {
    raise_level();
    Random random(4);
    add_batches(10, random);
    apply(fmt::format("delete_topics {{ topics {{ id: {} }} }}", topic("t").record.id));
    EXPECT_EQ(state.topic_retention().marks().memory_bytes(), 0u);
}

TEST(PositionMarks, TopicsShareTheLimitEqually) {
    constexpr uint64_t kTopics = 1024, kShare = PositionMarks::kMarksMax / kTopics;
    PositionMarks marks;
    for (uint64_t id = 1; id <= kTopics; ++id)
        for (uint64_t n = 1; n <= kShare + 6; ++n)
            marks.add(TopicId{id}, {Lsn{2 * n}, Lsn{2 * n + 1}, Position{n}, LogTime{n}}, Lsn{});

    PositionMarks loaded;
    marks.encode([&](const std::string&, const std::string& block) {
        EXPECT_TRUE(loaded.decode_block(ByteReader(as_bytes(block)).get<TopicId>(), block));
    });
    for (uint64_t id = 1; id <= kTopics; ++id) ASSERT_EQ(loaded.of(TopicId{id}).size(), kShare) << id;
    EXPECT_TRUE(marks.check_invariants());
}

}  // namespace
}  // namespace raftd::snapshot
