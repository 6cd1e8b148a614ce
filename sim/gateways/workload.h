// Everything that the profile `gateways` adds to a run: the gateways, their clients, their faults and the checks of
// liveness. This header does not expose the gateway's code to the rest of the simulator.
//
// Read next: fleet.h (processes and connections), client.h, and checker.h (the list of checks).
#pragma once

#include <set>

#include "sim/actors/schedule.h"

namespace raftd::sim {

class KeyRequests;

/// The start of every record of a gateway's client.
inline constexpr std::string_view kGatewayRecordPrefix = "gw-";

/// Returns true if `name` is the name of a GatewayCheck.
bool is_gateway_check(std::string_view name);

/// Runs gateways and their clients next to a cluster. The check_*() functions advance virtual time, and throw Violation
/// if a check fails.
class GatewayWorkload {
public:
    /// Requires that no member has started. `skipped` has the names of checks that must not fail the run. Unless
    /// `keys` is null, two more HTTP clients send its requests.
    GatewayWorkload(SimContext& context, Cluster& cluster, const Knobs& knobs, std::set<std::string> skipped,
                    KeyRequests* keys);
    ~GatewayWorkload();

    /// Injects a fault that the event's seed chooses, and describes the fault in `event.description`.
    void inject(Schedule::Event& event);
    /// Returns the number of injected faults, by name.
    const std::map<std::string, uint64_t>& counts() const;
    /// Ends the faults of gateways and clients, except for blocked links.
    void heal();
    /// Requires that all clients make progress. `situation` is for the message.
    void check_progress(const std::string& situation);
    /// Requires progress during a fault of one gateway, which lasts until heal() is called and the links are unblocked.
    void check_outage();
    /// In some runs, requires that consumers do not notice an election, or repeat no record in a rolling restart of the
    /// gateways. Requires a healed cluster.
    void check_maintenance();
    /// Stops the clients, and requires that the gateways release all resources and stop writing to the log.
    void check_shutdown();

private:
    class Impl;
    std::unique_ptr<Impl> impl_;
};

}  // namespace raftd::sim
