// Maps errors to the published error names and exit codes that all programs share.
#pragma once

#include <string_view>

#include "base/result.h"

namespace raftd::view {

/// The exit codes of all commands. `raftctl help exit-codes` lists them.
enum class ExitCode : int {
    success = 0,
    failed = 1,
    usage = 2,        // also invalid configuration or input
    unreachable = 3,  // no endpoint responded, so no request was sent
    unavailable = 4,  // no leader, no quorum, busy or disk full; the request had no effect
    unknown = 5,      // an append may or may not have been committed
    not_found = 6,
    conflict = 7,
    damaged = 8,
    denied = 9,
    degraded = 10,
    interrupted = 130,
};
ExitCode to_exit_code(Errc code);
/// Returns the stable name of `code` that is used in JSON output, such as "unavailable".
const char* errc_name(Errc code);
/// Returns the value of the JSON field `code` for `error` in the HTTP API: the published name of the error's
/// reason, such as "trimmed", or else errc_name().
const char* http_error_code(const Error& error);
/// Returns the value of the JSON field `code` for `error` in the output of raftctl: "usage" or "no_leader"
/// for those two reasons, and otherwise errc_name().
const char* cli_error_code(const Error& error);
/// Returns the reason whose published name is `name`, or Reason::none if there is none.
Reason parse_reason(std::string_view name);

}  // namespace raftd::view
