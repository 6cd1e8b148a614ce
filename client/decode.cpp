#include "client/decode.h"

#include <algorithm>

#include "client/types.h"
#include "proto/control.pb.h"

namespace raftd::client {
namespace {

std::optional<std::chrono::milliseconds> decode_age(uint64_t age_ms) {
    return unless_zero(std::chrono::milliseconds(static_cast<int64_t>(std::min<uint64_t>(age_ms, INT64_MAX))));
}

RetentionRule decode_rule(const pb::RuleInfo& rule) {
    return {.pattern = rule.pattern(),
            .age = decode_age(rule.age_ms()),
            .topics = rule.topics(),
            .data_bytes = rule.bytes(),
            .compact = rule.tombstone_ms() != 0,
            .tombstone_age = decode_age(rule.tombstone_ms()),
            .bytes = unless_zero(rule.bytes_max())};
}

TopicInfo::Settings decode_settings(const pb::TopicSettings& source) {
    TopicInfo::Settings settings{{},
                                 decode_age(source.retention_ms()),
                                 decode_age(source.tombstone_ms()),
                                 decode_age(source.compaction_lag_ms()),
                                 unless_zero(source.retention_bytes())};
    if (source.cleanup() == pb::TopicSettings::DELETE) settings.cleanup_policy = "delete";
    if (source.cleanup() == pb::TopicSettings::COMPACT) settings.cleanup_policy = "compact";
    if (source.cleanup() == pb::TopicSettings::COMPACT_AND_DELETE) settings.cleanup_policy = "compact,delete";
    if (source.cleanup() == pb::TopicSettings::NONE) settings.cleanup_policy = "";
    return settings;
}

std::map<std::string, std::string> decode_setting_texts(const pb::TopicSettings& source) {
    std::map<std::string, std::string> texts;
    for (const pb::TopicSettings::Text& text : source.texts())
        if (text.has_value()) texts[text.name()] = text.value();
    return texts;
}

PolicySource decode_source(pb::TopicPolicy::Source source) {
    if (source == pb::TopicPolicy::SETTINGS) return PolicySource::settings;
    return source == pb::TopicPolicy::EXACT_RULE ? PolicySource::exact_rule : PolicySource::prefix_rule;
}

std::optional<TopicInfo::Policy> decode_policy(const pb::TopicPolicy& policy) {
    if (policy.source() == pb::TopicPolicy::DEFAULT) return std::nullopt;
    return TopicInfo::Policy{.age = decode_age(policy.age_ms() >= INT64_MAX ? 0 : policy.age_ms()),
                             .compact = policy.tombstone_ms() != 0,
                             .tombstone_age = decode_age(policy.tombstone_ms()),
                             .compaction_lag = decode_age(policy.compaction_lag_ms()),
                             .bytes = unless_zero(policy.bytes_max()),
                             .source = decode_source(policy.source()),
                             .follows_default = policy.age_ms() == 0};
}

}  // namespace

Cursor decode_cursor(const pb::CursorInfo& source) {
    return {source.name(),
            Position{source.lsn()},
            source.hold(),
            source.hold_bytes_max() == 0 ? std::nullopt : std::optional(source.hold_bytes_max()),
            source.updated_ms(),
            source.hold_expired(),
            source.lag_records(),
            source.has_lag_ms() ? std::optional(source.lag_ms()) : std::nullopt,
            source.is_trimmed(),
            source.topic_name(),
            Lsn{source.accepted_loss()},
            Index{source.as_of()}};
}

TopicInfo decode_topic(const pb::TopicInfo& topic) {
    return {TopicId{topic.id()},
            topic.name(),
            Position{topic.next_position()},
            topic.is_new(),
            topic.has_rule() ? std::optional(decode_rule(topic.rule())) : std::nullopt,
            topic.bytes(),
            topic.appended_bytes(),
            unless_zero(topic.last_write_ms()),
            decode_settings(topic.settings()),
            decode_policy(topic.policy()),
            topic.has_gaps(),
            Lsn{topic.end_lsn()},
            decode_setting_texts(topic.settings()),
            false,
            topic.has_partitions()};
}

std::vector<TopicInfo> decode_topics(const pb::Topics& source) {
    std::vector<TopicInfo> topics;
    for (const pb::TopicInfo& topic : source.topics()) topics.push_back(decode_topic(topic));
    return topics;
}

RetentionInfo decode_retention(const pb::RetentionInfo& source) {
    const RetentionPolicy policy{unless_zero(source.bytes()), decode_age(source.age_ms()),
                                 unless_zero(source.records())};
    RetentionInfo info{policy, Lsn{source.first_lsn()}, Lsn{source.last_lsn() + 1}, source.data_bytes()};
    for (const pb::RuleInfo& rule : source.rules()) info.rules.push_back(decode_rule(rule));
    info.is_expiry_paused = source.is_expiry_paused();
    info.kept_file_bytes = source.kept_file_bytes();
    info.settings_topics = source.with_settings().topics();
    info.settings_bytes = source.with_settings().bytes();
    info.gapless_lsn = Lsn{source.gapless_lsn()};
    return info;
}

}  // namespace raftd::client
