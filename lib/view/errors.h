// What an error is called and how a program ends by it: the same words and numbers wherever one is shown.
#pragma once

#include <string_view>

#include "base/result.h"

namespace raftd::view {

/// One table for all commands; `raftctl help exit-codes` prints it.
enum class ExitCode : int {
    success = 0,
    failed = 1,
    usage = 2,        // also bad configuration and bad input
    unreachable = 3,  // no endpoint answered, nothing was sent
    unavailable = 4,  // no leader, no quorum, busy, disk full: nothing happened
    unknown = 5,      // an append may have landed
    not_found = 6,
    conflict = 7,
    damaged = 8,
    denied = 9,
    degraded = 10,
    interrupted = 130,
};
ExitCode to_exit_code(Errc code);
/// The stable word for a code in JSON, e.g. "unavailable".
const char* errc_name(Errc code);
/// Returns the `code` of `error` in a JSON response of the HTTP API.
const char* http_error_code(const Error& error);
/// Returns the `code` of `error` in the JSON output of raftctl, which publishes fewer reasons than the HTTP
/// API.
const char* cli_error_code(const Error& error);
/// Returns the reason whose published name is `name`, or Reason::none if there is none.
Reason parse_reason(std::string_view name);

}  // namespace raftd::view
