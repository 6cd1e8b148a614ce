// Formats the `raftctl cursor set` command that error hints suggest.
#pragma once

#include <string>

#include "base/shell_quote.h"

namespace raftd {

/// Returns the shell command that moves the cursor `name` to `lsn`. `flags` is empty or starts with a space. A name
/// that starts with `-` has to follow `--`, so the flags come first in that case.
inline std::string cursor_set_command(const std::string& name, const std::string& lsn, const std::string& flags = {}) {
    const std::string arguments = " " + shell_quote(name) + " " + lsn;
    return "raftctl cursor set" + (name.starts_with('-') ? flags + " --" + arguments : arguments + flags);
}

}  // namespace raftd
