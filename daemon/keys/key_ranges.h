// Records where the key index has the rows of each part of the log: in memory, in a run, or nowhere. Every change
// is one call of replace(), which covers a range with other rows or with a gap, so no entry is ever covered twice or
// forgotten. Performs no I/O. Loop thread only.
// Read next: daemon/keys/key_index.h.
#pragma once

#include <memory>
#include <optional>
#include <vector>

#include "snapshot/key_filter.h"
#include "snapshot/key_run.h"

namespace raftd::daemon {

/// The entries after `before`, up to and including `end`.
struct LogRange {
    LogPoint before, end;

    Index first() const { return before.index + 1; }
    Index last() const { return end.index; }
    bool has_records() const { return before.lsn_next < end.lsn_next; }
};

/// All rows of the entries that `info` names. Invariant: exactly one of `rows` and `run` is set.
struct KeyPart {
    /// Why the builder has to replace a part. The part serves lookups until then.
    enum class Rebuild : uint8_t { none, shrunk, erased };

    snapshot::KeyRunInfo info;
    std::shared_ptr<const snapshot::KeyRows> rows{};
    snapshot::SharedKeyRun run{};
    Rebuild rebuild = Rebuild::none;
    /// If set, it has the hash of every row of `run`. See daemon/keys/key_filters.h, which also counts the `misses`.
    std::optional<snapshot::KeyFilter> filter{};
    uint64_t misses = 0;

    LogRange range() const { return {info.before, info.end}; }
    uint64_t row_count() const { return run ? run->rows.count : rows->size(); }
    /// Returns true if the part may have rows of records that have since left the files.
    bool is_stale(const snapshot::KeptFiles& kept) const {
        return row_count() != 0 && info.stamp != kept.stamp(info.before.index, info.last());
    }
};
using SharedKeyPart = std::shared_ptr<KeyPart>;

/// A range of the log with the part that has its rows, or a *gap* if `part` is null. The range is smaller than the part
/// only while the builder replaces the part piece by piece.
struct KeyRange : LogRange {
    SharedKeyPart part{};
};

/// Adjacent ranges that cover the log from its first entry. No two gaps are adjacent.
class KeyRanges {
public:
    const std::vector<KeyRange>& all() const { return ranges_; }
    /// Returns the point after the last range.
    LogPoint end() const { return ranges_.empty() ? LogPoint{} : ranges_.back().end; }
    /// Returns a number that changes with the ranges.
    uint64_t version() const { return version_; }

    /// Replaces whatever covers the entries of `range`. If the range starts after end(), a gap precedes it.
    void replace(const KeyRange& range);
    /// Covers the entries of `part` with that part.
    void add(KeyPart part);
    /// Replaces the rows that `part` has in memory with their run.
    void set_run(KeyPart& part, snapshot::SharedKeyRun run);
    /// Turns the ranges of `part` into gaps. Returns false if the part has already been replaced.
    bool drop(const SharedKeyPart& part);

    bool contains(const SharedKeyPart& part) const;
    /// Returns the parts that are in use, in log order.
    std::vector<SharedKeyPart> parts() const;
    /// Returns the number of parts that have at least one row in memory.
    size_t count_unwritten() const;
    bool check_invariants() const;

private:
    std::vector<KeyRange> ranges_;
    uint64_t version_ = 0;
};

}  // namespace raftd::daemon
