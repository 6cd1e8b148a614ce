// Majorities, as pure arithmetic. While a configuration is joint both halves must agree (thesis 4.3).
// Learners never count, and a member counts only in a half that it belongs to.
#pragma once

#include <cstdint>
#include <span>

#include "base/configuration.h"

namespace raftd::raft {

inline constexpr size_t kVotersMax = 64;  // far above what check_change admits; bounds the work space

/// The greatest value that a majority of `values` reaches; UINT64_MAX of none. Reorders them.
uint64_t majority_value(std::span<uint64_t> values);

/// The greatest value that a majority of the voters of each half reaches. `value_of(NodeId) -> uint64_t`.
template <class ValueOf>
uint64_t quorum_value(const Configuration& membership, ValueOf value_of) {
    uint64_t values[kVotersMax];
    uint64_t result = UINT64_MAX;
    for (const auto* voter_set : {&membership.current, &membership.incoming}) {
        size_t count = 0;
        for (const Member& member : *voter_set)
            if (!member.learner && count < kVotersMax) values[count++] = value_of(member.id);
        const uint64_t set_value = majority_value({values, count});
        if (set_value < result) result = set_value;
    }
    return result == UINT64_MAX ? 0 : result;  // a configuration without voters decides nothing
}

enum class VoteResult : uint8_t { pending, won, lost };

/// `parse_response(NodeId) -> int`: 1 granted, -1 refused, 0 not heard.
template <class AnswerOf>
VoteResult tally_votes(const Configuration& membership, AnswerOf vote_of) {
    auto quorum_without = [&](int sign) {
        return quorum_value(membership, [&](NodeId id) -> uint64_t { return vote_of(id) == sign ? 0 : 1; });
    };
    if (quorum_value(membership, [&](NodeId id) -> uint64_t { return vote_of(id) == 1 ? 1 : 0; }) == 1)
        return VoteResult::won;
    // Lost when one half can't reach a majority any more: too few of its voters haven't refused.
    return quorum_without(-1) == 0 ? VoteResult::lost : VoteResult::pending;
}

/// In either half of the configuration, as voter or learner.
bool is_member(const Configuration& membership, NodeId id);
/// Votes in either half.
bool is_voter(const Configuration& membership, NodeId id);
/// What both halves say of it; `next` wins.
const Member* find_member(const Configuration& membership, NodeId id);

/// The voters alone, in order.
std::vector<NodeId> voters_of(const std::vector<Member>& members);
/// Those of both halves, each once.
std::vector<NodeId> voters_of(const Configuration& membership);
/// Ids rise and aren't 0, each half has a voter and at most kVotersMax members, only learners wait to be
/// promoted.
bool is_well_formed(const Configuration& membership);
/// Whether `after` may directly follow `before`: C_old to a joint one, a joint one to its C_new, or a change
/// that leaves the voters as they are (thesis 4.3).
bool is_valid_transition(const Configuration& before, const Configuration& after);

}  // namespace raftd::raft
