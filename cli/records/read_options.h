// Validates the read flags that `tail` and `get` share.
#pragma once

#include "cli/framework/command.h"
#include "view/records.h"

namespace raftd::cli {

/// Returns a `bad_input` error if --data is combined with text output, where the flag would have no effect.
/// `command` is the command line to show in the hint.
Result<void> check_data_flag(const Context& context, DataEncoding data, const std::string& command);
/// Converts --max-lag to milliseconds, or returns 0 if the flag was not given. Returns a `bad_input` error if
/// the value is out of range, or if the flag is used without --local or with --follow.
Result<uint32_t> parse_max_lag_ms(Duration max_lag, bool local, bool follow);

}  // namespace raftd::cli
