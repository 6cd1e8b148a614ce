// Where each frame of a client goes: the greeting first, then appends, tails and control requests, each only
// with the right that it needs. Every front end only translates to these. Loop thread only.
#pragma once

#include "daemon/clients/append_service.h"
#include "daemon/clients/clients.h"
#include "daemon/clients/request_router.h"
#include "daemon/clients/tail_service.h"

namespace raftd::daemon {

class ClientDispatcher {
public:
    ClientDispatcher(Context& context, Replica& replica, Clients& clients, AppendService& appends,
                     TailService& tails, RequestRouter& router)
        : context_(context),
          replica_(replica),
          clients_(clients),
          appends_(appends),
          tails_(tails),
          router_(router) {}

    /// Requires: clients.owns(frame.conn).
    void on_frame(const io::Frame& frame);

private:
    void on_hello(ClientConn& conn, const io::Frame& frame);
    void route(ClientConn& conn, const io::Frame& frame);
    bool reject_unauthorized(ClientConn& conn, const io::Frame& frame);

    Context& context_;
    Replica& replica_;
    Clients& clients_;
    AppendService& appends_;
    TailService& tails_;
    RequestRouter& router_;
};

}  // namespace raftd::daemon
