#include "sim/actors/bit_rot.h"

#include <algorithm>
#include <vector>

#include "base/layout.h"
#include "sim/world/files.h"
#include "snapshot/datadir/boots.h"
#include "wal/format.h"

namespace raftd::sim {
namespace {

struct GroupExtent {
    uint64_t at, bytes;  // `bytes` excludes padding
    uint64_t header_number;
    bool has_entries;
    Index first;  // 0 without entries
};
/// The layout of the durable contents of one segment file.
struct SegmentLayout {
    std::string path;
    bool sealed = false;
    bool closed = false;  // the last group is only a marker proving that the previous group was synced
    uint64_t footer_at = 0, footer_bytes = 0;
    uint64_t end = wal::kFirstGroupOffset;  // after the last group
    bool is_end_torn = false;               // the block at `end` has a corrupt header
    std::vector<GroupExtent> groups;
};

uint64_t used_bytes(ByteView file, uint64_t at, const wal::GroupHeader& group) {
    uint64_t end = at + wal::kGroupHeaderBytes;
    for (uint32_t i = 0; i < group.entry_count && end + kEntryHeaderBytes <= file.size(); ++i) {
        EntryHeader entry;
        std::memcpy(&entry, file.data() + end, sizeof entry);
        end += encoded_bytes(entry);
    }
    return std::min<uint64_t>(end - at, group.group_bytes);
}

/// Locates the groups and the footer in the durable bytes of a segment. Returns std::nullopt if it has no valid header.
std::optional<SegmentLayout> read_layout(const SimStorage& storage, const std::string& path) {
    std::optional<uint64_t> id = wal::parse_segment_name(std::string_view(path).substr(path.rfind('/') + 1));
    std::vector<std::byte> bytes = storage.durable_bytes(path);
    wal::SegmentHeader header;
    ByteView file(bytes);
    if (!id || file.size() < wal::kFirstGroupOffset ||
        wal::parse_segment_header(file.first(wal::kBlockBytes), *id, header) != wal::BlockStatus::valid)
        return std::nullopt;

    SegmentLayout layout;
    layout.path = path;
    wal::SegmentKey key{*id, header.salt};
    wal::Seal seal;
    if (wal::parse_seal(file.subspan(wal::kSealOffset, wal::kBlockBytes), key, seal) == wal::BlockStatus::valid) {
        layout.sealed = true;
        layout.footer_at = seal.footer_offset;
        layout.footer_bytes = seal.footer_bytes;
    }

    // Walk the groups up to the first invalid header. A group that has no entries and does not change the term or the
    // vote is only a marker.
    HardState hard = header.hard.state;
    wal::GroupHeader group;
    for (uint64_t at = wal::kFirstGroupOffset;
         at < file.size() && wal::parse_group_header(file.subspan(at), key, at, group); at += group.group_bytes) {
        EntryHeader first{};
        if (group.entry_count != 0 && at + wal::kGroupHeaderBytes + sizeof first <= file.size())
            std::memcpy(&first, file.data() + at + wal::kGroupHeaderBytes, sizeof first);
        layout.groups.push_back(
            {at, used_bytes(file, at, group), group.hard.number, group.entry_count != 0, Index{first.index}});
        layout.closed = group.entry_count == 0 && group.hard.state == hard;
        hard = group.hard.state;
        layout.end = at + group.group_bytes;
    }

    layout.is_end_torn = layout.end < file.size() && wal::looks_like_group(file.subspan(layout.end), *id, layout.end);
    return layout;
}

/// Makes the range unreadable, or overwrites it with zeros or random bytes.
void wipe_range(SimStorage& storage, const std::string& path, uint64_t from, uint64_t bytes, Random& random) {
    if (random.chance(0.3)) return storage.make_unreadable(path, from, bytes);
    std::vector<std::byte> garbage(bytes);
    if (random.chance(0.5))
        for (std::byte& value : garbage) value = std::byte(random.below(256));
    storage.overwrite(path, from, garbage);
}

void corrupt_range(SimStorage& storage, const std::string& path, uint64_t from, uint64_t bytes, Random& random) {
    uint64_t at = from + random.below(bytes);
    if (random.chance(0.6)) {
        storage.flip_bit(path, at, static_cast<int>(random.below(8)));
        return;
    }
    wipe_range(storage, path, at / kSectorBytes * kSectorBytes, kSectorBytes, random);
}

/// Destroys several blocks from the start of a group. If no later group survives, the range includes entries
/// that the recorded durable end covers.
std::optional<std::string> wipe_groups(SimStorage& storage, const SegmentLayout& layout, uint64_t recorded_number,
                                       Random& random) {
    // Only a group that is known to have been synced may be the first to be destroyed. The loss of later ones would
    // look like a torn write.
    std::vector<uint64_t> starts;
    for (const GroupExtent& group : layout.groups)
        if (layout.sealed || (group.has_entries && group.header_number <= recorded_number)) starts.push_back(group.at);
    if (starts.empty()) return std::nullopt;

    const bool is_end = !layout.sealed && random.chance(0.7);
    const uint64_t from =
        starts[starts.size() - 1 - random.below(is_end ? std::min<size_t>(starts.size(), 2) : starts.size())];
    wipe_range(storage, layout.path, from,
               is_end ? storage.size_of(layout.path) - from : wal::kBlockBytes * random.between(2, 16), random);
    return (is_end ? "end of " : "range of ") + layout.path;
}

/// Makes a sector of one of `paths` unreadable. In a segment, prefers the blocks around the end of the groups.
std::optional<std::string> break_any_sector(SimStorage& storage, const std::vector<std::string>& paths,
                                            Random& random) {
    if (paths.empty()) return std::nullopt;
    const std::string& path = paths[random.below(paths.size())];
    uint64_t at = random.below(storage.size_of(path));
    if (const auto layout = read_layout(storage, path); layout && random.chance(0.7))
        at = layout->end - wal::kFirstGroupOffset + random.below(4 * wal::kBlockBytes);
    storage.make_unreadable(path, at, 1);
    return "sector of " + path;
}

const char* break_spare(SimStorage& storage, const std::string& path, Random& random) {
    // The newest segment is a spare only if its header is still blank.
    if (!path.ends_with(".wal") || storage.size_of(path) < wal::kFirstGroupOffset) return nullptr;
    if (!wal::is_all_zero(ByteView(storage.visible_bytes(path)).first(wal::kBlockBytes))) return nullptr;
    storage.make_unreadable(path, random.below(storage.size_of(path)), 1);
    return "spare_unreadable";
}

const char* break_unused_block(SimStorage& storage, const std::string& path, Random& random) {
    const std::optional<SegmentLayout> layout = read_layout(storage, path);
    if (!layout || layout->is_end_torn || storage.visible_bytes(path) != storage.durable_bytes(path)) return nullptr;
    // The block at the end itself could hold a group, for all that recovery knows.
    const uint64_t from = layout->end + wal::kBlockBytes;
    if (from >= storage.size_of(path)) return nullptr;
    storage.make_unreadable(path, from + random.below(random.chance(0.5) ? 1 : storage.size_of(path) - from), 1);
    return "unused_unreadable";
}

const char* break_boots_copy(SimStorage& storage, const std::string& path, Random& random) {
    // An earlier fault may not be healed yet. Reading from an image of the disk triggers no other fault.
    SimStorage image = storage;
    SimFiles files(image);
    std::string content;
    if (snapshot::read_boots(files, path, content) != 0) return nullptr;
    const auto boots = snapshot::parse_boots(as_bytes(content));
    if (!boots || boots->current_copies != 2 || storage.visible_bytes(path) != storage.durable_bytes(path))
        return nullptr;
    storage.make_unreadable(path, random.below(2) * storage.size_of(path) / 2 + random.below(2) * wal::kBlockBytes, 1);
    return "boots_unreadable";
}

}  // namespace

const char* make_redundant_sector_unreadable(SimStorage& storage, const std::string& dir, Random& random) {
    const std::vector<std::string> paths = storage.paths();  // the segments come last
    switch (random.below(3)) {
        case 0: return break_spare(storage, paths.back(), random);
        case 1: return break_unused_block(storage, paths[paths.size() - 2], random);
        default: return break_boots_copy(storage, layout::boots_file(dir), random);
    }
}

snapshot::BootState synced_boots(const SimStorage& storage, const std::string& dir) {
    auto found = snapshot::parse_boots(storage.durable_bytes(layout::boots_file(dir)));
    return found ? found->boots : snapshot::BootState{};
}

bool rot_entry(SimStorage& storage, const std::string& dir, Index index) {
    std::optional<std::pair<std::string, uint64_t>> target;  // the last group that starts at or before `index`
    for (const std::string& path : storage.durable_paths()) {
        const std::optional<SegmentLayout> layout =
            path.starts_with(dir + "/wal/") ? read_layout(storage, path) : std::nullopt;
        if (!layout) continue;
        for (const GroupExtent& group : layout->groups) {
            if (!group.has_entries) continue;
            if (group.first > index) return target && storage.flip_bit(target->first, target->second, 0);
            target.emplace(path, group.at + wal::kGroupHeaderBytes);
        }
    }
    return false;
}

std::optional<std::string> inject_bit_rot(SimStorage& storage, const std::string& dir, Random& random) {
    std::vector<std::string> other_files, segments;
    for (const std::string& path : storage.durable_paths()) {
        if (!path.starts_with(dir + "/") || storage.size_of(path) == 0) continue;
        (path.starts_with(dir + "/wal/") ? segments : other_files).push_back(path);
    }

    auto corrupt = [&](const char* part, const std::string& path, uint64_t from, uint64_t bytes) {
        corrupt_range(storage, path, from, bytes, random);
        return std::string(part) + " of " + path;
    };

    if (random.chance(0.25)) return break_any_sector(storage, random.chance(0.5) ? segments : other_files, random);

    const uint64_t kind = random.below(9);
    if (kind == 0 && !other_files.empty()) {
        const std::string& path = other_files[random.below(other_files.size())];
        return corrupt("content", path, 0, storage.size_of(path));
    }

    if (segments.empty()) return std::nullopt;
    // Prefer the newest segments, where the recovery rules are most subtle.
    size_t index = random.chance(0.5) ? segments.size() - 1 - random.below(std::min<size_t>(segments.size(), 3))
                                      : random.below(segments.size());
    // Only the open segment has an end to lose. A spare, which has no layout, may follow it.
    if (kind >= 7) index = segments.size() - 1;
    if (kind >= 7 && index > 0 && !read_layout(storage, segments[index])) --index;
    std::optional<SegmentLayout> layout = read_layout(storage, segments[index]);
    if (!layout) return std::nullopt;

    if (kind >= 6) {
        const std::optional<DurableEnd> end = synced_boots(storage, dir).durable_end;
        return wipe_groups(storage, *layout, end ? end->header_number : 0, random);
    }
    if (kind == 1) return corrupt("header", layout->path, 0, sizeof(wal::SegmentHeader));
    if (kind == 2) return corrupt("seal", layout->path, wal::kSealOffset, sizeof(wal::Seal));
    if (kind == 3 && layout->footer_bytes != 0)
        return corrupt("footer", layout->path, layout->footer_at, layout->footer_bytes);

    // Recovery can tell corruption from a torn write only if something later proves that the group was synced. The last
    // group of an open segment has no such proof, unless it is itself a marker.
    size_t witnessed = layout->groups.size();
    if (!layout->sealed && !layout->closed && witnessed > 0) --witnessed;
    if (witnessed == 0) return std::nullopt;
    bool last = kind == 4;  // one of the last two groups, since the last may be only a marker
    size_t chosen = last ? witnessed - 1 - random.below(std::min<size_t>(witnessed, 2)) : random.below(witnessed);
    const GroupExtent& group = layout->groups[chosen];
    return corrupt("group", layout->path, group.at, group.bytes);
}

}  // namespace raftd::sim
