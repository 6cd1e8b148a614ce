// Tests what feature level 6 adds to the producers: the ends of epochs, the holder, results that outlast other traffic,
// and the names that a restore keeps. Below that level, a log must have the effects that it had in version 0.5.0.
#include <gtest/gtest.h>

#include "state/state_format.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"

namespace raftd::daemon {
namespace {

using state::kEpochEndsLevel;

struct EpochsRig {
    static constexpr state::StateLimits kLimits{.producers_max = 8, .results_each_max = 5, .results_total_max = 16};

    explicit EpochsRig(uint32_t level) : state(kLimits, LogPoint{}, level) {}
    const state::Producer& find(uint64_t id) const { return *state.producers().find(id); }
    uint64_t run(const LoggedEntry& entry) { return apply(state, entry).producer.id; }
    void append(uint64_t id) { run(log.batch(id, find(id).epoch, find(id).last_sequence + 1)); }
    snapshot::MemoryStore save() const {
        snapshot::MemoryStore store;
        EXPECT_TRUE(store.write(state.encode()));
        return store;
    }

    StateLog log;
    state::State state;
};

TEST(ProducerEpochs, NamedProducerKeepsTheEndsOfItsLatestEpochs) {
    EpochsRig rig(kEpochEndsLevel - 1);
    const uint64_t id = rig.run(rig.log.open_producer("job")), unnamed = rig.run(rig.log.open_producer());
    rig.append(id);
    rig.run(rig.log.open_producer("job"));
    EXPECT_FALSE(rig.save().keys.contains(state::state_key(state::kEpochHistoryKeys, id)));

    // Each epoch has one batch, so it ends at its own number.
    rig.run(rig.log.raise_feature(kEpochEndsLevel));
    for (uint32_t ended = 2; ended < 80; ++ended) {
        rig.append(id);
        rig.run(rig.log.open_producer("job"));
        rig.state = state::State::load(rig.kLimits, rig.save()).value();
        EXPECT_EQ(rig.find(id).epochs.holder, ended + 1);
        for (uint32_t epoch = 0; epoch <= ended + 2; ++epoch) {
            const bool is_known = epoch >= 2 && epoch <= ended && ended - epoch < state::kEpochEndsMax;
            ASSERT_EQ(rig.find(id).end_of(epoch), is_known ? std::optional<uint64_t>(epoch) : std::nullopt);
        }
    }

    rig.run(rig.log.open_producer({}, {}, unnamed));
    const uint64_t proxied = rig.run(rig.log.open_proxied("kafka"));
    EXPECT_EQ(std::pair(rig.find(unnamed).epochs.holder, rig.find(proxied).epochs.holder), std::pair(0u, 0u));
}

// The bytes are the stored format of level 6: the holder 2, and the end 1 of the first epoch.
TEST(ProducerEpochs, StoredHistoryHasAFixedFormatAndIsValidated) {
    EpochsRig rig(kEpochEndsLevel);
    const uint64_t id = rig.run(rig.log.open_producer("job"));
    rig.append(id);
    rig.run(rig.log.open_producer("job"));
    const std::string key("h/\0\0\0\0\0\0\0\1", 10), holder("\2\0\0\0", 4), end("\1\0\0\0\0\0\0\0", 8);
    EXPECT_EQ(rig.save().keys[key], holder + end);

    const std::string values[] = {"", std::string(4, '\0') + end, holder + "x", holder + end + end,
                                  holder + holder + holder};
    for (const std::string& value : values) {
        snapshot::MemoryStore store = rig.save();
        store.keys[key] = value;
        EXPECT_FALSE(state::State::load(rig.kLimits, store)) << value.size();
    }
}

TEST(ProducerEpochs, ResultsExpireOnlyIfTheTableIsNearlyFull) {
    for (const uint32_t level : {kEpochEndsLevel - 1, kEpochEndsLevel}) {
        EpochsRig rig(level);
        std::vector<uint64_t> ids;
        for (int i = 0; i < 5; ++i) ids.push_back(rig.run(rig.log.open_producer()));
        for (int i = 0; i < 100; ++i) rig.append(ids[i < 3 ? 0 : 1]);
        EXPECT_EQ(rig.find(ids[0]).results.size(), level == kEpochEndsLevel ? 3u : 1u);

        for (size_t i = 0; i < 100; ++i) {
            rig.append(ids[1 + i % 4]);
            ASSERT_LE(rig.state.producers().result_count(), rig.kLimits.results_total_max + ids.size());
        }
        EXPECT_EQ(rig.find(ids[0]).results.size(), 1u);
    }
}

// A name whose count was lost must never look new, because its job would then append everything again.
TEST(ProducerEpochs, RestoreKeepsTheCountOfANameOrMarksItForGood) {
    StateLog log;
    state::ProducerRegistry producers(EpochsRig::kLimits.producer_limits());
    const auto run = [&](const LoggedEntry& entry) {
        state::ProducerResult result;
        producers.track_entry(entry.header);
        if (entry.header.kind == EntryKind::command)
            return producers.apply_command(entry.header, state::decode_command(entry.body), kEpochEndsLevel).id;
        producers.apply_batch(entry.header, result);
        return result.id;
    };

    std::map<std::string, uint64_t> ids;
    for (const char* name : {"early", "early closed", "late", "late closed"})
        ids[name] = run(log.batch(run(log.open_producer(name)), 1, 1, 10));
    const Index point = log.end.index;
    for (const char* name : {"late", "late closed"}) run(log.batch(ids[name], 1, 2));
    for (const char* name : {"early closed", "late closed"}) run(log.close_producer(ids[name], 1));
    producers.cut_off(point, kEpochEndsLevel);

    // Each round opens the names, appends to them, and removes them again.
    for (uint64_t round = 0; round < 3; ++round)
        for (const std::string_view name : {"early", "early closed", "late", "late closed", "new"}) {
            const state::Producer& opened = *producers.find(run(log.open_producer(std::string(name))));
            const uint64_t restored = name.starts_with("early") ? 10 : 0;
            EXPECT_EQ(opened.records, (name.starts_with("late") ? state::kLostCount : restored) + round) << name;
            EXPECT_FALSE(opened.history_unknown) << name;
            run(log.batch(opened.id, 1, opened.last_sequence + 1, 1));
            run(log.close_producer(opened.id, 1));
        }
}

}  // namespace
}  // namespace raftd::daemon
