// The state of one RealNetwork connection. The logic is in network*.cpp.
#pragma once

#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/steady_timer.hpp>
#include <memory>
#include <optional>
#include <vector>

#include "base/shares.h"
#include "base/transfer.h"
#include "io/asio/frame_reader.h"
#include "io/asio/send_queue.h"
#include "io/asio/stream_socket.h"
#include "io/asio/tls.h"

namespace raftd::io::asio {

/// What a connection holds of the memory that all clients share. The claims belong to the same client, and they stay
/// empty unless a client has opened the connection.
struct ConnectionClaims {
    Shares::Claim large_frame;    // the full length of the frame that is being received, if it is larger than a block
    Shares::Claim partial_frame;  // 1 while the connection is in the list of those with an incomplete frame
    Shares::Claim responses;      // the bytes that are queued for sending
};

/// A connection's socket, buffers and outstanding waits. Used only on the loop thread.
struct Connection {
    Connection(boost::asio::io_context& context, BlockPool& pool, ConnId id_in, ConnClass kind_in,
               FrameReader::Options options, ConnectionClaims claims_in)
        : id(id_in),
          kind(kind_in),
          socket(context),
          timer(context),
          reader(pool, options),
          queue(pool),
          claims(std::move(claims_in)),
          attempt_timer(context) {}

    enum class State : uint8_t {
        connecting,   // outgoing data is queued
        handshaking,  // TLS handshake in progress; outgoing data is queued
        open,
        disconnected,  // a Closed event is pending
        draining,      // closed by the node; queued data is still being sent
        half_closed,   // sending is shut down; waiting for the peer to close
        destroyed,     // destroyed at the end of the turn
    };
    const ClientId& client() const { return claims.responses.client(); }
    bool can_send() const { return state == State::open || state == State::draining; }
    bool is_client() const { return accepted && (kind == ConnClass::client || kind == ConnClass::admin); }
    /// Returns true for an accepted connection that has not finished the TLS handshake or sent its first
    /// frame.
    bool is_unidentified() const {
        return accepted && (state == State::handshaking || (state == State::open && !reader.has_first_frame()));
    }
    /// Returns the line in which the connection waits before it has authenticated. The lines take turns, so a flood
    /// delays only its own address on its own port. A handshake that is half done does not wait behind new ones again.
    ClientId stranger_line() const {
        const uint64_t port = is_client() ? 0 : 1;
        const uint64_t stage = sent_at == Instant{} ? 0 : 1;
        return {.connection = std::hash<std::string>()(source) * 4 + port * 2 + stage};
    }
    /// Returns true if the memory that all clients share is charged for this connection.
    bool is_quota_limited() const { return accepted && kind == ConnClass::client; }
    /// Returns true if reading is suspended because the client is not reading its responses.
    bool is_backpressured() const { return above_high_water && is_client(); }
    bool can_read() const { return !paused && !is_waiting_for_quota && !is_backpressured(); }

    const ConnId id;
    const ConnClass kind;
    bool accepted = false;
    std::string address;  // remote address, once connected
    std::string source;   // of an accepted TCP connection; see peer_name()
    std::string host;     // of an outgoing connection, as it was dialed
    Admission admission;  // of an accepted connection
    State state = State::connecting;
    StreamSocket socket;
    boost::asio::steady_timer timer;  // for connecting, draining and check_held_input()
    std::unique_ptr<TlsSession> tls;  // null without TLS
    bool is_socket_drained = false;   // with TLS, the last recv() emptied the socket
    FrameReader reader;
    SendQueue queue;
    ConnectionClaims claims;
    bool is_waiting_readable = false, is_waiting_writable = false;  // a wait is registered with Asio
    bool ready = false;                                             // in a ready list
    bool needs_flush = false;                                       // in the flush list
    bool paused = false;
    Instant congestion_check_at{};       // the next call of replace_bbr_if_overrunning()
    std::optional<uint32_t> held_bytes;  // while the timer watches an incomplete frame; see check_held_input()
    bool above_high_water = false;
    Instant sent_at{};                             // when the queue last made progress or became non-empty
    bool is_waiting_for_quota = false;             // reading is suspended until quota is free
    Instant last_received_at{};                    // when the incomplete frame last grew
    ArrivalMeter arrival;                          // of the incomplete frame
    uint32_t stalled_checks = 0;                   // checks since that frame made progress
    Instant started_at{};                          // when accepted, or when the handshake finished
    int send_error = 0;                            // sending failed; the receive path reports the close
    std::optional<Address> resolving;              // set while the connection waits for a lookup
    std::vector<SocketAddress> untried_addresses;  // addresses left to connect to
    std::vector<boost::asio::posix::stream_descriptor> attempts;  // sockets that are connecting; one becomes `socket`
    boost::asio::steady_timer attempt_timer;                      // starts the next attempt
    int connect_error = 0;                                        // errno of the last attempt
};

/// Registers `socket` with the connection and Asio. On failure, closes the socket and returns false.
bool attach(Connection& conn, int socket);

}  // namespace raftd::io::asio
