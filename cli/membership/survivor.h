// Examines the cluster from which another is recovered or restored: whether it is really lost, how the source compares
// with the other survivors, and what the new cluster needs to stop the old members if they return. Only reads. Read
// next: cli/commands/snapshot_restore.cpp.
#pragma once

#include "backup/restored_cluster.h"
#include "cli/framework/command.h"

namespace raftd::cli {

/// Finds the directories of the stopped member in `source` and of its cluster, which need not contain the data
/// directory. `argument` is the absolute path that the user gave.
void locate_member(const Context& context, const std::string& argument, backup::RestoreSource& source);
/// Finds a member on this machine whose place a recovery from the backup in `source` can take. Does nothing unless the
/// command runs in the directory of the backup's cluster, or names that directory.
void locate_survivor(const Context& context, backup::RestoreSource& source);

/// Returns the path of the cluster.toml of the member that `source.member_dir` names.
std::string original_cluster_file(const backup::RestoreSource& source);

/// Fails if the original cluster still has a leader and a quorum. Restoring would then fork the log, and the
/// new cluster might take over the member's addresses. Otherwise compares the source with the survivors.
Result<void> check_cluster_is_lost(const Context& context, io::Files& files, backup::RestoreSource& source);

/// Gives the recovered `cluster` the old keys that it needs to stop the old members, as far as they are on this
/// machine. Adds a warning to `source` that says whether it will stop them.
void prepare_for_old_members(backup::RestoreSource& source, backup::RestoredCluster& cluster);

/// Returns a lower bound on the commit index of `source`, or std::nullopt if a member has neither a snapshot nor an
/// applied index. The state store is only a cache, so read errors are ignored.
std::optional<uint64_t> known_commit_index(const backup::RestoreSource& source);

/// Returns the values that an operator needs to compare surviving members and backups.
Json survivor_to_json(const backup::RestoreSource& source);

/// Returns the values of survivor_to_json() as a line of text.
std::string format_survivor(const backup::RestoreSource& source);

}  // namespace raftd::cli
