// Parses retention limits, describes the retention rules and the policies of topics, and previews changes of the rules
// (docs/guides/retention.md). The cluster applies the rules; these functions only read its state.
#pragma once

#include <string>
#include <vector>

#include "cli/local/discover.h"
#include "client/admin.h"
#include "raftd/client.h"
#include "view/resources.h"

namespace raftd::cli {

/// Returns true if there is a rule, or a topic whose settings give it a policy.
inline bool has_topic_policies(const RetentionInfo& retention) {
    return !retention.rules.empty() || retention.settings_topics != 0;
}
/// Returns true if the default and trims of the log delete the records of `topic`.
inline bool follows_default(const TopicInfo& topic) { return !topic.policy || topic.policy->follows_default; }
/// Returns true if the current policy of `topic` removes superseded records.
inline bool is_compacted(const TopicInfo& topic) { return topic.policy && topic.policy->compact; }
/// Like Client::retention(), but omits the rules and the sizes of topics, for which the leader visits every topic.
Result<RetentionInfo> read_retention_without_rules(Client& client);
/// Returns the names of the topics that follow the default.
Result<std::vector<std::string>> find_default_topics(Client& client);

/// Formats how long records are kept, such as "7 y", "12 h" or "forever".
std::string format_kept_age(std::optional<std::chrono::milliseconds> age);
/// Describes `policy`, as in "7 y, at most 1 GiB per partition" or "forever, compacted (tombstones 1 d)".
std::string format_topic_policy(const std::optional<TopicInfo::Policy>& policy);
/// Describes what `rule` keeps, in the form of format_topic_policy().
std::string format_rule(const RetentionRule& rule);
/// Names the source of the policy of `topic`, as in "rule audit/*", "settings" or "default".
std::string format_policy_source(const TopicInfo& topic);

/// Returns a sentence about the topics that have a policy of their own, largest rule first, or an empty string if there
/// are none.
std::string describe_topic_policies(const RetentionInfo& retention);

/// A change of the retention rules.
struct ProposedRule {
    enum class Op : uint8_t { set, remove, resume };
    Op op = Op::set;
    RetentionRule rule{};  // unused by `resume`, which applies to all rules
};
/// The effect of a ProposedRule.
struct RuleEffect {
    std::string loss;                     // for confirm(); empty if no record would be deleted sooner
    std::vector<std::string> topics;      // the topics whose records would be deleted sooner
    std::vector<std::string> overriding;  // the topics whose settings would override the new prefix rule
};
/// Returns the effect that `change` would have on the existing topics. Fails with `not_found` if the rule to remove
/// does not exist.
Result<RuleEffect> predict_rule_change(Client& client, const ProposedRule& change);

/// Returns a warning if the rules have deleted nothing since a restore, and otherwise an empty string.
std::string describe_paused_rules(Client& client);

/// Returns a hint for a full disk that names the largest topic or rules, and any hold or checkpoint that keeps deleted
/// records. Returns an empty string if there is nothing to name, or if the leader does not respond within a second.
std::string find_kept_space_hint(const LocatedCluster& cluster);
/// Returns the result of find_erasure_obstacles() for all dead records, or nothing if no leader responds at once.
std::vector<Error> query_erasure_obstacles(const LocatedCluster& cluster);

/// Parses the value of `flag`. Returns std::nullopt if `text` is empty, and 0 for `off`. Errors: bad_input.
Result<std::optional<uint64_t>> parse_size_limit(const char* flag, const std::string& text);
/// Parses the value of --age. `alternative` completes the error message. Errors: bad_input.
Result<std::chrono::milliseconds> parse_age_limit(const std::string& text, const char* alternative);
/// The limits of the default policy, as a user has written them. An empty string leaves a limit unchanged.
struct LimitTexts {
    std::string bytes, age, records;
};
/// Parses `limits`. Errors: bad_input if a limit is invalid, or if all are empty.
Result<client::RetentionChange> parse_retention_change(const LimitTexts& limits);

}  // namespace raftd::cli
