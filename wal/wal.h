// The durable log of one member: files of groups (wal/format.h), one group written and synced at a time.
// Knows entries, not Raft. After open() nothing blocks: all I/O goes through io::Disk and jobs of the worker.
// Loop thread only.
//   wal.cpp        writes: newer ones wait in `pending_` while a group is in flight, and merge into the next
//   wal_roll.cpp   segments: the next one is made ahead, the old one is sealed, the oldest are removed
//   wal_reads.cpp  reads        wal_holes.cpp  damage and its repair
// What a start makes of the files: wal/recovery.h. What is on disk when: docs/durability.md.
//
// The order of writes; at most one of them is in flight, and each is synced before the next:
//   a group        Durable: its entries, and the term and vote in its header. take_durable() says so
//   a roll, 1st    the header of the next segment; the file's name was synced when it was made
//           2nd    the footer of the old segment
//           3rd    the seal of the old segment. Durable: from here on the log goes on in the new one
#pragma once

#include <cerrno>
#include <deque>
#include <map>
#include <optional>
#include <utility>

#include "base/result.h"
#include "io/world.h"
#include "wal/pending_entries.h"
#include "wal/sparse_index.h"
#include "wal/types.h"

namespace raftd::wal {

struct RecoveredFiles;  // wal/recovery.h
struct Successor;       // these: wal/segment_repair.h
class CorruptionScanJob;
class RepairJob;
class ReadJob;  // wal/read_job.h

class Wal {
public:
    /// For open(). `active` and `spare` are open for the disk.
    Wal(io::World& world, const Options& options, RecoveredFiles log_files, io::FileId active,
        io::FileId spare);
    Wal(const Wal&) = delete;
    Wal& operator=(const Wal&) = delete;

    // --- writes
    /// Never waits: writes that come while a group is in flight merge into the next one.
    void write(const WriteRequest& request);
    /// A request to the disk has ended. Each token is this log's: nothing else uses the disk.
    void on_completion(io::Completed& completion);
    /// The newest durable write, each time it moved; asked after completed().
    std::optional<WriteId> take_durable();
    /// When the oldest write that isn't durable yet was asked for; nothing: none waits (H20).
    std::optional<Instant> oldest_unsynced() const;
    /// When tick() is to be called next: for the closing marker, or to try again what was refused.
    Instant deadline() const;
    void tick(Instant now);
    /// Returns how far the log is synced. The `commit` field is not set.
    const DurableEnd& durable_end() const { return durable_end_; }
    /// Asks for the closing marker at once (graceful stop).
    void begin_close();
    /// Nothing is in flight, and a closing marker proves that the last group was synced.
    bool is_closed() const;

    // --- reads
    /// Begins to read entries that were written, durable or not yet; ends in take_read_result(). Ends as
    /// `gone` when some of them were cut off meanwhile.
    void read(const ReadRequest& request, uint64_t cookie);
    std::optional<ReadResult> take_read_result();
    /// The same at once. Blocking: at a start only.
    ReadResult read_blocking(const ReadRequest& request);
    /// The lowest entry in files that was cut off since the log had done `seen` cuts, which is brought up to
    /// now. Nothing: all that was read since then still stands.
    std::optional<Index> truncated_since(uint64_t& seen_count) const;

    // --- where it begins
    LogPoint base() const;
    /// A durable snapshot replaced the log: it begins, and ends, after `base`. All its entries go; reads
    /// begun before end as `gone`. The new beginning is durable with the next write. After a crash, open()
    /// with the same base does it again.
    void reset(const LogPoint& base);
    /// Segments wholly at or below `point`, the log after an entry, may go. Up to `old_bytes_max` of their
    /// files stay, and at least two, to be used again.
    void drop_below(const LogPoint& point, uint64_t recycled_bytes_max = 0);
    /// The disk is nearly full: removes one of the files that are kept to be used again. Ask until there is
    /// room.
    void release_recycled();
    /// Where the log would begin if segments wholly at or below `upto` went, as long as those that stay have
    /// `keep_bytes`; its present base when none can go.
    LogPoint base_after_drop(Index last_index, uint64_t keep_bytes) const;

    // --- damage
    /// What is damaged, in order; without Options::allow_holes only what scan_damage() found.
    const std::vector<Hole>& holes() const { return holes_; }
    /// Reads the segment that holds this entry again, from end to end: what is damaged in it becomes a hole.
    void scan_for_corruption(Index index);
    /// Fills a hole: `entries` follow hole.from and end at hole.to, chain and bodies checked. The segment is
    /// written to a new file, which is renamed over the old one. Requires: !repairing(). Ends in
    /// take_repair_result().
    void repair(const Hole& hole, std::vector<Slice> entries);
    bool is_repairing() const { return repair_.has_value(); }
    std::optional<RepairResult> take_repair_result() { return std::exchange(repair_result_, std::nullopt); }
    /// Whether the disk has room for the new file beside the reserve. Without it repair() fails at once.
    bool has_space_to_repair(const Hole& hole) const;

    // --- room, and what is counted
    /// Writes up to this one are synced, or being written now.
    WriteId last_submitted() const { return std::max(durable_, group_.last_write_id); }
    /// Disk is full: the last write was refused by the system and is being tried again (H19).
    bool is_disk_full() const { return is_disk_full_; }
    /// The next segment can't be made now, for want of space, inodes or quota: the present ones must do.
    bool is_preallocation_failing() const { return is_preallocation_failing_; }
    /// False: the room that is left, in files and of the reserve, is kept for votes.
    bool can_accept_entries() const;
    /// Its files were removed while it runs: what is written now is lost when the process ends.
    bool is_removed() const { return (is_disk_full_ || is_preallocation_failing_) && last_errno_ == ENOENT; }
    /// Path of the segment that holds the entry; empty: none does.
    std::string path_of_entry(Index index) const;
    uint64_t total_bytes() const;  // of all its files
    uint64_t live_bytes() const;   // of those that hold the log: without what is there to be used again
    /// Of the segments that hold entries after this one, and of the one that is being written.
    uint64_t bytes_after(Index index) const;
    /// Returns the file bytes that the log has used up since entry `index`, including padding and the unused
    /// ends of sealed segments. The result may be too high by 64 KiB, or by one segment after a restart.
    uint64_t used_bytes_after(Index index);
    const Counters& counters() const { return counters_; }

private:
    // --- wal.cpp
    void truncate_suffix(const LogPoint& before);
    void apply_truncation();
    void advance();
    uint64_t segment_free_bytes() const;
    bool build_group();
    void submit_group(bool is_closing_marker);
    void on_group_done();
    enum class Op : uint8_t { group = 1, roll_header, roll_footer, roll_seal, create, discard, drop };
    /// Its upper 8 bits say what a completion belongs to.
    io::Token make_token(Op op) { return io::Token{uint64_t(op) << kOpShift | ++token_count_}; }
    static constexpr int kOpShift = 56;
    void submit_write(Op op, io::FileId file, uint64_t offset);
    void on_write_done(io::Completed& completion);
    void schedule_closing_marker();
    NumberedHardState next_hard_state();

    // --- wal_roll.cpp
    void begin_roll(uint64_t file_bytes_min);
    void continue_roll();
    void write_roll_header();
    void write_footer();
    void write_seal();
    void finish_roll();
    void preallocate_spare();
    void discard_spare();
    void on_spare_created(io::Completed& completion);
    void retire_segments();
    bool can_recycle(uint64_t bytes) const;
    uint64_t recycled_count_max() const;
    void drop_next_file();
    void on_drop_done(int err);
    Segment& active() { return segments_.back(); }
    const Segment& active() const { return segments_.back(); }

    // --- wal_reads.cpp
    struct InFlightRead {
        ReadRequest request;
        uint64_t cookie;
        Index truncated_after{UINT64_MAX};  // entries after this one were cut off since it began
    };
    std::unique_ptr<ReadJob> make_read_job(const ReadRequest& request);
    void read(std::unique_ptr<ReadJob> job, InFlightRead read);
    void on_read_done(std::unique_ptr<ReadJob> job, uint64_t read_id);
    void invalidate_reads_after(Index last);
    void record_truncation(Index first);

    // --- wal_holes.cpp
    void scan_for_corruption(std::unique_ptr<CorruptionScanJob> job);
    void on_corruption_scan_done(std::unique_ptr<CorruptionScanJob> job);
    void add_holes(const std::vector<Hole>& new_holes);
    void advance_repair();
    void repair(std::unique_ptr<RepairJob> job);
    void on_repair_done(std::unique_ptr<RepairJob> job);
    void finish_repair(std::string error_message);
    void clip_holes();
    const Segment* find_segment(uint64_t id) const;
    Segment* find_segment(uint64_t id);
    Successor successor_of(const Segment& segment) const;
    bool has_holes(const Segment& segment) const;
    bool is_repairing_segment(uint64_t id) const {
        return repair_ && repair_->is_started && repair_->hole.segment_id == id;
    }

    io::World& world_;
    const Options options_;
    Counters counters_;
    uint64_t token_count_ = 0;

    // --- what was asked for and isn't durable yet
    struct UnsyncedWrite {
        WriteId id;
        Index last;  // durable once the log up to here is, and the hard state
        Instant requested_at;
    };
    std::deque<UnsyncedWrite> unsynced_;
    // Invariant: pending_.begin() is the end of what was given to the lane, or the point of `cut_`.
    PendingEntries pending_;
    struct Truncation {  // what is on disk after `point` must go, so a roll is due
        LogPoint point;
        bool is_reset = false;  // and all before it
    };
    std::optional<Truncation> truncation_;
    HardState hard_state_;              // newest asked for
    NumberedHardState submitted_hard_;  // newest given to the lane
    WriteId newest_id_{};
    WriteId durable_{}, durable_reported_{};
    DurableEnd durable_end_;

    // --- what is being written: one thing at a time, with the same bytes for every try
    static constexpr Duration kRetryDelay = milliseconds(100);  // of a write or removal that was refused

    struct DiskWrite {
        bool is_in_flight = false;  // given to the disk
        Instant retry_at = kNever;  // it was refused and waits for its next try
        Op op{};
        io::FileId file = io::kNoFile;
        uint64_t offset = 0;
        std::vector<Slice> parts;
        bool is_idle() const { return !is_in_flight && retry_at == kNever; }
    };
    DiskWrite disk_write_;
    struct Group {
        GroupHeader header;
        std::vector<EntryRun> runs;
        LogPoint end;
        WriteId last_write_id{};
        bool is_closing_marker = false;
    };
    Group group_;
    Slice header_buffer_, zeros_;  // reused by every group
    bool has_closing_marker_;      // the last group needs no witness
    bool is_closing_ = false;
    Instant closing_marker_at_ = kNever;
    bool is_disk_full_ = false, is_preallocation_failing_ = false;
    int last_errno_ = 0;  // errno of the last write or new segment that was refused

    // --- segments
    static constexpr uint64_t kSegmentBytesMin = 8 * kBlockBytes;
    static constexpr Duration kSpareRetryDelay = milliseconds(500);  // of the next segment's creation
    static constexpr uint64_t kRecycledCountMin = 2;  // dropped segments that wait to be used again

    std::vector<Segment> segments_;  // the last one is active
    SegmentIndex active_index_;
    io::FileId active_file_;
    uint64_t next_segment_id_;
    struct Roll {
        enum class Stage : uint8_t { spare, header, footer, seal } stage = Stage::spare;
        uint64_t file_bytes_min = 0;  // of the new segment
        Segment next;
        FooterLocation footer;
        bool is_reset = false;
    };
    std::optional<Roll> roll_;
    struct SpareSegment {  // the next segment, made ahead
        uint64_t id = 0, bytes = 0;
        io::FileId file = io::kNoFile;
        enum class State : uint8_t { none, creating, ready, discarding } state = State::none;
        uint64_t recycled_id = 0;  // of the segment whose file it is made of; 0: a fresh one
    };
    SpareSegment spare_;
    Instant spare_retry_at_ = kNever;
    LogPoint drop_point_;
    struct RecycledSegment {  // a segment that was dropped, and whose file may become the next one
        uint64_t id, bytes;
    };
    bool keeps_recycled_ = true;
    uint64_t recycled_bytes_max_ = 0;       // see drop_below()
    std::deque<RecycledSegment> recycled_;  // oldest first
    std::deque<uint64_t> obsolete_ids_;     // segments of a log that was replaced, oldest first
    uint64_t dropping_id_ = 0;              // file to be removed; tried again when that fails
    bool is_dropping_ = false;              // its removal is under way
    Instant drop_retry_at_ = kNever;

    // --- reads
    std::map<uint64_t, InFlightRead> reads_;  // by their numbers
    uint64_t read_count_ = 0;
    std::deque<ReadResult> read_results_;
    SparseIndexCache index_cache_;
    /// Number of each cut of entries in files (from 1), and the first entry cut; both rise. Of older ones
    /// only the lowest is kept, under the number of a later one.
    std::deque<std::pair<uint64_t, Index>> truncation_history_;
    uint64_t truncation_count_ = 0;

    // --- damage
    std::vector<Hole> holes_;  // in force, in order
    struct ActiveRepair {
        Hole hole;
        std::vector<Slice> entries;
        bool is_started = false;  // the job is under way; before it the segment has to be sealed
    };
    std::optional<ActiveRepair> repair_;
    std::optional<RepairResult> repair_result_;
    uint64_t scanning_id_ = 0;  // segment that is being read again
};

/// Opens the log of `options.dir` (blocking, before the loop starts). Errors: damaged (with file and offset),
/// io, too_new. Everything returned is synced.
Result<RecoveryResult> open(io::World& world, const Options& options);

/// Makes the first segment of a new data directory (blocking; for init). The directory `dir` is made too.
Result<void> create_first_segment(io::Files& files, const Options& options);

}  // namespace raftd::wal
