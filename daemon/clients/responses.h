// Answers to clients' control requests, the same from every part that takes them. Loop thread only.
#pragma once

#include "base/result.h"
#include "daemon/clients/clients.h"

namespace raftd::pb {
class Response;
class Request;
}  // namespace raftd::pb

namespace raftd::daemon {

/// Whom an answer goes to.
struct Requester {
    io::ConnId conn{};
    uint32_t stream = 0;
};

/// Nothing is sent when the client has gone. The same answer is always the same bytes.
void send_response(Clients& clients, const Requester& to, const pb::Response& response);
/// `leader`: whom to ask instead; 0: not known.
void send_error(Clients& clients, const Requester& to, const Error& err, NodeId leader = {});

}  // namespace raftd::daemon
