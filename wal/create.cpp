#include "wal/create.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/format.h"
#include "wal/scan.h"

namespace raftd::wal {

Error io_error(const std::string& path, const char* verb, int err) {
    return os_error(Errc::io, fmt::format("cannot {} {}", verb, path), err);
}

Error segment_create_error(const std::string& path, int err) {
    Error result = io_error(path, "create", err);
    if (result.reason == Reason::none) result.reason = Reason::segment_create_failed;
    return result;
}

uint64_t next_segment_bytes(const Options& options, const Segment& segment, const Segment* newest_sealed) {
    const bool is_growing = newest_sealed != nullptr && newest_sealed->end_offset > newest_sealed->file_bytes / 2;
    const uint64_t bytes = std::max(options.first_segment_bytes, segment.file_bytes * (is_growing ? 2 : 1));
    return round_up_to_block(std::min(bytes, options.segment_bytes));
}

SegmentHeader make_segment_header(const Options& options, SegmentKey key, const LogPoint& base, const Segment* previous,
                                  NumberedHardState hard, uint64_t file_bytes, bool is_reset) {
    SegmentHeader header{};
    header.magic_version = is_reset ? kSegmentResetMagic : kSegmentMagic;
    header.segment_id = key.id;
    header.cluster_id = options.cluster_id;
    header.incarnation = options.incarnation;
    header.base = base;
    header.prev_segment_id = previous != nullptr ? previous->key.id : 0;
    header.prev_end_offset = previous != nullptr ? previous->end_offset : 0;
    header.hard = hard;
    header.file_bytes = file_bytes;
    header.salt = key.salt;
    set_checksum(header);
    return header;
}

Seal make_seal(const Segment& segment, const FooterLocation& footer, uint64_t next_id, Index next_first_index) {
    Seal seal{};
    seal.magic_version = kSealMagic;
    seal.segment_id = segment.key.id;
    seal.end_offset = segment.end_offset;
    seal.last_index = raw(segment.end.index);
    seal.last_group = segment.last_group;
    seal.footer_offset = footer.offset;
    seal.footer_bytes = footer.bytes;
    seal.footer_checksum = footer.checksum;
    seal.next_segment_id = next_id;
    seal.next_first_index = raw(next_first_index);
    set_checksum(seal, segment.key);
    return seal;
}

GroupHeader make_empty_group(const Segment& segment, NumberedHardState hard) {
    GroupHeader header{};
    header.magic_version = kGroupMagic;
    header.segment_id = segment.key.id;
    header.group_number = segment.last_group + 1;
    header.file_offset = segment.end_offset;
    header.durable_group = segment.last_group;
    header.hard = hard;
    header.before = segment.end;
    header.chain_after = segment.end.chain;
    header.group_bytes = kBlockBytes;
    set_checksum(header, segment.key);
    return header;
}

Result<void> create_first_segment(io::Files& files, const Options& options) {
    int err = files.create_dir(options.dir).error;
    if (err != 0 && err != EEXIST) return io_error(options.dir, "create", err);

    std::string path = segment_path(options.dir, 1);
    io::ScopedFile file(files, path, io::OpenMode::create_new);
    if (!file) {
        if (file.error() == EEXIST)
            return error(Errc::conflict, fmt::format("cannot create a new log: {} already exists", path));
        return segment_create_error(path, file.error());
    }

    // Zero the whole file, so that appends overwrite existing blocks and their syncs stay cheap (design.md#segments).
    uint64_t bytes = round_up_to_block(options.first_segment_bytes);
    io::FileResult result = files.fill_zeros(file.id(), 0, bytes);
    if (result.error == 0) {
        std::vector<std::byte> block(kBlockBytes);
        SegmentKey key{1, derive_salt(options.salt_seed, 1)};
        SegmentHeader header = make_segment_header(options, key, options.base, nullptr, {}, bytes);
        std::memcpy(block.data(), &header, sizeof header);
        result = files.write(file.id(), 0, block);
    }

    // A new name is durable only once its directory is synced. That applies to the segment and to the log's directory.
    if (result.error == 0) result = files.sync(file.id());
    if (result.error == 0) result = files.sync_dir(options.dir);
    size_t slash = options.dir.rfind('/');
    if (result.error == 0 && slash != std::string::npos && slash != 0)
        result = files.sync_dir(options.dir.substr(0, slash));
    if (result.error != 0) return segment_create_error(path, result.error);
    return {};
}

}  // namespace raftd::wal
