// The HTTP server interface that the gateway uses, implemented by lib/io/asio/http_server.h and by tests.
// There are no callbacks: the application polls for events between turns. Backpressure works in both
// directions, because request bodies are read only on demand and the queued size of a response can be
// queried.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "base/principal.h"
#include "io/admission.h"

namespace raftd::io {

/// Identifies one request and its response. IDs are never reused.
enum class HttpId : uint64_t {};

/// A protocol-level problem with a request. The connection is closed after the response.
enum class HttpParseError : uint8_t {
    none,
    headers_too_large,
    timed_out,
    malformed,  // the start of the next request cannot be determined
};

using HttpHeaders = std::vector<std::pair<std::string, std::string>>;

/// The request line and headers of a request, with the client's identity.
struct HttpRequest {
    std::string method;                                 // HEAD appears as GET; the server omits the response body
    std::string target;                                 // path and query, still percent-encoded
    HttpHeaders headers;                                // names in lower case
    std::optional<uint64_t> body_bytes;                 // empty if the body is chunked
    HttpParseError parse_error = HttpParseError::none;  // if set, other fields may be missing
    std::optional<Principal> principal = {};            // from the TLS client certificate, if any
    std::string peer = {};  // the client's IP address, or the /64 network of an IPv6 address
    Admission admission = {};

    /// Returns the value of the first header called `name` (lowercase), or an empty string if there is none.
    std::string_view header(std::string_view name) const {
        for (const auto& [header_name, value] : headers)
            if (header_name == name) return value;
        return {};
    }
};

/// Reports that the headers of a new request have arrived.
struct HttpRequestEvent {
    HttpId id;
    HttpRequest request;
};
/// The next part of a request body, delivered after a call to Http::read_body().
struct HttpBodyChunk {
    HttpId id;
    std::string bytes;
    bool is_last = false;
    HttpParseError parse_error = HttpParseError::none;  // if set, no more chunks follow
};
/// Reports that a streamed response's send buffer has drained, so more data can be written.
struct HttpWritable {
    HttpId id;
};
/// Reports that the connection closed before the response was complete. `id` is no longer valid. Work that
/// the request started is not canceled.
struct HttpClosed {
    HttpId id;
};
/// The server closed a connection without a response. Reported for logs and metrics only.
struct HttpDropped {
    std::string_view reason;  // a string literal, such as "evicted"
    std::string peer;
    std::string detail = {};
};
using HttpEvent = std::variant<HttpRequestEvent, HttpBodyChunk, HttpWritable, HttpClosed, HttpDropped>;

/// A read or write of at most this size is part of a connection's fixed memory cost.
inline constexpr size_t kSmallReadBytes = 8u << 10, kSmallWriteBytes = 16u << 10;

/// The status and headers of a response.
struct HttpResponse {
    int status = 200;
    HttpHeaders headers = {};  // the server adds the framing and Connection headers
};

/// A non-blocking HTTP server. Calls with an ID that is no longer valid are ignored. Not thread-safe.
class Http {
public:
    virtual ~Http() = default;
    /// Moves the next event to `into`. Returns false if there is none.
    virtual bool take_event(HttpEvent& into) = 0;
    /// Requests the next part of the request body. An HttpBodyChunk or HttpClosed event follows. Only one
    /// read per request may be outstanding.
    virtual void read_body(HttpId id) = 0;
    /// Requests a piece of the body that has at most kSmallReadBytes, for use when memory is scarce.
    virtual void read_body_small(HttpId id) { read_body(id); }
    /// Marks the request's connection as authenticated. Unauthenticated connections are evicted first.
    virtual void mark_authenticated(HttpId /*id*/, const std::string& /*caller*/) {}
    /// Returns true if the client has closed or reset the connection, or shut down its sending side, even if no
    /// HttpClosed event has reported that. Costs a system call.
    virtual bool has_peer_closed(HttpId /*id*/) { return false; }
    /// Sends a complete response. From then on, `id` is valid only for queued_bytes() and abort_response(). If the
    /// request body was not fully read, the connection is closed afterwards.
    virtual void respond(HttpId id, const HttpResponse& response, std::string body) = 0;
    /// Starts a streamed response, to be followed by any number of send_body() calls and end_response().
    /// `response` may include a Content-Length header. For a HEAD request, the response ends with its headers
    /// and an HttpClosed event follows.
    virtual void begin_response(HttpId id, const HttpResponse& response) = 0;
    virtual void send_body(HttpId id, std::string_view bytes) = 0;
    virtual void end_response(HttpId id) = 0;
    /// Aborts a response so that the client can tell that it is incomplete.
    virtual void abort_response(HttpId id) = 0;
    /// Returns the number of bytes of a response that have not been written to the socket yet.
    virtual uint64_t queued_bytes(HttpId id) = 0;
};

}  // namespace raftd::io
