// Whole frames in both directions. A frame is a 16-byte header (lib/proto/frame.h) and its payload; splitting
// and the header's checksum are done inside the world, so a node only ever sees whole, undamaged frames.
#pragma once

#include <span>
#include <string_view>

#include "base/bytes.h"
#include "base/reason.h"

namespace raftd::io {

enum class ConnId : uint64_t {};
inline constexpr ConnId kNoConn{0};

enum class ConnClass : uint8_t { peer_control, peer_bulk, client, admin };
enum class CloseReason : uint8_t {
    local,
    remote,
    reset,
    refused,
    unreachable,
    unresolved,  // its name leads to no address
    timed_out,
    protocol,
    no_tls,                // only this end has TLS
    peer_untrusted,        // of the certificate that the other end showed
    certificate_rejected,  // the other end doesn't take the certificate shown here
};

constexpr std::string_view text_of(CloseReason reason) {
    switch (reason) {
        case CloseReason::local: return "closed";
        case CloseReason::remote: return "the other end closed the connection";
        case CloseReason::reset: return "connection reset";
        case CloseReason::refused: return "connection refused";
        case CloseReason::unreachable: return "no route";
        case CloseReason::unresolved: return "its name can't be resolved";
        case CloseReason::timed_out: return "timed out";
        case CloseReason::protocol: return "doesn't speak this protocol";
        case CloseReason::no_tls: return "doesn't speak TLS";
        case CloseReason::peer_untrusted: return "its certificate isn't trusted here";
        case CloseReason::certificate_rejected: return "doesn't take the certificate of this end";
    }
    return "closed";
}

/// Returns the Reason that corresponds to `why`, or Reason::none if there is none.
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

class Network {
public:
    virtual ~Network() = default;
    /// Begins to connect; Event{Opened} or Event{Closed} follows. Address: `host:port`, or `unix:PATH`.
    virtual ConnId connect(ConnClass kind, std::string_view address) = 0;
    /// Accepts from now on; Event{Opened} for each connection. Returns an errno value, 0 = listening.
    virtual int listen(ConnClass kind, std::string_view address) = 0;
    /// Queues parts of one or more whole frames, header included; the parts are held until sent. Leaves at
    /// the end of the turn, one sendmsg a connection. On a connection that has ended: dropped.
    virtual void send(ConnId conn, std::span<const Slice> parts) = 0;
    /// Bytes queued and not yet taken by the kernel. When it was above high water and falls below,
    /// Event{Writable}. Until then a client that was accepted isn't read from either.
    virtual uint64_t queued_bytes(ConnId conn) = 0;
    /// Bytes that may still be queued before it is above high water. Fewer where many clients are slow to
    /// read: all of them share some memory.
    virtual uint64_t send_capacity(ConnId conn) {
        const uint64_t queued = queued_bytes(conn);
        return queued < kHighWaterBytes ? kHighWaterBytes - queued : 0;
    }
    /// Bytes sent that the other machine hasn't acknowledged, those queued included; 0: not known, or none.
    /// Falling, they show that the other end is there, however long a frame takes. May be a system call.
    virtual uint64_t unacknowledged_bytes(ConnId conn) = 0;
    /// Stops or resumes reading: back-pressure to the sender.
    virtual void pause_reading(ConnId conn, bool paused) = 0;
    /// What is queued still goes out where possible; no event for this connection follows.
    virtual void close(ConnId conn) = 0;

    static constexpr uint64_t kHighWaterBytes = 4u << 20;
};

}  // namespace raftd::io
