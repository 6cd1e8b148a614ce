// Tests patterns, and retention rules in the replicated state. A wrong floor either loses records or revives them.
#include "tests/unit/state/rule_state.h"
#include "base/random.h"

namespace raftd::snapshot {
namespace {

TEST(Pattern, AcceptsOnlyNamesAndPrefixes) {
    for (const std::string& text : {std::string("*"), {"a"}, {"order/*"}, {"..*"}, {"_*"}, std::string(255, 'a') + "*"})
        EXPECT_TRUE(Pattern::parse(text)) << text;
    for (const std::string& text : {std::string(), {"**"}, {"*a"}, {"a*b"}, {"a b*"}, {".."}, std::string(256, 'a')})
        EXPECT_EQ(Pattern::parse(text).error().code, Errc::bad_input) << text;
}

TEST(Pattern, ExactNameCoversOnlyItsPartitions) {
    const Pattern exact = *Pattern::parse("a");
    for (const char* name : {"a", "a:1", "a:120"}) EXPECT_TRUE(exact.covers(name)) << name;
    for (const char* name : {"ab", "a:", "a:0", "a:01", "a:1x", "a:1:2", "b"}) EXPECT_FALSE(exact.covers(name)) << name;
}

TEST_F(RuleState, MostSpecificSourceDecidesThePolicy) {
    using enum state::PolicySource;
    constexpr uint64_t kForever = state::kForeverMs;
    const struct {
        const char *rule, *values, *settings;  // the rule's pattern is the topic's name followed by `rule`
        state::TopicPolicy policy;
        state::PolicySource source;
    } cases[] = {
        {nullptr, "", "", {}, by_default},
        {nullptr, "", "cleanup: DELETE tombstone_ms: 3", {}, by_default},
        {nullptr, "", "retention_bytes: 9", {0, 9}, settings},
        {nullptr, "", "cleanup: COMPACT_AND_DELETE", {0, 0, kDefaultTombstoneMs}, settings},
        {nullptr,
         "",
         "cleanup: COMPACT retention_ms: 5 retention_bytes: 9",
         {kForever, 0, kDefaultTombstoneMs},
         settings},
        {"*", "", "", {kForever}, prefix_rule},
        {"*", "age_ms: 100 bytes_max: 9", "retention_ms: 100", {100, 9}, prefix_rule},
        {"*", "age_ms: 100 bytes_max: 9", "retention_ms: 5", {5, 9}, settings},
        {"*", "age_ms: 100 bytes_max: 9", "retention_bytes: 18446744073709551615", {100}, settings},
        {"*", "tombstone_ms: 7", "tombstone_ms: 3 compaction_lag_ms: 4", {kForever, 0, 3, 4}, settings},
        {"*", "tombstone_ms: 7", "cleanup: DELETE", {kForever}, settings},
        {"", "age_ms: 100", "cleanup: COMPACT retention_ms: 5 retention_bytes: 9", {100}, exact_rule},
    };
    char letter = 'a';
    for (const auto& expected : cases) {
        const std::string name(1, letter++);
        const std::string pattern = name + (expected.rule != nullptr ? expected.rule : "/other");
        ASSERT_TRUE(apply(fmt::format("change_rule {{ pattern: '{}' {} }}", pattern, expected.values)));
        ASSERT_TRUE(change(name, expected.settings));
        EXPECT_EQ(state.topic_retention().policy_of(topic(name)), expected.policy) << name;
        EXPECT_EQ(state.topic_retention().source_of(topic(name)), expected.source) << name;
        remove(pattern);
    }
}

// A loss that is missing lets a consumer skip records, and one that is never removed stops the consumer forever.
TEST_F(RuleState, CursorKeepsTheLossOfADeletedTopicUntilItIsReadOrAccepted) {
    for (const char* name : {"t1", "t2", "t3"}) append(name);
    const auto change = [&](const std::string& name, const std::string& fields) {
        apply(fmt::format("change_cursor {{ name: '{}' pattern: 't*' {} }}", name, fields));
        const state::Cursor& cursor = *state.retention().cursors().find(kNoTopic, name);
        return fmt::format("{} {}", cursor.position, cursor.read().loss.end);
    };
    for (const char* name : {"reads", "accepts", "resets"}) change(name, "lsn: 12");
    change("ahead", "lsn: 21");
    apply(fmt::format("delete_topics {{ topics {{ id: {} }} }}", topic("t2").record.id));
    EXPECT_EQ(change("ahead", "op: ADVANCE lsn: 22"), "22 0");
    EXPECT_EQ(change("new", "lsn: 1"), "1 0");
    EXPECT_EQ(change("reads", "op: ADVANCE lsn: 20 as_of: 1"), "20 21");
    EXPECT_EQ(change("reads", "op: ADVANCE lsn: 21"), "20 21");
    EXPECT_EQ(change("reads", "op: ADVANCE lsn: 21 as_of: 1"), "21 0");
    EXPECT_EQ(change("accepts", "op: ADVANCE lsn: 12 accepted_loss: 21"), "12 0");
    EXPECT_EQ(change("resets", "lsn: 13 as_of: 1"), "13 21");
    EXPECT_EQ(change("resets", fmt::format("lsn: 1 as_of: {}", state.applied())), "1 0");
}

// The cursors share their searches, so one pattern could get the result of a similar one.
TEST_F(RuleState, DeletionGivesEachPatternTheLossOfItsOwnTopics) {
    std::string deletion;
    for (const char* name : {"ab", "ab:1", "ab:x", "abc", "ac", "b"}) {
        append(name);
        deletion += fmt::format("topics {{ id: {} }} ", topic(name).record.id);
    }
    const std::map<std::string, uint64_t> ends{{"*", 61},    {"a*", 51},   {"a@*", 0},  {"aa*", 0}, {"ab*", 41},
                                               {"ab:*", 31}, {"ab@*", 21}, {"b@*", 61}, {"c*", 0}};
    for (const auto& [pattern, end] : ends)
        apply(fmt::format("change_cursor {{ name: '{0}' pattern: '{0}' lsn: 1 }}", pattern));
    apply("delete_topics { " + deletion + "}");
    for (const auto& [pattern, end] : ends)
        EXPECT_EQ(state.retention().cursors().find(kNoTopic, pattern)->read().loss.end, Lsn{end}) << pattern;
}

TEST(DeletedTopics, ForgottenDeletionsMatchThePatternsThatOverlapTheirPrefix) {
    state::DeletedTopics original, deleted;
    for (uint64_t n = 1; n <= state::DeletedTopics::kCountMax + 2; ++n)
        original.add({"a", Lsn{n}, Lsn{n + 1}, Index{n}});
    EXPECT_FALSE(state::DeletedTopics().decode(original.encode() + "x"));
    ASSERT_TRUE(deleted.decode(original.encode()));
    const auto find = [&](const char* pattern, uint64_t next, uint64_t as_of) {
        return raw(deleted.find_loss(*Pattern::parse(pattern), {Lsn{next}, Lsn{10}, Index{as_of}}).end);
    };
    EXPECT_EQ(find("ab*", 2, 1), 3u);
    EXPECT_EQ(find("ab*", 3, 1), 0u);
    EXPECT_EQ(find("ab*", 2, 2), 0u);
    EXPECT_EQ(find("b*", 2, 1), 0u);
    EXPECT_EQ(find("a*", 2, 2), 10u);
}

TEST(DeletedTopics, TheDeletionsOfOneTeamNeitherHideNorInventALossOfAnother) {
    state::DeletedTopics deleted;
    deleted.add({"team.bank.a", Lsn{1}, Lsn{2}, Index{1}});
    constexpr uint64_t kLast = 3 * state::DeletedTopics::kCountMax;
    for (uint64_t n = 2; n <= kLast; ++n) {
        deleted.add({fmt::format("{}.{}", n % 2 == 0 ? "team.shop" : "tmp", n * 7919), Lsn{n}, Lsn{n + 1}, Index{n}});
        ASSERT_LE(deleted.memory_bytes(), state::DeletedTopics::memory_bytes_max());
    }
    const auto find = [&](const char* pattern) {
        return raw(deleted.find_loss(*Pattern::parse(pattern), {Lsn{1}, Lsn{2}, Index{}}).end);
    };
    EXPECT_EQ(find("team.bank.*"), 2u);
    EXPECT_EQ(find("team.audit.*"), 0u);
    EXPECT_EQ(find("team.shop.*"), kLast - state::DeletedTopics::kCountMax + 1);
}

using SettingsState = RuleState;

// A client that may only append could otherwise add a partition that loses the records of other producers.
TEST_F(SettingsState, NewPartitionCannotHaveOtherSettingsThanItsTopic) {
    apply("create_topics { names: 't' settings { retention_ms: 1000 } }");
    apply("create_topics { names: ['t:1', 'u:1'] settings { retention_ms: 1 } }");
    EXPECT_EQ(topic("t:1").details.settings, state::TopicSettings{1000});
    EXPECT_EQ(topic("u:1").details.settings, state::TopicSettings{1});
}

TEST_F(SettingsState, SettingsCoverPartitionsAndEndWithTheirTopic) {
    apply("create_topics { names: ['t', 't:x'] settings { cleanup: COMPACT tombstone_ms: 5 } }");
    EXPECT_TRUE(state.has_plan());
    EXPECT_EQ(topic("t:1").details.settings, topic("t").details.settings);
    EXPECT_FALSE(topic("t1").details.has_own_age());
    EXPECT_TRUE(change("t", "cleanup: DELETE retention_ms: 1001"));
    for (const char* name : {"t", "t:1", "t:2"}) {
        const state::TopicDetails details = topic(name).details;
        EXPECT_EQ(details.settings, (state::TopicSettings{1001, 5, 0, state::TopicSettings::Cleanup::delete_only}))
            << name;
        EXPECT_EQ(details.policy, state::TopicPolicy{1008}) << name;
    }
    EXPECT_TRUE(topic("t").details.has_gaps && !topic("t:2").details.has_gaps);
    EXPECT_TRUE(topic("t:x").details.policy.is_compacted());
    EXPECT_FALSE(apply("change_settings { topic: 1 settings { retention_ms: 5 } }"));
    for (const char* name : {"t", "t:1", "t:2", "t:x"})
        apply(fmt::format("delete_topics {{ topics {{ id: {} }} }}", topic(name).record.id));
    EXPECT_TRUE(state.has_plan()) << "the kept files may have records that the default keeps";
    EXPECT_EQ(topic("t").details, state::TopicDetails{});
}

TEST_F(SettingsState, SettingsNeitherShortenAnExactRuleNorReviveRecords) {
    for (int i = 0; i < 3; ++i) append("t");
    trim(11);
    change("t", "retention_ms: 10");
    set("t", 1001);
    trim(21);
    apply("keep { expire { age_ms: 1000 before: 21 } }");
    EXPECT_EQ(lsn_floor("t"), 11u);
    remove("t");
    EXPECT_EQ(lsn_floor("t"), 11u);
    apply("keep { expire { age_ms: 10 before: 15 } }");
    EXPECT_EQ(lsn_floor("t"), 15u);
    change("t", "retention_ms: 0");
    EXPECT_EQ(lsn_floor("t"), 21u);
}

TEST_F(RuleState, MostSpecificRuleAppliesInAnyOrderOfChanges) {
    const std::vector<std::string> patterns{"*", "a*", "a", "a:*", "a:1*", "a:1"};  // least specific first
    const std::vector<std::string> names{"a", "a:1", "a:2", "a:12", "a:x", "ab", "b"};
    std::set<std::string> active;
    Random random(3);
    for (int i = 0; i < 200; ++i) {
        const std::string& changed = patterns[random.below(patterns.size())];
        ASSERT_TRUE(active.erase(changed) != 0 ? remove(changed) : active.insert(changed).second && set(changed));
        apply(fmt::format("delete_topics {{ topics {{ id: {} }} }}", topic(names[random.below(7)]).record.id));
        for (const std::string& name : names) {
            std::string expected;
            for (const std::string& pattern : patterns)
                if (active.contains(pattern) && Pattern::parse(pattern)->covers(name)) expected = pattern;
            ASSERT_EQ(rule_of(name), expected) << name << " after " << changed;
        }
    }
}

TEST_F(RuleState, NameThatOnlyLooksLikeAPartitionCannotJoinATopicOrItsRule) {
    const auto creates = [&](const std::string& name, const std::string& others = "") {
        apply(fmt::format("create_topics {{ names: ['{}'{}] }}", name, others));
        return state.topics().find(name) != nullptr;
    };
    ASSERT_TRUE(creates("old:42", ", 'old'"));
    while (state.feature_level() < 6) apply(log.raise_feature(state.feature_level() + 1));

    ASSERT_TRUE(creates("user", ", 'a/b'") && set("job") && set("order*"));
    for (const char* name : {"user:2", "user:1024", "user:99999999999999999999", "a/b:1", "job:2027", "old:7"})
        EXPECT_FALSE(creates(name)) << name;
    for (const char* name : {"user:1", "user:2", "user:x7", "user:07", "job:1", "order:7", "item:42", "item:x"})
        EXPECT_TRUE(creates(name)) << name;
    EXPECT_TRUE(creates("user:4", ", 'user:3', 'old:42'"));
    EXPECT_FALSE(creates("new", ", 'new:2'"));
    EXPECT_FALSE(creates("item"));
    ASSERT_TRUE(creates("n:x:5"));
    EXPECT_FALSE(creates("n", ", 'n-x', 'n:x'"));
    EXPECT_TRUE(creates("n", ", 'n:y'"));
    EXPECT_TRUE(creates("job"));
}

TEST_F(RuleState, NewRuleRevivesNothing) {
    for (int i = 0; i < 4; ++i) append("t");
    trim(11);
    set("t");
    trim(21);
    EXPECT_EQ(lsn_floor("t"), 11u);
    remove("t");
    EXPECT_EQ(lsn_floor("t"), 21u);
    set("*");
    trim(31);
    EXPECT_EQ(lsn_floor("t"), 21u);
}

TEST_F(RuleState, ExpiryIgnoresTheTrimPointAndSparesLongerRules) {
    set("short", 100), set("long", 200), set("forever");
    for (const char* name : {"short", "long", "forever", "default", "short"}) append(name);
    apply("keep { expire { age_ms: 100 before: 45 } }");
    EXPECT_EQ(lsn_floor("short"), 45u);
    for (const char* name : {"long", "forever", "default"})
        EXPECT_EQ(state::loss_end_of(topic(name), state.trim_point()), Lsn{}) << name;
    apply("keep { expire { age_ms: 200 before: 1000 } }");
    append("short");
    EXPECT_EQ(std::pair(lsn_floor("short"), lsn_floor("long")), std::pair(uint64_t{51}, uint64_t{21}));
    EXPECT_EQ(state::floor_of(topic("short"), state.trim_point()).position, Position{21});
    apply("change_rule { op: PAUSE }");
    EXPECT_FALSE(apply("keep { expire { age_ms: 200 before: 1000 } }"));
}

// The index of ages is not stored, so a stale one would make a member differ from one that has restarted. The fixture
// reloads `state` after every entry.
TEST_F(RuleState, ExpiryHasTheSameEffectWithoutARestart) {
    state::State running(limits, {}, kFirstFeatureLevel);
    Random random(1);
    for (int i = 0; i < 1500 && !HasFailure(); ++i) {
        const std::string name(1, static_cast<char>('a' + random.below(20)));
        const state::TopicRecord* found = state.topics().find(name);
        const uint64_t kind = random.below(20), age_ms = random.below(4), id = found != nullptr ? raw(found->id) : 0;
        const uint64_t before = raw(log.end.lsn_next) + 20 - random.below(std::min<uint64_t>(i + 1, 20) * 2);
        std::string text = fmt::format("keep {{ expire {{ age_ms: {} before: {} }} }}", age_ms, before);
        if (kind == 0) text = fmt::format("change_rule {{ pattern: '*' age_ms: {} }}", age_ms);
        if (kind == 1)
            text = fmt::format("change_settings {{ topic: {} settings {{ retention_ms: {} }} }}", id, age_ms);
        if (kind == 2) text = fmt::format("delete_topics {{ topics {{ id: {} }} }}", id);
        if (id == 0)
            text = fmt::format("create_topics {{ names: '{}' settings {{ retention_ms: {} }} }}", name, age_ms);

        pb::Request request;
        ASSERT_TRUE(google::protobuf::TextFormat::ParseFromString(text, &request));
        const auto entry = id != 0 && kind >= 10 ? log.topic_records(*found, 3) : log.add_request(request);
        apply(entry), daemon::apply(running, entry);
        ASSERT_EQ(running.digest(), state.digest()) << text;
    }
}

TEST_F(RuleState, TopicTrimOnlyRisesAndNeedsAPossibleLsn) {
    append("other"), append("t");
    for (const char* fields : {"before: 5", "before: 5 lsn: 16", "before: 5 lsn: 22", "before: 12 lsn: 21"})
        EXPECT_FALSE(trim_topic("t", fields)) << fields;
    EXPECT_FALSE(state.has_plan());
    EXPECT_TRUE(trim_topic("t", "before: 5 lsn: 15") && trim_topic("t", "before: 3 lsn: 13"));
    EXPECT_EQ(state::floor_of(topic("t"), {}).position, Position{5});
    EXPECT_EQ(state::loss_end_of(topic("t"), state.trim_point()), Lsn{15});
    EXPECT_TRUE(trim_topic("t", "before: 11"));
    EXPECT_EQ(state.estimate_live_bytes(topic("t")), 0u);
}

TEST_F(RuleState, TrimForASizeLimitNeedsThatLimitInForce) {
    append("t");
    change("t", "retention_bytes: 100");
    EXPECT_FALSE(trim_topic("t", "before: 5 lsn: 5 bytes_max: 99"));
    apply("change_rule { op: PAUSE }");
    EXPECT_FALSE(trim_topic("t", "before: 5 lsn: 5 bytes_max: 100"));
    EXPECT_TRUE(trim_topic("t", "before: 2 lsn: 2"));
    apply("change_rule { op: RESUME }");
    EXPECT_TRUE(trim_topic("t", "before: 5 lsn: 5 bytes_max: 100"));
    EXPECT_EQ(lsn_floor("t"), 5u);
}

TEST_F(RuleState, DefaultSizeLimitIgnoresTopicsWithTheirOwnAge) {
    set("busy", 100);
    apply("change_retention { bytes: 50000 }");
    const auto trim_after = [&](const std::string& name) {
        for (int i = 0; i < 3; ++i) apply(log.topic_records(topic(name).record, 1, 30'000)), apply(log.take_snapshot());
        apply(log.trim(raw(log.end.lsn_next), state::TrimReason::bytes));
        return raw(state.trim_point());
    };
    EXPECT_EQ(trim_after("busy"), 1u);
    EXPECT_EQ(trim_after("plain"), 5u);
    EXPECT_EQ(trim_after("busy"), 5u);
}

TEST_F(RuleState, RefusesInvalidAndExcessRules) {
    EXPECT_FALSE(set("") || set("a*b"));
    for (int i = 0; i < 6; ++i) EXPECT_TRUE(set(std::to_string(i)));
    EXPECT_FALSE(set("more"));
    EXPECT_TRUE(set("0", 5));
}

TEST_F(RuleState, EqualTextsAreSharedAndFreedWithTheirLastTopic) {
    apply("create_topics { names: ['a', 'a:1', 'b'] settings { texts { name: 'n' value: '1' } } }");
    const auto texts = [&](const char* name) {
        const uint16_t id = topic(name).details.texts;
        return std::string(state.setting_texts().find(id));
    };
    EXPECT_EQ(state.setting_texts().size(), 1u);
    EXPECT_TRUE(change("a", "texts { name: 'm' value: '' }"));
    EXPECT_EQ(state.topic_retention().record().policies_changed, state.applied());
    EXPECT_FALSE(change("a:1", "texts { name: 'm' value: '2' }"));
    EXPECT_FALSE(change("a", "retention_ms: 5 texts { name: 'm=' value: '2' }"));
    EXPECT_FALSE(change("a", "texts { name: 'm' value: '" + std::string(2048, 'v') + "' }"));
    EXPECT_EQ(texts("a") + texts("b"), "m=\nn=1\nn=1\n");
    EXPECT_EQ(topic("a").details.settings, state::TopicSettings{});
    EXPECT_TRUE(change("b", "texts { name: 'n' }"));
    apply(fmt::format("delete_topics {{ topics {{ id: {} }} }}", topic("a").record.id));
    EXPECT_EQ(state.setting_texts().memory_bytes(), 0u);
}

TEST(SettingTexts, RespectsItsLimitsAndRefusesInvalidSets) {
    using state::SettingTexts;
    for (const size_t width : {size_t{8}, size_t{2045}}) {
        SettingTexts texts;
        pb::TopicSettings settings;
        pb::TopicSettings::Text& text = *settings.add_texts();
        text.set_name("n");
        for (uint64_t number = 0; number <= SettingTexts::kSetsMax; ++number) {
            text.set_value(fmt::format("{:{}}", number, width));
            if (const Result<std::string> lines = texts.plan_change(0, settings)) texts.acquire(*lines);
        }
        EXPECT_EQ(texts.size(), width == 8 ? 4096u : 512u);
        EXPECT_LE(texts.memory_bytes(), SettingTexts::memory_bytes_max());
        EXPECT_TRUE(texts.plan_change(1, settings));  // replaces a set that no other topic has
    }
    SettingTexts loaded;
    for (const char* lines : {"", "a=1", "a\n", "=1\n", "b=1\na=1\n", "a=1\na=2\n", "a=\t\n"})
        EXPECT_FALSE(loaded.decode(1, lines)) << lines;
    EXPECT_FALSE(loaded.decode(SettingTexts::kSetsMax + 1, "a=1\n"));
    EXPECT_TRUE(loaded.decode(1, "a=1\n"));
    EXPECT_FALSE(loaded.decode(2, "a=1\n"));
}

}  // namespace
}  // namespace raftd::snapshot
