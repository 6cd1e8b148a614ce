// Checks entry timestamps (H9) against the clocks of all machines. InvariantChecker calls this for each new
// entry, and for each commit.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

#include "base/entry.h"
#include "sim/world/machine.h"

namespace raftd::sim {

/// Checks that entry timestamps never decrease, and that a timestamp jumps ahead of the elapsed time only if
/// the clocks of a majority of the voters have reached it. Also checks against the true time that no record expires
/// early, except after a start with wrong clocks.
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

    /// Notes that a process has started on the machine `number`.
    void on_started(uint32_t number) { started_at_[number] = kernel_.now(); }
    /// Notes that the machine `number` has become the leader of `voters`.
    void on_elected(uint32_t number, const std::vector<uint32_t>& voters);
    /// Notes an entry that was just created. If the entry expires records by age, returns a description of the
    /// violation if one of them is too recent.
    std::optional<std::string> check_expiry(ByteView entry);
    /// Notes that the entry with the chain value `chain` is committed.
    void on_committed(uint64_t chain);

private:
    struct Batch {
        Lsn end{};
        Instant created_at{};
    };
    bool has_moved_forward(uint32_t number, Instant until) const;
    bool has_clock_reached(const ClockModel& clock, uint64_t timestamp_ms) const;

    Kernel& kernel_;
    std::vector<const ClockModel*> clocks_;
    std::map<uint32_t, Instant> started_at_;
    std::map<uint64_t, Batch> uncommitted_;  // by chain value
    std::vector<Batch> batches_;             // in log order
    Instant excused_before_{};               // earlier records may expire at any time
};

}  // namespace raftd::sim
