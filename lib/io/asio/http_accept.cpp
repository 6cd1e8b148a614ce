// Decides which connections an HttpServer keeps, and shares each turn of the loop among them.
#include <arpa/inet.h>
#include <poll.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <tuple>

#include "io/asio/http_server_impl.h"
#include "io/asio/sockets.h"

namespace raftd::io::asio {
namespace {

constexpr Duration kEvictionStallTime = seconds(1);

bool has_pending_connection(int listener) {
    pollfd poll_entry{listener, POLLIN, 0};
    return ::poll(&poll_entry, 1, 0) == 1;
}

/// Returns an IPv4 address, or the /64 network of an IPv6 address, because one host can use that whole
/// network.
std::string peer_name(const SocketAddress& address) {
    char text[INET6_ADDRSTRLEN];
    if (address.storage.ss_family == AF_INET)
        return ::inet_ntop(AF_INET, &reinterpret_cast<const sockaddr_in*>(address.get())->sin_addr, text,
                           sizeof text);
    in6_addr host = reinterpret_cast<const sockaddr_in6*>(address.get())->sin6_addr;
    if (IN6_IS_ADDR_V4MAPPED(&host)) return ::inet_ntop(AF_INET, host.s6_addr + 12, text, sizeof text);
    if (IN6_IS_ADDR_LOOPBACK(&host)) return "::1";
    std::fill_n(host.s6_addr + 8, 8, uint8_t{0});
    return std::string(::inet_ntop(AF_INET6, &host, text, sizeof text)) + "/64";
}

/// The classes of connections in the order in which they are evicted.
enum class EvictionRank : uint8_t { unauthenticated, idle, in_reserve, responding, stalled_upload, never };

EvictionRank eviction_rank(const HttpConnection& conn, Instant now, bool is_reserve_full) {
    if (!conn.is_authenticated())
        return is_reserve_full ? EvictionRank::unauthenticated : EvictionRank::in_reserve;
    if (conn.phase == HttpConnection::Phase::flushing)
        return now - conn.last_write_at >= kEvictionStallTime ? EvictionRank::idle : EvictionRank::responding;
    if (conn.phase != HttpConnection::Phase::handling) return EvictionRank::idle;
    const bool is_stalled =
        conn.is_body_requested && now - conn.wait_started_at + conn.body_wait >= kEvictionStallTime;
    return is_stalled ? EvictionRank::stalled_upload : EvictionRank::never;
}

}  // namespace

void HttpServer::Impl::wait_to_accept() {
    if (std::exchange(is_waiting_to_accept, true)) return;
    acceptor.async_wait(Descriptor::wait_read,
                        [this, is_alive = alive](const boost::system::error_code& error) {
                            if (!*is_alive) return;
                            is_waiting_to_accept = false;
                            if (!error && is_listening) accept();
                        });
}

void HttpServer::Impl::accept() {
    for (; accepts_this_turn < kAcceptsPerTurn; ++accepts_this_turn) {
        SocketAddress address{.bytes = sizeof(sockaddr_storage)};
        const int fd = ::accept4(acceptor.native_handle(), reinterpret_cast<sockaddr*>(&address.storage),
                                 &address.bytes, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (fd < 0) {
            // The system wants a descriptor before it looks whether there is a connection for it.
            if (errno == EMFILE && !has_pending_connection(acceptor.native_handle())) break;
            if (errno == EMFILE && evict_connection()) continue;
            // Without descriptors the waiting connection stays readable: the next sweep looks again.
            if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM)
                return schedule_sweep();
            if (errno == EAGAIN || errno == EWOULDBLOCK) break;
            continue;
        }
        if (connections.size() >= options.connections_max && !evict_connection()) {
            ::close(fd);
            events.emplace_back(HttpDropped{"connection_limit", peer_name(address)});
            continue;
        }
        set_socket_options(fd, ConnClass::client, Duration{});
        auto conn = std::make_shared<HttpConnection>(loop.context(), fd, options.header_bytes_max);
        if (tls) conn->tls = std::make_unique<TlsSession>(tls, TlsSession::Role::accepts_http_clients);
        if (tls && certificate) conn->tls->set_certificate(*certificate);
        conn->wait_started_at = now();
        conn->peer = peer_name(address);
        set_owner(*conn, false, conn->peer);
        connections.push_back(conn);
        wait_to_read(conn);
    }
    if (accepts_this_turn < kAcceptsPerTurn) wait_to_accept();
    schedule_sweep();
}

void HttpServer::Impl::set_owner(HttpConnection& conn, bool is_authenticated, const std::string& name) {
    conn.owner = owners.try_emplace({is_authenticated, name}, 0).first;
    ++conn.owner->second;
}

void HttpServer::Impl::remove_owner(HttpConnection& conn) {
    if (--conn.owner->second == 0) owners.erase(conn.owner);
}

/// Evicts one connection, and returns false if all are busy with authenticated requests. Within a rank, the
/// victim is the oldest connection of the owner that has the most connections. An eighth of the limit is
/// reserved for unauthenticated connections, so that a new client has time to send its first request.
bool HttpServer::Impl::evict_connection() {
    const auto unauthenticated =
        std::ranges::count_if(connections, [](const Ptr& conn) { return !conn->is_authenticated(); });
    const bool is_reserve_full = unauthenticated >= options.connections_max / 8;
    const Instant at = now();
    const auto order = [&](const Ptr& conn) {
        return std::tuple(eviction_rank(*conn, at, is_reserve_full), -int64_t{conn->owner->second},
                          conn->is_authenticated() ? conn->wait_started_at : Instant{});
    };
    const auto victim = std::ranges::min_element(connections, {}, order);
    if (victim == connections.end() || std::get<0>(order(*victim)) == EvictionRank::never) return false;
    drop(*victim, "evicted");
    return true;
}

/// Drops connections until the complete responses that clients have not read fit unread_bytes_max. The
/// connection that has been stalled for the longest time is dropped first.
void HttpServer::Impl::limit_unread_responses() {
    std::vector<Ptr> unread;
    uint64_t bytes = 0;
    for (const Ptr& conn : connections) {
        if (conn->phase != Phase::flushing || conn->output.size() <= kSmallWriteBytes) continue;
        unread.push_back(conn);
        bytes += conn->output.capacity();
    }
    std::ranges::stable_sort(unread, {}, [](const Ptr& conn) { return conn->last_write_at; });
    for (size_t i = 0; i + 1 < unread.size() && bytes > options.unread_bytes_max; ++i) {
        bytes -= unread[i]->output.capacity();
        drop(unread[i], "not_reading");
    }
}

void HttpServer::Impl::drop(Ptr conn, std::string_view reason) {
    close_connection(conn);
    events.emplace_back(HttpDropped{reason, conn->peer});
}

void HttpServer::Impl::defer(const Ptr& conn) {
    if (!std::exchange(conn->is_deferred, true)) deferred.push_back(conn);
}

void HttpServer::Impl::resume_deferred() {
    reads_this_turn = 0;
    if (std::exchange(accepts_this_turn, 0) >= kAcceptsPerTurn && is_listening) wait_to_accept();
    for (const Ptr& conn : std::exchange(deferred, {})) {
        conn->is_deferred = false;
        if (conn->phase == Phase::reading_headers || conn->is_body_requested)
            parse_input(conn);
        else if (conn->phase != Phase::closed)
            wait_to_read(conn);
    }
}

}  // namespace raftd::io::asio
