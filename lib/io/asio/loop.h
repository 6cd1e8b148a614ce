// The real implementation of io::World. One loop thread handles the network, the timer and signals, and
// background threads handle files (lib/io/asio/disk.h). This header does not include Asio.
#pragma once

#include <functional>
#include <memory>
#include <string>
#include <vector>

#include "io/asio/access_rules.h"
#include "io/asio/tls.h"
#include "io/world.h"

namespace boost::asio {
class io_context;
}

namespace raftd::io::asio {

class Directory;

/// Returns 64 random bits from the kernel, which are never all zero.
uint64_t random_seed();

/// The default limit on what the kernel holds for all clients of one server to read. It fills 1 GB/s at a round trip
/// of 50 ms.
inline constexpr uint64_t kSendBufferBytesMax = 64u << 20;

/// The resource limits, timeouts and TLS settings of a Loop.
struct LoopOptions {
    uint64_t seed = 0;  // 0 selects a random seed
    /// A member's data directory. Files and Disk reach nothing outside of it, and Disk::free_bytes() reports on it.
    /// Without one, they use ordinary paths.
    std::shared_ptr<const Directory> data_dir = {};
    uint32_t frame_bytes_max = 17u << 20;        // a longer frame closes its connection
    uint32_t first_frame_bytes_max = 64u << 10;  // the limit for a connection's first frame
    uint32_t connections_max = 4096;             // limit for clients; admins have a few extra slots
    uint32_t peer_connections_max = 512;         // limit for incoming peer connections
    uint32_t reserved_descriptors = 64;          // withheld from clients, for files, peers and admins
    /// The limit on the data queued for all clients. The same limit applies separately to the blocks that hold their
    /// incomplete frames.
    uint64_t client_bytes_max = 48u << 20;
    uint64_t send_buffer_bytes_max = kSendBufferBytesMax;
    /// The limit on all clients' incomplete frames that are larger than a block. With four times frame_bytes_max, a
    /// frame of any size is admitted at once, whatever one other client does.
    uint64_t large_frames_bytes_max = 68u << 20;
    Duration partial_frame_timeout = seconds(10);  // disconnects a client whose frame stalls
    Duration connect_timeout = seconds(3);
    Duration linger = seconds(2);             // how long a closed connection may still drain its queue
    Duration peer_user_timeout = seconds(5);  // detects half-open peer links (TCP_USER_TIMEOUT)
    uint64_t queued_bytes_max = 256u << 20;   // a connection that queues more is dropped
    std::shared_ptr<const TlsKeys> tls = {};  // null disables TLS; Unix sockets never use it
    ReplacedKeys replaced_tls = {};           // for callers on the peer listener that ask for a replaced cluster
    Slice tls_mismatch_frame = {};            // sent unencrypted before closing if only one peer uses TLS
    bool trims_heap = false;                  // return memory to the system after a peak
    bool signals = false;                     // SIGTERM, SIGINT and SIGHUP become events
    AccessRules access = {};                  // who may connect without TLS
};

/// Cumulative I/O counters since the loop was created, for metrics and benchmarks.
struct LoopCounters {
    uint64_t turns = 0, events = 0, frames = 0;
    uint64_t recv_calls = 0, recv_bytes = 0;
    uint64_t send_calls = 0, send_bytes = 0;
    uint64_t write_calls = 0, syncs = 0, sync_ns = 0;
    uint64_t queue_wakeups = 0;  // times that a background thread woke the loop
};

/// The event loop. A program passes world() to a Node or a client session and then calls turn() repeatedly.
/// Use it only on the loop thread. Creating a Loop makes the process ignore SIGPIPE.
class Loop {
public:
    Loop(const LoopOptions& options, LogSink& log);
    /// Completes the queued disk writes, drops other requests and closes all connections.
    ~Loop();
    Loop(const Loop&) = delete;
    Loop& operator=(const Loop&) = delete;

    World& world();
    /// Runs one turn: waits for events, at most until `until`, and passes them to `handler`. Returns false if
    /// there were none. Pass Instant{0} to poll without blocking.
    bool turn(Handler& handler, Instant until = kNever);
    /// Returns a descriptor for an external event loop, or -1 if none can be created. The descriptor becomes readable
    /// when turn() has I/O or a wakeup of the Clock to handle, as of the end of the last turn. The caller must then
    /// call turn(handler, Instant{0}) until it returns false. Signals, the timeouts of connections and the users of
    /// context() do not make the descriptor readable, so they need periodic turns.
    int wait_descriptor();
    /// Returns the listening addresses, with the actual port where port 0 was requested.
    std::vector<std::string> listen_addresses() const;
    /// Returns the Asio context, for components such as HttpServer. Their handlers run inside turn().
    boost::asio::io_context& context();
    LoopCounters counters() const;
    /// Uses `tls` for new connections. Existing connections keep their keys, but clients that are no longer
    /// trusted are disconnected.
    void set_tls_keys(std::shared_ptr<const TlsKeys> tls);

private:
    struct Impl;
    std::unique_ptr<Impl> impl_;
};

}  // namespace raftd::io::asio
