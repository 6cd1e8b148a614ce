// The entry point for control requests. A table in request_router.cpp lists each request's required
// permission, whether it needs the leader, and its handler. docs/internals/howto.md lists the steps to add one.
// Loop thread only. Read next: daemon/requests/pending_requests.h, through which handlers propose commands.
#pragma once

#include <tuple>

#include "daemon/requests/backup_requests.h"
#include "daemon/requests/checkpoint_requests.h"
#include "daemon/requests/cursor_requests.h"
#include "daemon/requests/fault_requests.h"
#include "daemon/requests/feature_requests.h"
#include "daemon/requests/gateway_service.h"
#include "daemon/requests/member_requests.h"
#include "daemon/requests/producer_service.h"
#include "daemon/requests/retention_requests.h"
#include "daemon/requests/snapshot_requests.h"
#include "daemon/requests/status_requests.h"
#include "daemon/requests/topic_service.h"
#include "daemon/requests/verify_requests.h"

namespace raftd::daemon {

/// The objects that handle control requests.
using Handlers = std::tuple<StatusRequests&, MemberRequests&, ProducerService&, FeatureRequests&, FaultRequests&,
                            RetentionRequests&, CursorRequests&, CheckpointRequests&, SnapshotRequests&,
                            VerifyRequests&, BackupRequests&, TopicService&, GatewayService&>;

/// Parses and authorizes control requests and calls their handlers.
class RequestRouter {
public:
    RequestRouter(Context& context, Replica& replica, Clients& clients, const Handlers& handlers)
        : context_(context), replica_(replica), clients_(clients), handlers_(handlers) {}

    /// Dispatches a request frame, or responds with an error if the request is unknown, is unauthorized, needs the
    /// leader or exceeds its client's share. Returns false if the frame cannot be parsed, in which case the caller
    /// closes the connection.
    bool on_frame(ClientConn& conn, const io::Frame& frame);

private:
    bool claim_slot(ClientConn& conn, const pb::Request& request, Requester& from);

    Context& context_;
    Replica& replica_;
    Clients& clients_;
    Handlers handlers_;
};

}  // namespace raftd::daemon
