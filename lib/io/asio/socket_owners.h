// Asks the kernel which user owns the other end of a TCP connection within this machine. It uses sock_diag(7), which
// takes microseconds, or else the list of all sockets (socket_table.h). Neither needs privileges. An answer that could
// describe another socket or another user counts as no answer. Not thread-safe.
#pragma once

#include <sys/types.h>

#include <optional>
#include <vector>

#include "base/result.h"
#include "io/asio/socket_table.h"
#include "io/asio/sockets.h"

namespace raftd::io::asio {

/// What is known about the connections that wait at one listener.
struct AcceptQueue {
    int listener = -1;
    /// How many of the next accepted connections were already waiting before the list of sockets was last read. For a
    /// later connection, that list could describe an earlier user of the caller's port.
    uint32_t listed = 0;
};

/// A connection to the kernel's socket diagnostics.
class SocketOwners {
public:
    /// The other end of a connection that this process has dialed.
    struct Callee {
        std::optional<uid_t> user{};  // who has accepted the connection, or else who listens at its address
        bool is_closed = false;       // another user may have accepted and closed it, so its input proves nothing
    };

    /// Opens the connection. If that fails, the list of sockets is used instead.
    SocketOwners();
    ~SocketOwners();
    SocketOwners(const SocketOwners&) = delete;
    SocketOwners& operator=(const SocketOwners&) = delete;

    /// Fails with a message and a hint if queries are impossible or could not recognize this process's own user.
    Result<void> check_usable();
    /// Returns the user who has connected to `socket` from `remote`. Returns std::nullopt if the caller is in another
    /// network or user namespace or on another machine, or has already closed its socket. Must be called for all or
    /// none of the connections that are accepted from `queue`.
    std::optional<uid_t> find_caller(AcceptQueue& queue, int socket, const SocketAddress& remote);
    /// Returns who receives the data of `socket`, which has just connected to the loopback address `remote`.
    Callee find_callee(int socket, const SocketAddress& remote);
    /// Returns how often the list of all sockets was read.
    uint64_t table_reads() const { return table_reads_; }

private:
    /// The addresses of a socket, as that socket sees them. A remote port of 0 selects a listener.
    struct Wanted {
        SocketAddress local, remote;
    };

    std::optional<TcpSocket> find(const Wanted& wanted);
    std::optional<TcpSocket> find_listed_caller(AcceptQueue& queue, int socket, const Wanted& wanted);
    void read_table();
    bool is_own_listener_listed();
    std::optional<uid_t> owner_of(const std::optional<TcpSocket>& socket) const;

    const std::optional<uid_t> unmapped_user_;  // the ID that stands for all users outside of this user namespace
    int netlink_ = -1;
    int netlink_error_ = 0;  // an errno value if sock_diag is unavailable
    uint32_t sequence_ = 0;
    std::optional<SocketTable> table_;  // Invariant: exists if and only if `netlink_error_` is set
    std::vector<TcpSocket> listed_;     // as last read from `table_`
    uint64_t table_reads_ = 0;
};

}  // namespace raftd::io::asio
