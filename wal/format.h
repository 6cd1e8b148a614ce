// What a segment file looks like: block 0 is the SegmentHeader, block 1 the Seal (zero until sealed), then
// groups, each on a 4 KiB boundary and padded with zeros, and in a sealed file the footer after the last
// group. Behind that stands whatever an earlier segment left there, whose file this was, or zeros. All
// numbers little-endian. Byte diagrams: docs/formats.md. Pure functions; any thread.
//
// Salt: checksums of groups, seal and footer are seeded with a random number of the segment which never
// leaves the machine, so that neither records nor older groups hold bytes that pass for one of its groups
// (H1).
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/entry.h"
#include "base/types.h"

namespace raftd::wal {

inline constexpr uint64_t kBlockBytes = 4096;
inline constexpr uint64_t kSealOffset = kBlockBytes;
inline constexpr uint64_t kFirstGroupOffset = 2 * kBlockBytes;
/// The index has a mark at least every this many bytes: the most that a random read has to scan.
inline constexpr uint64_t kSeekIntervalBytes = 64u << 10;

constexpr uint64_t round_up_to_block(uint64_t bytes) {
    return (bytes + kBlockBytes - 1) / kBlockBytes * kBlockBytes;
}
/// Whether the groups of a file of this length can end there.
constexpr bool is_valid_end_offset(uint64_t groups_end, uint64_t file_bytes) {
    return groups_end >= kFirstGroupOffset && groups_end <= file_bytes && groups_end % kBlockBytes == 0;
}

/// Seven characters and, as the last byte, the version.
constexpr uint64_t make_magic(const char (&text)[8], uint8_t version) {
    uint64_t value = uint64_t{version} << 56;
    for (int i = 0; i < 7; ++i) value |= uint64_t{static_cast<uint8_t>(text[i])} << (8 * i);
    return value;
}
inline constexpr uint8_t kVersion = 1;
inline constexpr uint64_t kSegmentMagic = make_magic("rwalseg", kVersion);
/// Version 2: the log begins again after a snapshot. The segments before this one are void.
inline constexpr uint64_t kSegmentResetMagic = make_magic("rwalseg", 2);
inline constexpr uint64_t kSealMagic = make_magic("rwalend", kVersion);
inline constexpr uint64_t kGroupMagic = make_magic("rwalgrp", kVersion);
inline constexpr uint64_t kFooterMagic = make_magic("rwalidx", kVersion);

/// Term and vote, with a number that rises with every header written: the highest-numbered one counts.
struct NumberedHardState {
    uint64_t number = 0;
    HardState state;
    bool operator==(const NumberedHardState&) const = default;
};

struct SegmentHeader {
    uint64_t magic_version, segment_id;
    Uuid cluster_id, incarnation;
    LogPoint base;                              // the log before this segment's first entry
    uint64_t prev_segment_id, prev_end_offset;  // predecessor (0: none) and where its groups end
    NumberedHardState hard;
    uint64_t file_bytes;  // as made; a footer may make the file longer
    uint64_t salt;
    uint64_t checksum;  // of the fields before, unsalted
    bool is_reset() const { return magic_version == kSegmentResetMagic; }
};
static_assert(sizeof(LogPoint) == 40 && sizeof(NumberedHardState) == 24);
static_assert(sizeof(SegmentHeader) == 152);

struct Seal {
    uint64_t magic_version, segment_id;
    uint64_t end_offset, last_index, last_group;            // of the groups in this file
    uint64_t footer_offset, footer_bytes, footer_checksum;  // 0: none, the file is to be scanned
    uint64_t next_segment_id, next_first_index;
    uint64_t checksum;  // salted
};
static_assert(sizeof(Seal) == 88);

/// First bytes of a group; its entries follow at once. Their headers are covered by the two chains, their
/// bodies by the checksums in their headers. A group without entries carries a vote, or witnesses the group
/// before it.
struct GroupHeader {
    uint64_t magic_version, segment_id, group_number, file_offset;
    uint64_t durable_group;  // every group up to this number was synced before this one was written
    NumberedHardState hard;
    LogPoint before;       // the log before the first entry: a lost last group leaves a known end
    uint64_t chain_after;  // after the last entry
    uint32_t entry_count, group_bytes;  // group_bytes: header, entries and padding
    uint64_t checksum;                  // of the fields before, salted
};
static_assert(sizeof(GroupHeader) == 128);
inline constexpr uint64_t kGroupHeaderBytes = sizeof(GroupHeader);

/// A place from which reading (and checking the chain) can begin.
struct SeekPoint {
    LogPoint before;        // of the entry at `offset`
    uint64_t offset;        // of that entry's header
    uint64_t group_offset;  // of the group it is in
    bool operator==(const SeekPoint&) const = default;
};
static_assert(sizeof(SeekPoint) == 56);

/// Where a membership entry lies; chain_before lets its header be checked alone.
struct ConfigLocation {
    Index index;
    uint64_t offset;
    uint64_t chain_before;
    bool operator==(const ConfigLocation&) const = default;
};
static_assert(sizeof(ConfigLocation) == 24 && sizeof(TermRun) == 16);

/// Then: marks, term runs, config places. The seal has the checksum of it all.
struct FooterHeader {
    uint64_t magic_version, segment_id;
    LogPoint end;  // after the last entry in the file
    uint32_t seek_point_count, term_run_count, config_count, reserved;
};
static_assert(sizeof(FooterHeader) == 72);

/// What ties a salted checksum to one segment.
struct SegmentKey {
    uint64_t id = 0;
    uint64_t salt = 0;
};

/// Fill `checksum`.
void set_checksum(SegmentHeader& header);
void set_checksum(Seal& seal, SegmentKey key);
void set_checksum(GroupHeader& header, SegmentKey key);

/// What a block that should hold a header or a seal does hold.
enum class BlockStatus : uint8_t { zero, valid, too_new, corrupt };
BlockStatus parse_segment_header(ByteView block, uint64_t id, SegmentHeader& out);
BlockStatus parse_seal(ByteView block, SegmentKey key, Seal& out);
/// A group header that is good in itself, at this place of this segment.
bool parse_group_header(ByteView bytes, SegmentKey key, uint64_t offset, GroupHeader& out);
/// The salt of a segment follows from that of the one before it, so that its groups are known even when its
/// header is lost.
uint64_t derive_salt(uint64_t previous_salt, uint64_t segment_id);
/// A group of this segment and place as far as one can tell without the salt (its segment's header is lost).
bool looks_like_group(ByteView bytes, uint64_t segment_id, uint64_t offset);

bool is_all_zero(ByteView bytes);

/// `0000000000000001.wal`
std::string segment_name(uint64_t id);
std::optional<uint64_t> parse_segment_name(std::string_view name);
std::string segment_path(std::string_view dir, uint64_t id);

}  // namespace raftd::wal
