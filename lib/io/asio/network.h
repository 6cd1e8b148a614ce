// The real implementation of io::Network, over TCP and Unix sockets. Asio only reports readiness; data is
// received and sent with plain system calls during the turn. Only deliver() calls into the node. A Connection
// is looked up by ID after every wait and is destroyed only at the end of a turn.
#pragma once

#include <boost/asio/io_context.hpp>
#include <deque>
#include <map>
#include <memory>
#include <unordered_map>

#include "base/backoff.h"
#include "io/asio/connection.h"
#include "io/asio/loop.h"
#include "io/asio/resolver.h"
#include "io/asio/server_limits.h"
#include "io/asio/wait_set.h"

namespace raftd::io::asio {

/// The remaining number of bytes and events that the current turn may process.
struct TurnBudget {
    uint64_t bytes = kTurnBytesMax;
    uint32_t events = kTurnEventsMax;
    Instant deadline = kNever;  // time limit for client requests, whose cost varies widely
    bool is_exhausted() const { return bytes == 0 || events == 0; }
    void consume(uint64_t frame_bytes) {
        bytes -= bytes < frame_bytes ? bytes : frame_bytes;
        if (events > 0) --events;
    }
};

/// Manages the listeners and connections of a Loop. Use it only on the loop thread.
class RealNetwork final : public Network {
public:
    RealNetwork(boost::asio::io_context& context, const LoopOptions& options, LogSink& log, LoopCounters& counters);
    ~RealNetwork() override;

    ConnId connect(ConnClass kind, std::string_view address) override;
    int listen(ConnClass kind, std::string_view address) override;
    void send(ConnId conn, std::span<const Slice> parts) override;
    uint64_t queued_bytes(ConnId conn) override;
    uint64_t send_capacity(ConnId conn) override;
    uint64_t unacknowledged_bytes(ConnId conn) override;
    std::optional<Duration> round_trip(ConnId conn) override;
    void pause_reading(ConnId conn, bool paused) override;
    void close(ConnId conn) override;
    void abort(ConnId conn) override;
    void assign(ConnId conn, const ClientId& client) override;

    /// Returns true if deliver() has events that are ready.
    bool has_events() const;
    /// Passes ready events to `handler` until `budget` is exhausted: first connection events, then frames,
    /// starting with peer control traffic. Clients take turns, however many connections each of them has.
    /// Connections that have not authenticated come last, and have a time limit of their own.
    void deliver(Handler& handler, TurnBudget& budget);
    /// Sends queued data and re-arms the socket waits. Call at the end of each turn.
    void flush();
    /// Makes `set` watch the descriptors that this network waits for. Once this function was called, it must be called
    /// after every flush(), with the same set. Returns when the next attempt to connect is due, or kNever.
    Instant mirror_waits(WaitSet& set);
    std::vector<std::string> listen_addresses() const;
    /// Uses `tls` for new connections and disconnects clients that it no longer trusts.
    void set_tls_keys(std::shared_ptr<const TlsKeys> tls);
    /// Returns an estimate of the memory that OpenSSL holds for the current connections.
    uint64_t tls_bytes() const { return tls_ == nullptr ? 0 : connections_.size() * (uint64_t{64} << 10); }

private:
    struct Listener {
        explicit Listener(boost::asio::io_context& context) : socket(context), timer(context) {}
        ConnClass kind{};
        std::string address, unix_path;
        StreamSocket socket;
        boost::asio::steady_timer timer;
        bool waiting = false;  // for a connection, or for the timer
        Backoff backoff{};
    };
    struct HostState {
        std::optional<uint64_t> awaited_after;  // Resolution::completed_lookups before the awaited lookup
        bool is_failing = false;                // as last logged
    };
    using Notice = std::variant<Opened, Closed, Writable, Receiving, Distrusted>;

    static Instant now();
    Connection* find(ConnId conn);
    Connection& add(ConnClass kind, bool accepted);
    // network_resolve.cpp: host name lookups
    void resolve(Connection& conn, const Address& address);
    int subscribe();
    void wait_for_lookups();
    void handle_completed_lookups();
    void connect_resolved(Connection& conn, CloseReason failure);
    void log_lookup(const std::string& host, const Resolution& result);
    // network_connect.cpp: opening and closing connections
    void close_descriptor(boost::asio::posix::stream_descriptor& socket);
    void close_socket(Connection& conn);
    void try_next_address(Connection& conn);
    bool begin_attempt(Connection& conn, int socket);
    void on_attempt_done(Connection& conn, int socket);
    void start_session(Connection& conn);
    bool check_callee(Connection& conn);
    void mark_open(Connection& conn);
    int add_listener(ConnClass kind, int socket, std::string address);
    void accept_connections(Listener& listener);
    void wait_for_connections(Listener& listener);
    void pause_accepting(Listener& listener, Backoff::Limits pause, const std::string& reason);
    uint32_t& accepted_count(ConnClass kind);
    bool has_capacity(ConnClass kind) const;
    bool evict_connection(ConnClass kind);
    void drop_unidentified(Connection& conn);
    bool should_throttle_accept(const Listener& listener);
    void adopt(Caller caller, const Listener& listener);
    void disconnect(Connection& conn, CloseReason reason, const std::string& detail = {}, Reason cause = Reason::none);
    void on_drained(Connection& conn);
    void destroy(Connection& conn);
    void set_timer(Connection& conn, Duration after);
    // network_tls.cpp: the TLS layer
    void start_handshake(Connection& conn);
    void continue_handshake(Connection& conn);
    void fail_handshake(Connection& conn);
    void disconnect_expired();
    ssize_t receive_decrypted(Connection& conn, MutableBytes into, bool& has_more);
    static bool encrypt_queued(Connection& conn);
    // network.cpp: the hot path
    ssize_t receive_raw(Connection& conn, MutableBytes into, bool& has_more);
    void record_arrival(Connection& conn, uint64_t bytes);
    void check_held_input(Connection& conn);
    void wait_readable(Connection& conn);
    void wait_writable(Connection& conn);
    bool clear_write_interest(Connection& conn);
    void mark_ready(Connection& conn);
    void deliver_notices(Handler& handler, TurnBudget& budget);
    void deliver_peer_frames(std::deque<ConnId>& ready, Handler& handler, TurnBudget& budget, TurnBudget& total);
    void serve_strangers(FairQueue<ConnId>& ready, Handler& handler, Duration time_max);
    void deliver_frames(ConnId id, Handler& handler, TurnBudget& budget, TurnBudget& total);
    bool receive(Connection& conn, Handler& handler, TurnBudget& budget);
    bool dispatch_frames(Connection& conn, Handler& handler, TurnBudget& budget);
    void discard_input(Connection& conn);
    void flush_connection(Connection& conn);
    void schedule_flush(Connection& conn);
    void resume_reading(Connection& conn);
    // network_quota.cpp: memory that all clients share
    size_t blocks_max() const { return options_.client_bytes_max / BlockPool::kBlockBytes; }
    ConnectionClaims make_claims(const ClientId& client);
    uint64_t high_water(const Connection& conn) const;
    void update_queued_total(Connection& conn);
    void limit_queued_responses();
    void limit_send_buffers();
    void drop_slow_reader(Connection& conn, uint64_t bytes);
    bool try_reserve_quota(Connection& conn);
    void release_quota(Connection& conn);
    void admit_waiting_frames();
    bool is_blocking_frames(const Connection& conn);
    void track_partial_frame(Connection& conn);
    void forget_completed_frames();
    void drop_oldest_partial_frame();
    void drop_partial_frame(Connection& conn);
    void check_partial_frames();

    boost::asio::io_context& context_;
    const LoopOptions options_;
    LogSink& log_;
    LoopCounters& counters_;
    boost::asio::posix::stream_descriptor lookup_signal_;
    WaitSet* wait_set_ = nullptr;  // see mirror_waits()
    std::map<std::string, HostState> hosts_;
    std::shared_ptr<const TlsKeys> tls_;
    Instant expiry_checked_at_{};        // last check for expired certificates
    std::vector<std::byte> ciphertext_;  // receive buffer for TLS
    std::map<TlsSession::Failure, RefusalLog> refusal_logs_;
    RefusalLog refused_users_;
    std::optional<AccessCheck> access_;  // created when first needed
    BlockPool pool_;
    Shares large_frames_, partial_frames_, responses_;  // must outlive the connections
    uint64_t last_id_ = 0;
    std::unordered_map<uint64_t, std::unique_ptr<Connection>> connections_;
    std::vector<std::unique_ptr<Connection>> destroyed_;
    std::vector<std::unique_ptr<Listener>> listeners_;
    std::deque<Notice> notices_;
    std::deque<ConnId> ready_control_peers_, ready_bulk_peers_;
    FairQueue<ConnId> ready_clients_{"turns", delays()};
    FairQueue<ConnId> ready_strangers_{"strangers", delays()};    // accepted, but not yet or no longer open
    FairQueue<ConnId> costly_hellos_{"costly_hellos", delays()};  // the connections for which TlsSession::is_paused()
    HandshakeMonitor handshakes_{delays(), log_};
    SendBufferLimit send_buffers_{options_.send_buffer_bytes_max};
    std::vector<ConnId> flush_list_;
    uint32_t accepted_clients_ = 0, accepted_admins_ = 0, accepted_peers_ = 0, clients_max_ = 0;
    FairQueue<ConnId> quota_waiters_{"large_frames", delays()};  // Invariant: the connections with is_waiting_for_quota
    std::vector<ConnId> partial_senders_;                        // may also list connections whose frame has ended
    boost::asio::steady_timer partial_frame_timer_;
};

}  // namespace raftd::io::asio
