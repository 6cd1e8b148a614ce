// Makes headers and seals: for init, for a start that continues a log, and for the running log. Pure except
// create_first (wal/wal.h).
#pragma once

#include "base/result.h"
#include "wal/segment.h"
#include "wal/types.h"

namespace raftd::wal {

/// The header of a segment that follows `before` (nothing: the first of all).
SegmentHeader make_segment_header(const Options& options, SegmentKey key, const LogPoint& base,
                                  const Segment* before, NumberedHard hard, uint64_t file_bytes,
                                  bool begins_again = false);
Seal make_seal(const Segment& segment, const FooterPlace& footer, uint64_t next_id, Index next_first);
/// A group without entries after `segment`'s last one.
GroupHeader make_empty_group(const Segment& segment, NumberedHard hard);

Error io_error(const std::string& path, const char* verb, int number);
/// Returns the error for a segment that could not be created. The reason is Reason::segment_create_failed
/// unless the errno value `number` has a reason of its own.
Error segment_create_error(const std::string& path, int number);

}  // namespace raftd::wal
