#include "io/asio/http_server.h"

#include <arpa/inet.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <boost/asio/steady_timer.hpp>
#include <cerrno>
#include <chrono>
#include <deque>
#include <map>
#include <system_error>
#include <tuple>
#include <vector>

#include "io/asio/http_connection.h"
#include "io/asio/loop.h"
#include "io/asio/sockets.h"

namespace raftd::io::asio {

static Error listen_error(const std::string& address, int error_number) {
    return error(error_number == EADDRINUSE ? Errc::conflict : Errc::io,
                 "cannot listen on " + address + ": " + std::generic_category().message(error_number));
}

struct HttpServer::Impl final : Stream {
    using Descriptor = boost::asio::posix::stream_descriptor;
    using Ptr = std::shared_ptr<HttpConnection>;
    using Phase = HttpConnection::Phase;

    /// The loop runs socket handlers until none is ready, so a flood would keep it from ever ending its turn.
    /// After this many reads or accepts, the server waits for sockets again only once take_event() has been
    /// called.
    static constexpr uint32_t kReadsPerTurn = 256, kAcceptsPerTurn = 64;

    struct Acceptor {
        Descriptor socket;
        std::optional<uint32_t> listener = {};  // set for streams
        bool is_open = false, is_waiting = false;
    };

    Impl(Loop& loop_in, HttpOptions options_in) : loop(loop_in), options(options_in), timer(loop.context()) {}

    Result<void> start_accepting() override;
    bool take_event(StreamEvent& into) override;
    void read(StreamId id, size_t bytes_max) override { read_body(request_of(id), bytes_max); }
    void write(StreamId id, std::string bytes) override;
    uint64_t queued_bytes(StreamId id) override { return queued_bytes(request_of(id)); }
    void mark_authenticated(StreamId id, const std::string& caller) override {
        mark_authenticated(request_of(id), caller);
    }
    void close(StreamId id) override;
    /// A plain stream is tracked like a request that never ends.
    static HttpId request_of(StreamId id) { return HttpId{static_cast<uint64_t>(id)}; }
    StreamEvent& add_stream_event(StreamEvent::Kind kind, const HttpConnection& conn) {
        return stream_events.emplace_back(StreamEvent{kind, StreamId{static_cast<uint64_t>(conn.id)}});
    }
    void deliver_stream_input(const Ptr& conn);
    uint64_t queued_bytes(HttpId id) const;
    void mark_authenticated(HttpId id, const std::string& caller);

    Instant now() { return loop.world().clock.now(); }
    Result<Acceptor*> bind(const std::string& text);
    Result<void> open(Acceptor& acceptor);
    void wait_to_accept(Acceptor& acceptor);
    void accept(Acceptor& acceptor);
    void set_owner(HttpConnection& conn, bool is_authenticated, const std::string& name);
    void remove_owner(HttpConnection& conn);
    bool evict_connection();
    void limit_unread_responses();
    /// Closes the connection and reports it with an HttpDropped event.
    void drop(Ptr conn, std::string_view reason);
    void defer(const Ptr& conn);
    void resume_deferred();
    void wait_to_read(const Ptr& conn);
    void wait_to_write(const Ptr& conn);
    void read(const Ptr& conn);
    void read_body(HttpId id, size_t bytes_max);
    bool decrypt(const Ptr& conn, std::string_view ciphertext);
    void send_tls_required(const Ptr& conn);
    void parse_input(const Ptr& conn);
    void flush(const Ptr& conn);
    void on_output_drained(const Ptr& conn);
    void finish_response(const Ptr& conn);
    void close_connection(const Ptr& conn);
    void sweep();
    void schedule_sweep();
    void check_timeouts(const Ptr& conn, Instant at);
    void dispatch_request(const Ptr& conn, HttpRequest request);
    HttpHeaders default_headers(HttpConnection& conn) const;
    Ptr find(HttpId id) const {
        const auto found = active_requests.find(id);
        return found == active_requests.end() ? nullptr : found->second;
    }

    Loop& loop;
    const HttpOptions options;
    std::shared_ptr<const TlsKeys> tls;
    std::shared_ptr<const ServerCertificate> certificate;
    std::deque<Acceptor> acceptors;  // the first one is for HTTP
    boost::asio::steady_timer timer;
    bool is_listening = false, is_sweep_scheduled = false;
    std::vector<Ptr> connections;  // oldest first
    HttpOwners owners;
    std::map<HttpId, Ptr> active_requests;
    uint64_t last_id = 0;
    std::deque<HttpEvent> events;
    std::deque<StreamEvent> stream_events;
    uint32_t reads_this_turn = 0, accepts_this_turn = 0;
    std::vector<Ptr> deferred;
    /// Lets pending Asio handlers detect that the server has been destroyed.
    std::shared_ptr<bool> alive = std::make_shared<bool>(true);
};

namespace {

constexpr std::string_view kContinue = "HTTP/1.1 100 Continue\r\n\r\n";
constexpr std::chrono::milliseconds kSweepInterval{250};

/// Returns true if the peer has disconnected, even if unread input remains. `includes_half_close` also counts
/// a FIN, which is the only sign of a normal close but may come from a client that still awaits its response.
bool has_peer_closed(int socket, bool includes_half_close) {
    pollfd poll_entry{socket, includes_half_close ? short{POLLRDHUP} : short{0}, 0};
    return ::poll(&poll_entry, 1, 0) == 1;
}

using Ptr = std::shared_ptr<HttpConnection>;
using Phase = HttpConnection::Phase;

constexpr Duration kEvictionStallTime = seconds(1);

bool has_pending_connection(int listener) {
    pollfd poll_entry{listener, POLLIN, 0};
    return ::poll(&poll_entry, 1, 0) == 1;
}

/// Returns an IPv4 address, or the /64 network of an IPv6 address, because one host can use that whole
/// network.
std::string peer_name(const SocketAddress& address) {
    char text[INET6_ADDRSTRLEN];
    if (address.storage.ss_family == AF_INET)
        return ::inet_ntop(AF_INET, &reinterpret_cast<const sockaddr_in*>(address.get())->sin_addr, text, sizeof text);
    in6_addr host = reinterpret_cast<const sockaddr_in6*>(address.get())->sin6_addr;
    if (IN6_IS_ADDR_V4MAPPED(&host)) return ::inet_ntop(AF_INET, host.s6_addr + 12, text, sizeof text);
    if (IN6_IS_ADDR_LOOPBACK(&host)) return "::1";
    std::fill_n(host.s6_addr + 8, 8, uint8_t{0});
    return std::string(::inet_ntop(AF_INET6, &host, text, sizeof text)) + "/64";
}

/// The classes of connections in the order in which they are evicted.
enum class EvictionRank : uint8_t { unauthenticated, idle, in_reserve, responding, stalled_upload, never };

EvictionRank eviction_rank(const HttpConnection& conn, Instant now, bool is_reserve_full) {
    if (!conn.is_authenticated()) return is_reserve_full ? EvictionRank::unauthenticated : EvictionRank::in_reserve;
    if (conn.phase == HttpConnection::Phase::flushing)
        return now - conn.last_write_at >= kEvictionStallTime ? EvictionRank::idle : EvictionRank::responding;
    if (conn.phase != HttpConnection::Phase::handling) return EvictionRank::idle;
    const bool is_stalled = conn.is_body_requested && !conn.is_plain_stream &&
                            now - conn.wait_started_at + conn.body_wait >= kEvictionStallTime;
    return is_stalled ? EvictionRank::stalled_upload : EvictionRank::never;
}

}  // namespace

void HttpServer::Impl::wait_to_read(const Ptr& conn) {
    const bool is_peer_finished = conn->tls && conn->tls->failure() == TlsSession::Failure::peer_closed;
    if (is_peer_finished && conn->phase != Phase::lingering) return close_connection(conn);
    if (reads_this_turn >= kReadsPerTurn) return defer(conn);
    if (std::exchange(conn->is_waiting_readable, true)) return;
    conn->socket.async_wait(Descriptor::wait_read,
                            [this, is_alive = alive, conn](const boost::system::error_code& error) {
                                conn->is_waiting_readable = false;
                                if (!error && *is_alive && conn->phase != Phase::closed) read(conn);
                            });
}

void HttpServer::Impl::wait_to_write(const Ptr& conn) {
    if (std::exchange(conn->is_waiting_writable, true)) return;
    conn->socket.async_wait(Descriptor::wait_write,
                            [this, is_alive = alive, conn](const boost::system::error_code& error) {
                                conn->is_waiting_writable = false;
                                if (!error && *is_alive && conn->phase != Phase::closed) flush(conn);
                            });
}

void HttpServer::Impl::read(const Ptr& conn) {
    if (conn->is_deferred) return;
    ++reads_this_turn;
    // While a response is in progress, only watch for the connection to close.
    const bool is_peeking =
        (conn->phase == Phase::handling && !conn->is_body_requested) || conn->phase == Phase::flushing;
    char bytes[64 << 10];
    const size_t bytes_max =
        conn->phase == Phase::reading_headers ? kSmallReadBytes : std::min(conn->read_bytes, sizeof bytes);
    const ssize_t count = ::recv(conn->socket.native_handle(), bytes, is_peeking ? 1 : bytes_max,
                                 MSG_DONTWAIT | (is_peeking ? MSG_PEEK : 0));
    if (count < 0 && (errno == EAGAIN || errno == EINTR)) return wait_to_read(conn);
    if (count <= 0) {
        // A client that half-closes may still want a complete response. A stream would never end, so close
        // it.
        if (count == 0 && conn->phase == Phase::flushing) return;
        return close_connection(conn);
    }
    if (is_peeking) return;  // a pipelined request has to wait
    if (conn->phase == Phase::lingering) return wait_to_read(conn);
    const std::string_view received(bytes, static_cast<size_t>(count));
    if (!conn->tls)
        conn->feed(received);
    else if (!decrypt(conn, received))
        return;
    parse_input(conn);
}

/// Decrypts received data. Returns false if reading must stop, after notifying the client if possible.
bool HttpServer::Impl::decrypt(const Ptr& conn, std::string_view ciphertext) {
    TlsSession& session = *conn->tls;
    if (conn->is_flushed()) conn->last_write_at = now();  // the handshake may produce output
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
    events.emplace_back(HttpDropped{"tls_error", conn->peer, session.failure_message()});
    if (failure == TlsSession::Failure::no_tls && !conn->is_plain_stream) {
        send_tls_required(conn);
    } else if (conn->phase != Phase::reading_headers) {
        close_connection(conn);
    } else {
        conn->keep_alive = false;
        conn->phase = Phase::flushing;  // send the TLS alert
        flush(conn);
    }
    return false;
}

/// Responds to a plain HTTP request on a TLS port. This is the only unencrypted response on such a port.
void HttpServer::Impl::send_tls_required(const Ptr& conn) {
    const std::string& text = options.tls_required_body;
    conn->tls.reset();
    conn->output = format_response_head({400, {{"Content-Type", "application/json"}}},
                                        {{"Connection", "close"}, {"Content-Length", std::to_string(text.size())}}) +
                   text;
    conn->keep_alive = false;
    conn->phase = Phase::flushing;
    flush(conn);
}

void HttpServer::Impl::dispatch_request(const Ptr& conn, HttpRequest request) {
    // The keys may have been replaced during the handshake.
    if (conn->tls && !conn->tls->is_trusted_by(*tls)) return close_connection(conn);
    conn->phase = Phase::handling;
    conn->has_request_begun = conn->is_streaming = conn->is_chunked = false;
    conn->keep_alive &= request.parse_error == HttpParseError::none;
    conn->has_content_length = request.body_bytes.has_value();
    conn->body_wait = {};
    conn->body_received = 0;
    conn->is_head_request = conn->parser.is_head_request();
    if (conn->tls && !conn->tls->peer().name.empty()) request.principal = conn->tls->peer();
    request.peer = conn->peer;
    conn->id = HttpId{++last_id};
    active_requests.emplace(conn->id, conn);
    events.emplace_back(HttpRequestEvent{conn->id, std::move(request)});
}

/// Parses as much of the buffered input as the application has requested.
void HttpServer::Impl::parse_input(const Ptr& conn) {
    if (conn->is_plain_stream) return deliver_stream_input(conn);
    if (conn->phase == Phase::reading_headers) {
        HttpRequest request;
        if (conn->parser.parse_headers(request)) return dispatch_request(conn, std::move(request));
        if (!std::exchange(conn->has_request_begun, conn->parser.has_request_begun()) && conn->has_request_begun)
            conn->wait_started_at = now();
        return wait_to_read(conn);
    }
    if (conn->phase != Phase::handling || !conn->is_body_requested) return;
    HttpBodyChunk body{conn->id, {}};
    if (!conn->parser.parse_body(body, conn->read_bytes)) return wait_to_read(conn);
    conn->is_body_requested = false;
    conn->keep_alive &= body.parse_error == HttpParseError::none;
    conn->body_wait = conn->body_wait + (now() - conn->wait_started_at);
    conn->body_received += body.bytes.size();
    // A body without a length may be a live stream, so it has no minimum rate.
    if (conn->body_received >= options.body_step_bytes || !conn->has_content_length) {
        conn->body_wait = {};
        conn->body_received = 0;
    }
    events.emplace_back(std::move(body));
}

void HttpServer::Impl::flush(const Ptr& conn) {
    for (std::string_view next = conn->pending_output(); !next.empty(); next = conn->pending_output()) {
        const ssize_t count =
            ::send(conn->socket.native_handle(), next.data(), next.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
        if (count < 0 && errno == EINTR) continue;
        if (count < 0 && (errno == EAGAIN || errno == EWOULDBLOCK)) {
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

void HttpServer::Impl::on_output_drained(const Ptr& conn) {
    if (conn->phase == Phase::handling && conn->is_plain_stream) add_stream_event(StreamEvent::Kind::writable, *conn);
    if (conn->phase == Phase::handling && conn->is_streaming) events.emplace_back(HttpWritable{conn->id});
    if (conn->phase != Phase::flushing) return;
    conn->wait_started_at = now();
    conn->set_abortive(false);
    if (conn->keep_alive && is_listening) {
        conn->phase = Phase::reading_headers;
        conn->parser.start_next_request();
        // A pipelined request waits for the next turn, so that one client cannot monopolize the loop.
        return conn->parser.has_request_begun() ? defer(conn) : parse_input(conn);
    }
    if (conn->tls) conn->tls->shutdown();
    if (!conn->is_flushed()) return flush(conn);
    // Closing with unread input would reset the connection, and the client could lose the response.
    conn->phase = Phase::lingering;
    ::shutdown(conn->socket.native_handle(), SHUT_WR);
    wait_to_read(conn);
}

/// Called once the entire response is queued.
void HttpServer::Impl::finish_response(const Ptr& conn) {
    active_requests.erase(conn->id);
    conn->phase = Phase::flushing;
    flush(conn);
    if (conn->output.size() > kSmallWriteBytes) limit_unread_responses();
}

void HttpServer::Impl::close_connection(const Ptr& conn) {
    if (conn->phase == Phase::closed) return;
    remove_owner(*conn);
    if (conn->phase == Phase::handling && active_requests.erase(conn->id) != 0)
        conn->is_plain_stream ? void(add_stream_event(StreamEvent::Kind::closed, *conn))
                              : void(events.emplace_back(HttpClosed{conn->id}));
    conn->phase = Phase::closed;
    conn->is_body_requested = false;
    boost::system::error_code ignored;
    conn->socket.close(ignored);
    std::erase(connections, conn);
}

void HttpServer::Impl::schedule_sweep() {
    if (std::exchange(is_sweep_scheduled, true)) return;
    timer.expires_after(kSweepInterval);
    timer.async_wait([this, is_alive = alive](const boost::system::error_code& error) {
        if (error || !*is_alive) return;
        is_sweep_scheduled = false;
        sweep();
    });
}

void HttpServer::Impl::sweep() {
    const Instant at = now();
    for (const Ptr& conn : std::vector<Ptr>(connections)) check_timeouts(conn, at);
    for (Acceptor& acceptor : acceptors)
        if (acceptor.is_open && is_listening) accept(acceptor);  // retry after running out of descriptors
    if (!connections.empty()) schedule_sweep();
}

void HttpServer::Impl::check_timeouts(const Ptr& conn, Instant at) {
    if (conn->tls && conn->tls->is_peer_expired()) return close_connection(conn);
    if (!conn->is_flushed() && at > conn->last_write_at + options.write_timeout) return drop(conn, "not_reading");
    switch (conn->phase) {
        case Phase::reading_headers:
            if (conn->tls && !conn->tls->is_established()) {
                if (at > conn->wait_started_at + options.header_timeout) drop(conn, "handshake_timeout");
                return;
            }
            if (!conn->has_request_begun && at > conn->wait_started_at + options.idle_timeout)
                return close_connection(conn);
            if (conn->has_request_begun && at > conn->wait_started_at + options.header_timeout) {
                HttpRequest request;
                request.parse_error = HttpParseError::timed_out;
                dispatch_request(conn, std::move(request));
            }
            return;
        case Phase::handling:
            // A pipelined request is waiting in the socket, so no read is pending that would detect a close.
            if (!conn->is_body_requested && !conn->is_waiting_readable &&
                has_peer_closed(conn->socket.native_handle(), conn->is_streaming))
                return close_connection(conn);
            if (conn->is_plain_stream) return;  // the application times its requests
            if (!conn->is_body_requested || conn->body_wait + (at - conn->wait_started_at) <= options.body_timeout)
                return;
            conn->is_body_requested = conn->keep_alive = false;
            events.emplace_back(HttpBodyChunk{conn->id, {}, false, HttpParseError::timed_out});
            return;
        case Phase::lingering:
            if (at > conn->wait_started_at + options.linger) close_connection(conn);
            return;
        case Phase::flushing:
        case Phase::closed: return;
    }
}

HttpHeaders HttpServer::Impl::default_headers(HttpConnection& conn) const {
    conn.keep_alive &= conn.parser.keep_alive() && !conn.parser.is_http10() && is_listening;
    HttpHeaders headers{{"Date", format_http_date(loop.world().clock.wall_ms() / 1000)}};
    if (!conn.keep_alive) headers.emplace_back("Connection", "close");
    return headers;
}

HttpServer::HttpServer(Loop& loop, HttpOptions options) : impl_(std::make_unique<Impl>(loop, options)) {}

HttpServer::~HttpServer() {
    *impl_->alive = false;
    for (const Ptr& conn : std::vector<Ptr>(impl_->connections)) impl_->close_connection(conn);
}

Result<HttpServer::Impl::Acceptor*> HttpServer::Impl::bind(const std::string& text) {
    Address address;
    if (!parse_address(text, address) || address.is_unix)
        return error(Errc::bad_input, "invalid address `" + text + "`: expected HOST:PORT");
    int error_number = 0;
    const int socket = bind_to(address, error_number);
    if (socket < 0) return listen_error(text, error_number);
    return &acceptors.emplace_back(Acceptor{Descriptor(loop.context(), socket)});
}

Result<void> HttpServer::Impl::open(Acceptor& acceptor) {
    const int socket = acceptor.socket.native_handle();
    if (const int error_number = start_listening(socket); error_number != 0)
        return listen_error(text_of(local_address(socket)), error_number);
    acceptor.is_open = is_listening = true;
    wait_to_accept(acceptor);
    return {};
}

Result<void> HttpServer::Impl::start_accepting() {
    for (Acceptor& acceptor : acceptors)
        if (acceptor.listener) TRY_VOID(open(acceptor));
    return {};
}

Result<void> HttpServer::listen(const std::string& text) {
    TRY(acceptor, impl_->bind(text));
    return impl_->open(*acceptor);
}

Result<std::string> HttpServer::bind_streams(const std::string& text) {
    const auto count =
        std::ranges::count_if(impl_->acceptors, [](const auto& other) { return other.listener.has_value(); });
    TRY(acceptor, impl_->bind(text));
    acceptor->listener = static_cast<uint32_t>(count);
    return text_of(local_address(acceptor->socket.native_handle()));
}

Stream& HttpServer::streams() { return *impl_; }

void HttpServer::set_tls_keys(std::shared_ptr<const TlsKeys> tls) {
    impl_->tls = std::move(tls);
    for (const Ptr& conn : std::vector<Ptr>(impl_->connections)) {
        if (conn->tls && !conn->tls->is_trusted_by(*impl_->tls)) {  // even during a request
            impl_->close_connection(conn);
            continue;
        }
        conn->keep_alive = false;
        // Keep a new connection open: its client may be about to send a request that it would not retry.
        const bool has_served_request = conn->id != HttpId{};
        if (conn->phase == Phase::reading_headers && !conn->has_request_begun && has_served_request)
            impl_->close_connection(conn);
    }
}

void HttpServer::set_certificate(std::shared_ptr<const ServerCertificate> certificate) {
    impl_->certificate = std::move(certificate);
}

std::string HttpServer::address() const {
    return text_of(local_address(impl_->acceptors.front().socket.native_handle()));
}

void HttpServer::stop_listening() {
    impl_->is_listening = false;
    boost::system::error_code ignored;
    for (Impl::Acceptor& acceptor : impl_->acceptors) acceptor.socket.close(ignored);
    for (const Ptr& conn : std::vector<Ptr>(impl_->connections))
        if (conn->phase == Phase::reading_headers) impl_->close_connection(conn);
}

bool HttpServer::has_events() const {
    return !impl_->events.empty() || !impl_->stream_events.empty() || !impl_->deferred.empty() ||
           impl_->accepts_this_turn >= Impl::kAcceptsPerTurn;
}
bool HttpServer::is_idle() const {
    return std::ranges::all_of(impl_->connections, [](const Ptr& conn) { return conn->phase == Phase::lingering; });
}

bool HttpServer::take_event(HttpEvent& into) {
    if (impl_->events.empty()) {
        impl_->resume_deferred();
        return false;
    }
    into = std::move(impl_->events.front());
    impl_->events.pop_front();
    return true;
}

void HttpServer::Impl::read_body(HttpId id, size_t bytes_max) {
    const Ptr conn = find(id);
    if (!conn || conn->is_body_requested) return;
    conn->is_body_requested = true;
    conn->read_bytes = bytes_max;
    conn->wait_started_at = now();
    parse_input(conn);
    if (!conn->is_body_requested || !conn->parser.expects_continue() || conn->is_streaming) return;
    conn->parser.on_continue_sent();
    conn->output += kContinue;
    flush(conn);
}

void HttpServer::read_body(HttpId id) { impl_->read_body(id, impl_->options.body_chunk_bytes); }
void HttpServer::read_body_small(HttpId id) { impl_->read_body(id, kSmallReadBytes); }

void HttpServer::mark_authenticated(HttpId id, const std::string& caller) { impl_->mark_authenticated(id, caller); }

void HttpServer::Impl::mark_authenticated(HttpId id, const std::string& caller) {
    const Ptr conn = find(id);
    if (!conn || (conn->is_authenticated() && conn->owner->first.second == caller)) return;
    remove_owner(*conn);
    set_owner(*conn, true, caller);
}

void HttpServer::respond(HttpId id, const HttpResponse& response, std::string body) {
    const Ptr conn = impl_->find(id);
    if (!conn || conn->is_streaming) return;
    HttpHeaders headers = impl_->default_headers(*conn);
    if (response.status != 204) headers.emplace_back("Content-Length", std::to_string(body.size()));
    conn->output += format_response_head(response, headers);
    if (!conn->is_head_request && response.status != 204) conn->output += body;
    conn->last_write_at = impl_->now();
    impl_->finish_response(conn);
}

void HttpServer::begin_response(HttpId id, const HttpResponse& response) {
    const Ptr conn = impl_->find(id);
    if (!conn || conn->is_streaming) return;
    const bool is_sized = std::ranges::count(response.headers, "Content-Length", &HttpHeaders::value_type::first) != 0;
    conn->is_chunked = !is_sized && !conn->parser.is_http10();
    // An HTTP/1.0 response ends with its connection, so only a reset distinguishes an abort from the end.
    conn->set_abortive(!is_sized && !conn->is_chunked);
    HttpHeaders headers = impl_->default_headers(*conn);
    if (conn->is_chunked) headers.emplace_back("Transfer-Encoding", "chunked");
    conn->output += format_response_head(response, headers);
    conn->last_write_at = impl_->now();
    if (conn->is_head_request) {
        impl_->events.emplace_back(HttpClosed{id});
        return impl_->finish_response(conn);
    }
    conn->is_streaming = true;
    impl_->flush(conn);
    if (conn->phase == Phase::handling) impl_->wait_to_read(conn);
}

void HttpServer::send_body(HttpId id, std::string_view bytes) {
    const Ptr conn = impl_->find(id);
    if (!conn || !conn->is_streaming || bytes.empty()) return;
    const bool was_flushed = conn->is_flushed();
    if (was_flushed) conn->last_write_at = impl_->now();
    conn->write_body(bytes);
    if (was_flushed && !conn->is_flushed()) impl_->flush(conn);
}

void HttpServer::end_response(HttpId id) {
    const Ptr conn = impl_->find(id);
    if (!conn || !conn->is_streaming) return;
    if (conn->is_chunked) conn->output += "0\r\n\r\n";
    impl_->finish_response(conn);
}

void HttpServer::abort_response(HttpId id) {
    const Ptr conn = impl_->find(id);
    if (!conn) return;
    impl_->active_requests.erase(id);
    impl_->close_connection(conn);
}

uint64_t HttpServer::queued_bytes(HttpId id) { return impl_->queued_bytes(id); }

uint64_t HttpServer::Impl::queued_bytes(HttpId id) const {
    const Ptr conn = find(id);
    return conn ? conn->queued_bytes() : 0;
}

// The functions below serve plain streams.

/// Opens the stream when its first bytes arrive. Received data is reported at once, even before the first read, so
/// that it always precedes the `closed` event.
void HttpServer::Impl::deliver_stream_input(const Ptr& conn) {
    if (conn->input.empty()) return wait_to_read(conn);
    if (conn->phase == Phase::reading_headers) {
        if (conn->tls && !conn->tls->is_trusted_by(*tls)) return close_connection(conn);
        conn->phase = Phase::handling;
        conn->id = HttpId{++last_id};
        active_requests.emplace(conn->id, conn);
        StreamEvent& opened = add_stream_event(StreamEvent::Kind::opened, *conn);
        opened.peer = conn->peer;
        opened.listener = conn->listener;
        if (conn->tls && !conn->tls->peer().name.empty()) opened.principal = conn->tls->peer();
    }
    conn->is_body_requested = false;
    add_stream_event(StreamEvent::Kind::data, *conn).bytes = std::exchange(conn->input, {});
}

bool HttpServer::Impl::take_event(StreamEvent& into) {
    if (stream_events.empty()) return false;
    into = std::move(stream_events.front());
    stream_events.pop_front();
    return true;
}

void HttpServer::Impl::write(StreamId id, std::string bytes) {
    const Ptr conn = find(request_of(id));
    if (!conn) return;
    if (!conn->is_flushed()) return void(conn->output += bytes);
    conn->output = std::move(bytes);
    conn->output_offset = 0;
    conn->last_write_at = now();
    flush(conn);
}

void HttpServer::Impl::close(StreamId id) {
    const Ptr conn = find(request_of(id));
    if (!conn) return;
    conn->keep_alive = conn->is_body_requested = false;
    finish_response(conn);
}

// The functions below accept and evict connections, and share each turn of the loop among the connections.

void HttpServer::Impl::wait_to_accept(Acceptor& acceptor) {
    if (!acceptor.is_open || !is_listening || std::exchange(acceptor.is_waiting, true)) return;
    acceptor.socket.async_wait(Descriptor::wait_read,
                               [this, &acceptor, is_alive = alive](const boost::system::error_code& error) {
                                   if (!*is_alive) return;
                                   acceptor.is_waiting = false;
                                   if (!error && is_listening) accept(acceptor);
                               });
}

void HttpServer::Impl::accept(Acceptor& acceptor) {
    for (; accepts_this_turn < kAcceptsPerTurn; ++accepts_this_turn) {
        SocketAddress address{.bytes = sizeof(sockaddr_storage)};
        const int fd = ::accept4(acceptor.socket.native_handle(), reinterpret_cast<sockaddr*>(&address.storage),
                                 &address.bytes, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd < 0) {
            // accept() fails with EMFILE even if no connection is pending.
            if (errno == EMFILE && !has_pending_connection(acceptor.socket.native_handle())) break;
            if (errno == EMFILE && evict_connection()) continue;
            // Without free descriptors the listener stays readable, so leave the retry to the next sweep.
            if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) return schedule_sweep();
            if (errno == EAGAIN || errno == EWOULDBLOCK) break;
            continue;
        }
        if (connections.size() >= options.connections_max && !evict_connection()) {
            ::close(fd);
            events.emplace_back(HttpDropped{"connection_limit", peer_name(address)});
            continue;
        }
        set_socket_options(fd, ConnClass::client, Duration{});
        auto conn = std::make_shared<HttpConnection>(loop.context(), fd, options.header_bytes_max);
        if (tls) conn->tls = std::make_unique<TlsSession>(tls, TlsSession::Role::accepts_http_clients);
        if (tls && certificate) conn->tls->set_certificate(*certificate);
        conn->wait_started_at = now();
        conn->is_plain_stream = acceptor.listener.has_value();
        conn->listener = acceptor.listener.value_or(0);
        conn->peer = peer_name(address);
        set_owner(*conn, false, conn->peer);
        connections.push_back(conn);
        wait_to_read(conn);
    }
    if (accepts_this_turn < kAcceptsPerTurn) wait_to_accept(acceptor);
    schedule_sweep();
}

void HttpServer::Impl::set_owner(HttpConnection& conn, bool is_authenticated, const std::string& name) {
    conn.owner = owners.try_emplace({is_authenticated, name}, 0).first;
    ++conn.owner->second;
}

void HttpServer::Impl::remove_owner(HttpConnection& conn) {
    if (--conn.owner->second == 0) owners.erase(conn.owner);
}

/// Evicts one connection, and returns false if all are busy with authenticated requests. Within a rank, the
/// victim is the oldest connection of the owner that has the most connections. An eighth of the limit is
/// reserved for unauthenticated connections, so that a new client has time to send its first request.
bool HttpServer::Impl::evict_connection() {
    const auto unauthenticated =
        std::ranges::count_if(connections, [](const Ptr& conn) { return !conn->is_authenticated(); });
    const bool is_reserve_full = unauthenticated >= options.connections_max / 8;
    const Instant at = now();
    const auto order = [&](const Ptr& conn) {
        return std::tuple(eviction_rank(*conn, at, is_reserve_full), -int64_t{conn->owner->second},
                          conn->is_authenticated() ? conn->wait_started_at : Instant{});
    };
    const auto victim = std::ranges::min_element(connections, {}, order);
    if (victim == connections.end() || std::get<0>(order(*victim)) == EvictionRank::never) return false;
    drop(*victim, "evicted");
    return true;
}

/// Drops connections until the complete responses that clients have not read fit unread_bytes_max. The
/// connection that has been stalled for the longest time is dropped first.
void HttpServer::Impl::limit_unread_responses() {
    std::vector<Ptr> unread;
    uint64_t bytes = 0;
    for (const Ptr& conn : connections) {
        if (conn->phase != Phase::flushing || conn->output.size() <= kSmallWriteBytes) continue;
        unread.push_back(conn);
        bytes += conn->output.capacity();
    }
    std::ranges::stable_sort(unread, {}, [](const Ptr& conn) { return conn->last_write_at; });
    for (size_t i = 0; i + 1 < unread.size() && bytes > options.unread_bytes_max; ++i) {
        bytes -= unread[i]->output.capacity();
        drop(unread[i], "not_reading");
    }
}

void HttpServer::Impl::drop(Ptr conn, std::string_view reason) {
    close_connection(conn);
    events.emplace_back(HttpDropped{reason, conn->peer});
}

void HttpServer::Impl::defer(const Ptr& conn) {
    if (!std::exchange(conn->is_deferred, true)) deferred.push_back(conn);
}

void HttpServer::Impl::resume_deferred() {
    reads_this_turn = 0;
    if (std::exchange(accepts_this_turn, 0) >= kAcceptsPerTurn)
        for (Acceptor& acceptor : acceptors) wait_to_accept(acceptor);
    for (const Ptr& conn : std::exchange(deferred, {})) {
        conn->is_deferred = false;
        if (conn->phase == Phase::reading_headers || conn->is_body_requested)
            parse_input(conn);
        else if (conn->phase != Phase::closed)
            wait_to_read(conn);
    }
}

}  // namespace raftd::io::asio
