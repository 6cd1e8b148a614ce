// Imitates a member that does not break ties between pre-candidates, as in version 0.5.0, so that the simulator and the
// tests of raft/ can mix such members with current ones.
#pragma once

#include "raft/state.h"

namespace raftd::sim {

/// Makes `core` keep its pre-vote whoever else campaigns, and postpone an early election for every request that it
/// grants. Call this function after each turn of the core.
inline void imitate_untied_election(const raft::Core& core) {
    auto& state = const_cast<raft::Core::State&>(core.state());  // the product has no such option
    state.deferred_to.clear();
    if (core.role() == raft::Role::pre_candidate) state.deferred_to = raft::voters_of(state.membership());
}

}  // namespace raftd::sim
