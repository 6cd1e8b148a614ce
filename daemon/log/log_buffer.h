// The in-memory tail of the log. Each entry is stored once, in the encoding used on disk and on the wire. Log
// writes, messages to followers and live tails all use slices of this buffer.
//
// Entries are stored in log order, in contiguous runs within chunks of up to 1 MiB, and never span chunks.
// Truncation abandons bytes instead of reusing them, so a slice held by an in-flight write or send never
// changes. Entries before first() must be read from files (daemon/log/log_reader.h). Loop thread only.
#pragma once

#include <deque>
#include <optional>
#include <vector>

#include "base/entry.h"

namespace raftd::daemon {

/// Holds the most recent log entries in memory, in their final encoding.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The entries are exactly those between the base and the end.
/// - The runs hold exactly those entries: the first run starts with the first entry, and the last run ends with the
///   last.
class LogBuffer {
public:
    /// Creates an empty buffer that continues a log ending at `end`.
    explicit LogBuffer(const LogPoint& end, uint32_t chunk_bytes = kChunkBytes);

    /// Ensures that the next calls of append() with a total of up to `bytes` put their entries into one run. A run is
    /// written and released as a whole, which an atomic append relies on.
    void make_room(uint32_t bytes);
    /// Appends an entry and copies its body. Fills in the term, index, LSN, timestamp and chain checksum of
    /// `draft`, and returns the completed header.
    EntryHeader append(EntryHeader draft, ByteView body, Term term, LogTime now_ms);
    /// Appends an entry without copying its body, and returns the completed header. `header_and_body` must
    /// consist of kEntryHeaderBytes of space for the header, followed by the body.
    EntryHeader append_in_place(const Slice& header_and_body, EntryHeader draft, Term term, LogTime now_ms);
    /// Appends complete, encoded entries that continue the log. A large slice is shared. A small slice is
    /// copied, to avoid pinning a whole receive chunk for a few bytes.
    void adopt(const Slice& entries);

    /// Discards the entries after `index`. Requires first() - 1 <= index.
    void truncate_after(Index index);
    /// Discards all entries and continues from `end`, which must be on disk.
    void reset(const LogPoint& end);
    /// Frees the oldest runs of entries until at most `bytes_max` bytes remain. Never frees entries after
    /// `upto`.
    void release(Index upto, uint64_t bytes_max);

    Index first() const { return first_; }  // last() + 1 when empty
    Index last() const { return first_ + entries_.size() - 1; }
    const LogPoint& end() const { return end_; }
    uint64_t bytes() const { return bytes_; }
    bool contains(Index index) const { return index >= first_ && raw(index) < raw(first_) + entries_.size(); }
    /// Returns the log point after entry `index`, or std::nullopt if `index` is outside [first() - 1,
    /// last()].
    std::optional<LogPoint> point_at(Index index) const;
    /// Returns the header of entry `index`, which must be in the buffer.
    EntryHeader header(Index index) const;
    /// Verifies the chain and body checksums of the entries in [first, last] to detect memory corruption.
    /// Returns the index and error of the first corrupt entry, or std::nullopt if all are intact. The range
    /// must be in the buffer. Takes time proportional to its size in bytes.
    std::optional<std::pair<Index, EntryError>> find_corrupt(Index first, Index last) const;

    /// Appends the encoded entries in [first, last] to `out` as contiguous slices. The range must be in the
    /// buffer.
    void slices(Index first, Index last, std::vector<Slice>& out) const;
    /// Returns the highest index up to `upto` such that the entries from `first` to that index fit in
    /// `bytes_max` bytes. Returns `first` if that entry alone exceeds the limit.
    Index last_within(Index first, Index upto, uint64_t bytes_max) const;
    /// Return the last and the first entry of the atomic append that contains the buffered entry `index`. For any other
    /// entry, both return `index`.
    Index end_of_append(Index index) const;
    Index start_of_append(Index index) const;
    /// Returns the encoded size of the entries in [first, last], which must be in the buffer.
    uint64_t bytes_of(Index first, Index last) const;
    /// Returns the index of the entry that contains record `lsn`, or std::nullopt if the record is not
    /// buffered.
    std::optional<Index> index_of(Lsn lsn) const;
    /// Returns the index of the first entry with a timestamp of at least `time_ms`, or last() + 1 if there is
    /// none. Returns std::nullopt if that entry may precede the buffer.
    std::optional<Index> index_at(LogTime time_ms) const;

    /// Asserts the invariants in the class comment, and returns true.
    bool check_invariants() const;

private:
    struct Run {
        Slice bytes;
        Index first;
    };
    struct EntryLocation {
        uint64_t run;  // absolute number
        uint32_t offset, bytes;
    };
    template <class Reached>
    Index first_where(Reached reached) const;
    const EntryLocation& location(Index index) const { return entries_[index - first_]; }
    const Run& run(uint64_t number) const { return runs_[number - run_first_]; }
    std::byte* reserve(uint32_t bytes);  // allocates from open_chunk_, as part of the last run
    void add_location(uint32_t bytes);
    void add_run(const Slice& bytes);

    uint32_t chunk_bytes_;
    std::deque<Run> runs_;
    uint64_t run_first_ = 0;  // number of runs_.front()
    std::deque<EntryLocation> entries_;
    Index first_;
    LogPoint base_;  // the log point after entry first_ - 1
    LogPoint end_;
    Slice open_chunk_;         // the chunk that small entries go into
    uint32_t chunk_used_ = 0;  // bytes allocated from open_chunk_; truncation does not lower it
    bool open_is_last_run_ = false;
    uint64_t bytes_ = 0;
};

}  // namespace raftd::daemon
