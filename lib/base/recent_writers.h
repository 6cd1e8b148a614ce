// Finds the clients that have added the most bytes to the log in the last hour, so that an operator can see who fills
// the disks. Members and gateways each count what they know, and view/writers.h adds their results. The memory is
// bounded however many clients there are. Single-threaded.
#pragma once

#include <array>
#include <cstdint>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "raftd/instant.h"

namespace raftd {

/// The most writers that a process reports, and that the metrics have a series for.
inline constexpr size_t kReportedWritersMax = 10;

/// What one client has written.
struct ClientBytes {
    std::string client;
    uint64_t bytes = 0;
    bool operator==(const ClientBytes&) const = default;
};

/// Returns the kReportedWritersMax clients in `totals` that have the most bytes, largest first.
std::vector<ClientBytes> rank_writers(const std::map<std::string, uint64_t>& totals);

/// Counts bytes by client. A count is never too high. It is too low only if more than kClientsMax clients write within
/// one period, and then by at most 1/kClientsMax of that period's bytes (the Space-Saving algorithm).
class RecentWriters {
public:
    static constexpr size_t kClientsMax = 128, kPeriods = 6;
    static constexpr Duration kPeriod = seconds(600);

    /// Records that `client` has written `bytes`. `now` must not decrease from one call to the next.
    void add(Instant now, std::string_view client, uint64_t bytes);
    /// Returns rank_writers() for the current period and those before it, which cover 50 to 60 minutes.
    std::vector<ClientBytes> largest(Instant now) const;

private:
    struct Count {
        uint64_t bytes = 0;
        uint64_t inherited = 0;  // the weight of the count that this one has replaced

        uint64_t weight() const { return bytes + inherited; }
    };
    struct Period {
        uint64_t number = 0;
        std::map<std::string, Count, std::less<>> counts;

        Count& find_or_add(std::string_view client);
    };

    std::array<Period, kPeriods> periods_;  // by number modulo kPeriods
};

}  // namespace raftd
