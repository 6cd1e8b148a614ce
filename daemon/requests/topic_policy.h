// What the leader tells clients about the policies of topics, and which settings it accepts from them. A setting is
// refused if a rule would keep it from taking effect, or if it lets a client escape a rule. Performs no I/O.
#pragma once

#include "base/principal.h"
#include "state/state.h"

namespace raftd::pb {
class RuleInfo;
class TopicInfo;
}  // namespace raftd::pb

namespace raftd::daemon {

/// Sets the pattern and the limits of `rule` in `info`.
void describe_rule(const state::NamedRule& rule, pb::RuleInfo& info);
/// Sets the rule, the settings and the policy of `topic` in `info`, as far as the topic has them.
void describe_topic_policy(const state::State& state, const state::NamedTopic& topic, pb::TopicInfo& info);

/// Fails with Reason::policy_violation if the settings of a new topic would give it another policy than a rule for its
/// exact name. The same applies to a prefix rule unless `permissions` allow administering the topic.
Result<void> check_settings(const state::State& state, const Permissions& permissions, const pb::CreateTopics& params);
/// Applies the same check to a change of the settings of a topic and its partitions, and also fails as
/// State::plan_texts() does. Accepts an unknown topic.
Result<void> check_settings(const state::State& state, const Permissions& permissions,
                            const pb::ChangeSettings& change);

}  // namespace raftd::daemon
