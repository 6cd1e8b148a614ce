// The real io::Http: HTTP/1.1 over TCP, with or without TLS. The one place that knows Boost.Beast, which
// parses; sockets, time-outs and the order of answers are ours. A connection's next request is read once the
// last one is answered, so pipelined requests are answered in order. No message ends in doubt: what could be
// read in two ways is refused, and ends the connection. All of it on the loop's thread.
#pragma once

#include <memory>
#include <string>

#include "base/instant.h"
#include "base/result.h"
#include "io/http.h"

namespace raftd::io::asio {

class Loop;
class ServerCertificate;
class TlsKeys;

struct HttpOptions {
    uint32_t header_bytes_max = 8u << 10;
    uint32_t body_chunk_bytes = 64u << 10;  // of a body
    uint32_t connections_max = 1024;        // beyond this, a new connection evicts another connection
    uint64_t unread_bytes_max = 8u << 20;   // total of complete responses that wait for their clients
    Duration header_timeout =
        seconds(10);  // for all of a head, from its first byte on; as long for a handshake
    uint32_t body_step_bytes = 16u << 10;  // of a body whose length is known, in body_timeout
    Duration body_timeout = seconds(30);   // of others: without a byte that is asked for
    Duration idle_timeout = seconds(75);   // between requests
    Duration write_timeout = seconds(60);  // while the other end takes nothing
    Duration linger = seconds(2);          // for the other end to read an answer that ends the connection
    std::string tls_required_body =
        {};  // JSON, with status 400: for who speaks plain HTTP where TLS is spoken
};

class HttpServer final : public Http {
public:
    /// Ends before the loop does.
    HttpServer(Loop& loop, HttpOptions options);
    ~HttpServer() override;

    /// Errors: bad_input (no HOST:PORT), conflict (somebody else listens there), io.
    Result<void> listen(const std::string& address);
    /// New connections speak TLS from now on, with these keys; visitors may show a client's certificate. What
    /// was connected before ends with its next answer, since it was let in by others.
    void set_tls_keys(std::shared_ptr<const TlsKeys> tls);
    /// Presents `certificate` to new TLS connections instead of the certificate that was given to renew().
    void set_certificate(std::shared_ptr<const ServerCertificate> certificate);
    /// Where it listens, with the port that the system chose for port 0.
    std::string address() const;
    /// Takes no new connections and no new requests; answers under way go on.
    void stop_listening();
    /// take() has something. Loop::turn() may return for that alone.
    bool has_events() const;
    /// All answers have left.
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
