// The cluster's feature level is raised by a log entry, and only when every member is connected, and every member and
// every live gateway supports the new level. The level takes effect when the entry is applied (H17). Loop thread only.
#pragma once

#include "daemon/peers/peers.h"
#include "daemon/requests/gateway_service.h"
#include "daemon/requests/pending_requests.h"

namespace raftd::daemon {

/// Handles the requests that show and raise the cluster's feature level.
class FeatureRequests {
public:
    FeatureRequests(Context& context, const state::State& state, const Peers& peers, GatewayService& gateways,
                    Clients& clients, PendingRequests& pending)
        : context_(context), state_(state), peers_(peers), gateways_(gateways), clients_(clients), pending_(pending) {}

    /// Responds with the current feature level and the highest level that each member and live gateway supports.
    void handle_show(const Requester& from, const pb::Request& request);
    /// Raises the feature level to the requested level or, if that is 0, to the highest level that all members and live
    /// gateways support. Succeeds without a change if the cluster already has that level or a higher level.
    ///
    /// Responds with Errc::conflict if a disconnected member or an outdated member or gateway prevents the raise, and
    /// with Errc::unavailable while the level of a gateway is unknown.
    void handle_raise(const Requester& from, const pb::Request& request);

private:
    pb::Features describe() const;
    void send_features(const Requester& to, bool raised) const;

    Context& context_;
    const state::State& state_;
    const Peers& peers_;
    GatewayService& gateways_;
    Clients& clients_;
    PendingRequests& pending_;
};

}  // namespace raftd::daemon
