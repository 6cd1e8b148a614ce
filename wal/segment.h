// The in-memory metadata and index of a segment. A sealed segment stores its index in a footer, so that
// recovery does not need to scan its groups. These are plain values that any thread can use.
#pragma once

#include <vector>

#include "wal/format.h"

namespace raftd::wal {

/// The index of one segment: seek points, term runs and the locations of membership entries.
struct SegmentIndex {
    std::vector<SeekPoint> seek_points;  // ordered by offset
    std::vector<TermRun> term_runs;
    std::vector<ConfigLocation> configs;
    bool needs_seek_point = false;  // forces a seek point at the next entry

    /// Indexes the entry at file offset `offset` that follows the log position `before`. For an EntryRun,
    /// only the first entry needs to be added.
    void add_entry(const LogPoint& before, Term term, bool is_config, uint64_t offset, uint64_t group_offset);
    /// Records that the entries in (from, to] are corrupt. Only the last entry's term is known, so the others
    /// are assigned `from.term`.
    void add_hole(const LogPoint& from, const LogPoint& to);
    /// Removes the entries after `last` from the index.
    void truncate_after(Index last);
    /// Removes the entries after `last` from the index of a segment that begins at `base`. add_hole() can
    /// only guess the terms of corrupt entries, so if the last remaining term run differs from `last.term`,
    /// this function adds a run that starts at `last`.
    void truncate_to(const LogPoint& base, const LogPoint& last);
};

/// The location and checksum of a sealed segment's footer. `offset` is 0 if there is no footer.
struct FooterLocation {
    uint64_t offset = 0, bytes = 0, checksum = 0;
};

/// A decoded segment footer: the log position after the last entry, and the segment's index.
struct Footer {
    LogPoint end;
    SegmentIndex index;
};
/// Returns the encoded size of a footer that contains `index`.
uint64_t footer_bytes(const SegmentIndex& index);
/// Returns the encoded footer of a segment whose entries end at `end`.
std::vector<std::byte> encode_footer(uint64_t segment_id, const LogPoint& end, const SegmentIndex& index);
/// Decodes a footer. Returns std::nullopt if `bytes` is malformed or does not match the size and checksum in
/// `location`.
std::optional<Footer> decode_footer(ByteView bytes, SegmentKey key, const FooterLocation& location);

/// The in-memory metadata of one segment file.
struct Segment {
    SegmentKey key;
    uint64_t file_bytes = 0;
    LogPoint base;                            // the position before the first entry
    LogPoint end;                             // the position after the last entry in the file
    LogPoint logical_end;                     // like `end`, but excludes truncated entries (H28)
    uint64_t end_offset = kFirstGroupOffset;  // the file offset after the last group
    uint64_t last_group = 0;
    FooterLocation footer;  // set only if sealed
    bool is_sealed = false;

    /// Returns true if a segment with the base `next` would start before or exactly at the end of this
    /// segment.
    bool can_continue_from(const LogPoint& next) const { return next.index < end.index || next == end; }
    /// Returns true if this segment contains entry `index` and the entry has not been truncated.
    bool contains(Index index) const { return index > base.index && index <= logical_end.index; }
};

/// Returns the last seek point at or before entry `index`, or nullptr if the scan must start at the first
/// group.
const SeekPoint* seek_point_for_index(const std::vector<SeekPoint>& seek_points, Index index);
/// Returns the last seek point at or before the entry that contains `lsn`, or nullptr if there is none.
const SeekPoint* seek_point_for_lsn(const std::vector<SeekPoint>& seek_points, Lsn lsn);
/// Returns the last seek point that is preceded only by entries older than `time_ms`, or nullptr if there is
/// none.
const SeekPoint* seek_point_for_time(const std::vector<SeekPoint>& seek_points, LogTime time_ms);

/// Returns the position before the first entry of the log. After a truncation, this can be lower than the
/// base of the first segment. `segments` must not be empty.
LogPoint lowest_base(const std::vector<Segment>& segments);

/// Lowers the logical end of each segment to exclude the entries after `point`. Does not modify any file.
void truncate_segments(std::vector<Segment>& segments, const LogPoint& point);

}  // namespace raftd::wal
