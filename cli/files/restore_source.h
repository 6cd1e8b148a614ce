// What a new cluster begins with: a backup, or all that a stopped member holds. Nothing here changes a file.
// Blocking. Read next: cli/files/restored_cluster.h.
#pragma once

#include <functional>
#include <optional>
#include <string>
#include <vector>

#include "snapshot/backup/restore.h"
#include "snapshot/datadir/cluster_config.h"
#include "wal/types.h"

namespace raftd::cli {

struct RestoreSource {
    snapshot::DataDir dir;  // of the stopped member; of a backup only its `manifest`
    std::optional<snapshot::BackupReader>
        backup;  // archives, and the state at their end; nothing: only a log
    std::optional<snapshot::RestorePoint> truncation;  // in them
    bool has_log = false;                              // of the member; it goes on behind them
    LogPoint last;                                     // after the last entry
    snapshot::ClusterConfig config;                    // the newest, committed or not
    Lsn first_lsn{};                                   // of the records that are there
    NodeId next_id{};                                  // above every id that was ever used
    std::vector<std::string> warnings;                 // corruption that does not prevent a restore
    const snapshot::MemberInfo& self() const { return config.infos.at(dir.identity.id); }
};

/// Errors: those of BackupReader::open().
Result<RestoreSource> open_backup_source(io::Files& files, const std::string& path);
/// Errors: anything that leaves a doubt, with the reason: not_found, damaged, conflict (half-made, foreign,
/// removed from its cluster, interrupted while a snapshot came), too_new, io.
Result<RestoreSource> open_member_source(io::Files& files, const std::string& data_dir);

/// Checks every entry of archives and log. `go_on` is asked before each archive. Errors: damaged, too_new,
/// io, failed (go_on said so).
Result<void> verify_source(
    io::Files& files, const RestoreSource& source,
    const std::function<bool(size_t archive)>& should_continue = [](size_t) { return true; });
/// If the member's log is corrupt only after the batch that contains `lsn`, ends the source with that batch.
void ignore_log_after(io::Files& files, RestoreSource& source, Lsn lsn);
/// Ends it with the last whole batch up to there. Errors: not_found, conflict (it can't be cut), damaged, io.
Result<void> truncate_source(io::Files& files, RestoreSource& source, const snapshot::RestoreTarget& upto);

/// Calls `take` with whole entries of the member's log behind the archives, up to the source's last one.
Result<void> for_each_log_chunk(io::Files& files, const RestoreSource& source,
                                const std::function<Result<void>(ByteView entries)>& visit);

}  // namespace raftd::cli
