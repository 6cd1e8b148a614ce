// Makes a failing run small, and writes it down as a scenario: a file of tests/scenarios/sim.
//
// Whatever is left out of a run shifts all that follows, so a race that was lost may be won now. A smaller
// run is therefore tried with several timings before it counts as passing. The search is bounded by
// simulated events, not by time: the same run always shrinks to the same scenario.
#pragma once

#include <functional>

#include "base/result.h"
#include "sim/simulation.h"

namespace raftd::sim {

struct ShrinkResult {
    SimulationOptions options;  // with a schedule
    SimulationResult result;    // of these
    uint64_t runs = 0;          // that were tried
};

using SimulationRunner = std::function<SimulationResult(const SimulationOptions&)>;

/// Leaves out time, groups of events, conditions, members, clients and single events, as long as the run
/// fails with the same words. Requires: `failed` is what `run` made of `options`, and is no pass.
ShrinkResult shrink(const SimulationOptions& options, SimulationResult failed,
                    const SimulationRunner& run = run_simulation);

/// Requires: `options` has a schedule. `about` becomes the first comment.
std::string format_scenario(const SimulationOptions& options, std::string_view comment);
/// Fails: bad_input, and says which line is wrong.
Result<SimulationOptions> parse_scenario(const std::string& text);

}  // namespace raftd::sim
