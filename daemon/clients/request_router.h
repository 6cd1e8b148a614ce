// The one door for control requests: a table says who may send each, whether only the leader answers it, and
// which function does (requests.cpp). A new request is a row there and that function. Loop thread only.
#pragma once

#include <tuple>

#include "daemon/clients/backup_requests.h"
#include "daemon/clients/fault_requests.h"
#include "daemon/clients/feature_requests.h"
#include "daemon/clients/member_requests.h"
#include "daemon/clients/producer_service.h"
#include "daemon/clients/retention_requests.h"
#include "daemon/clients/snapshot_requests.h"
#include "daemon/clients/status_requests.h"
#include "daemon/clients/verify_requests.h"

namespace raftd::daemon {

/// The parts that answer.
using Handlers =
    std::tuple<StatusRequests&, MemberRequests&, ProducerService&, FeatureRequests&, FaultRequests&,
               RetentionRequests&, SnapshotRequests&, VerifyRequests&, BackupRequests&>;

class RequestRouter {
public:
    RequestRouter(Context& context, Replica& replica, Clients& clients, const Handlers& handlers)
        : context_(context), replica_(replica), clients_(clients), handlers_(handlers) {}

    /// A request frame; false when it isn't one (the connection is closed).
    bool on_frame(ClientConn& conn, const io::Frame& frame);

private:
    Context& context_;
    Replica& replica_;
    Clients& clients_;
    Handlers handlers_;
};

}  // namespace raftd::daemon
