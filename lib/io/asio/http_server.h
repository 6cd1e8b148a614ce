// The real implementation of io::Http: HTTP/1.1 over TCP, with optional TLS. A connection's next request is
// read only after the previous response, so pipelined requests are handled in order. A request with ambiguous
// framing is rejected and closes the connection.
//
// The server also implements io::Stream on an optional second port. Both ports share the TLS keys, the connection limit
// and the rules for eviction.
#pragma once

#include <memory>
#include <string>

#include "base/result.h"
#include "io/http.h"
#include "io/stream.h"
#include "raftd/instant.h"

namespace raftd::io::asio {

class Loop;
class ServerCertificate;
class TlsKeys;

/// The size limits and timeouts of an HttpServer.
struct HttpOptions {
    uint32_t header_bytes_max = 8u << 10;
    uint32_t body_chunk_bytes = 64u << 10;  // maximum size of an HttpBodyChunk
    uint32_t connections_max = 1024;        // beyond this, a new connection evicts another connection
    uint64_t unread_bytes_max = 8u << 20;   // total of complete responses that wait for their clients
    Duration header_timeout = seconds(10);  // for all headers from their first byte, and for the TLS handshake
    uint32_t body_step_bytes = 16u << 10;   // a body of known length must advance this much per body_timeout
    Duration body_timeout = seconds(30);    // a chunked body must advance by at least one byte
    Duration idle_timeout = seconds(75);    // between requests
    Duration write_timeout = seconds(60);   // while the client reads nothing
    Duration linger = seconds(2);           // time for the client to read the last response before closing
    /// The JSON body of the 400 response to a plain HTTP request on a TLS port.
    std::string tls_required_body = {};
};

/// An HTTP server that runs inside Loop::turn(). Use it only on the loop thread.
class HttpServer final : public Http {
public:
    /// Creates a server on `loop`, which must outlive the server.
    HttpServer(Loop& loop, HttpOptions options);
    ~HttpServer() override;

    /// Starts listening on `address`. Fails with bad_input if it is not HOST:PORT, with conflict if it is in
    /// use, and otherwise with io.
    Result<void> listen(const std::string& address);
    /// Adds an address for streams(), and returns it with the actual port. Fails like listen().
    Result<std::string> bind_streams(const std::string& address);
    /// Returns the interface to the connections of the addresses of bind_streams().
    Stream& streams();
    /// Uses TLS with these keys for new connections; client certificates are optional. Existing connections
    /// were authenticated with the old keys, so they close after their next response, or immediately if no
    /// longer trusted. A plain stream stays open for as long as it is trusted.
    void set_tls_keys(std::shared_ptr<const TlsKeys> tls);
    /// Presents `certificate` to new TLS connections instead of the certificate that was given to
    /// set_tls_keys().
    void set_certificate(std::shared_ptr<const ServerCertificate> certificate);
    /// Returns the listening address, with the actual port if port 0 was requested.
    std::string address() const;
    /// Stops accepting new connections and requests. Responses in progress continue.
    void stop_listening();
    /// Returns true if take_event() or streams() has an event. Loop::turn() may return for this reason alone.
    bool has_events() const;
    /// Returns true if all responses have been sent.
    bool is_idle() const;

    bool take_event(HttpEvent& into) override;
    void read_body(HttpId id) override;
    void read_body_small(HttpId id) override;
    void mark_authenticated(HttpId id, const std::string& caller) override;
    void respond(HttpId id, const HttpResponse& response, std::string body) override;
    void begin_response(HttpId id, const HttpResponse& response) override;
    void send_body(HttpId id, std::string_view bytes) override;
    void end_response(HttpId id) override;
    void abort_response(HttpId id) override;
    uint64_t queued_bytes(HttpId id) override;

private:
    struct Impl;
    std::unique_ptr<Impl> impl_;
};

}  // namespace raftd::io::asio
