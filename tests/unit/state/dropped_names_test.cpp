// Tests the filter of dropped producer names. If it omitted a name, a job would append its input a second time. If it
// matched too many, no new name could append a file.
// The fixture reloads the state after every entry.
#include <gtest/gtest.h>

#include "state/state_format.h"
#include "tests/unit/state/rule_state.h"

namespace raftd::snapshot {
namespace {

struct DroppedNamesState : RuleState {
    void SetUp() override {
        limits.evicted_max = 0;
        state = state::State(limits, {}, state::kDroppedNamesLevel - 1);
    }
    void raise_level() { apply(log.raise_feature(state::kDroppedNamesLevel)); }
    const state::Producer& open(const std::string& name, uint64_t owner) {
        pb::Command command;
        command.mutable_request()->mutable_open_producer()->set_name(name);
        command.set_owner(owner);
        const uint64_t id = apply(log.add(command)).producer.id;
        return *state.producers().find(id);
    }
    /// Appends under `name`, and closes the producer, which drops the name.
    void run_job(const std::string& name, uint64_t owner = 0) {
        const uint64_t id = open(name, owner).id;
        apply(log.batch(id, 1, 1));
        apply(log.close_producer(id, 1));
    }
    bool is_uncertain(const std::string& name, uint64_t owner = 0) { return open(name, owner).history_unknown; }
};

TEST_F(DroppedNamesState, OnlyADroppedNameIsUncertain) {
    raise_level();
    run_job("old");
    EXPECT_TRUE(is_uncertain("old"));
    EXPECT_FALSE(is_uncertain("new"));
}

TEST_F(DroppedNamesState, OwnerThatLostNamesBeforeTheRaiseStaysUncertain) {
    run_job("early", 1);
    EXPECT_FALSE(state.encode().keys.contains(state::state_key(state::kDroppedNameKeys, 0)));
    raise_level();
    run_job("late", 1);
    run_job("other", 2);
    EXPECT_TRUE(is_uncertain("early", 1));
    EXPECT_FALSE(is_uncertain("new", 2));
}

TEST_F(DroppedNamesState, RestoreKeepsTheFilterAndAddsTheNamesThatItDrops) {
    raise_level();
    run_job("closed");
    apply(log.batch(open("open", 0).id, 1, 1));
    apply(log.take_snapshot());
    ASSERT_TRUE(state.cut_off(state::LaterEntries(log.end), state.archives().marks().back().number));
    EXPECT_TRUE(is_uncertain("closed"));
    EXPECT_TRUE(is_uncertain("open"));
    EXPECT_FALSE(is_uncertain("new"));
}

TEST_F(DroppedNamesState, LoadRejectsAnInvalidFilter) {
    raise_level();
    run_job("old");
    const std::string key = state::state_key(state::kDroppedNameKeys, 0), block = state.encode().keys.at(key).value();
    const auto loads_with = [&](const std::string& changed_key, const std::optional<std::string>& value) {
        MemoryStore store;
        const state::StoreBatch content = state.encode();
        EXPECT_TRUE(store.write(content) && store.write({{{changed_key, value}}, content.marker}));
        return state::State::load(limits, store).has_value();
    };
    EXPECT_TRUE(loads_with(key, block));
    EXPECT_FALSE(loads_with(key, std::nullopt));
    EXPECT_FALSE(loads_with(key, block + "x"));
    EXPECT_FALSE(loads_with(key, std::string(block.size(), '\0')));
    EXPECT_FALSE(loads_with(state::state_key(state::kDroppedNameKeys, 1), block));
}

void drop_name(state::EvictedProducers& names, uint64_t owner, const std::string& name) {
    names.add(owner, name, 1, 1, nullptr);
    names.enforce_limit(state::kDroppedNamesLevel);
}

TEST(DroppedNames, FullFilterAffectsOnlyOwnersThatHaveLostNames) {
    state::EvictedProducers names(0);
    for (int number = 0; number < 60'000; ++number) drop_name(names, 1, std::to_string(number));
    ASSERT_TRUE(names.may_have_dropped(1, "new"));
    EXPECT_FALSE(names.may_have_dropped(2, "new"));
    EXPECT_LE(names.memory_bytes(), state::EvictedProducers::memory_bytes_max(0));
}

TEST(DroppedNames, FilterAlsoCoversOwnersBeyondThoseThatAreTracked) {
    state::EvictedProducers names(0);
    for (uint64_t owner = 1; owner <= 1100; ++owner) drop_name(names, owner, std::to_string(owner));
    EXPECT_TRUE(names.may_have_dropped(1100, "1100"));
    EXPECT_FALSE(names.may_have_dropped(1100, "new"));
}

// The digest pins the hashing, because a stored filter would omit its names after any change.
TEST(DroppedNames, HasEveryNameAndFewOthers) {
    constexpr uint64_t kNames = 500'000;
    const uint64_t names_max = state::StateLimits{}.evicted_max;
    state::DroppedNames filter(names_max);
    EXPECT_EQ(filter.memory_bytes(), 0U);

    const auto hash_of = [](uint64_t number) { return checksum(std::as_bytes(std::span(&number, 1))); };
    for (uint64_t number = 0; number < kNames; ++number) filter.add(hash_of(number));
    uint64_t omitted = 0, mistaken = 0;
    for (uint64_t number = 0; number < kNames; number += 5) {
        omitted += filter.may_contain(hash_of(number)) ? 0U : 1U;
        mistaken += filter.may_contain(hash_of(kNames + number)) ? 1U : 0U;
    }
    EXPECT_EQ(omitted, 0U);
    EXPECT_LT(mistaken, kNames / 5 / 1000);
    EXPECT_EQ(filter.memory_bytes(), filter.memory_bytes_max());

    state::StoreBatch content;
    filter.encode_into(content);
    EXPECT_EQ(content.digest(), 6394689360970251355U);
}

}  // namespace
}  // namespace raftd::snapshot
