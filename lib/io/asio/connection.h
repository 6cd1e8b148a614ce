// One connection of RealNetwork: its socket, what it receives, what it still has to send, and which waits are
// under way. Plain data; the rules are in network.cpp. Loop thread.
#pragma once

#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/steady_timer.hpp>
#include <memory>
#include <optional>
#include <vector>

#include "io/asio/frame_reader.h"
#include "io/asio/send_queue.h"
#include "io/asio/sockets.h"
#include "io/asio/tls.h"

namespace raftd::io::asio {

struct Connection {
    Connection(boost::asio::io_context& context, BlockPool& pool, ConnId id_in, ConnClass kind_in,
               FrameReader::Options options)
        : id(id_in), kind(kind_in), socket(context), timer(context), reader(pool, options), queue(pool) {}

    enum class State : uint8_t {
        connecting,   // queues what is sent
        handshaking,  // likewise, while both ends show their certificates
        open,
        disconnected,  // Closed is on its way to the node
        draining,      // the node closed it: its queue still goes out
        half_closed,   // all sent, and said so: waits for the other end to close
        destroyed,     // destroyed at the end of the turn
    };
    bool can_send() const { return state == State::open || state == State::draining; }
    bool is_client() const { return accepted && (kind == ConnClass::client || kind == ConnClass::admin); }
    /// It was accepted, and hasn't shown a certificate yet, or sent anything.
    bool is_unidentified() const {
        return accepted &&
               (state == State::handshaking || (state == State::open && !reader.has_first_frame()));
    }
    /// A client that doesn't read its answers can't send more requests.
    bool is_backpressured() const { return above_high_water && is_client(); }
    bool can_read() const { return !paused && !is_waiting_for_quota && !is_backpressured(); }

    const ConnId id;
    const ConnClass kind;
    bool accepted = false;
    std::string address;  // of the other end, once connected
    State state = State::connecting;
    boost::asio::posix::stream_descriptor socket;
    boost::asio::steady_timer timer;  // of connecting, then of draining
    std::unique_ptr<TlsSession> tls;  // none: in the clear
    bool is_socket_drained = false;   // with TLS: the last receive took all there was
    FrameReader reader;
    SendQueue queue;
    bool is_waiting_readable = false, is_waiting_writable = false;  // under way in the reactor
    bool ready = false;                                             // in a ready list
    bool needs_flush = false;                                       // has something to flush
    bool paused = false;
    bool above_high_water = false;
    uint64_t accounted_bytes = 0;       // of what is queued for clients
    Instant sent_at{};                  // of that: when the kernel last took some, or the queue began
    uint32_t reserved_bytes = 0;        // of what clients may send: for the large frame that is on its way
    bool is_waiting_for_quota = false;  // to reserve it
    bool has_partial_frame = false;     // in the list of those whose frame isn't whole
    Instant last_received_at{};         // of that frame: when some of it came last
    uint32_t stalled_checks = 0, reserved_checks = 0;  // at halves: since it grew, and since it has room
    Instant started_at{};                              // when it was accepted, or its handshake was done
    int send_error = 0;                            // the sending half is dead; the receiving half will tell
    std::optional<Address> resolving;              // set while the connection waits for a lookup
    std::vector<SocketAddress> untried_addresses;  // addresses left to connect to
    int connect_error = 0;                         // of the last one tried
};

}  // namespace raftd::io::asio
