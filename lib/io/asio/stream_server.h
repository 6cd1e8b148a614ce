// The part of the gateway's server that does not depend on a protocol: listening, TLS, the connection limit, eviction,
// reads and writes, and the division of each turn among the clients. HttpServer builds on it, and it implements
// io::Stream for protocols that the application parses itself. Runs inside Loop::turn(), on the loop thread.
//
// Read next: server_connection.h and http_server.h.
#pragma once

#include <deque>
#include <functional>
#include <map>
#include <memory>
#include <vector>

#include "base/result.h"
#include "io/asio/access_check.h"
#include "io/asio/loop.h"
#include "io/asio/server_limits.h"
#include "io/asio/tls.h"
#include "io/http.h"
#include "io/stream.h"
#include "raftd/instant.h"

namespace raftd::io::asio {

struct ServerConnection;

/// The limits, timeouts and access rules of a StreamServer.
struct StreamOptions {
    uint32_t connections_max = 1024;           // beyond this, a new connection evicts another connection
    Duration handshake_timeout = seconds(10);  // for TLS
    Duration idle_timeout = seconds(75);       // before the first byte, and between requests
    Duration write_timeout = seconds(60);      // while the client reads nothing
    Duration linger = seconds(2);              // time for the client to read the last output before closing
    uint64_t send_buffer_bytes_max = kSendBufferBytesMax;
    AccessRules access = {};  // who is admitted without TLS; the application must refuse the others
};

/// Serves the connections to any number of addresses, which share the TLS keys and the connection limit. After
/// measure_tls_memory(), they also share 56 KiB of TLS state for each allowed connection, which eviction enforces.
class StreamServer final : public Stream {
public:
    using Ptr = std::shared_ptr<ServerConnection>;
    /// Creates the connection for an accepted socket.
    using Factory = std::function<Ptr(int fd)>;
    /// What the connections of one client use together.
    struct Owner {
        uint32_t connections = 0;
        uint64_t turn = 0;  // when the owner appeared or was last served; `busy` refers to this turn
        Duration busy{};
    };
    /// Has each authenticated caller as (true, name), and each other client as (false, address).
    using Owners = std::map<std::pair<bool, std::string>, Owner>;

    /// Creates a server on `loop`, which must outlive the server. `on_drop` is called whenever the server closes a
    /// connection to enforce a limit.
    StreamServer(Loop& loop, StreamOptions options, std::function<void(HttpDropped)> on_drop);
    ~StreamServer() override;

    /// Adds an address for streams, which refuses connections until start_accepting(). StreamEvent::listener counts the
    /// addresses from 0. Returns the address with the actual port, in case port 0 was requested. Fails with bad_input
    /// if `address` is not HOST:PORT, with conflict if it is in use, and otherwise with io.
    Result<std::string> bind(const std::string& address);
    /// Uses TLS with these keys for new connections; client certificates are optional. Existing connections close
    /// immediately if they are no longer trusted, and otherwise when they are next idle, which a stream never is.
    void set_tls_keys(std::shared_ptr<const TlsKeys> tls);
    /// Presents `certificate` to new TLS connections instead of the certificate that was given to set_tls_keys().
    void set_certificate(std::shared_ptr<const ServerCertificate> certificate) { certificate_ = certificate; }
    /// Makes the TLS handshake of a new stream fail if `is_revoked` returns true for the client's key. HTTP connections
    /// are not affected, because a response explains more than an alert.
    void set_revocation_check(RevocationCheck is_revoked) { is_revoked_ = std::move(is_revoked); }
    /// Stops accepting HTTP connections, and closes the idle connections. For streams, see stop_accepting().
    void stop_listening();
    /// Returns true if HTTP connections are accepted.
    bool is_listening() const;
    /// Resumes the connections that had to wait for the next turn. Call this after taking the events of a turn.
    void start_turn();
    /// Returns true if take_event() has an event or start_turn() has work.
    bool has_events() const;
    /// Returns true if all connections are finished and their output has been sent.
    bool is_idle() const;

    Result<void> start_accepting() override;
    Result<void> stop_accepting() override;
    bool take_event(StreamEvent& into) override;
    void read(StreamId id, size_t bytes_max) override;
    void write(StreamId id, std::string bytes) override;
    uint64_t queued_bytes(StreamId id) override;
    bool has_peer_closed(StreamId id) override;
    void mark_authenticated(StreamId id, const std::string& caller) override;
    void close(StreamId id) override;

    // For protocols that derive from ServerConnection

    /// Starts accepting connections on `address`, which `factory` creates. Returns the same as bind().
    Result<std::string> listen(const std::string& address, Factory factory);
    /// Gives an idle connection a new ID and makes it active. Closes it and returns false if it is no longer trusted.
    bool activate(const Ptr& conn);
    /// Returns the active or flushing connection with `id`, or nullptr.
    Ptr find(uint64_t id) const;
    /// Calls ServerConnection::on_input() once more data has arrived.
    void wait_to_read(const Ptr& conn);
    /// Calls ServerConnection::on_input() in a later turn.
    void defer(const Ptr& conn);
    /// Sends the queued output as fast as the client reads it.
    void flush(const Ptr& conn);
    /// Sends the queued output, and then closes the connection or, with `keep_alive`, makes it idle.
    void finish(const Ptr& conn);
    /// Closes the connection. A response in progress is aborted at once. If the kernel still holds much of a finished
    /// response, the connection lingers until the client has read it.
    void close_connection(const Ptr& conn);
    Instant now() const;

private:
    struct Acceptor;
    struct PlainStream;
    struct Timer;

    Result<std::string> bind(const std::string& address, Factory factory);
    Result<void> open(const std::shared_ptr<Acceptor>& acceptor);
    void wait_to_accept(const std::shared_ptr<Acceptor>& acceptor);
    void accept(const std::shared_ptr<Acceptor>& acceptor);
    void set_owner(ServerConnection& conn, bool is_authenticated, const std::string& name);
    void remove_owner(ServerConnection& conn);
    bool evict_connection();
    void limit_tls_memory(ServerConnection& changed);
    Ptr choose_tls_victim(uint64_t reserve_bytes) const;
    void limit_send_buffers();
    void drop(Ptr conn, std::string_view reason);
    void release(const Ptr& conn);
    void serve(const Ptr& conn);
    void receive(const Ptr& conn);
    bool decrypt(const Ptr& conn, std::string_view ciphertext);
    void wait_to_write(const Ptr& conn);
    void on_output_drained(const Ptr& conn);
    void schedule_timeout_check();
    void check_timeouts(const Ptr& conn, Instant at);
    Ptr find_active(StreamId id) const;

    Loop& loop_;
    const StreamOptions options_;
    const std::function<void(HttpDropped)> on_drop_;
    std::shared_ptr<const TlsKeys> tls_;
    std::shared_ptr<const ServerCertificate> certificate_;
    RevocationCheck is_revoked_;
    AccessCheck access_{options_.access};
    std::vector<std::shared_ptr<Acceptor>> acceptors_;
    std::shared_ptr<Timer> timer_;
    std::vector<Ptr> connections_;  // oldest first
    std::map<uint64_t, Ptr> by_id_;
    Owners owners_;
    std::vector<Ptr> deferred_;
    std::deque<StreamEvent> events_;
    SendBufferLimit send_buffers_{options_.send_buffer_bytes_max};
    HandshakeMonitor handshakes_;
    uint64_t tls_bytes_ = 0;           // the sum of ServerConnection::tls_bytes in `connections_`
    Duration unauthenticated_busy_{};  // in this turn
    uint64_t last_id_ = 0, turn_ = 0;
    uint32_t listener_count_ = 0, reads_this_turn_ = 0, accepts_this_turn_ = 0;
};

}  // namespace raftd::io::asio
