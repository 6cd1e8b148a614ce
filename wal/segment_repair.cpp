#include "wal/segment_repair.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/check.h"
#include "base/checksum.h"
#include "base/format.h"
#include "base/os_error.h"
#include "wal/create.h"

namespace raftd::wal {
namespace {

void close_file(io::Files& files, io::FileId& file) {
    if (file != io::kNoFile) files.close(std::exchange(file, io::kNoFile));
}

Result<io::FileId> open_file(io::Files& files, const std::string& path, io::OpenMode mode) {
    int err = 0;
    io::FileId file = files.open(path, mode, err);
    if (file == io::kNoFile) return io_error(path, "open", err);
    return file;
}

}  // namespace

bool clip_hole(Hole& hole, const Segment& segment) {
    if (hole.from.index >= segment.logical_end.index) return false;
    if (hole.to.index <= segment.logical_end.index) return true;
    hole.to = segment.logical_end;
    hole.end_offset = segment.end_offset;  // the remaining groups contain only truncated entries
    return true;
}

std::vector<Hole> subtract_known_holes(const std::vector<Hole>& known_holes, Hole hole) {
    std::vector<Hole> parts;
    for (const Hole& other : known_holes) {
        const bool is_disjoint = other.from.index >= hole.to.index || other.to.index <= hole.from.index;
        if (other.segment_id != hole.segment_id || is_disjoint) continue;

        // Emit the part before the known hole, and continue with the part after it.
        if (hole.from.index < other.from.index) {
            parts.push_back(hole);
            parts.back().to = other.from;
            parts.back().end_offset = other.offset;
        }
        // The numbers only need to increase, and the known hole consumed at least one of each.
        hole.from = other.to;
        hole.offset = other.end_offset;
        hole.group_number = std::max(hole.group_number, other.group_number) + 1;
        hole.hard_number = std::max(hole.hard_number, other.hard_number) + 1;
        hole.hard_state = other.hard_state;
    }
    if (hole.from.index < hole.to.index) parts.push_back(std::move(hole));
    return parts;
}

Result<SegmentScanner> SegmentScanner::create(io::Files& files, io::FileId file, const std::string& path,
                                              const Segment& segment, const Successor& successor) {
    FileWindow window(files, file, kStepBytes);
    SegmentHeader header{};
    if (parse_segment_header(window.read(0, kBlockBytes), segment.key.id, header) != BlockStatus::valid ||
        header.salt != segment.key.salt)
        return corruption_error(path, 0, "the segment header is corrupt");

    // The entries after the successor's base were truncated, so a hole at the end need reach only that far.
    ScanBounds bounds{
        .end_offset = segment.end_offset, .log_end = segment.end, .allow_holes = true, .is_active = successor.id == 0};
    if (successor.id != 0 && successor.base.index < segment.end.index) bounds.log_end = successor.base;
    return SegmentScanner(std::move(window), GroupScanner(path, header, bounds), header);
}

void SegmentJob::run(io::Files& files) noexcept {
    Result<bool> step_result = step(files);
    if (!step_result) error_message = step_result.error().message;
    is_finished = !step_result || *step_result;
    if (is_finished) clean_up(files);
}

Result<bool> CorruptionScanJob::step(io::Files& files) {
    if (!scanner_) {
        TRY(file, open_file(files, path(), io::OpenMode::read));
        file_ = file;
        TRY(scanner, SegmentScanner::create(files, file_, path(), segment, successor));
        scanner_.emplace(std::move(scanner));
    }

    TRY(at_end, scanner_->step());
    if (at_end) {
        holes = std::move(scanner_->result().holes);
        warnings = std::move(scanner_->result().warnings);
    }
    return at_end;
}

void CorruptionScanJob::clean_up(io::Files& files) { close_file(files, file_); }

Result<bool> RepairJob::step(io::Files& files) {
    switch (stage_) {
        case Stage::scan: TRY_VOID(scan_old_file(files)); return false;
        case Stage::write: TRY_VOID(write_new_file(files)); return false;
        case Stage::verify: TRY_VOID(verify_new_file()); return false;
        case Stage::finish: TRY_VOID(finish(files)); return true;
    }
    UNREACHABLE();
}

void RepairJob::clean_up(io::Files& files) {
    close_file(files, old_file_);
    const bool was_created = new_file_ != io::kNoFile;
    close_file(files, new_file_);
    if (was_created && !error_message.empty() && !is_in_doubt)
        files.remove(temp_path());  // frees the space, since the disk may be full
}

Result<void> RepairJob::scan_old_file(io::Files& files) {
    if (!scanner_) {
        TRY(file, open_file(files, path(), io::OpenMode::read));
        old_file_ = file;
        TRY(scanner, SegmentScanner::create(files, old_file_, path(), segment, successor));
        scanner_.emplace(std::move(scanner));
    }

    TRY(at_end, scanner_->step());
    if (!at_end) return {};

    TRY_VOID(check_for_new_holes());
    file_bytes = std::max(segment.file_bytes, scanner_->header().file_bytes);
    TRY(file, open_file(files, temp_path(), io::OpenMode::truncate));
    new_file_ = file;
    stage_ = Stage::write;
    return {};
}

/// Fails if the scan found new holes. They are reported to the caller and repaired separately.
Result<void> RepairJob::check_for_new_holes() {
    GroupScanResult& scan = scanner_->result();
    corrupt_ranges_ = scan.skipped_ranges;
    corrupt_ranges_.push_back({hole.offset, hole.end_offset});
    for (const Hole& other : scan.holes) {
        corrupt_ranges_.push_back({other.offset, other.end_offset});
        Hole clipped = other;
        if (!clip_hole(clipped, segment) || subtract_known_holes(known_holes, clipped).empty()) continue;
        holes = std::move(scan.holes);
        return corruption_error(path(), clipped.offset, "found additional corruption during the repair");
    }
    return {};
}

bool RepairJob::is_corrupt(uint64_t offset) const {
    return std::any_of(corrupt_ranges_.begin(), corrupt_ranges_.end(),
                       [offset](const BlockRange& range) { return range.contains(offset); });
}

/// Writes the next chunk of the new file, in offset order.
Result<void> RepairJob::write_next_chunk(io::Files& files) {
    if (offset_ < kSealOffset) return copy_until(files, kSealOffset);
    // The old seal is not copied, because it describes the old footer. write_footer_and_seal() writes a new one.
    if (offset_ < kFirstGroupOffset) return zero_until(files, kFirstGroupOffset);
    if (offset_ < hole.offset) return copy_until(files, hole.offset);
    if (offset_ < hole.end_offset) return fill_hole(files);
    if (offset_ < segment.end_offset) return copy_until(files, segment.end_offset);
    return zero_until(files, file_bytes);
}

/// Writes and syncs one chunk, so that a sync of the log never waits for an entire segment to be flushed.
Result<void> RepairJob::write_new_file(io::Files& files) {
    TRY_VOID(write_next_chunk(files));
    if (io::FileResult result = files.sync(new_file_); result.error != 0)
        return fail_in_doubt(temp_path(), "sync", result.error);
    if (offset_ < file_bytes) return {};

    TRY(scanner, SegmentScanner::create(files, new_file_, temp_path(), segment, successor));
    scanner_.emplace(std::move(scanner));
    stage_ = Stage::verify;
    return {};
}

Result<void> RepairJob::write_at(io::Files& files, uint64_t offset, ByteView bytes) {
    io::FileResult result = files.write(new_file_, offset, bytes);
    if (result.error == 0 && result.bytes != bytes.size()) result.error = ENOSPC;
    if (result.error != 0) return io_error(temp_path(), "write", result.error);
    return {};
}

/// Copies the next chunk before `end` from the old file. Unreadable blocks in known corrupt ranges are
/// written as zeros, which readers reject. Any other read error aborts the repair, because there is no other
/// copy of the data and a later read may succeed.
Result<void> RepairJob::copy_until(io::Files& files, uint64_t end) {
    const uint64_t bytes = std::min(kStepBytes, end - offset_);
    buffer_.assign(bytes, std::byte{0});
    io::FileResult result = files.read(old_file_, offset_, buffer_);
    if (result.error != 0 || result.bytes != bytes) {
        // Read block by block to find out which blocks are unreadable.
        for (uint64_t from = 0; from < bytes; from += kBlockBytes) {
            MutableBytes block = MutableBytes(buffer_).subspan(from, std::min(kBlockBytes, bytes - from));
            result = files.read(old_file_, offset_ + from, block);
            if (result.error == 0 && result.bytes == block.size()) continue;
            if (!is_corrupt(offset_ + from))
                return corruption_error(
                    path(), offset_ + from,
                    fmt::format("read failed: {}", std::strerror(result.error != 0 ? result.error : EIO)));
            std::fill(block.begin(), block.end(), std::byte{0});
        }
    }

    TRY_VOID(write_at(files, offset_, buffer_));
    offset_ += bytes;
    return {};
}

Result<void> RepairJob::zero_until(io::Files& files, uint64_t end) {
    const uint64_t to = std::min(offset_ + kStepBytes, end);
    if (io::FileResult result = files.fill_zeros(new_file_, offset_, to); result.error != 0)
        return io_error(temp_path(), "write", result.error);
    offset_ = to;
    return {};
}

/// Replaces all the lost groups with a single group. It fits because they held the same entries and at least
/// one header.
Result<void> RepairJob::fill_hole(io::Files& files) {
    if (offset_ == hole.offset) {
        const GroupHeader group = make_group();
        uint64_t bytes = sizeof group;
        for (const Slice& slice : entries) bytes += slice.size();
        if (bytes > group.group_bytes)
            return error(Errc::io, temp_path() + ": the replacement entries do not fit into the corrupt range");
        TRY_VOID(write_at(files, offset_, {reinterpret_cast<const std::byte*>(&group), sizeof group}));
        offset_ += sizeof group;
    }

    if (next_slice_ == entries.size()) return zero_until(files, hole.end_offset);
    for (const uint64_t from = offset_; next_slice_ < entries.size() && offset_ - from < kStepBytes; ++next_slice_) {
        TRY_VOID(write_at(files, offset_, entries[next_slice_].view()));
        offset_ += entries[next_slice_].size();
        CHECK_LE(offset_, hole.end_offset);
    }
    return {};
}

GroupHeader RepairJob::make_group() const {
    GroupHeader group{};
    group.magic_version = kGroupMagic;
    group.segment_id = segment.key.id;
    group.group_number = hole.group_number;
    group.file_offset = hole.offset;
    group.durable_group = hole.group_number - 1;

    // The lost vote is unknown but irrelevant, because later groups have higher numbers.
    group.hard = {hole.hard_number + 1, hole.hard_state};
    group.before = hole.from;
    group.chain_after = hole.to.chain;
    group.group_bytes = static_cast<uint32_t>(hole.end_offset - hole.offset);

    for (const Slice& slice : entries) {
        EntryCursor cursor(slice.view());
        while (cursor.next() != nullptr) ++group.entry_count;
    }
    set_checksum(group, segment.key);
    return group;
}

/// Verifies that the new file contains the entries of the old file and those of the hole.
Result<void> RepairJob::verify_new_file() {
    TRY(at_end, scanner_->step());
    if (!at_end) return {};

    // The new file must reach the end of the live entries. It may still have holes, but only outside the repaired range
    // and where the old file was corrupt too.
    const GroupScanResult& scan = scanner_->result();
    bool is_valid = scan.end.offset == segment.end_offset;
    is_valid = is_valid && (scan.end.log.index > segment.logical_end.index || scan.end.log == segment.logical_end);
    for (const Hole& remaining : scan.holes) {
        const bool is_disjoint = remaining.from.index >= hole.to.index || remaining.to.index <= hole.from.index;
        is_valid = is_valid && is_disjoint && is_corrupt(remaining.offset);
    }
    if (!is_valid) return error(Errc::io, temp_path() + ": the repaired segment failed verification");
    stage_ = Stage::finish;
    return {};
}

Result<void> RepairJob::finish(io::Files& files) {
    TRY_VOID(write_footer_and_seal(files));
    if (io::FileResult result = files.sync(new_file_); result.error != 0)
        return fail_in_doubt(temp_path(), "sync", result.error);

    // A rename that failed for lack of space has changed nothing. After any other failure, the disk may hold either
    // file.
    if (io::FileResult result = files.rename(temp_path(), path()); result.error != 0)
        return is_out_of_space(result.error) ? io_error(temp_path(), "rename", result.error)
                                             : fail_in_doubt(temp_path(), "rename", result.error);
    if (io::FileResult result = files.sync_dir(dir); result.error != 0) return fail_in_doubt(dir, "sync", result.error);
    return {};
}

Error RepairJob::fail_in_doubt(const std::string& target_path, const char* verb, int err) {
    is_in_doubt = true;
    return io_error(target_path, verb, err);
}

/// Rebuilds the footer and writes the seal. Omits the footer if other holes remain, so that recovery scans
/// the file and finds them.
Result<void> RepairJob::write_footer_and_seal(io::Files& files) {
    GroupScanResult& scan = scanner_->result();
    Segment repaired = segment;
    repaired.last_group = scan.end.last_group;
    repaired.end = log_end = scan.end.log;
    footer = {};

    if (scan.holes.empty()) {
        const std::vector<std::byte> bytes = encode_footer(segment.key.id, repaired.end, scan.index);
        footer = {segment.end_offset, bytes.size(), checksum(bytes, segment.key.salt)};
        TRY_VOID(write_at(files, footer.offset, bytes));
        file_bytes = std::max(file_bytes, footer.offset + footer.bytes);
    }

    std::vector<std::byte> block(kBlockBytes);
    const Seal seal = make_seal(repaired, footer, successor.id, successor.base.index + 1);
    std::memcpy(block.data(), &seal, sizeof seal);
    TRY_VOID(write_at(files, kSealOffset, block));

    // The scan found the remaining holes in the temporary file, but they must be reported under the final name.
    holes = std::move(scan.holes);
    for (Hole& other : holes) {
        other.problem.path = path();
        other.message = other.problem.text();
    }
    return {};
}

}  // namespace raftd::wal
