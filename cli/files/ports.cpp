#include "cli/files/ports.h"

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

#include "conf/http_address.h"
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

/// Returns the sockets that listen on `port` in the network namespace of `process` (a process ID or "self").
/// Port 0 matches all ports. The keys are the targets of the links in /proc/PROCESS/fd.
std::map<std::string, io::asio::SocketAddress> sockets_listening(const std::string& process, uint16_t port) {
    std::map<std::string, io::asio::SocketAddress> sockets;
    for (const char* list : {"/net/tcp", "/net/tcp6"}) {
        std::ifstream file("/proc/" + process + list);
        // `0: 0100007F:1BBD 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 4711 ...`
        for (std::string line; std::getline(file, line);) {
            std::istringstream words(line);
            std::string number, local, remote, state, queues, timer, retries, user, timeout, inode;
            words >> number >> local >> remote >> state >> queues >> timer >> retries >> user >> timeout >>
                inode;
            constexpr const char* kListens = "0A";
            if (state != kListens) continue;
            const auto bound =
                static_cast<uint16_t>(std::stoul(local.substr(local.rfind(':') + 1), nullptr, 16));
            if (port != 0 && bound != port) continue;
            io::asio::SocketAddress address = parse_proc_address(local.substr(0, local.rfind(':')));
            io::asio::set_port(address, bound);
            sockets["socket:[" + inode + "]"] = address;
        }
    }
    return sockets;
}

std::optional<io::asio::SocketAddress> find_listening_socket(pid_t process, uint16_t port) {
    const auto sockets = sockets_listening(std::to_string(process), port);
    std::error_code fault;
    for (const auto& entry : fs::directory_iterator("/proc/" + std::to_string(process) + "/fd", fault))
        if (const auto own = sockets.find(fs::read_symlink(entry.path(), fault).string());
            own != sockets.end())
            return own->second;
    return std::nullopt;
}

}  // namespace

int listen_fault(const std::string& address) {
    auto parsed = conf::parse_host_port(address);
    if (!parsed) return EINVAL;
    const auto found = io::asio::resolve_blocking({false, parsed->host, std::to_string(parsed->port)},
                                                  io::asio::kBlockingLookupWait);
    const auto own = std::ranges::find_if(found.addresses, io::asio::is_own_address);
    if (own == found.addresses.end()) return EADDRNOTAVAIL;
    int probe = ::socket(own->storage.ss_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int on = 1;
    ::setsockopt(probe, SOL_SOCKET, SO_REUSEADDR, &on,
                 sizeof on);  // as the daemon does: TIME_WAIT is no hindrance
    bool free = ::bind(probe, own->get(), own->bytes) == 0 && ::listen(probe, 1) == 0;
    int number = errno;
    ::close(probe);
    return free ? 0 : number;
}

bool can_listen(const std::string& address) {
    const int fault = listen_fault(address);
    return fault == 0 || fault == EADDRNOTAVAIL;
}

pid_t listener_among(std::span<const pid_t> processes, const std::string& address) {
    const auto parsed = conf::parse_host_port(address);
    if (!parsed) return 0;
    const auto sockets = sockets_listening("self", parsed->port);
    std::error_code fault;
    for (pid_t process : processes)
        for (const auto& entry : fs::directory_iterator("/proc/" + std::to_string(process) + "/fd", fault))
            if (sockets.contains(fs::read_symlink(entry.path(), fault).string())) return process;
    return 0;
}

std::optional<io::asio::SocketAddress> bound_address(pid_t process, const std::string& address) {
    const auto parsed = conf::parse_host_port(address);
    return parsed ? find_listening_socket(process, parsed->port) : std::nullopt;
}

std::string listening_address(pid_t process) {
    const auto socket = find_listening_socket(process, 0);
    return socket ? io::asio::text_of(*socket) : std::string();
}

std::string lookup_error(const std::string& address, Duration timeout) {
    io::asio::Address parsed;
    if (!io::asio::parse_address(address, parsed) || parsed.local) return {};
    const io::asio::Resolution found = io::asio::resolve_blocking(parsed, timeout);
    return found.addresses.empty() ? found.error : std::string();
}

std::vector<pid_t> all_processes() {
    std::vector<pid_t> processes;
    std::error_code fault;
    for (const auto& entry : fs::directory_iterator("/proc", fault)) {
        const std::string name = entry.path().filename();
        pid_t process = 0;
        const auto [end, failed] = std::from_chars(name.data(), name.data() + name.size(), process);
        if (failed == std::errc{} && end == name.data() + name.size()) processes.push_back(process);
    }
    return processes;
}

PortAllocator::PortAllocator(std::string host, fs::path directory, ClusterId replaced)
    : host_(std::move(host)) {
    std::error_code failure;
    while (!fs::exists(directory, failure) && directory.has_relative_path())
        directory = directory.parent_path();
    reserve_cluster(directory, replaced);
    for (fs::directory_iterator entry(directory, failure), end; entry != end; entry.increment(failure))
        reserve_cluster(entry->path(), replaced);
}

void PortAllocator::reserve_cluster(const fs::path& directory, ClusterId replaced) {
    const fs::path file = directory / "cluster.toml";
    if (std::error_code failure; !fs::is_regular_file(file, failure)) return;
    const auto spec = conf::load_cluster_spec(file.string());
    if (!spec || spec->id == replaced) return;
    const bool is_loopback = conf::is_loopback(conf::text_of(conf::HostPort{host_, 1}));
    for (const conf::MemberSpec& member : spec->members)
        for (const std::string& text : {member.peer, member.client, member.http}) {
            const auto address = conf::parse_host_port(text);
            if (!address) continue;
            if (address->host == host_ || conf::is_wildcard_host(address->host) ||
                (is_loopback && conf::is_loopback(text)))
                reserved_.insert(address->port);
        }
}

Result<uint16_t> PortAllocator::allocate(uint32_t first) {
    // Of what is no host nothing is free, and another port wouldn't help.
    if (!conf::parse_host_port(conf::text_of(conf::HostPort{host_, 1})))
        return error(Errc::bad_input, "`" + host_ + "` is no host name",
                     "a name or an address without a port, such as 127.0.0.1, ::1 or db1.example.org");
    for (uint32_t port = first; port < 32768; ++port)
        if (can_listen(conf::text_of(conf::HostPort{host_, static_cast<uint16_t>(port)})) &&
            reserved_.insert(port).second)
            return static_cast<uint16_t>(port);
    return error(Errc::conflict,
                 "no port of " + host_ + " from " + std::to_string(first) + " to 32767 is free",
                 "raftctl init --base-port P begins elsewhere");
}

}  // namespace raftd::cli
