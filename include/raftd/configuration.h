// Cluster membership as Raft sees it. Member names and addresses are managed by the caller. These types are plain
// values that can be used on any thread.
#pragma once

#include <vector>

#include "raftd/types.h"

namespace raftd {

/// A voter or learner in a configuration.
struct Member {
    NodeId id{};
    bool learner = false;  // receives entries but does not count toward quorums
    bool promote = false;  // for a learner: promote it to a voter once it has caught up
    uint8_t priority = 0;  // members with a higher priority are preferred as leader
    bool operator==(const Member&) const = default;
};

/// A cluster configuration. During joint consensus (thesis 4.3), `current` is C_old and `incoming` is C_new;
/// otherwise `incoming` is empty. Both are sorted by ID. Each is called a voter set, but lists its learners too.
struct Configuration {
    std::vector<Member> current, incoming;
    bool auto_leave = false;  // the leader appends C_new once the joint configuration is committed
    /// Returns true during joint consensus.
    bool is_joint() const { return !incoming.empty(); }
    bool operator==(const Configuration&) const = default;
};

/// A configuration and the index of its log entry. Index 0 denotes the genesis configuration.
struct ConfigEntry {
    Index index{};
    Configuration members;
};

}  // namespace raftd
