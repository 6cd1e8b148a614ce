#include "io/asio/stream_server.h"

#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <boost/asio/steady_timer.hpp>
#include <cerrno>
#include <system_error>
#include <tuple>

#include "base/check.h"
#include "io/asio/loop.h"
#include "io/asio/server_connection.h"
#include "io/asio/sockets.h"

namespace raftd::io::asio {
namespace {

using Phase = ServerConnection::Phase;

/// The loop runs socket handlers until none is ready, so a flood would keep it from ever ending its turn. After this
/// many reads or accepts, the server waits for sockets again only in start_turn().
constexpr uint32_t kReadsPerTurn = 256, kAcceptsPerTurn = 64;
/// The connections of one owner may spend kOwnerTimePerTurn on reads and handshakes. Each read counts as at least
/// kReadTimeMin, which stands for the application's work on a request that needs no authentication.
constexpr Duration kOwnerTimePerTurn = milliseconds(4), kReadTimeMin = microseconds(16);
/// The limit for all unauthenticated connections together, because one attacker can have many addresses.
constexpr Duration kUnauthenticatedTimePerTurn = milliseconds(20);
constexpr std::chrono::milliseconds kTimeoutCheckInterval{250};
constexpr Duration kEvictionStallTime = seconds(1);
/// The part of conf::kGatewayConnectionBytes that is set aside for TLS state. OpenSSL needs about 30 KiB after a normal
/// handshake and twice that during it. The minimum of the total leaves room for OpenSSL's caches.
constexpr uint64_t kTlsBytesPerConnection = 56u << 10, kTlsBudgetBytesMin = 4u << 20;

Error listen_error(const std::string& address, int error_number) {
    return error(error_number == EADDRINUSE ? Errc::conflict : Errc::io,
                 "cannot listen on " + address + ": " + std::generic_category().message(error_number));
}

bool has_pending_connection(int listener) {
    pollfd poll_entry{listener, POLLIN, 0};
    return ::poll(&poll_entry, 1, 0) == 1;
}

/// The classes of connections in the order in which they are evicted at the connection limit.
enum class EvictionRank : uint8_t { unauthenticated, idle, in_reserve, responding, stalled_upload, never };

EvictionRank eviction_rank(const ServerConnection& conn, Instant now, bool is_reserve_full) {
    if (!conn.is_authenticated()) return is_reserve_full ? EvictionRank::unauthenticated : EvictionRank::in_reserve;
    if (conn.phase == Phase::flushing)
        return now - conn.last_write_at >= kEvictionStallTime ? EvictionRank::idle : EvictionRank::responding;
    if (conn.phase != Phase::active) return EvictionRank::idle;
    return conn.stall_time(now) >= kEvictionStallTime ? EvictionRank::stalled_upload : EvictionRank::never;
}

}  // namespace

// An Asio handler can run after the server is gone. It then finds its acceptor or connection closed, or its timer
// destroyed, and does not touch the server.

struct StreamServer::Acceptor {
    StreamSocket socket;
    Factory factory;
    bool is_accepting = false, is_waiting = false;
    bool is_for_streams = false;
};

struct StreamServer::Timer {
    boost::asio::steady_timer timer;
    bool is_scheduled = false;
};

/// A connection of io::Stream. It stays in Phase::active from its first bytes until it closes.
struct StreamServer::PlainStream final : ServerConnection {
    PlainStream(StreamServer& server_in, int fd, uint32_t listener_in)
        : ServerConnection(server_in.loop_.context(), fd), server(server_in), listener(listener_in) {
        keep_alive = false;
    }

    void feed(std::string_view bytes) override { input += bytes; }
    size_t input_bytes() const override { return input.capacity(); }
    /// Reports received data at once, even before the first read, so that it always precedes the `closed` event.
    void on_input() override {
        if (input.empty()) return server.wait_to_read(shared_from_this());
        if (phase == Phase::idle) {
            if (!server.activate(shared_from_this())) return;
            server.events_.push_back(
                {StreamEvent::Kind::opened, StreamId{id}, {}, peer, principal(), listener, admission});
        }
        is_input_requested = false;
        server.events_.push_back({StreamEvent::Kind::data, StreamId{id}, std::exchange(input, {})});
    }
    void on_drained() override { server.events_.push_back({StreamEvent::Kind::writable, StreamId{id}}); }
    void on_aborted() override { server.events_.push_back({StreamEvent::Kind::closed, StreamId{id}}); }
    void check_timeouts(Instant) override {
        // Without a pending read, nothing else would detect a reset.
        if (phase == Phase::active && !is_input_requested && has_peer_closed(false))
            server.close_connection(shared_from_this());
    }

    StreamServer& server;
    const uint32_t listener;
    std::string input;
};

StreamServer::StreamServer(Loop& loop, StreamOptions options, std::function<void(HttpDropped)> on_drop)
    : loop_(loop),
      options_(options),
      on_drop_(std::move(on_drop)),
      timer_(std::make_shared<Timer>(Timer{boost::asio::steady_timer(loop.context())})),
      handshakes_(loop.world().network.delays(), loop.world().log) {}

StreamServer::~StreamServer() {
    boost::system::error_code ignored;
    for (const auto& acceptor : std::exchange(acceptors_, {})) acceptor->socket.close(ignored);
    for (const Ptr& conn : std::vector<Ptr>(connections_)) release(conn);
}

Instant StreamServer::now() const { return loop_.world().clock.now(); }

Result<std::string> StreamServer::bind(const std::string& address) {
    const size_t first_new = acceptors_.size();
    auto bound = bind(
        address, [this, index = listener_count_](int fd) { return std::make_shared<PlainStream>(*this, fd, index); });
    if (!bound) return bound;

    ++listener_count_;
    for (size_t i = first_new; i < acceptors_.size(); ++i) acceptors_[i]->is_for_streams = true;
    return bound;
}

Result<std::string> StreamServer::bind(const std::string& text, Factory factory) {
    Address address;
    if (!parse_address(text, address) || address.is_unix)
        return error(Errc::bad_input, "invalid address `" + text + "`: expected HOST:PORT");

    int error_number = 0;
    const int socket = bind_to(address, error_number);
    if (socket < 0) return listen_error(text, error_number);
    for (const int each : {socket, bind_other_family(address, socket)})
        if (each >= 0) acceptors_.push_back(std::make_shared<Acceptor>(Acceptor{{loop_.context(), each}, factory}));
    return text_of(local_address(socket));
}

Result<void> StreamServer::open(const std::shared_ptr<Acceptor>& acceptor) {
    const int socket = acceptor->socket.native_handle();
    if (const int error_number = start_listening(socket); error_number != 0)
        return listen_error(text_of(local_address(socket)), error_number);
    acceptor->is_accepting = true;
    wait_to_accept(acceptor);
    return {};
}

Result<std::string> StreamServer::listen(const std::string& address, Factory factory) {
    const size_t first_new = acceptors_.size();
    TRY(bound, bind(address, std::move(factory)));
    for (size_t i = first_new; i < acceptors_.size(); ++i) TRY_VOID(open(acceptors_[i]));
    return bound;
}

Result<void> StreamServer::start_accepting() {
    for (const auto& acceptor : acceptors_)
        if (!acceptor->is_accepting) TRY_VOID(open(acceptor));
    return {};
}

// A listening socket cannot portably return to being only bound, so it is replaced.
Result<void> StreamServer::stop_accepting() {
    for (const auto& acceptor : std::vector(acceptors_)) {
        if (!acceptor->is_for_streams || !acceptor->is_accepting) continue;

        acceptor->is_accepting = false;
        const std::string address = text_of(local_address(acceptor->socket.native_handle()));
        boost::system::error_code ignored;
        acceptor->socket.close(ignored);
        std::erase(acceptors_, acceptor);

        TRY_VOID(bind(address, acceptor->factory));
        acceptors_.back()->is_for_streams = true;
    }
    return {};
}

void StreamServer::set_tls_keys(std::shared_ptr<const TlsKeys> tls) {
    tls_ = std::move(tls);
    for (const Ptr& conn : std::vector<Ptr>(connections_)) {
        if (conn->tls && !conn->tls->is_trusted_by(*tls_)) {  // even during a request
            close_connection(conn);
            continue;
        }

        conn->keep_alive = false;
        // Keep a new connection open: its client may be about to send a request that it would not retry.
        if (conn->phase == Phase::idle && !conn->has_request_begun && conn->id != 0) close_connection(conn);
    }
}

void StreamServer::stop_listening() {
    boost::system::error_code ignored;
    for (const auto& acceptor : acceptors_)
        if (!acceptor->is_for_streams) acceptor->socket.close(ignored);
    std::erase_if(acceptors_, [](const auto& acceptor) { return !acceptor->is_for_streams; });
    for (const Ptr& conn : std::vector<Ptr>(connections_))
        if (conn->phase == Phase::idle) close_connection(conn);
}

bool StreamServer::is_listening() const {
    return std::ranges::any_of(acceptors_, [](const auto& acceptor) { return !acceptor->is_for_streams; });
}

bool StreamServer::has_events() const {
    return !events_.empty() || !deferred_.empty() || accepts_this_turn_ >= kAcceptsPerTurn;
}

bool StreamServer::is_idle() const {
    return std::ranges::all_of(connections_, [](const Ptr& conn) { return conn->phase == Phase::lingering; });
}

// The functions below implement io::Stream.

bool StreamServer::take_event(StreamEvent& into) {
    if (events_.empty()) return false;
    into = std::move(events_.front());
    events_.pop_front();
    return true;
}

void StreamServer::read(StreamId id, size_t bytes_max) {
    const Ptr conn = find_active(id);
    if (!conn || conn->is_input_requested) return;
    conn->is_input_requested = true;
    conn->read_bytes = bytes_max;
    conn->wait_started_at = now();
    conn->on_input();
}

void StreamServer::write(StreamId id, std::string bytes) {
    const Ptr conn = find_active(id);
    if (!conn) return;

    if (!conn->is_flushed()) {
        conn->output += bytes;
        return;
    }

    conn->output = std::move(bytes);
    conn->output_offset = 0;
    conn->last_write_at = now();
    flush(conn);
}

uint64_t StreamServer::queued_bytes(StreamId id) {
    const Ptr conn = find(static_cast<uint64_t>(id));
    return conn ? conn->queued_bytes() : 0;
}

bool StreamServer::has_peer_closed(StreamId id) {
    const Ptr conn = find_active(id);
    return !conn || conn->has_peer_closed(true);
}

void StreamServer::mark_authenticated(StreamId id, const std::string& caller) {
    const Ptr conn = find_active(id);
    if (!conn || (conn->is_authenticated() && conn->owner->first.second == caller)) return;
    remove_owner(*conn);
    set_owner(*conn, true, caller);
}

void StreamServer::close(StreamId id) {
    const Ptr conn = find_active(id);
    if (!conn) return;
    conn->is_input_requested = false;
    finish(conn);
    // No caller would be charged for output that stays queued, so only a small rest may still be sent.
    if (conn->queued_bytes() > kSmallWriteBytes) close_connection(conn);
}

// The functions below accept and evict connections.

void StreamServer::wait_to_accept(const std::shared_ptr<Acceptor>& acceptor) {
    if (!acceptor->is_accepting || acceptor->is_waiting) return;
    acceptor->is_waiting = true;
    acceptor->socket.wait(StreamSocket::wait_read, [this, acceptor](const boost::system::error_code& error) {
        acceptor->is_waiting = false;
        if (!error && acceptor->socket.is_open()) accept(acceptor);
    });
}

/// Accepts the pending connections, up to the limit for one turn. Evicts a connection if a new one needs its place.
void StreamServer::accept(const std::shared_ptr<Acceptor>& acceptor) {
    for (; accepts_this_turn_ < kAcceptsPerTurn; ++accepts_this_turn_) {
        std::optional<Caller> caller = acceptor->socket.accept(access_, tls_ != nullptr);
        if (!caller) {
            // accept() fails with EMFILE even if no connection is pending.
            if (errno == EMFILE && !has_pending_connection(acceptor->socket.native_handle())) break;
            if (errno == EMFILE && evict_connection()) continue;
            // Without free descriptors the listener stays readable, so leave the retry to the next timeout check.
            const bool lacks_resources = errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM;
            if (lacks_resources) return schedule_timeout_check();
            break;
        }

        accepts_this_turn_ += caller->cost - 1;
        if (connections_.size() >= options_.connections_max && !evict_connection()) {
            ::close(caller->socket);
            on_drop_({"connection_limit", peer_name(caller->address)});
            continue;
        }

        set_socket_options(caller->socket, ConnClass::client, Duration{});
        const Ptr conn = acceptor->factory(caller->socket);
        conn->socket.charge_to(send_buffers_);
        if (tls_) conn->tls = std::make_unique<TlsSession>(tls_, TlsSession::Role::accepts_http_clients);
        if (tls_ && certificate_) conn->tls->set_certificate(*certificate_);
        if (tls_ && acceptor->is_for_streams) conn->tls->set_revocation_check(is_revoked_);

        conn->wait_started_at = now();
        conn->peer = peer_name(caller->address);
        conn->admission = std::move(caller->admission);
        set_owner(*conn, false, conn->peer);
        connections_.push_back(conn);
        wait_to_read(conn);
        limit_tls_memory(*conn);
    }

    if (accepts_this_turn_ < kAcceptsPerTurn) wait_to_accept(acceptor);
    schedule_timeout_check();
}

void StreamServer::set_owner(ServerConnection& conn, bool is_authenticated, const std::string& name) {
    conn.owner = owners_.try_emplace({is_authenticated, name}, Owner{.turn = turn_}).first;
    ++conn.owner->second.connections;
}

void StreamServer::remove_owner(ServerConnection& conn) {
    Owner& owner = conn.owner->second;
    --owner.connections;
    if (owner.connections == 0) owners_.erase(conn.owner);
}

/// Evicts one connection, and returns false if all are busy with authenticated requests. Within a rank, the
/// victim is the oldest connection of the owner that has the most connections. An eighth of the limit is
/// reserved for unauthenticated connections, so that a new client has time to send its first request.
bool StreamServer::evict_connection() {
    const auto unauthenticated =
        std::ranges::count_if(connections_, [](const Ptr& conn) { return !conn->is_authenticated(); });
    const bool is_reserve_full = unauthenticated >= options_.connections_max / 8;

    const Instant at = now();
    const auto order = [&](const Ptr& conn) {
        return std::tuple(eviction_rank(*conn, at, is_reserve_full), -int64_t{conn->owner->second.connections},
                          conn->is_authenticated() ? conn->wait_started_at : Instant{});
    };

    const auto victim = std::ranges::min_element(connections_, {}, order);
    if (victim == connections_.end() || std::get<0>(order(*victim)) == EvictionRank::never) return false;
    drop(*victim, "evicted");
    return true;
}

/// Counts the TLS state of `changed` again, and evicts connections until the total fits. May close any connection.
/// Buffers count only before authentication, so that callers with normal certificates never reach the limit.
void StreamServer::limit_tls_memory(ServerConnection& changed) {
    if (changed.phase == Phase::closed) return;

    tls_bytes_ -= changed.tls_bytes;
    changed.tls_bytes = changed.tls ? changed.tls->state_bytes() : 0;
    if (changed.tls && !changed.is_authenticated())
        changed.tls_bytes += changed.tls->buffer_bytes() + changed.input_bytes();
    tls_bytes_ += changed.tls_bytes;

    const uint64_t budget = std::max(options_.connections_max * kTlsBytesPerConnection, kTlsBudgetBytesMin);
    while (tls_bytes_ > budget) {
        const Ptr victim = choose_tls_victim(budget / 8);
        drop(victim, "tls_memory");
        victim->tls.reset();  // Asio's handlers keep the connection alive while other handshakes run
    }
}

/// Returns an unauthenticated connection if those hold more than `reserve_bytes`, and otherwise an authenticated one.
/// Among the latter, prefers a connection above kTlsBytesPerConnection of the caller that has the most such excess.
/// Size does not count before authentication, because a new client's handshake could then always be the victim.
StreamServer::Ptr StreamServer::choose_tls_victim(uint64_t reserve_bytes) const {
    CHECK(!connections_.empty());

    uint64_t unauthenticated_bytes = 0;
    std::map<const Owner*, int64_t> excess;
    const auto is_large = [](const Ptr& conn) {
        return conn->is_authenticated() && conn->tls_bytes > kTlsBytesPerConnection;
    };
    for (const Ptr& conn : connections_) {
        if (!conn->is_authenticated()) unauthenticated_bytes += conn->tls_bytes;
        if (is_large(conn))
            excess[&conn->owner->second] += static_cast<int64_t>(conn->tls_bytes - kTlsBytesPerConnection);
    }

    const bool is_reserve_full = unauthenticated_bytes > reserve_bytes;
    const Instant at = now();
    return std::ranges::min(connections_, {}, [&](const Ptr& conn) {
        const bool is_spared = conn->is_authenticated() == is_reserve_full;
        const int64_t owner_excess = is_large(conn) ? excess[&conn->owner->second] : 0;
        return std::tuple(is_spared, -owner_excess, eviction_rank(*conn, at, is_reserve_full),
                          -int64_t{conn->owner->second.connections});
    });
}

void StreamServer::limit_send_buffers() {
    if (!send_buffers_.is_due()) return;
    const std::vector<Ptr> readers = connections_;
    std::vector<Backlog> backlogs;
    for (const Ptr& conn : readers) {
        const uint64_t client = std::hash<std::string>()(conn->owner->first.second);
        backlogs.push_back({client, conn->socket.send_buffer_bytes(), now() - conn->last_write_at});
    }
    for (const size_t victim : send_buffers_.enforce(backlogs)) drop(readers[victim], "not_reading");
}

void StreamServer::drop(Ptr conn, std::string_view reason) {
    if (conn->socket.has_backlog()) conn->socket.set_abortive(true);
    release(conn);
    on_drop_({reason, conn->peer});
}

bool StreamServer::activate(const Ptr& conn) {
    // The keys may have been replaced during the handshake.
    if (conn->tls && !conn->tls->is_trusted_by(*tls_)) {
        close_connection(conn);
        return false;
    }

    conn->phase = Phase::active;
    conn->has_request_begun = false;
    by_id_.emplace(conn->id = ++last_id_, conn);
    return true;
}

StreamServer::Ptr StreamServer::find(uint64_t id) const {
    const auto found = by_id_.find(id);
    return found == by_id_.end() ? nullptr : found->second;
}

StreamServer::Ptr StreamServer::find_active(StreamId id) const {
    Ptr conn = find(static_cast<uint64_t>(id));
    return conn && conn->phase == Phase::active ? conn : nullptr;
}

void StreamServer::close_connection(const Ptr& conn) {
    if (!conn->socket.has_backlog()) return release(conn);

    // A closed socket would keep its backlog in the kernel, where limit_send_buffers() cannot count it.
    if (conn->phase == Phase::idle || conn->phase == Phase::lingering) {
        conn->phase = Phase::lingering;
        ::shutdown(conn->socket.native_handle(), SHUT_WR);
        return;
    }
    conn->socket.set_abortive(true);
    release(conn);
}

void StreamServer::release(const Ptr& conn) {
    if (conn->phase == Phase::closed) return;

    remove_owner(*conn);
    tls_bytes_ -= conn->tls_bytes;
    const bool was_active = conn->phase == Phase::active;
    conn->phase = Phase::closed;
    if (was_active) conn->on_aborted();
    conn->is_input_requested = false;

    boost::system::error_code ignored;
    conn->socket.close(ignored);
    by_id_.erase(conn->id);
    std::erase(connections_, conn);
}

// The functions below read, and share each turn of the loop among the clients.

void StreamServer::wait_to_read(const Ptr& conn) {
    const bool is_peer_finished = conn->tls && conn->tls->failure() == TlsSession::Failure::peer_closed;
    if (is_peer_finished && conn->phase != Phase::lingering) return close_connection(conn);

    if (reads_this_turn_ >= kReadsPerTurn) return defer(conn);
    if (conn->is_waiting_readable) return;

    conn->is_waiting_readable = true;
    conn->socket.wait(StreamSocket::wait_read, [this, conn](const boost::system::error_code& error) {
        conn->is_waiting_readable = false;
        if (error || conn->phase == Phase::closed || conn->is_deferred) return;
        ++reads_this_turn_;  // reads in start_turn() do not count, so that it resumes every deferred wait
        conn->is_read_due = true;
        serve(conn);
    });
}

void StreamServer::defer(const Ptr& conn) {
    if (conn->is_deferred) return;
    conn->is_deferred = true;
    conn->deferred_at = now();
    deferred_.push_back(conn);
}

void StreamServer::start_turn() {
    limit_send_buffers();

    ++turn_;
    unauthenticated_busy_ = {};
    reads_this_turn_ = 0;
    const bool has_paused_accepting = accepts_this_turn_ >= kAcceptsPerTurn;
    accepts_this_turn_ = 0;

    if (has_paused_accepting)
        for (const auto& acceptor : acceptors_) wait_to_accept(acceptor);

    // The owner that has waited longest goes first, so that a few addresses cannot take all of the shared time.
    std::erase_if(deferred_, [](const Ptr& conn) { return conn->phase == Phase::closed; });
    std::ranges::stable_sort(deferred_, {}, [](const Ptr& conn) { return conn->owner->second.turn; });
    for (const Ptr& conn : std::exchange(deferred_, {})) {
        // A flood from the same address can delay a connection for longer than its handshake or headers may take.
        if (conn->phase == Phase::idle)
            conn->wait_started_at =
                conn->wait_started_at + (now() - std::max(conn->deferred_at, conn->wait_started_at));
        conn->is_deferred = false;
        if (conn->phase != Phase::closed) serve(conn);
    }
}

/// Continues with the connection's input, unless its owner has used up its time in this turn.
void StreamServer::serve(const Ptr& conn) {
    const bool is_authenticated = conn->is_authenticated();
    if (!is_authenticated && unauthenticated_busy_ >= kUnauthenticatedTimePerTurn) return defer(conn);

    Owner& owner = conn->owner->second;
    if (owner.turn != turn_) {
        owner.turn = turn_;
        owner.busy = {};
    }
    if (owner.busy >= kOwnerTimePerTurn) return defer(conn);

    const Instant started_at = now();
    const bool is_shared = owner.connections > 1;  // otherwise, closing the connection destroys `owner`
    const bool is_handshake = conn->tls && !conn->tls->is_established();
    const bool is_read_due = std::exchange(conn->is_read_due, false);
    if (is_read_due)
        receive(conn);
    else if (conn->phase == Phase::idle || conn->is_input_requested)
        conn->on_input();
    else
        wait_to_read(conn);

    const Duration spent = std::max(now() - started_at, kReadTimeMin);
    if (is_shared || conn->phase != Phase::closed) owner.busy = owner.busy + spent;
    if (!is_authenticated) unauthenticated_busy_ = unauthenticated_busy_ + spent;
    if (is_handshake) handshakes_.add(conn->peer, spent, now());
    limit_tls_memory(*conn);
}

void StreamServer::receive(const Ptr& conn) {
    // While a response is in progress, only watch for the connection to close.
    const bool is_peeking =
        (conn->phase == Phase::active && !conn->is_input_requested) || conn->phase == Phase::flushing;

    std::byte bytes[64 << 10];
    const size_t bytes_max = conn->phase == Phase::idle ? kSmallReadBytes : std::min(conn->read_bytes, sizeof bytes);
    const ssize_t count = conn->socket.receive({bytes, is_peeking ? 1 : bytes_max}, is_peeking ? MSG_PEEK : 0);

    if (count < 0 && errno == EAGAIN) return wait_to_read(conn);
    if (count <= 0) {
        // The end of the input closes the connection, because a streamed response might never end. The exception is a
        // finished response, which a client that has only half-closed may still want.
        if (count == 0 && conn->phase == Phase::flushing) return;
        return close_connection(conn);
    }

    if (is_peeking) return;  // a pipelined request has to wait
    if (conn->phase == Phase::lingering) return wait_to_read(conn);

    const std::string_view received = as_text(ByteView(bytes, static_cast<size_t>(count)));
    if (!conn->tls)
        conn->feed(received);
    else if (!decrypt(conn, received))
        return;
    conn->on_input();
}

/// Decrypts received data. Returns false if reading must stop, after notifying the client if possible.
bool StreamServer::decrypt(const Ptr& conn, std::string_view ciphertext) {
    TlsSession& session = *conn->tls;
    if (!session.is_established()) conn->last_write_at = now();  // the handshake produces output
    conn->decrypt(ciphertext);

    const TlsSession::Failure failure = session.failure();
    if (failure == TlsSession::Failure::none) {
        if (!session.pending_output().empty()) flush(conn);
        return conn->phase != Phase::closed;
    }

    if (failure == TlsSession::Failure::peer_closed) {  // data may precede the close_notify
        conn->keep_alive = false;
        return true;
    }

    on_drop_({"tls_error", conn->peer, session.failure_message()});
    if (conn->phase != Phase::idle) {
        close_connection(conn);
        return false;
    }

    if (failure == TlsSession::Failure::no_tls) conn->output = conn->tls_required_message();
    if (!conn->output.empty()) conn->tls.reset();  // otherwise, the client gets the TLS alert
    conn->keep_alive = false;
    finish(conn);
    return false;
}

// The functions below write.

void StreamServer::flush(const Ptr& conn) {
    for (std::string_view next = conn->pending_output(); !next.empty(); next = conn->pending_output()) {
        iovec part{const_cast<char*>(next.data()), next.size()};
        const ssize_t count = conn->socket.send({&part, 1});
        if (count < 0 && errno == EAGAIN) {
            conn->compact_output();
            return wait_to_write(conn);
        }

        if (count < 0) return close_connection(conn);
        conn->consume_output(static_cast<size_t>(count));
        conn->last_write_at = now();
    }

    conn->compact_output();
    on_output_drained(conn);
}

void StreamServer::wait_to_write(const Ptr& conn) {
    if (conn->is_waiting_writable) return;
    conn->is_waiting_writable = true;
    conn->socket.wait(StreamSocket::wait_write, [this, conn](const boost::system::error_code& error) {
        conn->is_waiting_writable = false;
        if (!error && conn->phase != Phase::closed) flush(conn);
    });
}

void StreamServer::finish(const Ptr& conn) {
    conn->phase = Phase::flushing;
    flush(conn);
}

void StreamServer::on_output_drained(const Ptr& conn) {
    if (conn->phase == Phase::active) conn->on_drained();
    if (conn->phase != Phase::flushing) return;

    by_id_.erase(conn->id);
    conn->wait_started_at = now();
    conn->socket.set_abortive(false);

    if (conn->keep_alive && is_listening()) {
        conn->phase = Phase::idle;
        return conn->on_drained();
    }

    if (conn->tls) conn->tls->shutdown();
    if (!conn->is_flushed()) return flush(conn);

    // Closing with unread input would reset the connection, and the client could lose the response.
    conn->phase = Phase::lingering;
    ::shutdown(conn->socket.native_handle(), SHUT_WR);
    wait_to_read(conn);
}

// The functions below enforce the timeouts.

void StreamServer::schedule_timeout_check() {
    if (timer_->is_scheduled) return;
    timer_->is_scheduled = true;
    timer_->timer.expires_after(kTimeoutCheckInterval);
    timer_->timer.async_wait([this, timer = std::weak_ptr(timer_)](const boost::system::error_code& error) {
        if (error || timer.expired()) return;
        timer_->is_scheduled = false;

        const Instant at = now();
        for (const Ptr& conn : std::vector<Ptr>(connections_)) check_timeouts(conn, at);
        for (const auto& acceptor : acceptors_)
            if (acceptor->is_accepting) accept(acceptor);  // retry after running out of descriptors
        if (!connections_.empty()) schedule_timeout_check();
    });
}

void StreamServer::check_timeouts(const Ptr& conn, Instant at) {
    if (at > conn->last_write_at + options_.write_timeout) {
        const bool has_unread_output =
            !conn->is_flushed() || (conn->phase == Phase::lingering && conn->socket.has_backlog());
        if (has_unread_output) return drop(conn, "not_reading");
    }

    if (conn->tls && conn->tls->is_peer_expired()) return close_connection(conn);

    if (conn->phase == Phase::idle && conn->is_deferred) at = conn->deferred_at;  // the client waits for the server
    const Duration waited = at - conn->wait_started_at;
    if (conn->phase == Phase::idle && conn->tls && !conn->tls->is_established()) {
        if (waited > options_.handshake_timeout) drop(conn, "handshake_timeout");
        return;
    }

    if (conn->phase == Phase::idle && !conn->has_request_begun && waited > options_.idle_timeout)
        return close_connection(conn);
    if (conn->phase == Phase::lingering && waited > options_.linger) return close_connection(conn);
    if (conn->phase == Phase::idle || conn->phase == Phase::active) conn->check_timeouts(at);
}

}  // namespace raftd::io::asio
