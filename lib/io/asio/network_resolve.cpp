// RealNetwork: connections that wait for a host name lookup (resolver.h).
#include <sys/eventfd.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "io/asio/network.h"
#include "io/asio/resolver.h"
#include "io/lookups.h"

namespace raftd::io::asio {
namespace {

/// Makes the address families alternate, so that a broken family delays the other by only one attempt (RFC 8305,
/// section 4). The first address and the order within each family stay.
void interleave_families(std::vector<SocketAddress>& addresses) {
    for (auto previous = addresses.begin(); previous != addresses.end(); ++previous) {
        const auto other = std::find_if(previous, addresses.end(), [&](const SocketAddress& address) {
            return address.storage.ss_family != previous->storage.ss_family;
        });
        if (other != addresses.end()) std::rotate(previous + 1, other, other + 1);
    }
}

}  // namespace

/// Connects to a numeric host immediately. For a name, starts a lookup and continues in connect_resolved()
/// when the lookup completes or the connection's timer expires.
void RealNetwork::resolve(Connection& conn, const Address& address) {
    conn.untried_addresses = numeric_addresses(address);
    if (!conn.untried_addresses.empty()) return try_next_address(conn);

    if (const int error_number = subscribe(); error_number != 0)
        return disconnect(conn, CloseReason::unreachable, std::strerror(error_number));

    const Resolution known = start_lookup(address);
    std::optional<uint64_t>& awaited = hosts_[address.host].awaited_after;
    if (!awaited) awaited = known.completed_lookups;
    conn.resolving = address;

    // Give up before the caller's own timeout does, so that the caller learns the cause.
    set_timer(conn, lookup_wait(!known.addresses.empty(), options_.connect_timeout * 2 / 3));
}

/// Creates the eventfd that signals completed lookups, on first use. Returns an errno value or 0. A handler
/// posted to the io_context would not make Loop::wait_descriptor() readable.
int RealNetwork::subscribe() {
    if (lookup_signal_.is_open()) return 0;

    const int descriptor = ::eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    if (descriptor < 0) return errno;
    boost::system::error_code error;
    lookup_signal_.assign(descriptor, error);
    if (error) {
        ::close(descriptor);
        return error.value();
    }

    subscribe_to_lookups(descriptor);
    wait_for_lookups();
    return 0;
}

void RealNetwork::wait_for_lookups() {
    lookup_signal_.async_wait(boost::asio::posix::stream_descriptor::wait_read,
                              [this](boost::system::error_code cancelled) {
                                  if (cancelled) return;
                                  eventfd_t count = 0;
                                  (void)::eventfd_read(lookup_signal_.native_handle(), &count);
                                  wait_for_lookups();
                                  handle_completed_lookups();
                              });
}

void RealNetwork::handle_completed_lookups() {
    for (auto& [host, state] : hosts_) {
        if (!state.awaited_after) continue;
        const Resolution result = last_resolution({false, host, "0"});
        if (result.completed_lookups == *state.awaited_after) continue;

        state.awaited_after.reset();
        log_lookup(host, result);
        for (const auto& [id, conn] : connections_)
            if (conn->state == Connection::State::connecting && conn->resolving && conn->resolving->host == host)
                connect_resolved(*conn, CloseReason::unresolved);
    }
}

/// Connects to the last known addresses of the connection's host. If there are none, ends the connection
/// with the reason `failure`.
void RealNetwork::connect_resolved(Connection& conn, CloseReason failure) {
    const Address address = *std::exchange(conn.resolving, std::nullopt);
    Resolution result = last_resolution(address);
    if (!result.error.empty()) log_lookup(address.host, result);
    if (result.addresses.empty())
        return disconnect(conn, failure, std::string(io::text_of(CloseReason::unresolved)) + ": " + result.error);

    conn.untried_addresses = std::move(result.addresses);
    interleave_families(conn.untried_addresses);
    set_timer(conn, options_.connect_timeout);
    try_next_address(conn);
}

/// Logs when the lookups of a host begin to fail and when they succeed again.
void RealNetwork::log_lookup(const std::string& host, const Resolution& result) {
    const bool is_failing = !result.error.empty();
    if (hosts_.at(host).is_failing == is_failing) return;
    hosts_.at(host).is_failing = is_failing;
    if (is_failing)
        LogLine(log_, LogLevel::warn, "lookup_failed")("host", host)("message", result.error)(
            "uses_last_address", !result.addresses.empty());
    else
        LogLine(log_, LogLevel::info, "lookup_recovered")("host", host);
}

}  // namespace raftd::io::asio
