// Breadth-first search of the bounded state space of three Raft cores. The search finds a shortest trace to a
// violation. If the search completes without finding a violation, none exists within the bounds.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "tests/simulated/model/world.h"

namespace raftd::raft::model {

struct SearchResult {
    uint64_t states = 0, transitions = 0;
    size_t depth = 0;
    size_t machines = 0, messages = 0;  // distinct member states and messages
    bool is_complete = false;           // all reachable states were visited
    std::string violation;              // description and trace; empty if there is no violation
};

/// Searches the states within `bounds`. Stops at the first violation or after `states_max` states.
SearchResult explore(const Bounds& bounds, uint64_t states_max);

/// Returns the names of the predefined bounds. The small ones suit every build; the large ones take hours.
std::vector<std::string> profile_names();
/// Returns the predefined bounds called `name`. Throws std::invalid_argument if the name is unknown.
Bounds profile(std::string_view name);

}  // namespace raftd::raft::model
