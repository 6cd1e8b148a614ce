// The randomized parameters of a run. raftsim prints them with the result to help interpret a failure.
#pragma once

#include <optional>
#include <string>

#include "sim/actors/client.h"
#include "sim/actors/cluster.h"
#include "sim/actors/name_rivals.h"

namespace raftd::sim {

/// The workload of KeyWorkload.
struct KeyLoad {
    uint32_t topics = 2;                    // the number of topic names to use
    Duration gap = milliseconds(100);       // about the mean time between appends
    bool uses_producers = true;             // some writers are idempotent producers
    bool expects_corruption = false;        // see ClientLoad
    bool has_faults = false;                // enables the faults of keys/
    Duration fault_every = seconds(3);      // the mean time between them
    std::optional<Duration> raise_after{};  // when to raise the feature level
};

/// The parameters of one run, derived from its seed: the enabled fault groups, their rates, the cluster
/// settings and the client load. The swarm profile enables each group with a probability of about 1/2.
struct Knobs {
    bool network = false, topology = false, process = false, disk = false, time = false, client_faults = false,
         corruption = false, churn = false;
    NetModel net;
    ClusterOptions cluster;
    // The mean time between faults in each enabled group.
    Duration topology_every = seconds(5), process_every = seconds(5), disk_every = seconds(5), time_every = seconds(20),
             clients_every = seconds(20), corruption_every = seconds(5);
    bool log_operator = false;  // enables trims, holds, checkpoints and backups
    Duration log_operator_every = seconds(2);
    bool sets_holds = true;        // if false, that operator trims instead
    uint32_t cursor_workers = 0;   // the number of workers that race for compare-and-sets of one cursor
    uint32_t greedy_bursts = 0;    // how often a client floods the leader with queries
    uint64_t retention_bytes = 0;  // retention policy set before the clients start; 0 for none
    /// A delay added to each archive job of n1 until its disk is healed, so that trims overtake archiving.
    Duration slow_archives{};
    uint32_t source_members = 0;                 // size of the cluster whose backup is restored; 0 for none
    bool one_uses_other_backup = false;          // one member is restored from a different backup, same cluster ID
    bool has_restore_point = false;              // the restore drops the end of the backup
    Duration topic_operator_every = seconds(2);  // applies if `load` has topics
    bool rules = false;                          // enables retention per topic; requires topics and `log_operator`
    Duration rule_operator_every = seconds(2);
    /// If set, the log's operator keeps this default and never trims. A policy without limits keeps records forever.
    std::optional<pb::RetentionChange> fixed_policy{};
    bool has_mixed_clean_delays = false;  // each initial member has its own `snapshot.clean_delay`
    Duration slow_cleaner{};              // like `slow_archives`, but for the last initial member
    uint64_t disk_room_bytes = 0;   // if nonzero, each disk has only about this much free space until it is healed
    bool loses_kept_files = false;  // a member may lose its disk, or a source that others have replaced
    bool loses_all_copies = false;  // one kept file is corrupted on all members; requires `loses_kept_files`
    bool strands_members = false;   // members miss several rounds, and return with almost full disks
    bool crashes_with_later_files = false;  // a member may crash when its files get ahead of its snapshot
    uint32_t operators = 1;                 // the number of operators that change the membership
    /// Each operator starts a change at intervals of one to three times this duration.
    Duration change_every_min = milliseconds(1700);
    double change_crash_chance = 0.15;    // probability of a crash after each step of a change
    double power_loss_share = 0.5;        // fraction of crashes that are power losses rather than kills
    double rate_spread = 0;               // clock rates range from 1 - spread to 1 + spread
    bool gateways = false;                // each member has a gateway with HTTP and Kafka clients
    Duration gateway_every = seconds(3);  // mean time between the faults of gateways and their clients
    uint32_t clients = 2;
    /// If true, the producer limit is below the number of clients, which forces evictions. The first client
    /// is then not a producer, because it must make progress regardless of the log's time.
    bool few_producers = false;
    uint32_t shared_names = 0, unique_names = 0;  // clients that share a producer name, or have their own
    ClientLoad load;
    std::optional<RivalLoad> rivals{};   // if set, two more processes send equal bytes under one name
    std::optional<KeyLoad> keys{};       // if set, more clients use key conditions, IDs and reads by key
    Duration audit_every = seconds(10);  // mean time between recovery checks
    Duration length = seconds(60);       // duration of the fault phase

    /// Derives the parameters from `seed`. A nonzero `members` and a given `length` override the random
    /// values.
    static Knobs generate(uint64_t seed, Profile profile, uint32_t members, std::optional<Duration> length);
    /// Returns the most relevant parameters as one line of text.
    std::string text() const;
    /// Returns a value for `snapshot.clean_delay` that allows several rounds, but not too many, in a run of this
    /// length.
    Duration random_clean_delay(Random& random) const;
};

}  // namespace raftd::sim
