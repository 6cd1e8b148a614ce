// The real implementation of io::Http: HTTP/1.1 over TCP, with optional TLS. A connection's next request is
// read only after the previous response, so pipelined requests are handled in order. A request with ambiguous
// framing is rejected and closes the connection.
//
// Everything that does not depend on HTTP is in stream_server.h.
#pragma once

#include "io/asio/stream_server.h"

namespace raftd::io::asio {

/// The size limits and timeouts of an HttpServer.
struct HttpOptions {
    uint32_t header_bytes_max = 8u << 10;
    uint32_t body_chunk_bytes = 64u << 10;  // maximum size of an HttpBodyChunk
    uint32_t connections_max = 1024;        // beyond this, a new connection evicts another connection
    Duration header_timeout = seconds(10);  // for all headers from their first byte, and for the TLS handshake
    uint32_t body_step_bytes = 16u << 10;   // a body of known length must advance this much per body_timeout
    Duration body_timeout = seconds(30);    // a chunked body must advance by at least one byte
    Duration idle_timeout = seconds(75);    // between requests
    Duration write_timeout = seconds(60);   // while the client reads nothing
    Duration linger = seconds(2);           // time for the client to read the last response before closing
    uint64_t send_buffer_bytes_max = kSendBufferBytesMax;
    /// The JSON body of the 400 response to a plain HTTP request on a TLS port.
    std::string tls_required_body = {};
    AccessRules access = {};  // see StreamOptions::access
};

/// An HTTP server that runs inside Loop::turn(). Use it only on the loop thread.
class HttpServer final : public Http {
public:
    /// Creates a server on `loop`, which must outlive the server.
    HttpServer(Loop& loop, HttpOptions options);

    /// Starts listening on `address`. Fails with bad_input if it is not HOST:PORT, with conflict if it is in
    /// use, and otherwise with io.
    Result<void> listen(const std::string& address);
    /// Returns the listening address, with the actual port if port 0 was requested.
    const std::string& address() const { return address_; }
    /// Returns the underlying server, which owns the TLS keys and the connections, and can also listen for plain
    /// streams.
    StreamServer& streams() { return streams_; }
    /// Returns true if take_event() or streams() has an event. Loop::turn() may return for this reason alone.
    bool has_events() const { return !events_.empty() || streams_.has_events(); }

    bool take_event(HttpEvent& into) override;
    void read_body(HttpId id) override { read_body(id, options_.body_chunk_bytes); }
    void read_body_small(HttpId id) override { read_body(id, kSmallReadBytes); }
    bool has_peer_closed(HttpId id) override;
    void mark_authenticated(HttpId id, const std::string& caller) override;
    void respond(HttpId id, const HttpResponse& response, std::string body) override;
    void begin_response(HttpId id, const HttpResponse& response) override;
    void send_body(HttpId id, std::string_view bytes) override;
    void end_response(HttpId id) override;
    void abort_response(HttpId id) override;
    uint64_t queued_bytes(HttpId id) override;

private:
    struct Connection;
    std::shared_ptr<Connection> find(HttpId id) const;
    void read_body(HttpId id, size_t bytes_max);

    Loop& loop_;
    const HttpOptions options_;
    std::string address_;
    std::deque<HttpEvent> events_;
    StreamServer streams_;  // declared last, because its destructor adds events
};

}  // namespace raftd::io::asio
