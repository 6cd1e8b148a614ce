// Restores a backup into the data directory of a member of a new cluster.
//
// The directory gets a genesis at the backup's snapshot index S (H14) and a snapshot at S. The snapshot
// consists of the saved files and the saved state with the new membership. The log's chain continues from
// the saved cluster. The result depends only on the backup and the plan, so each machine can restore
// independently. Members confirm that their results match by exchanging the genesis hash in the handshake.
//
// A restore turns the retention policy off and pauses the rules. A point-in-time restore also ends the log at an
// earlier entry, rewrites the last archive and drops all producers and cursors. Rules and floors are those at the end
// of the backup (see State::cut_off()). So are the plan and the progress of cleaning, which the new members continue.
// Blocks. Not thread-safe.
#pragma once

#include <functional>
#include <memory>
#include <optional>

#include "backup/backup_reader.h"

namespace raftd::pb {
class TokenTable;
}
namespace raftd::state {
class State;
}

namespace raftd::backup {

/// The target of a point-in-time restore: the last LSN or timestamp to keep, inclusive.
struct RestoreTarget {
    enum class By : uint8_t { lsn, time_ms } by = By::lsn;
    uint64_t value = 0;
};
/// Returns true if a log that is restored to `target` may end with this entry. For an LSN, the entry must be a
/// non-empty batch that lies entirely at or before the LSN. For a time, it can be any entry up to that time, so that
/// commands such as the deletion of a topic are restored too. Only the last batch of an atomic append qualifies.
bool is_within_target(const RestoreTarget& target, const EntryHeader& header);
/// The position in a backup at which a point-in-time restore ends the log.
struct RestorePoint {
    size_t complete_archives = 0;      // number of archives that are kept unchanged
    LogPoint at;                       // log position after the last entry that is kept
    bool has_partial_archive = false;  // true if `at` is inside the following archive
};
/// Returns the end of the last entry for which is_within_target() is true. A time after the end of the backup
/// selects the last entry. Errors: not_found if the target precedes the backup's gapless points, is an LSN beyond the
/// end of the backup or precedes the end of every batch; damaged; too_new; io.
Result<RestorePoint> find_restore_point(const BackupReader& backup, const RestoreTarget& target);
/// Returns the number of archives from the genesis to `point`, at which the last of them ends.
uint64_t count_archives(const snapshot::SnapshotManifest& manifest, const RestorePoint& point);

/// Returns the lowest member ID that is greater than every ID the saved cluster ever used. Errors: damaged,
/// io.
Result<NodeId> next_member_id(const BackupReader& backup);
/// Like the function above, for a caller that has loaded the backup's state.
Result<NodeId> next_member_id(const BackupReader& backup, const state::State& saved);

/// Describes the new cluster that a restore creates.
struct RestorePlan {
    ClusterId cluster_id;  // must differ from the saved cluster's ID
    std::string cluster_name;
    std::vector<snapshot::GenesisMember> members;  // sorted by ID; IDs start at next_member_id()
    std::optional<RestorePoint> restore_point;
    /// The last entry after the snapshot that the caller copies, or 0 if it copies none. The effect of these entries
    /// depends on the retention policy, so the caller must then end the log with commands that turn the policy off and
    /// pause the rules.
    Index log_end{};
    /// The data directory of another member that was restored with this plan, if any. Its archives are copied instead
    /// of those in the backup, which may be remote.
    std::string sibling_dir{};
    int compression_level = 1;  // zstd level for a rewritten last archive
    /// Called periodically. If the callback returns false, the restore stops with Errc::failed.
    std::function<bool()> should_continue = [] { return true; };
    std::vector<ClusterId> replaced_clusters{};  // see Genesis; only a recovery has any
    /// The table whose revoked keys the new cluster gets, or null for that of the backup's state. If `log_end` is set,
    /// the caller must instead end the log with state::make_revocation_command().
    std::shared_ptr<const pb::TokenTable> newest_tokens{};
};
/// The genesis and snapshot manifest that a restore wrote.
struct RestoreResult {
    snapshot::Genesis genesis;
    snapshot::SnapshotManifest snapshot;
};
/// Creates and syncs the data directory of member `self` from `backup`. `data_dir` must be empty or not
/// exist, and backup.verify() or verify_entries() must have succeeded. The caller must then create the log, which
/// starts after RestoreResult::snapshot.at, in the same term.
///
/// Errors: conflict if the directory is not empty or the log would not reach CleaningProgress::readable_at, bad_input
/// if `self` is not in the plan or a member ID was used before, failed if interrupted, damaged, io.
Result<RestoreResult> restore_data_dir(io::Files& files, const std::string& data_dir, const BackupReader& backup,
                                       const RestorePlan& plan, NodeId self);

}  // namespace raftd::backup
