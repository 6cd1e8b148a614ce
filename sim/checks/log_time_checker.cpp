#include "sim/checks/log_time_checker.h"

#include <algorithm>

#include "base/format.h"

namespace raftd::sim {
namespace {

// A frame may be delayed by a minute and then reports a clock reading of that age. The allowed skew also
// covers clock_skew_max and the drift between clocks during the delay.
constexpr Duration kResponseAgeMax = seconds(65);
constexpr int64_t kSkewMsMax = 120'000;
// An upper bound on the rate of a machine's monotonic clock relative to virtual time.
constexpr int64_t kRateMax = 2;
constexpr int64_t kJumpMsMin = 1000;

}  // namespace

bool LogTimeChecker::has_shown(const ClockModel& clock, uint64_t timestamp_ms) const {
    Instant now = kernel_.now();
    int64_t since_start = kWallStartMs + clock.local_time(now).ns / 1'000'000;
    auto is_near = [&](int64_t offset_ms) {
        return std::abs(since_start + offset_ms - static_cast<int64_t>(timestamp_ms)) <= kSkewMsMax;
    };
    return is_near(clock.wall_offset_ms) ||
           std::ranges::any_of(clock.past_offsets, [&](const ClockModel::PastOffset& past) {
               return now - past.until <= kResponseAgeMax && is_near(past.wall_offset_ms);
           });
}

std::optional<std::string> LogTimeChecker::check_timestamp(uint64_t timestamp_ms, uint64_t previous_ms,
                                                           Instant previous_at,
                                                           const std::function<std::vector<uint32_t>()>& voters) const {
    if (timestamp_ms < previous_ms)
        return fmt::format("created an entry with timestamp {} after an entry with timestamp {}", timestamp_ms,
                           previous_ms);
    int64_t elapsed_ms = (kernel_.now() - previous_at).ns / 1'000'000;
    if (timestamp_ms - previous_ms <= static_cast<uint64_t>(elapsed_ms * kRateMax + kJumpMsMin)) return std::nullopt;
    if (clocks_.empty()) return std::nullopt;
    const std::vector<uint32_t> voter_list = voters();
    auto agreeing = static_cast<size_t>(std::ranges::count_if(
        voter_list, [&](uint32_t number) { return has_shown(*clocks_[number - 1], timestamp_ms); }));
    if (agreeing * 2 > voter_list.size()) return std::nullopt;
    return fmt::format("advanced the log's timestamp by {} ms within {} ms, but only {} of {} clocks agree",
                       timestamp_ms - previous_ms, elapsed_ms, agreeing, voter_list.size());
}

}  // namespace raftd::sim
