// Starts, stops and checks the gateways (raftgate) of the members that have `http` in cluster.toml. A gateway
// is managed like a member: it holds the lock on NODE/LOCK and has its own log and pid file.
#pragma once

#include "cli/cluster/observe.h"
#include "cli/framework/command.h"
#include "cli/local/local_member.h"

namespace raftd::cli {

/// The URLs of gateways.
using GatewayUrls = std::vector<std::string>;

inline constexpr Duration kGatewayCheckTimeout = seconds(2);

/// Starts the gateways of the named local members (of all, if `names` is empty), and restarts those that do
/// not serve as configured. Returns the gateways that serve. A failure only prints a warning. Prints a note
/// for each gateway that is started for one of the `running` members.
GatewayUrls start_gateways(const Context& context, const LocatedCluster& cluster,
                           const std::vector<std::string>& names, const std::vector<std::string>& running);
/// Prints the URLs, unless there are none.
void print_gateway_urls(const Context& context, const GatewayUrls& urls);
/// Runs the member's gateway for as long as this process lives. A failure only prints a warning.
void supervise_gateway(const Context& context, const LocatedCluster& cluster, const LocalMember& member);
/// Starts, moves or stops the gateways of the named running members (of all, if `names` is empty) to match
/// the current contents of cluster.toml.
void reconcile_gateways(const Context& context, LocatedCluster cluster,
                        const std::vector<std::string>& names);

/// Stops the gateways of `members` and returns the names of those that ran. Fails like stop_members().
Result<std::vector<std::string>> stop_gateways(const Context& context,
                                               const std::vector<LocalMember>& members, bool kill = false);

/// Returns true if the local member's gateway runs and passes a health check at its configured address.
bool is_gateway_serving(const LocatedCluster& cluster, const LocalMember& member);
/// Returns the address on which the local member's gateway listens, or "off" if it does not run. The address
/// is spelled as in cluster.toml if the two match.
std::string actual_http_address(const LocalMember& member);
/// Checks that the gateway of `member` may listen on `address` and, if the member's `data` is set, that the
/// address is available on this machine.
Result<void> check_gateway_address(const LocatedCluster& cluster, const conf::MemberSpec& member,
                                   const std::string& address);

/// Returns those `members` on other machines that have no `http` in cluster.toml but a gateway at the default
/// address, with `http` set to that address.
std::vector<conf::MemberSpec> discover_gateways(const LocatedCluster& cluster,
                                                std::vector<conf::MemberSpec> members);
/// Checks the health of all gateways in cluster.toml in parallel, and adds the results to `view`.
void check_gateways(const LocatedCluster& cluster, ClusterView& view, Duration timeout);
/// Observes the members and then checks their gateways. `timeout` applies to each round of requests.
ClusterView observe_with_gateways(const LocatedCluster& cluster, Duration timeout);

}  // namespace raftd::cli
