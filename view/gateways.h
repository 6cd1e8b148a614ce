// The gateways as part of a view of the cluster. The replicated table says which gateways are live and which are Kafka
// brokers. cluster.toml adds the gateways that should have registered, and a health check can add what a gateway on
// this machine knows about itself.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "conf/settings.h"
#include "conf/units.h"
#include "proto/control.pb.h"
#include "view/json.h"

namespace raftd::view {

struct ClusterView;

/// The values of GatewayHealth::registration.
inline constexpr const char *kRegistrationLive = "live", *kRegistrationPending = "pending";

/// The result of a gateway's health check.
struct GatewayHealth {
    std::string failure = {};              // empty if the gateway responds
    std::vector<std::string> alarms = {};  // except those that name a client
    std::string registration = {};
    std::string kafka = {};  // the address of the default Kafka listener, if any, even while its port is closed
};

/// The address and health of one gateway.
struct GatewayView {
    enum class State : uint8_t { unknown, up, down };

    std::string member;  // HOST:PORT for a standalone gateway
    std::string url;
    /// Where a health check connects. Empty if the gateway listens on the loopback address of another
    /// machine.
    std::string address = {};
    bool is_local = false;
    State state = State::unknown;
    std::string failure = {};  // why the gateway is not up
    std::vector<std::string> alarms = {};
    std::optional<GatewayHealth> health = {};
    pb::GatewayInfo row = {};  // has the ID 0 if the gateway is not in the table
    bool is_coordinator = false;

    /// Records the result of a health check.
    void set_result(GatewayHealth result);
    /// Returns a phrase such as "n1's gateway".
    std::string subject() const;
};

/// What cluster.toml says about the gateways.
struct ConfiguredGateways {
    std::vector<GatewayView> gateways = {};
    std::vector<std::string> disabled = {};  // the members that are known to have no gateway
    bool has_kafka = false;
};

/// A problem that affects Kafka clients although the gateways may be up.
struct KafkaProblem {
    std::string cause, member, message, hint;  // as in Finding
    bool degrades_cluster = false;
};

/// The state of the service for Kafka clients.
struct KafkaView {
    uint64_t broker_count = 0;
    bool can_coordinate = false;  // consumer groups work on every listener
    std::vector<KafkaProblem> problems = {};
};

/// The address at which clients connect to one of a gateway's listeners.
struct ListenerAddress {
    conf::HostPort address;
    bool is_local;
    bool is_reachable;  // false for the loopback address of another machine
};
/// Interprets `configured`, which is the `http` or `kafka` value of `member`. Returns std::nullopt unless that value is
/// an address. `directory` is the location of cluster.toml; a member is on this machine if its `data` directory exists
/// there or its peer address is a loopback address.
std::optional<ListenerAddress> locate_listener(const conf::MemberSpec& member, const std::string& configured,
                                               const std::string& directory);

/// Returns the configured gateways, in an unknown state. `directory` is the location of cluster.toml.
ConfiguredGateways list_gateways(const conf::ClusterSpec& spec, const std::string& directory, bool uses_tls);

/// Adds the registered gateways and the configured gateways of current members to `view`. A healthy cluster becomes
/// degraded if a gateway is down while its member is up, if a gateway has reached a limit, or if consumer groups cannot
/// work.
void add_gateways(ClusterView& view, ConfiguredGateways configured);

/// Returns the table of the leader or, without a leader, the newest table of any member. Returns null if there is none.
const pb::GatewayTable* find_gateway_table(const ClusterView& view);
/// Returns the advertised address of `listener` as HOST:PORT.
std::string format_address(const pb::KafkaListener& listener);
/// Returns the addresses of the live brokers by the name of the listener.
std::map<std::string, std::vector<std::string>> list_brokers(const ClusterView& view);

/// Returns the gateways that are down, except for those whose members are down too.
std::vector<const GatewayView*> failed_gateways(const ClusterView& view);

/// Returns the gateways as they appear in `raftctl status -o json`.
Json to_json(const std::vector<GatewayView>& gateways);

}  // namespace raftd::view
