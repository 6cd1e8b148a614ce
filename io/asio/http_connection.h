// What the server (http.cpp) knows of one connection: its socket, TLS if there is any, the request that is
// read and the answer that goes out. Loop thread.
#pragma once

#include <boost/asio/io_context.hpp>
#include <boost/asio/posix/stream_descriptor.hpp>
#include <map>
#include <memory>
#include <string>

#include "base/instant.h"
#include "io/asio/http_text.h"
#include "io/asio/tls.h"

namespace raftd::io::asio {

/// The number of connections of each authenticated caller (true, name) and of each other client (false,
/// address).
using HttpOwners = std::map<std::pair<bool, std::string>, uint32_t>;

struct HttpConnection {
    HttpConnection(boost::asio::io_context& context, int taken, uint32_t head_bytes_max)
        : socket(context, taken), reader(head_bytes_max) {}

    enum class Phase : uint8_t {
        head,       // waits for a request
        asked,      // it has one, whose answer isn't queued whole
        finishing,  // the answer goes out
        lingering,  // all has gone out, and the other end was told so
        ended,
    };
    boost::asio::posix::stream_descriptor socket;
    std::unique_ptr<TlsSession> tls;  // none: in the clear
    HttpReader reader;
    Phase phase = Phase::head;
    HttpId id{};  // of the request
    std::string output;
    size_t sent = 0;                     // of it
    bool reads = false, writes = false;  // waits for the socket
    bool wants_piece = false, streams = false, chunks = false, head_only = false;
    bool keeps = true;   // takes another request after this one
    Instant since{};     // when the phase began, or a piece was asked for, or a head's first byte came
    Duration waited{};   // for body_step_bytes of the body
    uint64_t came = 0;   // of those
    Instant wrote{};     // when the other end last took something
    bool began = false;  // some of a head is there
    bool sized = false;  // the request says how long its body is
    size_t read_bytes = kSmallReadBytes;  // limit of the next read from the socket
    bool is_deferred = false;             // the server resumes this connection in the next turn
    bool is_abortive = false;             // closing the socket resets the connection
    std::string peer;                     // see HttpRequest::peer
    HttpOwners::iterator owner;

    bool is_authenticated() const { return owner->first.first; }
    size_t queued_bytes() const { return output.size() - sent + (tls ? tls->to_send().size() : 0); }
    /// Sets whether closing the socket resets the connection. This also applies if the process is killed.
    void set_abortive(bool is_on);
    /// What has come goes to the reader in the clear. Requires: `tls`, whose fault() says how it went.
    void unseal(std::string_view sealed);
    bool all_sent() const { return sent == output.size() && (!tls || tls->to_send().empty()); }
    /// A piece of a stream. What the socket takes at once isn't copied; the rest is queued.
    void put(std::string_view piece);
    /// What the socket is to take next. With TLS it is sealed no sooner than that.
    std::string_view to_send();
    void took(size_t bytes) { tls ? tls->sent(bytes) : void(sent += bytes); }
    /// A stream may never be sent to its end, while more is added: what has gone must not stay.
    void drop_sent();
};

}  // namespace raftd::io::asio
