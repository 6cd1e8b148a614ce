// A fixture for the tests of rules, floors and plans. It saves and reloads the state after every command.
#pragma once

#include <google/protobuf/text_format.h>
#include <gtest/gtest.h>

#include "base/format.h"
#include "tests/support/memory_store.h"
#include "tests/support/state_log.h"

namespace raftd::snapshot {

struct RuleState : testing::Test {
    state::StateLimits limits{.topic_retention = {.rules_max = 6}};
    state::State state{limits, {}, kFirstFeatureLevel};
    daemon::StateLog log;

    /// Applies a request in text format, and checks that the state survives being saved. Returns false if the request
    /// was rejected or ignored.
    bool apply(const std::string& text) {
        pb::Request request;
        EXPECT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &request)) << text;
        return apply(request);
    }
    bool apply(const pb::Request& request) {
        const state::ApplyResult result = apply(log.add_request(request));
        return result.topic_retention && !result.topic_retention->is_rejected;
    }
    state::ApplyResult apply(const daemon::LoggedEntry& entry) {
        const state::ApplyResult result = daemon::apply(state, entry);
        EXPECT_TRUE(state.check_invariants());
        MemoryStore store;
        EXPECT_TRUE(store.write(state.encode()));
        Result<state::State> loaded = state::State::load(limits, store);
        EXPECT_TRUE(loaded && loaded->digest() == state.digest()) << "entry " << entry.header.index;
        if (loaded) state = std::move(*loaded);
        return result;
    }
    bool set(const std::string& pattern, uint64_t age_ms = 0) {
        return apply(fmt::format("change_rule {{ pattern: '{}' age_ms: {} }}", pattern, age_ms));
    }
    bool remove(const std::string& pattern) {
        return apply(fmt::format("change_rule {{ op: REMOVE pattern: '{}' }}", pattern));
    }
    state::NamedTopic topic(const std::string& name) {
        if (state.topics().find(name) == nullptr) apply("create_topics { names: '" + name + "' }");
        return *state.topics().describe(state.topics().find(name)->id);
    }
    std::string rule_of(const std::string& name) {
        const state::NamedTopic found = topic(name);
        const auto* rule = state.topic_retention().rule_of(found);
        return rule != nullptr ? rule->first.text() : "";
    }
    /// Appends ten records to the topic and ends the archive.
    void append(const std::string& name) {
        daemon::apply(state, log.topic_records(topic(name).record, 10));
        apply("take_snapshot {}");
    }
    void trim(uint64_t before) { apply(fmt::format("trim {{ before: {} }}", before)); }
    uint64_t lsn_floor(const std::string& name) { return raw(state::floor_of(topic(name), state.trim_point()).lsn); }
    bool change(const std::string& name, const std::string& settings) {
        return apply(fmt::format("change_settings {{ topic: {} settings {{ {} }} }}", topic(name).record.id, settings));
    }
    bool trim_topic(const std::string& name, const std::string& fields) {
        return apply(fmt::format("trim_topic {{ topic: {} {} }}", topic(name).record.id, fields));
    }
};

}  // namespace raftd::snapshot
