// Describes the header, seal, groups and footer of a segment file for `raftctl debug wal FILE`, and lists its
// corruption for `raftctl fsck`.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "io/files.h"
#include "raftd/types.h"

namespace raftd::wal {

/// The output format of dump_segment(). With `none`, the file is checked but no text is produced.
enum class DumpFormat : uint8_t { text, jsonl, none };

/// The part of a segment file that is corrupt.
enum class SegmentPart : uint8_t {
    file,    // truncated or unreadable
    header,  // the segment header
    seal,    // corrupt or torn
    group,   // a corrupt header or entry, or groups out of order
    marker,  // a lost group without entries; the next group continues from the same position
    footer,  // corrupt, or inconsistent with the groups
    unused,  // an unreadable block that no group has reached
};
/// One corrupt location in a segment file.
struct Corruption {
    uint64_t offset = 0;
    SegmentPart part = SegmentPart::file;
    Index last_valid_index{};  // the last valid entry before the corruption; 0 if unknown
    std::string message;
};

/// The result of dump_segment(): the formatted dump and the corruption that was found.
struct SegmentDump {
    std::string text;                     // newline-terminated lines; empty for DumpFormat::none
    uint32_t corruption_count = 0;        // a torn last group does not count
    std::vector<Corruption> corruptions;  // has `corruption_count` elements
    bool is_unused = false;               // the file is preallocated and has no header yet
    /// The offset of a final group that is torn or corrupt. Without a later group, the two cases look the
    /// same.
    std::optional<uint64_t> torn_offset;
};
/// Verifies the segment file at `path` and describes it in `format`. Corruption is reported in the result,
/// and the scan resumes at the next valid group. Returns Errc::not_found or Errc::io if the file cannot be
/// opened. Blocks, and does not modify the file.
Result<SegmentDump> dump_segment(io::Files& files, const std::string& path, DumpFormat format);

}  // namespace raftd::wal
