// Compares the members that are wanted with the list that the leader has.
#pragma once

#include <vector>

#include "proto/control.pb.h"

namespace raftd::client {

using TargetMembers = std::vector<pb::MemberInfo>;

TargetMembers copy_members(const pb::MemberList& list);
/// The same members with the same addresses, votes and priorities, in any order.
bool has_same_members(const pb::MemberList& list, const TargetMembers& target);
/// The change is complete, and the members are as wanted; learners to be promoted are voters.
bool has_reached_target(const pb::MemberList& list, TargetMembers target);

}  // namespace raftd::client
