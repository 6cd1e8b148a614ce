// Ends daemons of this machine: by systemctl those that systemd runs, others by a signal. That goes only to
// the process that holds a member's lock; a pid file may be old and name any process.
#pragma once

#include "cli/local/local_member.h"

namespace raftd::cli {

/// Returns the names of those that ran. With `kill` they end at once, as in a crash; else gracefully, within
/// the global time-out. Errors: denied, conflict (a process of another member), unavailable (it goes on
/// stopping).
Result<std::vector<std::string>> stop_members(const Context& context, const std::vector<LocalMember>& members,
                                              bool kill = false);

}  // namespace raftd::cli
