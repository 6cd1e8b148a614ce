// One connection of a StreamServer: its socket, TLS session and queued output. A protocol derives from
// ServerConnection, and the server calls the virtual functions as data arrives and leaves. Used only on the loop
// thread.
#pragma once

#include <boost/asio/io_context.hpp>
#include <initializer_list>

#include "io/asio/stream_server.h"
#include "io/asio/stream_socket.h"
#include "io/asio/tls.h"

namespace raftd::io::asio {

/// The state that StreamServer keeps for a connection of any protocol.
struct ServerConnection : std::enable_shared_from_this<ServerConnection> {
    ServerConnection(boost::asio::io_context& context, int fd) : socket(context, fd) {}
    virtual ~ServerConnection() = default;

    /// Buffers received plaintext.
    virtual void feed(std::string_view bytes) = 0;
    /// Returns the memory that the buffered plaintext uses.
    virtual size_t input_bytes() const = 0;
    /// Processes the buffered input, and calls StreamServer::wait_to_read() if more is needed.
    virtual void on_input() = 0;
    /// Reports that all output has been sent, either in Phase::active or on the return to Phase::idle.
    virtual void on_drained() = 0;
    /// Reports that the connection has closed in Phase::active.
    virtual void on_aborted() = 0;
    /// Applies the protocol's timeouts. Called several times per second in Phase::idle and Phase::active.
    virtual void check_timeouts(Instant /*now*/) {}
    /// Returns the unencrypted message for a client that does not use TLS although it must. May be empty.
    virtual std::string tls_required_message() const { return {}; }
    /// Returns how long the request in progress has waited for its client. A stalled request may be evicted.
    virtual Duration stall_time(Instant /*now*/) const { return {}; }

    enum class Phase : uint8_t {
        idle,       // waiting for a request, or for the first bytes of a stream
        active,     // the application knows the connection by `id`
        flushing,   // the application has finished, and its output is being sent
        lingering,  // sending is shut down; waiting for the client to read and to close
        closed,
    };
    StreamSocket socket;
    std::unique_ptr<TlsSession> tls;  // null without TLS
    uint64_t tls_bytes = 0;           // what counts toward the server's limit for TLS state
    Phase phase = Phase::idle;
    uint64_t id = 0;  // the HttpId of the latest request, or the StreamId; 0 until the first Phase::active
    std::string output;
    size_t output_offset = 0;                                       // bytes of `output` already sent
    bool is_waiting_readable = false, is_waiting_writable = false;  // a wait is registered with Asio
    bool is_input_requested = false;                                // in Phase::active
    bool has_request_begun = false;                                 // in Phase::idle: part of a request has arrived
    bool keep_alive = true;                                         // return to Phase::idle after Phase::flushing
    Instant wait_started_at{};                                      // start of the current phase or read
    Instant last_write_at{};                                        // when the socket last accepted data
    size_t read_bytes = kSmallReadBytes;                            // limit of the next read from the socket
    Instant deferred_at{};     // if `is_deferred`; the timeouts of Phase::idle are paused from then on
    bool is_deferred = false;  // the server resumes this connection in the next turn
    bool is_read_due = false;  // the socket was readable when the connection was deferred
    std::string peer;          // see HttpRequest::peer
    Admission admission;
    StreamServer::Owners::iterator owner;

    bool is_authenticated() const { return owner->first.first; }
    /// Returns the identity in the client's certificate, if there is one.
    std::optional<Principal> principal() const {
        return tls && !tls->peer().name.empty() ? std::optional(tls->peer()) : std::nullopt;
    }
    /// Like StreamSocket::has_peer_closed(). The end of a TLS session counts as a half-close.
    bool has_peer_closed(bool includes_half_close);
    size_t queued_bytes() const { return output.size() - output_offset + (tls ? tls->pending_output().size() : 0); }
    /// Decrypts `ciphertext` and passes the result to feed(). Requires `tls`; check tls->failure()
    /// afterwards.
    void decrypt(std::string_view ciphertext);
    bool is_flushed() const { return output_offset == output.size() && (!tls || tls->pending_output().empty()); }
    /// Sends up to three `parts`. Only the data that the socket does not accept immediately is copied and queued.
    void write_parts(std::initializer_list<std::string_view> parts);
    /// Returns the next bytes to write to the socket. With TLS, data is encrypted only at this point.
    std::string_view pending_output();
    void consume_output(size_t bytes) {
        if (tls)
            tls->consume_output(bytes);
        else
            output_offset += bytes;
    }
    /// Discards sent data from `output`, which would otherwise grow without bound if a stream never drains.
    void compact_output();
};

}  // namespace raftd::io::asio
