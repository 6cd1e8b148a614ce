#include "state/state.h"
#include "base/features.h"
#include "base/format.h"

#include <gtest/gtest.h>
#include <malloc.h>

#include "base/random.h"
#include "state/state_format.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"
#include "tests/unit/state/random_entry.h"

namespace raftd::daemon {
namespace {

using ProducerEffect = state::ProducerChange;
constexpr state::StateLimits kSmallLimits{
    .producers_max = 8, .results_each_max = 5, .results_total_max = 12, .producer_idle_ms = 100};

struct StateFixture {
    explicit StateFixture(const state::StateLimits& limits = kSmallLimits) : state(limits, LogPoint{}, 2) {}
    state::ApplyResult operator()(const LoggedEntry& entry) { return apply(state, entry); }
    uint64_t open_producer(std::string name = {}) { return (*this)(log.open_producer(std::move(name))).producer.id; }
    StateLog log;
    state::State state;
};

state::State reload_state(const state::StateLimits& limits, const state::Store& store) {
    auto loaded = state::State::load(limits, store);
    EXPECT_TRUE(loaded) << loaded.error().message;
    return std::move(*loaded);
}

TEST(State, ProducerIdIsIndexOfRegistration) {
    StateFixture fixture;
    fixture(fixture.log.add(EntryKind::noop, {}));
    state::ApplyResult effects = fixture(fixture.log.open_producer("jobs"));
    EXPECT_EQ(effects.producer.change, ProducerEffect::opened);
    EXPECT_EQ(effects.producer.id, 2u);
    const state::Producer* producer = fixture.state.producers().find("jobs");
    ASSERT_NE(producer, nullptr);
    EXPECT_EQ(producer, fixture.state.producers().find(2));
    EXPECT_EQ(producer->epoch, 1u);
    EXPECT_EQ(producer->last_sequence, 0u);
    EXPECT_EQ(producer->opened_index, 2u);
    EXPECT_EQ(fixture.state.producers().find(1), nullptr);
    EXPECT_EQ(fixture.state.producers().find("others"), nullptr);
}

// An older process with the same name must be fenced, and the new process must resume where it stopped.
TEST(State, ReopenRaisesEpochAndKeepsSequence) {
    StateFixture fixture;
    uint64_t id = fixture.open_producer("jobs");
    fixture(fixture.log.batch(id, 1, 1, 10));
    EXPECT_EQ(fixture.open_producer("jobs"), id);
    EXPECT_EQ(fixture.state.producers().find(id)->epoch, 2u);
    EXPECT_EQ(fixture.state.producers().find(id)->last_sequence, 1u);
    EXPECT_EQ(fixture.state.producers().find(id)->records, 10u);
    EXPECT_EQ(fixture(fixture.log.batch(id, 1, 2)).producer.change, ProducerEffect::unknown);
    EXPECT_EQ(fixture.state.producers().find(id)->last_sequence, 1u);
    EXPECT_EQ(fixture(fixture.log.batch(id, 2, 2)).producer.change, ProducerEffect::none);
    EXPECT_EQ(fixture.state.producers().find(id)->last_sequence, 2u);
    EXPECT_EQ(fixture(fixture.log.open_producer({}, {}, id)).producer.id, id);
    EXPECT_EQ(fixture.state.producers().find(id)->epoch, 3u);
    EXPECT_EQ(fixture(fixture.log.open_producer({}, {}, 999)).producer.change, ProducerEffect::unknown);
}

// An evicted name resumes its history however long ago it was evicted. Below level 7, once names beyond the limit are
// forgotten, the history of every new name is unknown, because it could be one of them.
TEST(State, EvictedNameResumesOrHasUnknownHistory) {
    state::StateLimits limits = kSmallLimits;
    limits.evicted_max = 2;
    StateFixture fixture(limits);
    std::vector<uint64_t> ids;
    for (const char* name : {"a", "b", "c"}) {
        ids.push_back(fixture.open_producer(name));
        fixture(fixture.log.batch(ids.back(), 1, 1, 10));
        fixture(fixture.log.batch(ids.back(), 1, 2, 5));
    }
    fixture(fixture.log.open_producer({}, {ids[0], ids[1]}));
    EXPECT_EQ(fixture.state.producers().find("b"), nullptr);
    const uint64_t reopened = fixture.open_producer("b");
    EXPECT_NE(reopened, ids[1]) << "a delayed append with the old id would commit";
    EXPECT_EQ(fixture.state.producers().find(reopened)->records, 15u);
    EXPECT_FALSE(fixture.state.producers().find(fixture.open_producer("new"))->history_unknown)
        << "all names are known";
    fixture(fixture.log.open_producer({}, {reopened, ids[2]}));
    EXPECT_TRUE(fixture.state.producers().find(fixture.open_producer("a"))->history_unknown);
    EXPECT_TRUE(fixture.state.producers().find(fixture.open_producer("another"))->history_unknown)
        << "indistinguishable from the forgotten `a`";
    EXPECT_FALSE(fixture.state.producers().find(fixture.open_producer())->history_unknown);
}

TEST(State, UnnamedProducersAreDistinct) {
    StateFixture fixture;
    EXPECT_NE(fixture.open_producer(), fixture.open_producer());
    EXPECT_EQ(fixture.state.producers().count(), 2u);
    EXPECT_EQ(fixture.state.producers().find(""), nullptr);
}

TEST(State, BatchWithWrongProducerEpochOrSequenceHasNoEffect) {
    StateFixture fixture;
    uint64_t id = fixture.open_producer();
    fixture(fixture.log.batch(id, 1, 1));
    uint64_t records = fixture.state.producers().find(id)->records;
    for (const auto& entry : {std::tuple{id, 1u, 1ul}, {id, 1u, 3ul}, {id, 2u, 2ul}, {id + 50, 1u, 1ul}}) {
        auto [producer, epoch, sequence] = entry;
        EXPECT_EQ(fixture(fixture.log.batch(producer, epoch, sequence)).producer.change, ProducerEffect::unknown);
        EXPECT_EQ(fixture.state.producers().find(id)->last_sequence, 1u);
        EXPECT_EQ(fixture.state.producers().find(id)->records, records);
    }
    EXPECT_EQ(fixture(fixture.log.batch(0, 0, 0)).producer.change, ProducerEffect::none);
}

TEST(State, BatchResultMatchesLogEntry) {
    StateFixture fixture;
    uint64_t id = fixture.open_producer();
    fixture.log.now_ms = 5000;
    fixture.log.term = Term{3};
    LoggedEntry first = fixture.log.batch(id, 1, 1, 4), second = fixture.log.batch(id, 1, 2, 2);
    fixture(first);
    fixture(second);
    const state::BatchResult* response = fixture.state.producers().find(id)->result_of(1);
    ASSERT_NE(response, nullptr);
    EXPECT_EQ(response->index, first.header.index);
    EXPECT_EQ(response->lsn_first, 1u);
    EXPECT_EQ(response->term, 3u);
    EXPECT_EQ(response->timestamp_ms, 5000u);
    EXPECT_EQ(response->record_count, 4u);
    EXPECT_EQ(response->body_checksum, first.header.body_checksum);
    EXPECT_EQ(fixture.state.producers().find(id)->result_of(2)->lsn_first, 5u);
    EXPECT_EQ(fixture.state.producers().find(id)->result_of(3), nullptr);
    EXPECT_EQ(fixture.state.producers().find(id)->result_of(0), nullptr);
}

TEST(State, LimitsResultsPerProducer) {
    StateFixture fixture;
    uint64_t id = fixture.open_producer();
    for (uint64_t sequence = 1; sequence <= 9; ++sequence) fixture(fixture.log.batch(id, 1, sequence));
    for (uint64_t sequence = 1; sequence <= 9; ++sequence)
        EXPECT_EQ(fixture.state.producers().find(id)->result_of(sequence) != nullptr, sequence > 4) << sequence;
    EXPECT_EQ(fixture.state.producers().result_count(), 5u);
}

// Results expire in log order, which is the same on every member. Each producer keeps its latest result, so
// that a resuming client can check that its input is unchanged.
TEST(State, OldResultsExpireExceptLatestOfEachProducer) {
    StateFixture fixture;
    uint64_t a = fixture.open_producer(), b = fixture.open_producer();
    for (uint64_t sequence = 1; sequence <= 4; ++sequence) fixture(fixture.log.batch(a, 1, sequence));
    EXPECT_NE(fixture.state.producers().find(a)->result_of(1), nullptr);
    for (uint64_t sequence = 1; sequence <= 30; ++sequence) fixture(fixture.log.batch(b, 1, sequence));
    EXPECT_EQ(fixture.state.producers().find(a)->result_of(3), nullptr);
    ASSERT_NE(fixture.state.producers().find(a)->result_of(4), nullptr);
    EXPECT_EQ(fixture.state.producers().find(a)->result_of(4)->index, 6u);
    EXPECT_EQ(fixture.state.producers().result_count(), 1 + kSmallLimits.results_each_max);
    fixture(fixture.log.batch(a, 1, 5));
    EXPECT_EQ(fixture.state.producers().find(a)->result_of(5)->index, 37u);
}

TEST(State, FindsRecentResultsOfManyProducers) {
    state::StateLimits limits{.producers_max = 50, .results_each_max = 300, .results_total_max = 4000};
    StateFixture fixture(limits);
    Random random(7);
    std::vector<uint64_t> ids, last(50);
    std::map<std::pair<uint64_t, uint64_t>, uint64_t> index_of;  // keyed by (producer, sequence)
    for (int i = 0; i < 50; ++i) ids.push_back(fixture.open_producer());
    for (int i = 0; i < 20000; ++i) {
        size_t producer = random.below(random.below(2) == 0 ? 3 : 50);
        LoggedEntry entry = fixture.log.batch(ids[producer], 1, ++last[producer]);
        fixture(entry);
        index_of[{ids[producer], last[producer]}] = entry.header.index;
        ASSERT_LE(fixture.state.producers().result_count(), 4000u + 50);
    }
    uint64_t kept = 0;
    for (size_t producer = 0; producer < 50; ++producer)
        for (uint64_t sequence = 1; sequence <= last[producer]; ++sequence) {
            const uint64_t index = index_of[{ids[producer], sequence}];
            const bool recent = last[producer] - sequence < 300 && index + 3500 > raw(fixture.state.applied());
            const state::BatchResult* response = fixture.state.producers().find(ids[producer])->result_of(sequence);
            ASSERT_TRUE(response != nullptr || !recent) << producer << " " << sequence;
            if (response == nullptr) continue;
            ASSERT_EQ(response->index, index);
            ++kept;
        }
    EXPECT_EQ(kept, fixture.state.producers().result_count());
}

TEST(State, CloseRequiresCurrentEpoch) {
    StateFixture fixture;
    uint64_t id = fixture.open_producer("jobs");
    fixture(fixture.log.batch(id, 1, 1));
    fixture.open_producer("jobs");
    EXPECT_EQ(fixture(fixture.log.close_producer(id, 1)).producer.change, ProducerEffect::unknown);
    ASSERT_NE(fixture.state.producers().find(id), nullptr);
    EXPECT_EQ(fixture(fixture.log.close_producer(id, 2)).producer.change, ProducerEffect::closed);
    EXPECT_EQ(fixture.state.producers().find(id), nullptr);
    EXPECT_EQ(fixture.state.producers().find("jobs"), nullptr);
    EXPECT_EQ(fixture(fixture.log.batch(id, 2, 2)).producer.change, ProducerEffect::unknown);
    EXPECT_NE(fixture.open_producer("jobs"), id);  // a zombie process must not match the new producer
    EXPECT_EQ(fixture.state.producers().find("jobs")->last_sequence, 0u);
}

TEST(State, FullTableRejectsOpenWithoutEvictions) {
    StateFixture fixture;
    std::vector<uint64_t> ids;
    for (int i = 0; i < 8; ++i) ids.push_back(fixture.open_producer());
    EXPECT_EQ(fixture(fixture.log.open_producer()).producer.change, ProducerEffect::full);
    EXPECT_EQ(fixture.state.producers().count(), 8u);
    state::ApplyResult effects = fixture(fixture.log.open_producer("jobs", {ids[3], 777, ids[5]}));
    EXPECT_EQ(effects.producer.change, ProducerEffect::opened);
    EXPECT_EQ(effects.producer.evicted, (std::vector<uint64_t>{ids[3], ids[5]}));
    EXPECT_EQ(fixture.state.producers().count(), 7u);
    EXPECT_EQ(fixture.state.producers().find(ids[3]), nullptr);
    // Reopening a known name needs no free slot.
    fixture.open_producer();
    EXPECT_EQ(fixture(fixture.log.open_producer("jobs")).producer.change, ProducerEffect::opened);
}

// No leader creates such an entry. If it were applied, the long name would produce a state that cannot be
// loaded.
TEST(State, OpenExceedingLimitsHasNoEffect) {
    StateFixture fixture;
    const uint64_t id = fixture.open_producer();
    for (const LoggedEntry& entry :
         {fixture.log.open_producer(std::string(state::kProducerNameBytesMax + 1, 'x')),
          fixture.log.open_producer("jobs", std::vector<uint64_t>(state::kEvictionsPerCommandMax + 1, id))}) {
        EXPECT_EQ(fixture(entry).producer.change, ProducerEffect::none);
        EXPECT_NE(fixture.state.producers().find(id), nullptr);
    }
}

TEST(State, OrdersIdleProducersUnnamedFirstThenByLogTime) {
    StateFixture fixture;
    fixture.log.now_ms = 1000;
    uint64_t named = fixture.open_producer("a"), first = fixture.open_producer();
    fixture.log.now_ms = 1010;
    uint64_t second = fixture.open_producer();
    fixture.log.now_ms = 1020;
    fixture(fixture.log.batch(first, 1, 1));
    fixture.log.now_ms = 1050;
    uint64_t fresh = fixture.open_producer();
    EXPECT_TRUE(fixture.state.producers().find_idle({LogTime{1000}}, 10).empty());
    EXPECT_EQ(fixture.state.producers().find_idle({LogTime{1021}}, 10), (std::vector<uint64_t>{second, first, named}));
    EXPECT_EQ(fixture.state.producers().find_idle({LogTime{1021}}, 1), (std::vector<uint64_t>{second}));
    EXPECT_EQ(fixture.state.producers().find_idle({LogTime{9000}}, 10),
              (std::vector<uint64_t>{second, first, fresh, named}));
    EXPECT_TRUE(fixture.state.producers().find_idle({LogTime{}}, 10).empty());
}

TEST(State, KeepsAllUsedIdsAndLatestConfigurations) {
    state::State state(kSmallLimits, LogPoint{}, kFirstFeatureLevel, StateLog::configuration({1, 2}));
    StateLog log;
    for (uint64_t id = 3; id < 20; ++id) apply(state, log.change_members({1, id}));
    EXPECT_EQ(state.used_ids().size(), 19u);
    EXPECT_TRUE(state.used_ids().contains(NodeId{2}));
    EXPECT_EQ(state.configs().size(), state::State::kConfigsKept);
    EXPECT_EQ(state.configs().rbegin()->first, Index{17});
    apply(state, log.add(EntryKind::membership, {}));  // undecodable, so it has no effect
    EXPECT_EQ(state.configs().rbegin()->first, Index{17});
    EXPECT_EQ(state.applied(), Index{18});
}

TEST(State, FeatureLevelNeverDecreases) {
    state::State state(kSmallLimits, LogPoint{}, kFirstFeatureLevel);
    StateLog log;
    constexpr uint32_t kNext = kFirstFeatureLevel + 1;
    EXPECT_EQ(apply(state, log.raise_feature(kNext)).feature_level, kNext);
    EXPECT_EQ(state.feature_level(), kNext);
    EXPECT_FALSE(apply(state, log.raise_feature(kFirstFeatureLevel)).feature_level);
    EXPECT_FALSE(apply(state, log.raise_feature(kNext)).feature_level);
    EXPECT_EQ(state.feature_level(), kNext);
    EXPECT_FALSE(apply(state, log.add(EntryKind::command, std::vector<std::byte>(3))).feature_level);
    EXPECT_EQ(state.feature_level(), kNext);
}

state::StateLimits random_limits(Random& random) {
    return {.producers_max = 1 + random.below(10),
            .results_each_max = 1 + random.below(100),
            .results_total_max = 1 + random.below(300),
            .producer_idle_ms = random.below(200),
            .archive = {.bytes = 1 + random.below(3000),
                        .entries = 1 + random.below(40),
                        .marks_max = 4 + random.below(30)},
            .retention = {.cursors_max = 1 + random.below(6),
                          .checkpoints_max = 1 + random.below(4),
                          .uploads_max = 1 + random.below(3),
                          .upload_idle_bytes_max = random.below(4000)},
            .evicted_max = random.below(4)};
}

// Two members that apply the same entries have the same state, even if one reloads from its store at any
// point.
TEST(State, DigestIsUnchangedByReloadAtAnyPoint) {
    for (uint64_t seed = 1; seed <= 40; ++seed) {
        Random random(seed);
        state::StateLimits limits = random_limits(random);
        StateLog log;
        snapshot::ClusterConfig genesis = StateLog::configuration({1});
        const uint32_t level = seed % 2 == 0 ? kFirstFeatureLevel : feature_level_max();
        state::State continuous(limits, LogPoint{}, level, genesis), restarted(limits, LogPoint{}, level, genesis);
        snapshot::MemoryStore store;
        for (int i = 0; i < 1500; ++i) {
            LoggedEntry entry = random_entry(log, continuous, random);
            apply(continuous, entry);
            apply(restarted, entry);
            if (random.below(30) == 0) {
                state::replace_content(store, restarted.encode()).value();
                restarted = reload_state(limits, store);
            }
            ASSERT_EQ(continuous.digest(), restarted.digest()) << seed << " " << i;
            ASSERT_EQ(continuous.producers().result_count(), restarted.producers().result_count());
            ASSERT_LE(continuous.memory_bytes(), state::State::memory_bytes_max(limits));
            ASSERT_EQ(continuous.applied(), log.end.index);
        }
    }
}

TEST(State, DifferentStatesHaveDifferentDigests) {
    StateFixture a, b;
    a.open_producer("x");
    b.open_producer("y");
    EXPECT_NE(a.state.digest(), b.state.digest());
    StateFixture c, d;
    uint64_t id = c.open_producer();
    d.open_producer();
    EXPECT_EQ(c.state.digest(), d.state.digest());
    c(c.log.batch(id, 1, 1));
    d(d.log.batch(0, 0, 0));
    EXPECT_NE(c.state.digest(), d.state.digest());
}

// The content of a store is untrusted. No bit flip, truncation or missing key may cause a crash.
TEST(State, LoadingCorruptStoreNeverCrashes) {
    Random random(3);
    state::StateLimits limits{.producers_max = 8,
                              .results_each_max = 20,
                              .results_total_max = 100,
                              .producer_idle_ms = 100,
                              .archive = {.bytes = 3000},
                              .evicted_max = 3};
    StateFixture fixture(limits);
    auto has_every_kind = [&] {
        const state::RetentionState& retained = fixture.state.retention();
        return fixture.state.producers().count() > 1 && fixture.state.producers().result_count() > 3 &&
               retained.cursors().of_log().size() > 2 && retained.checkpoints().all().size() > 1 &&
               fixture.state.producers().evicted().size() > 1 && fixture.state.archives().marks().size() > 3;
    };
    for (int i = 0; i < 1200 || (i < 20'000 && !has_every_kind()); ++i)
        fixture(random_entry(fixture.log, fixture.state, random));
    ASSERT_TRUE(has_every_kind());
    snapshot::MemoryStore intact;
    intact.write(fixture.state.encode()).value();
    uint64_t rejected = 0, accepted = 0;
    for (const auto& [key, value] : intact.keys) {
        for (size_t at = 0; at < value.size(); ++at) {
            snapshot::MemoryStore store = intact;
            store.keys[key][at] = static_cast<char>(value[at] ^ (1 << random.below(8)));
            auto loaded = state::State::load(limits, store);
            if (loaded)
                ++accepted;
            else
                ++rejected;
            EXPECT_TRUE(loaded || loaded.error().code == Errc::damaged);
            store.keys[key] = value.substr(0, at);
            EXPECT_FALSE(std::string_view("afcmtkg").find(key[0]) != std::string_view::npos &&
                         state::State::load(limits, store));
        }
        snapshot::MemoryStore store = intact;
        store.keys.erase(key);
        EXPECT_FALSE(key[0] == 'f' && state::State::load(limits, store));
    }
    EXPECT_GT(rejected, accepted / 10);
    snapshot::MemoryStore store = intact;
    store.keys["z/unknown"] = "";
    EXPECT_FALSE(state::State::load(limits, store));
    state::StateLimits other_limits = limits;
    other_limits.results_total_max += 64;
    EXPECT_EQ(state::State::load(other_limits, intact).error().code, Errc::damaged);
    EXPECT_EQ(state::State::load(limits, snapshot::MemoryStore{}).error().code, Errc::not_found);
}

// P7: memory is bounded whatever the producers do. Usage is measured with the C library's allocator.
// Sanitizers replace that allocator, so sanitized builds check only the state's own estimate.
TEST(State, MemoryOfTenThousandProducersStaysWithinItsBound) {
    state::StateLimits limits{.proxied_max = 0};
    StateLog log;
    struct mallinfo2 before = mallinfo2();
    auto state = std::make_unique<state::State>(limits, LogPoint{}, kFirstFeatureLevel);
    std::vector<uint64_t> ids;
    for (uint64_t i = 0; i < limits.producers_max; ++i) {
        std::string name = std::to_string(i);
        name.insert(0, state::kProducerNameBytesMax - name.size(), 'p');
        ids.push_back(apply(*state, log.open_producer(name)).producer.id);
    }
    EntryHeader header{};
    header.kind = EntryKind::batch;
    header.record_count = 1;
    header.producer_epoch = 1;
    for (uint64_t i = 0; i < 2 * limits.results_total_max; ++i) {
        header.index = raw(state->applied()) + 1;
        header.lsn_first = raw(state->point().lsn_next);
        header.producer = ids[i % ids.size()];
        header.sequence = i / ids.size() + 1;
        ASSERT_EQ(state->apply(header, {}).producer.change, ProducerEffect::none);
    }
    EXPECT_EQ(state->producers().count(), limits.producers_max);
    EXPECT_GE(state->producers().result_count(), limits.results_total_max * 7 / 8);
    EXPECT_LE(state->producers().result_count(), limits.results_total_max + limits.producers_max);
    EXPECT_LE(state->memory_bytes(), state::State::memory_bytes_max(limits));
    EXPECT_LE(state::State::memory_bytes_max(limits), 163u << 20);
    struct mallinfo2 after = mallinfo2();
    const uint64_t measured = after.uordblks + after.hblkhd - before.uordblks - before.hblkhd;
    RecordProperty("measured_bytes", std::to_string(measured));
    RecordProperty("bound_bytes", std::to_string(state::State::memory_bytes_max(limits)));
    RecordProperty("reckoned_bytes", std::to_string(state->memory_bytes()));
#ifndef RAFTD_SANITIZED  // mallinfo2() does not see a sanitizer's allocator
    EXPECT_LE(measured, state::State::memory_bytes_max(limits));
    EXPECT_GE(measured, state->memory_bytes() * 3 / 4);
#endif
    snapshot::MemoryStore store;
    store.write(state->encode()).value();
    EXPECT_EQ(reload_state(limits, store).digest(), state->digest());
}

// A buffer that kept its peak capacity would let a burst from each producer in turn exceed the bound.
TEST(State, MemoryOfIdleProducersIsReused) {
    const state::StateLimits limits{.producers_max = 200, .results_each_max = 256, .results_total_max = 1024};
    const uint64_t bytes_max = state::State::memory_bytes_max(limits) -
                               state::State::memory_bytes_max({.producers_max = 0, .results_total_max = 0});
    StateFixture fixture(limits);
    const uint64_t bytes_before = fixture.state.memory_bytes();
    for (uint64_t i = 0; i < limits.producers_max; ++i) {
        const uint64_t id = fixture.open_producer();
        for (uint64_t sequence = 1; sequence <= 300; ++sequence) fixture(fixture.log.batch(id, 1, sequence));
        uint64_t slots = 0;
        for (const auto& [each, producer] : fixture.state.producers().all()) {
            slots += producer.results.capacity();
            for (uint64_t sequence = 301 - producer.results.size(); sequence <= 300; ++sequence)
                ASSERT_EQ(producer.result_of(sequence)->sequence_low, sequence);
        }
        ASSERT_LE(slots * sizeof(state::BatchResult), fixture.state.memory_bytes() - bytes_before);
        ASSERT_LE(fixture.state.memory_bytes() - bytes_before, bytes_max);
    }
}

// Each producer has the longest name, all of its results and its own second of last use.
TEST(State, MemoryOfProxiedProducersStaysWithinItsBound) {
    const state::StateLimits limits{.proxied_max = 5000};
    const uint64_t bytes_max =
        state::State::memory_bytes_max(limits) - state::State::memory_bytes_max({.proxied_max = 0});
    EXPECT_LE(bytes_max / limits.proxied_max * state::StateLimits().proxied_max,
              96u << 20);  // docs/reference/operations.md
    StateLog log;
    state::State state(limits, LogPoint{}, kFirstFeatureLevel);
    [[maybe_unused]] const struct mallinfo2 before = mallinfo2();
    for (uint64_t i = 0; i < limits.proxied_max; ++i, log.now_ms += 1000) {
        const uint64_t id = apply(state, log.open_proxied(fmt::format("{:0128}", i))).producer.id;
        for (uint64_t sequence = 1; sequence <= 7; ++sequence) apply(state, log.batch(id, 1, sequence));
    }
#ifndef RAFTD_SANITIZED  // mallinfo2() does not see a sanitizer's allocator
    const struct mallinfo2 after = mallinfo2();
    EXPECT_LE(after.uordblks + after.hblkhd - before.uordblks - before.hblkhd, bytes_max);
#endif
    EXPECT_EQ(apply(state, log.open_proxied("one more")).producer.change, ProducerEffect::full);
    snapshot::MemoryStore store;
    store.write(state.encode()).value();
    const state::State loaded = reload_state(limits, store);
    EXPECT_EQ(loaded.digest(), state.digest());
    EXPECT_EQ(loaded.producers().count_active_proxied({log.time_before(limits.proxied_idle_ms)}), 300u);
    EXPECT_EQ(
        loaded.producers().find_idle_proxied({log.time_before(limits.proxied_idle_ms)}, [](uint64_t) { return true; }),
        1u);
}

TEST(EvictedProducers, AFullTableDropsTheNamesOfTheLargestHolder) {
    state::EvictedProducers names(8);
    names.add(1, "oldest", 1, 1, nullptr);
    for (int number = 0; number < 8; ++number) names.add(0, std::to_string(number), 1, 1, nullptr);
    names.enforce_limit(kFirstFeatureLevel);
    EXPECT_NE(names.find("oldest"), nullptr);
    EXPECT_EQ(names.find("0"), nullptr);
    EXPECT_TRUE(names.may_have_dropped(0, "new"));
    EXPECT_FALSE(names.may_have_dropped(1, "new"));
}

// A forged backup could otherwise make the next evicted name get a number that is already in use.
TEST(EvictedProducers, LoadRejectsExhaustedNumber) {
    state::StateHeader header{};
    header.evicted_last_number = UINT64_MAX;
    EXPECT_FALSE(state::EvictedProducers(10).load(header, {}));
    header.evicted_last_number = 5;
    EXPECT_TRUE(state::EvictedProducers(10).load(header, {}));
}

}  // namespace
}  // namespace raftd::daemon
