// Stops local daemons, using systemctl for systemd services and a signal otherwise. The signal goes to the
// process that holds the member's lock, because a stale PID file could name an unrelated process.
#pragma once

#include "cli/local/survey.h"

namespace raftd::cli {

/// Stops `programs`, waits up to `context.timeout` for them to exit, and returns the subjects of those that were
/// running. Sends SIGKILL if `kill` is true, and otherwise shuts them down gracefully.
///
/// Errors: denied; conflict if a process belongs to another member; unavailable on timeout, and failed if
/// interrupted; in the last two cases, the shutdown continues.
Result<std::vector<std::string>> stop_programs(const Context& context, const std::vector<MemberProgram>& programs,
                                               bool kill = false);
/// Calls stop_programs() for the daemons of `members`.
Result<std::vector<std::string>> stop_members(const Context& context, const std::vector<LocalMember>& members,
                                              bool kill = false);

}  // namespace raftd::cli
