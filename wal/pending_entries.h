// Entries that were given to the log and wait for their group, as pieces: runs of at most 64 KiB of one term,
// so that neither a split of a group nor a mark needs a second walk over headers. Loop thread only.
#pragma once

#include <deque>

#include "wal/segment.h"

namespace raftd::wal {

/// Entries end to end in one chunk. All but the last entry start within the first kSeekIntervalBytes.
struct EntryRun {
    Slice bytes;
    LogPoint before;  // of the first entry
    LogPoint after;   // after the last
    Term term;
    uint32_t entry_count = 0;
    bool starts_with_config = false;  // the first entry is one
};

class PendingEntries {
public:
    explicit PendingEntries(const LogPoint& begin) : begin_(begin), end_(begin) {}
    const LogPoint& begin() const { return begin_; }
    const LogPoint& end() const { return end_; }
    bool empty() const { return runs_.empty(); }
    uint64_t bytes() const;
    const EntryRun& front() const { return runs_.front(); }

    /// Adds whole encoded entries that follow end(). Piece borders fall at changes of term, before membership
    /// entries and so that no piece but one of a single entry exceeds `piece_bytes_max`.
    void append(const Slice& entries, uint64_t run_bytes_max);
    /// Forgets the entries after `last`, which is at or after begin().
    void truncate_after(Index last);
    /// Forgets everything; the log continues after `begin`.
    void reset(const LogPoint& begin);
    EntryRun pop();

private:
    LogPoint begin_, end_;
    std::deque<EntryRun> runs_;
};

}  // namespace raftd::wal
