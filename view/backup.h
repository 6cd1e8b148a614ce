// Combines what the members know about a continuous backup, for `raftctl status`, `raftctl why` and the metrics.
// A member learns the progress only from the saver's reports, and forgets it when it restarts
// (daemon/requests/backup_requests.h). Any member may therefore have outdated information, or none.
#pragma once

#include "view/cluster.h"

namespace raftd::view {

/// The progress of a cluster's continuous backup.
struct BackupProgress {
    static constexpr uint64_t kLagMsMax = 60'000;  // as in RaftdBackupFailing in deploy/chart/alerts.yml

    std::optional<uint64_t> lsn{};              // the last restorable LSN; unset without recent evidence
    std::optional<uint64_t> evidence_age_ms{};  // set together with `lsn`
    /// An upper bound on the age of the entries that the backup lacks. Unset if no member can tell.
    std::optional<uint64_t> lag_ms{};
    std::string problem{};   // what keeps the backup from working; never empty without `lsn`
    std::string hint{};      // what to do if the backup is failing or behind
    std::string location{};  // set if there are backups in several locations

    bool is_behind() const { return lag_ms > kLagMsMax; }
    bool is_failing() const { return !problem.empty(); }
    bool needs_attention() const { return is_failing() || is_behind(); }
};

/// Returns the progress of the backup, or std::nullopt if no responding member has received a report. Of backups in
/// several locations, returns the one in the worst state.
std::optional<BackupProgress> find_backup_progress(const ClusterView& view);
/// Returns the furthest point of a backup that any member has heard of, if a log that ends with the term and index in
/// `log_end` lacks that point. Otherwise returns null.
const pb::BackupPoint* find_newer_backup(const ClusterView& view, std::pair<uint64_t, uint64_t> log_end);
/// Returns a description such as "restorable up to LSN 120, lag 3 s, checked 20 s ago".
std::string format_backup_progress(const BackupProgress& progress);

}  // namespace raftd::view
