// One run of the simulator. A cluster and its clients run under the faults that a seed selects. The faults
// are then healed, and the cluster must converge. The same options always produce the same sequence of
// events, which SimulationResult::hash verifies.
#pragma once

#include <map>
#include <optional>
#include <string>

#include "sim/actors/change_plan.h"
#include "sim/actors/schedule.h"

namespace raftd::sim {

/// The inputs of run_simulation(). Values that are not set are derived from the seed.
struct SimulationOptions {
    uint64_t seed = 1;
    Profile profile = Profile::swarm;
    uint32_t members = 0;                    // initial cluster size; 0 chooses a random size
    std::optional<Duration> length;          // duration of the fault phase
    bool trace = false;                      // print every event to stdout
    bool history = false;                    // record SimulationResult::history
    std::optional<Schedule> schedule{};      // replaces the randomly generated schedule
    std::set<std::string> skipped_checks{};  // names of the checks of gateways that do not fail the run
};

/// The outcome and the statistics of one simulation run.
struct SimulationResult {
    FailureKind failure = FailureKind::none;
    std::string message;       // the reason for the failure
    std::string knobs, dumps;  // the run's parameters; after a failure, the state of each member
    uint64_t hash = 0, events = 0, elections = 0, committed = 0, acked = 0, restarts = 0;
    Duration virtual_time{};
    uint32_t members = 0;  // initial cluster size
    Schedule schedule;     // the part of the schedule that was executed
    Coverage coverage;
    NetStats net;
    std::map<std::string, uint64_t> faults;  // the number of injected faults, by name
    ChangeStats changes;
    std::unique_ptr<History> history;  // null unless SimulationOptions::history was set
};

/// Runs one simulation to its end or to its first failure. Failures are reported in the result, not thrown.
SimulationResult run_simulation(const SimulationOptions& options);

}  // namespace raftd::sim
