// The on-disk format of a segment file. Block 0 holds the SegmentHeader, and block 1 holds the Seal (zeros
// until the segment is sealed). Groups follow, each aligned to 4 KiB and padded with zeros. A sealed segment
// has a footer after its last group. The rest of the file contains zeros or, in a recycled file, stale data.
// All integers are little-endian. See docs/internals/formats.md for byte layouts. The functions here are pure and
// thread-safe.
//
// The checksums of groups, seal and footer are seeded with a random per-segment salt that never leaves the
// machine. Therefore neither record contents nor stale groups can be mistaken for a group of the segment
// (H1).
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/entry.h"
#include "raftd/types.h"

namespace raftd::wal {

inline constexpr uint64_t kBlockBytes = 4096;
inline constexpr uint64_t kSealOffset = kBlockBytes;
inline constexpr uint64_t kFirstGroupOffset = 2 * kBlockBytes;
/// The approximate distance between seek points in a segment, which bounds how far a random read must scan.
inline constexpr uint64_t kSeekIntervalBytes = 64u << 10;

constexpr uint64_t round_up_to_block(uint64_t bytes) { return (bytes + kBlockBytes - 1) / kBlockBytes * kBlockBytes; }
/// Returns true if `groups_end` is block-aligned and within the group area of a file of `file_bytes` bytes.
constexpr bool is_valid_end_offset(uint64_t groups_end, uint64_t file_bytes) {
    return groups_end >= kFirstGroupOffset && groups_end <= file_bytes && groups_end % kBlockBytes == 0;
}

/// Returns a magic number that consists of the seven characters of `text` followed by a version byte.
constexpr uint64_t make_magic(const char (&text)[8], uint8_t version) {
    uint64_t value = uint64_t{version} << 56;
    for (int i = 0; i < 7; ++i) value |= uint64_t{static_cast<uint8_t>(text[i])} << (8 * i);
    return value;
}
inline constexpr uint8_t kVersion = 1;
inline constexpr uint64_t kSegmentMagic = make_magic("rwalseg", kVersion);
/// Marks a segment that restarts the log after a snapshot. All earlier segments are obsolete.
inline constexpr uint64_t kSegmentResetMagic = make_magic("rwalseg", 2);
inline constexpr uint64_t kSealMagic = make_magic("rwalend", kVersion);
inline constexpr uint64_t kGroupMagic = make_magic("rwalgrp", kVersion);
inline constexpr uint64_t kFooterMagic = make_magic("rwalidx", kVersion);

/// The term and vote, with a sequence number that increases with every header written. Recovery uses the copy
/// with the highest number.
struct NumberedHardState {
    uint64_t number = 0;
    HardState state;
    bool operator==(const NumberedHardState&) const = default;
};

/// The first block of a segment file. Identifies the segment and links it to its predecessor.
struct SegmentHeader {
    uint64_t magic_version, segment_id;
    Uuid cluster_id, incarnation;
    LogPoint base;                              // the position before the segment's first entry
    uint64_t prev_segment_id, prev_end_offset;  // the predecessor (0 if none) and the end of its groups
    NumberedHardState hard;
    uint64_t file_bytes;  // size at creation; a footer can extend the file
    uint64_t salt;
    uint64_t checksum;  // of the preceding fields, unsalted
    /// Returns true if this segment restarts the log after a snapshot.
    bool is_reset() const { return magic_version == kSegmentResetMagic; }
};
static_assert(sizeof(LogPoint) == 40 && sizeof(NumberedHardState) == 24);
static_assert(sizeof(SegmentHeader) == 152);

/// The second block of a segment file, written when the log rolls to the next segment. Records where the
/// groups end, and identifies the footer and the successor.
struct Seal {
    uint64_t magic_version, segment_id;
    uint64_t end_offset, last_index, last_group;            // the end of this segment's groups
    uint64_t footer_offset, footer_bytes, footer_checksum;  // 0 if there is no footer
    uint64_t next_segment_id, next_first_index;
    uint64_t checksum;  // salted
};
static_assert(sizeof(Seal) == 88);

/// The header of a group, the unit that is written and synced at once. The entries follow immediately. The
/// hash chain from `before` to `chain_after` protects their headers, and each entry header has the checksum
/// of its body. A group without entries records a vote or proves that the previous group was synced.
struct GroupHeader {
    uint64_t magic_version, segment_id, group_number, file_offset;
    uint64_t durable_group;  // all groups up to this number were synced before this write
    NumberedHardState hard;
    LogPoint before;                    // the position before the first entry; bounds a lost earlier group
    uint64_t chain_after;               // the chain hash after the last entry
    uint32_t entry_count, group_bytes;  // group_bytes includes header, entries and padding
    uint64_t checksum;                  // of the preceding fields, salted
};
static_assert(sizeof(GroupHeader) == 128);
inline constexpr uint64_t kGroupHeaderBytes = sizeof(GroupHeader);

/// An element of a segment's sparse index: an entry at which reading and chain verification can start.
struct SeekPoint {
    LogPoint before;        // the log position before the entry
    uint64_t offset;        // file offset of the entry header
    uint64_t group_offset;  // file offset of the group that contains the entry
    bool operator==(const SeekPoint&) const = default;
};
static_assert(sizeof(SeekPoint) == 56);

/// The location of a membership entry in a segment file. `chain_before` allows verifying the entry header
/// without reading earlier entries.
struct ConfigLocation {
    Index index;
    uint64_t offset;
    uint64_t chain_before;
    bool operator==(const ConfigLocation&) const = default;
};
static_assert(sizeof(ConfigLocation) == 24 && sizeof(TermRun) == 16);

/// The start of a segment footer, followed by arrays of SeekPoint, TermRun and ConfigLocation. The seal
/// stores the checksum of the entire footer.
struct FooterHeader {
    uint64_t magic_version, segment_id;
    LogPoint end;  // the position after the last entry in the file
    uint32_t seek_point_count, term_run_count, config_count, reserved;
};
static_assert(sizeof(FooterHeader) == 72);

/// The ID and salt that bind a checksum to one segment.
struct SegmentKey {
    uint64_t id = 0;
    uint64_t salt = 0;
};

/// Computes and stores the `checksum` field. Call this after setting all other fields.
void set_checksum(SegmentHeader& header);
void set_checksum(Seal& seal, SegmentKey key);
void set_checksum(GroupHeader& header, SegmentKey key);

/// The result of parsing a segment header or seal. `zero` means that the data is empty or all zeros, as it is
/// before the first write. `too_new` means that a newer version wrote the segment header.
enum class BlockStatus : uint8_t { zero, valid, too_new, corrupt };
/// Parses and verifies the header of segment `id`. `out` is meaningful only if the result is
/// BlockStatus::valid.
BlockStatus parse_segment_header(ByteView block, uint64_t id, SegmentHeader& out);
/// Parses and verifies the seal of the segment `key`. `out` is meaningful only if the result is
/// BlockStatus::valid.
BlockStatus parse_seal(ByteView block, SegmentKey key, Seal& out);
/// Parses a group header into `out`. Returns true if the header is intact and belongs at `offset` of the
/// segment `key`. Does not check the entries.
bool parse_group_header(ByteView bytes, SegmentKey key, uint64_t offset, GroupHeader& out);
/// Returns the salt of a segment, derived from the salt of its predecessor. This lets recovery recognize the
/// groups of a segment whose header is lost.
uint64_t derive_salt(uint64_t previous_salt, uint64_t segment_id);
/// Returns true if `bytes` starts with a group header for this segment and offset, without verifying the
/// checksum. Used when the salt is unknown.
bool looks_like_group(ByteView bytes, uint64_t segment_id, uint64_t offset);

bool is_all_zero(ByteView bytes);

/// Returns the file name of segment `id`: 16 hex digits and an extension, such as `0000000000000001.wal`.
std::string segment_name(uint64_t id);
/// Returns the segment ID in a file name, or std::nullopt if `name` is not the name of a segment.
std::optional<uint64_t> parse_segment_name(std::string_view name);
std::string segment_path(std::string_view dir, uint64_t id);

}  // namespace raftd::wal
