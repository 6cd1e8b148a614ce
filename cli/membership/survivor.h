// Examines the stopped member from which a cluster is recovered or restored: whether its cluster is really lost, and
// how its log compares with those of the other survivors. Only reads. Read next: cli/commands/snapshot_restore.cpp.
#pragma once

#include "backup/restore_source.h"
#include "cli/framework/command.h"

namespace raftd::cli {

/// Fails if the original cluster still has a leader and a quorum. Restoring would then fork the log, and the
/// new cluster might take over the member's addresses. Otherwise compares the member with the other survivors.
Result<void> check_cluster_is_lost(const Context& context, io::Files& files, backup::RestoreSource& member);

/// Returns a lower bound on the member's commit index, based on its snapshot and its applied index, or
/// std::nullopt if neither is available. The state store is only a cache, so read errors are ignored.
std::optional<uint64_t> known_commit_index(const backup::RestoreSource& member);

/// Returns the values that an operator needs to compare surviving members.
Json survivor_to_json(const backup::RestoreSource& member);

/// Returns the values of survivor_to_json() as a line of text.
std::string format_survivor(const backup::RestoreSource& member);

}  // namespace raftd::cli
