// Tests the size of a topic whose records differ in size. An estimate from the average size of all records that were
// ever appended is wrong by orders of magnitude once the large ones are dead.
#include "state/size_marks.h"

#include "base/random.h"
#include "tests/unit/state/rule_state.h"

namespace raftd::snapshot {
namespace {

using state::SizeMark;
using state::SizeMarks;

struct TopicSize : RuleState {
    void SetUp() override { apply(log.raise_feature(state::kSizeMarksLevel)); }
    /// Appends `count` batches of one record to `name`, each after a record without a topic. Returns their size.
    uint64_t add(const std::string& name, int count, uint32_t body_bytes) {
        const uint64_t before = topic(name).details.bytes;
        for (int i = 0; i < count; ++i) {
            daemon::apply(state, log.batch(0, 0, 0, 1));
            daemon::apply(state, log.topic_records(topic(name).record, 1, body_bytes));
        }
        return topic(name).details.bytes - before;
    }
    uint64_t size_of(const std::string& name) { return state.estimate_live_bytes(topic(name)); }
};

TEST_F(TopicSize, OmitsLargeRecordsHoweverTheyDied) {
    set("trimmed");
    set("expired", 1);
    for (const char* name : {"trimmed", "expired", "default"}) add(name, 10, 100'000);
    const uint64_t middle = raw(log.end.lsn_next);
    uint64_t bytes = 0;
    for (const char* name : {"trimmed", "expired", "default"}) bytes = add(name, 20, 1000);
    EXPECT_EQ(size_of("default"), topic("default").details.bytes);

    ASSERT_TRUE(trim_topic("trimmed", fmt::format("before: 11 lsn: {}", middle)));
    apply(fmt::format("keep {{ expire {{ age_ms: 1 before: {} }} }}", middle));
    trim(middle);
    for (const char* name : {"trimmed", "expired", "default"}) EXPECT_EQ(size_of(name), bytes) << name;

    apply(fmt::format("delete_topics {{ topics {{ id: {} }} }}", topic("default").record.id));  // must drop its marks
}

TEST_F(TopicSize, CountsLargeRecordsThatFollowDeadSmallOnes) {
    add("t", 100, 8);
    trim(raw(log.end.lsn_next));
    const uint64_t bytes = add("t", 2, 100'000);
    EXPECT_EQ(size_of("t"), bytes);
}

// A member of the previous release could not load the marks.
TEST_F(RuleState, EarlierLevelsStoreNoSizeMarks) {
    apply(log.raise_feature(state::kSizeMarksLevel - 1));
    for (const uint32_t bytes : {100'000U, 8U}) apply(log.topic_records(topic("t").record, 1, bytes));
    EXPECT_EQ(state.topic_retention().sizes().encode(), "");
}

/// The marks of one topic, with the true size before each of its batches.
struct MeasuredTopic {
    static constexpr TopicId kId{1024};
    SizeMarks marks;
    std::vector<SizeMark> points{{}};
    Position first{1};

    void add(uint64_t records, uint64_t record_bytes) {
        const SizeMark start = points.back();
        points.push_back({start.position + records, start.bytes_before + (records * record_bytes)});
        marks.add_batch(kId, start, points.back(), [this] { return first; });
    }
    [[nodiscard]] static state::NamedTopic ending_at(const SizeMark& end) {
        return {{kId, end.position}, "t", {.bytes = end.bytes_before}};
    }
    [[nodiscard]] static state::TopicTable table_ending_at(const SizeMark& end) {
        state::TopicTable table;
        table.add(std::vector{ending_at(end)});
        return table;
    }
};

TEST(SizeMarks, EstimateStaysCloseWhereverTheTopicStarts) {
    for (uint64_t seed = 1; seed <= 30; ++seed) {
        Random random(seed);
        MeasuredTopic topic;
        for (int phase = 0; phase < 5; ++phase) {
            const uint64_t usual_bytes = uint64_t{100} << random.below(14);
            for (uint64_t batches = random.between(1, 300); batches > 0; --batches)
                topic.add(random.between(1, 5), random.between(usual_bytes / 2, usual_bytes * 3 / 2));
        }

        const SizeMark end = topic.points.back();
        ASSERT_TRUE(topic.marks.is_consistent(MeasuredTopic::table_ending_at(end)));
        for (const SizeMark& point : topic.points) {
            const uint64_t actual = end.bytes_before - point.bytes_before;
            const uint64_t estimated = topic.marks.bytes_from(MeasuredTopic::ending_at(end), point.position);
            ASSERT_LE(std::max(actual, estimated), (2 * std::min(actual, estimated)) + (64U << 10U))
                << "seed " << seed << ", position " << point.position << ": " << estimated << " for " << actual;
        }
    }
}

TEST(SizeMarks, OnlyUnevenTopicsHaveMarksAndTheirNumberIsBounded) {
    MeasuredTopic topic;
    for (int i = 0; i < 100; ++i) topic.add(3, 10'000);
    EXPECT_EQ(topic.marks.memory_bytes(), 0U);

    SizeMarks marks;
    for (uint64_t id = 1; id <= SizeMarks::kTopicsMax + 1; ++id)
        marks.add_batch(TopicId{id}, {Position{2}, 100'000}, {Position{3}, 100'100}, {});
    EXPECT_EQ(marks.memory_bytes(), SizeMarks::memory_bytes_max());
}

TEST(SizeMarks, RestoreDropsLaterMarksAndLoadingRejectsInvalidOnes) {
    MeasuredTopic topic;
    for (int i = 0; i < 40; ++i) topic.add(1, i % 2 == 0 ? 100'000 : 100);
    const std::string encoded = topic.marks.encode();
    SizeMarks loaded;
    ASSERT_TRUE(loaded.decode(encoded));
    EXPECT_EQ(loaded.encode(), encoded);
    for (const std::string& invalid : {std::string(), encoded.substr(0, encoded.size() - 1), encoded + encoded})
        EXPECT_FALSE(SizeMarks().decode(invalid));

    const state::TopicTable restored = MeasuredTopic::table_ending_at(topic.points[35]);
    EXPECT_FALSE(loaded.is_consistent(restored));
    loaded.cut_off(restored);
    EXPECT_TRUE(loaded.is_consistent(restored) && loaded.memory_bytes() != 0);
    loaded.cut_off({});
    EXPECT_EQ(loaded.encode(), "");
}

}  // namespace
}  // namespace raftd::snapshot
