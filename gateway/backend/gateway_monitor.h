// Checks the health of the cluster's gateways for ClusterPoller, so that /metrics, /v1/status and the
// dashboard of one gateway report the failure of another.
#pragma once

#include <functional>
#include <map>
#include <optional>

#include "raftd/instant.h"
#include "view/gateways.h"

namespace raftd::gateway {

/// Polls a health check. Returns std::nullopt while the check is in flight, an empty string if it succeeded,
/// and the reason if it failed.
using HealthCheck = std::function<std::optional<std::string>()>;

/// Polls the health check of a gateway's HTTP listener. Returns std::nullopt while the check is in flight.
using GatewayCheck = std::function<std::optional<view::GatewayHealth>()>;

/// The I/O that a GatewayMonitor needs. Without `list`, no gateways are monitored.
struct MonitorOptions {
    /// Returns the currently configured gateways. This gateway is listed as up, and the others are in an unknown
    /// state.
    std::function<std::vector<view::GatewayView>()> list = {};
    /// Starts a health check of one gateway.
    std::function<GatewayCheck(const view::GatewayView&)> start_check = {};
    /// Returns the alarms of this gateway. Gateway sets this field.
    std::function<std::vector<std::string>()> own_alarms = {};
};

/// Runs health checks against the cluster's gateways and keeps the latest result for each gateway.
class GatewayMonitor {
public:
    explicit GatewayMonitor(MonitorOptions options) : options_(std::move(options)) {}

    /// Refreshes the list of gateways, and starts a health check of each gateway that is listed with an
    /// address and an unknown state and has no check in flight. A gateway keeps its previous state until the
    /// check completes.
    void start_checks(Instant now);
    /// Advances the checks, and fails those that have timed out.
    void poll(Instant now);
    /// Returns true while a health check is in flight.
    bool is_busy() const { return !checks_.empty(); }
    const std::vector<view::GatewayView>& gateways() const { return gateways_; }

private:
    struct PendingCheck {
        GatewayCheck poll;
        Instant deadline;
    };
    const MonitorOptions options_;
    std::vector<view::GatewayView> gateways_;
    std::map<std::string, PendingCheck> checks_;  // by address
};

}  // namespace raftd::gateway
