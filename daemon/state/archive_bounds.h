// Where archives end (H13). The replicated state works it out from the log alone, so every member makes the
// same archives, whatever it installed, restarted or has as settings. Pure. Loop thread only.
#pragma once

#include <deque>
#include <map>
#include <optional>

#include "base/entry.h"
#include "snapshot/state/state_format.h"
#include "snapshot/state/store.h"

namespace raftd::daemon {

/// Where an archive begins; the last one is open.
struct ArchiveMark {
    Index first{};
    Lsn lsn_first{};                   // of its first record, or the next one to be given
    uint64_t timestamp_ms = 0;         // of the entry before it
    uint64_t bytes_before = 0;         // encoded bytes of all entries before it, from the genesis on
    uint64_t record_bytes_before = 0;  // the same of batches alone
    bool operator==(const ArchiveMark&) const = default;
};

/// What is in the open archive so far.
struct OpenArchive {
    uint64_t bytes = 0;  // encoded
    uint64_t entries = 0;
    uint64_t changes = 0;       // entries that say something: all but no-ops and cuts
    uint64_t record_bytes = 0;  // encoded, of batches
    bool operator==(const OpenArchive&) const = default;
};

struct ArchiveLimits {
    uint64_t bytes = 64u << 20;  // encoded; an archive ends with the entry that reaches it
    // Or that is this many: without a saved state, a start applies them all again. Records of 256 bytes reach
    // the other limit first, so that archives and saves are rare while many are written.
    uint64_t entries = 262'144;
    uint64_t marks_max =
        16'384;  // kept in memory; of more, every second one of all but the open is forgotten
    /// The leader ends an archive early when its entries use this many bytes of any member's log files. Block
    /// usage differs between members, so this limit is not part of the replicated state.
    uint64_t log_bytes = 96u << 20;

    /// Returns true if this many entries can reach `log_bytes`. In the worst case, each entry is padded to a
    /// whole block and followed by a closing marker.
    bool can_fill_log(uint64_t entry_bytes, uint64_t entry_count) const {
        return entry_bytes + entry_count * (8u << 10) >= log_bytes;
    }
    bool operator==(const ArchiveLimits&) const = default;
};

class ArchiveBounds {
public:
    ArchiveBounds(const ArchiveLimits& limits, const LogPoint& base);

    /// Counts the next entry; `after`: the log's point after it. True when it ends the open archive.
    bool add(const EntryHeader& header, ByteView body, const LogPoint& after);

    /// Marks of archives that end below are forgotten. Requires: nothing asks for less later on.
    void drop_below(Index first);

    /// Oldest first, never empty. After marks_max of them a mark may stand for several archives.
    const std::deque<ArchiveMark>& marks() const { return marks_; }
    const OpenArchive& open() const { return open_; }
    Index open_first() const { return marks_.back().first; }
    /// The log time from which a `cut` may be proposed; the leader keeps to it. Archives that ended early
    /// stay as long as their records, so the more there are, the longer the next one has to wait: a client
    /// that asks all day gets 1,300 of them, one that asks all year 30,000. Once an hour is never too often.
    /// Archives that can fill the log (ArchiveLimits::can_fill_log) do not count as early.
    uint64_t next_boundary_ms() const { return next_boundary_ms_; }
    /// Records in the open archive; `applied`: as add() was given last.
    uint64_t open_records(const LogPoint& applied) const {
        return applied.lsn_next - marks_.back().lsn_first;
    }
    /// Encoded bytes from the genesis up to the last entry counted.
    uint64_t bytes_total() const { return marks_.back().bytes_before + open_.bytes; }
    /// The same of batches alone: what bounds in bytes count, so that a checkpoint pushes no record out.
    uint64_t record_bytes_total() const { return marks_.back().record_bytes_before + open_.record_bytes; }
    uint64_t memory_bytes() const;  // of memory, estimated
    static uint64_t memory_bytes_max(const ArchiveLimits& limits);

    void encode_into(snapshot::StoreBatch& content) const;
    /// From a store's content; nothing when that can't be right.
    static std::optional<ArchiveBounds> load(const ArchiveLimits& limits,
                                             const std::map<Index, snapshot::ArchiveMarkRecord>& marks,
                                             const OpenArchive& open, const LogPoint& applied);

private:
    explicit ArchiveBounds(const ArchiveLimits& limits) : limits_(limits) {}
    void downsample();
    void update_next_boundary();
    bool is_consistent(const LogPoint& applied) const;

    ArchiveLimits limits_;
    std::deque<ArchiveMark> marks_;
    OpenArchive open_;
    uint64_t next_boundary_ms_ = 0;
};

}  // namespace raftd::daemon
