// Members that a new cluster has on this machine.
#pragma once

#include <string>

#include "base/result.h"
#include "conf/settings.h"
#include "conf/units.h"

namespace raftd::cli {

struct NewMembers {
    uint32_t voters = 3, learners = 0;
    uint32_t base_port = 7101;  // of peers; clients are kClientsAbovePeers above, and HTTP as much again
    bool http = false;          // the first member gets an address for it
    std::string host = "127.0.0.1";
    std::string parent_directory;  // absolute; the ports of the clusters in this directory are avoided
    ClusterId replaced{};          // a cluster whose ports may be reused
};
using conf::kClientsAbovePeers;

/// Adds them, with ids from 1 and ports that are free now. Errors: bad_input, conflict (no port is free).
Result<void> add_local_members(const NewMembers& wanted, conf::ClusterSpec& spec);

}  // namespace raftd::cli
