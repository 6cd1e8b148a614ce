// What a restore makes of a backup: the data directory of a new cluster's member. It begins with a genesis at
// the saved S (H14), and with a snapshot at S: the archives as they were saved, and their state with the new
// members. The chain of the log continues. All of it follows from the backup and the plan alone, so that
// several machines make the same; members greet each other with the hash of the genesis, which shows whether
// they did. With a cut, the log ends earlier: whole batches up to there, the last archive made again, and a
// state without producers and cursors. Blocking; one thread.
#pragma once

#include <functional>
#include <optional>

#include "snapshot/backup/backup_reader.h"

namespace raftd::snapshot {

/// Where the log is to end: the last LSN or time to keep, inclusive.
struct RestoreTarget {
    enum class By : uint8_t { lsn, time_ms } by = By::lsn;
    uint64_t value = 0;
};
/// Whether the entry is a batch that ends by then.
bool is_batch_within_target(const RestoreTarget& target, const EntryHeader& header);
/// Where it ends then.
struct RestorePoint {
    size_t complete_archives = 0;  // kept whole
    LogPoint at;  // after the last batch kept; it lies in the next archive, or ends the last one kept
    bool has_partial_archive = false;  // a part of the next archive is kept
};
/// Errors: not_found (trimmed, beyond the end, or nothing is as old), damaged, io.
Result<RestorePoint> find_restore_point(const BackupReader& backup, const RestoreTarget& target);

/// Above every member id that was ever used in the saved cluster. Errors: damaged, io.
Result<NodeId> next_member_id(const BackupReader& backup);

struct RestorePlan {
    ClusterId cluster_id;  // not the saved one's
    std::string cluster_name;
    std::vector<GenesisMember> members;  // by id, from next_id() on
    std::optional<RestorePoint> restore_point;
    int compression_level = 1;  // of zstd
    /// Called now and then: false stops the restore (Errc::failed).
    std::function<bool()> should_continue = [] { return true; };
};
struct RestoreResult {
    Genesis genesis;
    SnapshotManifest snapshot;
};
/// Makes `data_dir` (which must not exist, or be empty) for one member, complete and synced except for the
/// log, which begins after RestoreResult::snapshot.at in the term there. Requires: saved.verify() succeeded.
/// Errors: conflict (not empty), bad_input (the member, or its id), damaged, io, failed.
Result<RestoreResult> restore_data_dir(io::Files& files, const std::string& data_dir,
                                       const BackupReader& backup, const RestorePlan& plan, NodeId self);

}  // namespace raftd::snapshot
