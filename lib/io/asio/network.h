// io::Network over TCP and unix sockets. Asio says which sockets are ready; receiving and sending are plain
// system calls, done in the turn. Nothing here calls the node except deliver(). A Connection is found by its
// id, never kept over a wait, and destroyed at the end of a turn only. Loop thread. Read next:
// frame_reader.h, send_queue.h.
#pragma once

#include <array>
#include <boost/asio/io_context.hpp>
#include <deque>
#include <map>
#include <memory>
#include <unordered_map>

#include "io/asio/connection.h"
#include "io/asio/loop.h"
#include "io/asio/resolver.h"

namespace raftd::io::asio {

/// What a turn may still take in.
struct TurnBudget {
    uint64_t bytes = kTurnBytesMax;
    uint32_t events = kTurnEventsMax;
    Instant deadline = kNever;  // of clients: some requests take much longer than others
    bool is_exhausted() const { return bytes == 0 || events == 0; }
    void consume(uint64_t frame_bytes) {
        bytes -= bytes < frame_bytes ? bytes : frame_bytes;
        if (events > 0) --events;
    }
};

class RealNetwork final : public Network {
public:
    RealNetwork(boost::asio::io_context& context, const LoopOptions& options, LogSink& log,
                LoopCounters& counters);
    ~RealNetwork() override;

    ConnId connect(ConnClass kind, std::string_view address) override;
    int listen(ConnClass kind, std::string_view address) override;
    void send(ConnId conn, std::span<const Slice> parts) override;
    uint64_t queued_bytes(ConnId conn) override;
    uint64_t send_capacity(ConnId conn) override;
    uint64_t unacknowledged_bytes(ConnId conn) override;
    void pause_reading(ConnId conn, bool paused) override;
    void close(ConnId conn) override;

    /// True when deliver() has something without waiting.
    bool has_events() const;
    /// Hands on what came, within `budget`: openings and closings, then frames, peers' control first.
    void deliver(Handler& handler, TurnBudget& budget);
    /// End of the turn: sends what was queued, and waits for what was handled.
    void flush();
    std::vector<std::string> listen_addresses() const;
    /// For new connections. Clients that it wouldn't let in any more are cut off.
    void set_tls_keys(std::shared_ptr<const TlsKeys> tls);
    /// About what OpenSSL holds for the connections there are, which no chunk counts.
    uint64_t tls_bytes() const { return tls_ == nullptr ? 0 : connections_.size() * (uint64_t{64} << 10); }

private:
    struct Listener {
        explicit Listener(boost::asio::io_context& context) : socket(context), timer(context) {}
        ConnClass kind{};
        std::string address, unix_path;
        boost::asio::posix::stream_descriptor socket;
        boost::asio::steady_timer timer;
        bool waiting = false;  // for a connection, or for the timer
        Duration pause{};
    };
    struct HostState {
        std::optional<uint64_t> awaited_after;  // Resolution::completed_lookups before the awaited lookup
        bool is_failing = false;                // as last logged
    };
    using Notice = std::variant<Opened, Closed, Writable>;
    static constexpr size_t kConnClassCount = 4;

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
    // network_connect.cpp: how connections begin and end
    static bool attach(Connection& conn, int socket);
    void try_next_address(Connection& conn);
    void on_connected(Connection& conn);
    void start_session(Connection& conn);
    void mark_open(Connection& conn);
    void accept_connections(Listener& listener);
    void wait_for_connections(Listener& listener);
    void pause_accepting(Listener& listener, Duration pause, const std::string& reason);
    uint32_t& accepted_count(ConnClass kind);
    bool has_capacity(ConnClass kind) const;
    bool evict_connection(ConnClass kind);
    void drop_unidentified(Connection& conn);
    bool should_throttle_accept(const Listener& listener);
    void adopt(int socket, const Listener& listener);
    void disconnect(Connection& conn, CloseReason reason, const std::string& detail = {});
    void on_drained(Connection& conn);
    void destroy(Connection& conn);
    void set_timer(Connection& conn, Duration after);
    // network_tls.cpp: between the sockets and the frames, where there are certificates
    void start_handshake(Connection& conn);
    void continue_handshake(Connection& conn);
    void fail_handshake(Connection& conn);
    void disconnect_expired();
    ssize_t receive_decrypted(Connection& conn, MutableBytes into, bool& has_more);
    static bool encrypt_queued(Connection& conn);
    // network.cpp: the hot path
    ssize_t receive_raw(Connection& conn, MutableBytes into, bool& has_more);
    void wait_readable(Connection& conn);
    void wait_writable(Connection& conn);
    bool clear_write_interest(Connection& conn);
    void mark_ready(Connection& conn);
    void deliver_notices(Handler& handler, TurnBudget& budget);
    void deliver_frames(Handler& handler, TurnBudget& budget, size_t kind, TurnBudget& total);
    bool receive(Connection& conn, Handler& handler, TurnBudget& budget);
    bool dispatch_frames(Connection& conn, Handler& handler, TurnBudget& budget);
    void discard_input(Connection& conn);
    void flush_connection(Connection& conn);
    void schedule_flush(Connection& conn);
    void resume_reading(Connection& conn);
    // network_quota.cpp: memory that all clients share
    size_t blocks_max() const { return options_.client_bytes_max / BlockPool::kBlockBytes; }
    uint64_t high_water(const Connection& conn) const;
    void update_queued_total(Connection& conn);
    void drop_slowest_reader();
    bool has_quota(uint32_t frame_bytes) const;
    void acquire_quota(Connection& conn);
    bool try_reserve_quota(Connection& conn);
    void release_quota(Connection& conn);
    void track_partial_frame(Connection& conn);
    void drop_oldest_partial_frame();
    void drop_partial_frame(Connection& conn);
    void check_partial_frames();

    boost::asio::io_context& context_;
    const LoopOptions options_;
    LogSink& log_;
    LoopCounters& counters_;
    boost::asio::posix::stream_descriptor lookup_signal_;
    std::map<std::string, HostState> hosts_;
    std::shared_ptr<const TlsKeys> tls_;
    Instant expiry_checked_at_{};        // when certificates were last looked at
    std::vector<std::byte> ciphertext_;  // received into, with TLS
    BlockPool pool_;
    uint64_t last_id_ = 0;
    std::unordered_map<uint64_t, std::unique_ptr<Connection>> connections_;
    std::vector<std::unique_ptr<Connection>> destroyed_;
    std::vector<std::unique_ptr<Listener>> listeners_;
    std::deque<Notice> notices_;
    std::array<std::deque<ConnId>, kConnClassCount> ready_;
    std::vector<ConnId> flush_list_;
    uint32_t accepted_clients_ = 0, accepted_admins_ = 0, accepted_peers_ = 0, clients_max_ = 0;
    uint64_t client_queued_bytes_ = 0, client_reserved_bytes_ = 0;
    std::deque<ConnId> quota_waiters_;  // in the order in which they came
    std::vector<ConnId> partial_frames_;
    boost::asio::steady_timer partial_frame_timer_;
};

}  // namespace raftd::io::asio
