#include "daemon/requests/client_dispatcher.h"

#include "daemon/peers/handshake.h"
#include "proto/frame.h"

namespace raftd::daemon {

void ClientDispatcher::on_frame(const io::Frame& frame) {
    ClientConn& conn = *clients_.find(frame.conn);
    conn.last_active_at = context_.now;
    if (!conn.handshake_done) return on_hello(conn, frame);
    route(conn, frame);
}

void ClientDispatcher::on_hello(ClientConn& conn, const io::Frame& frame) {
    std::optional<HelloInfo> remote;
    if (static_cast<proto::FrameType>(frame.type) == proto::FrameType::hello) remote = decode_hello(frame.bytes.view());
    // A hello with a member ID comes from a peer, which must not use the client port.
    if (!remote || remote->id != NodeId{}) return clients_.close(conn.id);

    if (const std::optional<HandshakeError> refusal = validate_hello(context_, *remote, conn.principal)) {
        clients_.send(conn.id, encode_hello_reject(context_, *refusal));
        return clients_.close(conn.id);
    }

    conn.handshake_done = true;
    conn.accepts_progress = remote->accepts_progress;
    conn.reports_writers = remote->reports_writers && may_act_as_gateway(conn);
    clients_.send(conn.id, encode_hello_accept(context_, replica_.core().leader(), false));
}

/// If the client lacks the permission for `frame`, sends a denial and returns true.
bool ClientDispatcher::reject_unauthorized(ClientConn& conn, const io::Frame& frame) {
    const auto type = static_cast<proto::FrameType>(frame.type);
    if (!clients_.authorize(conn, *conn.caller, required_permission(type), Subject::some())) return false;
    if (type == proto::FrameType::append)
        appends_.deny(conn, frame.stream);
    else
        tails_.deny(conn, frame.stream);
    return true;
}

void ClientDispatcher::route(ClientConn& conn, const io::Frame& frame) {
    if (reject_unauthorized(conn, frame)) return;

    bool valid = true;
    switch (static_cast<proto::FrameType>(frame.type)) {
        case proto::FrameType::append: valid = appends_.on_frame(conn, frame); break;
        case proto::FrameType::tail_open: valid = tails_.on_open(conn, frame); break;
        case proto::FrameType::tail_credit: valid = tails_.on_credit(conn, frame); break;
        case proto::FrameType::tail_close: valid = tails_.on_close(conn, frame); break;
        case proto::FrameType::request:
            // A connection with too many unanswered requests is no longer read.
            ++conn.open_requests;
            clients_.update_backpressure(conn);
            valid = router_.on_frame(conn, frame);
            break;
        default: valid = false;
    }

    if (valid) return;
    context_.log(LogLevel::warn, "client_frame_bad")("client", conn.peer)("type", frame.type);
    clients_.close(conn.id);
}

}  // namespace raftd::daemon
