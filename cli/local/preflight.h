// Checks that members can start before any process is started or stopped, so that a typo in one file cannot
// take down a running cluster. All calls block.
#pragma once

#include <span>

#include "cli/local/local_member.h"

namespace raftd::cli {

/// Describes the result `err` of probe_listen_errno(address, stopping), including who uses the port.
std::string describe_listen_error(const std::string& address, int err, std::span<const pid_t> stopping = {});
/// Which unavailable listen addresses check_ready_to_start() accepts, so that the daemon waits for them.
enum class AddressWait : uint8_t { none, unresolved, unresolved_or_not_local };
/// Checks the settings, cluster.toml, data directories, certificates and listen addresses of `members`.
/// `running` lists the processes that are about to be restarted, whose ports count as available. Returns the
/// path of the raftd executable, or the first problem found.
Result<std::string> check_ready_to_start(const std::vector<LocalMember>& members,
                                         const std::vector<pid_t>& running = {}, AddressWait wait = AddressWait::none);
/// Describes the names in the member's `users` that it would skip, because this machine has no such user.
std::vector<Error> find_unknown_users(const LocalMember& member);

}  // namespace raftd::cli
