// The entry point for all client frames. Other front ends, such as the gateway, translate their requests into
// these frames. Loop thread only.
#pragma once

#include "daemon/clients/append_service.h"
#include "daemon/clients/clients.h"
#include "daemon/clients/request_router.h"
#include "daemon/clients/tail_service.h"

namespace raftd::daemon {

/// Performs the client handshake, then authorizes each frame and passes it to the service for appends, tails
/// or control requests.
class ClientDispatcher final : public Component {
public:
    ClientDispatcher(Context& context, Replica& replica, const State& state, Clients& clients, AppendService& appends,
                     TailService& tails, RequestRouter& router)
        : Component(context),
          replica_(replica),
          state_(state),
          clients_(clients),
          appends_(appends),
          tails_(tails),
          router_(router) {}

    /// Handles one frame and closes the connection if the frame is invalid. Requires
    /// Clients::owns(frame.conn).
    void on_frame(const io::Frame& frame);
    /// If the feature level has changed, disconnects the clients whose protocol version has become too old, and sends
    /// the new size limits to the others.
    void end_turn() override;

private:
    uint32_t version_min() const;
    void on_hello(ClientConn& conn, const io::Frame& frame);
    void route(ClientConn& conn, const io::Frame& frame);
    bool reject_unauthorized(ClientConn& conn, const io::Frame& frame);

    Replica& replica_;
    const State& state_;
    Clients& clients_;
    AppendService& appends_;
    TailService& tails_;
    RequestRouter& router_;
    uint32_t feature_level_ = state_.feature_level();  // the level in the previous turn
};

}  // namespace raftd::daemon
