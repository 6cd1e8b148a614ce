#include "io/asio/socket_table.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <unistd.h>

#include <algorithm>
#include <charconv>
#include <cstring>
#include <string>

namespace raftd::io::asio {
namespace {

constexpr size_t kDigitsPerHostWord = 8;

/// The columns of an entry, up to the last one that is needed.
enum TableColumn : uint8_t { kLocalColumn = 1, kRemoteColumn, kStateColumn, kUserColumn = 7, kInodeColumn = 9 };

std::array<uint32_t, 4> map_ipv4_host(uint32_t host) { return {0, 0, htonl(0xffff), host}; }

template <class Number>
bool parse_table_number(std::string_view text, int base, Number& number) {
    const auto [end, failure] = std::from_chars(text.data(), text.data() + text.size(), number, base);
    return failure == std::errc() && end == text.data() + text.size();
}

/// Parses HOST:PORT. The kernel prints each word of the host as a number, without converting its byte order.
bool parse_tcp_end(std::string_view text, TcpEnd& end) {
    const size_t colon = text.find(':');
    if (colon != kDigitsPerHostWord && colon != kDigitsPerHostWord * end.host.size()) return false;

    for (size_t word = 0; word < colon / kDigitsPerHostWord; ++word) {
        const std::string_view digits = text.substr(word * kDigitsPerHostWord, kDigitsPerHostWord);
        if (!parse_table_number(digits, 16, end.host.at(word))) return false;
    }
    if (colon == kDigitsPerHostWord) end.host = map_ipv4_host(end.host.front());
    return parse_table_number(text.substr(colon + 1), 16, end.port);
}

std::optional<TcpSocket> parse_table_entry(std::string_view line) {
    std::array<std::string_view, kInodeColumn + 1> columns;
    for (std::string_view& column : columns) {
        line.remove_prefix(std::min(line.find_first_not_of(' '), line.size()));
        column = line.substr(0, line.find(' '));
        line.remove_prefix(column.size());
    }

    TcpSocket entry;
    uint64_t inode = 0;
    const bool is_valid = parse_tcp_end(columns[kLocalColumn], entry.ends.local) &&
                          parse_tcp_end(columns[kRemoteColumn], entry.ends.remote) &&
                          parse_table_number(columns[kStateColumn], 16, entry.state) &&
                          parse_table_number(columns[kUserColumn], 10, entry.user) &&
                          parse_table_number(columns[kInodeColumn], 10, inode);
    entry.has_process = inode != 0;
    return is_valid ? std::optional(entry) : std::nullopt;
}

}  // namespace

TcpEnd tcp_end_of(const SocketAddress& address) {
    if (address.storage.ss_family != AF_INET6) {
        sockaddr_in ipv4{};
        std::memcpy(&ipv4, &address.storage, sizeof ipv4);
        return {map_ipv4_host(ipv4.sin_addr.s_addr), ntohs(ipv4.sin_port)};
    }

    sockaddr_in6 ipv6{};
    std::memcpy(&ipv6, &address.storage, sizeof ipv6);
    TcpEnd end{.port = ntohs(ipv6.sin6_port)};
    std::memcpy(end.host.data(), &ipv6.sin6_addr, sizeof end.host);
    return end;
}

std::vector<TcpSocket> parse_socket_table(std::string_view text) {
    std::vector<TcpSocket> sockets;
    for (size_t end = text.find('\n'); end != std::string_view::npos; end = text.find('\n')) {
        if (const std::optional<TcpSocket> entry = parse_table_entry(text.substr(0, end))) sockets.push_back(*entry);
        text.remove_prefix(end + 1);
    }
    return sockets;
}

std::optional<TcpSocket> find_connected(const std::vector<TcpSocket>& sockets, const TcpEnds& ends) {
    std::optional<TcpSocket> found;
    for (const TcpSocket& entry : sockets) {
        const bool is_connected = entry.state != TCP_SYN_SENT && entry.state != TCP_CLOSE;
        if (entry.ends != ends || !is_connected) continue;
        if (entry.has_process) return entry;
        found = entry;
    }
    return found;
}

std::optional<TcpSocket> find_listening(const std::vector<TcpSocket>& sockets, const TcpEnd& address) {
    // The order is the kernel's. The list does not show whether a listener on :: also serves IPv4, but one that does
    // cannot share its port with another user.
    std::vector<TcpEnd> candidates{address};
    if (address.host == map_ipv4_host(address.host.back())) candidates.push_back({map_ipv4_host(0), address.port});
    candidates.push_back({.port = address.port});

    for (const TcpEnd& candidate : candidates)
        for (const TcpSocket& entry : sockets)
            if (entry.state == TCP_LISTEN && entry.ends.local == candidate) return entry;
    return std::nullopt;
}

// A systemd unit with ProcSubset=pid has no /proc/net.
SocketTable::SocketTable()
    : files_{::open("/proc/self/net/tcp", O_RDONLY | O_CLOEXEC), ::open("/proc/self/net/tcp6", O_RDONLY | O_CLOEXEC)} {}

SocketTable::~SocketTable() {
    for (const int file : files_)
        if (file >= 0) ::close(file);
}

std::vector<TcpSocket> SocketTable::read() const {
    std::vector<TcpSocket> sockets;
    std::array<char, 16384> buffer{};
    for (const int file : files_) {
        if (file < 0 || ::lseek(file, 0, SEEK_SET) != 0) continue;

        std::string text;
        for (ssize_t bytes = 1; bytes > 0;) {
            bytes = ::read(file, buffer.data(), buffer.size());
            if (bytes > 0) text.append(buffer.data(), static_cast<size_t>(bytes));
        }
        const std::vector<TcpSocket> entries = parse_socket_table(text);
        sockets.insert(sockets.end(), entries.begin(), entries.end());
    }
    return sockets;
}

}  // namespace raftd::io::asio
