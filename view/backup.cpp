#include "view/backup.h"

#include <algorithm>
#include <map>
#include <tuple>

#include "base/format.h"
#include "base/text.h"

namespace raftd::view {
namespace {

constexpr const char* kSaverHint =
    "check that raftctl snapshot save --follow is running, and read its output; if you have removed it, delete its "
    "hold with raftctl cursor delete NAME, or restart the members one at a time if it had no hold";
constexpr const char* kRetryHint = "the saver is running and retries by itself; if the problem lasts, read its output";

std::string format_backup_age(uint64_t ms) { return format_duration(milliseconds(static_cast<int64_t>(ms))); }

std::string format_backup_point(const BackupProgress& progress) {
    const std::string point = fmt::format("restorable up to LSN {}", *progress.lsn);
    if (!progress.lag_ms) return point + ", lag unknown";
    if (*progress.lag_ms == 0) return point + ", up to date";
    const std::string lag = format_backup_age(*progress.lag_ms);
    return progress.is_behind() ? fmt::format("FAR BEHIND by {}, {}", lag, point) : point + ", lag " + lag;
}

/// What one member knows about the backup in one location.
struct BackupReport {
    const pb::Status& status;
    const pb::Status::ContinuousBackup& backup;
};

// Every lag other than 0 is an upper bound, which an outdated report only makes larger. A lag of 0 means that the
// backup has what this member knows to be committed, so it counts only if the member knows as much as the leader.
BackupProgress combine_backup_reports(const ClusterView& view, const std::vector<BackupReport>& reports) {
    const bool has_commit = view.leader != nullptr && has_known_commit(*view.leader->status);
    BackupProgress best{.hint = kSaverHint};
    bool is_silent = true;

    for (const auto& [status, backup] : reports) {
        is_silent &= backup.is_silent();

        if (!backup.problem().empty() && !best.is_failing()) {
            best.problem = escape_unprintable(backup.problem());
            best.hint = backup.hint().empty() ? kRetryHint : escape_unprintable(backup.hint());
        }

        if (!backup.has_lsn()) continue;
        if (backup.lsn() > best.lsn || (backup.lsn() == best.lsn && backup.evidence_age_ms() < best.evidence_age_ms)) {
            best.lsn = backup.lsn();
            best.evidence_age_ms = backup.evidence_age_ms();
        }

        const uint64_t lag_ms = backup.lag_ms();
        if (lag_ms != 0 || (has_commit && status.commit_index() >= view.leader->status->commit_index()))
            best.lag_ms = std::min(best.lag_ms.value_or(lag_ms), lag_ms);
    }

    if (!best.lsn && !best.is_failing())
        best.problem = is_silent ? "no saver has reported for more than two minutes"
                                 : "the saver is still saving a snapshot, or is stalled";
    return best;
}

/// Returns a key that is larger for a backup in a worse state.
auto rank_backup(const BackupProgress& progress) {
    return std::tuple(!progress.lsn, progress.is_failing(), progress.is_behind(), ~progress.lsn.value_or(0),
                      progress.lag_ms.value_or(UINT64_MAX));
}

}  // namespace

std::optional<BackupProgress> find_backup_progress(const ClusterView& view) {
    std::map<std::string, std::vector<BackupReport>> reports;  // by location
    for (const MemberView& member : view.members) {
        if (!member.status) continue;
        for (const auto& each : member.status->backup().locations())
            reports[each.location()].push_back({*member.status, each});
    }

    std::optional<BackupProgress> worst;
    for (const auto& [location, of_location] : reports) {
        BackupProgress progress = combine_backup_reports(view, of_location);
        if (reports.size() > 1) progress.location = escape_unprintable(location);
        if (!worst || rank_backup(progress) > rank_backup(*worst)) worst = std::move(progress);
    }

    if (worst && worst->is_failing() && !worst->location.empty()) worst->problem += " (" + worst->location + ")";
    return worst;
}

const pb::BackupPoint* find_newer_backup(const ClusterView& view, std::pair<uint64_t, uint64_t> log_end) {
    const pb::BackupPoint* furthest = nullptr;
    for (const MemberView& member : view.members) {
        if (!member.status || !member.status->backup().has_end()) continue;
        const pb::BackupPoint& point = member.status->backup().end();
        if (furthest == nullptr || point.index() > furthest->index()) furthest = &point;
    }
    if (furthest == nullptr) return nullptr;

    // A backup has only committed entries, so a log that ends before the backup lacks some, whatever its last term.
    const auto [term, index] = log_end;
    return furthest->term() > term || furthest->index() > index ? furthest : nullptr;
}

std::string format_backup_progress(const BackupProgress& progress) {
    if (!progress.lsn) return "FAILING, with no confirmed point to restore: " + progress.problem;
    const std::string point =
        fmt::format("{}, checked {} ago", format_backup_point(progress), format_backup_age(*progress.evidence_age_ms));
    if (progress.is_failing()) return fmt::format("FAILING, {}: {}", point, progress.problem);
    return progress.location.empty() ? point : fmt::format("{} ({})", point, progress.location);
}

}  // namespace raftd::view
