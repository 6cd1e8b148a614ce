#include "daemon/state/state.h"

#include <gtest/gtest.h>
#include <malloc.h>

#include "base/random.h"
#include "daemon/state/producer_table.h"
#include "tests/support/any_entry.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"

namespace raftd::daemon {
namespace {

using Did = Effects::Producer;
constexpr StateLimits kSmall{
    .producers_max = 8, .answers_each_max = 5, .answers_all_max = 12, .producer_idle_ms = 100};

struct Rig {
    explicit Rig(const StateLimits& limits = kSmall) : state(limits, LogPoint{}, 2) {}
    Effects operator()(const LoggedEntry& entry) { return apply(state, entry); }
    uint64_t opened(std::string name = {}) { return (*this)(log.open(std::move(name))).producer_id; }
    StateLog log;
    State state;
};

State reloaded(const StateLimits& limits, const snapshot::Store& store) {
    auto loaded = State::load(limits, store);
    EXPECT_TRUE(loaded) << loaded.error().what;
    return std::move(*loaded);
}

TEST(State, TheIndexOfTheRegistrationIsTheProducersId) {
    Rig rig;
    rig(rig.log.add(EntryKind::noop, {}));
    Effects effects = rig(rig.log.open("jobs"));
    EXPECT_EQ(effects.producer, Did::opened);
    EXPECT_EQ(effects.producer_id, 2u);
    const Producer* producer = rig.state.find("jobs");
    ASSERT_NE(producer, nullptr);
    EXPECT_EQ(producer, rig.state.find(2));
    EXPECT_EQ(producer->epoch, 1u);
    EXPECT_EQ(producer->last, 0u);
    EXPECT_EQ(producer->opened_index, 2u);
    EXPECT_EQ(rig.state.find(1), nullptr);
    EXPECT_EQ(rig.state.find("others"), nullptr);
}

// An older process with the same name must be fenced, and the new one must go on where it ended.
TEST(State, OpeningAgainRaisesTheEpochAndKeepsTheSequence) {
    Rig rig;
    uint64_t id = rig.opened("jobs");
    rig(rig.log.batch(id, 1, 1, 10));
    EXPECT_EQ(rig.opened("jobs"), id);
    EXPECT_EQ(rig.state.find(id)->epoch, 2u);
    EXPECT_EQ(rig.state.find(id)->last, 1u);
    EXPECT_EQ(rig.state.find(id)->records, 10u);
    EXPECT_EQ(rig(rig.log.batch(id, 1, 2)).producer, Did::unknown);
    EXPECT_EQ(rig.state.find(id)->last, 1u);
    EXPECT_EQ(rig(rig.log.batch(id, 2, 2)).producer, Did::none);
    EXPECT_EQ(rig.state.find(id)->last, 2u);
    EXPECT_EQ(rig(rig.log.open({}, {}, id)).producer_id, id);
    EXPECT_EQ(rig.state.find(id)->epoch, 3u);
    EXPECT_EQ(rig(rig.log.open({}, {}, 999)).producer, Did::unknown);
}

// Who comes back under a name goes on where it was, however long others had its place. Of names beyond the
// bound nothing is known, and a new one may be one of those.
TEST(State, AForgottenNameGoesOnOrIsUnsure) {
    StateLimits limits = kSmall;
    limits.names_max = 2;
    Rig rig(limits);
    std::vector<uint64_t> ids;
    for (const char* name : {"a", "b", "c"}) {
        ids.push_back(rig.opened(name));
        rig(rig.log.batch(ids.back(), 1, 1, 10));
        rig(rig.log.batch(ids.back(), 1, 2, 5));
    }
    rig(rig.log.open({}, {ids[0], ids[1]}));
    EXPECT_EQ(rig.state.find("b"), nullptr);
    const uint64_t again = rig.opened("b");
    EXPECT_NE(again, ids[1]) << "a frame of the old one would land";
    EXPECT_EQ(rig.state.find(again)->records, 15u);
    EXPECT_FALSE(rig.state.find(rig.opened("new"))->unsure) << "all names are known";
    rig(rig.log.open({}, {again, ids[2]}));
    EXPECT_TRUE(rig.state.find(rig.opened("a"))->unsure);
    EXPECT_TRUE(rig.state.find(rig.opened("another"))->unsure) << "it looks like `a`";
    EXPECT_FALSE(rig.state.find(rig.opened())->unsure);
}

TEST(State, UnnamedProducersAreDifferentOnes) {
    Rig rig;
    EXPECT_NE(rig.opened(), rig.opened());
    EXPECT_EQ(rig.state.producers(), 2u);
    EXPECT_EQ(rig.state.find(""), nullptr);
}

TEST(State, ABatchThatIsNotTheNextOneChangesNothing) {
    Rig rig;
    uint64_t id = rig.opened();
    rig(rig.log.batch(id, 1, 1));
    uint64_t records = rig.state.find(id)->records;
    for (const auto& entry : {std::tuple{id, 1u, 1ul}, {id, 1u, 3ul}, {id, 2u, 2ul}, {id + 50, 1u, 1ul}}) {
        auto [producer, epoch, sequence] = entry;
        EXPECT_EQ(rig(rig.log.batch(producer, epoch, sequence)).producer, Did::unknown);
        EXPECT_EQ(rig.state.find(id)->last, 1u);
        EXPECT_EQ(rig.state.find(id)->records, records);
    }
    EXPECT_EQ(rig(rig.log.batch(0, 0, 0)).producer, Did::none);
}

TEST(State, AnAnswerIsThatOfTheEntryInTheLog) {
    Rig rig;
    uint64_t id = rig.opened();
    rig.log.now_ms = 5000;
    rig.log.term = Term{3};
    LoggedEntry first = rig.log.batch(id, 1, 1, 4), second = rig.log.batch(id, 1, 2, 2);
    rig(first);
    rig(second);
    const Answer* answer = rig.state.find(id)->answer(1);
    ASSERT_NE(answer, nullptr);
    EXPECT_EQ(answer->index, first.header.index);
    EXPECT_EQ(answer->lsn_first, 1u);
    EXPECT_EQ(answer->term, 3u);
    EXPECT_EQ(answer->timestamp_ms, 5000u);
    EXPECT_EQ(answer->record_count, 4u);
    EXPECT_EQ(answer->body_checksum, first.header.body_checksum);
    EXPECT_EQ(rig.state.find(id)->answer(2)->lsn_first, 5u);
    EXPECT_EQ(rig.state.find(id)->answer(3), nullptr);
    EXPECT_EQ(rig.state.find(id)->answer(0), nullptr);
}

TEST(State, EachRemembersItsLastAnswersOnly) {
    Rig rig;
    uint64_t id = rig.opened();
    for (uint64_t sequence = 1; sequence <= 9; ++sequence) rig(rig.log.batch(id, 1, sequence));
    for (uint64_t sequence = 1; sequence <= 9; ++sequence)
        EXPECT_EQ(rig.state.find(id)->answer(sequence) != nullptr, sequence > 4) << sequence;
    EXPECT_EQ(rig.state.answers(), 5u);
}

// What is too old goes by the log's order, so it is the same on every member. Of each the newest stays: by
// that a client that resumes can tell whether its input is the same.
TEST(State, OldAnswersAreForgottenButForTheNewestOfEach) {
    Rig rig;
    uint64_t a = rig.opened(), b = rig.opened();
    for (uint64_t sequence = 1; sequence <= 4; ++sequence) rig(rig.log.batch(a, 1, sequence));
    EXPECT_NE(rig.state.find(a)->answer(1), nullptr);
    for (uint64_t sequence = 1; sequence <= 30; ++sequence) rig(rig.log.batch(b, 1, sequence));
    EXPECT_EQ(rig.state.find(a)->answer(3), nullptr);
    ASSERT_NE(rig.state.find(a)->answer(4), nullptr);
    EXPECT_EQ(rig.state.find(a)->answer(4)->index, 6u);
    EXPECT_EQ(rig.state.answers(), 1 + kSmall.answers_each_max);
    rig(rig.log.batch(a, 1, 5));
    EXPECT_EQ(rig.state.find(a)->answer(5)->index, 37u);
}

TEST(State, DeepAnswersOfManyAreFound) {
    StateLimits limits{.producers_max = 50, .answers_each_max = 300, .answers_all_max = 4000};
    Rig rig(limits);
    Random random(7);
    std::vector<uint64_t> ids, last(50);
    std::map<std::pair<uint64_t, uint64_t>, uint64_t> index_of;  // of (producer, sequence)
    for (int i = 0; i < 50; ++i) ids.push_back(rig.opened());
    for (int i = 0; i < 20000; ++i) {
        size_t who = random.below(random.below(2) == 0 ? 3 : 50);
        LoggedEntry entry = rig.log.batch(ids[who], 1, ++last[who]);
        rig(entry);
        index_of[{ids[who], last[who]}] = entry.header.index;
        ASSERT_LE(rig.state.answers(), 4000u + 50);
    }
    uint64_t kept = 0;
    for (size_t who = 0; who < 50; ++who)
        for (uint64_t sequence = 1; sequence <= last[who]; ++sequence) {
            const uint64_t index = index_of[{ids[who], sequence}];
            const bool recent = last[who] - sequence < 300 && index + 3500 > raw(rig.state.applied());
            const Answer* answer = rig.state.find(ids[who])->answer(sequence);
            ASSERT_TRUE(answer != nullptr || !recent) << who << " " << sequence;
            if (answer == nullptr) continue;
            ASSERT_EQ(answer->index, index);
            ++kept;
        }
    EXPECT_EQ(kept, rig.state.answers());
}

TEST(State, ACloseForgetsTheProducerOfItsOwnEpochOnly) {
    Rig rig;
    uint64_t id = rig.opened("jobs");
    rig(rig.log.batch(id, 1, 1));
    rig.opened("jobs");
    EXPECT_EQ(rig(rig.log.close(id, 1)).producer, Did::unknown);
    ASSERT_NE(rig.state.find(id), nullptr);
    EXPECT_EQ(rig(rig.log.close(id, 2)).producer, Did::closed);
    EXPECT_EQ(rig.state.find(id), nullptr);
    EXPECT_EQ(rig.state.find("jobs"), nullptr);
    EXPECT_EQ(rig(rig.log.batch(id, 2, 2)).producer, Did::unknown);
    EXPECT_NE(rig.opened("jobs"), id);  // a zombie of the old one can't be taken for the new one
    EXPECT_EQ(rig.state.find("jobs")->last, 0u);
}

TEST(State, AFullTableTakesNoMoreUntilTheEntryNamesWhoGoes) {
    Rig rig;
    std::vector<uint64_t> ids;
    for (int i = 0; i < 8; ++i) ids.push_back(rig.opened());
    EXPECT_EQ(rig(rig.log.open()).producer, Did::full);
    EXPECT_EQ(rig.state.producers(), 8u);
    Effects effects = rig(rig.log.open("jobs", {ids[3], 777, ids[5]}));
    EXPECT_EQ(effects.producer, Did::opened);
    EXPECT_EQ(effects.expired, (std::vector<uint64_t>{ids[3], ids[5]}));
    EXPECT_EQ(rig.state.producers(), 7u);
    EXPECT_EQ(rig.state.find(ids[3]), nullptr);
    // A known name needs no room.
    rig.opened();
    EXPECT_EQ(rig(rig.log.open("jobs")).producer, Did::opened);
}

// No leader makes such an entry. Applied, the long name would make a state that can't be loaded again.
TEST(State, AnOpeningBeyondTheBoundsChangesNothing) {
    Rig rig;
    const uint64_t id = rig.opened();
    ProducerTable table(rig.state);
    for (const LoggedEntry& entry :
         {rig.log.open(std::string(kProducerNameBytesMax + 1, 'x')),
          rig.log.open("jobs", std::vector<uint64_t>(kForgottenAtOnceMax + 1, id))}) {
        table.push(entry.header, entry.body);
        EXPECT_EQ(table.producers(), 1u);
        EXPECT_EQ(rig(entry).producer, Did::none);
        EXPECT_NE(rig.state.find(id), nullptr);
    }
}

TEST(State, IdleOnesByLogTimeUnnamedFirstLongestFirst) {
    Rig rig;
    rig.log.now_ms = 1000;
    uint64_t named = rig.opened("a"), first = rig.opened();
    rig.log.now_ms = 1010;
    uint64_t second = rig.opened();
    rig.log.now_ms = 1020;
    rig(rig.log.batch(first, 1, 1));
    rig.log.now_ms = 1050;
    uint64_t fresh = rig.opened();
    EXPECT_TRUE(rig.state.idle(1099, 10).empty());
    EXPECT_EQ(rig.state.idle(1120, 10), (std::vector<uint64_t>{second, first, named}));
    EXPECT_EQ(rig.state.idle(1120, 1), (std::vector<uint64_t>{second}));
    EXPECT_EQ(rig.state.idle(9000, 10), (std::vector<uint64_t>{second, first, fresh, named}));
    EXPECT_TRUE(rig.state.idle(0, 10).empty());
}

TEST(State, MembersIdsStayUsedAndTheNewestConfigurationsAreKept) {
    State state(kSmall, LogPoint{}, 2, StateLog::configuration({1, 2}));
    StateLog log;
    for (uint64_t id = 3; id < 20; ++id) apply(state, log.members({1, id}));
    EXPECT_EQ(state.used_ids().size(), 19u);
    EXPECT_TRUE(state.used_ids().contains(NodeId{2}));
    EXPECT_EQ(state.configs().size(), State::kConfigsKept);
    EXPECT_EQ(state.configs().rbegin()->first, Index{17});
    apply(state, log.add(EntryKind::membership, {}));  // can't be read: changes nothing
    EXPECT_EQ(state.configs().rbegin()->first, Index{17});
    EXPECT_EQ(state.applied(), Index{18});
}

TEST(State, TheFeatureLevelNeverFalls) {
    State state(kSmall, LogPoint{}, 1);
    StateLog log;
    EXPECT_EQ(apply(state, log.feature(2)).feature_level, 2u);
    EXPECT_EQ(state.feature_level(), 2u);
    EXPECT_FALSE(apply(state, log.feature(1)).feature_level);
    EXPECT_FALSE(apply(state, log.feature(2)).feature_level);
    EXPECT_EQ(state.feature_level(), 2u);
    EXPECT_FALSE(apply(state, log.add(EntryKind::command, std::vector<std::byte>(3))).feature_level);
    EXPECT_EQ(state.feature_level(), 2u);
}

StateLimits drawn(Random& random) {
    return {.producers_max = 1 + random.below(10),
            .answers_each_max = 1 + random.below(100),
            .answers_all_max = 1 + random.below(300),
            .producer_idle_ms = random.below(200),
            .archive = {.bytes = 1 + random.below(3000),
                        .entries = 1 + random.below(40),
                        .marks_max = 4 + random.below(30)},
            .retain = {.cursors_max = 1 + random.below(6),
                       .checkpoints_max = 1 + random.below(4),
                       .uploads_max = 1 + random.below(3),
                       .upload_distance = random.below(4000)},
            .names_max = random.below(4)};
}

// Two members with the same entries are equal, and one that was stopped at any point and read its store is
// too: load invents nothing.
TEST(State, EqualOnEveryMemberAlsoAfterALoadAtAnyPoint) {
    for (uint64_t seed = 1; seed <= 40; ++seed) {
        Random random(seed);
        StateLimits limits = drawn(random);
        StateLog log;
        Configuration genesis = StateLog::configuration({1});
        State one(limits, LogPoint{}, 1, genesis), other(limits, LogPoint{}, 1, genesis);
        snapshot::MemoryStore store;
        for (int i = 0; i < 1500; ++i) {
            LoggedEntry entry = anything(log, one, random);
            apply(one, entry);
            apply(other, entry);
            if (random.below(30) == 0) {
                replace_content(store, other.content()).value();
                other = reloaded(limits, store);
            }
            ASSERT_EQ(one.digest(), other.digest()) << seed << " " << i;
            ASSERT_EQ(one.answers(), other.answers());
            ASSERT_LE(one.bytes(), State::bytes_max(limits));
            ASSERT_EQ(one.applied(), log.end.index);
        }
    }
}

TEST(State, ADigestTellsStatesApart) {
    Rig a, b;
    a.opened("x");
    b.opened("y");
    EXPECT_NE(a.state.digest(), b.state.digest());
    Rig c, d;
    uint64_t id = c.opened();
    d.opened();
    EXPECT_EQ(c.state.digest(), d.state.digest());
    c(c.log.batch(id, 1, 1));
    d(d.log.batch(0, 0, 0));
    EXPECT_NE(c.state.digest(), d.state.digest());
}

// A store's content is foreign bytes: each way in which it can't be is found, and none crashes.
TEST(State, AChangedStoreIsDamageOrAnotherStateAndNeverACrash) {
    Random random(3);
    StateLimits limits{.producers_max = 8,
                       .answers_each_max = 20,
                       .answers_all_max = 100,
                       .producer_idle_ms = 100,
                       .archive = {.bytes = 3000},
                       .names_max = 3};
    Rig rig(limits);
    auto something_of_all = [&] {
        const Retained& retained = rig.state.retained();
        return rig.state.producers() > 1 && rig.state.answers() > 3 && retained.cursors().size() > 2 &&
               retained.checkpoints().size() > 1 && rig.state.former_names().size() > 1 &&
               rig.state.archives().marks().size() > 3;
    };
    for (int i = 0; i < 1200 || (i < 20'000 && !something_of_all()); ++i)
        rig(anything(rig.log, rig.state, random));
    ASSERT_TRUE(something_of_all());
    snapshot::MemoryStore whole;
    whole.write(rig.state.content()).value();
    uint64_t refused = 0, taken = 0;
    for (const auto& [key, value] : whole.keys) {
        for (size_t at = 0; at < value.size(); ++at) {
            snapshot::MemoryStore store = whole;
            store.keys[key][at] = static_cast<char>(value[at] ^ (1 << random.below(8)));
            auto loaded = State::load(limits, store);
            ++(loaded ? taken : refused);
            EXPECT_TRUE(loaded || loaded.error().code == Errc::damaged);
            store.keys[key] = value.substr(0, at);
            EXPECT_FALSE(std::string_view("afcmtkg").find(key[0]) != std::string_view::npos &&
                         State::load(limits, store));
        }
        snapshot::MemoryStore store = whole;
        store.keys.erase(key);
        EXPECT_FALSE(key[0] == 'f' && State::load(limits, store));
    }
    EXPECT_GT(refused, taken / 10);
    snapshot::MemoryStore store = whole;
    store.keys["z/unknown"] = "";
    EXPECT_FALSE(State::load(limits, store));
    StateLimits other = limits;
    other.answers_all_max += 64;
    EXPECT_EQ(State::load(other, whole).error().code, Errc::damaged);
    EXPECT_EQ(State::load(limits, snapshot::MemoryStore{}).error().code, Errc::not_found);
}

// P7: what it takes is bounded, whatever the producers do. Measured by the allocator where it is the C
// library's own; a sanitizer's says nothing, and there the reckoning alone is held to the bound.
TEST(State, MemoryOfTenThousandProducersStaysWithinItsBound) {
    StateLimits limits;
    StateLog log;
    struct mallinfo2 before = mallinfo2();
    auto state = std::make_unique<State>(limits, LogPoint{}, 2);
    std::vector<uint64_t> ids;
    for (uint64_t i = 0; i < limits.producers_max; ++i) {
        std::string name = std::to_string(i);
        name.insert(0, kProducerNameBytesMax - name.size(), 'p');
        ids.push_back(apply(*state, log.open(name)).producer_id);
    }
    EntryHeader header{};
    header.kind = EntryKind::batch;
    header.record_count = 1;
    header.producer_epoch = 1;
    for (uint64_t i = 0; i < 2 * limits.answers_all_max; ++i) {
        header.index = raw(state->applied()) + 1;
        header.lsn_first = raw(state->point().lsn_next);
        header.producer = ids[i % ids.size()];
        header.sequence = i / ids.size() + 1;
        ASSERT_EQ(state->apply(header, {}).producer, Did::none);
    }
    EXPECT_EQ(state->producers(), limits.producers_max);
    EXPECT_GE(state->answers(), limits.answers_all_max * 7 / 8);
    EXPECT_LE(state->answers(), limits.answers_all_max + limits.producers_max);
    EXPECT_LE(state->bytes(), State::bytes_max(limits));
    EXPECT_LE(State::bytes_max(limits), 56u << 20);
    struct mallinfo2 after = mallinfo2();
    const uint64_t measured = after.uordblks + after.hblkhd - before.uordblks - before.hblkhd;
    RecordProperty("measured_bytes", std::to_string(measured));
    RecordProperty("reckoned_bytes", std::to_string(state->bytes()));
#ifndef RAFTD_SANITIZED  // its allocator isn't counted
    EXPECT_LE(measured, State::bytes_max(limits));
    EXPECT_GE(measured, state->bytes() * 3 / 4);
#endif
    snapshot::MemoryStore store;
    store.write(state->content()).value();
    EXPECT_EQ(reloaded(limits, store).digest(), state->digest());
}

// By a forged backup; the next name would get a number that is taken.
TEST(FormerNames, ANumberMustBeFree) {
    snapshot::StateHeader header{};
    header.names_given = UINT64_MAX;
    EXPECT_FALSE(FormerNames(10).load(header, {}));
    header.names_given = 5;
    EXPECT_TRUE(FormerNames(10).load(header, {}));
}

}  // namespace
}  // namespace raftd::daemon
