#include "kv/client.h"

#include <netdb.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <algorithm>
#include <chrono>
#include <nlohmann/json.hpp>
#include <sstream>

namespace kv {
namespace {

using Json = nlohmann::json;
using Clock = std::chrono::steady_clock;

constexpr size_t kUnsentBytesMax = 256u << 10;
constexpr int kRetryMs = 50;
constexpr double kFirstReadTimeoutS = 2;

/// Owns a socket descriptor and closes it on destruction. -1 means no socket.
struct Socket {
    int fd = -1;
    explicit Socket(int from) : fd(from) {}
    ~Socket() {
        if (fd >= 0) ::close(fd);
    }
    Socket(const Socket&) = delete;
    Socket& operator=(const Socket&) = delete;
};

int connect_to(const std::string& host_port, double timeout_s) {
    const size_t colon = host_port.rfind(':');
    if (colon == std::string::npos) return -1;

    addrinfo hints{}, *addresses = nullptr;
    hints.ai_socktype = SOCK_STREAM;
    if (::getaddrinfo(host_port.substr(0, colon).c_str(), host_port.substr(colon + 1).c_str(), &hints, &addresses))
        return -1;

    int fd = ::socket(addresses->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    timeval wait{};
    wait.tv_sec = static_cast<time_t>(timeout_s);
    wait.tv_usec = static_cast<suseconds_t>((timeout_s - static_cast<double>(wait.tv_sec)) * 1e6);
    ::setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof wait);
    ::setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &wait, sizeof wait);  // also applies to connect()

    if (::connect(fd, addresses->ai_addr, addresses->ai_addrlen) != 0) {
        ::close(fd);
        fd = -1;
    }
    ::freeaddrinfo(addresses);
    return fd;
}

std::vector<std::string> split(const std::string& list) {
    std::vector<std::string> items;
    std::istringstream in(list);
    for (std::string item; std::getline(in, item, ',');) items.push_back(item);
    return items;
}

Response parse_response(const std::string& line) {
    const Json response = Json::parse(line, nullptr, false);
    if (!response.is_object()) return {Response::Kind::refused, "invalid response; the server is not a kvd"};
    if (const Json cause = response.value("error", Json()); cause.is_string()) {
        if (cause == "unavailable") return {Response::Kind::unavailable, cause};
        if (cause == "unknown") return {Response::Kind::unknown, cause};
        return {Response::Kind::refused, cause};
    }
    if (!response.value("ok", false)) return {Response::Kind::no_match, "the key has another value"};
    const Json value = response.value("value", Json());
    return {Response::Kind::ok, value.is_string() ? value.get<std::string>() : value.dump()};
}

/// Sends one command to one server. The result is `unavailable` only if the command certainly had no effect.
Response send_to_server(const std::string& server, const std::string& line, double timeout_s) {
    const Socket socket(connect_to(server, timeout_s));
    if (socket.fd < 0) return {Response::Kind::unavailable, "cannot connect to " + server};

    for (std::string_view remaining = line; !remaining.empty();) {
        const ssize_t count = ::send(socket.fd, remaining.data(), remaining.size(), MSG_NOSIGNAL);
        // The server ignores an incomplete line, so the command had no effect.
        if (count <= 0) return {Response::Kind::unavailable, "lost the connection to " + server};
        remaining.remove_prefix(static_cast<size_t>(count));
    }

    // From here on, the server may execute the command, so a failure leaves its outcome unknown.
    std::string received;
    char bytes[4096];
    while (received.find('\n') == std::string::npos) {
        const ssize_t count = ::recv(socket.fd, bytes, sizeof bytes, 0);
        if (count <= 0) return {Response::Kind::unknown, "no response from " + server};
        received.append(bytes, static_cast<size_t>(count));
    }
    return parse_response(received.substr(0, received.find('\n')));
}

}  // namespace

std::optional<std::string> encode_command(const std::string& op, const std::string& key,
                                          const std::vector<std::string>& values, bool json) {
    Json line = {{"op", op}, {"key", key}};
    static const std::vector<std::string> kSet = {"value"}, kCas = {"old", "new"};
    const std::vector<std::string>& names = op == "cas" ? kCas : kSet;
    for (size_t i = 0; i < values.size(); ++i) {
        line[names.at(i)] = json ? Json::parse(values[i], nullptr, false) : Json(values[i]);
        if (line[names[i]].is_discarded()) return std::nullopt;
    }

    try {
        return line.dump() + "\n";
    } catch (const Json::exception&) {
        return std::nullopt;  // a string is not valid UTF-8
    }
}

Response send_command(const std::string& servers, const std::string& line, bool is_write, double timeout_s) {
    const auto deadline = Clock::now() + std::chrono::duration<double>(timeout_s);
    for (double read_timeout_s = kFirstReadTimeoutS;; read_timeout_s *= 2) {
        for (const std::string& server : split(servers)) {
            const double remaining = std::chrono::duration<double>(deadline - Clock::now()).count();
            // A read can be repeated, so a server that hangs must leave time to try the others.
            const double limit = is_write ? remaining : std::min(remaining, read_timeout_s);
            const Response response = send_to_server(server, line, std::max(limit, 0.01));

            const bool should_retry =
                response.kind == Response::Kind::unavailable || (response.kind == Response::Kind::unknown && !is_write);
            if (!should_retry) return response;
            if (Clock::now() >= deadline) return {Response::Kind::unavailable, response.value};
        }
        ::poll(nullptr, 0, kRetryMs);
    }
}

std::optional<size_t> stream_commands(const std::string& servers) {
    int fd = -1;
    for (const std::string& server : split(servers))
        if (fd < 0) fd = connect_to(server, 0);
    if (fd < 0) return std::nullopt;

    const Socket socket(fd);
    std::string unsent, bytes(64u << 10, '\0');
    size_t sent = 0, responses = 0;
    bool input_open = true, line_complete = true;

    for (;;) {
        pollfd poll_fds[2] = {{socket.fd, static_cast<short>(POLLIN | (unsent.empty() ? 0 : POLLOUT)), 0},
                              {input_open && unsent.size() < kUnsentBytesMax ? STDIN_FILENO : -1, POLLIN, 0}};
        ::poll(poll_fds, 2, -1);

        if (poll_fds[1].revents != 0) {
            const ssize_t count = std::max<ssize_t>(::read(STDIN_FILENO, bytes.data(), bytes.size()), 0);
            unsent.append(bytes, 0, static_cast<size_t>(count));
            input_open = count > 0;
            if (input_open) line_complete = unsent.back() == '\n';
            if (!input_open && !line_complete) unsent += '\n';
            sent += static_cast<size_t>(std::count(bytes.begin(), bytes.begin() + count, '\n'));
            if (!input_open) sent += line_complete ? 0 : 1;
        }

        if ((poll_fds[0].revents & POLLOUT) != 0) {
            const ssize_t count = ::send(socket.fd, unsent.data(), unsent.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
            if (count > 0) unsent.erase(0, static_cast<size_t>(count));
        }

        // After the shutdown, the server sends the remaining responses and closes the connection.
        if (!input_open && unsent.empty()) ::shutdown(socket.fd, SHUT_WR);

        if ((poll_fds[0].revents & ~POLLOUT) == 0) continue;
        const ssize_t count = ::recv(socket.fd, bytes.data(), bytes.size(), 0);
        if (count <= 0) return sent - std::min(sent, responses);
        std::fwrite(bytes.data(), 1, static_cast<size_t>(count), stdout);
        std::fflush(stdout);
        responses += static_cast<size_t>(std::count(bytes.begin(), bytes.begin() + count, '\n'));
    }
}

}  // namespace kv
