// The real world: one loop thread (network, timer, signals), three for files (lib/io/asio/disk.h). A program
// makes a Loop, gives its world() to a Node or a client session, and calls turn() until it is done. All of
// this class is for the loop thread only. No Asio header is included here. Read next: network.h, disk.h,
// threads.h.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "io/world.h"

namespace boost::asio {
class io_context;
}

namespace raftd::io::asio {

class TlsKeys;

struct LoopOptions {
    uint64_t seed = 0;                           // 0: drawn from the system
    std::string data_dir;                        // whose file system Disk::free_bytes() is about; empty: none
    uint32_t frame_bytes_max = 17u << 20;        // a longer frame closes its connection
    uint32_t first_frame_bytes_max = 64u << 10;  // the same of the first one that a connection brings
    uint32_t connections_max = 4096;             // accepted from clients; some more from admins
    uint32_t peer_connections_max = 256;         // accepted from peers
    uint32_t reserved_descriptors = 64;  // never taken by clients: files, peers, admins, the next segment
    /// Bound on the incomplete frames that all clients together have sent; and as much may be queued for
    /// them.
    uint64_t client_bytes_max = 48u << 20;
    Duration partial_frame_timeout = seconds(10);  // a client's frame that hasn't grown for so long ends it
    Duration connect_timeout = seconds(3);
    Duration linger = seconds(2);             // how long a closed connection may still drain its queue
    Duration peer_user_timeout = seconds(5);  // unacknowledged for so long: the link is dead (half-open TCP)
    uint64_t queued_bytes_max = 256u << 20;   // a connection that queues more is dropped
    std::shared_ptr<const TlsKeys> tls = {};  // for all but unix sockets; none: in the clear
    Slice tls_mismatch_frame = {};  // the last frame, in the clear, for a peer where only one end has TLS
    bool trims_heap = false;        // gives memory back to the system after a peak
    bool signals = false;           // SIGTERM, SIGINT and SIGHUP become events; SIGPIPE is ignored
};

/// What the world did, for metrics and the benchmark: rising numbers since the start.
struct LoopCounters {
    uint64_t turns = 0, events = 0, frames = 0;
    uint64_t recv_calls = 0, recv_bytes = 0;
    uint64_t send_calls = 0, send_bytes = 0;
    uint64_t write_calls = 0, syncs = 0, sync_ns = 0;
    uint64_t queue_wakeups = 0;  // of the loop by the other threads
};

class Loop {
public:
    Loop(const LoopOptions& options, LogSink& log);
    /// Finishes the requests that the disk thread has, drops the rest, closes every connection.
    ~Loop();
    Loop(const Loop&) = delete;
    Loop& operator=(const Loop&) = delete;

    World& world();
    /// One turn: waits until something is ready, but not beyond `until`, then handles all of it. False when
    /// nothing came. Instant{0} polls.
    bool turn(Handler& handler, Instant until = kNever);
    /// Becomes readable when turn() has something to do (its timer too), for a program that has an event loop
    /// of its own. It is to call turn(handler, Instant{0}) until that returns false.
    int wait_descriptor() const;
    /// Addresses that are listened on, as they can be dialled: the port that the system chose for `host:0`.
    std::vector<std::string> listen_addresses() const;
    /// For what waits beside the node's own connections (lib/io/asio/http_server.h): its handlers run inside
    /// turn().
    boost::asio::io_context& context();
    LoopCounters counters() const;
    /// Others from now on; connections that are up keep theirs.
    void set_tls_keys(std::shared_ptr<const TlsKeys> tls);

private:
    struct Impl;
    std::unique_ptr<Impl> impl_;
};

}  // namespace raftd::io::asio
