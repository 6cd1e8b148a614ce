// A segment file in words, for `raftctl debug wal FILE`: header, seal, every group, footer; and what is wrong
// where, also as values for `raftctl fsck`. Works on damaged files: after damage it continues at the next
// good group. Blocking; changes nothing.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "base/types.h"
#include "io/files.h"

namespace raftd::wal {

enum class DumpFormat : uint8_t { text, jsonl, none };

/// Which part of a segment isn't as it was written.
enum class SegmentPart : uint8_t {
    file,    // shorter than made, or can't be read
    header,  // of the segment
    seal,    // damaged, or its write was torn
    group,   // header or entries; or groups in the wrong order
    marker,  // a lost group that held no entries and no news: the next one continues from the same point
    footer,  // or not what the groups say
};
struct Corruption {
    uint64_t offset = 0;
    SegmentPart part = SegmentPart::file;
    Index last_valid_index{};  // the last good entry before it; 0: not known
    std::string message;
};

struct SegmentDump {
    std::string text;                     // lines, each ended; empty: DumpFormat::none
    uint32_t corruption_count = 0;        // 0: the file is as it was written (a torn end is no damage)
    std::vector<Corruption> corruptions;  // as many as `damages`
    bool is_unused = false;               // made ahead
    std::optional<uint64_t>
        torn_offset;  // where the last write was under way, or rotted with nothing after it
};
/// Errors: io, not_found. Damage is no error, it is in the text.
Result<SegmentDump> dump_segment(io::Files& files, const std::string& path, DumpFormat format);

}  // namespace raftd::wal
