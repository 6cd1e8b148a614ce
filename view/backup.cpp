#include "view/backup.h"

#include <algorithm>

#include "base/format.h"

namespace raftd::view {

// Every lag other than 0 is an upper bound, which an outdated report only makes larger. A lag of 0 means that the
// backup has what this member knows to be committed, so it counts only if the member knows as much as the leader.
std::optional<BackupProgress> find_backup_progress(const ClusterView& view) {
    const bool has_commit = view.leader != nullptr && has_known_commit(*view.leader->status);
    std::optional<BackupProgress> best;
    for (const MemberView& member : view.members) {
        if (!member.status || !member.status->has_backup()) continue;
        if (!best) best = BackupProgress{};
        best->lsn = std::max(best->lsn, member.status->backup().lsn());
        const uint64_t lag_ms = member.status->backup().lag_ms();
        if (lag_ms != 0 || (has_commit && member.status->commit_index() >= view.leader->status->commit_index()))
            best->lag_ms = std::min(best->lag_ms.value_or(lag_ms), lag_ms);
    }
    return best;
}

std::string format_backup_progress(const BackupProgress& progress) {
    const std::string point = fmt::format("restorable up to LSN {}", progress.lsn);
    if (!progress.lag_ms) return point + ", lag unknown";
    if (*progress.lag_ms == 0) return point + ", up to date";
    const std::string lag = format_duration(milliseconds(static_cast<int64_t>(*progress.lag_ms)));
    return progress.is_behind() ? fmt::format("FAR BEHIND by {}, {}", lag, point) : point + ", lag " + lag;
}

}  // namespace raftd::view
