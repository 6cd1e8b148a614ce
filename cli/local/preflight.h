// What keeps a member from starting, looked at before anything is started or stopped: a typing mistake in one
// file must not end a cluster that runs. Blocking.
#pragma once

#include "cli/local/local_member.h"

namespace raftd::cli {

/// Describes why listening on `address` fails with the errno value `fault`, including who uses the port.
std::string describe_listen_error(const std::string& address, int err);
/// Which unavailable listen addresses check_ready_to_start() accepts, so that the daemon waits for them.
enum class AddressWait : uint8_t { none, unresolved, unresolved_or_not_local };
/// The program raftd, when all of these can start: their settings, cluster.toml, certificates and addresses
/// are good. Those that run (`running`: their processes) keep their addresses. Errors: the first problem,
/// with its file or address.
Result<std::string> check_ready_to_start(const std::vector<LocalMember>& members,
                                         const std::vector<pid_t>& running = {},
                                         AddressWait wait = AddressWait::none);

}  // namespace raftd::cli
