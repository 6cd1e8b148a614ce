// Tests the stamps of losses. A stamp that is too low lets a reader of a pattern skip records in silence, and one that
// rises without a loss stops a reader that has missed nothing.
#include <map>
#include <vector>

#include "base/random.h"
#include "tests/unit/state/rule_state.h"

namespace raftd::snapshot {
namespace {

struct LossStampsTest : RuleState {
    void raise_level() { apply(fmt::format("raise_feature {{ to: {} }}", state::kLossStampsLevel)); }
    void erase(const std::string& name) {
        apply(fmt::format("delete_topics {{ topics {{ id: {} }} }}", topic(name).record.id));
    }
    state::Loss loss_of(const std::string& name) { return state.loss_of(topic(name), state.trim_point()); }
    const state::Cursor& change_cursor(const std::string& fields) {
        apply(fmt::format("change_cursor {{ name: 'c' pattern: '*' {} }}", fields));
        return cursor();
    }
    const state::Cursor& cursor() const { return *state.retention().cursors().find(kNoTopic, "c"); }
};

/// Makes random changes to a few topics, and remembers which readers have accepted the losses of each.
struct LossStampsProperty : LossStampsTest {
    struct Topic {
        std::vector<Lsn> lsns;
        size_t dead = 0;            // the number of lost records
        size_t readers_before = 0;  // the readers that had accepted before the latest loss
    };
    Random random{1};
    std::map<std::string, Topic> topics;
    std::vector<Lsn> readers;  // what each has accepted

    void add_records(const std::string& name) {
        const auto count = static_cast<uint32_t>(random.between(1, 3));
        const state::TopicRecord record = topic(name).record;
        for (uint32_t i = 0; i < count; ++i) topics[name].lsns.push_back(state.point().lsn_next + i);
        daemon::apply(state, log.topic_records(record, count));
    }
    void trim_records(const std::string& name) {
        const std::vector<Lsn>& lsns = topics[name].lsns;
        const size_t count = std::min<size_t>(lsns.size(), topics[name].dead + random.below(3));
        trim_topic(name, fmt::format("before: {} lsn: {}", count + 1, count < lsns.size() ? lsns[count] : Lsn{}));
    }
    void change_something() {
        const std::string name = fmt::format("t{}", random.below(4));
        const uint64_t lsn = random.between(1, raw(state.point().lsn_next));
        const uint64_t choice = random.below(12);
        if (choice < 6) add_records(name);
        if (choice == 6) trim_records(name);
        if (choice == 7) trim(lsn / 2);
        if (choice == 8) apply(fmt::format("keep {{ expire {{ age_ms: {} before: {} }} }}", random.between(1, 2), lsn));
        if (choice == 9 || choice == 10) set(name, random.below(3));
        if (choice == 11) remove(name);
    }
    /// Lets one more reader accept the losses so far, after checking what the earlier readers would be told.
    void check_readers() {
        Lsn accepted{};
        for (auto& [name, model] : topics) {
            const Lsn floor{lsn_floor(name)};
            const auto dead = static_cast<size_t>(std::ranges::lower_bound(model.lsns, floor) - model.lsns.begin());
            if (dead > model.dead) model.readers_before = readers.size();
            model.dead = dead;

            const state::Loss loss = loss_of(name);
            for (size_t reader = 0; reader < readers.size(); ++reader)
                ASSERT_EQ(loss.stops_reader(Lsn{1}, readers[reader]), reader < model.readers_before) << name;
            ASSERT_LE(loss.stamp, state.retention().loss_stamps().latest());
            accepted = std::max(accepted, loss.stamp);
        }
        readers.push_back(accepted);
    }
};

TEST_F(LossStampsProperty, ReaderIsStoppedExactlyByTheLossesAfterItsAcceptance) {
    for (uint64_t seed = 1; seed <= 20; ++seed) {
        state = state::State(limits, {}, state::kLossStampsLevel);
        log = {};
        random = Random(seed);
        topics.clear();
        readers.clear();
        for (int step = 0; step < 80; ++step) {
            change_something();
            ASSERT_NO_FATAL_FAILURE(check_readers()) << "seed " << seed << ", step " << step;
        }
    }
}

TEST_F(LossStampsTest, AcceptanceFromBeforeTheRaiseCoversNoLaterLoss) {
    for (const char* name : {"a", "b", "c"}) append(name);
    trim_topic("c", "before: 11");
    trim_topic("b", "before: 2 lsn: 12");
    EXPECT_EQ(loss_of("b"), (state::Loss{Lsn{12}, Lsn{12}}));
    EXPECT_FALSE(state.encode().keys.contains("L")) << "a member of the previous release must reach the same state";
    change_cursor("lsn: 1 accepted_loss: 31");

    raise_level();
    for (const char* name : {"a", "b", "c"}) EXPECT_FALSE(cursor().is_stopped_by(loss_of(name))) << name;
    trim(3);
    EXPECT_EQ(loss_of("a"), (state::Loss{Lsn{3}, Lsn{32}}));
    EXPECT_FALSE(cursor().is_stopped_by(loss_of("b")));
}

TEST_F(LossStampsTest, CursorCannotAcceptALossInAdvance) {
    raise_level();
    append("a");
    EXPECT_EQ(change_cursor("lsn: 1 accepted_loss: 11").read().accepted_loss, Lsn{1});
    trim(5);
    EXPECT_EQ(change_cursor("op: ADVANCE lsn: 1 accepted_loss: 11").read().accepted_loss, Lsn{5});
}

TEST_F(LossStampsTest, DeletionIsALaterLossOnlyIfTheTopicHadRecords) {
    raise_level();
    for (const char* name : {"a", "b", "c"}) append(name);
    trim_topic("c", "before: 11");
    trim_topic("b", "before: 11");
    const Lsn accepted = loss_of("b").stamp;
    change_cursor(fmt::format("lsn: 1 accepted_loss: {}", accepted));
    const auto find_loss = [&] {
        return state.retention().deleted_topics().find_loss(*Pattern::parse("*"), {Lsn{1}, Lsn{31}, {}, accepted});
    };

    erase("b");
    EXPECT_FALSE(cursor().has_loss());
    EXPECT_EQ(find_loss(), state::Loss{});

    erase("a");
    EXPECT_EQ(find_loss().stamp, accepted + 1);
    EXPECT_TRUE(change_cursor(fmt::format("op: ADVANCE lsn: 2 accepted_loss: {}", accepted)).has_loss());
    EXPECT_FALSE(change_cursor(fmt::format("op: ADVANCE lsn: 2 accepted_loss: {}", accepted + 1)).has_loss());
}

// A topic that has lost all of its records begins again at its next one.
TEST_F(LossStampsTest, DeletionHidesNoEarlierLossFromAReaderWithAnEnd) {
    raise_level();
    append("a");
    trim_topic("a", "before: 11");
    append("a");
    erase("a");
    EXPECT_NE(state.retention().deleted_topics().find_loss(*Pattern::parse("*"), {Lsn{1}, Lsn{5}}), state::Loss{});
}

TEST(LossStamps, SummaryOfForgottenDeletionsKeepsItsStamp) {
    state::DeletedTopics original;
    original.add({"old", Lsn{1}, Lsn{2}, Index{1}, Lsn{9}});
    for (uint64_t n = 2; n <= state::DeletedTopics::kCountMax + 1; ++n)
        original.add({"tmp", Lsn{n + 8}, Lsn{n + 9}, Index{n}});

    state::DeletedTopics loaded;
    ASSERT_TRUE(loaded.decode(original.encode()));
    EXPECT_EQ(loaded.find_loss(*Pattern::parse("o*"), {Lsn{1}, Lsn{2}, {}, Lsn{8}}), (state::Loss{Lsn{2}, Lsn{9}}));
}

TEST(LossStamps, LoadsItsBlocksAndRejectsDamagedOnes) {
    state::LossStamps stamps;
    std::vector<TopicId> ids;
    for (uint64_t n = 1500; n > 0; --n) ids.push_back(make_topic_id(Index{n}, 0));
    stamps.stamp(ids);
    stamps.stamp({ids[7]});
    stamps.cut_off(Index{1499});
    state::StoreBatch content;
    stamps.encode_into(content);

    state::LossStamps loaded;
    for (const auto& [key, value] : content.keys) {
        EXPECT_FALSE(state::LossStamps(loaded).decode_entry(key, *value + "x"));
        EXPECT_FALSE(state::LossStamps(loaded).decode_entry(key, ""));
        ASSERT_TRUE(loaded.decode_entry(key, *value));
    }
    EXPECT_EQ(loaded.find(ids[0], {}).stamp, Lsn{});
    EXPECT_EQ(loaded.find(ids[1], {}).stamp, Lsn{1});
    EXPECT_EQ(loaded.find(ids[7], {}).stamp, Lsn{2});
    EXPECT_FALSE(loaded.decode_entry(content.keys.rbegin()->first, *content.keys.rbegin()->second));
}

}  // namespace
}  // namespace raftd::snapshot
