// HTTP as the program sees it that answers: whole heads, bodies piece by piece, and no sockets.
// lib/io/asio/http_server.h is the real one; a test plays another. Nothing calls back: events are taken
// between turns. A piece of a body comes only when it is asked for, and what an answer has queued can be
// seen: both ends push back.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

#include "base/principal.h"

namespace raftd::io {

/// One request and its answer; never used again.
enum class HttpId : uint64_t {};

/// What is wrong with how a request arrives. Once it is answered, its connection ends.
enum class HttpParseError : uint8_t {
    none,
    headers_too_large,
    timed_out,
    malformed,  // what comes next on the connection can't be known
};

using HttpHeaders = std::vector<std::pair<std::string, std::string>>;

struct HttpRequest {
    std::string method;                  // GET for HEAD, too: the world leaves out the body of its answer
    std::string target;                  // path and query as they came, still encoded
    HttpHeaders headers;                 // names in lower case
    std::optional<uint64_t> body_bytes;  // nothing: chunked, the length shows at the end
    HttpParseError parse_error = HttpParseError::none;  // not none: the rest may be missing
    std::optional<Principal> principal = {};            // whose certificate was shown, with TLS
    std::string peer = {};  // the client's IP address, or the /64 network of an IPv6 address

    /// Empty: there is none. The first one, if there are several.
    std::string_view header(std::string_view name) const {
        for (const auto& [header_name, value] : headers)
            if (header_name == name) return value;
        return {};
    }
};

struct HttpRequestEvent {
    HttpId id;
    HttpRequest request;
};
/// The piece of a body that was asked for.
struct HttpBodyChunk {
    HttpId id;
    std::string bytes;
    bool is_last = false;
    HttpParseError parse_error = HttpParseError::none;  // no more will come
};
/// What a stream had to queue has left.
struct HttpWritable {
    HttpId id;
};
/// The connection ended before the answer did: the id is void. What the request began goes on.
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

struct HttpResponse {
    int status = 200;
    HttpHeaders headers = {};  // lengths and connections are the world's
};

class Http {
public:
    virtual ~Http() = default;
    /// The next event; false: there is none. Calls below with an id that is void do nothing.
    virtual bool take_event(HttpEvent& into) = 0;
    /// Asks for the next piece of the body; HttpBodyChunk or HttpClosed follows. One at a time.
    virtual void read_body(HttpId id) = 0;
    /// Requests a piece of the body that has at most kSmallReadBytes, for use when memory is scarce.
    virtual void read_body_small(HttpId id) { read_body(id); }
    /// Marks the request's connection as authenticated. Unauthenticated connections are evicted first.
    virtual void mark_authenticated(HttpId /*id*/, const std::string& /*caller*/) {}
    /// The whole answer; the id is void then. If the body wasn't read to its end, the connection ends.
    virtual void respond(HttpId id, const HttpResponse& response, std::string body) = 0;
    /// An answer in pieces: begin, any number of send, end. `head` may have a Content-Length.
    virtual void begin_response(HttpId id, const HttpResponse& response) = 0;
    virtual void send_body(HttpId id, std::string_view bytes) = 0;
    virtual void end_response(HttpId id) = 0;
    /// Breaks an answer off, so that the other end sees that it isn't whole.
    virtual void abort_response(HttpId id) = 0;
    /// Of a stream: bytes that the kernel hasn't taken yet.
    virtual uint64_t queued_bytes(HttpId id) = 0;
};

}  // namespace raftd::io
