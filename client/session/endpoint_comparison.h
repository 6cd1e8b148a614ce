// Decides which cluster a client uses if the user has given several endpoints but no cluster ID. The pool dials all
// endpoints at once, and holds the responses to its handshakes back until they have been compared. Two different IDs
// fail the client for good. A majority does not decide, because the right cluster may be the one that is mostly down.
//
// An endpoint that responds after the comparison is checked against the pin like any other. Single-threaded.
#pragma once

#include <span>

#include "client/session/cluster_pin.h"
#include "client/session/connection_pool.h"

namespace raftd::client {

/// Returns true if the endpoints must be compared before one of them is used.
bool needs_comparison(const SessionOptions& options, const ClusterPin& pin);
/// Returns how long a comparison waits for a silent endpoint at `round_trip` after the first response.
Duration comparison_wait(const SessionOptions& options, std::optional<Duration> round_trip);
/// Returns when the comparison of `links` ends, or kNever if no link has a response to compare.
Instant comparison_deadline(std::span<const ConnectionPool::Link> links, const SessionOptions& options);

/// Ends the comparison of `links` if it is due, and records the result in `pin`. A result that another pool has
/// recorded there takes precedence. After a disagreement, rejects all links. Otherwise closes the links that have
/// responded, except for the first one from the index `first` on.
///
/// Returns that link, whose Link::held_accept the pool must process, or nullptr.
ConnectionPool::Link* finish_comparison(std::span<ConnectionPool::Link> links, size_t first, ClusterPin& pin,
                                        io::Network& network, const SessionOptions& options, Instant now);

}  // namespace raftd::client
