// Runs the shell commands that the user supplies, such as a command that prints credentials. All calls block.
#pragma once

#include <sys/types.h>

#include <array>
#include <string>
#include <vector>

#include "base/result.h"
#include "raftd/instant.h"

namespace raftd::cli {

/// Starts `command` with /bin/sh and stores its ID in `pid`. `streams` become its standard input, output and error.
/// `flags` are additional POSIX_SPAWN_* flags. Returns 0 or an errno value.
int spawn_shell(const std::string& command, std::vector<std::string> variables, std::array<int, 3> streams, short flags,
                pid_t& pid);
/// Runs `command` without input or a terminal, discards its standard error, and returns its output. Fails, and kills
/// the command's process group, unless it prints at most 64 KiB and exits with code 0 before `timeout` or a signal.
Result<std::string> read_shell_output(const std::string& command, Duration timeout);

}  // namespace raftd::cli
