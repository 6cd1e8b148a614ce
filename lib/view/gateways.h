// The members' HTTP gateways as part of a view of the cluster. The members do not know about their gateways,
// so the addresses come from cluster.toml and the states from health checks.
#pragma once

#include <string>
#include <vector>

#include "conf/settings.h"
#include "conf/units.h"
#include "view/json.h"

namespace raftd::view {

struct ClusterView;

/// The result of a gateway's health check.
struct GatewayHealth {
    std::string failure = {};  // empty if the gateway is up
    std::vector<std::string> alarms = {};
};

/// The address and health of one member's HTTP gateway.
struct GatewayView {
    enum class State : uint8_t { unknown, up, down };

    std::string member, url;
    /// Where a health check connects. Empty if the gateway listens on the loopback address of another
    /// machine.
    std::string address;
    State state = State::unknown;
    std::string failure = {};  // why the gateway is down
    std::vector<std::string> alarms = {};

    /// Records the result of a health check.
    void set_result(GatewayHealth result);
};

/// The address at which clients connect to one of a gateway's listeners.
struct ListenerAddress {
    conf::HostPort address;
    bool is_reachable;  // false for the loopback address of another machine
};
/// Interprets `configured`, which is the `http` or `kafka` value of `member`. Returns std::nullopt unless that value is
/// an address. `directory` is the location of cluster.toml; a member is on this machine if its `data` directory exists
/// there or its peer address is a loopback address.
std::optional<ListenerAddress> locate_listener(const conf::MemberSpec& member, const std::string& configured,
                                               const std::string& directory);

/// Returns the configured gateways, in an unknown state. `directory` is the location of cluster.toml.
std::vector<GatewayView> list_gateways(const conf::ClusterSpec& spec, const std::string& directory, bool uses_tls);

/// Adds the gateways of current members to `view`. A healthy cluster becomes degraded if a gateway is down
/// while its member is up, or has reached a limit.
void add_gateways(ClusterView& view, std::vector<GatewayView> gateways);

/// Returns the gateways that are down although their members are up.
std::vector<const GatewayView*> failed_gateways(const ClusterView& view);

/// Returns the gateways as they appear in `raftctl status -o json`.
Json to_json(const std::vector<GatewayView>& gateways);

}  // namespace raftd::view
