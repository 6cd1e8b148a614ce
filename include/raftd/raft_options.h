// Settings for raft::Core.
#pragma once

#include <cstdint>

#include "raftd/instant.h"

namespace raftd::raft {

/// Timeouts, limits and feature switches of a Core. Sizes refer to encoded entries.
struct Options {
    /// The interval between the leader's heartbeats.
    Duration heartbeat = milliseconds(100);
    /// The maximum election timeout, T. Timeouts are drawn from [T/2, T). Leader stickiness and CheckQuorum
    /// use T/2.
    Duration election_timeout = seconds(1);
    /// How long the pending writes, or the entries that a follower has not acknowledged, may make no progress before
    /// the member's disk is considered stalled.
    Duration disk_stall_max = seconds(1);
    /// The maximum size of the entries in one AppendEntries message. A larger entry is sent alone.
    uint64_t batch_bytes_max = 1u << 20;
    /// The maximum size of the unacknowledged entries per follower.
    uint64_t in_flight_bytes_max = 16u << 20;
    /// Membership changes that grow the cluster beyond these limits are refused. Neither may exceed 64.
    uint32_t voters_max = 9, members_max = 16;
    /// Delays the first election of a new cluster until this many members, including this one, have been in
    /// contact since startup.
    uint32_t min_members = 0;
    /// Enables Pre-Vote (thesis 9.6). Always true in production; the simulator also tests mixed clusters.
    bool pre_vote = true;
    /// Enables CheckQuorum, by which a leader steps down when it loses contact with a majority (thesis 6.2),
    /// and leader stickiness (thesis 4.2.3).
    bool check_quorum = true;
    /// Enables the write check: before the voters change, a majority of the new configuration, including
    /// every added voter, must sync a fresh entry (raft/README.md). Always true in production.
    bool check_writes = true;
};

}  // namespace raftd::raft
