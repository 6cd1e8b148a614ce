#include "cli/cluster/retention_rules.h"

#include <algorithm>

#include "base/format.h"
#include "base/pattern.h"
#include "cli/cluster/query.h"

namespace raftd::cli {
namespace {

/// Returns the age limit of `rule` as a number that is higher if records are kept longer.
int64_t kept_ms(const RetentionRule* rule) {
    if (rule == nullptr) return 0;
    return rule->age ? rule->age->count() : INT64_MAX;
}

/// Rules with their parsed patterns, the most specific one first.
using RankedRules = std::vector<std::pair<Pattern, RetentionRule>>;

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
        ranked.emplace_back(pattern, rule);
    }
    std::ranges::sort(ranked, std::greater(), [](const auto& item) { return item.first.specificity(); });
    return ranked;
}

/// Describes how `change` shortens the retention of `topic`, or returns an empty string if it does not.
std::string describe_rule_shortening(const TopicInfo& topic, const ProposedRule& change, const RankedRules& after) {
    if (!topic.rule) return {};
    if (change.op == ProposedRule::Op::resume) return topic.rule->age ? "after " + format_rule_age(*topic.rule) : "";
    const auto best = std::ranges::find_if(after, [&](const auto& item) { return item.first.covers(topic.name); });
    const RetentionRule* rule = best == after.end() ? nullptr : &best->second;
    if (kept_ms(rule) >= kept_ms(&*topic.rule)) return {};
    return fmt::format("from {} to {}", format_rule_age(*topic.rule),
                       rule == nullptr ? "the log's policy" : format_rule_age(*rule));
}

}  // namespace

std::string format_rule_age(const RetentionRule& rule) {
    constexpr int64_t kDayMs = 86'400'000, kYearMs = 365 * kDayMs;
    if (!rule.age) return "forever";
    const int64_t age_ms = rule.age->count();
    // A client library can set an age that does not fit into a Duration.
    if (age_ms % kYearMs == 0 || age_ms > 290 * kYearMs) return fmt::format("{} y", age_ms / kYearMs);
    return format_duration(milliseconds(age_ms));
}

Json rule_to_json(const RetentionRule& rule) {
    return Json::object()
        .add("pattern", rule.pattern)
        .add("age_ms", rule.age ? std::optional(rule.age->count()) : std::nullopt);
}

Json rules_to_json(const std::vector<RetentionRule>& rules) {
    Json list = Json::array();
    for (const RetentionRule& rule : rules)
        list.add(rule_to_json(rule).add("topics", rule.topics).add("bytes", rule.bytes));
    return list;
}

std::string format_kept_topics(std::vector<RetentionRule> rules) {
    std::erase_if(rules, [](const RetentionRule& rule) { return rule.topics == 0; });
    std::ranges::stable_sort(rules, std::greater(), &RetentionRule::bytes);
    uint64_t topics = 0;
    std::vector<std::string> items;
    for (const RetentionRule& rule : rules) {
        topics += rule.topics;
        items.push_back(fmt::format("{} ({}, {})", rule.pattern, format_rule_age(rule), format_bytes(rule.bytes)));
    }
    return rules.empty() ? "" : format_count(topics, "topic") + ": " + format_short_list(items);
}

Result<RuleEffect> predict_rule_change(Client& client, const ProposedRule& change) {
    const bool is_resume = change.op == ProposedRule::Op::resume;
    TRY(retention, client.retention());
    TRY(after, rank_changed_rules(retention.rules, change));
    if (retention.rules.empty() || (is_resume && !retention.is_expiry_paused)) return RuleEffect{};
    TRY(pattern, Pattern::parse(is_resume ? "*" : change.rule.pattern));
    TRY(topics, client.topics(pattern.literal()));
    RuleEffect effect;
    std::vector<std::string> items;
    for (const TopicInfo& topic : topics)
        if (const std::string how = describe_rule_shortening(topic, change, after); !how.empty()) {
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
    const auto response =
        send_to_leader(cluster.endpoints, request, seconds(1), known_cluster_id(cluster), [] { return false; });
    if (!response) return {};
    std::vector<RetentionRule> rules;
    uint64_t bytes = 0;
    for (const pb::RuleInfo& rule : response->retained().rules()) {
        const std::chrono::milliseconds age(static_cast<int64_t>(std::min<uint64_t>(rule.age_ms(), INT64_MAX)));
        rules.push_back({rule.pattern(), null_if_empty(age), rule.topics(), rule.bytes()});
        bytes += rule.bytes();
    }
    if (bytes <= response->retained().kept_bytes() / 4) return {};
    return "retention rules keep " + format_kept_topics(rules) +
           "; to free space, shorten a rule (raftctl retention set --topic PATTERN --age DUR), trim a topic (raftctl "
           "trim --topic TOPIC --before POSITION) or delete one (raftctl topic delete TOPIC), and then trim the log";
}

}  // namespace raftd::cli
