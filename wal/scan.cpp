#include "wal/scan.h"

#include <algorithm>

namespace raftd::wal {

FileWindow::FileWindow(io::Files& files, io::FileId file, uint64_t read_ahead_bytes)
    : files_(files), file_(file), read_ahead_bytes_(read_ahead_bytes) {
    io::FileResult size = files.size(file);
    file_bytes_ = size.bytes;
    error_ = size.error;
}

ByteView FileWindow::read(uint64_t offset, uint64_t bytes) {
    if (offset >= file_bytes_) return {};
    bytes = std::min(bytes, file_bytes_ - offset);

    if (offset < start_ || offset + bytes > start_ + window_.size()) {
        // A disk can take seconds to give up on a sector, so a read-ahead that has failed is not repeated.
        const uint64_t ahead_bytes = offset < failed_read_ahead_end_ ? 0 : read_ahead_bytes_;
        uint64_t read_bytes = std::min(std::max(bytes, ahead_bytes), file_bytes_ - offset);
        window_.resize(read_bytes);
        io::FileResult result = files_.read(file_, offset, window_);

        // The error may be confined to the read-ahead, so retry with only the requested bytes.
        if (result.error != 0 && read_bytes > bytes) {
            failed_read_ahead_end_ = offset + read_bytes;
            window_.resize(bytes);
            result = files_.read(file_, offset, window_);
        }
        if (result.error != 0) {
            if (error_ == 0) first_error_offset_ = offset;
            error_ = result.error;
            error_offset_ = offset;
            result.bytes = 0;
        }

        window_.resize(result.bytes);
        bytes_read_ += result.bytes;
        start_ = offset;
    }

    return ByteView(window_).subspan(offset - start_, std::min(bytes, start_ + window_.size() - offset));
}

EntryError read_entry(FileWindow& window, uint64_t offset, uint64_t group_end, const LogPoint& before,
                      BodyCheck body_check, EntryHeader& header, ByteView* entry) {
    if (offset + kEntryHeaderBytes > group_end) return EntryError::truncated;
    ByteView bytes = window.read(offset, kEntryHeaderBytes);
    if (bytes.size() != kEntryHeaderBytes) return EntryError::truncated;
    std::memcpy(&header, bytes.data(), sizeof header);

    if (EntryError entry_error = check_header_format(header); entry_error != EntryError::none) return entry_error;
    if (EntryError entry_error = check_continuity(before, header); entry_error != EntryError::none) return entry_error;
    if (offset + encoded_bytes(header) > group_end) return EntryError::truncated;
    if (body_check == BodyCheck::skip) return EntryError::none;

    bytes = window.read(offset, encoded_bytes(header));
    if (bytes.size() != encoded_bytes(header)) return EntryError::truncated;
    // The file may have been recycled between the two reads.
    if (std::memcmp(bytes.data(), &header, sizeof header) != 0) return EntryError::chain_mismatch;
    if (entry != nullptr) *entry = bytes;
    return check_body(header, bytes.subspan(kEntryHeaderBytes));
}

std::optional<ByteView> read_config(FileWindow& window, const ConfigLocation& location, EntryHeader& header) {
    ByteView bytes = window.read(location.offset, kEntryHeaderBytes);
    if (bytes.size() != kEntryHeaderBytes) return std::nullopt;
    std::memcpy(&header, bytes.data(), sizeof header);

    const bool is_valid = Index{header.index} == location.index && header.kind == EntryKind::membership &&
                          header.chain == chain_after(location.chain_before, header);
    if (!is_valid) return std::nullopt;

    bytes = window.read(location.offset + kEntryHeaderBytes, header.body_bytes);
    if (check_body(header, bytes) != EntryError::none) return std::nullopt;
    return bytes;
}

bool can_read_configs(const SegmentIndex& index, FileWindow& window) {
    for (const ConfigLocation& location : index.configs) {
        EntryHeader header{};
        FileWindow small_window = window.with_read_ahead(kConfigReadBytes);
        if (!read_config(small_window, location, header)) return false;
    }
    return true;
}

ScannedGroup read_group(FileWindow& window, SegmentKey key, const ScanPosition& position, SegmentIndex* index) {
    ScannedGroup scanned;
    ByteView block = window.read(position.offset, kBlockBytes);
    if (is_all_zero(block)) return scanned;

    scanned.status = GroupStatus::bad_header;
    if (!parse_group_header(block, key, position.offset, scanned.header)) return scanned;

    const GroupHeader& header = scanned.header;
    // Group numbers can have gaps, because a repair replaces several groups with a single group.
    if (header.group_number <= position.last_group || header.before != position.log) {
        scanned.status = GroupStatus::out_of_order;
        return scanned;
    }

    // Each entry must continue the chain, and the last one must end it at the hash in the group's header.
    scanned.status = GroupStatus::bad_entries;
    scanned.after = position.log;
    uint64_t offset = position.offset + kGroupHeaderBytes;
    for (uint32_t i = 0; i < header.entry_count; ++i) {
        EntryHeader entry;
        scanned.error_offset = offset;
        scanned.entry_error =
            read_entry(window, offset, position.offset + header.group_bytes, scanned.after, BodyCheck::verify, entry);
        if (scanned.entry_error != EntryError::none) return scanned;
        if (index != nullptr)
            index->add_entry(scanned.after, Term{entry.term}, entry.kind == EntryKind::membership, offset,
                             position.offset);
        scanned.after = point_after(entry);
        offset += encoded_bytes(entry);
    }

    if (scanned.after.chain != header.chain_after) {
        scanned.entry_error = EntryError::chain_mismatch;
        return scanned;
    }
    scanned.status = GroupStatus::valid;
    return scanned;
}

std::optional<GroupHeader> find_later_group(FileWindow& window, SegmentKey key, uint64_t after, uint64_t end) {
    end = std::min(end, window.file_bytes());
    for (uint64_t offset = after + kBlockBytes; offset < end; offset += kBlockBytes) {
        GroupHeader header;
        ByteView block = window.read(offset, kBlockBytes);
        if (parse_group_header(block, key, offset, header)) return header;
    }
    return std::nullopt;
}

bool is_error_in_unused_part(const FileWindow& window, SegmentKey key, uint64_t offset, const ScannedGroup& scanned) {
    // A group with a valid header may have been synced, if its own blocks or the next header are unreadable.
    const uint64_t next = offset + (scanned.status == GroupStatus::bad_entries ? scanned.header.group_bytes : 0);
    if (window.first_error_offset() <= next) return false;

    // A corrupt header does not say how far its group extends.
    FileWindow probe = window.with_read_ahead(0);
    return !looks_like_group(probe.read(next, kBlockBytes), key.id, next) && probe.error() == 0;
}

bool is_contiguous(const GroupHeader& later, const ScanPosition& position) {
    return later.before == position.log && later.group_number > position.last_group + 1 &&
           later.durable_group > position.last_group;
}

std::optional<Footer> read_footer(FileWindow& window, SegmentKey key, const FooterLocation& location) {
    if (location.offset == 0 || location.offset > window.file_bytes() ||
        location.bytes > window.file_bytes() - location.offset)
        return std::nullopt;
    return decode_footer(window.read(location.offset, location.bytes), key, location);
}

}  // namespace raftd::wal
