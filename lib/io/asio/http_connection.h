// The state of one HttpServer connection.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <map>
#include <memory>
#include <string>

#include "io/asio/http_parser.h"
#include "io/asio/tls.h"
#include "raftd/instant.h"

namespace raftd::io::asio {

/// The number of connections of each authenticated caller (true, name) and of each other client (false,
/// address).
using HttpOwners = std::map<std::pair<bool, std::string>, uint32_t>;

/// A connection's socket, TLS session, current request and queued response. Used only on the loop thread.
struct HttpConnection {
    HttpConnection(boost::asio::io_context& context, int fd, uint32_t header_bytes_max)
        : socket(context, fd), parser(header_bytes_max) {}

    enum class Phase : uint8_t {
        reading_headers,  // waiting for a request
        handling,         // the response is not completely queued yet
        flushing,         // the complete response is being sent
        lingering,        // sending is shut down; waiting for the client to close
        closed,
    };
    boost::asio::posix::stream_descriptor socket;
    std::unique_ptr<TlsSession> tls;  // null without TLS
    HttpParser parser;
    Phase phase = Phase::reading_headers;
    HttpId id{};  // the current request
    std::string output;
    size_t output_offset = 0;                                       // bytes of `output` already sent
    bool is_waiting_readable = false, is_waiting_writable = false;  // a wait is registered with Asio
    bool is_body_requested = false, is_streaming = false, is_chunked = false, is_head_request = false;
    bool keep_alive = true;          // accept another request after this one
    Instant wait_started_at{};       // start of the current phase, body read or request headers
    Duration body_wait{};            // time spent waiting for the current body_step_bytes
    uint64_t body_received = 0;      // bytes received toward body_step_bytes
    Instant last_write_at{};         // when the socket last accepted data
    bool has_request_begun = false;  // part of the headers has arrived
    bool has_content_length = false;
    size_t read_bytes = kSmallReadBytes;  // limit of the next read from the socket
    bool is_deferred = false;             // the server resumes this connection in the next turn
    uint32_t listener = 0;                // see StreamEvent::listener
    bool is_plain_stream = false;         // belongs to io::Stream, and stays in Phase::handling while it is open
    std::string input;                    // of a plain stream: received, but not yet delivered
    bool is_abortive = false;             // closing the socket resets the connection
    std::string peer;                     // see HttpRequest::peer
    HttpOwners::iterator owner;

    bool is_authenticated() const { return owner->first.first; }
    size_t queued_bytes() const { return output.size() - output_offset + (tls ? tls->pending_output().size() : 0); }
    /// Sets whether closing the socket resets the connection. This also applies if the process is killed.
    void set_abortive(bool is_on);
    /// Passes received plaintext to the parser, or to `input` for a plain stream.
    void feed(std::string_view bytes) { is_plain_stream ? void(input += bytes) : parser.feed(bytes); }
    /// Decrypts `ciphertext` and passes the result to feed(). Requires `tls`; check tls->failure()
    /// afterwards.
    void decrypt(std::string_view ciphertext);
    bool is_flushed() const { return output_offset == output.size() && (!tls || tls->pending_output().empty()); }
    /// Sends part of a streamed body. Only the data that the socket does not accept immediately is copied and
    /// queued.
    void write_body(std::string_view chunk);
    /// Returns the next bytes to write to the socket. With TLS, data is encrypted only at this point.
    std::string_view pending_output();
    void consume_output(size_t bytes) { tls ? tls->consume_output(bytes) : void(output_offset += bytes); }
    /// Discards sent data from `output`, which would otherwise grow without bound if a stream never drains.
    void compact_output();
};

}  // namespace raftd::io::asio
