// Archive boundaries (H13). They are derived from the log alone, so all members create identical archives
// regardless of their settings, restarts and installed snapshots. Performs no I/O. Not thread-safe.
#pragma once

#include <deque>
#include <map>
#include <optional>

#include "base/entry.h"
#include "base/features.h"
#include "state/store.h"

namespace raftd::state {

struct ArchiveMarkRecord;

/// The start of an archive.
struct Boundary {
    Index first{};        // the archive's first entry
    Lsn lsn{};            // the LSN of the first record at or after `first`
    uint64_t number = 0;  // the number of earlier archives since the genesis
    auto operator<=>(const Boundary&) const = default;
};

/// The position in the log at which an archive starts, with the totals before it.
struct ArchiveMark {
    Index first{};
    Lsn lsn_first{};                   // the LSN of the first record at or after `first`
    LogTime timestamp_ms{};            // the timestamp of the entry before `first`
    uint64_t bytes_before = 0;         // the encoded size of all earlier entries since the genesis
    uint64_t record_bytes_before = 0;  // the part of bytes_before that belongs to record batches
    /// If later marks were merged into this one, the number of early archives up to the next mark. Otherwise 0.
    uint64_t merged_early = 0;
    uint64_t own_age_bytes_before = 0;  // the part of record_bytes_before whose topics had their own age
    uint64_t number = 0;                // see Boundary
    Boundary boundary() const { return {first, lsn_first, number}; }
    bool operator==(const ArchiveMark&) const = default;
};

/// Totals for the open archive, which consists of the entries after the last archive boundary.
struct OpenArchive {
    uint64_t bytes = 0;  // the encoded size of all entries
    uint64_t entries = 0;
    uint64_t changes = 0;        // entries other than no-ops and boundary requests
    uint64_t record_bytes = 0;   // the encoded size of the record batches
    uint64_t own_age_bytes = 0;  // the part of record_bytes whose topics had their own age
    bool operator==(const OpenArchive&) const = default;
};

/// The thresholds at which an archive ends.
struct ArchiveLimits {
    /// An archive ends with the entry or the atomic append that brings its encoded size to this limit.
    uint64_t bytes = 64u << 20;
    /// An archive also ends after this many entries, which bounds the replay at startup. Records of 256 bytes
    /// reach the size limit first, so this limit does not cause extra snapshots under heavy load.
    uint64_t entries = 262'144;
    /// The maximum number of archive start positions (ArchiveMark) in memory. Above this limit, the state
    /// merges adjacent positions. Must be at least 4.
    uint64_t marks_max = 16'384;
    /// The leader ends an archive early when its entries use this many bytes of any member's log files. Block
    /// usage differs between members, so this limit is not part of the replicated state.
    uint64_t log_bytes = 96u << 20;

    /// Returns true if `entry_count` entries with a total size of `entry_bytes` could use `log_bytes` of the
    /// log files. In the worst case, each entry is padded to a whole block and followed by a closing marker.
    bool can_fill_log(uint64_t entry_bytes, uint64_t entry_count) const {
        return entry_bytes + entry_count * (8u << 10) >= log_bytes;
    }
    bool operator==(const ArchiveLimits&) const = default;
};

/// Decides deterministically where archives end, and remembers the boundaries. Part of the replicated state.
///
/// Invariants: the open archive has a mark, and its totals agree with each other. It is below the limits, except inside
/// an atomic append.
class ArchiveBounds {
public:
    ArchiveBounds(const ArchiveLimits& limits, const LogPoint& base);

    /// Adds the next entry to the open archive. `after` is the log point after the entry. Returns true if the
    /// entry ends the archive.
    bool add(const EntryHeader& header, ByteView body, const LogPoint& after);
    /// Records that `batch`, which is about to be added, does not follow the default's age.
    void note_own_age(const EntryHeader& batch) { open_.own_age_bytes += encoded_bytes(batch); }

    /// Discards the marks of archives that end before index `first`. Later calls must not need those marks.
    void drop_below(Index first);
    /// Makes next_boundary_ms() ignore the archives before the entry `first`, which the cleaner merges.
    void ignore_early_before(Index first);
    /// If there are more than marks_max marks, merges marks that are close to each other. A merged mark covers at most
    /// 1/8,000 of the bytes and 1/64 of the time that all marks cover, or larger fractions if marks_max is below its
    /// default. Keeps the mark of the archive that contains `first_lsn`, because earlier archives may have been
    /// deleted.
    void merge_close_marks(Lsn first_lsn);
    /// Ends the last archive at the earlier point `at`. `later_bytes` is the encoded size of the entries after `at`.
    /// Returns false if the marks contradict these values, in which case the object must be discarded.
    [[nodiscard]] bool cut_off(const LogPoint& at, uint64_t later_bytes, uint64_t archive_count);

    /// Returns the start of each archive, oldest first. The last mark belongs to the open archive, so the
    /// result is never empty. Once marks_max has been exceeded, a mark may cover several archives.
    const std::deque<ArchiveMark>& marks() const { return marks_; }
    const OpenArchive& open() const { return open_; }
    /// Returns the index of the first entry of the open archive.
    Index open_first() const { return marks_.back().first; }
    /// Returns the earliest log time at which the leader may propose another early archive boundary. Small
    /// archives remain until their records are trimmed, so the delay grows with their number. Continuous
    /// requests create about 1,300 archives in a day and 30,000 in a year, and one request per hour is always
    /// allowed. Archives that can fill the log (ArchiveLimits::can_fill_log) do not count as early.
    LogTime next_boundary_ms() const;
    /// Returns the number of records in the open archive. `applied` is the point last passed to add().
    uint64_t open_records(const LogPoint& applied) const { return applied.lsn_next - marks_.back().lsn_first; }
    /// Returns the encoded size of all entries since the genesis.
    uint64_t bytes_total() const { return marks_.back().bytes_before + open_.bytes; }
    /// Returns the encoded size of all record batches since the genesis.
    uint64_t record_bytes_total() const { return marks_.back().record_bytes_before + open_.record_bytes; }
    bool check_invariants() const;
    /// Returns the part of record_bytes_total() whose topics had their own age when it was appended.
    uint64_t own_age_bytes_total() const { return marks_.back().own_age_bytes_before + open_.own_age_bytes; }
    /// Returns the last mark at or before the entry `index`, or the first mark if there is none.
    const ArchiveMark& find_mark(Index index) const;
    uint64_t memory_bytes() const;  // estimated
    /// Returns an upper bound on memory_bytes() under `limits`.
    static uint64_t memory_bytes_max(const ArchiveLimits& limits);

    /// Adds the marks to `content` as keys and values for the state store.
    void encode_into(StoreBatch& content) const;
    /// Restores the boundaries from values in the state store. Returns std::nullopt if they are inconsistent.
    static std::optional<ArchiveBounds> load(const ArchiveLimits& limits,
                                             const std::map<Index, ArchiveMarkRecord>& marks, const OpenArchive& open,
                                             const LogPoint& applied);

private:
    explicit ArchiveBounds(const ArchiveLimits& limits) : limits_(limits) {}
    uint64_t early_between(const ArchiveMark& mark, const ArchiveMark& next) const;
    void count_early(const ArchiveMark& mark, const ArchiveMark& next);
    void recount_early();
    bool is_consistent(const LogPoint& applied) const;

    ArchiveLimits limits_;
    std::deque<ArchiveMark> marks_;
    OpenArchive open_;
    bool is_boundary_postponed_ = false;  // the open archive has reached a limit inside an atomic append
    // The inputs of next_boundary_ms(). They follow from the replicated state, so the rate limit survives leader
    // changes.
    Index early_from_{};        // see ignore_early_before()
    uint64_t early_count_ = 0;  // the number of early archives
    LogTime last_early_ms_{};   // when the latest early archive ended
};

}  // namespace raftd::state
