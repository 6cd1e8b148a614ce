// Identifies the user at the other end of a TCP connection. The cluster sees only kvd's own user or certificate, so kvd
// itself has to keep other users from reading and writing the log through it.
#pragma once

#include <sys/types.h>

#include <optional>

namespace kv {

/// Returns the user who has connected to the accepted socket `fd`, according to sock_diag(7). Returns std::nullopt if
/// the caller is on another machine or in another container, or has already closed its socket.
std::optional<uid_t> find_caller(int fd);

}  // namespace kv
