// What is done to the cluster of a run, and when: faults, changes of the members, trims and backups. All of
// it is drawn before the run, and each event has a seed of its own. So one can be left out while the others
// stay what they are. Read next: sim/shrink.h.
#pragma once

#include <array>
#include <set>
#include <string>
#include <vector>

#include "sim/actors/knobs.h"

namespace raftd::sim {

struct Schedule {
    enum class Group : uint8_t { topology, process, disk, clock, client, damage, change, retention };
    static constexpr std::array<std::string_view, 8> kGroups = {"topology", "process", "disk",   "clock",
                                                                "client",   "damage",  "change", "retention"};
    /// Trouble that lasts for a whole run: late and lost frames, clocks that drift, crashes at the steps of a
    /// change, a start from the backup of another cluster.
    static constexpr std::array<std::string_view, 4> kConditions = {"network", "drift", "strikes", "restore"};

    struct Event {
        Duration at;  // since the start, in whole microseconds
        Group group;
        uint32_t seed;              // decides what happens, and to whom
        std::string description{};  // the run notes it here; empty: nothing could happen
    };

    std::vector<Event> events;  // in order of time
    Duration end{};             // of the phase with faults
    uint32_t clients = 0;
    std::set<std::string> disabled;  // of kConditions
    uint64_t timing = 0;  // another number gives other delays, time-outs and records, under the same events

    static Schedule generate(const Knobs& knobs, uint64_t seed);
    /// Takes away the clients and conditions that this schedule leaves out.
    void apply_to(Knobs& knobs) const;
};

}  // namespace raftd::sim
