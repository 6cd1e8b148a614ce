#include "client/member_list.h"

#include <algorithm>

namespace raftd::client {
namespace {

bool is_same_member(const pb::MemberInfo& a, const pb::MemberInfo& b) {
    return a.id() == b.id() && a.name() == b.name() && a.peer() == b.peer() && a.client() == b.client() &&
           a.voter() == b.voter() && a.priority() == b.priority() && a.promote() == b.promote();
}

}  // namespace

TargetMembers copy_members(const pb::MemberList& list) { return {list.members().begin(), list.members().end()}; }

bool has_same_members(const pb::MemberList& list, const TargetMembers& target) {
    return static_cast<size_t>(list.members_size()) == target.size() &&
           std::ranges::all_of(target, [&](const pb::MemberInfo& member) {
               return std::ranges::any_of(list.members(),
                                          [&](const pb::MemberInfo& other) { return is_same_member(member, other); });
           });
}

bool has_reached_target(const pb::MemberList& list, TargetMembers target) {
    for (pb::MemberInfo& member : target) {
        if (member.promote()) {
            member.set_voter(true);
            member.set_promote(false);
        }
    }
    return list.settled() && has_same_members(list, target);
}

}  // namespace raftd::client
