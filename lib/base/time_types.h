// The two kinds of calendar time (docs/internals/design.md#log-time). Both count milliseconds since the Unix epoch, but
// they can differ by any amount, so the types cannot be compared or assigned to each other. Wire formats store plain
// integers. These values can be used on any thread.
#pragma once

#include <cstdint>

#include "raftd/types.h"

namespace raftd {

/// A reading of one machine's clock, which may be wrong and may jump in either direction.
enum class WallTime : uint64_t {};
/// The time of a log entry. It never decreases along the log. Only daemon::LogClock issues new values.
enum class LogTime : uint64_t {};

/// A log time that is later than every entry.
inline constexpr LogTime kEndOfTime{UINT64_MAX};

/// Returns the wall time `ms` after the Unix epoch, limited to a range in which differences cannot overflow.
constexpr WallTime wall_time_at(int64_t ms) {
    constexpr int64_t kMsMax = int64_t{1} << 52;
    if (ms < 0) return {};
    return WallTime{static_cast<uint64_t>(ms < kMsMax ? ms : kMsMax)};
}
/// Returns `time` as a signed number, for formatting and for differences that may be negative.
constexpr int64_t unix_ms(WallTime time) { return static_cast<int64_t>(time); }

/// Returns the log time that an entry gets at `time` while log time follows that clock. Each caller must either know
/// that it does (state::ClockHistory) or tolerate any error.
constexpr LogTime log_time_if_in_sync(WallTime time) { return LogTime{raw(time)}; }
/// Returns the inverse of log_time_if_in_sync(), which has the same condition.
constexpr WallTime wall_time_if_in_sync(LogTime time) { return WallTime{raw(time)}; }

}  // namespace raftd
