// Takes snapshots (H5, H11, H13). Whenever the replicated state ends an archive, the applier saves the state to a
// file. Snapshotter then archives the log up to that entry, and has SnapshotFiles publish a manifest. Only then does
// WalLimiter drop segments.
//
// The log is read in steps through LogReader (H28) and written by jobs on WorkQueue::snapshot. Appends are
// throttled only if archiving is far behind (daemon/storage/archive_throttle.h). While catching up,
// Snapshotter still takes a snapshot at each boundary, so that segments are freed along the way, and skips
// archives that have been trimmed.
//
// Once there is a plan, only the cleaner (daemon/retention/cleaner.h) removes later archives, and each snapshot carries
// over the kept files of the previous one.
//
// A disk error or a full disk raises an alarm, and the snapshot is retried. After a crash at any point before
// the rename, the previous snapshot is still current, and startup removes the unfinished files.
//
// Loop thread only. Work that takes time per archive belongs in a job (daemon/log/shared_manifest.h). See also
// snapshot/snapshot_dir.h.
#pragma once

#include <algorithm>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/backoff.h"
#include "daemon/log/applier.h"
#include "daemon/log/log_reader.h"
#include "daemon/storage/archive_throttle.h"
#include "daemon/storage/snapshot_files.h"
#include "daemon/storage/wal_limiter.h"

namespace raftd::daemon {

/// Archives the log, takes snapshots, and decides when trimmed archives and obsolete files are removed.
///
/// Each saved state becomes the *target*, or waits in a queue behind it. One read or job runs at a time, and `idle`
/// separates any two of them:
///
///   reading     A part of the log before the target is read from files. `archiving` follows.
///   archiving   A job adds that part to the archives. The job owns the builder.
///   committing  The archives have reached the target, and a job makes it the current snapshot.
///   pruning     A job replaces the current manifest with one that omits the trimmed archives.
///   adopting    A job replaces the current manifest as adopt_kept_files() describes.
///   collecting  A job only collects garbage: it deletes obsolete files.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The current snapshot, the target and the queued states are in log order.
/// - Queued states, staged archives, `reading`, `archiving` and `committing` all require a target.
/// - Archiving never passes the target.
/// - `pruning` and `adopting` require a current snapshot.
class Snapshotter final : public Component, private SnapshotFiles::Writer {
public:
    Snapshotter(Context& context, const wal::Wal& wal, LogReader& reader, Applier& applier, SnapshotFiles& files,
                WalLimiter& wal_limiter);
    ~Snapshotter() override;

    /// Starts any archiving, pruning or deletion that is due.
    void end_turn() override;
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;

    /// Returns the error of the last failed snapshot attempt, or an empty string if there was none or the
    /// failure has since been resolved.
    const std::string& last_error() const { return last_error_; }
    /// Returns true if archiving lags so much that appends are throttled.
    bool is_far_behind() const { return throttle_.has_backpressure(); }
    /// Returns the number of bytes that may be appended to the log before more of it must be archived. The
    /// budget is unlimited unless is_far_behind() or needs_remaining_space() is true.
    uint64_t write_budget() const {
        return needs_remaining_space() ? 0 : throttle_.write_budget(wal_.counters().bytes_written);
    }
    /// Returns true if the disk is almost full and a backlog of the log is being archived. The member then
    /// accepts no entries, because they would take the space that the archives need.
    bool needs_remaining_space() const;
    /// Reports that the cluster has trimmed the archives before entry `first`, although this member has not applied
    /// that trim. Its own copies are then removed. `first` must come from a snapshot that no round has cleaned, because
    /// a plan needs the archives that the cleaner removes.
    void note_trim(Index first) { trimmed_before_ = std::max(trimmed_before_, first); }
    /// Starts freeing space for the installation of the snapshot `offered`, whose first `stored` kept files must be
    /// verified and on disk. The current manifest then lists those files instead of the files that they replace.
    /// Returns false and does nothing if no file could be deleted, or if other work is in progress.
    bool adopt_kept_files(const snapshot::SnapshotManifest& offered, size_t stored);
    /// Pauses or resumes all work, including the cleaner's. No new work starts while paused. Once is_paused() returns
    /// true, another component may rename CURRENT.
    void set_paused(bool paused) { paused_ = paused; }
    bool is_pause_requested() const { return paused_; }
    /// Returns true if work is paused and the last read or job has finished.
    bool is_paused() const { return paused_ && is_idle(); }
    /// Adopts a snapshot installed from another member as the current snapshot, which it must not precede. Keeps the
    /// later targets and their archives. Requires is_paused().
    void on_snapshot_installed(SharedManifest manifest);
    /// Schedules the log's entries through `upto` to be dropped regardless of `wal_keep_bytes`, for use when
    /// they cannot be repaired. Returns false and does nothing unless the entries are no longer needed,
    /// and the current snapshot covers either their segments or none of the entry `upto`. In the latter
    /// case, a later snapshot skips the entries, and the call must be repeated after that snapshot.
    bool discard_through(Index upto);
    /// Returns true if the files of the current snapshot can become a backup. Those of a pruned snapshot can only if
    /// they and the log up to the applied entry have everything that the applied state needs.
    bool can_back_up() const;
    /// Returns the digests of the replicated state at recent archive boundaries, by entry index.
    const std::map<Index, uint64_t>& state_digests() const { return digests_; }

private:
    struct ArchiveBuilder;
    struct Job;
    using Target = SavedState;
    enum class Activity : uint8_t { idle, reading, archiving, committing, pruning, adopting, collecting };
    /// How far the log after the current snapshot has been archived, apart from the staged archives.
    struct Progress {
        LogPoint skipped_upto{};                  // end of the last skipped (trimmed) archive
        std::unique_ptr<ArchiveBuilder> builder;  // null between builds or while a job owns it
    };

    bool is_idle() const { return activity_ == Activity::idle && !files_.is_busy(); }
    bool can_start_work() const { return is_idle() && !paused_; }
    /// Returns true if there is a target, and only the time can delay the next step toward it.
    bool can_resume() const { return can_start_work() && target_; }
    bool is_writing(const std::string& name) const override;

    void poll_saved_state();
    void record_digest(Index at, const snapshot::StateFileInfo& state);
    void discard_state(const Target& saved);
    bool is_outdated(const Target& saved) const;
    void discard_outdated_targets();
    void select_next_target();
    void limit_queued_states(size_t limit);
    void resume();
    void read_next(Index first);
    void on_read_done(Index first, const wal::ReadResult& result);
    void submit_archive_job(std::vector<Slice> entries, uint64_t log_bytes);
    void on_archive_done(Job& job);
    void commit();
    void publish(Activity activity, ManifestChange change);
    void on_published(Activity activity, size_t new_archive_count);
    void on_adoption_failed(const Error& cause);
    uint64_t backlog_limit() const;
    /// Returns the first entry that the snapshot must have in archives.
    Index first_retained() const { return std::max(applier_.state().first_needed_index(), trimmed_before_); }
    Index skippable_before() const;
    void skip_lost_entries();
    void retry_later(const Error& cause);
    void report_error(const Error& cause);
    snapshot::SnapshotManifest build_manifest() const;
    bool can_revise() const;
    bool can_prune() const;
    void prune_archives();
    void drop_trimmed(ManifestChange& change, Index first_index) const;
    void collect_garbage();
    LogPoint snapshot_end() const { return files_.current() ? files_.current()->at : context_.dir.base; }
    /// Returns the point up to which entries have been archived or skipped.
    LogPoint archived_upto() const {
        const std::vector<snapshot::ArchiveInfo>& staged = files_.staged();
        const LogPoint end = staged.empty() ? snapshot_end() : staged.back().end;
        return progress_.skipped_upto.index > end.index ? progress_.skipped_upto : end;
    }
    LogPoint position() const;  // after the last entry passed to the builder
    bool would_skip(Index first) const { return first > position().index + 1; }
    bool is_awaited() const { return snapshot_end().index < applier_.awaited_boundary(); }
    ArchiveThrottle::LogStats log_stats() const;
    uint64_t backlog_bytes() const { return wal_.bytes_after(archived_upto().index); }
    void update_backpressure();
    Instant next_run_at() const { return std::max(retry_at_, throttle_.next_step_at()); }
    std::string dir() const { return context_.dir.path + "/snapshot"; }
    void submit(Activity activity, std::unique_ptr<Job> job);
    void on_job_done(Job& job);
    /// Aborts if an invariant is violated. Otherwise returns true, so that the call can be the argument of DCHECK.
    bool check_invariants() const override;

    const wal::Wal& wal_;
    LogReader& reader_;
    Applier& applier_;
    SnapshotFiles& files_;
    WalLimiter& wal_limiter_;
    std::map<Index, uint64_t> digests_;  // see state_digests()

    // The next snapshots
    std::optional<Target> target_;  // the snapshot in progress
    Instant started_at_{};          // when `target_` was selected
    std::deque<Target> queued_;     // later targets, oldest first
    Progress progress_;
    Index needed_from_{};     // first entry of the oldest needed archive
    Index trimmed_before_{};  // see note_trim()
    Index lost_upto_{};       // the last unarchived entry that was passed to discard_through()

    // Scheduling
    Activity activity_ = Activity::idle;
    bool paused_ = false;
    ArchiveThrottle throttle_;

    // Failures
    Backoff backoff_;
    std::string last_error_;
    int last_errno_ = 0;  // the cause of last_error_, or 0 if no system call failed
    Instant retry_at_{}, prune_retry_at_{};
};

}  // namespace raftd::daemon
