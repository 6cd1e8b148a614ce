// Checks entry timestamps (H9) against the clocks of all machines. InvariantChecker calls this for each new
// entry.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "sim/world/machine.h"

namespace raftd::sim {

/// Checks that entry timestamps never decrease, and that a timestamp jumps ahead of the elapsed time only if
/// the clocks of a majority of the voters agree with it.
class LogTimeChecker {
public:
    explicit LogTimeChecker(Kernel& kernel) : kernel_(kernel) {}

    /// Registers the clock of the next machine. `clock` must outlive the checker. Register either all
    /// machines in order or none. Without clocks, only decreasing timestamps are detected.
    void add_clock(const ClockModel& clock) { clocks_.push_back(&clock); }
    /// Checks the timestamp of an entry that was just created. The preceding entry has the timestamp
    /// `previous_ms`, first used at `previous_at`. `voters` returns the machine numbers of the voters,
    /// counting from 1. Returns a description of the violation, or std::nullopt if the timestamp is valid.
    std::optional<std::string> check_timestamp(uint64_t timestamp_ms, uint64_t previous_ms, Instant previous_at,
                                               const std::function<std::vector<uint32_t>()>& voters) const;

private:
    bool has_shown(const ClockModel& clock, uint64_t timestamp_ms) const;

    Kernel& kernel_;
    std::vector<const ClockModel*> clocks_;
};

}  // namespace raftd::sim
