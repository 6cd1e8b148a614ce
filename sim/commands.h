// The commands of raftsim: run seeds or a scenario, shrink a failure, and replay a black box.
#pragma once

#include <optional>
#include <string>

#include "sim/simulation.h"

namespace raftd::sim {

/// The Git commit and the version that raftsim was built from. Defined in sim/revision.cpp.
extern const char *const kRevision, *const kVersion;

inline constexpr int kExitWriteFailed = 1;
inline constexpr int kExitUsage = 64;

/// The parsed command line of raftsim. Each field corresponds to a flag that `raftsim --help` describes.
struct CommandLine {
    SimulationOptions simulation;
    uint64_t seeds = 1;
    bool twice = false;
    uint64_t changes_min = 0;
    std::string replay, ledger, html, scenario;
    bool explain = false, shrink = false;
    bool has_run_options = false;   // true if --seed, --profile, --nodes or --time was given
    std::optional<uint64_t> index;  // the log entry that --explain follows
};

/// Executes `command`, prints its results and returns the exit code of raftsim. `real_seconds` reads a
/// monotonic clock in seconds and is used only to report the simulation speed.
int run_command(CommandLine command, double (*real_seconds)());

}  // namespace raftd::sim
