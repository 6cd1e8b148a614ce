// Compares a target membership with the membership that the leader reports.
#pragma once

#include <vector>

#include "proto/control.pb.h"

namespace raftd::client {

using TargetMembers = std::vector<pb::MemberInfo>;

/// Returns the members of `list` as a target that the caller can modify.
TargetMembers copy_members(const pb::MemberList& list);
/// Returns true if `list` and `target` have the same members with the same attributes, in any order.
bool has_same_members(const pb::MemberList& list, const TargetMembers& target);
/// Returns true if no membership change is in progress and `list` matches `target`. Learners that `target`
/// marks for promotion must have become voters.
bool has_reached_target(const pb::MemberList& list, TargetMembers target);

}  // namespace raftd::client
