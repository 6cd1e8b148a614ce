// The members of the cluster, as Raft sees them. Names and addresses are the daemon's business.
#pragma once

#include <vector>

#include "base/types.h"

namespace raftd {

struct Member {
    NodeId id{};
    bool learner = false;  // receives, never votes, never counts
    bool promote = false;  // learner that is to become a voter once caught up
    uint8_t priority = 0;  // a higher one is preferred as leader
    bool operator==(const Member&) const = default;
};

/// A configuration; joint while `next` is not empty (thesis 4.3). Members are in order of id.
struct Configuration {
    std::vector<Member> current, incoming;
    bool auto_leave = false;  // the leader appends C_new once the joint one is committed
    bool is_joint() const { return !incoming.empty(); }
    bool operator==(const Configuration&) const = default;
};

/// A configuration and the entry that holds it (index 0: the genesis).
struct ConfigEntry {
    Index index{};
    Configuration members;
};

}  // namespace raftd
