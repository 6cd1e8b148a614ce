// The schedule of a run. All events are generated before the run and each has its own seed, so the shrinker
// (sim/shrink.h) can remove one event without changing the others.
#pragma once

#include <array>
#include <set>
#include <string>
#include <vector>

#include "sim/actors/knobs.h"

namespace raftd::sim {

/// The times of the faults, membership changes, trims and backups in a run.
struct Schedule {
    /// The category of an event. kGroups has the corresponding names in scenario files.
    enum class Group : uint8_t {
        topology,
        process,
        disk,
        clock,
        client,
        damage,
        change,
        retention,
        topic,
        gateway,
        rule,
        index
    };
    static constexpr std::array<std::string_view, 12> kGroups = {"topology", "process", "disk",   "clock",
                                                                 "client",   "damage",  "change", "retention",
                                                                 "topic",    "gateway", "rule",   "index"};
    /// The conditions that last for a whole run: delayed and lost frames, clock drift, crashes during
    /// membership changes, starting from another cluster's backup, and the use of topics, atomic appends and keys.
    static constexpr std::array<std::string_view, 5> kConditions = {"network", "drift", "strikes", "restore", "topics"};

    /// One scheduled fault or operator action.
    struct Event {
        Duration at;  // time since the start of the fault phase, in whole microseconds
        Group group;
        uint32_t seed;              // selects the action and the affected member
        std::string description{};  // filled in by the run; empty if the event had no effect
    };

    std::vector<Event> events;       // sorted by time
    Duration end{};                  // the end of the fault phase
    uint32_t clients = 0;            // the maximum number of clients
    std::set<std::string> disabled;  // a subset of kConditions
    uint64_t timing = 0;             // varies the delays, timeouts and records without changing the events

    /// Returns a random schedule for the fault groups and rates in `knobs`.
    static Schedule generate(const Knobs& knobs, uint64_t seed);
    /// Updates `knobs` with this schedule's duration, client limit and disabled conditions.
    void apply_to(Knobs& knobs) const;
};

}  // namespace raftd::sim
