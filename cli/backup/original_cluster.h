// Keeps a restored cluster from taking a place that is not its own: the ports at which the original's clients arrive,
// or the place of a cluster that has already continued from the same backup. All functions block.
// Read next: cli/commands/snapshot_restore.cpp.
#pragma once

#include <set>
#include <string>

#include "backup/restore_source.h"

namespace raftd::cli {

/// Returns the peer and client ports of the members of `source`, and the default HTTP ports, which a backup does not
/// record. Includes the members on any host, because a gateway listens on loopback wherever its member runs.
std::set<uint32_t> list_original_ports(const backup::RestoreSource& source);
/// Returns the lowest peer port among the members of `source` whose addresses belong to this machine, or 0 if there is
/// no such member.
uint32_t find_original_base_port(const backup::RestoreSource& source);
/// Returns the host of the first member of `source` whose peer address is a loopback address that this machine has.
std::optional<std::string> find_original_loopback_host(const backup::RestoreSource& source);

/// Fails with `conflict` if the S3 `location` for the new cluster's backup already has any part of one. That proves
/// that a later cluster existed, whose LSNs the restore would issue again. Also returns the errors of the bucket.
Result<void> check_no_later_backup(const std::string& location, Duration timeout);

}  // namespace raftd::cli
