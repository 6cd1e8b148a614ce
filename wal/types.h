// The options, requests and results of the write-ahead log (wal/wal.h).
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/durable_end.h"
#include "base/index_range.h"
#include "base/result.h"
#include "raftd/instant.h"
#include "raftd/types.h"

namespace raftd::wal {

class Wal;

/// The error hint for a member that has lost the end of its log.
inline constexpr const char* kLostEndHint =
    "raftctl member replace NAME --local rebuilds this member from the others; if there are no others, "
    "raftctl recover --force-new-cluster NAME creates a new cluster from the records that remain";

/// Options for creating or opening a write-ahead log.
struct Options {
    std::string dir;  // the directory that contains the segment files
    ClusterId cluster_id;
    Incarnation incarnation;
    /// The end of the newest snapshot, or the genesis. The log begins at or before this point. A log that
    /// ends earlier or has a different entry there results from an interrupted Wal::reset(), and recovery
    /// replaces it with an empty log that begins here.
    LogPoint base;
    uint64_t first_segment_bytes = 2u << 20;  // holds a batch of the default maximum size
    uint64_t segment_bytes = 64u << 20;       // later segments grow to this size; see next_segment_bytes()
    uint64_t group_bytes_max = 4u << 20;      // limit on a group's entries; one entry can exceed it
    Duration group_time = milliseconds(250);  // a group holds about what the disk has recently written in this time
    uint64_t disk_free_reserve = 128u << 20;
    /// How long the log must be idle before it writes a closing marker: an empty group that proves that the
    /// previous group was synced.
    Duration closing_marker_delay = milliseconds(100);
    uint64_t salt_seed = 0;  // seeds the segment salts; must be random in production
    /// If true, recovery reports corruption with known boundaries as a Hole to be repaired. Otherwise
    /// recovery fails.
    bool allow_holes = false;
    /// How far the log is known to have been synced, if that was recorded. Recovery fails with Errc::damaged
    /// if entries or a vote up to this point are missing.
    std::optional<DurableEnd> durable_end{};
    /// Whether a snapshot installation was in progress. If `durable_end` is set, only an installation can
    /// explain a log that does not contain `base`.
    bool was_installing = false;
    /// For disaster recovery. If true, recovery reports a lost end of the log in RecoveryResult::lost_end
    /// instead of failing, and returns Errc::not_found if the log ends before `base`.
    bool allow_lost_end = false;
};

/// A range of entries that are corrupt on disk, where the log positions before and after the range are known
/// (H3). Replacement entries are verified against the hash chain at both ends.
struct Hole {
    uint64_t segment_id = 0;
    LogPoint from, to;                    // the range is (from.index, to.index]
    uint64_t offset = 0, end_offset = 0;  // file range of the corrupt groups
    uint64_t group_number = 0;            // number of the first corrupt group
    uint64_t hard_number = 0;             // sequence number of `hard_state`
    HardState hard_state;                 // the hard state before the corrupt groups
    bool found_at_startup = false;        // found by open(), so the entries were never indexed
    std::string message;                  // `problem` as text
    FileProblem problem{};                // file, offset and description of the corruption
    /// Returns true if the term of every entry in the hole can be inferred from `from` and `to`.
    bool has_known_terms() const { return from.term == to.term || to.index == from.index + 1; }
};

/// The state recovered by open(), and the opened log. All of this state is synced to disk.
struct RecoveryResult {
    HardState hard_state;
    LogPoint base;  // the position before the first entry
    LogPoint last;  // the position after the last entry
    std::vector<TermRun> term_runs;
    /// A membership entry: its index and encoded body.
    struct Config {
        Index index;
        std::vector<std::byte> body;
    };
    std::vector<Config> configs;  // membership entries in order, except those in holes
    std::vector<Hole> holes;
    std::string lost_end;  // describes what is missing; see Options::allow_lost_end
    struct Stats {         // for logging and tests
        uint32_t segments = 0;
        uint64_t entries = 0, torn_bytes = 0, bytes_read = 0;
        bool finished_roll = false, removed_torn_segment = false, finished_reset = false;
    } stats;
    std::unique_ptr<Wal> wal;
};

/// A request to persist `hard_state` and `entries`. The entries replace any existing entries after `before`.
struct WriteRequest {
    WriteId id;
    HardState hard_state;
    LogPoint before;                 // the position after the last entry to keep
    Index last;                      // the last index of the log after this write
    std::span<const Slice> entries;  // encoded entries (before.index, last]; retained until synced
};

/// A request to read a range of entries from the segment files.
struct ReadRequest {
    /// Selects how `value` identifies the first entry: by its index, as the first batch that contains or
    /// follows an LSN, or as the first entry with at least that timestamp.
    enum class By : uint8_t { index, lsn, time_ms };
    By by = By::index;
    uint64_t value = 0;
    /// The limit for the returned entries, of which there is at least one. A read of segments also stops
    /// after about twice as many bytes of file, or 1 MiB if that is more, because groups are padded to whole
    /// blocks.
    uint64_t bytes_max = 1u << 20;
    Index last_index{};     // the last entry to read
    uint64_t last_lsn = 0;  // stop after the entry that contains this LSN; 0 means no limit
    /// A selective read expects to need only a small part of a file. It reads little ahead, and stays within one file.
    bool is_selective = false;
    /// A selective read that has reached `last_index` continues with as many of these ranges as its limits allow. They
    /// must be committed and in log order. The read starts a range only if it has completed the previous one.
    std::vector<IndexRange> later_ranges{};
    /// A selective read by LSN that has passed `last_lsn` likewise continues with the batches that contain these LSNs,
    /// which must be in order.
    std::vector<Lsn> later_lsns{};
};
/// The outcome of a read.
enum class ReadCode : uint8_t {
    ok,
    discarded,  // the entries were truncated or dropped from the log
    past_end,   // the log has no entry at or after the requested start
    corrupt,    // the first entry is corrupt or unreadable
    failed,     // a segment file could not be opened
};
/// The result of a ReadRequest. The entries are set only if `code` is ReadCode::ok.
struct ReadResult {
    uint64_t cookie = 0;  // the value passed to Wal::read()
    ReadCode code = ReadCode::failed;
    LogPoint before;          // the position before the first entry
    LogPoint after;           // the position after the last entry
    Slice entries;            // complete entries, with chain and checksums verified
    Index first{}, last{};    // on corruption, `first` is the unreadable entry
    std::string message;      // describes the error, with file and offset
    uint64_t file_bytes = 0;  // the size of these entries in segments, including padding; 0 for archives
    /// For each later range or batch of the request that was started, where its entries begin.
    std::vector<RunStart> later_runs{};
};

/// The outcome of Wal::repair() for one hole.
struct RepairResult {
    Hole hole;
    std::string error_message;  // empty if the repair succeeded
};

/// Cumulative write statistics of a Wal since it was opened.
struct Counters {
    uint64_t groups = 0, group_entries = 0, syncs = 0, bytes_written = 0, rolls = 0, truncations = 0, marker_groups = 0;
};

}  // namespace raftd::wal
