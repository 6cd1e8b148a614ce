// A server for plain byte streams, on which the gateway implements the Kafka protocol. It is implemented by
// lib/io/asio/stream_server.h, where streams share TLS and the connection limit with HTTP, and by tests. The
// application polls for events between turns. Data is read only on demand, which applies backpressure to the client.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "base/principal.h"
#include "base/result.h"
#include "io/admission.h"

namespace raftd::io {

/// Identifies a connection. IDs are never reused.
enum class StreamId : uint64_t {};

/// Something that happened on a connection.
struct StreamEvent {
    enum class Kind : uint8_t {
        opened,    // the client has started to send data; a `data` event follows without a call to read()
        data,      // the result of Stream::read()
        writable,  // all queued data has been sent
        closed,    // no more data can be sent or received; not reported after Stream::close()
    };
    Kind kind = Kind::closed;
    StreamId id{};
    std::string bytes = {};                   // for `data`; never empty
    std::string peer = {};                    // for `opened`; see HttpRequest::peer
    std::optional<Principal> principal = {};  // for `opened`; from the TLS client certificate, if any
    uint32_t listener = 0;                    // for `opened`; the index of the address that accepted the connection
    Admission admission = {};                 // for `opened`
};

/// Accepts connections and transfers their data without blocking. Calls with the ID of a closed connection are
/// ignored. Not thread-safe.
class Stream {
public:
    virtual ~Stream() = default;
    /// Starts accepting connections on all of the server's addresses, which refuse them until then. Fails if another
    /// process has taken an address in the meantime.
    virtual Result<void> start_accepting() = 0;
    /// Makes the addresses refuse new connections again. Fails like start_accepting().
    virtual Result<void> stop_accepting() = 0;
    /// Moves the next event to `into`. Returns false if there is none.
    virtual bool take_event(StreamEvent& into) = 0;
    /// Requests up to `bytes_max` bytes, which TLS can exceed by one record. A `data` or `closed` event follows. Only
    /// one read per connection may be outstanding.
    virtual void read(StreamId id, size_t bytes_max) = 0;
    /// Sends `bytes`, and queues what the socket does not accept immediately.
    virtual void write(StreamId id, std::string bytes) = 0;
    /// Returns the number of bytes that have not been written to the socket yet.
    virtual uint64_t queued_bytes(StreamId id) = 0;
    /// Returns true if the client has closed or reset the connection, or shut down its sending side, even if data that
    /// it sent earlier has not been read yet. Also returns true for a closed connection. Costs a system call.
    virtual bool has_peer_closed(StreamId id) = 0;
    /// Marks the connection as authenticated, which protects it from eviction at the connection limit.
    virtual void mark_authenticated(StreamId id, const std::string& caller) = 0;
    /// Closes the connection after a best-effort attempt to send its queued data. More than kSmallWriteBytes
    /// are discarded, because no caller would be charged for them.
    virtual void close(StreamId id) = 0;
};

}  // namespace raftd::io
