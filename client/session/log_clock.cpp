#include "client/session/log_clock.h"

#include <algorithm>

#include "proto/control.pb.h"

namespace raftd::client {
namespace {

constexpr uint64_t kCommitMarginMs = 1000;  // A record is committed somewhat later than its timestamp.
constexpr uint64_t kWaitMsMin = 100;        // The log's clock can stand still,
constexpr uint64_t kWaitMsMax = 60'000;     // and it can jump.
constexpr Duration kClockRetryPause = seconds(1);

}  // namespace

bool LogClock::has_passed(uint64_t to_ms, Instant since) {
    if (read_at_ < since) {
        query_at_ = std::min(query_at_, since);
        return false;
    }
    if (to_ms < complete_ms_) return true;

    const uint64_t wait_ms = std::clamp(to_ms - complete_ms_, kWaitMsMin, kWaitMsMax);
    query_at_ = std::min(query_at_, read_at_ + milliseconds(static_cast<int64_t>(wait_ms)));
    return false;
}

bool LogClock::on_frame(const io::Frame& frame, Instant now) {
    if (!call_.on_frame(frame, now)) return false;
    const Instant sent_at = call_.sent_at();
    const std::optional<LeaderResponse> response = call_.take_response();
    if (!response) return true;

    query_at_ = kNever;  // The readers that still wait will ask again.
    if (!response->retention) {
        retry_at_ = now + kClockRetryPause;
        return true;
    }

    read_at_ = sent_at;
    complete_ms_ = std::max(response->retention->time_ms(), kCommitMarginMs) - kCommitMarginMs;
    return true;
}

void LogClock::run(Instant now) {
    if (!call_.is_active() && now >= deadline()) {
        pb::Request request;
        request.mutable_retention();
        call_.start(request.SerializeAsString());
    }
    call_.run(now);
}

}  // namespace raftd::client
