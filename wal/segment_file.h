// The first step of recovery: reading the header and seal of each segment file. All calls block.
#pragma once

#include <optional>
#include <string>

#include "wal/recovery.h"

namespace raftd::wal {

/// The header and seal of a file that is named like a segment, as read during recovery.
struct SegmentFile {
    uint64_t id = 0;
    std::string path;
    uint64_t bytes = 0;
    SegmentHeader header{};
    BlockStatus header_status = BlockStatus::zero;
    Seal seal{};
    BlockStatus seal_status = BlockStatus::zero;
    bool is_seal_unreadable = false;            // the header is valid
    bool needs_seal = false;                    // a crash interrupted the roll to the next segment
    std::optional<uint64_t> read_error_offset;  // offset of a read error in a file without a valid header
};

/// Syncs a file and drops it from the page cache, so that later reads show what is on the disk. After a
/// failed sync, the cache may hold clean pages that never reached the disk.
Result<void> sync_and_drop_cache(io::Files& files, const std::string& path);

/// Reads the header and seal of `file.path` into `file`, and adds to `bytes_read`. An unreadable header or
/// seal is not an error and counts as BlockStatus::corrupt. Fails with Errc::io if the file cannot be opened, and
/// with Errc::damaged if the header is valid but the file is truncated.
Result<void> read_header_and_seal(io::Files& files, SegmentFile& file, uint64_t& bytes_read);

/// Returns the ID of the newest segment that begins at or before the snapshot `options.base`. The snapshot
/// replaces all older segments, and this segment's header repeats their term and vote. Returns 0 if there are
/// no older segments, or if an intact one shows that they do not belong to the same log.
uint64_t find_first_needed_segment(io::Files& files, const Options& options);

/// Returns true if `name` is the temporary name of a segment that is being created or repaired.
bool is_temp_segment_name(std::string_view name);

}  // namespace raftd::wal
