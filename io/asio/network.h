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
struct Budget {
    uint64_t bytes = kTurnBytesMax;
    uint32_t events = kTurnEventsMax;
    Instant until = kNever;  // of clients: some requests take much longer than others
    bool spent() const { return bytes == 0 || events == 0; }
    void use(uint64_t frame_bytes) {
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
    uint64_t room_bytes(ConnId conn) override;
    uint64_t unacknowledged_bytes(ConnId conn) override;
    void pause_reading(ConnId conn, bool paused) override;
    void close(ConnId conn) override;

    /// True when deliver() has something without waiting.
    bool ready() const;
    /// Hands on what came, within `budget`: openings and closings, then frames, peers' control first.
    void deliver(Handler& handler, Budget& budget);
    /// End of the turn: sends what was queued, and waits for what was handled.
    void flush();
    std::vector<std::string> listening() const;
    /// For new connections. Clients that it wouldn't let in any more are cut off.
    void renew(std::shared_ptr<const TlsKeys> tls);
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
    static constexpr size_t kClasses = 4;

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
    void connected(Connection& conn);
    void opened(Connection& conn);
    void accept_some(Listener& listener);
    void wait_for_connections(Listener& listener);
    void pause_accepting(Listener& listener, Duration pause, const std::string& why);
    uint32_t& accepted_of(ConnClass kind);
    bool room_for(ConnClass kind) const;
    bool make_room(ConnClass kind);
    void hang_up(Connection& conn);
    bool crowded(const Listener& listener);
    void adopt(int socket, const Listener& listener);
    void end(Connection& conn, CloseReason why, const std::string& detail = {});
    void drained(Connection& conn);
    void let_go(Connection& conn);
    void set_timer(Connection& conn, Duration after);
    // network_tls.cpp: between the sockets and the frames, where there are certificates
    void secure(Connection& conn);
    void shake(Connection& conn);
    void distrust(Connection& conn);
    void end_expired();
    ssize_t unseal(Connection& conn, MutableBytes into, bool& more);
    static bool seal(Connection& conn);
    // network.cpp: the hot path
    ssize_t take_in(Connection& conn, MutableBytes into, bool& more);
    void wait_readable(Connection& conn);
    void wait_writable(Connection& conn);
    bool forget_writable(Connection& conn);
    void make_ready(Connection& conn);
    void deliver_notices(Handler& handler, Budget& budget);
    void deliver_frames(Handler& handler, Budget& budget, size_t kind, Budget& total);
    bool receive(Connection& conn, Handler& handler, Budget& budget);
    bool hand_on(Connection& conn, Handler& handler, Budget& budget);
    void discard_input(Connection& conn);
    void write_out(Connection& conn);
    void touch(Connection& conn);
    void read_on(Connection& conn);
    // network_share.cpp: memory that all clients share
    size_t blocks_max() const { return options_.client_bytes_max / BlockPool::kBlockBytes; }
    uint64_t high_water(const Connection& conn) const;
    void count(Connection& conn);
    void drop_longest();
    bool fits(uint32_t frame_bytes) const;
    void take_room(Connection& conn);
    bool reserve(Connection& conn);
    void release(Connection& conn);
    void watch_half(Connection& conn);
    void drop_stalest_half();
    void drop_half(Connection& conn);
    void look_at_halves();

    boost::asio::io_context& context_;
    const LoopOptions options_;
    LogSink& log_;
    LoopCounters& counters_;
    boost::asio::posix::stream_descriptor lookup_signal_;
    std::map<std::string, HostState> hosts_;
    std::shared_ptr<const TlsKeys> tls_;
    Instant expired_at_{};           // when certificates were last looked at
    std::vector<std::byte> sealed_;  // received into, with TLS
    BlockPool pool_;
    uint64_t last_id_ = 0;
    std::unordered_map<uint64_t, std::unique_ptr<Connection>> connections_;
    std::vector<std::unique_ptr<Connection>> gone_;
    std::vector<std::unique_ptr<Listener>> listeners_;
    std::deque<Notice> notices_;
    std::array<std::deque<ConnId>, kClasses> ready_;
    std::vector<ConnId> touched_;
    uint32_t accepted_clients_ = 0, accepted_admins_ = 0, accepted_peers_ = 0, clients_max_ = 0;
    uint64_t clients_queued_ = 0, clients_reserved_ = 0;
    std::deque<ConnId> wait_for_room_;  // in the order in which they came
    std::vector<ConnId> halves_;
    boost::asio::steady_timer halves_timer_;
};

}  // namespace raftd::io::asio
