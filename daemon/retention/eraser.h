// Each member's part of erasure (P14). The leader starts an erasure by committing a purge (state/cleaning.h).
// The member then takes these steps:
//   1. Mark all files of the write-ahead log as stale, so that none of them is recycled.
//   2. Wait for a snapshot after the purge, for the cleaner to finish the purge's round of cleaning, and until all
//      other files with records have left `snapshot/`. From then on, the key index removes their rows.
//   3. Continue the log in a new file, wait for a snapshot that covers the stale segments, and drop them.
//   4. Wait for the key index, and record the purge in the file `erased`. After a crash before this step, the member
//      starts again at step 1.
//
// On a busy log, step 3 happens automatically. Forcing it costs a snapshot and makes lagging followers install a
// snapshot, so a periodic purge waits for half of its remaining time first.
//
// Loop thread only. Directories are listed and synced on WorkQueue::snapshot.
#pragma once

#include "base/backoff.h"
#include "daemon/keys/key_builder.h"
#include "daemon/storage/repair.h"
#include "daemon/storage/snapshot_installer.h"

namespace raftd::daemon {

/// Removes the records that a purge covers from all files of this member.
///
/// Invariants:
/// - A job runs only within a purge, and a purge covers entries that are not erased yet.
/// - The steps of a purge complete in order, and step 2 requires a snapshot.
class Eraser final : public Component, public LogListener {
public:
    /// Reads the file `erased`, which blocks. A missing or corrupt file only repeats the last purge.
    Eraser(Context& context, const Replica& replica, const Applier& applier, wal::Wal& wal, SnapshotFiles& files,
           WalLimiter& wal_limiter, const SnapshotInstaller& installer, const Repair& repair, KeyBuilder& keys);

    void begin_turn() override;
    Instant deadline() const override;
    void on_applied(const EntryHeader& header, const state::ApplyResult& effects) override;
    void add_alarms(std::vector<std::string>& alarms) const override;

    /// Returns the entry of the last purge that this member has completed, or 0. Falls to 0 if the member fetches a
    /// snapshot that has not finished that purge's round of cleaning.
    Index erased_index() const { return has_cleaned(erased_.round) ? erased_.purged_at : Index{}; }
    bool check_invariants() const override;

private:
    struct FinishJob;
    /// A completed purge, as the file `erased` records it.
    struct Erased {
        Index purged_at{};
        uint64_t round = 0;  // of cleaning

        std::string encode() const;
        static Erased read(io::Files& files, const std::string& dir);
    };
    /// The purge in progress. It is finished even if later purges arrive, so that they cannot starve it.
    struct Purge {
        state::ErasureRecord record;
        LogTime force_at_ms{};  // the log time from which step 3 is forced
        Instant started_at{};
        Instant death_seen_at = kNever;      // see death_seen_at_
        bool has_stale_marks = false;        // step 1 is complete
        bool is_snapshot_dir_clean = false;  // step 2 is complete
        Backoff backoff{};
    };

    void begin_purge(bool can_wait);
    void advance();
    bool has_cleaned(uint64_t round) const { return files_.cleaning().finished >= round; }
    bool may_have_older_files(const Erased& purge) const;
    bool is_fetching() const;
    void list_snapshot_dir();
    void on_list_done(const Result<SnapshotFiles::Strays>& strays);
    void force_log();
    void finish_purge();
    void retry_later(std::string_view reason);
    bool is_forced() const;
    bool has_elapsed(Instant since, uint64_t ms) const;
    LogTime log_time_ms() const;
    uint64_t erase_delay_ms() const;

    const Replica& replica_;
    const Applier& applier_;
    const state::State& state_;
    wal::Wal& wal_;
    SnapshotFiles& files_;
    WalLimiter& wal_limiter_;
    const SnapshotInstaller& installer_;
    const Repair& repair_;
    KeyBuilder& keys_;
    Erased erased_;
    std::optional<Purge> purge_;
    bool is_job_running_ = false;
    Instant retry_at_{};
    Instant catching_up_since_;  // the alarm waits for a member that has just learned of old purges
    LogPoint end_{};             // the end of the log
    Instant end_seen_at_{};
    /// When this member saw the first deletion that no purge of its own covers. Log time may have stood still since.
    Instant death_seen_at_ = kNever;
};

}  // namespace raftd::daemon
