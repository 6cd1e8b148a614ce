// Breadth-first search of everything that can happen to three cores within bounds. It finds a shortest way to
// a violation; if it finds none and is `complete`, there is none within the bounds.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "tests/model/world.h"

namespace raftd::raft::model {

struct SearchResult {
    uint64_t states = 0, transitions = 0;
    size_t depth = 0;
    size_t machines = 0, messages = 0;  // different ones that occurred
    bool is_complete = false;           // nothing is left to be looked at
    std::string violation;              // with the way to it; empty: none
};

/// Ends at the first violation, or with `states_max` states.
SearchResult explore(const Bounds& bounds, uint64_t states_max);

/// The bounds that have a name: small ones for each build, and larger ones for hours to spare.
std::vector<std::string> profile_names();
Bounds profile(std::string_view name);

}  // namespace raftd::raft::model
