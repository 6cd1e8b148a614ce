// The rule that ends a following read at a time. On a quiet log, no later record shows that the time is over, so the
// reader asks the leader for the log's clock, which may differ from the reader's own. Single-threaded.
#pragma once

#include <algorithm>
#include <optional>

#include "client/admin.h"

namespace raftd::client {

/// The pause after a query of the log's clock has failed.
inline constexpr Duration kClockRetryPause = seconds(1);

/// Returns how long a reader waits before it queries the log's clock again, which has shown `log_ms`. Returns
/// std::nullopt if the log has all records up to the time `to_ms`.
inline std::optional<Duration> find_wait_for_time(uint64_t to_ms, uint64_t log_ms) {
    constexpr uint64_t kCommitMarginMs = 1000;  // A record is committed somewhat later than its timestamp.
    constexpr uint64_t kWaitMsMax = 60'000;     // The log's clock can jump.
    if (log_ms > to_ms + kCommitMarginMs) return std::nullopt;
    return milliseconds(static_cast<int64_t>(std::min(to_ms + kCommitMarginMs + 1 - log_ms, kWaitMsMax)));
}

/// Applies find_wait_for_time() for a reader that may block.
class LogClock {
public:
    /// Returns true if the log is known to have all records up to the time `to_ms`. Blocks only if a query is due.
    bool has_passed(Admin& admin, uint64_t to_ms) {
        if (admin.now() < query_at_) return false;
        const Result<TrimEstimate> log = admin.estimate_trim(Lsn{});
        const std::optional<Duration> wait = log ? find_wait_for_time(to_ms, log->time_ms) : kClockRetryPause;
        query_at_ = admin.now() + wait.value_or(kClockRetryPause);
        return !wait;
    }

private:
    Instant query_at_{};
};

}  // namespace raftd::client
