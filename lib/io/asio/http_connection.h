// What the server (http_server.cpp) knows of one connection: its socket, TLS if there is any, the request
// that is read and the answer that goes out. Loop thread.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <map>
#include <memory>
#include <string>

#include "base/instant.h"
#include "io/asio/http_parser.h"
#include "io/asio/tls.h"

namespace raftd::io::asio {

/// The number of connections of each authenticated caller (true, name) and of each other client (false,
/// address).
using HttpOwners = std::map<std::pair<bool, std::string>, uint32_t>;

struct HttpConnection {
    HttpConnection(boost::asio::io_context& context, int fd, uint32_t header_bytes_max)
        : socket(context, fd), parser(header_bytes_max) {}

    enum class Phase : uint8_t {
        reading_headers,  // waits for a request
        handling,         // it has one, whose answer isn't queued whole
        flushing,         // the answer goes out
        lingering,        // all has gone out, and the other end was told so
        closed,
    };
    boost::asio::posix::stream_descriptor socket;
    std::unique_ptr<TlsSession> tls;  // none: in the clear
    HttpParser parser;
    Phase phase = Phase::reading_headers;
    HttpId id{};  // of the request
    std::string output;
    size_t output_offset = 0;                                       // of it
    bool is_waiting_readable = false, is_waiting_writable = false;  // waits for the socket
    bool is_body_requested = false, is_streaming = false, is_chunked = false, is_head_request = false;
    bool keep_alive = true;     // takes another request after this one
    Instant wait_started_at{};  // when the phase began, or a piece was asked for, or a head's first byte came
    Duration body_wait{};       // for body_step_bytes of the body
    uint64_t body_received = 0;           // of those
    Instant last_write_at{};              // when the other end last took something
    bool has_request_begun = false;       // some of a head is there
    bool has_content_length = false;      // the request says how long its body is
    size_t read_bytes = kSmallReadBytes;  // limit of the next read from the socket
    bool is_deferred = false;             // the server resumes this connection in the next turn
    bool is_abortive = false;             // closing the socket resets the connection
    std::string peer;                     // see HttpRequest::peer
    HttpOwners::iterator owner;

    bool is_authenticated() const { return owner->first.first; }
    size_t queued_bytes() const {
        return output.size() - output_offset + (tls ? tls->pending_output().size() : 0);
    }
    /// Sets whether closing the socket resets the connection. This also applies if the process is killed.
    void set_abortive(bool is_on);
    /// What has come goes to the reader in the clear. Requires: `tls`, whose fault() says how it went.
    void decrypt(std::string_view ciphertext);
    bool is_flushed() const {
        return output_offset == output.size() && (!tls || tls->pending_output().empty());
    }
    /// A piece of a stream. What the socket takes at once isn't copied; the rest is queued.
    void write_body(std::string_view chunk);
    /// What the socket is to take next. With TLS it is sealed no sooner than that.
    std::string_view pending_output();
    void consume_output(size_t bytes) { tls ? tls->consume_output(bytes) : void(output_offset += bytes); }
    /// A stream may never be sent to its end, while more is added: what has gone must not stay.
    void compact_output();
};

}  // namespace raftd::io::asio
