// Detects disk corruption before the data is needed (P5), by reading back the current snapshot's kept files and
// archives, the log segments and the state file. A run is either requested by a client or a periodic background scrub,
// which is limited by `[log] scrub_rate`. Entries are read in steps on WorkQueue::read, at no more than
// kBytesPerSecond. The state file is loaded at once, which can take seconds, on WorkQueue::verify.
//
// Corruption is reported by file and entry. It is logged as an event and raises an alarm until the file is
// repaired or a later run finds it intact. Loop thread only. See also daemon/requests/verify_requests.h.
#pragma once

#include <memory>
#include <span>
#include <string>
#include <vector>

#include "daemon/storage/snapshot_files.h"

namespace raftd::daemon {

class Repair;

/// Verifies this member's files, on request and periodically, and reports corrupt snapshot files to Repair.
///
/// Invariants:
/// - Only a read in flight can be marked for discarding.
/// - The report of a run in progress is not done.
/// - The manifest is held while its files are read, and a job belongs to an unread file.
class Scrubber final : public Component {
public:
    static constexpr uint64_t kBytesPerSecond = 64u << 20;
    static constexpr size_t kCorruptionsMax = 64;  // limits the length of a report

    Scrubber(Context& context, wal::Wal& wal, LogReader& reader, const SnapshotFiles& files, Repair& repair);
    ~Scrubber() override;

    /// A corrupt range of a file.
    struct Corruption {
        std::string file;  // relative to the data directory
        std::string message;
        Index first{}, last{};  // the unreadable entries; `last` is 0 if unknown
        Lsn lsn{};              // the first record that may be affected
    };
    /// The progress and findings of a verification run.
    struct Report {
        uint64_t run = 0;  // chosen by the client; 0 if the run was not requested
        bool done = false;
        uint64_t entries = 0, entries_total = 0;  // entries in both an archive and a segment count twice
        uint64_t bytes = 0, archives = 0;
        Index upto{};
        std::vector<Corruption> corruptions;
        Index state_index{};  // index of the snapshot's state; 0 if it was not read
        uint64_t state_digest = 0;
    };
    /// Starts verification run number `run`, which covers the records from `from` on and the entries up to
    /// `upto`. Those entries must be durable. Cancels a background scrub. Requires !is_running() or
    /// is_background_run().
    void begin_verify(uint64_t run, Lsn from, Index upto);
    bool is_running() const { return stage_ != Stage::idle; }
    /// Returns true if a periodic background scrub is running.
    bool is_background_run() const { return is_running() && background_; }
    /// Returns the report of the current or most recent run.
    const Report& report() const { return report_; }

    /// Passes corrupt files to Repair, and clears the alarms of files that were repaired or dropped.
    void begin_turn() override;
    void end_turn() override;
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;
    bool check_invariants() const override;

private:
    enum class Stage : uint8_t { idle, archives, segments, state };
    void schedule_scrub();
    void start(Lsn from, Index upto);
    uint64_t rate() const;
    Duration scrub_interval() const;
    struct ArchiveJob;
    struct StateJob;

    /// Returns the list that starts with the next file to read, or an empty list if all files have been read.
    std::span<const snapshot::ArchiveInfo>& unread_files() { return kept_.empty() ? archives_ : kept_; }
    void read_archive();
    void on_archive_read(ArchiveJob& job);
    void continue_with_replacements(Index first);
    void begin_segments();
    void read_segments();
    void on_read_done(const wal::ReadResult& result);
    bool handle_truncation();
    void skip_corruption(Index corrupt);
    void end_corruption_at(Index last);
    void read_state();
    void on_state_read(StateJob& job);
    bool discard_if_stale();
    void report_corruption(Corruption corruption);
    void throttle(uint64_t bytes);
    void finish();

    wal::Wal& wal_;
    LogReader& reader_;
    const SnapshotFiles& files_;
    Repair& repair_;
    Stage stage_ = Stage::idle;
    Report report_;
    bool in_flight_ = false;
    bool background_ = false;  // the current or last run is a background scrub
    bool discard_ = false;     // the read in flight belongs to a canceled run
    Instant next_read_at_{}, next_scrub_at_{}, throttled_at_{};
    Duration sync_time_{};  // Context::sync_time at throttled_at_
    Lsn from_{};
    // The files that remain to be read, which point into `manifest_`, and the job for the first of them.
    SharedManifest manifest_;
    Index files_end_{};  // the end of the snapshot with which the run began
    std::span<const snapshot::ArchiveInfo> kept_, archives_;
    std::unique_ptr<ArchiveJob> archive_job_;
    // The position in the segments.
    Index next_{};
    std::optional<LogPoint> before_next_;  // the log point before next_, if known
    uint64_t skip_entries_ = 0;            // current stride for skipping corrupt entries
    uint64_t truncations_seen_ = 0;        // see Wal::truncated_since()
    uint32_t state_tries_ = 0;
    std::vector<std::string> alarms_;  // the corrupt files that the last complete run found
    std::vector<std::string> corrupt_files_;
    std::vector<std::string> repaired_files_;  // during the current run
};

}  // namespace raftd::daemon
