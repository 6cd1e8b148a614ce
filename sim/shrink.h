// Makes a failing run small, and writes it down as a scenario: a file of tests/scenarios/sim.
//
// Whatever is left out of a run shifts all that follows, so a race that was lost may be won now. A smaller
// run is therefore tried with several timings before it counts as passing. The search is bounded by
// simulated events, not by time: the same run always shrinks to the same scenario.
#pragma once

#include <functional>

#include "base/result.h"
#include "sim/trial.h"

namespace raftd::sim {

struct SmallestRun {
    TrialOptions options;  // with a schedule
    TrialResult result;    // of these
    uint64_t runs = 0;     // that were tried
};

using RunTrial = std::function<TrialResult(const TrialOptions&)>;

/// Leaves out time, groups of events, conditions, members, clients and single events, as long as the run
/// fails with the same words. Requires: `failed` is what `run` made of `options`, and is no pass.
SmallestRun shrink(const TrialOptions& options, TrialResult failed, const RunTrial& run = run_trial);

/// Requires: `options` has a schedule. `about` becomes the first comment.
std::string scenario_of(const TrialOptions& options, std::string_view about);
/// Fails: bad_input, and says which line is wrong.
Result<TrialOptions> parse_scenario(const std::string& text);

}  // namespace raftd::sim
