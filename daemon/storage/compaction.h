// Takes a snapshot whenever the replicated state says that an archive ended (H5, H11, H13): the applier has
// saved the state there as a file; this part archives the log up to there, writes the manifest, renames
// CURRENT, and only then lets segments go, except for `wal_keep_bytes` of them. Reads through LogReader
// (H28), a piece at a time, and writes in jobs on Lane::compact. Appends wait for it only when it is far
// behind (daemon/storage/compaction_throttle.h). If it is behind, it still takes a snapshot at each end, so
// that segments go as it gets on, and it skips the archives that were trimmed meanwhile. A disk that fails or
// is full is an alarm, and it tries again. After a kill at any point the older snapshot is in force, and the
// next start removes what was begun. Loop thread only. Read next: snapshot/snapshot_dir.h.
#pragma once

#include <algorithm>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "daemon/log/applier.h"
#include "daemon/log/log_reader.h"
#include "daemon/storage/compaction_throttle.h"
#include "daemon/storage/transfer_pin.h"
#include "snapshot/snapshot_dir.h"

namespace raftd::daemon {

class Compaction final : public Component {
public:
    /// While a pin is held, more segments stay.
    Compaction(Context& context, Replica& replica, wal::Wal& wal, LogReader& reader, Applier& applier,
               const TransferPin& pin);
    ~Compaction() override;

    void end_turn() override;  // begins what is due
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;

    /// The snapshot in force; nothing: the genesis.
    const std::optional<snapshot::SnapshotManifest>& current() const { return current_; }
    /// The snapshot in force needs this file, and nothing is about to remove it. If it is missing, that is
    /// damage.
    bool is_live_file(const std::string& name) const;
    /// The last tries failed: why. Empty: all is well.
    const std::string& last_error() const { return last_error_; }
    bool is_far_behind() const { return throttle_.has_backpressure(); }
    /// Bytes that the log may take before more of it is archived. Unlimited unless is_far_behind() or
    /// needs_remaining_space().
    uint64_t write_budget() const {
        return needs_remaining_space() ? 0 : throttle_.write_budget(wal_.counters().bytes_written);
    }
    /// Returns true if the disk is almost full and a backlog of the log is being archived. The member then
    /// accepts no entries, because they would take the space that the archives need.
    bool needs_remaining_space() const;
    /// If the open archive uses too much of this member's log files and should end, returns the index of the
    /// entry before that archive.
    std::optional<Index> oversized_after() const { return oversized_after_; }
    /// Reports that the cluster has trimmed the archives before entry `first`, although this member has not
    /// applied that trim. Its own copies of those archives are then removed.
    void note_trim(Index first) { trimmed_before_ = std::max(trimmed_before_, first); }
    /// While held nothing new is begun, and another part may rename CURRENT.
    void set_paused(bool paused) { paused_ = paused; }
    bool is_paused() const { return paused_ && !in_flight_; }
    /// A snapshot that another member took is in force. Requires: held.
    void on_snapshot_installed(const snapshot::SnapshotManifest& manifest);
    /// The file of one of its archives was replaced: the same content, maybe packed differently.
    void on_archive_repaired(const snapshot::ArchiveInfo& archive);
    uint64_t repair_count() const { return repair_count_; }
    /// Another part has put this file in place. If no snapshot has it, it goes again.
    void on_file_restored(std::string name);
    /// Entries of the log up to here are lost. When the snapshot covers them and a trim has freed them, the
    /// log ends up without them, whatever was to be kept of it; false: they are needed.
    bool discard_through(Index upto);
    using PinnedManifest = std::shared_ptr<const snapshot::SnapshotManifest>;
    /// The files of the newest snapshot stay until unpin(), whatever supersedes it. Nothing while another one
    /// is being put in force, there is none, or it is released(): ask again. `holder` is any number of the
    /// caller's.
    PinnedManifest pin(uint64_t holder);
    /// The same of its state file alone, if that has this name or is pinned already: a member fetches it on
    /// this connection. Nothing: it is no such file.
    std::optional<snapshot::StateFileInfo> pin_state(io::ConnId holder, const std::string& name);
    void unpin(uint64_t holder);
    void unpin(io::ConnId holder) { unpin(holder_of(holder)); }
    /// Archives were let go since, so a checkpoint that its state names may not be there whole. A trim
    /// follows it in the log, so another snapshot can be taken.
    bool is_pruned() const { return pruned_; }
    /// Of the replicated states where the newest archives ended, since the snapshot in force at the start.
    const std::map<Index, uint64_t>& state_digests() const { return digests_; }

private:
    struct ArchiveBuilder;
    struct Job;
    using Target = SavedState;
    /// Another member's connection, as a holder unlike those of callers.
    static uint64_t holder_of(io::ConnId conn) { return 1ull << 63 | static_cast<uint64_t>(conn); }

    void poll_saved_state();
    void record_digest(Index at, const snapshot::StateFileInfo& state);
    void discard_state(const Target& saved);
    void select_next_target();
    void limit_queued_states(size_t limit);
    void resume();
    void read_next(Index first);
    void on_read_done(Index first, const wal::ReadResult& result);
    void submit_archive_job(std::vector<Slice> entries, uint64_t log_bytes);
    void on_archive_done(Job& job);
    void commit();
    void on_commit_done(Job& job);
    bool is_disk_low() const;
    uint64_t backlog_limit() const;
    void limit_log_size();
    void check_open_archive();
    void drop_segments();
    Index first_retained() const { return std::max(applier_.state().first_index(), trimmed_before_); }
    void retry_later(const std::string& reason);
    void report_error(const std::string& reason);
    snapshot::SnapshotManifest build_manifest() const;
    bool can_prune() const;
    void prune_archives();
    void drop_trimmed(Job& job, Index first_index);
    void exclude_pinned(Job& job);
    void sweep();
    std::vector<std::string> take_superseded();
    void exclude_live_files();
    bool is_planned(const std::string& name) const;
    void update_file_size(const snapshot::ArchiveInfo& archive);
    bool was_pruned(const snapshot::SnapshotManifest& manifest) const;
    LogPoint snapshot_end() const { return current_ ? current_->at : context_.dir.base; }
    /// What lies before is in archives, or was skipped.
    LogPoint archived_upto() const {
        const LogPoint end = new_archives_.empty() ? snapshot_end() : new_archives_.back().end;
        return skipped_upto_.index > end.index ? skipped_upto_ : end;
    }
    LogPoint position() const;  // after the last entry that was taken
    bool would_skip(Index first) const { return first > position().index + 1; }
    bool is_awaited() const { return snapshot_end().index < applier_.awaited_boundary(); }
    CompactionThrottle::LogStats log_stats() const;
    uint64_t backlog_bytes() const { return wal_.bytes_after(archived_upto().index); }
    void update_backpressure();
    Instant next_run_at() const { return std::max(retry_at_, throttle_.next_step_at()); }
    std::string dir() const { return context_.dir.path + "/snapshot"; }
    void submit(std::unique_ptr<Job> job);
    void on_job_done(Job& job);

    Context& context_;
    Replica& replica_;
    wal::Wal& wal_;
    LogReader& reader_;
    Applier& applier_;

    std::optional<snapshot::SnapshotManifest> current_;
    std::string current_name_;                         // of its manifest
    std::optional<Target> target_;                     // being taken
    std::deque<Target> queued_;                        // that came meanwhile, oldest first
    std::vector<snapshot::ArchiveInfo> new_archives_;  // after those of the newest snapshot
    LogPoint skipped_upto_{};                          // the end of the last trimmed archive that wasn't made
    std::unique_ptr<ArchiveBuilder> builder_;          // nothing: with a job, or not begun
    std::vector<std::string> superseded_;              // files that no manifest in force names
    std::vector<std::string> deleting_;                // files that the job under way removes
    std::vector<std::string> restored_;                // files that may be such ones: sweep() looks
    std::map<uint64_t, PinnedManifest> pinned_;        // by holder
    std::vector<snapshot::ArchiveInfo> resized_;       // repaired since the manifest under way was made
    std::map<Index, uint64_t> digests_;                // see state_digests()
    Index needed_from_{};                              // the first entry of the oldest archive that is needed
    Index trimmed_before_{};                           // see note_trim()
    std::optional<Index> oversized_after_;
    const TransferPin& transfer_pin_;
    bool in_flight_ = false;   // a read or a job
    bool committing_ = false;  // it is the job that renames CURRENT
    bool pruned_ = false;
    uint64_t repair_count_ = 0;
    bool sweep_due_ = false;      // some files may go
    uint64_t next_revision_ = 0;  // of the next manifest: no earlier try had it
    bool drop_due_ = true;
    bool drop_all_ = false;          // see let_go()
    Instant next_drop_at_ = kNever;  // the pin, which kept some, ends
    bool paused_ = false;
    Instant started_at_{}, retry_at_{};
    Instant prune_retry_at_{};  // not before: the last try failed
    CompactionThrottle throttle_;
    uint32_t failures_ = 0;
    std::string last_error_;
};

}  // namespace raftd::daemon
