// Splits a date and a time of day, as people and common programs write them, into their parts. Each part is recognized
// by its shape and may appear only once, so the order that a program prefers does not matter. A form whose parts could
// be confused, such as 01/02/2026, is refused. Pure.
//
// Read next: view/location.h, which applies the time zone and the clock.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/result.h"

namespace raftd::view {

/// The parts of a written time. The day may not exist in the month, and the weekday may belong to another day.
struct WrittenTime {
    std::optional<int> year;
    unsigned month = 0, day = 0;      // count from 1
    std::optional<unsigned> weekday;  // 0 is Sunday
    int time_of_day_ms = 0;
    std::optional<int> offset_s;  // east of UTC; absent for a local time
    std::string zone_name;        // an abbreviation in lowercase, if the text has one instead of an offset
};

/// Parses a time in one of these forms, or in a mixture of them:
///
///     2026-11-20                                   2026/11/20 10:00:30
///     2026-11-20T10:00[:30[.250]][Z|+01[:00]]      2026-11-20 10:00:30.25 +0100 CET m=+0.1
///     20261120T100030Z                             Fri Nov 20 10:00:30 AM CET 2026
///     Fri, 20 Nov 2026 10:00:30 GMT                Fri Nov 20 2026 10:00:30 GMT+0100 (Central European Time)
///     Nov 20 10:00:30
///
/// Only a time without a zone may omit the year. Fails with Errc::bad_input and no hint.
Result<WrittenTime> parse_written_time(std::string_view text);

/// Converts a fraction of a second, such as `.5` or `,250999`, to whole milliseconds. Returns 0 for an empty `text`,
/// and std::nullopt for a malformed one.
std::optional<int> parse_fraction_ms(std::string_view text);

}  // namespace raftd::view
