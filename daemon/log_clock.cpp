#include "daemon/log_clock.h"

#include <algorithm>
#include <cstdlib>

#include "base/format.h"

namespace raftd::daemon {
namespace {

int64_t to_milliseconds(Duration duration) { return duration.ns / 1'000'000; }

/// Clamps an untrusted clock reading so that differences between readings cannot overflow.
int64_t clamp_wall_ms(uint64_t wall_ms) {
    constexpr uint64_t kWallMsMax = uint64_t{1} << 52;
    return static_cast<int64_t>(std::min(wall_ms, kWallMsMax));
}

}  // namespace

LogClock::LogClock(NodeId self, Duration skew_max, Duration reading_age_max)
    : self_(self), skew_max_(skew_max), reading_age_max_(reading_age_max) {}

void LogClock::set_members(const Configuration& members) {
    members_ = members;
    evaluated_at_.reset();
}

void LogClock::record_reading(NodeId from, uint64_t wall_ms, Instant now) {
    Reading reading{from, clamp_wall_ms(wall_ms), now};
    evaluated_at_.reset();
    for (Reading& existing : readings_)
        if (existing.from == from) {
            existing = reading;
            return;
        }
    readings_.push_back(reading);
}

/// Returns the voter's clock minus the local clock, or std::nullopt without a recent reading. The reading is
/// extrapolated with the monotonic clock, so a jump of the local clock is detected before the next response
/// arrives. The network delay is unknown and makes the voter's clock appear slightly behind.
std::optional<int64_t> LogClock::offset_of(NodeId voter, Instant now, int64_t wall_ms) const {
    if (voter == self_) return 0;
    for (const Reading& reading : readings_)
        if (reading.from == voter && now - reading.at <= reading_age_max_)
            return reading.wall_ms + to_milliseconds(now - reading.at) - wall_ms;
    return std::nullopt;
}

bool LogClock::has_recent_majority(const std::vector<Member>& voter_set, Instant now, int64_t wall_ms) const {
    size_t voters = 0, recent = 0;
    for (const Member& member : voter_set) {
        if (member.learner) continue;
        ++voters;
        recent += offset_of(member.id, now, wall_ms).has_value();
    }
    return recent * 2 > voters;
}

void LogClock::evaluate(Instant now, int64_t wall_ms) {
    if (evaluated_at_ == std::pair{now, wall_ms}) return;
    evaluated_at_ = {now, wall_ms};
    offsets_.assign(1, {self_, 0});  // included even as a non-voter, since it supplies the timestamps
    for (const auto* voter_set : {&members_.current, &members_.incoming})
        for (const Member& member : *voter_set) {
            if (member.learner || member.id == self_) continue;
            bool seen = std::ranges::count(offsets_, member.id, &ClockOffset::member) != 0;
            auto ms = offset_of(member.id, now, wall_ms);
            if (ms && !seen) offsets_.push_back({member.id, *ms});
        }
    auto [low, high] = std::ranges::minmax_element(offsets_, {}, &ClockOffset::ms);
    if (high->ms - low->ms > to_milliseconds(skew_max_)) {
        agreement_ = Agreement::skewed;
        return;
    }
    bool majority = has_recent_majority(members_.current, now, wall_ms) &&
                    (!members_.is_joint() || has_recent_majority(members_.incoming, now, wall_ms));
    agreement_ = majority ? Agreement::agreed : Agreement::no_quorum;
}

LogTime LogClock::next_timestamp(Instant now, int64_t wall_ms, uint64_t newest_ms) {
    wall_ms = clamp_wall_ms(static_cast<uint64_t>(std::max<int64_t>(wall_ms, 0)));
    evaluate(now, wall_ms);
    if (newest_ms != newest_ms_) {  // another leader appended, or the log was truncated
        anchor_ms_ = newest_ms;
        anchor_at_ = now;
    }
    if (agreement_ == Agreement::agreed) {
        newest_ms_ = std::max(newest_ms, static_cast<uint64_t>(wall_ms));
        anchor_ms_ = newest_ms_;
        anchor_at_ = now;
    } else {
        uint64_t elapsed_ms = static_cast<uint64_t>(to_milliseconds(now - anchor_at_));
        newest_ms_ = std::max(newest_ms, anchor_ms_ + elapsed_ms);
    }
    return LogTime{newest_ms_};
}

void LogClock::update_alarm(Instant now, int64_t wall_ms) {
    evaluate(now, clamp_wall_ms(static_cast<uint64_t>(std::max<int64_t>(wall_ms, 0))));
    if (agreement_ != Agreement::skewed) return clear_alarm();
    if (!skewed_since_) skewed_since_ = now;
    if (now - *skewed_since_ >= reading_age_max_) alarm_ = outlier();
}

void LogClock::clear_alarm() {
    skewed_since_.reset();
    alarm_.reset();
}

/// Returns the clock that is farthest from the median of the other clocks. For an even count, the median is
/// the range between the middle two. Ties are resolved against the remote clock.
ClockSkew LogClock::outlier() const {
    ClockSkew worst;
    std::vector<int64_t> others;
    for (const ClockOffset& offset : offsets_) {
        others.clear();
        for (const ClockOffset& other : offsets_)
            if (other.member != offset.member) others.push_back(other.ms);
        std::sort(others.begin(), others.end());
        int64_t low = others[(others.size() - 1) / 2], high = others[others.size() / 2];
        int64_t distance = offset.ms - std::clamp(offset.ms, low, high);
        bool tie = std::abs(distance) == std::abs(worst.difference_ms) && worst.member == self_;
        if (std::abs(distance) > std::abs(worst.difference_ms) || tie) worst = {offset.member, distance};
    }
    return worst;
}

std::string text_of(const ClockSkew& skew, const std::string& name) {
    std::string sign = skew.difference_ms < 0 ? "-" : "+";
    int64_t seconds = (std::abs(skew.difference_ms) + 500) / 1000;
    return fmt::format("member={} difference={}{}s", name, sign, seconds);
}

}  // namespace raftd::daemon
