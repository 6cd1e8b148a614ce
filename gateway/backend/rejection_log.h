// Counts the requests and connections that the gateway rejects, and logs them with a rate limit.
#pragma once

#include <map>
#include <string>
#include <string_view>

#include "base/log.h"
#include "raftd/instant.h"

namespace raftd::gateway {

/// Describes a rejected request or a dropped connection.
struct Rejection {
    std::string_view reason;  // from a small fixed set, because it becomes a metric label
    std::string_view peer;
    std::string_view caller = {}, request = {}, detail = {};  // may be empty
};

/// Counts rejections by reason and writes them to the log with a rate limit.
class RejectionLog {
public:
    /// The count and the rate limiter state for one reason.
    struct Counter {
        uint64_t total = 0;
        uint64_t suppressed = 0;  // rejections not logged since the last log line
        uint32_t lines = 0;       // lines logged in the current interval
        Instant interval_end = kDistantPast;
    };

    /// If `log` is null, rejections are only counted.
    explicit RejectionLog(LogSink* log) : log_(log) {}

    /// Counts the rejection and logs it unless the rate limit is reached. Each reason has its own rate limit,
    /// so a flood does not hide other reasons.
    void add(Instant now, const Rejection& rejection) {
        Counter& counter = by_reason_[std::string(rejection.reason)];
        ++counter.total;

        if (now >= counter.interval_end) {
            counter.interval_end = now + kInterval;
            counter.lines = 0;
        }
        if (log_ == nullptr || counter.lines == kLinesPerInterval) {
            ++counter.suppressed;
            return;
        }

        ++counter.lines;
        LogLine line(*log_, LogLevel::warn, "rejected");
        line("reason", rejection.reason)("peer", rejection.peer);
        if (!rejection.caller.empty()) line("caller", rejection.caller);
        if (!rejection.request.empty()) line("request", rejection.request);
        if (!rejection.detail.empty()) line("message", rejection.detail.substr(0, kDetailBytesMax));
        if (counter.suppressed > 0) line("suppressed", counter.suppressed);
        counter.suppressed = 0;
    }
    const std::map<std::string, Counter>& by_reason() const { return by_reason_; }

private:
    static constexpr Duration kInterval = seconds(10);
    static constexpr uint32_t kLinesPerInterval = 5;
    static constexpr size_t kDetailBytesMax = 300;

    LogSink* const log_;
    std::map<std::string, Counter> by_reason_;
};

}  // namespace raftd::gateway
