// Runs the command of `raftctl tail --exec` for one record.
#pragma once

#include <functional>
#include <string>

#include "raftd/client.h"

namespace raftd::cli {

/// Runs `command` with /bin/sh and blocks until the shell exits, even if raftctl is interrupted. The command
/// receives the record's data on standard input, and RAFTD_LSN and RAFTD_TIMESTAMP_MS in its environment. If the
/// record has a topic, it also receives RAFTD_POSITION and RAFTD_TOPIC, which is empty if the topic was deleted.
/// docs/reference/operations.md describes the variables for keys, headers and tombstones. The command
/// shares the standard output, standard error and process group of raftctl, and therefore also receives Ctrl-C.
///
/// Calls `on_wait` about every 100 ms while the command is running. Fails with `failed` if the command cannot be
/// started or does not exit with code 0. The error refers to the record as `label`, such as "LSN 7".
Result<void> run_shell_command(const std::string& command, const Record& record, const std::string& label,
                               const std::function<void()>& on_wait);

}  // namespace raftd::cli
