// Socket helpers. Addresses have the form `HOST:PORT`, `[V6]:PORT` or `unix:PATH`, and errors are errno
// values. Only listen_on() and bind_to() may block, to resolve a host name at startup.
#pragma once

#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/un.h>

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "io/network.h"
#include "raftd/instant.h"

namespace raftd::io::asio {

/// A parsed but unresolved address.
struct Address {
    bool is_unix = false;
    std::string host, service;  // for a Unix socket, `host` is the path
};
/// Parses `HOST:PORT`, `[V6]:PORT` or `unix:PATH` into `address`. Returns false if `text` is invalid.
bool parse_address(std::string_view text, Address& address);

/// A resolved address: a sockaddr of any family with its length.
struct SocketAddress {
    sockaddr_storage storage{};
    socklen_t bytes = 0;
    const sockaddr* get() const { return reinterpret_cast<const sockaddr*>(&storage); }
};
/// Returns the socket address of a numeric host, or an empty list if the host is a name (see resolver.h).
std::vector<SocketAddress> numeric_addresses(const Address& address);
/// Sets the port of an IPv4 or IPv6 address.
void set_port(SocketAddress& address, uint16_t port);
/// Returns true for 127.0.0.0/8 and ::1.
bool is_loopback(const SocketAddress& address);
/// Returns true if `resolved` is a loopback address although the host of `address` is a name other than
/// `localhost`. Debian, for example, maps a machine's own name to 127.0.1.1.
bool is_loopback_alias(const Address& address, const SocketAddress& resolved);
/// Returns false if a socket cannot be bound to `address` because no interface currently has that address.
bool is_own_address(SocketAddress address);
/// Formats an IP address without its port.
std::string host_of(const SocketAddress& address);
/// Formats an IPv4 address, or the /64 network of an IPv6 address, because one host can use that whole network.
std::string peer_name(const SocketAddress& address);
/// Formats an address. An IPv4-mapped address is formatted as IPv4.
std::string text_of(const SocketAddress& address);

/// Returns a listening socket, or -1 with `error` set. A Unix socket gets mode 0600 and replaces a stale
/// socket file.
int listen_on(const Address& address, int& error);
/// Returns the address that bind_socket() uses for `address`. On a machine without IPv6, :: becomes 0.0.0.0.
SocketAddress address_to_bind(const SocketAddress& address);
/// Returns a TCP socket that is bound to `address` and refuses connections, or -1 with `error` set. 0.0.0.0 stands for
/// all IPv4 addresses, and :: for all addresses of both families.
int bind_socket(const SocketAddress& address, int& error);
/// Returns bind_socket() for the first usable address of the host.
int bind_to(const Address& address, int& error);
/// If the host of `address` also has an address of the other family than the bound `socket`, returns bind_socket() for
/// the first usable one, with the same port. Otherwise returns -1. A firewall may let only one family through.
int bind_other_family(const Address& address, int socket);
/// Makes a socket from bind_to() accept connections. Returns 0 or an errno value.
int start_listening(int socket);
/// Starts a non-blocking connect. Returns the socket, or -1 with `error` set.
int begin_connect(const SocketAddress& address, int& error);
int begin_connect_unix(const std::string& path, int& error);
/// Returns 0 if a non-blocking connect succeeded, and otherwise an errno value. Call once `socket` is
/// writable.
int connect_result(int socket);
SocketAddress local_address(int socket);
SocketAddress remote_address(int socket);

/// Disables Nagle's algorithm, enables dead peer detection and limits the kernel's unsent data, so that a
/// backlog shows up in the application's send queue.
void set_socket_options(int socket, ConnClass kind, Duration peer_user_timeout);

/// Replaces the congestion control BBR on a socket that is overrunning a slow link. Returns false if the socket does
/// not use BBR afterward, so that further calls are pointless.
bool replace_bbr_if_overrunning(int socket);
/// Returns the kernel's estimate of the round trip of `socket`, which is 0 for a Unix socket, or std::nullopt while the
/// socket is connecting.
std::optional<Duration> socket_round_trip(int socket);
/// Returns one of the kernel's SK_MEMINFO_* counters for `socket`, or 0 on an error.
uint32_t socket_memory_bytes(int socket, size_t counter);

}  // namespace raftd::io::asio
