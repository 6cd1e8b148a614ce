#include "io/asio/server_limits.h"

#include <algorithm>
#include <map>
#include <numeric>

namespace raftd::io::asio {

void RefusalLog::add(LogSink& log, Instant now, const Entry& entry) {
    if (now < next_line_at_) {
        ++suppressed_;
        return;
    }

    LogLine line(log, LogLevel::warn, entry.event);
    line("peer", entry.peer)("message", entry.message);
    if (suppressed_ > 0) line("suppressed", suppressed_);
    next_line_at_ = now + seconds(1);
    suppressed_ = 0;
}

std::vector<size_t> choose_slow_readers(const std::vector<Backlog>& backlogs, uint64_t bytes_max) {
    uint64_t total = 0;
    std::map<uint64_t, uint64_t> bytes_of_client;
    for (const Backlog& backlog : backlogs) {
        total += backlog.bytes;
        bytes_of_client[backlog.client] += backlog.bytes;
    }
    if (total <= bytes_max) return {};

    const auto rank = [&](size_t position) {
        const Backlog& backlog = backlogs[position];
        const bool has_majority = backlog.bytes != 0 && bytes_of_client[backlog.client] > total / 2;
        const auto stalled_ns = static_cast<double>(backlog.stalled_for.ns + 1);
        return std::pair(has_majority, static_cast<double>(backlog.bytes) * stalled_ns);
    };
    std::vector<size_t> order(backlogs.size());
    std::iota(order.begin(), order.end(), 0);
    std::ranges::sort(order, std::greater(), rank);

    size_t count = 0;
    for (; total > bytes_max; ++count) total -= backlogs[order[count]].bytes;
    order.resize(count);
    return order;
}

std::vector<size_t> SendBufferLimit::enforce(const std::vector<Backlog>& measured) {
    std::vector<size_t> victims = choose_slow_readers(measured, bytes_max_ / 8 * 7);
    estimate_ = 0;
    for (const Backlog& backlog : measured) estimate_ += backlog.bytes;
    for (const size_t victim : victims) estimate_ -= measured[victim].bytes;
    return victims;
}

void HandshakeMonitor::add(const std::string& peer, Duration spent, Instant now) {
    constexpr Duration kPeriod = seconds(1);
    if (now - period_started_at_ >= kPeriod) {
        period_started_at_ = now;
        spent_ = {};
    }

    const bool was_flooded = spent_ > kPeriod / 4;
    spent_ = spent_ + spent;
    if (was_flooded || spent_ <= kPeriod / 4) return;

    // The step that crosses the limit is a sample, so the address that takes most of the time is logged most often. The
    // alarm names no address, because a flood from several would never form a streak.
    LogLine(log_, LogLevel::warn, "handshake_flood")("peer", peer);
    delays_.add("handshakes", {.name = "unauthenticated"});
}

}  // namespace raftd::io::asio
