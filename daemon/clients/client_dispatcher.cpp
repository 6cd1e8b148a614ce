#include "daemon/clients/client_dispatcher.h"

#include "base/format.h"
#include "daemon/peers/handshake.h"
#include "proto/frame.h"

namespace raftd::daemon {

void ClientDispatcher::on_frame(const io::Frame& frame) {
    ClientConn& conn = *clients_.find(frame.conn);
    conn.last_active_at = context_.now;
    if (!conn.handshake_done) return on_hello(conn, frame);
    route(conn, frame);
}

/// Returns the oldest protocol version that clients may use. A client of version 1 would reject entries that have a
/// topic as corrupt.
uint32_t ClientDispatcher::version_min() const {
    return state_.feature_level() >= kTopicsFeatureLevel ? proto::kClientProtocolVersion : kProtocolVersion;
}

void ClientDispatcher::end_turn() {
    if (std::exchange(feature_level_, state_.feature_level()) == state_.feature_level()) return;
    clients_.close_older_than(version_min());
    clients_.broadcast_cluster_info(replica_.core().leader(), feature_level_);
}

void ClientDispatcher::on_hello(ClientConn& conn, const io::Frame& frame) {
    std::optional<HelloInfo> remote;
    if (static_cast<proto::FrameType>(frame.type) == proto::FrameType::hello) remote = decode_hello(frame.bytes.view());
    if (!remote || remote->id != NodeId{}) return clients_.close(conn.id);
    std::optional<HandshakeError> refusal = validate_hello(context_, *remote, conn.principal);
    // The message contains the advice, because a client of version 0.1.0 does not print the hint.
    if (!refusal && remote->version_max < version_min())
        refusal = {HandshakeError::Code::version,
                   fmt::format("upgrade the client, because feature level {} requires protocol version {}",
                               state_.feature_level(), version_min()),
                   "upgrade the client"};
    if (refusal) {
        clients_.send(conn.id, encode_hello_reject(context_, *refusal));
        return clients_.close(conn.id);
    }
    conn.handshake_done = true;
    conn.protocol_version = std::min(remote->version_max, proto::kClientProtocolVersion);
    clients_.send(conn.id, encode_hello_accept(context_, replica_.core().leader(), false, conn.protocol_version,
                                               state_.feature_level()));
}

/// If the client lacks the permission for `frame`, sends a denial and returns true.
bool ClientDispatcher::reject_unauthorized(ClientConn& conn, const io::Frame& frame) {
    const auto type = static_cast<proto::FrameType>(frame.type);
    if (!clients_.authorize(conn, *conn.caller, required_permission(type), Subject::some())) return false;
    type == proto::FrameType::append ? appends_.deny(conn, frame.stream) : tails_.deny(conn, frame.stream);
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
