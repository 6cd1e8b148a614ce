// The write-ahead log (WAL) of one member. It stores entries in segment files (wal/format.h).
//
// Writes use group commit: one group is written and synced at a time, and writes that arrive meanwhile are
// merged into the next group. The WAL contains no Raft logic.
//
// The implementation is split by topic:
//   wal.cpp        writes and truncation
//   wal_roll.cpp   preallocating, sealing, recycling, removing and erasing segments
//   wal_reads.cpp  reads
//   wal_holes.cpp  detecting and repairing corruption
//
// At most one write is in flight, and each is synced before the next starts. Syncing a group makes its
// entries and the term and vote in its header durable. A roll to a new segment takes three writes:
//   1. the header of the new segment, whose directory entry was synced at creation
//   2. the footer of the old segment
//   3. the seal of the old segment, after which the log continues in the new segment
//
// See wal/recovery.h for recovery, and docs/internals/durability.md for the crash analysis.
#pragma once

#include <cerrno>
#include <deque>
#include <map>
#include <optional>
#include <utility>

#include "base/result.h"
#include "base/transfer.h"
#include "io/world.h"
#include "wal/pending_entries.h"
#include "wal/sparse_index.h"
#include "wal/types.h"

namespace raftd::wal {

struct RecoveredFiles;  // wal/recovery.h
struct Successor;       // wal/segment_repair.h, like the two jobs below
class CorruptionScanJob;
class RepairJob;
class ReadJob;  // wal/read_job.h

/// An open write-ahead log, created by open(). All I/O is asynchronous and goes through io::Disk or worker
/// jobs, except in read_blocking(). Must be used only on the event loop thread.
class Wal {
public:
    /// Constructs the log from recovered state. Use open() instead. `active` and `spare` are the active and
    /// preallocated segment files, opened through `world.disk`.
    Wal(io::World& world, const Options& options, RecoveredFiles log_files, io::FileId active, io::FileId spare);
    Wal(const Wal&) = delete;
    Wal& operator=(const Wal&) = delete;

    // --- writes
    /// Queues `request` and returns immediately. Writes that arrive while a group is in flight are merged
    /// into the next group. take_durable() reports when the write is synced. Request IDs must increase.
    void write(const WriteRequest& request);
    /// Handles a completed io::Disk operation. The log must be the only user of the disk.
    void on_completion(io::Completed& completion);
    /// Returns the ID of the newest durable write, or std::nullopt if the writes have made no progress since the last
    /// call. The same ID is returned again after a sync of only a part of a write. Call this after on_completion().
    std::optional<WriteId> take_durable();
    /// Returns the time at which the oldest unsynced write was requested, or std::nullopt if all writes are
    /// durable.
    std::optional<Instant> oldest_unsynced() const;
    /// Returns since when the unsynced writes have made no progress, or std::nullopt if all writes are durable (H20).
    std::optional<Instant> waiting_since() const;
    /// Returns the time at which tick() must be called next, or kNever.
    Instant deadline() const;
    /// Retries failed disk operations and writes the closing marker, if they are due at `now`.
    void tick(Instant now);
    /// Returns how far the log is synced. The `commit` field is not set.
    const DurableEnd& durable_end() const { return durable_end_; }
    /// Starts a graceful shutdown: writes the closing marker as soon as all pending writes are synced. Poll
    /// is_closed() for completion.
    void begin_close();
    /// Returns true if no write is pending and a closing marker or seal proves that the last group was
    /// synced.
    bool is_closed() const;

    // --- reads
    /// Starts an asynchronous read of entries from the segment files. take_read_result() returns the result,
    /// tagged with `cookie`. The result is ReadCode::discarded if any of its entries were truncated during
    /// the read.
    void read(const ReadRequest& request, uint64_t cookie);
    /// Removes and returns the oldest completed read, or std::nullopt if there is none.
    std::optional<ReadResult> take_read_result();
    /// Reads entries synchronously and returns the result. Blocks on file I/O, so use it only during startup.
    ReadResult read_blocking(const ReadRequest& request);
    /// Returns the lowest on-disk index that was truncated after the first `seen_count` truncations, or
    /// std::nullopt if there were no further truncations. Updates `seen_count` to the current count.
    std::optional<Index> truncated_since(uint64_t& seen_count) const;

    // --- the start of the log
    /// Returns the position before the first entry of the log.
    LogPoint base() const;
    /// Discards all entries and restarts the log after `base`, the end of a durable snapshot. Reads in flight
    /// complete with ReadCode::discarded. The reset becomes durable with the next write. After a crash,
    /// open() with the same base repeats the reset.
    void reset(const LogPoint& base);
    /// Drops the sealed segments whose entries all lie at or below `point`. If the disk has enough free
    /// space, keeps up to `recycled_bytes_max` of their files (but at least two files) for recycling, and
    /// removes the rest in the background.
    void drop_below(const LogPoint& point, uint64_t recycled_bytes_max = 0);
    /// Starts removing the oldest file kept for recycling, to free disk space. Has no effect if there is no
    /// such file, or if a file is currently being removed or recycled. Call repeatedly until enough space is
    /// free.
    void release_recycled();
    /// Returns the base that the log would have after dropping the segments that end at or below
    /// `last_index`, while retaining at least `keep_bytes` of segments. Returns the current base if no
    /// segment can be dropped.
    LogPoint base_after_drop(Index last_index, uint64_t keep_bytes) const;

    // --- erasure
    /// Marks every file that may contain an entry as *stale*. That includes truncated entries and the old contents of
    /// recycled files. A stale file is removed instead of recycled. The marks do not survive a restart.
    void mark_files_stale();
    /// Rolls until the active segment is not stale, instead of waiting for it to fill up. A roll waits while its disk
    /// space would come out of Options::disk_free_reserve.
    void leave_stale_files();
    /// Returns the index through which drop_below() must drop the log to remove all stale segments, or std::nullopt
    /// while the active segment is stale.
    std::optional<Index> stale_end() const;
    /// Returns true until the removal of every stale file is durable.
    bool has_stale_files() const;
    /// Returns the lowest segment ID that is not stale.
    uint64_t first_clean_id() const { return first_clean_id_; }

    // --- corruption
    /// Returns the known ranges of corrupt entries, in index order. Without Options::allow_holes, these come
    /// only from scans after startup.
    const std::vector<Hole>& holes() const { return holes_; }
    /// Starts a background scan of the segment that contains entry `index`, and adds any corrupt ranges to
    /// holes(). Has no effect if no segment contains the entry, another scan is running, or the segment is
    /// being repaired.
    void scan_for_corruption(Index index);
    /// Starts filling `hole` with `entries`, which the caller must have verified to lead from hole.from to
    /// hole.to. Rewrites the segment to a new file and renames it over the old file. take_repair_result()
    /// returns the outcome. Must not be called while is_repairing().
    void repair(const Hole& hole, std::vector<Slice> entries);
    bool is_repairing() const { return repair_.has_value(); }
    /// Returns the outcome of the last repair() once, or std::nullopt if no new outcome is available.
    std::optional<RepairResult> take_repair_result() { return std::exchange(repair_result_, std::nullopt); }
    /// Returns true if the disk has space to rewrite the segment of `hole` without using
    /// Options::disk_free_reserve, or if that segment no longer exists. Without that space, a repair fails
    /// before it writes any data.
    bool has_space_to_repair(const Hole& hole) const;

    // --- disk space and statistics
    /// Returns the ID of the newest write that is synced or completely submitted to the disk.
    WriteId last_submitted() const { return std::max(durable_, group_.last_write_id); }
    /// Returns true if writes are stalled because a disk operation failed, usually for lack of space. The log
    /// keeps retrying (H19).
    bool is_write_blocked() const { return is_write_blocked_; }
    /// Returns true if the next segment cannot be created, for example for lack of space, inodes or quota.
    bool is_preallocation_failing() const { return preallocation_errno_ != 0; }
    /// Returns the errno value with which a write or the creation of a segment is failing, or 0.
    int failure_errno() const { return write_errno_ != 0 ? write_errno_ : preallocation_errno_; }
    /// Returns false if writes are stalled (see is_write_blocked()) or the remaining space must be saved for
    /// votes. The caller must then not append new entries. `incoming_bytes` is the size of the entries that
    /// the caller is about to pass to write().
    bool can_accept_entries(uint64_t incoming_bytes = 0) const;
    /// Returns true if a write or the creation of a segment is failing with ENOENT, which means that the
    /// log's directory was deleted while the log was open. Later writes are lost when the process exits.
    bool is_removed() const { return failure_errno() == ENOENT; }
    /// Returns the path of the segment that contains entry `index`, or an empty string if there is none.
    std::string path_of_entry(Index index) const;
    /// Returns the size of all segment files, including the preallocated file and those kept for recycling.
    uint64_t total_bytes() const;
    /// Returns the size of the segment files that are part of the log.
    uint64_t live_bytes() const;
    /// Returns the file size of the active segment plus the sealed segments that contain entries after
    /// `index`.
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
    /// Returns a unique completion token with `op` in its upper 8 bits.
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
    bool is_stale(uint64_t id) const { return id < first_clean_id_; }
    bool can_leave_stale_segment() const;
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
        Index truncated_after{UINT64_MAX};  // later entries were truncated during the read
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

    // --- writes that are not yet durable
    struct UnsyncedWrite {
        WriteId id;
        Index last;  // the write is durable once this entry and the hard state are synced
        Instant requested_at;
    };
    std::deque<UnsyncedWrite> unsynced_;
    // Invariant: pending_.begin() is the end of the entries submitted to the disk, or truncation_->point.
    PendingEntries pending_;
    struct Truncation {  // a truncation of on-disk entries after `point`, which requires a roll
        LogPoint point;
        bool is_reset = false;  // also discards all entries before `point`
    };
    std::optional<Truncation> truncation_;
    HardState hard_state_;              // most recently requested
    NumberedHardState submitted_hard_;  // most recently submitted to the disk
    WriteId newest_id_{};
    WriteId durable_{};
    bool has_unreported_sync_ = false;  // see take_durable()
    Instant synced_at_{};               // when the last sync completed
    RateWindow group_window_{options_.group_time};
    DurableEnd durable_end_;

    // --- the write in flight; a retry writes the same bytes
    static constexpr Duration kRetryDelay = milliseconds(100);  // after a failed write or removal

    struct DiskWrite {
        bool is_in_flight = false;
        Instant retry_at = kNever;  // set after a failure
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
    bool has_closing_marker_;      // the last group needs no later group to prove it was synced
    bool is_closing_ = false;
    Instant closing_marker_at_ = kNever;
    bool is_write_blocked_ = false;
    int write_errno_ = 0, preallocation_errno_ = 0;  // from the last write, and the last creation of a segment

    // --- segments
    static constexpr uint64_t kSegmentBytesMin = 8 * kBlockBytes;
    static constexpr Duration kSpareRetryDelay = milliseconds(500);  // between preallocation attempts
    static constexpr uint64_t kRecycledCountMin = 2;                 // dropped segments kept for recycling

    std::vector<Segment> segments_;  // the last one is active
    SegmentIndex active_index_;
    io::FileId active_file_;
    uint64_t next_segment_id_;
    struct Roll {
        enum class Stage : uint8_t { spare, header, footer, seal } stage = Stage::spare;
        uint64_t file_bytes_min = 0;  // minimum size of the new segment
        Segment next;
        FooterLocation footer;
        bool is_reset = false;
    };
    std::optional<Roll> roll_;
    struct SpareSegment {  // the preallocated next segment
        uint64_t id = 0, bytes = 0;
        io::FileId file = io::kNoFile;
        enum class State : uint8_t { none, creating, ready, discarding } state = State::none;
        uint64_t recycled_id = 0;  // the segment whose file is being recycled; 0 for a new file
        bool is_blank = false;     // the file is known to contain only zeros
    };
    SpareSegment spare_;
    Instant spare_retry_at_ = kNever;
    LogPoint drop_point_;
    struct RecycledSegment {  // a dropped segment whose file is kept for recycling
        uint64_t id, bytes;
    };
    bool keeps_recycled_ = true;
    uint64_t recycled_bytes_max_ = 0;       // see drop_below()
    std::deque<RecycledSegment> recycled_;  // oldest first
    std::deque<uint64_t> obsolete_ids_;     // segments discarded by reset(), oldest first
    uint64_t dropping_id_ = 0;              // the file to remove; retried on failure
    bool is_dropping_ = false;              // the removal is in flight
    Instant drop_retry_at_ = kNever;
    uint64_t first_clean_id_ = 0;    // see mark_files_stale()
    bool is_leaving_stale_ = false;  // see leave_stale_files()

    // --- reads
    std::map<uint64_t, InFlightRead> reads_;  // by read ID
    uint64_t read_count_ = 0;
    std::deque<ReadResult> read_results_;
    SparseIndexCache index_cache_;
    /// The sequence number (from 1) and first removed index of each on-disk truncation. Both increase along
    /// the queue. When the queue is full, the two oldest elements are merged into the later number and the
    /// lower index.
    std::deque<std::pair<uint64_t, Index>> truncation_history_;
    uint64_t truncation_count_ = 0;

    // --- corruption
    std::vector<Hole> holes_;  // clipped to the logical log, in index order
    struct ActiveRepair {
        Hole hole;
        std::vector<Slice> entries;
        bool is_started = false;  // the job is running; the segment must be sealed first
    };
    std::optional<ActiveRepair> repair_;
    std::optional<RepairResult> repair_result_;
    uint64_t scanning_id_ = 0;  // the segment being scanned for corruption, or 0
};

/// Recovers and opens the log in `options.dir`. Blocks, so call it before the event loop starts. All returned
/// state is synced. Fails with Errc::damaged (naming the file and offset) on corruption, Errc::conflict if
/// the files belong to another log, Errc::too_new if a newer version wrote them, or Errc::io.
Result<RecoveryResult> open(io::World& world, const Options& options);

/// Creates the directory `options.dir` and an empty first segment, and syncs both. Blocks. Returns
/// Errc::conflict if the segment already exists.
Result<void> create_first_segment(io::Files& files, const Options& options);

}  // namespace raftd::wal
