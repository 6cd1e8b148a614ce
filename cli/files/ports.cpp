#include "cli/files/ports.h"

#include <netdb.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>
#include <charconv>
#include <filesystem>
#include <fstream>
#include <set>
#include <sstream>

#include "conf/load.h"
#include "conf/units.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

/// What listens on that port, at any address, as the links in /proc/PROCESS/fd name it.
std::set<std::string> sockets_listening(uint16_t port) {
    std::set<std::string> sockets;
    for (const char* list : {"/proc/net/tcp", "/proc/net/tcp6"}) {
        std::ifstream file(list);
        // `0: 0100007F:1BBD 00000000:0000 0A 00000000:00000000 00:00000000 00000000 0 0 4711 ...`
        for (std::string line; std::getline(file, line);) {
            std::istringstream words(line);
            std::string number, local, remote, state, queues, timer, retries, user, timeout, inode;
            words >> number >> local >> remote >> state >> queues >> timer >> retries >> user >> timeout >>
                inode;
            constexpr const char* kListens = "0A";
            if (state == kListens && std::stoul(local.substr(local.rfind(':') + 1), nullptr, 16) == port)
                sockets.insert("socket:[" + inode + "]");
        }
    }
    return sockets;
}

}  // namespace

int listen_fault(const std::string& address) {
    auto parsed = conf::parse_host_port(address);
    if (!parsed) return EINVAL;
    addrinfo hints{}, *found = nullptr;
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_flags = AI_PASSIVE;
    if (::getaddrinfo(parsed->host.c_str(), std::to_string(parsed->port).c_str(), &hints, &found) != 0)
        return EADDRNOTAVAIL;
    int probe = ::socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int on = 1;
    ::setsockopt(probe, SOL_SOCKET, SO_REUSEADDR, &on,
                 sizeof on);  // as the daemon does: TIME_WAIT is no hindrance
    bool free = ::bind(probe, found->ai_addr, found->ai_addrlen) == 0 && ::listen(probe, 1) == 0;
    int number = errno;
    ::close(probe);
    ::freeaddrinfo(found);
    return free ? 0 : number;
}

bool can_listen(const std::string& address) {
    const int fault = listen_fault(address);
    return fault == 0 || fault == EADDRNOTAVAIL;
}

pid_t listener_among(std::span<const pid_t> processes, const std::string& address) {
    const auto parsed = conf::parse_host_port(address);
    if (!parsed) return 0;
    const std::set<std::string> sockets = sockets_listening(parsed->port);
    std::error_code fault;
    for (pid_t process : processes)
        for (const auto& entry : fs::directory_iterator("/proc/" + std::to_string(process) + "/fd", fault))
            if (sockets.contains(fs::read_symlink(entry.path(), fault).string())) return process;
    return 0;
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
            const bool is_wildcard = address->host == "0.0.0.0" || address->host == "::";
            if (address->host == host_ || is_wildcard || (is_loopback && conf::is_loopback(text)))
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
