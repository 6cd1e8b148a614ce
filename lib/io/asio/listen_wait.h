// Waits at startup until a server's addresses exist. After a power failure, a machine may boot before its
// name server responds or before its network interface has an address. Neither is a configuration error.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "io/asio/loop.h"

namespace raftd::io::asio {

/// Runs `loop` until the host of each HOST:PORT in `addresses` resolves to an address of this machine, and
/// reports the cause of any delay to the log and the service manager. Other errors, such as a port that is in
/// use, are left to listen().
///
/// Returns the events that arrived in the meantime, which the caller must pass to its handler. Returns
/// std::nullopt if the process was asked to stop.
std::optional<std::vector<Event>> wait_for_listen_addresses(Loop& loop, const std::vector<std::string>& addresses);

}  // namespace raftd::io::asio
