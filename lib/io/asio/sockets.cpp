#include "io/asio/sockets.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <linux/sock_diag.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstring>

#include "base/host_name.h"
#include "io/asio/resolver.h"

namespace raftd::io::asio {
namespace {

constexpr int kUnsentBytesMax = 64 << 10;
constexpr uint64_t kSlowBytesPerMicrosecond = 3;  // 24 Mbit/s
constexpr int kBacklog = 1024;

void set_option(int socket, int level, int name, int value) {
    ::setsockopt(socket, level, name, &value, sizeof value);  // unsupported options are ignored
}

/// Reaches a path that is too long for sockaddr_un through a descriptor of its directory.
class SocketPath {
public:
    explicit SocketPath(const std::string& path) : path_(path) {
        if (path.size() < sizeof(sockaddr_un::sun_path)) return;
        size_t slash = path.rfind('/');
        if (slash == std::string::npos) return;
        dir_fd_ = ::open(path.substr(0, slash).c_str(), O_PATH | O_DIRECTORY | O_CLOEXEC);
        if (dir_fd_ >= 0) path_ = "/proc/self/fd/" + std::to_string(dir_fd_) + path.substr(slash);
    }
    ~SocketPath() {
        if (dir_fd_ >= 0) ::close(dir_fd_);
    }
    SocketPath(const SocketPath&) = delete;
    SocketPath& operator=(const SocketPath&) = delete;

    bool fill(SocketAddress& address) const {
        auto* local = reinterpret_cast<sockaddr_un*>(&address.storage);
        if (path_.size() >= sizeof local->sun_path) return false;
        local->sun_family = AF_UNIX;
        std::memcpy(local->sun_path, path_.c_str(), path_.size() + 1);
        address.bytes = static_cast<socklen_t>(sizeof(sockaddr_un));
        return true;
    }

private:
    std::string path_;
    int dir_fd_ = -1;
};

int new_socket(int family, int& error) {
    int socket = ::socket(family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    error = socket < 0 ? errno : 0;
    return socket;
}

int close_with_error(int socket, int error_number, int& error) {
    ::close(socket);
    error = error_number;
    return -1;
}

/// Returns true if the socket file has no listener, for example because its process was killed.
bool is_stale_socket(const SocketAddress& address) {
    int error = 0;
    int socket = new_socket(AF_UNIX, error);
    if (socket < 0) return false;
    bool refused = ::connect(socket, address.get(), address.bytes) != 0 && errno == ECONNREFUSED;
    ::close(socket);
    return refused;
}

int listen_unix(const std::string& path, int& error) {
    SocketPath socket_path(path);
    SocketAddress address;
    if (!socket_path.fill(address)) {
        error = ENAMETOOLONG;
        return -1;
    }
    int socket = new_socket(AF_UNIX, error);
    if (socket < 0) return -1;

    // The umask gives the socket file the mode 0600 from the start.
    mode_t old_umask = ::umask(0177);
    int bound = ::bind(socket, address.get(), address.bytes);
    if (bound != 0 && errno == EADDRINUSE) {
        if (is_stale_socket(address)) ::unlink(path.c_str());
        bound = ::bind(socket, address.get(), address.bytes);
    }
    int error_number = errno;
    ::umask(old_umask);

    if (bound != 0) return close_with_error(socket, error_number, error);
    if (::listen(socket, kBacklog) != 0) return close_with_error(socket, errno, error);
    return socket;
}

const in6_addr& ipv6_host(const SocketAddress& address) {
    return reinterpret_cast<const sockaddr_in6*>(address.get())->sin6_addr;
}

/// Returns the IPv4 address in the last four bytes of an IPv6 address, with the same port.
SocketAddress embedded_ipv4(const SocketAddress& address) {
    const in6_addr& host = ipv6_host(address);
    SocketAddress result{.bytes = sizeof(sockaddr_in)};
    auto* ipv4 = reinterpret_cast<sockaddr_in*>(&result.storage);
    ipv4->sin_family = AF_INET;
    ipv4->sin_port = reinterpret_cast<const sockaddr_in6*>(address.get())->sin6_port;
    std::memcpy(&ipv4->sin_addr, host.s6_addr + 12, sizeof ipv4->sin_addr);
    return result;
}

/// Converts an IPv4-mapped address to IPv4, so that a caller or a listener has one form on any kind of socket.
SocketAddress unmap(const SocketAddress& address) {
    const bool is_mapped = address.storage.ss_family == AF_INET6 && IN6_IS_ADDR_V4MAPPED(&ipv6_host(address));
    return is_mapped ? embedded_ipv4(address) : address;
}

int bind_exactly(const SocketAddress& address, int& error) {
    const int socket = new_socket(address.storage.ss_family, error);
    if (socket < 0) return -1;
    set_option(socket, SOL_SOCKET, SO_REUSEADDR, 1);
    if (address.storage.ss_family == AF_INET6)
        set_option(socket, IPPROTO_IPV6, IPV6_V6ONLY, 0);  // overrides net.ipv6.bindv6only
    return ::bind(socket, address.get(), address.bytes) == 0 ? socket : close_with_error(socket, errno, error);
}

SocketAddress query_address(int socket, int (*query)(int, sockaddr*, socklen_t*)) {
    SocketAddress address;
    address.bytes = sizeof address.storage;
    if (query(socket, reinterpret_cast<sockaddr*>(&address.storage), &address.bytes) != 0) address.bytes = 0;
    return address;
}

}  // namespace

bool parse_address(std::string_view text, Address& address) {
    constexpr std::string_view kUnix = "unix:";
    if (text.starts_with(kUnix)) {
        address = {true, std::string(text.substr(kUnix.size())), {}};
        return !address.host.empty();
    }

    size_t colon = text.rfind(':');
    if (colon == std::string_view::npos || colon == 0 || colon + 1 == text.size()) return false;
    std::string_view host = text.substr(0, colon), service = text.substr(colon + 1);
    if (host.front() == '[' && host.back() == ']')
        host = host.substr(1, host.size() - 2);
    else if (host.find(':') != std::string_view::npos)
        return false;  // without brackets, the port of an IPv6 address is ambiguous

    unsigned port = 0;
    for (char c : service) {
        if (c < '0' || c > '9') return false;
        port = port * 10 + static_cast<unsigned>(c - '0');
        if (port > 65535) return false;
    }

    address = {false, std::string(host), std::string(service)};
    return !host.empty();
}

std::vector<SocketAddress> numeric_addresses(const Address& address) {
    std::vector<SocketAddress> addresses;
    addrinfo hints{};
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_flags = AI_NUMERICSERV | AI_NUMERICHOST;
    addrinfo* list = nullptr;

    if (::getaddrinfo(address.host.c_str(), address.service.c_str(), &hints, &list) != 0) return addresses;

    for (const addrinfo* each = list; each != nullptr; each = each->ai_next) {
        SocketAddress resolved;
        std::memcpy(&resolved.storage, each->ai_addr, each->ai_addrlen);
        resolved.bytes = each->ai_addrlen;
        addresses.push_back(resolved);
    }
    ::freeaddrinfo(list);
    return addresses;
}

void set_port(SocketAddress& address, uint16_t port) {
    if (address.storage.ss_family == AF_INET6)
        reinterpret_cast<sockaddr_in6*>(&address.storage)->sin6_port = htons(port);
    else
        reinterpret_cast<sockaddr_in*>(&address.storage)->sin_port = htons(port);
}

bool is_loopback(const SocketAddress& address) {
    const std::string host = host_of(address);
    return host.starts_with("127.") || host == "[::1]";
}

bool is_loopback_alias(const Address& address, const SocketAddress& resolved) {
    return is_loopback(resolved) && canonical_host(address.host) != "localhost" && numeric_addresses(address).empty();
}

bool is_own_address(SocketAddress address) {
    int error = 0;
    set_port(address, 0);
    const int socket = bind_socket(address, error);
    if (socket >= 0) ::close(socket);
    return error != EAFNOSUPPORT && error != EADDRNOTAVAIL;
}

std::string host_of(const SocketAddress& address) {
    const std::string text = text_of(address);
    return text.substr(0, text.rfind(':'));
}

std::string peer_name(const SocketAddress& address) {
    char text[INET6_ADDRSTRLEN];
    if (address.storage.ss_family == AF_INET)
        return ::inet_ntop(AF_INET, &reinterpret_cast<const sockaddr_in*>(address.get())->sin_addr, text, sizeof text);

    in6_addr host = reinterpret_cast<const sockaddr_in6*>(address.get())->sin6_addr;
    if (IN6_IS_ADDR_V4MAPPED(&host)) return ::inet_ntop(AF_INET, host.s6_addr + 12, text, sizeof text);
    if (IN6_IS_ADDR_LOOPBACK(&host)) return "::1";
    std::fill_n(host.s6_addr + 8, 8, uint8_t{0});
    return std::string(::inet_ntop(AF_INET6, &host, text, sizeof text)) + "/64";
}

std::string text_of(const SocketAddress& original) {
    const SocketAddress address = unmap(original);
    if (address.bytes == 0) return "?";
    if (address.storage.ss_family == AF_UNIX) {
        const auto* local = reinterpret_cast<const sockaddr_un*>(&address.storage);
        return address.bytes <= sizeof(sa_family_t) ? "unix:" : std::string("unix:") + local->sun_path;
    }

    char host[NI_MAXHOST], service[NI_MAXSERV];
    if (::getnameinfo(address.get(), address.bytes, host, sizeof host, service, sizeof service,
                      NI_NUMERICHOST | NI_NUMERICSERV) != 0)
        return "?";
    bool v6 = address.storage.ss_family == AF_INET6;
    return (v6 ? "[" : "") + std::string(host) + (v6 ? "]:" : ":") + service;
}

int listen_on(const Address& address, int& error) {
    if (address.is_unix) return listen_unix(address.host, error);
    const int socket = bind_to(address, error);
    const int failure = socket < 0 ? 0 : start_listening(socket);
    return failure == 0 ? socket : close_with_error(socket, failure, error);
}

int start_listening(int socket) { return ::listen(socket, kBacklog) == 0 ? 0 : errno; }

SocketAddress address_to_bind(const SocketAddress& address) {
    if (address.storage.ss_family != AF_INET6 || !IN6_IS_ADDR_UNSPECIFIED(&ipv6_host(address))) return unmap(address);

    // The address is ::, which needs IPv6. Binding to any port shows whether the machine has it.
    SocketAddress any_port = address;
    set_port(any_port, 0);
    int error = 0;
    const int probe = bind_exactly(any_port, error);
    if (probe >= 0) ::close(probe);
    const bool lacks_ipv6 = error == EAFNOSUPPORT || error == EADDRNOTAVAIL;
    return lacks_ipv6 ? embedded_ipv4(address) : address;
}

int bind_socket(const SocketAddress& address, int& error) { return bind_exactly(address_to_bind(address), error); }

int bind_to(const Address& address, int& error) {
    error = EADDRNOTAVAIL;
    Resolution resolution = last_resolution(address);
    if (resolution.addresses.empty()) resolution = resolve_blocking(address, kBlockingLookupWait);

    for (const SocketAddress& candidate : resolution.addresses) {
        const int socket = bind_socket(candidate, error);
        if (socket >= 0) return socket;
    }
    return -1;
}

int bind_other_family(const Address& address, int socket) {
    if (address.is_unix) return -1;
    const SocketAddress bound = local_address(socket);
    for (SocketAddress candidate : last_resolution(address).addresses) {
        if (candidate.storage.ss_family == bound.storage.ss_family) continue;
        // The port has the same offset in both families.
        set_port(candidate, ntohs(reinterpret_cast<const sockaddr_in*>(&bound.storage)->sin_port));
        int error = 0;
        if (const int other = bind_socket(candidate, error); other >= 0) return other;
    }
    return -1;
}

int begin_connect(const SocketAddress& address, int& error) {
    int socket = new_socket(address.storage.ss_family, error);
    if (socket < 0) return -1;
    if (::connect(socket, address.get(), address.bytes) != 0 && errno != EINPROGRESS)
        return close_with_error(socket, errno, error);
    return socket;
}

int begin_connect_unix(const std::string& path, int& error) {
    SocketPath socket_path(path);
    SocketAddress address;
    if (socket_path.fill(address)) return begin_connect(address, error);
    error = ENAMETOOLONG;
    return -1;
}

int connect_result(int socket) {
    int error = 0;
    socklen_t bytes = sizeof error;
    if (::getsockopt(socket, SOL_SOCKET, SO_ERROR, &error, &bytes) != 0) return errno;
    if (error != 0) return error;

    // A TCP socket connects to itself if its ephemeral port equals the target port. In that case there is no
    // listener.
    SocketAddress local = local_address(socket), remote = remote_address(socket);
    if (remote.bytes == 0) return ENOTCONN;
    if (local.storage.ss_family != AF_UNIX && text_of(local) == text_of(remote)) return ECONNREFUSED;
    return 0;
}

SocketAddress local_address(int socket) { return query_address(socket, ::getsockname); }
SocketAddress remote_address(int socket) { return query_address(socket, ::getpeername); }

void set_socket_options(int socket, ConnClass kind, Duration peer_user_timeout) {
    bool peer = kind == ConnClass::peer_control || kind == ConnClass::peer_bulk;
    set_option(socket, IPPROTO_TCP, TCP_NODELAY, 1);
    // Probe an idle link to a member after 3 s and then every second, and other connections after 30 s and every 10 s.
    set_option(socket, SOL_SOCKET, SO_KEEPALIVE, 1);
    set_option(socket, IPPROTO_TCP, TCP_KEEPIDLE, peer ? 3 : 30);
    set_option(socket, IPPROTO_TCP, TCP_KEEPINTVL, peer ? 1 : 10);
    set_option(socket, IPPROTO_TCP, TCP_KEEPCNT, 3);

    // The kernel keeps sending for a paused process, and it hides a slow reader's progress from a running one. This
    // limits only unsent data, not data in flight, so a high-latency link can still be saturated.
    set_option(socket, IPPROTO_TCP, TCP_NOTSENT_LOWAT, kUnsentBytesMax);

    if (peer) set_option(socket, IPPROTO_TCP, TCP_USER_TIMEOUT, static_cast<int>(peer_user_timeout.ms()));
    // The kernel grows the send buffer of a TCP socket with the link's delay, but not that of a Unix socket.
    if (local_address(socket).storage.ss_family == AF_UNIX) set_option(socket, SOL_SOCKET, SO_SNDBUF, 1 << 20);
}

// BBR ignores losses. On a slow link with a short queue, one connection then starves the others for seconds, including
// those that carry heartbeats. Algorithms that react to losses share such a link, and Reno is always permitted.
bool replace_bbr_if_overrunning(int socket) {
    std::array<char, 16> current{};
    socklen_t bytes = current.size() - 1;
    if (::getsockopt(socket, IPPROTO_TCP, TCP_CONGESTION, current.data(), &bytes) != 0) return false;
    if (!std::string_view(current.data()).starts_with("bbr")) return false;

    tcp_info info{};
    bytes = sizeof info;
    if (::getsockopt(socket, IPPROTO_TCP, TCP_INFO, &info, &bytes) != 0) return false;
    // The random losses for which an operator chooses BBR are much rarer than one packet in eight.
    const bool is_overrunning = info.tcpi_lost >= std::max(3u, info.tcpi_unacked / 8);
    const bool is_slow = uint64_t{info.tcpi_snd_cwnd} * info.tcpi_snd_mss < info.tcpi_rtt * kSlowBytesPerMicrosecond;
    if (!is_overrunning || !is_slow) return true;

    for (const std::string_view name : {"cubic", "reno"})
        if (::setsockopt(socket, IPPROTO_TCP, TCP_CONGESTION, name.data(), static_cast<socklen_t>(name.size())) == 0)
            break;
    return false;
}

std::optional<Duration> socket_round_trip(int socket) {
    tcp_info info{};
    socklen_t bytes = sizeof info;
    if (::getsockopt(socket, IPPROTO_TCP, TCP_INFO, &info, &bytes) != 0) return Duration{};
    if (info.tcpi_state == TCP_SYN_SENT) return std::nullopt;
    return microseconds(info.tcpi_rtt);
}

uint32_t socket_memory_bytes(int socket, size_t counter) {
    std::array<uint32_t, SK_MEMINFO_VARS> counters{};
    socklen_t size = sizeof counters;
    return ::getsockopt(socket, SOL_SOCKET, SO_MEMINFO, counters.data(), &size) == 0 ? counters.at(counter) : 0;
}

}  // namespace raftd::io::asio
