// Monotonic time in nanoseconds, for the Raft core. The caller reads the clock and chooses its origin. These types are
// plain values that can be used on any thread.
#pragma once

#include <compare>
#include <cstdint>

namespace raftd {

/// A signed length of time.
struct Duration {
    int64_t ns = 0;

    /// Returns the whole milliseconds, rounded toward zero.
    constexpr int64_t ms() const { return ns / 1'000'000; }
    /// Returns the milliseconds, rounded up, so that a wait does not end early. Requires a duration of at least 0.
    constexpr int64_t ms_rounded_up() const { return (ns + 999'999) / 1'000'000; }
    /// Returns the milliseconds with their fraction, for reports.
    constexpr double fractional_ms() const { return static_cast<double>(ns) / 1e6; }

    auto operator<=>(const Duration&) const = default;
};

/// A point in time on the process's monotonic clock.
struct Instant {
    int64_t ns = 0;

    /// Returns the whole milliseconds since the clock's origin.
    constexpr int64_t ms() const { return Duration{ns}.ms(); }

    auto operator<=>(const Instant&) const = default;
};

/// A deadline that never expires.
inline constexpr Instant kNever{INT64_MAX};
/// Earlier than every other instant. Marks a timer that is not set or an event that has not happened yet.
/// Subtracting it from another instant overflows.
inline constexpr Instant kDistantPast{INT64_MIN};

/// Returns a duration of `n` microseconds.
constexpr Duration microseconds(int64_t n) { return {n * 1'000}; }
/// Returns a duration of `n` milliseconds.
constexpr Duration milliseconds(int64_t n) { return {n * 1'000'000}; }
/// Returns a duration of `n` seconds.
constexpr Duration seconds(int64_t n) { return {n * 1'000'000'000}; }

// Arithmetic on durations and instants. The result must fit in 64 bits of nanoseconds (292 years).
constexpr Duration operator+(Duration a, Duration b) { return {a.ns + b.ns}; }
constexpr Duration operator-(Duration a, Duration b) { return {a.ns - b.ns}; }
constexpr Duration operator*(Duration a, int64_t n) { return {a.ns * n}; }
constexpr Duration operator/(Duration a, int64_t n) { return {a.ns / n}; }
constexpr Instant operator+(Instant a, Duration d) { return {a.ns + d.ns}; }
constexpr Instant operator-(Instant a, Duration d) { return {a.ns - d.ns}; }
constexpr Duration operator-(Instant a, Instant b) { return {a.ns - b.ns}; }

}  // namespace raftd
