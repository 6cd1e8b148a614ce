// Monotonic time in nanoseconds, as opposed to the wall time in EntryHeader::timestamp_ms and in log
// messages.
#pragma once

#include <compare>
#include <cstdint>

namespace raftd {

/// A signed length of time.
struct Duration {
    int64_t ns = 0;
    auto operator<=>(const Duration&) const = default;
};

/// A point in time on the process's monotonic clock.
struct Instant {
    int64_t ns = 0;
    auto operator<=>(const Instant&) const = default;
};

/// A deadline that never expires.
inline constexpr Instant kNever{INT64_MAX};
/// Earlier than every other instant. Marks a timer that is not set or an event that has not happened yet.
/// Subtracting it from another instant overflows.
inline constexpr Instant kDistantPast{INT64_MIN};

constexpr Duration microseconds(int64_t n) { return {n * 1'000}; }
constexpr Duration milliseconds(int64_t n) { return {n * 1'000'000}; }
constexpr Duration seconds(int64_t n) { return {n * 1'000'000'000}; }
constexpr Duration operator+(Duration a, Duration b) { return {a.ns + b.ns}; }
constexpr Duration operator-(Duration a, Duration b) { return {a.ns - b.ns}; }
constexpr Duration operator*(Duration a, int64_t n) { return {a.ns * n}; }
constexpr Duration operator/(Duration a, int64_t n) { return {a.ns / n}; }
constexpr Instant operator+(Instant a, Duration d) { return {a.ns + d.ns}; }
constexpr Instant operator-(Instant a, Duration d) { return {a.ns - d.ns}; }
constexpr Duration operator-(Instant a, Instant b) { return {a.ns - b.ns}; }

}  // namespace raftd
