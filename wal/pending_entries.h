// Entries that are waiting to be written in a group. They are stored in runs of at most 64 KiB within one
// term, so that forming groups and adding seek points need no second pass over the entry headers.
#pragma once

#include <deque>

#include "wal/segment.h"

namespace raftd::wal {

/// Consecutive encoded entries of one term in a single buffer. A run is at most kSeekIntervalBytes long, unless it is a
/// single entry or a single atomic append.
struct EntryRun {
    Slice bytes;
    LogPoint before;  // the position before the first entry
    LogPoint after;   // the position after the last entry
    Term term;
    uint32_t entry_count = 0;
    bool starts_with_config = false;  // the first entry is a membership entry
};

/// A queue of the entries between the log positions begin() and end() that have not been submitted to the
/// disk. Must be used only on the event loop thread.
class PendingEntries {
public:
    explicit PendingEntries(const LogPoint& begin) : begin_(begin), end_(begin) {}
    const LogPoint& begin() const { return begin_; }
    const LogPoint& end() const { return end_; }
    bool empty() const { return runs_.empty(); }
    uint64_t bytes() const;
    const EntryRun& front() const { return runs_.front(); }

    /// Appends complete encoded entries, which must follow end(). Starts a new run at each term change, membership
    /// entry and atomic append, and wherever a run would exceed `run_bytes_max`, but never inside an atomic append.
    void append(const Slice& entries, uint64_t run_bytes_max);
    /// Removes the entries after `last`, which must not precede begin().
    void truncate_after(Index last);
    /// Removes all entries and sets both begin() and end() to `begin`.
    void reset(const LogPoint& begin);
    /// Removes and returns the first run, and advances begin(). The queue must not be empty.
    EntryRun pop();

private:
    LogPoint begin_, end_;
    std::deque<EntryRun> runs_;
};

}  // namespace raftd::wal
