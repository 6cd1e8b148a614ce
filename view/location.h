// Parses the locations and timestamps that users supply on the command line and in HTTP requests.
#pragma once

#include <string_view>

#include "base/result.h"
#include "raftd/types.h"

namespace raftd::view {

/// The result of parse_location().
struct ParsedLocation : Location {
    bool is_local_time = false;  // the time had no offset, so its meaning depends on the local time zone
    bool is_relative = false;    // the time was given relative to now
    uint64_t now_ms = 0;         // the time from which a relative time counts back
};
/// Parses a location such as `17`, `first`, `end`, `@TIME` or `-2h` (two hours before `now_ms`; the minus sign is
/// optional). A number is a Position. TIME is a Unix time such as `1732100000[.5]` or `1732100000500`, or a text for
/// parse_written_time(), which is local time if it has no zone. `now_ms` must be the real time, because a Unix time
/// that is far ahead of it is refused. Fails with Errc::bad_input and a hint.
Result<ParsedLocation> parse_location(std::string_view text, int64_t now_ms);
/// Returns `given`, except that a relative time counts back from `log_time_ms` if that is earlier than the caller's
/// clock. A trim uses this, so that a fast clock does not delete records that are too young.
Location limit_by_log_time(const ParsedLocation& given, uint64_t log_time_ms);

/// Parses a time that a program has stored or sent, and returns milliseconds since the Unix epoch. Accepts the forms of
/// parse_written_time() that have a year. Use parse_location() for what a user has typed.
Result<int64_t> parse_time_ms(std::string_view text);
/// Formats milliseconds since the Unix epoch as an RFC 3339 time in UTC, such as `2026-11-20T10:00:30.250Z`.
std::string format_time_ms(int64_t time_ms);

}  // namespace raftd::view
