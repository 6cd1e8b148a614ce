// Locates the log groups on a simulated disk, for tests that corrupt them.
#pragma once

#include <string>
#include <vector>

#include "sim/world/storage.h"
#include "wal/format.h"

namespace raftd::wal {

struct GroupLocation {
    std::string path;
    uint64_t offset;
    Index first, last;  // the entries in the group
    bool sealed;
};
/// Returns the non-empty groups of the segments whose paths start with `dir`, in order within each segment.
inline std::vector<GroupLocation> group_locations(const sim::SimStorage& storage, const std::string& dir = "") {
    std::vector<GroupLocation> locations;
    for (const std::string& path : storage.durable_paths()) {
        auto id = parse_segment_name(std::string_view(path).substr(path.rfind('/') + 1));
        if (!id || !path.starts_with(dir)) continue;
        const std::vector<std::byte> bytes = storage.durable_bytes(path);
        SegmentHeader header;
        if (parse_segment_header(ByteView(bytes).first(kBlockBytes), *id, header) != BlockStatus::valid) continue;
        const bool sealed = !is_all_zero(ByteView(bytes).subspan(kSealOffset, kBlockBytes));
        for (uint64_t at = kFirstGroupOffset; at < bytes.size(); at += kBlockBytes) {
            GroupHeader group;
            if (!parse_group_header(ByteView(bytes).subspan(at), {*id, header.salt}, at, group)) continue;
            if (group.entry_count == 0) continue;
            locations.push_back({path, at, group.before.index + 1, group.before.index + group.entry_count, sealed});
        }
    }
    return locations;
}

}  // namespace raftd::wal
