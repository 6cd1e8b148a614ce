// Requests about the cluster's feature level: show it, raise it. A level is raised by an entry, and only when
// every member is connected and supports it; it is used once it is applied (H17). Loop thread only.
#pragma once

#include <string>

#include "daemon/clients/pending_requests.h"
#include "daemon/peers/peers.h"

namespace raftd::daemon {

class FeatureRequests {
public:
    FeatureRequests(Context& context, const Replica& replica, const State& state, Peers& peers,
                    Clients& clients, PendingRequests& pending)
        : context_(context),
          replica_(replica),
          state_(state),
          peers_(peers),
          clients_(clients),
          pending_(pending) {}

    void handle_show(const Requester& from, const pb::Request& request);
    void handle_raise(const Requester& from, const pb::Request& request);

private:
    uint32_t common_level() const;
    uint32_t highest_level() const;
    std::string members_lacking(uint32_t level) const;
    void send_features(const Requester& to, bool raised) const;

    Context& context_;
    const Replica& replica_;
    const State& state_;
    Peers& peers_;
    Clients& clients_;
    PendingRequests& pending_;
};

}  // namespace raftd::daemon
