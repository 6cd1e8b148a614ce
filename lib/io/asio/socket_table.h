// The kernel's list of all TCP sockets in this network namespace, from /proc/self/net/tcp and tcp6. It replaces
// sock_diag(7) where a sandbox or an emulator lacks that. A read takes milliseconds and is not atomic, so it can miss a
// socket while others open or close. Not thread-safe.
//
// Read next: socket_owners.h, which decides what an entry proves.
#pragma once

#include <sys/types.h>

#include <array>
#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

#include "io/asio/sockets.h"

namespace raftd::io::asio {

/// One end of a TCP connection. An IPv4 address is stored as an IPv4-mapped IPv6 address.
struct TcpEnd {
    std::array<uint32_t, 4> host{};  // in network byte order
    uint16_t port = 0;
    bool operator==(const TcpEnd&) const = default;
};

/// Converts an IPv4 or IPv6 address.
TcpEnd tcp_end_of(const SocketAddress& address);

/// The two ends of a socket, as that socket sees them.
struct TcpEnds {
    TcpEnd local, remote;
    bool operator==(const TcpEnds&) const = default;
};

/// What the kernel reports about a TCP socket.
struct TcpSocket {
    TcpEnds ends;
    uint8_t state = 0;  // such as TCP_LISTEN
    /// False before the socket is accepted and after it is closed. `user` then means nothing, and is often root.
    bool has_process = false;
    uid_t user = 0;
};

/// Returns the sockets in `text`, which is the content of either file or both. Skips every line that is not an entry.
std::vector<TcpSocket> parse_socket_table(std::string_view text);

/// Returns the connected socket that has `ends`. Prefers one that has a process to the remains of an earlier one.
std::optional<TcpSocket> find_connected(const std::vector<TcpSocket>& sockets, const TcpEnds& ends);

/// Returns a listener to which the kernel passes connections for `address`. Several can share an address with
/// SO_REUSEPORT, but only if they belong to the same user.
std::optional<TcpSocket> find_listening(const std::vector<TcpSocket>& sockets, const TcpEnd& address);

/// Keeps the two files open, so that a process that has no free descriptors can still read them.
class SocketTable {
public:
    SocketTable();
    ~SocketTable();
    SocketTable(const SocketTable&) = delete;
    SocketTable& operator=(const SocketTable&) = delete;

    /// Returns the current sockets. Omits those of a file that cannot be read.
    std::vector<TcpSocket> read() const;

private:
    std::array<int, 2> files_;  // -1 for a missing file, such as tcp6 without IPv6
};

}  // namespace raftd::io::asio
