#include "io/asio/http_server.h"

#include <algorithm>

#include "io/asio/http_parser.h"
#include "io/asio/loop.h"
#include "io/asio/server_connection.h"

namespace raftd::io::asio {
namespace {

constexpr std::string_view kContinue = "HTTP/1.1 100 Continue\r\n\r\n";

std::string chunk_header(size_t bytes) {
    char text[24];
    return {text, static_cast<size_t>(std::snprintf(text, sizeof text, "%zx\r\n", bytes))};
}

/// Each request has the ID that the StreamServer gave to its connection.
StreamId stream_of(HttpId id) { return StreamId{static_cast<uint64_t>(id)}; }

}  // namespace

/// A connection and its current request.
struct HttpServer::Connection final : ServerConnection {
    Connection(HttpServer& server_in, int fd)
        : ServerConnection(server_in.loop_.context(), fd),
          server(server_in),
          streams(server.streams_),
          options(server.options_),
          parser(options.header_bytes_max) {}

    void feed(std::string_view bytes) override { parser.feed(bytes); }
    size_t input_bytes() const override { return parser.buffer_bytes(); }
    void on_input() override;
    void on_drained() override;
    void on_aborted() override { server.events_.emplace_back(HttpClosed{HttpId{id}}); }
    void check_timeouts(Instant now) override;
    std::string tls_required_message() const override {
        const std::string& text = options.tls_required_body;
        return format_response_head({400, {{"Content-Type", "application/json"}}},
                                    {{"Connection", "close"}, {"Content-Length", std::to_string(text.size())}}) +
               text;
    }
    Duration stall_time(Instant now) const override {
        return is_input_requested ? now - wait_started_at + body_wait : Duration{};
    }
    void dispatch_request(HttpRequest request);
    HttpHeaders default_headers();

    HttpServer& server;
    StreamServer& streams;
    const HttpOptions& options;
    HttpParser parser;
    bool is_streaming = false, is_chunked = false, is_head_request = false, has_content_length = false;
    Duration body_wait{};        // time spent waiting for the current body_step_bytes
    uint64_t body_received = 0;  // bytes received toward body_step_bytes
};

/// Parses as much of the buffered input as the application has requested.
void HttpServer::Connection::on_input() {
    if (phase == Phase::idle) {
        HttpRequest request;
        if (parser.parse_headers(request)) return dispatch_request(std::move(request));
        if (!has_request_begun && parser.has_request_begun()) wait_started_at = streams.now();
        has_request_begun = parser.has_request_begun();
        return streams.wait_to_read(shared_from_this());
    }

    if (phase != Phase::active || !is_input_requested) return;
    HttpBodyChunk body{HttpId{id}, {}};
    if (!parser.parse_body(body, read_bytes)) return streams.wait_to_read(shared_from_this());
    is_input_requested = false;
    keep_alive &= body.parse_error == HttpParseError::none;

    body_wait = body_wait + (streams.now() - wait_started_at);
    body_received += body.bytes.size();
    // A body without a length may be a live stream, so it has no minimum rate.
    if (body_received >= options.body_step_bytes || !has_content_length) {
        body_wait = {};
        body_received = 0;
    }

    server.events_.emplace_back(std::move(body));
}

void HttpServer::Connection::dispatch_request(HttpRequest request) {
    if (!streams.activate(shared_from_this())) return;

    is_streaming = is_chunked = false;
    keep_alive &= request.parse_error == HttpParseError::none;
    has_content_length = request.body_bytes.has_value();
    body_wait = {};
    body_received = 0;
    is_head_request = parser.is_head_request();

    request.principal = principal();
    request.peer = peer;
    request.admission = admission;
    server.events_.emplace_back(HttpRequestEvent{HttpId{id}, std::move(request)});
}

void HttpServer::Connection::on_drained() {
    if (phase == Phase::active && is_streaming) server.events_.emplace_back(HttpWritable{HttpId{id}});
    if (phase != Phase::idle) return;
    parser.start_next_request();
    // A pipelined request waits for the next turn, so that one client cannot monopolize the loop.
    if (parser.has_request_begun())
        streams.defer(shared_from_this());
    else
        on_input();
}

void HttpServer::Connection::check_timeouts(Instant now) {
    if (phase == Phase::idle) {
        if (!has_request_begun || now <= wait_started_at + options.header_timeout) return;
        HttpRequest request;
        request.parse_error = HttpParseError::timed_out;
        return dispatch_request(std::move(request));
    }

    // A pipelined request is waiting in the socket, so no read is pending that would detect a close.
    if (!is_input_requested && !is_waiting_readable && has_peer_closed(is_streaming))
        return streams.close_connection(shared_from_this());

    if (stall_time(now) <= options.body_timeout) return;
    is_input_requested = keep_alive = false;
    server.events_.emplace_back(HttpBodyChunk{.id = HttpId{id}, .bytes = {}, .parse_error = HttpParseError::timed_out});
}

HttpHeaders HttpServer::Connection::default_headers() {
    keep_alive &= parser.keep_alive() && !parser.is_http10() && streams.is_listening();
    HttpHeaders headers{{"Date", format_http_date(unix_ms(server.loop_.world().clock.wall()) / 1000)}};
    // Without this header, a cache may reuse a response for as long as it likes (RFC 9111, section 4.2.2).
    headers.emplace_back("Cache-Control", "no-store");
    if (!keep_alive) headers.emplace_back("Connection", "close");
    return headers;
}

HttpServer::HttpServer(Loop& loop, HttpOptions options)
    : loop_(loop),
      options_(std::move(options)),
      streams_(loop,
               {options_.connections_max, options_.header_timeout, options_.idle_timeout, options_.write_timeout,
                options_.linger, options_.send_buffer_bytes_max, options_.access},
               [this](HttpDropped dropped) { events_.emplace_back(std::move(dropped)); }) {}

Result<void> HttpServer::listen(const std::string& address) {
    auto bound = streams_.listen(address, [this](int fd) { return std::make_shared<Connection>(*this, fd); });
    if (!bound) return bound.error();
    address_ = std::move(*bound);
    return {};
}

/// Returns the connection of a request whose response is not complete yet, or nullptr.
std::shared_ptr<HttpServer::Connection> HttpServer::find(HttpId id) const {
    auto conn = std::static_pointer_cast<Connection>(streams_.find(static_cast<uint64_t>(id)));
    return conn && conn->phase == Connection::Phase::active ? conn : nullptr;
}

bool HttpServer::take_event(HttpEvent& into) {
    if (events_.empty()) {
        streams_.start_turn();
        return false;
    }
    into = std::move(events_.front());
    events_.pop_front();
    return true;
}

void HttpServer::read_body(HttpId id, size_t bytes_max) {
    const auto conn = find(id);
    if (!conn || conn->is_input_requested) return;
    streams_.read(stream_of(id), bytes_max);

    // A client that has sent `Expect: 100-continue` waits with its body until the application wants to read it.
    if (!conn->is_input_requested || !conn->parser.expects_continue() || conn->is_streaming) return;
    conn->parser.on_continue_sent();
    conn->output += kContinue;
    streams_.flush(conn);
}

void HttpServer::mark_authenticated(HttpId id, const std::string& caller) {
    streams_.mark_authenticated(stream_of(id), caller);
}

bool HttpServer::has_peer_closed(HttpId id) { return streams_.has_peer_closed(stream_of(id)); }

void HttpServer::respond(HttpId id, const HttpResponse& response, std::string body) {
    const auto conn = find(id);
    if (!conn || conn->is_streaming) return;

    HttpHeaders headers = conn->default_headers();
    if (response.status != 204) headers.emplace_back("Content-Length", std::to_string(body.size()));
    conn->output += format_response_head(response, headers);
    if (!conn->is_head_request && response.status != 204) conn->output += body;

    conn->last_write_at = streams_.now();
    streams_.finish(conn);
}

void HttpServer::begin_response(HttpId id, const HttpResponse& response) {
    const auto conn = find(id);
    if (!conn || conn->is_streaming) return;

    const bool is_sized = std::ranges::count(response.headers, "Content-Length", &HttpHeaders::value_type::first) != 0;
    conn->is_chunked = !is_sized && !conn->parser.is_http10();
    // An HTTP/1.0 response ends with its connection, so only a reset distinguishes an abort from the end.
    conn->socket.set_abortive(!is_sized && !conn->is_chunked);

    HttpHeaders headers = conn->default_headers();
    if (conn->is_chunked) headers.emplace_back("Transfer-Encoding", "chunked");
    conn->output += format_response_head(response, headers);
    conn->last_write_at = streams_.now();

    if (conn->is_head_request) {
        events_.emplace_back(HttpClosed{id});
        return streams_.finish(conn);
    }

    conn->is_streaming = true;
    streams_.flush(conn);
    if (conn->phase == Connection::Phase::active) streams_.wait_to_read(conn);
}

void HttpServer::send_body(HttpId id, std::string_view bytes) {
    const auto conn = find(id);
    if (!conn || !conn->is_streaming || bytes.empty()) return;

    const bool was_flushed = conn->is_flushed();
    if (was_flushed) conn->last_write_at = streams_.now();
    if (conn->is_chunked)
        conn->write_parts({chunk_header(bytes.size()), bytes, "\r\n"});
    else
        conn->write_parts({bytes});
    if (was_flushed && !conn->is_flushed()) streams_.flush(conn);
}

void HttpServer::end_response(HttpId id) {
    const auto conn = find(id);
    if (!conn || !conn->is_streaming) return;
    if (conn->is_chunked) conn->output += "0\r\n\r\n";
    streams_.finish(conn);
}

void HttpServer::abort_response(HttpId id) {
    const StreamServer::Ptr conn = streams_.find(static_cast<uint64_t>(id));
    if (!conn) return;
    conn->phase = Connection::Phase::flushing;  // suppresses the HttpClosed event
    streams_.close_connection(conn);
}

uint64_t HttpServer::queued_bytes(HttpId id) { return streams_.queued_bytes(stream_of(id)); }

}  // namespace raftd::io::asio
