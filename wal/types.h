// What the log is asked for and what it answers, as plain values. The log itself: wal/wal.h.
#pragma once

#include <memory>
#include <optional>
#include <span>
#include <string>
#include <vector>

#include "base/durable_end.h"
#include "base/instant.h"
#include "base/result.h"
#include "base/types.h"

namespace raftd::wal {

class Wal;

/// The next step for a member that has lost the end of its log.
inline constexpr const char* kLostEndHint =
    "raftctl member replace NAME --local rebuilds this member from the others; if there are no others, "
    "raftctl recover --force-new-cluster NAME creates a new cluster from the records that remain";

struct Options {
    std::string dir;  // .../wal
    ClusterId cluster_id;
    Incarnation incarnation;
    /// Genesis or newest snapshot. The log begins at or before it. A log that ends before it, or holds
    /// another entry there, is what an interrupted reset() left: it is replaced by an empty one that begins
    /// here.
    LogPoint base;
    uint64_t first_segment_bytes = 4u << 20;
    uint64_t segment_bytes = 64u << 20;
    uint64_t group_bytes_max = 4u << 20;  // entries of one group (or one entry, if larger)
    uint64_t disk_free_reserve = 128u << 20;
    Duration closing_marker_delay = milliseconds(100);
    uint64_t salt_seed = 0;  // of the segments' salts; from real randomness in production
    /// Damage in the middle of the log, with its end known, is a hole to be repaired; else it is refused.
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

/// Entries whose bytes on this disk are damaged, with the log known before and after them (H3). Entries that
/// fit both sides by chain are the ones that stood there.
struct Hole {
    uint64_t segment_id = 0;
    LogPoint from, to;                    // the entries (from.index, to.index]
    uint64_t offset = 0, end_offset = 0;  // of their groups in the file
    uint64_t group_number = 0;            // of the first of these groups
    uint64_t hard_number = 0;             // of the hard state before them
    HardState hard_state;                 // that one
    bool found_at_startup = false;        // found by open(): not all is known of the entries there
    std::string message;                  // file, offset and what is wrong there
    FileProblem problem{};                // the parts of `what`
    /// Else only those of the first and the last one's neighbours are.
    bool has_known_terms() const { return from.term == to.term || to.index == from.index + 1; }
};

/// What a start found; all of it synced.
struct RecoveryResult {
    HardState hard_state;
    LogPoint base;  // before the log's first entry
    LogPoint last;  // after its last
    std::vector<TermRun> term_runs;
    struct Config {
        Index index;
        std::vector<std::byte> body;
    };
    std::vector<Config> configs;  // membership entries, in order; not those in holes
    std::vector<Hole> holes;
    std::string lost_end;  // describes what is missing; see Options::allow_lost_end
    struct Stats {         // for the log line and for tests
        uint32_t segments = 0;
        uint64_t entries = 0, torn_bytes = 0, bytes_read = 0;
        bool finished_roll = false, removed_torn_segment = false, finished_reset = false;
    } stats;
    std::unique_ptr<Wal> wal;
};

/// Make durable: `hard`, and `entries` after `before` in place of all that was written after it.
struct WriteRequest {
    WriteId id;
    HardState hard_state;
    LogPoint before;                 // the log after its last kept entry
    Index last;                      // of the log after this write
    std::span<const Slice> entries;  // (before.index, last], encoded, whole; held until synced
};

/// A range of the logical log, read from files.
struct ReadRequest {
    /// The first entry is the one with this index; the one that holds this LSN, or the next batch; the first
    /// one stamped at or after this time.
    enum class By : uint8_t { index, lsn, time_ms };
    By by = By::index;
    uint64_t value = 0;
    /// The limit for the returned entries, of which there is at least one. A read of segments also stops
    /// after about twice as many bytes of file, or 1 MiB if that is more, because groups are padded to whole
    /// blocks.
    uint64_t bytes_max = 1u << 20;
    Index last_index{};     // the last entry to read
    uint64_t last_lsn = 0;  // no entry after the one that holds this LSN; 0: no such end
};
enum class ReadCode : uint8_t { ok, discarded, past_end, corrupt, failed };
struct ReadResult {
    uint64_t cookie = 0;
    ReadCode code = ReadCode::failed;
    LogPoint before;          // of the entry before the first
    LogPoint after;           // after the last
    Slice entries;            // whole entries, chain and bodies verified
    Index first{}, last{};    // of these entries; damaged: `first` is the one that can't be read
    std::string message;      // file and offset of damage
    uint64_t file_bytes = 0;  // the size of these entries in segments, including padding; 0 for archives
};

/// A hole for which repair() was asked.
struct RepairResult {
    Hole hole;
    std::string error_message;  // empty: it is repaired
};

struct Counters {
    uint64_t groups = 0, group_entries = 0, syncs = 0, bytes_written = 0, rolls = 0, truncations = 0,
             marker_groups = 0;
};

}  // namespace raftd::wal
