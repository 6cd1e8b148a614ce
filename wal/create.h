// Makes headers and seals: for init, for a start that continues a log, and for the running log. Pure except
// create_first_segment (wal/wal.h).
#pragma once

#include "base/result.h"
#include "wal/segment.h"
#include "wal/types.h"

namespace raftd::wal {

/// The header of a segment that follows `before` (nothing: the first of all).
SegmentHeader make_segment_header(const Options& options, SegmentKey key, const LogPoint& base,
                                  const Segment* previous, NumberedHardState hard, uint64_t file_bytes,
                                  bool is_reset = false);
Seal make_seal(const Segment& segment, const FooterLocation& footer, uint64_t next_id,
               Index next_first_index);
/// A group without entries after `segment`'s last one.
GroupHeader make_empty_group(const Segment& segment, NumberedHardState hard);

Error io_error(const std::string& path, const char* verb, int err);
/// Returns the error for a segment that could not be created. The reason is Reason::segment_create_failed
/// unless the errno value `number` has a reason of its own.
Error segment_create_error(const std::string& path, int err);

}  // namespace raftd::wal
