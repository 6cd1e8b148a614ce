// The log's time (H9) against the clocks of all machines, which only the simulator can see: stamps never
// fall, and one that leaps farther than time has passed is right only where a majority's clocks stood. Read
// next: sim/checks/invariant_checker.cpp, which calls this for each entry that is made.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "sim/world/machine.h"

namespace raftd::sim {

class LogTimeChecker {
public:
    explicit LogTimeChecker(Kernel& kernel) : kernel_(kernel) {}

    /// A machine's clock; it outlives this. All are given, in order, or none: then only falling is seen.
    void add_clock(const ClockModel& clock) { clocks_.push_back(&clock); }
    /// An entry stamped `stamp_ms` has just been made after one that was stamped `before_ms` and made at
    /// `before_at`, where these vote (numbers of machines, from 1). What is wrong with it, or nothing.
    std::optional<std::string> check_timestamp(uint64_t timestamp_ms, uint64_t previous_ms,
                                               Instant previous_at,
                                               const std::function<std::vector<uint32_t>()>& voters) const;

private:
    bool has_shown(const ClockModel& clock, uint64_t timestamp_ms) const;

    Kernel& kernel_;
    std::vector<const ClockModel*> clocks_;
};

}  // namespace raftd::sim
