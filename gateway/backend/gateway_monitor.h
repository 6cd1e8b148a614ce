// Checks the health of the cluster's gateways for the observer, so that /metrics, /v1/status and the
// dashboard of one gateway report the failure of another.
#pragma once

#include <functional>
#include <map>
#include <optional>

#include "base/instant.h"
#include "view/gateways.h"

namespace raftd::gateway {

/// Advances a health check. Returns std::nullopt while it is in flight, and then an empty string or the
/// reason for its failure.
using HealthCheck = std::function<std::optional<std::string>()>;

/// The I/O that a GatewayMonitor needs. Without `list`, no gateways are monitored.
struct MonitorOptions {
    /// Returns the currently configured gateways. Only those in an unknown state are checked.
    std::function<std::vector<view::GatewayView>()> list = {};
    std::function<HealthCheck(const view::GatewayView&)> start_check = {};
};

class GatewayMonitor {
public:
    explicit GatewayMonitor(MonitorOptions options) : options_(std::move(options)) {}

    /// Starts a check of each gateway that has none in flight. A gateway keeps its last state in the
    /// meantime.
    void start_checks(Instant now);
    /// Advances the checks, and fails those that have timed out.
    void poll(Instant now);
    bool is_busy() const { return !checks_.empty(); }
    const std::vector<view::GatewayView>& gateways() const { return gateways_; }

private:
    struct PendingCheck {
        HealthCheck poll;
        Instant deadline;
    };
    const MonitorOptions options_;
    std::vector<view::GatewayView> gateways_;
    std::map<std::string, PendingCheck> checks_;  // by address
};

}  // namespace raftd::gateway
