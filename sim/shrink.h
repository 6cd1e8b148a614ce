// Minimizes a failing run, and reads and writes scenarios (the files in tests/simulated/scenarios/sim).
//
// Removing an event shifts the timing of all later events, which can change the outcome of a race. A smaller
// run is therefore tried with several timings before it counts as passing. The search is bounded by the
// number of simulated events rather than by real time, so a given run always shrinks to the same scenario.
#pragma once

#include <functional>

#include "base/result.h"
#include "sim/simulation.h"

namespace raftd::sim {

/// The smallest failing run that shrink() found.
struct ShrinkResult {
    SimulationOptions options;  // reproduces the failure; always has a schedule
    SimulationResult result;    // the result of running `options`
    uint64_t runs = 0;          // the number of runs that the search tried
};

/// Runs one simulation. Tests of shrink() substitute a fake for run_simulation().
using SimulationRunner = std::function<SimulationResult(const SimulationOptions&)>;

/// Returns the smallest run found that fails with the same message as `failed`, ignoring numbers. The search
/// removes time ranges, event groups, single events, conditions, clients and members.
///
/// Requires: `failed` is the result of `run(options)` and is a failure.
ShrinkResult shrink(const SimulationOptions& options, SimulationResult failed,
                    const SimulationRunner& run = run_simulation);

/// Returns the text of a scenario file that reproduces `options`. The first line of `comment` becomes the
/// file's opening comment. Requires: `options` has a schedule.
std::string format_scenario(const SimulationOptions& options, std::string_view comment);
/// Parses the text of a scenario file. Fails with Errc::bad_input if a line is invalid, or if the `end` line
/// is missing or earlier than the last event.
Result<SimulationOptions> parse_scenario(const std::string& text);

}  // namespace raftd::sim
