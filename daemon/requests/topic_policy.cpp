#include "daemon/requests/topic_policy.h"

#include "base/format.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

using state::NamedRule;

/// Checks `settings` for the topic `name`, which `rule` covers unless it is null.
Result<void> check_against_rule(const NamedRule* rule, const Permissions& permissions, std::string_view name,
                                const state::TopicSettings& settings) {
    if (rule == nullptr) return {};

    // Settings that do not change the rule's policy are always acceptable.
    const state::TopicPolicy stated = rule->second.policy();
    if (state::override_policy(stated, settings) == state::override_policy(stated, {})) return {};

    // Settings can override only a rule for a prefix, and only for a client that may delete the topic's records.
    const bool is_prefix = rule->first.is_prefix();
    if (is_prefix && has_permission(permissions, Permission::admin, name)) return {};
    return error(
        Errc::conflict, Reason::policy_violation,
        fmt::format("the settings of topic {} differ from the retention rule for {}", name, rule->first.text()),
        is_prefix ? "omit the settings, or use a credential with the admin permission for the topic"
                  : "omit the settings, or change the rule with raftctl retention set --topic");
}

}  // namespace

void describe_rule(const NamedRule& rule, pb::RuleInfo& info) {
    info.set_pattern(rule.first.text());
    info.set_age_ms(rule.second.age_ms);
    info.set_tombstone_ms(rule.second.tombstone_ms);
    info.set_bytes_max(rule.second.bytes_max);
}

void describe_topic_policy(const state::State& state, const state::NamedTopic& topic, pb::TopicInfo& info) {
    if (const NamedRule* rule = state.topic_retention().rule_of(topic)) describe_rule(*rule, *info.mutable_rule());
    if (topic.details.settings != state::TopicSettings{})
        state::encode_settings(topic.details.settings, *info.mutable_settings());

    const state::PolicySource source = state.topic_retention().source_of(topic);
    if (source == state::PolicySource::by_default) return;
    const state::TopicPolicy policy = state.topic_retention().policy_of(topic);
    pb::TopicPolicy& described = *info.mutable_policy();
    described.set_age_ms(policy.age_ms);
    described.set_bytes_max(policy.bytes_max);
    described.set_tombstone_ms(policy.tombstone_ms);
    described.set_compaction_lag_ms(policy.lag_ms);
    described.set_source(static_cast<pb::TopicPolicy::Source>(source));
}

Result<void> check_settings(const state::State& state, const Permissions& permissions, const pb::CreateTopics& params) {
    const state::TopicSettings settings = state::decode_settings(params.settings());
    if (settings == state::TopicSettings{}) return {};
    // Existing names count too, because the command creates them again if an earlier entry deletes them.
    for (const std::string& name : params.names())
        TRY_VOID(check_against_rule(state.topic_retention().find_rule(name), permissions, name, settings));
    return {};
}

Result<void> check_settings(const state::State& state, const Permissions& permissions,
                            const pb::ChangeSettings& change) {
    const std::optional<state::NamedTopic> base = state.topics().describe(TopicId{change.topic()});
    if (!base) return {};
    TRY_VOID(state.plan_texts(change));
    TRY(partitions, Pattern::parse(base->name));

    Result<void> result;
    const auto check = [&](const state::NamedTopic& topic) {
        if (!result || !partitions.covers(topic.name)) return;
        const NamedRule* rule = state.topic_retention().rule_of(topic);
        // Settings from before the rule may contradict it. They must not prevent a change that agrees with it.
        if (check_against_rule(rule, permissions, topic.name, state::decode_settings(change.settings()))) return;
        result = check_against_rule(rule, permissions, topic.name,
                                    state::decode_settings(change.settings(), topic.details.settings));
    };

    check(*base);
    state.topics().visit(partitions.text() + ":", check);
    return result;
}

}  // namespace raftd::daemon
