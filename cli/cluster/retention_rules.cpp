#include "cli/cluster/retention_rules.h"

#include <algorithm>
#include <map>

#include "base/format.h"
#include "base/pattern.h"
#include "cli/cluster/erasure.h"
#include "cli/cluster/query.h"
#include "client/decode.h"
#include "client/operations.h"
#include "client/retention.h"
#include "conf/units.h"
#include "state/topic_retention.h"
#include "view/writers.h"

namespace raftd::cli {
namespace {

/// Returns `time` as the cluster stores it, with 0 for no time.
uint64_t to_stored_ms(std::optional<std::chrono::milliseconds> time) {
    if (time == std::chrono::milliseconds::max()) return state::kForeverMs;
    return time ? static_cast<uint64_t>(time->count()) : 0;
}

state::TopicPolicy policy_of(const RetentionRule& rule) {
    const uint64_t tombstone_ms = rule.compact ? client::encode_tombstone_age(rule.tombstone_age) : 0;
    return state::Rule{to_stored_ms(rule.age), tombstone_ms, rule.bytes.value_or(0)}.policy();
}

/// Returns the policy that `topic` has under `rule`, which may be null.
state::TopicPolicy predict_policy(const TopicInfo& topic, const RetentionRule* rule) {
    // A rule for exactly this topic overrides the topic's settings, and the settings override a rule for a prefix.
    if (rule != nullptr && !rule->pattern.ends_with('*')) return policy_of(*rule);

    using Cleanup = state::TopicSettings::Cleanup;
    const TopicInfo::Settings& own = topic.settings;
    state::TopicSettings settings{to_stored_ms(own.retention), to_stored_ms(own.tombstone_age),
                                  to_stored_ms(own.compaction_lag)};
    if (own.cleanup_policy) settings.cleanup = Cleanup::compact_and_delete;
    if (own.cleanup_policy == "delete") settings.cleanup = Cleanup::delete_only;
    if (own.cleanup_policy == "compact") settings.cleanup = Cleanup::compact;
    if (own.cleanup_policy == "") settings.cleanup = Cleanup::none;
    settings.retention_bytes = own.retention_bytes.value_or(0);
    return state::override_policy(rule != nullptr ? policy_of(*rule) : state::TopicPolicy{}, settings);
}

std::string format_stored_age(uint64_t age_ms) {
    if (age_ms == 0) return "the default";
    return age_ms >= INT64_MAX ? "forever" : format_kept_age(std::chrono::milliseconds(age_ms));
}

/// Rules of one specificity with their parsed patterns, by Pattern::literal(). All literals have the same length.
using RulesByLiteral = std::map<std::string, std::pair<Pattern, RetentionRule>, std::less<>>;
/// Rules by their specificity, the most specific ones first.
using RankedRules = std::map<uint32_t, RulesByLiteral, std::greater<>>;

/// Returns the rules that would exist after `change`.
Result<RankedRules> rank_changed_rules(std::vector<RetentionRule> rules, const ProposedRule& change) {
    const size_t replaced = std::erase_if(rules, [&](const auto& rule) { return rule.pattern == change.rule.pattern; });
    if (change.op == ProposedRule::Op::remove && replaced == 0)
        return error(Errc::not_found, "there is no retention rule for " + change.rule.pattern,
                     "raftctl retention show");
    if (change.op == ProposedRule::Op::set) rules.push_back(change.rule);

    RankedRules ranked;
    for (const RetentionRule& rule : rules) {
        TRY(pattern, Pattern::parse(rule.pattern));
        ranked[pattern.specificity()].try_emplace(std::string(pattern.literal()), pattern, rule);
    }
    return ranked;
}

/// Returns the rule among `rules` that applies to `topic`, or nullptr if there is none.
const RetentionRule* find_rule(const RankedRules& rules, const TopicInfo& topic) {
    for (const auto& [specificity, by_literal] : rules) {
        const size_t length = by_literal.begin()->first.size();
        const auto found = by_literal.find(std::string_view(topic.name).substr(0, length));
        if (found == by_literal.end()) continue;

        const auto& [pattern, rule] = found->second;
        if (pattern.covers(topic.name)) return &rule;
    }
    return nullptr;
}

/// Returns true if a topic can lose a record sooner with the age `to_ms` than with `from_ms`. An age of 0 stands for
/// the default of `log`.
bool is_age_shorter(uint64_t from_ms, uint64_t to_ms, const RetentionInfo& log) {
    if (from_ms == to_ms) return false;

    const uint64_t default_ms = log.policy.age ? to_stored_ms(log.policy.age) : state::kForeverMs;
    const bool has_other_limits = log.policy.bytes || log.policy.records || log.first_lsn > Lsn{1};
    if (to_ms == 0) return has_other_limits || default_ms < from_ms;
    return to_ms < (from_ms == 0 ? default_ms : from_ms);
}

/// Describes how the policy `to` keeps less than `from`, or returns an empty string if it does not.
std::string describe_shortening(const state::TopicPolicy& from, const state::TopicPolicy& to,
                                const RetentionInfo& log) {
    std::vector<std::string> changes;
    const auto add_times = [&](const char* subject, uint64_t from_ms, uint64_t to_ms) {
        changes.push_back(
            fmt::format("{}from {} to {}", subject, format_stored_age(from_ms), format_stored_age(to_ms)));
    };

    if (is_age_shorter(from.age_ms, to.age_ms, log)) add_times("", from.age_ms, to.age_ms);
    if (to.bytes_max != 0 && (from.bytes_max == 0 || to.bytes_max < from.bytes_max))
        changes.push_back("keeps at most " + format_bytes(to.bytes_max));
    if (to.is_compacted() && !from.is_compacted()) changes.emplace_back("keeps only the newest record of each key");
    if (to.is_compacted() && to.tombstone_ms < from.tombstone_ms)
        add_times("tombstones ", from.tombstone_ms, to.tombstone_ms);
    if (to.is_compacted() && to.lag_ms < from.lag_ms) changes.emplace_back("compacts without a lag");
    return fmt::format("{}", fmt::join(changes, ", "));
}

/// Describes what `topic` loses once retention is resumed, or returns an empty string if it loses nothing.
std::string describe_resumption(const TopicInfo& topic) {
    const bool has_limit = topic.policy && (topic.policy->age || topic.policy->bytes || topic.policy->compact);
    return has_limit ? format_topic_policy(topic.policy) : "";
}

/// Describes the topics of `rules`, largest rule first, as in "3 topics: audit/* (7 y, 12 GiB), table (forever, 1
/// MiB)". Returns an empty string if no rule applies to a topic.
std::string format_kept_topics(std::vector<RetentionRule> rules) {
    std::erase_if(rules, [](const RetentionRule& rule) { return rule.topics == 0; });
    std::ranges::stable_sort(rules, std::greater(), &RetentionRule::data_bytes);

    uint64_t topics = 0;
    std::vector<std::string> items;
    for (const RetentionRule& rule : rules) {
        topics += rule.topics;
        items.push_back(fmt::format("{} ({}, {}{})", rule.pattern, format_kept_age(rule.age),
                                    rule.compact ? "compacted, " : "", format_bytes(rule.data_bytes)));
    }
    return rules.empty() ? "" : format_count(topics, "topic") + ": " + format_short_list(items);
}

Result<pb::Response> ask_leader_briefly(const LocatedCluster& cluster, const pb::Request& request) {
    return send_to_leader(cluster.endpoints, request, seconds(1), known_cluster_id(cluster), [] { return false; });
}

/// Returns the largest among the first page of topics. Ignores compacted topics, whose size is only an upper bound.
std::optional<TopicInfo> find_largest_topic(const LocatedCluster& cluster) {
    pb::Request request;
    request.mutable_get_topics();
    const auto response = ask_leader_briefly(cluster, request);
    if (!response) return std::nullopt;

    std::vector<TopicInfo> topics = client::decode_topics(response->topics());
    std::erase_if(topics, [](const TopicInfo& topic) { return topic.has_gaps; });
    if (topics.empty()) return std::nullopt;
    return std::ranges::max(topics, {}, &TopicInfo::bytes);
}

/// Says how to free the space of the topics, or returns an empty string if that would free too little.
std::string advise_on_topics(const LocatedCluster& cluster, const RetentionInfo& retention) {
    const auto response = ask_leader_briefly(cluster, make_status_request());
    if (!response) return {};
    const pb::Status& status = response->status();

    uint64_t policy_bytes = retention.settings_bytes;
    for (const RetentionRule& rule : retention.rules) policy_bytes += rule.data_bytes;

    // The files also contain commands, so a topic can have all of the records and still take none of the space.
    const uint64_t log_bytes = std::max({retention.data_bytes, policy_bytes, view::log_file_bytes(status)});
    const auto is_large = [&](uint64_t bytes) {
        return bytes > log_bytes / 4 && view::is_worth_freeing(bytes, status);
    };

    if (const auto topic = find_largest_topic(cluster); topic && is_large(topic->bytes))
        return fmt::format(
            "topic {0} has about {1}; to free space, trim it (raftctl trim --topic {0} --before POSITION) or delete it "
            "(raftctl topic delete {0}); appends resume automatically",
            topic->name, format_bytes(topic->bytes));
    if (!is_large(policy_bytes)) return {};
    return describe_topic_policies(retention) +
           "; to free space, set a shorter rule (raftctl retention set --topic PATTERN --age DUR), trim a topic "
           "(raftctl trim --topic TOPIC --before POSITION) or delete one (raftctl topic delete TOPIC)";
}

}  // namespace

std::string format_kept_age(std::optional<std::chrono::milliseconds> age) {
    constexpr int64_t kDayMs = 86'400'000, kYearMs = 365 * kDayMs;
    if (!age || age == std::chrono::milliseconds::max()) return "forever";
    const int64_t age_ms = age->count();
    // A client library can set an age that does not fit into a Duration.
    if (age_ms % kYearMs == 0 || age_ms > 290 * kYearMs) return fmt::format("{} y", age_ms / kYearMs);
    return format_duration(milliseconds(age_ms));
}

std::string format_topic_policy(const std::optional<TopicInfo::Policy>& policy) {
    if (!policy) return "the default";
    std::string text = policy->follows_default ? "the default" : format_kept_age(policy->age);
    if (policy->bytes) text += fmt::format(", at most {} per partition", format_bytes(*policy->bytes));
    if (!policy->compact) return text;
    return fmt::format("{}, compacted{} (tombstones {})", text,
                       policy->compaction_lag ? " after " + format_kept_age(policy->compaction_lag) : "",
                       format_kept_age(policy->tombstone_age));
}

std::string format_rule(const RetentionRule& rule) {
    return format_topic_policy(TopicInfo::Policy{
        .age = rule.age, .compact = rule.compact, .tombstone_age = rule.tombstone_age, .bytes = rule.bytes});
}

std::string format_policy_source(const TopicInfo& topic) {
    if (!topic.policy) return "default";
    if (!topic.rule) return "settings";
    return (topic.policy->source == PolicySource::settings ? "settings over rule " : "rule ") + topic.rule->pattern;
}

Result<RetentionInfo> read_retention_without_rules(Client& client) {
    TRY(log, client::query_log(client::leader_of(client)));
    return client::decode_retention(*log);
}

Result<std::vector<std::string>> find_default_topics(Client& client) {
    TRY(topics, client.topics());
    std::vector<std::string> names;
    for (const TopicInfo& topic : topics)
        if (follows_default(topic)) names.push_back(topic.name);
    return names;
}

std::string describe_topic_policies(const RetentionInfo& retention) {
    std::vector<std::string> parts;
    if (const std::string by_rules = format_kept_topics(retention.rules); !by_rules.empty())
        parts.push_back("retention rules keep " + by_rules);
    if (retention.settings_topics != 0)
        parts.push_back(fmt::format("the settings of {} keep {}", format_count(retention.settings_topics, "topic"),
                                    format_bytes(retention.settings_bytes)));
    return fmt::format("{}", fmt::join(parts, "; "));
}

Result<RuleEffect> predict_rule_change(Client& client, const ProposedRule& change) {
    const bool is_resume = change.op == ProposedRule::Op::resume;
    TRY(retention, client.retention());
    TRY(after, rank_changed_rules(retention.rules, change));
    if (is_resume && !retention.is_expiry_paused) return RuleEffect{};

    TRY(pattern, Pattern::parse(is_resume ? "*" : change.rule.pattern));
    TRY(topics, client.topics(pattern.literal()));

    RuleEffect effect;
    std::vector<std::string> items;
    for (const TopicInfo& topic : topics) {
        const RetentionRule* rule = find_rule(after, topic);
        const state::TopicPolicy from = predict_policy(topic, topic.rule ? &*topic.rule : nullptr);
        const state::TopicPolicy to = predict_policy(topic, rule);
        const bool has_new_rule = rule != nullptr && rule->pattern == change.rule.pattern;
        if (has_new_rule && to != policy_of(*rule)) effect.overriding.push_back(topic.name);

        const std::string how = is_resume ? describe_resumption(topic) : describe_shortening(from, to, retention);
        if (how.empty()) continue;
        effect.topics.push_back(topic.name);
        items.push_back(fmt::format("{} ({})", topic.name, how));
    }

    if (!items.empty())
        effect.loss = fmt::format("delete the records of {} sooner, possibly at once: {}",
                                  format_count(items.size(), "topic"), format_short_list(items));
    return effect;
}

std::string find_kept_space_hint(const LocatedCluster& cluster) {
    pb::Request request;
    request.mutable_retention()->set_with_rules(true);
    const auto response = ask_leader_briefly(cluster, request);
    if (!response) return {};

    const std::string advice = advise_on_topics(cluster, client::decode_retention(response->retained()));
    const std::vector<Error> obstacles = find_erasure_obstacles(response->retained());
    if (obstacles.empty()) return advice;
    return fmt::format("{}: {}{}{}", obstacles[0].message, obstacles[0].hint, advice.empty() ? "" : "; ", advice);
}

std::vector<Error> query_erasure_obstacles(const LocatedCluster& cluster) {
    pb::Request request;
    request.mutable_retention()->set_before(UINT64_MAX);
    const auto response = ask_leader_briefly(cluster, request);
    return response ? find_erasure_obstacles(response->retained()) : std::vector<Error>();
}

Result<std::optional<uint64_t>> parse_size_limit(const char* flag, const std::string& text) {
    if (text.empty()) return std::optional<uint64_t>{};
    if (text == "off") return std::optional<uint64_t>(0);
    auto bytes = conf::parse_bytes(text);
    if (bytes && *bytes != 0) return bytes;
    return error(Errc::bad_input, fmt::format("invalid value `{}` for {}: expected a size or `off`", text, flag),
                 std::string(flag) + " 10GiB");
}

Result<std::chrono::milliseconds> parse_age_limit(const std::string& text, const char* alternative) {
    TRY_VOID(conf::check_age_unit(text));
    const std::optional<Duration> age = conf::parse_duration(text);
    if (age && *age >= milliseconds(1)) return std::chrono::milliseconds(age->ms());
    return error(Errc::bad_input, fmt::format("invalid value `{}` for --age: expected a duration{}", text, alternative),
                 "--age 7d");
}

Result<client::RetentionChange> parse_retention_change(const LimitTexts& limits) {
    client::RetentionChange change;
    TRY(bytes, parse_size_limit("--bytes", limits.bytes));
    change.bytes = bytes;

    if (limits.age == "off") {
        change.age_ms = 0;
    } else if (!limits.age.empty()) {
        TRY(age, parse_age_limit(limits.age, " or `off`"));
        change.age_ms = static_cast<uint64_t>(age.count());
    }

    if (limits.records == "off") {
        change.records = 0;
    } else if (!limits.records.empty()) {
        const bool is_numeric =
            limits.records.size() < 19 && limits.records.find_first_not_of("0123456789") == std::string::npos;
        change.records = is_numeric ? std::stoull(limits.records) : 0;
        if (change.records == 0)
            return error(
                Errc::bad_input,
                fmt::format("invalid value `{}` for --records: expected a positive number or `off`", limits.records),
                "--records 1000000");
    }

    if (!change.bytes && !change.age_ms && !change.records)
        return error(Errc::bad_input, "nothing to set: specify --bytes, --age or --records",
                     "raftctl retention set --bytes 10GiB");
    return change;
}

std::string describe_paused_rules(Client& client) {
    const auto log = client.retention();
    if (!log || !log->is_expiry_paused) return {};
    return "since the restore, the rules delete nothing, so expired and superseded records stay on disk; resume the "
           "rules with raftctl retention set --resume";
}

}  // namespace raftd::cli
