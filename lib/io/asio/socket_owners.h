// Asks the kernel which user owns the other end of a TCP connection within this machine (sock_diag(7)). The query needs
// no privileges and does not block. An answer that could describe another socket or another user counts as no answer.
// Not thread-safe.
#pragma once

#include <sys/types.h>

#include <optional>

#include "base/result.h"
#include "io/asio/sockets.h"

namespace raftd::io::asio {

/// A connection to the kernel's socket diagnostics.
class SocketOwners {
public:
    /// Opens the connection. If that fails, no owner is ever found, and check_usable() has the reason.
    SocketOwners();
    ~SocketOwners();
    SocketOwners(const SocketOwners&) = delete;
    SocketOwners& operator=(const SocketOwners&) = delete;

    /// Fails with a message and a hint if queries are impossible or could not recognize this process's own user.
    Result<void> check_usable();
    /// Returns the user who has connected to the accepted `socket` from `remote`. Returns std::nullopt if the caller is
    /// in another network or user namespace or on another machine, or has already closed its socket.
    std::optional<uid_t> find_caller(int socket, const SocketAddress& remote);

private:
    const std::optional<uid_t> unmapped_user_;  // the ID that stands for all users outside of this user namespace
    int netlink_ = -1;
    int open_error_ = 0;  // an errno value if `netlink_` is -1
    uint32_t sequence_ = 0;
};

}  // namespace raftd::io::asio
