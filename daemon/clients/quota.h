// How clients share connections, tails, backups and the like: no client takes more than it leaves to all
// others, and an operator on admin.sock finds a place when the clients have taken them all. A client is a
// certificate, or without one a connection.
#pragma once

#include <cstdint>

namespace raftd::daemon {

/// What one client has, all its connections together.
struct ClientUsage {
    uint32_t connections = 0, tails = 0;
};

struct Quota {
    uint64_t own_used, total_used;  // taken
    uint64_t limit;
};
inline constexpr uint64_t kAdminReserve = 16;  // beyond the limit

/// Whether one more may be taken.
constexpr bool has_capacity(const Quota& quota, bool admin) {
    if (admin) return quota.total_used < quota.limit + kAdminReserve;
    return quota.total_used < quota.limit &&
           (quota.own_used == 0 || quota.own_used < quota.limit - quota.total_used);
}

}  // namespace raftd::daemon
