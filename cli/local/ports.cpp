#include "cli/local/ports.h"

#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <map>
#include <sstream>

#include "base/format.h"
#include "base/layout.h"
#include "conf/listeners.h"
#include "conf/load.h"
#include "conf/units.h"
#include "io/asio/resolver.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

/// Parses an IP address in /proc/net/tcp or tcp6: one or four 32-bit words, each in host byte order.
io::asio::SocketAddress parse_proc_address(const std::string& hex) {
    constexpr size_t kWordDigits = 8;
    uint32_t words[4] = {};
    for (size_t i = 0; i < 4 && (i + 1) * kWordDigits <= hex.size(); ++i)
        std::from_chars(hex.data() + i * kWordDigits, hex.data() + (i + 1) * kWordDigits, words[i], 16);

    io::asio::SocketAddress address;
    if (hex.size() == kWordDigits) {
        address.storage.ss_family = AF_INET;
        address.bytes = sizeof(sockaddr_in);
        reinterpret_cast<sockaddr_in*>(&address.storage)->sin_addr.s_addr = words[0];
    } else {
        address.storage.ss_family = AF_INET6;
        address.bytes = sizeof(sockaddr_in6);
        std::memcpy(&reinterpret_cast<sockaddr_in6*>(&address.storage)->sin6_addr, words, sizeof words);
    }
    return address;
}

struct ListeningSocket {
    io::asio::SocketAddress address;
    uid_t user = 0;
};

/// Returns the sockets that listen on `port` in the network namespace of `process` (a process ID or "self").
/// Port 0 matches all ports. The keys are the targets of the links in /proc/PROCESS/fd.
std::map<std::string, ListeningSocket> list_listening_sockets(const std::string& process, uint16_t port) {
    std::map<std::string, ListeningSocket> sockets;
    for (const char* list : {"/net/tcp", "/net/tcp6"}) {
        std::ifstream file("/proc/" + process + list);
        // `0: 0100007F:1BBD 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 4711 ...`
        for (std::string line; std::getline(file, line);) {
            // A busy machine has thousands of connections, so they are skipped before parsing.
            constexpr const char* kListenState = " 0A ";  // no other field can have this value
            if (line.find(kListenState) == std::string::npos) continue;

            std::istringstream fields(line);
            std::string slot, local, remote, state, queues, timer, retries, timeout, inode;
            uid_t user = 0;
            fields >> slot >> local >> remote >> state >> queues >> timer >> retries >> user >> timeout >> inode;

            const auto bound = static_cast<uint16_t>(std::stoul(local.substr(local.rfind(':') + 1), nullptr, 16));
            if (port != 0 && bound != port) continue;
            io::asio::SocketAddress address = parse_proc_address(local.substr(0, local.rfind(':')));
            io::asio::set_port(address, bound);
            sockets["socket:[" + inode + "]"] = {address, user};
        }
    }
    return sockets;
}

std::vector<io::asio::SocketAddress> find_listening_sockets(pid_t pid, uint16_t port) {
    std::vector<io::asio::SocketAddress> found;
    const auto sockets = list_listening_sockets(std::to_string(pid), port);
    std::error_code ec;
    for (const auto& entry : fs::directory_iterator("/proc/" + std::to_string(pid) + "/fd", ec))
        if (const auto match = sockets.find(fs::read_symlink(entry.path(), ec).string()); match != sockets.end())
            found.push_back(match->second.address);
    return found;
}

/// Returns the process among `processes` that has one of `sockets` open, or 0 if none has.
pid_t find_socket_owner(std::span<const pid_t> processes, const std::map<std::string, ListeningSocket>& sockets) {
    std::error_code ec;
    for (pid_t pid : processes)
        for (const auto& entry : fs::directory_iterator("/proc/" + std::to_string(pid) + "/fd", ec))
            if (sockets.contains(fs::read_symlink(entry.path(), ec).string())) return pid;
    return 0;
}

/// Returns true if a listener on the IP address `outer` also occupies its port on `inner`.
bool covers_host(const io::asio::SocketAddress& outer, const io::asio::SocketAddress& inner) {
    const std::string outer_host = io::asio::host_of(outer), inner_host = io::asio::host_of(inner);
    if (outer_host == "0.0.0.0") return !inner_host.starts_with('[');
    return outer_host == "[::]" || outer_host == inner_host;
}

bool hosts_overlap(const io::asio::SocketAddress& first, const io::asio::SocketAddress& second) {
    return covers_host(first, second) || covers_host(second, first);
}

/// Returns the socket address that a listener on `address` binds, or std::nullopt if this machine has none.
std::optional<io::asio::SocketAddress> resolve_own_address(const conf::HostPort& address) {
    const auto resolution =
        io::asio::resolve_blocking({false, address.host, std::to_string(address.port)}, io::asio::kBlockingLookupWait);
    const auto own = std::ranges::find_if(resolution.addresses, io::asio::is_own_address);
    return own == resolution.addresses.end() ? std::nullopt : std::optional(*own);
}

/// Returns the sockets that occupy `address`. There are none if it belongs to another machine.
std::map<std::string, ListeningSocket> list_conflicting_sockets(const std::string& address) {
    const auto parsed = conf::parse_host_port(address);
    if (!parsed) return {};
    const auto host = resolve_own_address(*parsed);
    if (!host) return {};

    auto sockets = list_listening_sockets("self", parsed->port);
    std::erase_if(sockets, [&](const auto& socket) { return !hosts_overlap(socket.second.address, *host); });
    return sockets;
}

/// Returns true if the busy `port` of `host` becomes free when `processes` exit.
bool is_occupied_only_by(std::span<const pid_t> processes, const io::asio::SocketAddress& host, uint16_t port) {
    if (processes.empty()) return false;

    bool has_own = false;
    for (const auto& socket : list_listening_sockets("self", port)) {
        if (!hosts_overlap(socket.second.address, host)) continue;
        const bool is_own = find_socket_owner(processes, {socket}) != 0;
        // A socket on [::] that coexists with an IPv4 socket is IPv6-only, which /proc does not show.
        const bool may_coexist =
            host.storage.ss_family == AF_INET && io::asio::host_of(socket.second.address) == "[::]";
        if (!is_own && !may_coexist) return false;
        has_own |= is_own;
    }
    return has_own;
}

}  // namespace

int probe_listen_errno(const std::string& address, std::span<const pid_t> stopping) {
    auto parsed = conf::parse_host_port(address);
    if (!parsed) return EINVAL;
    const auto local_address = resolve_own_address(*parsed);
    if (!local_address) return EADDRNOTAVAIL;

    int err = 0;
    if (const int probe = io::asio::bind_socket(*local_address, err); probe >= 0) {
        err = io::asio::start_listening(probe);
        ::close(probe);
    }

    if (err == EADDRINUSE && is_occupied_only_by(stopping, *local_address, parsed->port)) return 0;
    return err;
}

bool addresses_conflict(const std::string& first, const std::string& second) {
    const auto first_parsed = conf::parse_host_port(first);
    const auto second_parsed = conf::parse_host_port(second);
    if (!first_parsed || !second_parsed || first_parsed->port != second_parsed->port) return false;
    const auto first_host = resolve_own_address(*first_parsed);
    const auto second_host = resolve_own_address(*second_parsed);
    return first_host && second_host && hosts_overlap(*first_host, *second_host);
}

bool can_listen(const std::string& address) {
    const int err = probe_listen_errno(address);
    return err == 0 || err == EADDRNOTAVAIL;
}

bool accepts_connections(const std::string& address, Duration timeout) {
    io::asio::Address parsed;
    if (!io::asio::parse_address(address, parsed)) return false;
    return std::ranges::any_of(io::asio::resolve_blocking(parsed, timeout).addresses, [&](const auto& candidate) {
        int err = 0;
        const int fd = io::asio::begin_connect(candidate, err);
        if (fd < 0) return false;

        pollfd event{fd, POLLOUT, 0};
        const int timeout_ms = static_cast<int>(timeout.ns / milliseconds(1).ns);
        int ready = ::poll(&event, 1, timeout_ms);
        while (ready < 0 && errno == EINTR) ready = ::poll(&event, 1, timeout_ms);
        const bool is_connected = ready == 1 && io::asio::connect_result(fd) == 0;
        ::close(fd);
        return is_connected;
    });
}

pid_t find_listener(std::span<const pid_t> processes, const std::string& address) {
    const auto parsed = conf::parse_host_port(address);
    if (!parsed) return 0;
    return find_socket_owner(processes, list_listening_sockets("self", parsed->port));
}

pid_t find_conflicting_listener(const std::string& address, std::span<const pid_t> stopping) {
    const auto sockets = list_conflicting_sockets(address);
    if (sockets.empty()) return 0;

    std::vector<pid_t> others = list_processes();
    for (const pid_t pid : stopping) std::erase(others, pid);
    return find_socket_owner(others, sockets);
}

std::set<uid_t> list_users_of_hidden_listeners(const std::string& address) {
    std::set<uid_t> users;
    for (const auto& socket : list_conflicting_sockets(address))
        if (find_socket_owner(list_processes(), {socket}) == 0) users.insert(socket.second.user);
    return users;
}

std::optional<io::asio::SocketAddress> bound_address(pid_t pid, const std::string& address) {
    const auto parsed = conf::parse_host_port(address);
    if (!parsed) return std::nullopt;
    const auto sockets = find_listening_sockets(pid, parsed->port);
    return sockets.empty() ? std::nullopt : std::optional(sockets.front());
}

bool listens_at(pid_t pid, const std::string& address) {
    const auto parsed = conf::parse_host_port(address);
    if (!parsed) return false;
    const auto numeric = io::asio::numeric_addresses({false, parsed->host, std::to_string(parsed->port)});
    return std::ranges::any_of(find_listening_sockets(pid, parsed->port), [&](const io::asio::SocketAddress& bound) {
        return numeric.empty() || covers_host(bound, numeric.front());
    });
}

std::vector<std::string> listening_addresses(pid_t pid) {
    std::vector<std::string> addresses;
    for (const auto& socket : find_listening_sockets(pid, 0)) addresses.push_back(io::asio::text_of(socket));
    return addresses;
}

std::string lookup_error(const std::string& address, Duration timeout) {
    io::asio::Address parsed;
    if (!io::asio::parse_address(address, parsed) || parsed.is_unix) return {};
    const io::asio::Resolution resolution = io::asio::resolve_blocking(parsed, timeout);
    return resolution.addresses.empty() ? resolution.error : std::string();
}

PortAllocator::PortAllocator(std::string host, fs::path directory, ClusterId replaced_cluster)
    : host_(std::move(host)) {
    wait_for_orphans(directory);  // a cluster that starts over gets its previous ports

    std::error_code ec;
    while (!fs::exists(directory, ec) && directory.has_relative_path()) directory = directory.parent_path();
    reserve_cluster(directory, replaced_cluster);
    for (fs::directory_iterator entry(directory, ec), end; entry != end; entry.increment(ec))
        reserve_cluster(entry->path(), replaced_cluster);
}

void PortAllocator::reserve_cluster(const fs::path& directory, ClusterId replaced_cluster) {
    const fs::path file = directory / layout::kClusterFile;
    if (std::error_code ec; !fs::is_regular_file(file, ec)) return;
    const auto spec = conf::load_cluster_spec(file.string());
    if (!spec || spec->id == replaced_cluster) return;

    const bool is_loopback = conf::is_loopback(conf::format_host_port(conf::HostPort{host_, 1}));
    for (const conf::MemberSpec& member : spec->members)
        for (const std::string& text : {member.peer, member.client, member.http, member.kafka}) {
            const auto address = conf::parse_host_port(text);
            if (!address) continue;
            const bool shares_loopback = is_loopback && conf::is_loopback(text);
            if (address->host == host_ || conf::is_wildcard_host(address->host) || shares_loopback)
                reserved_.insert(address->port);
        }
}

Result<uint16_t> PortAllocator::allocate(uint32_t first) {
    // Reject an invalid host first. Otherwise, the error would wrongly suggest trying other ports.
    if (!conf::parse_host_port(conf::format_host_port(conf::HostPort{host_, 1})))
        return error(Errc::bad_input, fmt::format("`{}` is not a valid host name", host_),
                     "use a name or an address without a port, such as 127.0.0.1, ::1 or db1.example.org");

    for (uint32_t port = first; port < kFirstEphemeralPort; ++port) {
        if (!is_range_free(port, 1)) continue;
        reserved_.insert(port);
        return static_cast<uint16_t>(port);
    }
    return error(Errc::conflict, fmt::format("no free port on {} between {} and 32767", host_, first),
                 "choose a different port range with raftctl init --base-port P");
}

bool PortAllocator::is_range_free(uint32_t first, uint32_t count) const {
    for (uint32_t port = first; port < first + count; ++port)
        if (port >= kFirstEphemeralPort || reserved_.contains(port) ||
            !can_listen(conf::format_host_port(conf::HostPort{host_, static_cast<uint16_t>(port)})))
            return false;
    return true;
}

}  // namespace raftd::cli
