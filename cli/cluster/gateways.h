// Checks the gateways of the whole cluster, and waits for them to register with the leader. The gateway processes on
// this machine are managed in cli/local/gateways.h.
#pragma once

#include "cli/cluster/observe.h"
#include "cli/local/gateways.h"

namespace raftd::cli {

/// Waits until the gateways have registered, which opens their Kafka ports, and returns the last view of the cluster.
/// Does not wait if the cluster has no quorum. The local gateways in `names` (all of them
/// if it is empty) get the command's timeout, and a warning if they fail. The remote gateways in `names` and the other
/// local gateways get two seconds.
ClusterView wait_for_gateways(const Context& context, const LocatedCluster& cluster,
                              const std::vector<std::string>& names);
/// Calls wait_for_gateways() for all local gateways if cluster.toml has a `kafka` address.
void wait_for_kafka(const Context& context, const LocatedCluster& cluster);
/// Prints a warning for each problem that affects Kafka clients.
void print_kafka_warnings(const Context& context, const ClusterView& view);
/// Starts, moves or stops the gateways of the named running members (of all, if `names` is empty) to match
/// the current contents of cluster.toml. Fails like check_gateways_match().
Result<void> reconcile_gateways(const Context& context, LocatedCluster cluster, const std::vector<std::string>& names);

/// Probes the default gateway address of each remote member in `members` that has no `http` in cluster.toml.
/// Returns the members whose gateway responded, with `http` set to that address.
std::vector<conf::MemberSpec> discover_gateways(const LocatedCluster& cluster, std::vector<conf::MemberSpec> members);
/// Adds the gateways to `view`, and checks the health of those on this machine or, if no member has reported them, of
/// all in cluster.toml. Waits up to `timeout`, but at most 250 ms for a gateway whose member's machine did not respond.
void check_gateways(const LocatedCluster& cluster, ClusterView& view, Duration timeout);
/// Observes the members and then checks their gateways and histories. `timeout` applies to each round of requests.
ClusterView observe_with_gateways(const LocatedCluster& cluster, Duration timeout);

}  // namespace raftd::cli
