#include "kv/server.h"

#include <netdb.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cerrno>
#include <chrono>
#include <cstring>
#include <optional>
#include <utility>
#include <vector>

#include "kv/caller.h"
#include "kv/try.h"

namespace kv {
namespace {

using raftd::Errc;
using raftd::error;
using raftd::Result;

constexpr size_t kConnectionsMax = 256;
constexpr int kTickMs = 100;  // the client library checks its timeouts at this interval
// How long clients have to read their responses during shutdown.
constexpr std::chrono::seconds kShutdownGrace{10};

std::string local_port(int fd) {
    sockaddr_storage address{};
    socklen_t size = sizeof address;
    char port[NI_MAXSERV] = "?";
    if (::getsockname(fd, reinterpret_cast<sockaddr*>(&address), &size) == 0)
        ::getnameinfo(reinterpret_cast<sockaddr*>(&address), size, nullptr, 0, port, sizeof port, NI_NUMERICSERV);
    return port;
}

}  // namespace

Result<Server> Server::listen(const std::string& host_port, std::set<std::string> users) {
    const size_t colon = host_port.rfind(':');
    if (colon == std::string::npos) return error(Errc::bad_input, host_port + ": expected HOST:PORT");
    const std::string host = host_port.substr(0, colon), port = host_port.substr(colon + 1);

    addrinfo hints{}, *addresses = nullptr;
    hints.ai_socktype = SOCK_STREAM;
    hints.ai_flags = AI_PASSIVE;
    if (const int error_number = ::getaddrinfo(host.c_str(), port.c_str(), &hints, &addresses); error_number != 0)
        return error(Errc::bad_input, host_port + ": " + ::gai_strerror(error_number));

    const int fd = ::socket(addresses->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    const int on = 1;
    const bool ready = fd >= 0 && ::setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) == 0 &&
                       ::bind(fd, addresses->ai_addr, addresses->ai_addrlen) == 0 && ::listen(fd, SOMAXCONN) == 0;
    const int error_number = errno;
    ::freeaddrinfo(addresses);

    users.insert({"0", std::to_string(::geteuid())});
    if (ready) return Server(fd, host + ":" + local_port(fd), std::move(users));
    if (fd >= 0) ::close(fd);
    return error(Errc::io, host_port + ": " + std::strerror(error_number));
}

Server::Server(Server&& other) noexcept
    : fd_(std::exchange(other.fd_, -1)),
      address_(std::move(other.address_)),
      users_(std::move(other.users_)),
      connections_(std::move(other.connections_)) {}

Server::~Server() {
    if (fd_ >= 0) ::close(fd_);
}

Result<void> Server::run(Replica& replica, const volatile sig_atomic_t& stopping) {
    bool more = false;
    std::optional<std::chrono::steady_clock::time_point> shutdown_deadline;
    while (!stopping || !connections_.empty()) {
        wait(replica, stopping != 0, more);
        const auto now = std::chrono::steady_clock::now();
        if (stopping && !shutdown_deadline) shutdown_deadline = now + kShutdownGrace;
        if (shutdown_deadline && now > *shutdown_deadline) break;  // a client is not reading responses

        more = false;
        if (!stopping) accept_all();
        for (const auto& connection : connections_) {
            connection->receive();
            if (!stopping) more |= connection->run(replica);
        }

        TRY(has_progress, replica.turn());
        more |= has_progress;

        for (const auto& connection : connections_) connection->send();
        connections_.remove_if([&](const auto& connection) { return connection->is_finished(stopping != 0); });
    }
    return {};
}

void Server::wait(Replica& replica, bool stopping, bool more) {
    std::vector<pollfd> poll_fds = {{replica.wait_fd(), POLLIN, 0}};
    if (!stopping && connections_.size() < kConnectionsMax) poll_fds.push_back({fd_, POLLIN, 0});
    for (const auto& connection : connections_)
        poll_fds.push_back({connection->fd(), connection->poll_events(stopping), 0});
    ::poll(poll_fds.data(), poll_fds.size(), more ? 0 : kTickMs);
}

void Server::accept_all() {
    // Refused callers take no place, so the count keeps a flood of them from stalling the loop.
    for (size_t count = connections_.size(); count < kConnectionsMax; ++count) {
        const int fd = ::accept4(fd_, nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd < 0) return;

        // A refused caller gets its response at once, so that it cannot occupy the places of the others.
        const auto connection = std::make_shared<Connection>(fd);
        if (const std::string refusal = find_refusal(fd); refusal.empty())
            connections_.push_back(connection);
        else
            connection->refuse(refusal);
    }
}

/// Returns why the caller of the accepted socket `fd` is not served, or an empty string if it is.
std::string Server::find_refusal(int fd) const {
    if (users_.contains("*")) return {};

    const std::optional<uid_t> user = find_caller(fd);
    if (!user) return "kvd cannot identify the caller's user, so it serves the caller only with --users '*'";
    const std::string id = std::to_string(*user);
    return users_.contains(id) ? "" : "kvd serves user " + id + " only with --users " + id;
}

}  // namespace kv
