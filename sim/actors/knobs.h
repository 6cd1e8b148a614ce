// What a run does to its cluster, drawn from its seed: which groups of faults are on (each with probability
// 1/2 in the swarm profile), and their numbers. Printed before the run, so that a failure can be read.
#pragma once

#include <optional>
#include <string>

#include "sim/actors/client.h"
#include "sim/actors/cluster.h"

namespace raftd::sim {

struct Knobs {
    bool network = false, topology = false, process = false, disk = false, time = false,
         client_faults = false, corruption = false, churn = false;
    NetModel net;
    ClusterOptions cluster;
    // Mean times between faults of a group; one that is off has none.
    Duration topology_every = seconds(5), process_every = seconds(5), disk_every = seconds(5),
             time_every = seconds(20), clients_every = seconds(20), corruption_every = seconds(5);
    bool log_operator = false;  // an operator trims, holds, puts checkpoints and saves
    Duration log_operator_every = seconds(2);
    uint64_t retention_bytes = 0;  // a policy that is set before the clients start; 0: none
    Duration slow_archives{};  // of n1, until its disk heals: added to each job, so that trims overtake them
    uint32_t source_members = 0;         // of the cluster whose backup this one begins with; 0: there is none
    bool one_uses_other_backup = false;  // one member begins with another backup, under the same cluster id
    uint32_t operators = 1;  // they change the members, one change each per one to three times this
    Duration change_every_min = milliseconds(1700);
    double change_crash_chance = 0.15;  // that a step of a change is followed by a crash
    double power_loss_share = 0.5;      // of the ends of processes: power cut rather than kill
    double rate_spread = 0;             // clocks run at 1 - spread to 1 + spread
    uint32_t clients = 2;
    // No more producers than clients, so that old ones must be forgotten; the first client has none then,
    // since it is to go on whatever the log's time does.
    bool few_producers = false;
    uint32_t shared_names = 0, unique_names = 0;  // so many clients have one name together, and one each
    ClientLoad load;
    Duration audit_every = seconds(10);
    Duration length = seconds(60);  // of the phase with faults

    static Knobs generate(uint64_t seed, Profile profile, uint32_t members, std::optional<Duration> length);
    std::string text() const;
};

}  // namespace raftd::sim
