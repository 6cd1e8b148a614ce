// Requests of `raftctl fault`: what they may ask of this member, and how its links are then. Loop thread
// only.
#pragma once

#include "base/result.h"
#include "daemon/clients/responses.h"
#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"

namespace raftd::pb {
class FaultRequest;
class Faults;
class Request;
}  // namespace raftd::pb

namespace raftd::daemon {

class FaultRequests {
public:
    FaultRequests(Context& context, Replica& replica, Peers& peers, Clients& clients)
        : context_(context), replica_(replica), peers_(peers), clients_(clients) {}

    void handle_fault(const Requester& from, const pb::Request& request);

private:
    /// The ways that a request names; peer 0: all.
    using Channels = std::vector<std::pair<NodeId, Direction>>;

    Result<void> execute(const pb::FaultRequest& request);
    Result<void> inject(FaultKind kind, const pb::FaultRequest& request, const Channels& channels);
    Result<void> campaign();
    Result<Channels> channels_of(const pb::FaultRequest& request) const;
    void fill(pb::Faults& faults) const;

    Context& context_;
    Replica& replica_;
    Peers& peers_;
    Clients& clients_;
};

}  // namespace raftd::daemon
