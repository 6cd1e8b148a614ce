// The rule for the name of a partitioned topic. The partitions of `t` are stored in the topics t, t:1, t:2 and so on,
// so the bare name `t` could mean partition 0 or all partitions. Reads, cursors, trims, deletions and appends with a
// key therefore refuse that name, and need `t@0` or `t@*` (docs/guides/topics.md).
//
// The rule applies wherever a name becomes an ID: in client::TopicResolver, in client::find_topic(), and in the member
// that serves a tail. A caller to which it does not apply, such as a Kafka request, passes Scope::as_partition().
// All functions are pure.
#pragma once

#include <string_view>

#include "base/result.h"
#include "raftd/types.h"

namespace raftd {

/// Returns true if the topic `name` can have partitions, which requires that Kafka allows the name.
bool can_have_partitions(std::string_view name);

/// Returns true if `scope` names a topic that can have partitions, and does not say which of them it means.
bool is_bare_name(const Scope& scope);

/// Returns the `bad_input` error for the bare name of the partitioned topic `name`.
Error bare_name_error(std::string_view name);

/// Fails with bare_name_error() if `scope` is a bare name and its topic `has_partitions`.
Result<void> check_bare_name(const Scope& scope, bool has_partitions);

/// Returns the scope that an append to `topic` has to look up. Any partition is right for records without a key.
inline Scope scope_of_append(const Scope& topic, bool has_keys) { return has_keys ? topic : topic.as_partition(); }

/// Like check_topic_name(), but also accepts `NAME@0`.
Result<void> check_topic_text(std::string_view text);

}  // namespace raftd
