// What flags about reading mean together, for tail and get.
#pragma once

#include "cli/framework/command.h"
#include "view/records.h"

namespace raftd::cli {

/// --data would be ignored with text. `command`: for the hint. Errors: bad_input.
Result<void> check_data_flag(const Context& context, DataEncoding data, const std::string& command);
/// What --max-lag means for the client. Errors: bad_input (without --local, or when following).
Result<uint32_t> parse_max_lag_ms(Duration max_lag, bool local, bool follow);

}  // namespace raftd::cli
