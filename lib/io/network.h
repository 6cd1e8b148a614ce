// A node's network interface, which carries frames: a 16-byte header (lib/proto/frame.h) and a payload. The
// implementation splits the byte stream and verifies header checksums, so a node receives only complete,
// valid frames.
#pragma once

#include <optional>
#include <span>
#include <string_view>

#include "base/bytes.h"
#include "base/shares.h"
#include "raftd/instant.h"
#include "raftd/reason.h"

namespace raftd::io {

/// Identifies a connection. IDs are never reused, and a later connection has a higher ID.
enum class ConnId : uint64_t {};
inline constexpr ConnId kNoConn{0};

/// The purpose of a connection, which determines its priority and resource limits.
enum class ConnClass : uint8_t { peer_control, peer_bulk, client, admin };
/// Why a connection was closed or could not be established.
enum class CloseReason : uint8_t {
    local,
    remote,
    reset,
    refused,
    unreachable,
    unresolved,  // the host name did not resolve
    timed_out,
    protocol,
    no_tls,                // only this end has TLS
    peer_untrusted,        // the peer's certificate failed verification
    certificate_rejected,  // the peer rejected the local certificate
};

/// Returns a description of `reason` for error messages.
constexpr std::string_view text_of(CloseReason reason) {
    switch (reason) {
        case CloseReason::local: return "closed";
        case CloseReason::remote: return "connection closed by peer";
        case CloseReason::reset: return "connection reset";
        case CloseReason::refused: return "connection refused";
        case CloseReason::unreachable: return "no route";
        case CloseReason::unresolved: return "cannot resolve the host name";
        case CloseReason::timed_out: return "timed out";
        case CloseReason::protocol: return "does not use the raftd protocol";
        case CloseReason::no_tls: return "does not use TLS";
        case CloseReason::peer_untrusted: return "its certificate is not trusted";
        case CloseReason::certificate_rejected: return "rejected our certificate";
    }
    return "closed";
}

/// Returns the Reason that corresponds to `reason`, or Reason::none if there is none.
constexpr Reason error_reason(CloseReason reason) {
    switch (reason) {
        case CloseReason::refused: return Reason::connection_refused;
        case CloseReason::unresolved: return Reason::name_unresolved;
        case CloseReason::no_tls: return Reason::tls_unsupported;
        case CloseReason::peer_untrusted: return Reason::peer_certificate_untrusted;
        case CloseReason::certificate_rejected: return Reason::certificate_rejected;
        default: return Reason::none;
    }
}

/// Non-blocking, framed connections. Results arrive as events (lib/io/world.h). Use it only on the loop
/// thread.
class Network {
public:
    virtual ~Network() = default;
    /// Starts connecting to `address` (`host:port` or `unix:PATH`). An Opened or Closed event with the
    /// returned ID follows.
    virtual ConnId connect(ConnClass kind, std::string_view address) = 0;
    /// Starts accepting connections on `address` and reports each with an Opened event. Returns 0 or an errno
    /// value.
    virtual int listen(ConnClass kind, std::string_view address) = 0;
    /// Queues `parts`, which must form complete frames including their headers, and references them until
    /// they are sent. The data is sent at the end of the turn, usually with one sendmsg() per connection.
    /// Data for a closed connection is dropped.
    virtual void send(ConnId conn, std::span<const Slice> parts) = 0;
    /// Returns the number of queued bytes that have not been written to the socket. Once the queue has
    /// reached the high-water mark, a Writable event follows when the queue has drained to below half of the
    /// mark. An accepted client is not read from until then.
    virtual uint64_t queued_bytes(ConnId conn) = 0;
    /// Returns how many more bytes can be queued before the high-water mark is reached. Clients share a
    /// memory budget, so the mark is lower when many of them read slowly.
    virtual uint64_t send_capacity(ConnId conn) {
        const uint64_t queued = queued_bytes(conn);
        return queued < kHighWaterBytes ? kHighWaterBytes - queued : 0;
    }
    /// Returns the number of queued or sent bytes that the peer has not acknowledged, or 0 if that is
    /// unknown. A falling value shows that the peer is alive during a long transfer. May make a system call.
    virtual uint64_t unacknowledged_bytes(ConnId conn) = 0;
    /// Returns the round trip to the host of `conn`, or std::nullopt if that host has not accepted the connection. The
    /// result is known before the TLS handshake, and does not depend on the peer's process. May make a system call.
    virtual std::optional<Duration> round_trip(ConnId /*conn*/) { return Duration{}; }
    /// Pauses or resumes reading from `conn`, to apply backpressure to the sender.
    virtual void pause_reading(ConnId conn, bool paused) = 0;
    /// Closes `conn` after a best-effort attempt to send its queued data. No further events are delivered for
    /// `conn`.
    virtual void close(ConnId conn) = 0;
    /// Like close(), but discards the data that has not arrived yet, and resets the connection.
    virtual void abort(ConnId conn) { close(conn); }
    /// Charges the buffers and turns of the accepted connection `conn` to `client`. Until then, the admin connections
    /// are one urgent client, and all other connections are one client without a name.
    virtual void assign(ConnId /*conn*/, const ClientId& /*client*/) {}
    /// Returns the record to which all shares and queues of this process report.
    Delays& delays() { return delays_; }

    static constexpr uint64_t kHighWaterBytes = 4u << 20;

private:
    Delays delays_;
};

}  // namespace raftd::io
