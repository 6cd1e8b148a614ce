#include "view/resources.h"

namespace raftd::view {
namespace {

std::optional<int64_t> to_json_ms(std::optional<std::chrono::milliseconds> age) {
    return age ? std::optional(age->count()) : std::nullopt;
}

/// Returns a size limit as Kafka states it, with -1 for no limit.
std::optional<int64_t> to_kafka_bytes(std::optional<uint64_t> bytes) {
    if (!bytes) return std::nullopt;
    return *bytes > INT64_MAX ? -1 : static_cast<int64_t>(*bytes);
}

const char* source_name(PolicySource source) {
    if (source == PolicySource::settings) return "settings";
    return source == PolicySource::exact_rule ? "exact_rule" : "prefix_rule";
}

}  // namespace

void add_cursor_state(Json& json, const Cursor& cursor) {
    json.add("hold", cursor.hold)
        .add("hold_max_bytes", cursor.hold_bytes_max)
        .add("hold_expired", cursor.hold_expired)
        .add("updated_ms", cursor.updated_ms)
        .add("lag_records", cursor.lag_records)
        .add("lag_seconds", cursor.lag_ms ? std::optional(static_cast<double>(*cursor.lag_ms) / 1000) : std::nullopt)
        .add("trimmed", cursor.is_trimmed);
}

void add_topic_retention(Json& json, const TopicInfo& topic) {
    // The settings come from Kafka clients, so they state "no limit" as Kafka does, with -1.
    const TopicInfo::Settings& own = topic.settings;
    if (own == TopicInfo::Settings{})
        json.add_null("settings");
    else
        json.add(
            "settings",
            Json::object()
                .add("cleanup_policy", own.cleanup_policy)
                .add("retention_ms", own.retention == std::chrono::milliseconds::max() ? -1 : to_json_ms(own.retention))
                .add("retention_bytes", to_kafka_bytes(own.retention_bytes))
                .add("tombstone_age_ms", to_json_ms(own.tombstone_age))
                .add("compaction_lag_ms", to_json_ms(own.compaction_lag)));

    // A topic has no policy if only the default of the log applies to it.
    if (const std::optional<TopicInfo::Policy>& policy = topic.policy)
        json.add("policy", Json::object()
                               .add("age_ms", to_json_ms(policy->age))
                               .add("bytes", policy->bytes)
                               .add("compact", policy->compact)
                               .add("tombstone_age_ms", to_json_ms(policy->tombstone_age))
                               .add("compaction_lag_ms", to_json_ms(policy->compaction_lag))
                               .add("follows_default", policy->follows_default)
                               .add("source", source_name(policy->source)));
    else
        json.add_null("policy");

    json.add("has_gaps", topic.has_gaps);
}

void add_log_retention(Json& json, const RetentionInfo& retention) {
    json.add("bytes", retention.policy.bytes)
        .add("age_ms", to_json_ms(retention.policy.age))
        .add("records", retention.policy.records)
        .add("first_lsn", retention.first_lsn)
        .add("gapless_lsn", retention.gapless_lsn)
        .add("last_lsn", retention.next_lsn - 1)
        .add("kept_records", retention.next_lsn - retention.first_lsn)
        .add("data_bytes", retention.data_bytes);
}

Json rule_to_json(const RetentionRule& rule) {
    return Json::object()
        .add("pattern", rule.pattern)
        .add("age_ms", to_json_ms(rule.age))
        .add("bytes", rule.bytes)
        .add("compact", rule.compact)
        .add("tombstone_age_ms", to_json_ms(rule.tombstone_age));
}

Json rules_to_json(const std::vector<RetentionRule>& rules) {
    Json list = Json::array();
    for (const RetentionRule& rule : rules)
        list.add(rule_to_json(rule).add("topics", rule.topics).add("data_bytes", rule.data_bytes));
    return list;
}

}  // namespace raftd::view
