// What the log keeps in memory of each segment, and the index of one segment: marks, term runs and the places
// of membership entries. A sealed segment carries its index as a footer, so that a restart need not read its
// groups. Plain values; any thread. Read next: wal/scan.h.
#pragma once

#include <vector>

#include "wal/format.h"

namespace raftd::wal {

struct SegmentIndex {
    std::vector<SeekPoint> seek_points;  // by offset
    std::vector<TermRun> term_runs;
    std::vector<ConfigLocation> configs;
    bool needs_seek_point = false;  // the next entry gets a mark in any case

    /// Takes in one entry, or the first of a piece of entries of one term. `before`: of that entry.
    void add_entry(const LogPoint& before, Term term, bool is_config, uint64_t offset, uint64_t group_offset);
    /// The entries after `from` up to `to` are damaged: of their terms only the last one's is known.
    void add_hole(const LogPoint& from, const LogPoint& to);
    /// Forgets the entries after `last`.
    void truncate_after(Index last);
    /// The same for a segment that begins after `base`. The term of `last` is noted again if it was lost.
    void truncate_to(const LogPoint& base, const LogPoint& last);
};

/// Where a sealed segment's footer lies; offset 0: it has none.
struct FooterLocation {
    uint64_t offset = 0, bytes = 0, checksum = 0;
};

struct Footer {
    LogPoint end;
    SegmentIndex index;
};
uint64_t footer_bytes(const SegmentIndex& index);
std::vector<std::byte> encode_footer(uint64_t segment_id, const LogPoint& end, const SegmentIndex& index);
std::optional<Footer> decode_footer(ByteView bytes, SegmentKey key, const FooterLocation& location);

struct Segment {
    SegmentKey key;
    uint64_t file_bytes = 0;
    LogPoint base;                            // the log before its first entry
    LogPoint end;                             // after its last entry
    LogPoint logical_end;                     // after the last one that no later segment has cut off (H28)
    uint64_t end_offset = kFirstGroupOffset;  // after its last group
    uint64_t last_group = 0;
    FooterLocation footer;  // of a sealed one
    bool is_sealed = false;

    /// A segment with this base continues inside it, or right after it.
    bool can_continue_from(const LogPoint& next) const { return next.index < end.index || next == end; }
    bool contains(Index index) const { return index > base.index && index <= logical_end.index; }
};

/// The last mark from which a scan finds entry `index` (`lsn`, time): that is, all before it is too early.
/// Nothing: scan from the segment's first group.
const SeekPoint* seek_point_for_index(const std::vector<SeekPoint>& seek_points, Index index);
const SeekPoint* seek_point_for_lsn(const std::vector<SeekPoint>& seek_points, Lsn lsn);
const SeekPoint* seek_point_for_time(const std::vector<SeekPoint>& seek_points, uint64_t time_ms);

/// The log before its first entry. Not always the first segment's base: a cut may have gone below that.
LogPoint lowest_base(const std::vector<Segment>& segments);

/// Ends every segment's logical part at `point`: what follows was cut off.
void truncate_segments(std::vector<Segment>& segments, const LogPoint& point);

}  // namespace raftd::wal
