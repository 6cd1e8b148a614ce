// Host name lookups, shared by all loops of a process and governed by lib/io/lookups.h. Each lookup runs on a
// detached thread of its own, so a slow name delays neither other names nor the exit of the process. All
// functions are thread-safe.
#pragma once

#include <string>
#include <vector>

#include "io/asio/sockets.h"

namespace raftd::io::asio {

/// How long a blocking caller waits for a name without known addresses. The C library needs 5 s to give up on
/// one name server and try the next.
inline constexpr Duration kBlockingLookupWait = seconds(6);

/// What the process currently knows about one host.
struct Resolution {
    std::vector<SocketAddress> addresses;  // of the last successful lookup, with the requested port
    std::string error;                     // why lookups currently fail or stall; empty if they work
    uint64_t completed_lookups = 0;
};

/// Returns the current knowledge about the host of `address`, without starting a lookup or blocking.
Resolution last_resolution(const Address& address);
/// Starts a lookup of the host of `address`, unless the host is numeric or a lookup is already in flight.
/// Returns the knowledge from before that lookup, without blocking.
Resolution start_lookup(const Address& address);
/// Starts or joins a lookup and blocks until it completes or has been in flight for `timeout`. If the host
/// has known addresses, the timeout is shortened by lookup_wait().
Resolution resolve_blocking(const Address& address, Duration timeout);

/// Increments the eventfd `descriptor` whenever a lookup completes, until unsubscribe_from_lookups().
void subscribe_to_lookups(int descriptor);
/// Ends a subscription. The caller may close `descriptor` as soon as this function returns.
void unsubscribe_from_lookups(int descriptor);

}  // namespace raftd::io::asio
