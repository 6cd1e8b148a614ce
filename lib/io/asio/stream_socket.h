// The socket of a connection or a listener, for members, gateways and clients. All their receives, sends and accepts go
// through this class (lint rule `sockets`), so that no result of a system call can make the loop spin. Under memory
// pressure, for example, Linux reports a socket as writable although every send fails. Loop thread only.
#pragma once

#include <sys/uio.h>

#include <boost/asio/posix/stream_descriptor.hpp>
#include <boost/asio/steady_timer.hpp>
#include <memory>
#include <optional>
#include <span>
#include <utility>

#include "base/bytes.h"
#include "io/asio/access_check.h"
#include "io/asio/server_limits.h"
#include "io/asio/sockets.h"

namespace raftd::io::asio {

/// An accepted connection, and whether it is served without a credential.
struct Caller {
    int socket = -1;  // non-blocking; the receiver must close it
    SocketAddress address;
    Admission admission;
    uint32_t cost = 1;  // how many ordinary accepts this one counts as, in a limit for one turn
};

/// A non-blocking socket. A call that may succeed later fails with EAGAIN, and must be repeated only after wait().
class StreamSocket : public boost::asio::posix::stream_descriptor {
public:
    using boost::asio::posix::stream_descriptor::stream_descriptor;

    /// Like recv(2).
    ssize_t receive(MutableBytes into, int flags = 0);
    /// Like sendmsg(2). Never raises SIGPIPE.
    ssize_t send(std::span<iovec> parts);
    /// Accepts a connection and submits it to `access`. Returns std::nullopt and sets errno on failure. A lack of
    /// memory or descriptors keeps its errno value.
    std::optional<Caller> accept(AccessCheck& access, bool uses_tls);

    /// Calls `handler` with an error code once the socket is ready for `type`. If the last few calls have failed
    /// although it was ready, waits for kPause in addition. The socket may have been closed when `handler` runs.
    template <class Handler>
    void wait(wait_type type, Handler handler) {
        const uint32_t failures = type == wait_write ? failed_writes_ : failed_reads_;
        if (failures < kFailuresMax) return async_wait(type, std::move(handler));

        async_wait(type, [executor = get_executor(), handler](boost::system::error_code error) {
            if (error) return handler(error);
            const auto timer = std::make_shared<boost::asio::steady_timer>(executor, kPause);
            timer->async_wait([timer, handler](boost::system::error_code cancelled) { handler(cancelled); });
        });
    }

    /// Returns true if the peer has disconnected, even if unread input remains. `includes_half_close` also counts
    /// a FIN, which is the only sign of a normal close but may come from a client that still awaits its response.
    bool has_peer_closed(bool includes_half_close);
    /// Sets whether closing the socket resets the connection. This also applies if the process is killed.
    void set_abortive(bool is_on);

    /// Reports all further sends to `limit`, which must exist for as long as the socket is open.
    void charge_to(SendBufferLimit& limit) { limit_ = &limit; }
    /// Returns the memory that the kernel holds for sent data that the peer has not acknowledged.
    uint64_t send_buffer_bytes();
    /// Returns true if the kernel holds data that it could not send yet, or more than a few small responses. A normal
    /// close leaves that data in the kernel for minutes, where no limit can count it.
    bool has_backlog();

private:
    static constexpr uint32_t kFailuresMax = 4;  // a healthy socket fails once or twice before it is waited for
    static constexpr std::chrono::milliseconds kPause{10};
    static constexpr uint64_t kBacklogBytesMin = 16u << 10;
    static constexpr uint32_t kSlowLookupCost = 32;  // allows one or two such lookups in a turn

    uint32_t failed_reads_ = 0, failed_writes_ = 0;  // in a row; accepts count as reads
    AcceptQueue queue_;                              // of a listener
    SendBufferLimit* limit_ = nullptr;
    bool is_send_buffer_empty_ = true;  // as last measured, and nothing was sent since
    bool is_abortive_ = false;
};

}  // namespace raftd::io::asio
