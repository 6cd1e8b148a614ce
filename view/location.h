// Parses the locations and timestamps that users supply on the command line and in HTTP requests.
#pragma once

#include <string_view>

#include "base/result.h"
#include "raftd/types.h"

namespace raftd::view {

/// The result of parse_location().
struct ParsedLocation : Location {
    bool is_local_time = false;  // the time had no zone, so its meaning depends on the local time zone
    bool is_relative = false;    // the time was given relative to now
    uint64_t now_ms = 0;         // the time from which a relative time counts back
};
/// Parses a location such as `17`, `first`, `end`, `@TIME` or `-2h` (two hours before `now_ms`; the minus sign is
/// optional). A number is a Position. Fails with Errc::bad_input and a hint that lists the valid forms.
Result<ParsedLocation> parse_location(std::string_view text, int64_t now_ms);
/// Returns `given`, except that a relative time counts back from `log_time_ms` if that is earlier than the caller's
/// clock. A trim uses this, so that a fast clock does not delete records that are too young.
Location limit_by_log_time(const ParsedLocation& given, uint64_t log_time_ms);

/// The result of parse_timestamp().
struct ParsedTime {
    int64_t ms = 0;              // milliseconds since the Unix epoch
    bool is_local_time = false;  // the text had no time zone
};
/// Parses `1732100000[.5]` (seconds since the Unix epoch), `2026-11-20`, or
/// `2026-11-20T10:00[:30[.250]][Z|+01:00]` (RFC 3339; a space may replace the T). A time without a zone is
/// local time. Fails with Errc::bad_input if the text is malformed, the date is before 1970, or the seconds have 6 to
/// 8 digits and so resemble a date.
Result<ParsedTime> parse_timestamp(std::string_view text);
/// Parses `text` like parse_timestamp() and returns milliseconds since the Unix epoch.
Result<int64_t> parse_time_ms(std::string_view text);
/// Formats milliseconds since the Unix epoch as an RFC 3339 time in UTC, such as `2026-11-20T10:00:30.250Z`.
std::string format_time_ms(int64_t time_ms);

}  // namespace raftd::view
