#include "daemon/log/disk_forecast.h"

#include <algorithm>
#include <array>
#include <limits>

namespace raftd::daemon {
namespace {

constexpr size_t kTrendSteps = 4;
constexpr Duration kMinute = seconds(60), kHour = kMinute * 60, kDay = kHour * 24;

struct TimeScale {
    Duration period, horizon;
};
/// Four periods of 6 hours cancel out a daily cycle. Periods of a day detect a writer that is active only once a day.
constexpr TimeScale kTimeScales[] = {{seconds(10), kMinute * 15},
                                     {kMinute * 5, kHour * 8},
                                     {kHour, kDay * 2},
                                     {kHour * 6, kDay * 365},
                                     {kDay, kDay * 365}};
/// Other programs often write for some minutes and then clean up, so their growth counts only at the longer scales.
constexpr Duration kOtherFilesHorizonMin = kHour;

double in_seconds(Duration duration) { return static_cast<double>(duration.ns) / 1e9; }

/// Returns the seconds in which `rate` uses up `bytes`, or infinity if the rate is zero.
double seconds_to_use(double bytes, double rate) {
    return rate > 0 ? bytes / rate : std::numeric_limits<double>::infinity();
}

/// Returns the space on the disk that belongs to DiskSample::record_bytes.
uint64_t stored_bytes(const DiskSample& sample) {
    return sample.wal_bytes + sample.snapshot_bytes - sample.exempt_bytes;
}

/// Returns the space that a byte of records takes on the disk, which is less than 1 if the archives compress well.
double compression_ratio(const DiskSample& sample) {
    if (stored_bytes(sample) >= sample.record_bytes) return 1;
    return static_cast<double>(stored_bytes(sample)) / static_cast<double>(sample.record_bytes);
}

/// Returns true if records that use `disk_rate` more bytes of the disk per second will reach a limit before they fill
/// it. Records that grow beyond a limit are kept by rules or holds, or are arriving faster than before.
bool stops_at_limit(const DiskSample& sample, double disk_rate) {
    const auto fits = [&](double bytes) { return bytes > 0 && bytes < static_cast<double>(sample.available_bytes); };
    const auto missing_bytes = static_cast<double>(sample.bytes_until_limit.value_or(0));
    return fits(missing_bytes * compression_ratio(sample)) || fits(sample.seconds_until_limit.value_or(0) * disk_rate);
}

/// Returns true if the records have reached a limit between the samples `before` and `after`.
bool has_reached_limit(const DiskSample& before, const DiskSample& after) {
    return (before.bytes_until_limit != 0u && after.bytes_until_limit == 0u) ||
           (before.seconds_until_limit != 0.0 && after.seconds_until_limit == 0.0);
}

}  // namespace

void GrowthTrend::add(Instant now, double bytes) {
    if (periods_.empty() || now >= periods_.back().start + period_) periods_.push_back({now, bytes});
    periods_.back().bytes_min = std::min(periods_.back().bytes_min, bytes);
    if (periods_.size() > kTrendSteps + 1) periods_.pop_front();
}

double GrowthTrend::bytes_per_second() const {
    if (periods_.size() <= kTrendSteps) return 0;

    std::array<double, kTrendSteps> rates{};
    for (size_t i = 0; i < kTrendSteps; ++i) {
        const Period &from = periods_[i], &to = periods_[i + 1];
        rates[i] = (to.bytes_min - from.bytes_min) / in_seconds(to.start - from.start);
    }

    // rates[1] is the second lowest of the four, so three periods have reached it.
    std::ranges::sort(rates);
    return rates[0] < 0 ? 0 : rates[1];
}

DiskForecast::DiskForecast() {
    for (const auto& [period, horizon] : kTimeScales) {
        const GrowthTrend trend(period);
        scales_.push_back({horizon, trend, trend, trend, trend, trend, trend});
    }
}

void DiskForecast::add(Instant now, const DiskSample& sample) {
    // The growth up to a limit does not predict the growth beyond it.
    if (has_reached_limit(last_, sample))
        for (Scale& scale : scales_) scale.records.clear();
    last_ = sample;

    // Other files occupy the space that is neither free nor used by records. Only differences matter, so the
    // size of the disk is omitted.
    const double other_bytes = -static_cast<double>(sample.free_bytes + sample.wal_bytes + sample.snapshot_bytes);
    for (Scale& scale : scales_) {
        scale.records.add(now, static_cast<double>(sample.record_bytes));
        scale.limit_sum.add(now, sample.limits.sum_bytes);
        scale.other_records.add(now, sample.limits.other_bytes);
        scale.held_records.add(now, sample.limits.held_bytes);
        if (scale.horizon < kOtherFilesHorizonMin) continue;
        scale.exempt_files.add(now, static_cast<double>(sample.exempt_bytes));
        scale.other_files.add(now, other_bytes);
    }
}

double DiskForecast::seconds_until_full(const Scale& scale) const {
    const auto available = static_cast<double>(last_.available_bytes);
    const double ratio = compression_ratio(last_);
    const double record_rate = scale.records.bytes_per_second() * ratio;
    const double own_rate =
        (stops_at_limit(last_, record_rate) ? 0 : record_rate) + scale.exempt_files.bytes_per_second();
    const double other_rate = scale.other_files.bytes_per_second();
    const double at_current_rate = seconds_to_use(available, own_rate + other_rate);

    const double beyond_limits = available - last_.limits.missing_bytes * ratio;
    if (last_.limits.sum_bytes == 0 || beyond_limits <= 0) return at_current_rate;
    // Even if all partitions reach their limits, only new partitions, other records and holds can use the rest.
    const double unlimited_rate = scale.limit_sum.bytes_per_second() + scale.other_records.bytes_per_second() +
                                  scale.held_records.bytes_per_second();
    const double later_rate = std::min(own_rate, unlimited_rate * ratio) + other_rate;
    return std::max(at_current_rate, seconds_to_use(beyond_limits, later_rate));
}

std::optional<Duration> DiskForecast::time_until_full() const {
    if (last_.available_bytes == 0) return std::nullopt;
    // The shortest scale that reaches far enough has the most recent rate.
    for (const Scale& scale : scales_) {
        const double seconds_left = seconds_until_full(scale);
        if (seconds_left <= in_seconds(scale.horizon)) return seconds(static_cast<int64_t>(seconds_left));
    }
    return std::nullopt;
}

}  // namespace raftd::daemon
