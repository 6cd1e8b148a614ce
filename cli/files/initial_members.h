// Members that a new cluster has on this machine.
#pragma once

#include <string>

#include "base/result.h"
#include "conf/settings.h"
#include "conf/units.h"

namespace raftd::cli {

struct InitialMembers {
    uint32_t voters = 3, learners = 0;
    uint32_t base_port = 7101;  // of peers; clients are kClientPortOffset above, and HTTP as much again
    std::string http_host = "127.0.0.1";  // where the gateways listen; empty: no gateways
    std::string host = "127.0.0.1";
    std::string parent_directory;  // absolute; the ports of the clusters in this directory are avoided
    ClusterId replaced_cluster{};  // a cluster whose ports may be reused
};
using conf::kClientPortOffset;

/// Adds them, with ids from 1 and ports that are free now. Errors: bad_input, conflict (no port is free).
Result<void> add_local_members(const InitialMembers& options, conf::ClusterSpec& spec);

/// Returns the default `http` for a new member: the first port from 100 above its client port that none of
/// `others` uses and, if `is_local`, that is free now. Without TLS, a gateway cannot authenticate its callers
/// and listens on loopback.
std::string default_http_address(const conf::MemberSpec& member, const std::vector<conf::MemberSpec>& others,
                                 bool uses_tls, bool is_local);

}  // namespace raftd::cli
