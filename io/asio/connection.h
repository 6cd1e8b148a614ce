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
    Connection(boost::asio::io_context& context, BlockPool& pool, ConnId its_id, ConnClass its_kind,
               FrameReader::Options options)
        : id(its_id), kind(its_kind), socket(context), timer(context), reader(pool, options), queue(pool) {}

    enum class State : uint8_t {
        connecting,  // queues what is sent
        securing,    // likewise, while both ends show their certificates
        open,
        ended,     // Closed is on its way to the node
        draining,  // the node closed it: its queue still goes out
        emptied,   // all sent, and said so: waits for the other end to close
        gone,      // destroyed at the end of the turn
    };
    bool sendable() const { return state == State::open || state == State::draining; }
    bool of_client() const { return accepted && (kind == ConnClass::client || kind == ConnClass::admin); }
    /// It was accepted, and hasn't shown a certificate yet, or sent anything.
    bool silent() const {
        return accepted && (state == State::securing || (state == State::open && !reader.greeted()));
    }
    /// A client that doesn't read its answers can't send more requests.
    bool full() const { return above_high_water && of_client(); }
    bool reads() const { return !paused && !waits_for_room && !full(); }

    const ConnId id;
    const ConnClass kind;
    bool accepted = false;
    std::string address;  // of the other end, once connected
    State state = State::connecting;
    boost::asio::posix::stream_descriptor socket;
    boost::asio::steady_timer timer;  // of connecting, then of draining
    std::unique_ptr<TlsSession> tls;  // none: in the clear
    bool dry = false;                 // with TLS: the last receive took all there was
    FrameReader reader;
    SendQueue queue;
    bool read_wait = false, write_wait = false;  // under way in the reactor
    bool ready = false;                          // in a ready list
    bool touched = false;                        // has something to flush
    bool paused = false;
    bool above_high_water = false;
    uint64_t counted = 0;         // of what is queued for clients
    Instant sent_at{};            // of that: when the kernel last took some, or the queue began
    uint32_t reserved = 0;        // of what clients may send: for the large frame that is on its way
    bool waits_for_room = false;  // to reserve it
    bool half = false;            // in the list of those whose frame isn't whole
    Instant grown_at{};           // of that frame: when some of it came last
    uint32_t looks_still = 0, looks_reserved = 0;  // at halves: since it grew, and since it has room
    Instant begun_at{};                            // when it was accepted, or its handshake was done
    int send_error = 0;                            // the sending half is dead; the receiving half will tell
    std::optional<Address> resolving;              // set while the connection waits for a lookup
    std::vector<SocketAddress> untried;            // addresses left to connect to
    int connect_error = 0;                         // of the last one tried
};

}  // namespace raftd::io::asio
