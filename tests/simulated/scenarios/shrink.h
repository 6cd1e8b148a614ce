// Reduces a simulator run that violates a Raft invariant to a minimal scenario script. The run's history is
// replayed on bare Raft cores, and every command that is not needed for the violation is then removed.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "sim/history/history.h"

namespace raftd::raft::test {

/// A scenario script that violates an invariant in its last command.
struct MinimalScenario {
    std::vector<std::string> commands;
    std::string failure;       // description of the violation
    size_t original_size = 0;  // number of commands before shrinking
};

/// Returns a minimal script that violates an invariant, derived from `history`. Returns std::nullopt if no
/// replay fails, which suggests that the bug is outside raft/ or needs a fault that scripts cannot express.
std::optional<MinimalScenario> shrink(const sim::History& history);

}  // namespace raftd::raft::test
