// The command line of raftsim.
#pragma once

#include <optional>
#include <string>

#include "sim/simulation.h"

namespace raftd::sim {

extern const char *const kRevision, *const kVersion;  // sim/revision.cpp

inline constexpr int kExitUsage = 64;

struct CommandLine {
    SimulationOptions simulation;
    uint64_t seeds = 1;
    bool twice = false;
    uint64_t changes_min = 0;
    std::string replay, ledger, html, scenario;
    bool explain = false, shrink = false;
    bool has_run_options = false;   // an option says what to draw
    std::optional<uint64_t> index;  // to be explained
};

/// `real_seconds`: since some moment, for the speed.
int run_command(CommandLine command, double (*real_seconds)());

}  // namespace raftd::sim
