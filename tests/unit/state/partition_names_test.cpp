// Tests which requests may add a name that ends in `:NUMBER`. Without these rules, an unrelated topic comes under the
// retention rules and the grants of another one, or makes that topic's name ambiguous.
#include "state/partition_names.h"

#include "tests/unit/state/rule_state.h"

namespace raftd::snapshot {
namespace {

struct PartitionNames : RuleState {
    void raise_to(uint32_t level) { apply(log.raise_feature(level)); }
    /// Returns true if the creation of `names` adds a topic.
    bool creates(const std::string& names, const std::string& fields = "") {
        const size_t count = state.topics().size();
        apply(fmt::format("create_topics {{ names: [{}] {} }}", names, fields));
        return state.topics().size() != count;
    }
    bool creates_partitions(const std::string& names) { return creates(names, "creates_partitions: true"); }
    void erase(const std::string& name) {
        apply(fmt::format("delete_topics {{ topics {{ id: {} }} }}", topic(name).record.id));
    }
    [[nodiscard]] Error refusal_of(const std::string& name) const {
        pb::CreateTopics params;
        params.add_names(name);
        params.set_keeps_partition_counts(true);
        const auto planned = state.plan_creation(params);
        return planned ? Error{} : planned.error();
    }
    [[nodiscard]] bool accepts_rule(const std::string& pattern) const {
        return state::check_rule_spares_other_topics(state.topics(), state.topic_retention(), *Pattern::parse(pattern))
            .has_value();
    }
};

TEST_F(PartitionNames, OnlyACompleteRequestForPartitionsAddsANumberedName) {
    raise_to(state::kPartitionNamesLevel);
    ASSERT_TRUE(creates("'cart'"));
    for (const char* names : {"'cart:1'", "'cart', 'cart:1'", "'user:1'", "'user:42'", "'other', 'a/b:2027'", "':1'"})
        EXPECT_FALSE(creates(names)) << names;
    for (const char* names : {"'cart:1'", "'t', 't:2'", "'t:1', 't:2'", "'a/b', 'a/b:1'", "'t', 't:1', 't:1:1'"})
        EXPECT_FALSE(creates_partitions(names)) << names;

    for (const char* names : {"'user/42'", "'user:x7'", "'user:07'", "'user:0'", "'user:'", "'12:30pm'"})
        EXPECT_TRUE(creates(names)) << names;
    EXPECT_TRUE(creates_partitions("'cart', 'cart:1', 't:2', 't:1', 't'"));
    EXPECT_FALSE(creates_partitions("'cart', 'cart:2'"));
    EXPECT_TRUE(creates_partitions("'cart', 'cart:1', 'cart:2'"));
}

// The leader proposes such a request if the deletion is not applied yet.
TEST_F(PartitionNames, RequestThatFollowsADeletionRevivesNoPartition) {
    raise_to(state::kPartitionNamesLevel);
    ASSERT_TRUE(creates_partitions("'t', 't:1', 'u', 'u:1'"));
    EXPECT_TRUE(creates("'t', 't:1', 'first'"));
    erase("t:1");
    erase("u");
    EXPECT_FALSE(creates("'t:1', 'second'"));
    EXPECT_FALSE(creates("'u', 'second'"));
    EXPECT_TRUE(creates_partitions("'u', 'u:1'"));
}

// Kafka's automatic creation is such a request.
TEST_F(PartitionNames, RequestThatKeepsCountsAdoptsNoExistingTopic) {
    ASSERT_TRUE(creates("'cart:1'"));
    raise_to(state::kPartitionNamesLevel);
    const std::string automatic = "creates_partitions: true keeps_partition_counts: true";
    EXPECT_FALSE(creates("'cart'", automatic));
    EXPECT_FALSE(creates("'cart', 'cart:1', 'cart:2'", automatic));
    EXPECT_TRUE(creates("'other', 'other:1'", automatic));
    EXPECT_TRUE(creates_partitions("'cart', 'cart:1'"));
}

TEST_F(PartitionNames, EarlierLevelsIgnoreTheFlagAndKeepTheirTopics) {
    raise_to(state::kPartitionNamesLevel - 1);
    EXPECT_TRUE(creates("'user:42', 'cart', 'cart:1'") && creates_partitions("'item:1'"));
    raise_to(state::kPartitionNamesLevel);
    append("user:42");
    EXPECT_TRUE(creates("'user:42', 'other'"));
    EXPECT_FALSE(creates("'user'") || creates("'item'"));
    erase("user:42");
    EXPECT_FALSE(creates("'user:42'"));
}

// A client retries the other names of a shared request only after `bad_input`, and no permission would help.
TEST_F(PartitionNames, RefusalsSayWhatToDo) {
    ASSERT_TRUE(creates("'cart', 'left:1'"));
    raise_to(state::kPartitionNamesLevel);
    for (const auto& [name, words] : {std::pair("cart:1", "topic create cart --partitions N"),
                                      {"user:42", "such as user/42;"},
                                      {"a/:5", "such as a/5"},
                                      {"left", "delete left:1"}}) {
        const Error refusal = refusal_of(name);
        EXPECT_EQ(refusal.code, Errc::bad_input) << name;
        EXPECT_NE(refusal.hint.find(words), std::string::npos) << refusal.hint;
    }
}

TEST_F(PartitionNames, NewExactRuleMustSpareTopicsThatAreNoPartitions) {
    ASSERT_TRUE(set("old"));
    ASSERT_TRUE(creates("'t', 't:1', 't:2', 't:x:5', 'gap', 'gap:2', 'user:1', 'a/b', 'a/b:1', 'old:7', 'n:2027'"));
    for (const char* pattern : {"gap", "gap@*", "user", "a/b", "n"}) EXPECT_FALSE(accepts_rule(pattern)) << pattern;
    for (const char* pattern : {"t", "t:1", "new", "old", "user:1", "user*", "user:*"})
        EXPECT_TRUE(accepts_rule(pattern)) << pattern;

    ASSERT_TRUE(set("gap:2") && set("user:*") && set("n*"));
    EXPECT_TRUE(accepts_rule("gap") && accepts_rule("user"));
    EXPECT_FALSE(accepts_rule("n"));
}

}  // namespace
}  // namespace raftd::snapshot
