// Reads back what this member has on disk (each archive of the snapshot in force, each segment's entries, the
// state's file), so that damage is found before the data is needed (P5). It does so when asked to, and by
// itself again and again in the background, at up to `[log] scrub_rate`. It reads a piece at a time, at most
// kBytesPerSecond, in jobs on Lane::read: everything else goes on beside it. Damage is named by file and
// entry, becomes an event, and is an alarm until a later run finds nothing. Loop thread only. Read next:
// daemon/clients/verify_requests.h.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "daemon/storage/compaction.h"

namespace raftd::daemon {

class Repair;

class Scrubber final : public Component {
public:
    static constexpr uint64_t kBytesPerSecond = 64u << 20;
    static constexpr size_t kCorruptionsMax = 64;  // named; a disk that has more needs no longer list

    Scrubber(Context& context, wal::Wal& wal, LogReader& reader, const Compaction& compaction,
             Repair& repair);
    ~Scrubber() override;

    struct Corruption {
        std::string file;  // in the data directory
        std::string message;
        Index first{}, last{};  // entries that can't be read; `last` 0: not known how far
        Lsn lsn{};              // of the first record that may be among them
    };
    struct Report {
        uint64_t run = 0;  // its number, chosen by who asked; 0: there was none yet
        bool done = false;
        uint64_t entries = 0, entries_total = 0;  // one that is in an archive and a segment counts twice
        uint64_t bytes = 0, archives = 0;
        Index upto{};
        std::vector<Corruption> corruptions;
        Index state_index{};  // of the state in the snapshot; 0: none was read
        uint64_t state_digest = 0;
    };
    /// Begins to read what holds records from `from` on, entries up to `upto`, which are durable here. A
    /// scrub makes way. Requires: not running(), or is_background_run().
    void begin_verify(uint64_t run, Lsn from, Index upto);
    bool is_running() const { return stage_ != Stage::idle; }
    /// The present run is a scrub: begun by itself, in the background.
    bool is_background_run() const { return is_running() && background_; }
    const Report& report() const { return report_; }

    /// Tells the repair what was found damaged, and hears what is intact again.
    void begin_turn() override;
    void end_turn() override;
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;

private:
    enum class Stage : uint8_t { idle, archives, segments, state };
    void schedule_scrub();
    void start(Lsn from, Index upto);
    uint64_t rate() const;
    Duration scrub_interval() const;
    struct ArchiveJob;
    struct StateJob;

    void read_archive();
    void on_archive_read(ArchiveJob& job);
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
    /// A path without the data directory.
    std::string relative_path(const std::string& path) const;

    Context& context_;
    wal::Wal& wal_;
    LogReader& reader_;
    const Compaction& compaction_;
    Repair& repair_;
    Stage stage_ = Stage::idle;
    Report report_;
    bool in_flight_ = false;
    bool background_ = false;  // the present run, or the last one
    bool discard_ = false;     // what is under way belongs to a run that made way
    Instant next_read_at_{}, next_scrub_at_{}, throttled_at_{};
    Duration sync_time_{};  // what the context said at throttled_at_
    Lsn from_{};
    // archives: still to be read, the next one last; what is read of it
    std::vector<snapshot::ArchiveInfo> archives_;
    std::unique_ptr<ArchiveJob> archive_job_;
    // segments
    Index next_{};
    std::optional<LogPoint> before_next_;  // after the last entry read, when that is the one before next_
    uint64_t skip_entries_ = 0;            // after damage: entries passed over at once; doubles each time
    uint64_t truncations_seen_ = 0;        // of the log
    uint32_t state_tries_ = 0;
    std::vector<std::string> alarms_;  // the corrupt files that the last complete run found
    std::vector<std::string> corrupt_files_;
    std::vector<std::string> repaired_files_;  // since this one began
};

}  // namespace raftd::daemon
