// Starts, stops and checks the gateways (raftgate) of the local members that have `http` in cluster.toml. A gateway
// locks its member's directory, and has its own log and PID file. See cli/cluster/gateways.h for everything that
// needs the state of the cluster.
#pragma once

#include "cli/local/survey.h"
#include "conf/listeners.h"
#include "view/gateways.h"

namespace raftd::cli {

/// The addresses at which clients reach a set of gateways.
struct GatewayAddresses {
    std::vector<std::string> members;  // the names of the gateways' members
    std::vector<std::string> urls;
    std::vector<std::string> kafka_brokers;  // HOST:PORT
    std::vector<std::string> failed;         // the members whose gateway could not be started or stopped
};

/// The timeout of one gateway health check.
inline constexpr Duration kGatewayCheckTimeout = seconds(2);

/// Starts the gateways of the named local members (of all local members if `names` is empty), and restarts
/// any gateway that is not serving as configured. Returns the addresses of the gateways that are serving. A
/// failure prints its cause and is left to check_gateways_match(). Prints a note for each gateway that is started for a
/// member listed in `running`.
GatewayAddresses start_gateways(const Context& context, const LocatedCluster& cluster,
                                const std::vector<std::string>& names, const std::vector<std::string>& running);
/// Starts, moves or stops the gateways of the named running members (of all, if `names` is empty) to match `cluster`.
/// Returns the addresses of the gateways that it has started. Treats a failure like start_gateways().
GatewayAddresses adjust_gateways(const Context& context, const LocatedCluster& cluster,
                                 const std::vector<std::string>& names);
/// Fails with Errc::degraded if one of the named running members (of all, if `names` is empty) is in `failed`, or
/// should have a gateway and has none. Every command that starts gateways ends with this check.
Result<void> check_gateways_match(const LocatedCluster& cluster, const std::vector<std::string>& names,
                                  const std::vector<std::string>& failed);
/// Prints one note with the URLs and one with the Kafka brokers, omitting a list that is empty. The notes name
/// the members unless they cover all gateways in `cluster.spec`.
void print_gateway_addresses(const Context& context, const LocatedCluster& cluster, const GatewayAddresses& addresses);
/// Issues a missing certificate for the member's gateway and stops a gateway that is still running, so that `raftctl
/// run` can start its own. Does nothing if the gateway has a systemd unit. A failure only prints a warning.
void prepare_supervised_gateway(const Context& context, const LocatedCluster& cluster, const LocalMember& member);

/// Stops the gateways of `members` and returns the names of the gateways that were running. Returns the
/// errors of stop_members().
Result<std::vector<std::string>> stop_gateways(const Context& context, const std::vector<LocalMember>& members,
                                               bool kill = false);
/// Stops the gateways of `members` and then the members, so that a coordinator can still hand over its role. Returns
/// the names of the members that were running. The members are stopped even if a gateway fails to stop.
Result<std::vector<std::string>> stop_with_gateways(const Context& context, const std::vector<LocalMember>& members,
                                                    std::vector<std::string>& stopped_gateways, bool kill = false);

/// Runs the health checks in parallel and records their results. `timeout_of` returns the timeout for a gateway.
void probe_gateways(std::vector<GatewayView>& gateways, const std::function<Duration(const GatewayView&)>& timeout_of);
/// Returns true if the local member's gateway is running and passes a health check at its configured address.
bool is_gateway_serving(const LocatedCluster& cluster, const LocalMember& member);
/// Returns the address of one listener of the local member's gateway, spelled as in cluster.toml if the two
/// match. Returns "off" if the gateway or the listener is not running, "starting" if the gateway is not listening yet,
/// and "unknown" if the address cannot be determined.
std::string actual_listener_address(const LocalMember& member, const conf::ListenerKey& key);
/// Checks that the gateway of `member` may use `address` for the listener `key` and, if the member is local, that the
/// address is available on this machine. Errors: bad_input for a non-loopback address without TLS or the
/// unencrypted exposure; conflict if the
/// address is unavailable or assigned to a member.
Result<void> check_gateway_address(const LocatedCluster& cluster, const conf::MemberSpec& member,
                                   const conf::ListenerKey& key, const std::string& address);
/// Calls check_gateway_address() for each listener that `member` has in cluster.toml, and returns the first error.
Result<void> check_gateway_addresses(const LocatedCluster& cluster, const conf::MemberSpec& member);
/// Fails if the member's gateway is running, but its settings would keep it from starting again.
Result<void> check_gateway_can_restart(const LocalMember& member);
/// Checks that the gateway.toml in `member_dir`, if there is one, suits `member` and the member's raftd.toml.
Result<void> check_gateway_settings(const std::string& member_dir, const conf::MemberSpec& member);

}  // namespace raftd::cli
