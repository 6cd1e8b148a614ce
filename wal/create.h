// Builds segment headers, seals, group headers and I/O errors for initialization, recovery and the running
// log. These functions perform no I/O.
#pragma once

#include "base/result.h"
#include "wal/segment.h"
#include "wal/types.h"

namespace raftd::wal {

/// Returns the file size for the segment after `segment` (design.md#segments). The size doubles if `newest_sealed` is
/// more than half full, and otherwise stays the same, so that truncations do not enlarge an almost empty log.
/// `newest_sealed` is null if the log has no sealed segment. The result is at least
/// Options::first_segment_bytes, but never more than Options::segment_bytes.
uint64_t next_segment_bytes(const Options& options, const Segment& segment, const Segment* newest_sealed = nullptr);
/// Returns the checksummed header of a segment that follows `previous`, which is null for the first segment.
/// If `is_reset` is true, the segment makes all earlier segments obsolete.
SegmentHeader make_segment_header(const Options& options, SegmentKey key, const LogPoint& base, const Segment* previous,
                                  NumberedHardState hard, uint64_t file_bytes, bool is_reset = false);
/// Returns the checksummed seal for `segment`, which records the end of its groups, its footer and its
/// successor.
Seal make_seal(const Segment& segment, const FooterLocation& footer, uint64_t next_id, Index next_first_index);
/// Returns the checksummed header of a group without entries that follows the last group of `segment`.
GroupHeader make_empty_group(const Segment& segment, NumberedHardState hard);

/// Returns an Errc::io error with the message "cannot VERB PATH" and the description of the errno value
/// `err`.
Error io_error(const std::string& path, const char* verb, int err);
/// Returns the error for a segment that could not be created. The reason is Reason::segment_create_failed
/// unless the errno value `err` has a reason of its own.
Error segment_create_error(const std::string& path, int err);

}  // namespace raftd::wal
