// The files that `append` reads records from.
#pragma once

#include <string>
#include <vector>

#include "cli/framework/command.h"

namespace raftd::cli {

/// Of all files together; 0: not known. Errors: bad_input, before anything is appended.
Result<uint64_t> total_input_bytes(const std::vector<std::string>& files);
/// `append f.txt` appends the name, which isn't what everybody expects: a hint, if there is such a file.
void warn_if_record_is_filename(const Context& context, const std::vector<std::string>& records);

}  // namespace raftd::cli
