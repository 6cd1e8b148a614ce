// Reads back what this member has on disk (each archive of the snapshot in force, each segment's entries, the
// state's file), so that damage is found before the data is needed (P5). It does so when asked to, and by
// itself again and again in the background, at up to `[log] scrub_rate`. It reads a piece at a time, at most
// kBytesASecond, in jobs on Lane::read: everything else goes on beside it. Damage is named by file and entry,
// becomes an event, and is an alarm until a later run finds nothing. Loop thread only. Read next:
// daemon/clients/verify_requests.h.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "daemon/files/compaction.h"

namespace raftd::daemon {

class Repair;

class Verifier final : public Part {
public:
    static constexpr uint64_t kBytesASecond = 64u << 20;
    static constexpr size_t kDamagesMax = 64;  // named; a disk that has more needs no longer list

    Verifier(Context& context, wal::Wal& wal, LogReader& reader, const Compaction& compaction,
             Repair& repair);
    ~Verifier() override;

    struct Damage {
        std::string file;  // in the data directory
        std::string what;
        Index first{}, last{};  // entries that can't be read; `last` 0: not known how far
        Lsn lsn{};              // of the first record that may be among them
    };
    struct Report {
        uint64_t run = 0;  // its number, chosen by who asked; 0: there was none yet
        bool done = false;
        uint64_t entries = 0, entries_total = 0;  // one that is in an archive and a segment counts twice
        uint64_t bytes = 0, archives = 0;
        Index upto{};
        std::vector<Damage> damages;
        Index state_index{};  // of the state in the snapshot; 0: none was read
        uint64_t state_digest = 0;
    };
    /// Begins to read what holds records from `from` on, entries up to `upto`, which are durable here. A
    /// scrub makes way. Requires: not running(), or scrubbing().
    void begin(uint64_t run, Lsn from, Index upto);
    bool running() const { return stage_ != Stage::idle; }
    /// The present run is a scrub: begun by itself, in the background.
    bool scrubbing() const { return running() && scrub_; }
    const Report& report() const { return report_; }

    /// Tells the repair what was found damaged, and hears what is intact again.
    void begin_turn() override;
    void end_turn() override;
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;

private:
    enum class Stage : uint8_t { idle, archives, segments, state };
    void scrub();
    void start(Lsn from, Index upto);
    uint64_t rate() const;
    Duration scrubs_apart() const;
    struct ArchiveJob;
    struct StateJob;

    void read_archive();
    void archive_read(ArchiveJob& job);
    void begin_segments();
    void read_segments();
    void read_done(const wal::ReadResult& result);
    bool was_cut();
    void step_over(Index damaged);
    void damage_ends(Index last);
    void read_state();
    void state_read(StateJob& job);
    bool is_over();
    void damaged(Damage damage);
    void paced(uint64_t bytes);
    void finish();
    /// A path without the data directory.
    std::string in_dir(const std::string& path) const;

    Context& context_;
    wal::Wal& wal_;
    LogReader& reader_;
    const Compaction& compaction_;
    Repair& repair_;
    Stage stage_ = Stage::idle;
    Report report_;
    bool under_way_ = false;
    bool scrub_ = false;    // the present run, or the last one
    bool discard_ = false;  // what is under way belongs to a run that made way
    Instant next_at_{}, scrub_at_{}, paced_at_{};
    Duration syncing_{};  // what the context said at paced_at_
    Lsn from_{};
    // archives: still to be read, the next one last; what is read of it
    std::vector<snapshot::ArchiveInfo> archives_;
    std::unique_ptr<ArchiveJob> archive_;
    // segments
    Index next_{};
    std::optional<LogPoint> before_next_;  // after the last entry read, when that is the one before next_
    uint64_t step_ = 0;                    // after damage: entries passed over at once; doubles each time
    uint64_t cuts_seen_ = 0;               // of the log
    uint32_t state_tries_ = 0;
    std::vector<std::string> alarms_;  // the corrupt files that the last complete run found
    std::vector<std::string> damaged_files_;
    std::vector<std::string> whole_again_;  // since this one began
};

}  // namespace raftd::daemon
