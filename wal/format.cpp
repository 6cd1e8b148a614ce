#include "wal/format.h"

#include <algorithm>
#include <cstddef>

#include "base/checksum.h"
#include "base/random.h"
#include "base/uuid.h"

namespace raftd::wal {
namespace {

constexpr uint64_t kVersionMask = 0xffull << 56;

/// Returns the checksum of all fields except the last, which stores the checksum.
template <class T>
uint64_t compute_checksum(const T& value, uint64_t seed) {
    static_assert(offsetof(T, checksum) + 8 == sizeof(T));
    return checksum({reinterpret_cast<const std::byte*>(&value), sizeof(T) - 8}, seed);
}

/// Returns true if the checksum matches a known version. This distinguishes a flipped bit in the version byte
/// from a header written by a newer version.
bool matches_known_version(SegmentHeader header) {
    for (uint64_t magic : {kSegmentMagic, kSegmentResetMagic}) {
        header.magic_version = magic;
        if (header.checksum == compute_checksum(header, 0)) return true;
    }
    return false;
}

template <class T>
bool load_struct(ByteView bytes, T& out) {
    if (bytes.size() < sizeof(T)) return false;
    std::memcpy(&out, bytes.data(), sizeof(T));
    return true;
}

}  // namespace

void set_checksum(SegmentHeader& header) { header.checksum = compute_checksum(header, 0); }
void set_checksum(Seal& seal, SegmentKey key) { seal.checksum = compute_checksum(seal, key.salt); }
void set_checksum(GroupHeader& header, SegmentKey key) { header.checksum = compute_checksum(header, key.salt); }

BlockStatus parse_segment_header(ByteView block, uint64_t id, SegmentHeader& out) {
    if (is_all_zero(block)) return BlockStatus::zero;
    if (!load_struct(block, out)) return BlockStatus::corrupt;

    // A newer version may have another layout, so the version is examined before the checksum.
    bool has_magic = (out.magic_version & ~kVersionMask) == (kSegmentMagic & ~kVersionMask);
    if (has_magic && out.magic_version >> 56 > kSegmentResetMagic >> 56)
        return matches_known_version(out) ? BlockStatus::corrupt : BlockStatus::too_new;

    if (out.magic_version != kSegmentMagic && !out.is_reset()) return BlockStatus::corrupt;
    if (out.checksum != compute_checksum(out, 0)) return BlockStatus::corrupt;
    return out.segment_id == id && out.file_bytes >= kFirstGroupOffset ? BlockStatus::valid : BlockStatus::corrupt;
}

BlockStatus parse_seal(ByteView block, SegmentKey key, Seal& out) {
    if (is_all_zero(block.first(std::min(block.size(), sizeof(Seal))))) return BlockStatus::zero;
    if (!load_struct(block, out)) return BlockStatus::corrupt;
    bool is_valid =
        out.magic_version == kSealMagic && out.segment_id == key.id && out.checksum == compute_checksum(out, key.salt);
    return is_valid ? BlockStatus::valid : BlockStatus::corrupt;
}

bool parse_group_header(ByteView bytes, SegmentKey key, uint64_t offset, GroupHeader& out) {
    return load_struct(bytes, out) && out.magic_version == kGroupMagic && out.segment_id == key.id &&
           out.file_offset == offset && out.checksum == compute_checksum(out, key.salt) &&
           out.group_bytes >= kBlockBytes && out.group_bytes % kBlockBytes == 0;
}

uint64_t derive_salt(uint64_t previous_salt, uint64_t segment_id) {
    return Random(Random(previous_salt).next() + segment_id).next();
}

bool looks_like_group(ByteView bytes, uint64_t segment_id, uint64_t offset) {
    GroupHeader header;
    return load_struct(bytes, header) && header.magic_version == kGroupMagic && header.segment_id == segment_id &&
           header.file_offset == offset;
}

bool is_all_zero(ByteView bytes) {
    // If the first byte is zero and each byte equals the next, all bytes are zero.
    return bytes.empty() ||
           (bytes[0] == std::byte{0} && std::memcmp(bytes.data(), bytes.data() + 1, bytes.size() - 1) == 0);
}

std::string segment_name(uint64_t id) { return to_hex(id) + ".wal"; }

std::optional<uint64_t> parse_segment_name(std::string_view name) {
    // The name is 16 hex digits and the extension.
    if (name.size() != 20 || name.substr(16) != ".wal") return std::nullopt;

    uint64_t id = 0;
    for (char c : name.substr(0, 16)) {
        if (c >= '0' && c <= '9')
            id = id << 4 | static_cast<uint64_t>(c - '0');
        else if (c >= 'a' && c <= 'f')
            id = id << 4 | static_cast<uint64_t>(c - 'a' + 10);
        else
            return std::nullopt;
    }
    return id;
}

std::string segment_path(std::string_view dir, uint64_t id) { return std::string(dir) + "/" + segment_name(id); }

}  // namespace raftd::wal
