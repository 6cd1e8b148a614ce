#include "gateway/backend/gateway_monitor.h"

#include <algorithm>

namespace raftd::gateway {

void GatewayMonitor::start_checks(Instant now) {
    if (!options_.list) return;
    std::vector<view::GatewayView> listed = options_.list();
    for (view::GatewayView& gateway : listed) {
        if (gateway.state == view::GatewayView::State::up) gateway.alarms = options_.own_alarms();
        if (gateway.address.empty() || gateway.state != view::GatewayView::State::unknown) continue;
        const auto previous = std::ranges::find(gateways_, gateway.address, &view::GatewayView::address);
        if (previous != gateways_.end()) {
            gateway.state = previous->state;
            gateway.failure = previous->failure;
            gateway.alarms = previous->alarms;
        }
        if (!checks_.contains(gateway.address))
            checks_.emplace(gateway.address, PendingCheck{options_.start_check(gateway), now + seconds(2)});
    }
    gateways_ = std::move(listed);
}

void GatewayMonitor::poll(Instant now) {
    std::erase_if(checks_, [&](const auto& entry) {
        std::optional<view::GatewayHealth> result = entry.second.poll();
        if (!result && now >= entry.second.deadline) result = view::GatewayHealth{"no response within 2 s"};
        for (view::GatewayView& gateway : gateways_)
            if (result && gateway.address == entry.first) gateway.set_result(*result);
        return result.has_value();
    });
}

}  // namespace raftd::gateway
