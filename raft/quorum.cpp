#include "raft/quorum.h"

#include <algorithm>

namespace raftd::raft {

uint64_t majority_value(std::span<uint64_t> values) {
    if (values.empty()) return UINT64_MAX;
    // In descending order, element n/2 is the smallest of the n/2 + 1 greatest values.
    std::sort(values.begin(), values.end(), [](uint64_t a, uint64_t b) { return a > b; });
    return values[values.size() / 2];
}

bool is_member(const Configuration& membership, NodeId id) {
    auto has_id = [&](const Member& member) { return member.id == id; };
    return std::any_of(membership.current.begin(), membership.current.end(), has_id) ||
           std::any_of(membership.incoming.begin(), membership.incoming.end(), has_id);
}

bool is_voter(const Configuration& membership, NodeId id) {
    auto is_that_voter = [&](const Member& member) { return member.id == id && !member.learner; };
    return std::any_of(membership.current.begin(), membership.current.end(), is_that_voter) ||
           std::any_of(membership.incoming.begin(), membership.incoming.end(), is_that_voter);
}

const Member* find_member(const Configuration& membership, NodeId id) {
    for (const auto* voter_set : {&membership.incoming, &membership.current})
        for (const Member& member : *voter_set)
            if (member.id == id) return &member;
    return nullptr;
}

std::vector<NodeId> voters_of(const std::vector<Member>& members) {
    std::vector<NodeId> voters;
    for (const Member& member : members)
        if (!member.learner) voters.push_back(member.id);
    return voters;
}

std::vector<NodeId> voters_of(const Configuration& membership) {
    std::vector<NodeId> voters = voters_of(membership.current);
    for (NodeId id : voters_of(membership.incoming))
        if (std::find(voters.begin(), voters.end(), id) == voters.end()) voters.push_back(id);
    std::sort(voters.begin(), voters.end());
    return voters;
}

bool is_well_formed(const Configuration& membership) {
    auto is_valid_set = [](const std::vector<Member>& voter_set) {
        NodeId previous_id{};
        bool has_voter = false;
        for (const Member& member : voter_set) {
            if (member.id <= previous_id || (member.promote && !member.learner)) return false;
            previous_id = member.id;
            has_voter = has_voter || !member.learner;
        }
        return has_voter && voter_set.size() <= kVotersMax;
    };

    return is_valid_set(membership.current) && (!membership.is_joint() || is_valid_set(membership.incoming));
}

bool is_valid_transition(const Configuration& before, const Configuration& after) {
    if (before.is_joint()) return !after.is_joint() && after.current == before.incoming;
    if (after.is_joint()) return after.current == before.current;
    return voters_of(after.current) == voters_of(before.current);
}

}  // namespace raftd::raft
