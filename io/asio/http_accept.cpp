// Decides which connections an HttpServer keeps, and shares each turn of the loop among them.
#include <arpa/inet.h>
#include <poll.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <tuple>

#include "io/asio/http_parts.h"
#include "io/asio/sockets.h"

namespace raftd::io::asio {
namespace {

constexpr Duration kPatienceWhenFull = seconds(1);

bool is_waited_at(int listener) {
    pollfd one{listener, POLLIN, 0};
    return ::poll(&one, 1, 0) == 1;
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
    if (conn.phase == HttpConnection::Phase::finishing)
        return now - conn.wrote >= kPatienceWhenFull ? EvictionRank::idle : EvictionRank::responding;
    if (conn.phase != HttpConnection::Phase::asked) return EvictionRank::idle;
    const bool is_stalled = conn.wants_piece && now - conn.since + conn.waited >= kPatienceWhenFull;
    return is_stalled ? EvictionRank::stalled_upload : EvictionRank::never;
}

}  // namespace

void HttpServer::Parts::wait_to_accept() {
    if (std::exchange(accepts, true)) return;
    acceptor.async_wait(Descriptor::wait_read, [this, there = alive](const boost::system::error_code& error) {
        if (!*there) return;
        accepts = false;
        if (!error && listens) accept();
    });
}

void HttpServer::Parts::accept() {
    for (; accepted < kAcceptsPerTurn; ++accepted) {
        SocketAddress address{.bytes = sizeof(sockaddr_storage)};
        const int taken = ::accept4(acceptor.native_handle(), reinterpret_cast<sockaddr*>(&address.storage),
                                    &address.bytes, SOCK_NONBLOCK | SOCK_CLOEXEC);
        if (taken < 0) {
            // The system wants a descriptor before it looks whether there is a connection for it.
            if (errno == EMFILE && !is_waited_at(acceptor.native_handle())) break;
            if (errno == EMFILE && make_room()) continue;
            // Without descriptors the waiting connection stays readable: the next sweep looks again.
            if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM)
                return wait_to_sweep();
            if (errno == EAGAIN || errno == EWOULDBLOCK) break;
            continue;
        }
        if (connections.size() >= options.connections_max && !make_room()) {
            ::close(taken);
            events.emplace_back(HttpDropped{"connection_limit", peer_name(address)});
            continue;
        }
        set_options(taken, ConnClass::client, Duration{});
        auto conn = std::make_shared<HttpConnection>(loop.context(), taken, options.head_bytes_max);
        if (tls) conn->tls = std::make_unique<TlsSession>(tls, TlsSession::Role::accepts_visitors);
        if (tls && certificate) conn->tls->present(*certificate);
        conn->since = now();
        conn->peer = peer_name(address);
        set_owner(*conn, false, conn->peer);
        connections.push_back(conn);
        wait_to_read(conn);
    }
    if (accepted < kAcceptsPerTurn) wait_to_accept();
    wait_to_sweep();
}

void HttpServer::Parts::set_owner(HttpConnection& conn, bool is_authenticated, const std::string& name) {
    conn.owner = owners.try_emplace({is_authenticated, name}, 0).first;
    ++conn.owner->second;
}

void HttpServer::Parts::remove_owner(HttpConnection& conn) {
    if (--conn.owner->second == 0) owners.erase(conn.owner);
}

/// Evicts one connection, and returns false if all are busy with authenticated requests. Within a rank, the
/// victim is the oldest connection of the owner that has the most connections. An eighth of the limit is
/// reserved for unauthenticated connections, so that a new client has time to send its first request.
bool HttpServer::Parts::make_room() {
    const auto unauthenticated =
        std::ranges::count_if(connections, [](const Ptr& conn) { return !conn->is_authenticated(); });
    const bool is_reserve_full = unauthenticated >= options.connections_max / 8;
    const Instant at = now();
    const auto order = [&](const Ptr& conn) {
        return std::tuple(eviction_rank(*conn, at, is_reserve_full), -int64_t{conn->owner->second},
                          conn->is_authenticated() ? conn->since : Instant{});
    };
    const auto victim = std::ranges::min_element(connections, {}, order);
    if (victim == connections.end() || std::get<0>(order(*victim)) == EvictionRank::never) return false;
    drop(*victim, "evicted");
    return true;
}

/// Drops connections until the complete responses that clients have not read fit unread_bytes_max. The
/// connection that has been stalled for the longest time is dropped first.
void HttpServer::Parts::limit_unread_responses() {
    std::vector<Ptr> unread;
    uint64_t bytes = 0;
    for (const Ptr& conn : connections) {
        if (conn->phase != Phase::finishing || conn->output.size() <= kSmallWriteBytes) continue;
        unread.push_back(conn);
        bytes += conn->output.capacity();
    }
    std::ranges::stable_sort(unread, {}, [](const Ptr& conn) { return conn->wrote; });
    for (size_t i = 0; i + 1 < unread.size() && bytes > options.unread_bytes_max; ++i) {
        bytes -= unread[i]->output.capacity();
        drop(unread[i], "not_reading");
    }
}

void HttpServer::Parts::drop(Ptr conn, std::string_view reason) {
    end(conn);
    events.emplace_back(HttpDropped{reason, conn->peer});
}

void HttpServer::Parts::defer(const Ptr& conn) {
    if (!std::exchange(conn->is_deferred, true)) deferred.push_back(conn);
}

void HttpServer::Parts::resume_deferred() {
    reads = 0;
    if (std::exchange(accepted, 0) >= kAcceptsPerTurn && listens) wait_to_accept();
    for (const Ptr& conn : std::exchange(deferred, {})) {
        conn->is_deferred = false;
        if (conn->phase == Phase::head || conn->wants_piece)
            go_on(conn);
        else if (conn->phase != Phase::ended)
            wait_to_read(conn);
    }
}

}  // namespace raftd::io::asio
