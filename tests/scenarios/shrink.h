// From a run of the simulator in which the algorithm broke a promise, the smallest scenario that breaks one,
// too: what the run's history says is done again to bare cores, then every command that isn't needed is left
// out.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "sim/history/history.h"

namespace raftd::raft::test {

struct MinimalScenario {
    std::vector<std::string> commands;
    std::string failure;       // what is wrong after the last one
    size_t original_size = 0;  // how many commands there were at first
};

/// Nothing when bare cores do nothing wrong: then the bug isn't in raft/, or needs what scenarios don't have.
std::optional<MinimalScenario> shrink(const sim::History& history);

}  // namespace raftd::raft::test
