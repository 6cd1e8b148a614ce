// A place in the log as people write it: an LSN, an end, or a time.
#pragma once

#include <string_view>

#include "base/instant.h"
#include "base/result.h"

namespace raftd::view {

struct LogPosition {
    enum class Kind : uint8_t { lsn, first, end, time } kind = Kind::first;
    uint64_t value = 0;          // LSN, or milliseconds since 1970
    bool is_local_time = false;  // a time without a zone: another moment on a machine in another zone
    bool is_relative = false;    // a time before now
};
/// `17`, `first`, `end`, `@TIME`, `-2h` (before `now_ms`; `2h` is the same). Errors: bad_input, with what is
/// wrong and the forms there are.
Result<LogPosition> parse_position(std::string_view text, int64_t now_ms);

struct ParsedTime {
    int64_t ms = 0;  // since 1970
    bool is_local_time = false;
};
/// What is meant by `1732100000[.5]` (seconds since 1970), `2026-11-20`,
/// `2026-11-20T10:00[:30[.250]][Z|+01:00]` (RFC 3339; a space for the T). Without a zone it is local time.
/// Errors: bad_input, with what is wrong; none before 1970.
Result<ParsedTime> parse_timestamp(std::string_view text);
Result<int64_t> parse_time_ms(std::string_view text);

}  // namespace raftd::view
