// Describes the retention rules, which keep topics longer than the log, and previews changes of them
// (docs/guides/retention.md). The cluster applies the rules; these functions only read its state.
#pragma once

#include <string>
#include <vector>

#include "cli/local/discover.h"
#include "raftd/client.h"
#include "view/json.h"

namespace raftd::cli {

/// Formats how long `rule` keeps records, such as "7 y", "12 h" or "forever".
std::string format_rule_age(const RetentionRule& rule);
/// Returns a JSON object with the pattern and the age of `rule`.
view::Json rule_to_json(const RetentionRule& rule);
/// Returns a JSON array that also has the number of topics and the size of each rule.
view::Json rules_to_json(const std::vector<RetentionRule>& rules);
/// Describes the topics that `rules` keep, largest rule first, as in "3 topics: audit/* (7 y, 12 GiB), table (forever,
/// 1 MiB)". Returns an empty string if no rule applies to a topic.
std::string format_kept_topics(std::vector<RetentionRule> rules);

/// A change of the retention rules.
struct ProposedRule {
    enum class Op : uint8_t { set, remove, resume };
    Op op = Op::set;
    RetentionRule rule{};  // unused by `resume`, which applies to all rules
};
/// The effect of a ProposedRule.
struct RuleEffect {
    std::string loss;                 // for confirm(); empty if no record would be deleted sooner
    std::vector<std::string> topics;  // the topics whose records would be deleted sooner
};
/// Returns the effect that `change` would have on the existing topics. Fails with `not_found` if the rule to remove
/// does not exist.
Result<RuleEffect> predict_rule_change(Client& client, const ProposedRule& change);

/// Returns a hint that names the largest rules and the ways to keep less. Returns an empty string if the rules keep
/// little compared with the log, or if the leader does not respond within a second.
std::string find_kept_space_hint(const LocatedCluster& cluster);

}  // namespace raftd::cli
