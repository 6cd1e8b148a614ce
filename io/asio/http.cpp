#include "io/asio/http.h"

#include <poll.h>
#include <sys/socket.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <system_error>

#include "io/asio/http_parts.h"
#include "io/asio/sockets.h"

namespace raftd::io::asio {
namespace {

constexpr std::string_view kContinue = "HTTP/1.1 100 Continue\r\n\r\n";
constexpr std::chrono::milliseconds kSweepInterval{250};

/// Whether the other end has gone, though something of it is still unread. `silent`: it sends no more, which
/// is all that shows when it has closed the connection. But it may have said all, and wait for the answer.
bool hung_up(int socket, bool silent) {
    pollfd one{socket, silent ? short{POLLRDHUP} : short{0}, 0};
    return ::poll(&one, 1, 0) == 1;
}

using Ptr = std::shared_ptr<HttpConnection>;
using Phase = HttpConnection::Phase;

}  // namespace

void HttpServer::Parts::wait_to_read(const Ptr& conn) {
    const bool said_all = conn->tls && conn->tls->fault() == TlsSession::Fault::finished;
    if (said_all && conn->phase != Phase::lingering) return end(conn);
    if (reads >= kReadsPerTurn) return defer(conn);
    if (std::exchange(conn->reads, true)) return;
    conn->socket.async_wait(Descriptor::wait_read,
                            [this, there = alive, conn](const boost::system::error_code& error) {
                                conn->reads = false;
                                if (!error && *there && conn->phase != Phase::ended) read(conn);
                            });
}

void HttpServer::Parts::wait_to_write(const Ptr& conn) {
    if (std::exchange(conn->writes, true)) return;
    conn->socket.async_wait(Descriptor::wait_write,
                            [this, there = alive, conn](const boost::system::error_code& error) {
                                conn->writes = false;
                                if (!error && *there && conn->phase != Phase::ended) flush(conn);
                            });
}

void HttpServer::Parts::read(const Ptr& conn) {
    if (conn->is_deferred) return;
    ++reads;
    // Between the pieces of an answer only the end of the connection is looked for.
    const bool looks = (conn->phase == Phase::asked && !conn->wants_piece) || conn->phase == Phase::finishing;
    char bytes[64 << 10];
    const size_t bytes_max =
        conn->phase == Phase::head ? kSmallReadBytes : std::min(conn->read_bytes, sizeof bytes);
    const ssize_t count = ::recv(conn->socket.native_handle(), bytes, looks ? 1 : bytes_max,
                                 MSG_DONTWAIT | (looks ? MSG_PEEK : 0));
    if (count < 0 && (errno == EAGAIN || errno == EINTR)) return wait_to_read(conn);
    if (count <= 0) {
        // Somebody who has said all may still want the answer; a stream would go on for ever.
        if (count == 0 && conn->phase == Phase::finishing) return;
        return end(conn);
    }
    if (looks) return;  // the next request: it has to wait
    if (conn->phase == Phase::lingering) return wait_to_read(conn);
    const std::string_view came(bytes, static_cast<size_t>(count));
    if (!conn->tls)
        conn->reader.put(came);
    else if (!unseal(conn, came))
        return;
    go_on(conn);
}

/// False: nothing more is read, and the other end was told why, if it can be.
bool HttpServer::Parts::unseal(const Ptr& conn, std::string_view sealed) {
    TlsSession& session = *conn->tls;
    if (conn->all_sent()) conn->wrote = now();  // the handshake has something to say
    conn->unseal(sealed);
    const TlsSession::Fault fault = session.fault();
    if (fault == TlsSession::Fault::none) {
        if (!session.to_send().empty()) flush(conn);
        return conn->phase != Phase::ended;
    }
    if (fault == TlsSession::Fault::finished) {  // with its last words, perhaps
        conn->keeps = false;
        return true;
    }
    events.emplace_back(HttpDropped{"tls_error", conn->peer, session.why()});
    if (fault == TlsSession::Fault::no_tls) {
        say_farewell(conn);
    } else if (conn->phase != Phase::head) {
        end(conn);
    } else {
        conn->keeps = false;
        conn->phase = Phase::finishing;  // the alert
        flush(conn);
    }
    return false;
}

/// Of somebody who speaks plain HTTP, the only thing that is answered in the clear.
void HttpServer::Parts::say_farewell(const Ptr& conn) {
    const std::string& text = options.farewell;
    conn->tls.reset();
    conn->output = http_head({400, {{"Content-Type", "application/json"}}},
                             {{"Connection", "close"}, {"Content-Length", std::to_string(text.size())}}) +
                   text;
    conn->keeps = false;
    conn->phase = Phase::finishing;
    flush(conn);
}

void HttpServer::Parts::ask(const Ptr& conn, HttpRequest request) {
    // The keys may have been replaced while it shook hands by the old ones.
    if (conn->tls && !conn->tls->trusted_by(*tls)) return end(conn);
    conn->phase = Phase::asked;
    conn->began = conn->streams = conn->chunks = false;
    conn->keeps &= request.fault == HttpFault::none;
    conn->sized = request.body_bytes.has_value();
    conn->waited = {}, conn->came = 0;
    conn->head_only = conn->reader.head_only();
    if (conn->tls && !conn->tls->other().name.empty()) request.certified = conn->tls->other();
    request.peer = conn->peer;
    conn->id = HttpId{++last_id};
    asked.emplace(conn->id, conn);
    events.emplace_back(HttpAsked{conn->id, std::move(request)});
}

/// Parses what has come, as far as it is wanted.
void HttpServer::Parts::go_on(const Ptr& conn) {
    if (conn->phase == Phase::head) {
        HttpRequest request;
        if (conn->reader.take_head(request)) return ask(conn, std::move(request));
        if (!std::exchange(conn->began, conn->reader.begun()) && conn->began) conn->since = now();
        return wait_to_read(conn);
    }
    if (conn->phase != Phase::asked || !conn->wants_piece) return;
    HttpBody body{conn->id, {}};
    if (!conn->reader.take_body(body, conn->read_bytes)) return wait_to_read(conn);
    conn->wants_piece = false;
    conn->keeps &= body.fault == HttpFault::none;
    conn->waited = conn->waited + (now() - conn->since);
    conn->came += body.bytes.size();
    // Who doesn't say how long the body is may send what happens, whenever it does.
    if (conn->came >= options.body_step_bytes || !conn->sized) conn->waited = {}, conn->came = 0;
    events.emplace_back(std::move(body));
}

void HttpServer::Parts::flush(const Ptr& conn) {
    for (std::string_view next = conn->to_send(); !next.empty(); next = conn->to_send()) {
        const ssize_t count =
            ::send(conn->socket.native_handle(), next.data(), next.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
        if (count < 0 && errno == EINTR) continue;
        if (count < 0 && (errno == EAGAIN || errno == EWOULDBLOCK)) {
            conn->drop_sent();
            return wait_to_write(conn);
        }
        if (count < 0) return end(conn);
        conn->took(static_cast<size_t>(count));
        conn->wrote = now();
    }
    conn->drop_sent();
    sent_all(conn);
}

void HttpServer::Parts::sent_all(const Ptr& conn) {
    if (conn->phase == Phase::asked && conn->streams) events.emplace_back(HttpRoom{conn->id});
    if (conn->phase != Phase::finishing) return;
    conn->since = now();
    conn->set_abortive(false);
    if (conn->keeps && listens) {
        conn->phase = Phase::head;
        conn->reader.next();
        // A pipelined request waits for the next turn, so that one client cannot monopolize the loop.
        return conn->reader.begun() ? defer(conn) : go_on(conn);
    }
    if (conn->tls) conn->tls->finish();
    if (!conn->all_sent()) return flush(conn);
    // A connection that is closed with bytes unread is reset, and the other end may lose the answer.
    conn->phase = Phase::lingering;
    ::shutdown(conn->socket.native_handle(), SHUT_WR);
    wait_to_read(conn);
}

/// All of the answer is queued.
void HttpServer::Parts::finish(const Ptr& conn) {
    asked.erase(conn->id);
    conn->phase = Phase::finishing;
    flush(conn);
    if (conn->output.size() > kSmallWriteBytes) limit_unread_responses();
}

void HttpServer::Parts::end(const Ptr& conn) {
    if (conn->phase == Phase::ended) return;
    remove_owner(*conn);
    if (conn->phase == Phase::asked && asked.erase(conn->id) != 0) events.emplace_back(HttpGone{conn->id});
    conn->phase = Phase::ended;
    conn->wants_piece = false;
    boost::system::error_code ignored;
    conn->socket.close(ignored);
    std::erase(connections, conn);
}

void HttpServer::Parts::wait_to_sweep() {
    if (std::exchange(sweeps, true)) return;
    timer.expires_after(kSweepInterval);
    timer.async_wait([this, there = alive](const boost::system::error_code& error) {
        if (error || !*there) return;
        sweeps = false;
        sweep();
    });
}

void HttpServer::Parts::sweep() {
    const Instant at = now();
    for (const Ptr& conn : std::vector<Ptr>(connections)) look_at(conn, at);
    if (listens) accept();  // what there was no descriptor for
    if (!connections.empty()) wait_to_sweep();
}

void HttpServer::Parts::look_at(const Ptr& conn, Instant at) {
    if (conn->tls && conn->tls->expired()) return end(conn);
    if (!conn->all_sent() && at > conn->wrote + options.write_timeout) return drop(conn, "not_reading");
    switch (conn->phase) {
        case Phase::head:
            if (conn->tls && !conn->tls->shaken()) {
                if (at > conn->since + options.head_timeout) drop(conn, "handshake_timeout");
                return;
            }
            if (!conn->began && at > conn->since + options.idle_timeout) return end(conn);
            if (conn->began && at > conn->since + options.head_timeout) {
                HttpRequest request;
                request.fault = HttpFault::too_slow;
                ask(conn, std::move(request));
            }
            return;
        case Phase::asked:
            // Its next request waits to be read, so that the socket itself says nothing any more.
            if (!conn->wants_piece && !conn->reads && hung_up(conn->socket.native_handle(), conn->streams))
                return end(conn);
            if (!conn->wants_piece || conn->waited + (at - conn->since) <= options.body_timeout) return;
            conn->wants_piece = conn->keeps = false;
            events.emplace_back(HttpBody{conn->id, {}, false, HttpFault::too_slow});
            return;
        case Phase::lingering:
            if (at > conn->since + options.linger) end(conn);
            return;
        case Phase::finishing:
        case Phase::ended: return;
    }
}

HttpFields HttpServer::Parts::head_fields(HttpConnection& conn) const {
    conn.keeps &= conn.reader.keep_alive() && !conn.reader.old() && listens;
    HttpFields fields{{"Date", http_date(loop.world().clock.wall_ms() / 1000)}};
    if (!conn.keeps) fields.emplace_back("Connection", "close");
    return fields;
}

HttpServer::HttpServer(Loop& loop, HttpOptions options) : parts_(std::make_unique<Parts>(loop, options)) {}

HttpServer::~HttpServer() {
    *parts_->alive = false;
    for (const Ptr& conn : std::vector<Ptr>(parts_->connections)) parts_->end(conn);
}

Result<void> HttpServer::listen(const std::string& text) {
    Address address;
    if (!parse_address(text, address) || address.local)
        return error(Errc::bad_input, "`" + text + "` is not HOST:PORT");
    int why = 0;
    const int socket = listen_on(address, why);
    if (socket < 0)
        return error(why == EADDRINUSE ? Errc::conflict : Errc::io,
                     "can't listen on " + text + ": " + std::generic_category().message(why));
    parts_->acceptor.assign(socket);
    parts_->listens = true;
    parts_->wait_to_accept();
    return {};
}

void HttpServer::renew(std::shared_ptr<const TlsKeys> tls) {
    parts_->tls = std::move(tls);
    for (const Ptr& conn : std::vector<Ptr>(parts_->connections)) {
        if (conn->tls && !conn->tls->trusted_by(*parts_->tls)) {  // also in the middle of a request
            parts_->end(conn);
            continue;
        }
        conn->keeps = false;
        // One that is new may be about to send its only request, which nobody would send again.
        const bool used = conn->id != HttpId{};
        if (conn->phase == Phase::head && !conn->began && used) parts_->end(conn);
    }
}

void HttpServer::present(std::shared_ptr<const ServerCertificate> certificate) {
    parts_->certificate = std::move(certificate);
}

std::string HttpServer::address() const { return text_of(local_address(parts_->acceptor.native_handle())); }

void HttpServer::stop_listening() {
    parts_->listens = false;
    boost::system::error_code ignored;
    parts_->acceptor.close(ignored);
    for (const Ptr& conn : std::vector<Ptr>(parts_->connections))
        if (conn->phase == Phase::head) parts_->end(conn);
}

bool HttpServer::ready() const {
    return !parts_->events.empty() || !parts_->deferred.empty() || parts_->accepted >= Parts::kAcceptsPerTurn;
}
bool HttpServer::idle() const {
    return std::all_of(parts_->connections.begin(), parts_->connections.end(),
                       [](const Ptr& conn) { return conn->phase == Phase::lingering; });
}

bool HttpServer::take(HttpEvent& into) {
    if (parts_->events.empty()) {
        parts_->resume_deferred();
        return false;
    }
    into = std::move(parts_->events.front());
    parts_->events.pop_front();
    return true;
}

void HttpServer::Parts::read_body(HttpId id, size_t bytes_max) {
    const Ptr conn = find(id);
    if (!conn || conn->wants_piece) return;
    conn->wants_piece = true;
    conn->read_bytes = bytes_max;
    conn->since = now();
    go_on(conn);
    if (!conn->wants_piece || !conn->reader.expects_continue() || conn->streams) return;
    conn->reader.continued();
    conn->output += kContinue;
    flush(conn);
}

void HttpServer::read(HttpId id) { parts_->read_body(id, parts_->options.piece_bytes); }
void HttpServer::read_small(HttpId id) { parts_->read_body(id, kSmallReadBytes); }

void HttpServer::identify(HttpId id, const std::string& caller) {
    const Ptr conn = parts_->find(id);
    if (!conn || (conn->is_authenticated() && conn->owner->first.second == caller)) return;
    parts_->remove_owner(*conn);
    parts_->set_owner(*conn, true, caller);
}

void HttpServer::answer(HttpId id, const HttpAnswer& head, std::string body) {
    const Ptr conn = parts_->find(id);
    if (!conn || conn->streams) return;
    HttpFields fields = parts_->head_fields(*conn);
    if (head.status != 204) fields.emplace_back("Content-Length", std::to_string(body.size()));
    conn->output += http_head(head, fields);
    if (!conn->head_only && head.status != 204) conn->output += body;
    conn->wrote = parts_->now();
    parts_->finish(conn);
}

void HttpServer::begin(HttpId id, const HttpAnswer& head) {
    const Ptr conn = parts_->find(id);
    if (!conn || conn->streams) return;
    const bool is_sized =
        std::ranges::count(head.fields, "Content-Length", &HttpFields::value_type::first) != 0;
    conn->chunks = !is_sized && !conn->reader.old();
    // An HTTP/1.0 response ends with its connection, so only a reset distinguishes an abort from the end.
    conn->set_abortive(!is_sized && !conn->chunks);
    HttpFields fields = parts_->head_fields(*conn);
    if (conn->chunks) fields.emplace_back("Transfer-Encoding", "chunked");
    conn->output += http_head(head, fields);
    conn->wrote = parts_->now();
    if (conn->head_only) {
        parts_->events.emplace_back(HttpGone{id});
        return parts_->finish(conn);
    }
    conn->streams = true;
    parts_->flush(conn);
    if (conn->phase == Phase::asked) parts_->wait_to_read(conn);
}

void HttpServer::send(HttpId id, std::string_view bytes) {
    const Ptr conn = parts_->find(id);
    if (!conn || !conn->streams || bytes.empty()) return;
    const bool idle = conn->all_sent();
    if (idle) conn->wrote = parts_->now();
    conn->put(bytes);
    if (idle && !conn->all_sent()) parts_->flush(conn);
}

void HttpServer::end(HttpId id) {
    const Ptr conn = parts_->find(id);
    if (!conn || !conn->streams) return;
    if (conn->chunks) conn->output += "0\r\n\r\n";
    parts_->finish(conn);
}

void HttpServer::cut(HttpId id) {
    const Ptr conn = parts_->find(id);
    if (!conn) return;
    parts_->asked.erase(id);
    parts_->end(conn);
}

uint64_t HttpServer::queued_bytes(HttpId id) {
    const Ptr conn = parts_->find(id);
    return conn ? conn->queued_bytes() : 0;
}

}  // namespace raftd::io::asio
