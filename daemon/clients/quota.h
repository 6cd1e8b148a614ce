// Fair sharing of limited slots such as connections, tails and backups. No client may use more slots than
// remain free for the others, and extra slots are reserved for admin.sock. A client is identified by its
// certificate, or by its connection if it has no certificate.
#pragma once

#include <algorithm>
#include <cstdint>

namespace raftd::daemon {

/// The slots that one client uses across all its connections.
struct ClientUsage {
    uint32_t connections = 0, tails = 0;
};

/// The usage and the limit of one kind of slot.
struct Quota {
    uint64_t own_used, total_used;  // by the requesting client, and by all clients
    uint64_t limit;
};
inline constexpr uint64_t kAdminReserve = 16;  // slots above the limit, for admin.sock

/// Returns true if the client may use another slot. A client that already has slots must have fewer than
/// remain free. If `admin` is true, only the total counts, and it may exceed the limit by kAdminReserve.
constexpr bool has_capacity(const Quota& quota, bool admin) {
    if (admin) return quota.total_used < quota.limit + kAdminReserve;
    return quota.total_used < quota.limit && (quota.own_used == 0 || quota.own_used < quota.limit - quota.total_used);
}

/// Returns the number of slots at which has_capacity() refuses the client, given what the other clients use. The
/// result is at least 2, because a client's first slot is subject only to the total limit.
constexpr uint64_t own_limit(const Quota& quota) {
    const uint64_t others = std::min(quota.total_used - quota.own_used, quota.limit);
    return std::max<uint64_t>((quota.limit - others + 1) / 2, 2);
}

}  // namespace raftd::daemon
