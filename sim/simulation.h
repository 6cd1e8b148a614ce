// One run of the simulator: a cluster with clients under the faults of a seed, then healed and made to
// converge. The same seed, profile and options give the same run, event by event (`hash`).
#pragma once

#include <map>
#include <optional>
#include <string>

#include "sim/actors/change_plan.h"
#include "sim/actors/schedule.h"

namespace raftd::sim {

struct SimulationOptions {
    uint64_t seed = 1;
    Profile profile = Profile::swarm;
    uint32_t members = 0;            // 0: drawn
    std::optional<Duration> length;  // of the phase with faults; else drawn
    bool trace = false;
    bool history = false;                // keep what happened
    std::optional<Schedule> schedule{};  // else drawn
};

struct SimulationResult {
    FailureKind failure = FailureKind::none;
    std::string message;  // why it failed
    std::string knobs, dumps;
    uint64_t hash = 0, events = 0, elections = 0, committed = 0, acked = 0, restarts = 0;
    Duration virtual_time{};
    uint32_t members = 0;  // at the start
    Schedule schedule;     // as far as the run came
    Coverage coverage;
    NetStats net;
    std::map<std::string, uint64_t> faults;
    ChangeStats changes;
    std::unique_ptr<History> history;  // if it was asked for
};

/// Never throws: what goes wrong is in the result.
SimulationResult run_simulation(const SimulationOptions& options);

}  // namespace raftd::sim
