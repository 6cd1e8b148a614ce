#include "wal/read_job.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/check.h"
#include "base/format.h"

namespace raftd::wal {
namespace {
constexpr uint64_t kWindowBytesMax = 256u << 10;
/// On average, an entry is this far from the preceding seek point.
constexpr uint64_t kSelectiveWindowBytesMin = kSeekIntervalBytes / 2;
constexpr uint64_t kFileBytesLimitMin = 1u << 20;
}  // namespace

const SeekPoint* find_seek_point(const SparseIndex& seek_points, const ReadRequest& request) {
    switch (request.by) {
        case ReadRequest::By::index: return seek_point_for_index(seek_points, Index{request.value});
        case ReadRequest::By::lsn: return seek_point_for_lsn(seek_points, Lsn{request.value});
        case ReadRequest::By::time_ms: return seek_point_for_time(seek_points, LogTime{request.value});
    }
    UNREACHABLE();
}

void ReadJob::read(io::Files& files) {
    for (size_t i = 0; i < ranges.size(); ++i)
        if (!read_range(files, ranges[i], i == 0)) return;
}

bool ReadJob::report_corruption(const std::string& path, uint64_t offset, const std::string& reason) {
    if (bytes != 0) return false;  // return the valid entries; the next read reports the corruption
    code = ReadCode::corrupt;
    first = position_.index + 1;
    message = fmt::format("{} at byte {}: {}", path, offset, reason);
    return false;
}

uint64_t ReadJob::window_bytes() const { return std::clamp(request.bytes_max, 2 * kBlockBytes, kWindowBytesMax); }

/// Returns the read-ahead size within `group`. A read starts at a seek point before its first entry, so a
/// window of the requested size ends slightly too early. The next window is smaller, to avoid reading twice
/// the requested amount. Single-block groups keep the full window because they are mostly padding.
uint64_t ReadJob::window_bytes_for(const FileWindow& window, const GroupHeader& group) const {
    // A selective read does not know the size of its range, so its window doubles after each seek.
    if (request.is_selective)
        return std::min(window_bytes(), std::max(window.bytes_read() - bytes_read_at_seek_, kSelectiveWindowBytesMin));

    if (group.group_bytes == kBlockBytes) return window_bytes();
    const uint64_t remaining = request.bytes_max - std::min<uint64_t>(request.bytes_max, bytes);
    return std::min(window_bytes(), std::max(remaining, kSeekIntervalBytes));
}

/// Reads entries from one segment. Returns true if the read should continue with the next range.
bool ReadJob::read_range(io::Files& files, const EntryRange& range, bool is_first_range) {
    std::string path = segment_path(dir, range.key.id);
    io::ScopedFile file(files, path, io::OpenMode::read);
    if (!file) {
        // Entries that were already read are returned. The next read reports the failure.
        if (bytes != 0) return false;
        code = file.error() == ENOENT ? ReadCode::discarded : ReadCode::failed;
        first = range.base.index + 1;
        message = fmt::format("cannot open {}: {}", path, std::strerror(file.error()));
        return false;
    }

    FileWindow window(files, file.id(), window_bytes());
    if (!is_first_range && position_ != range.base)
        return report_corruption(path, 0, "the segment is not contiguous with the previous segment");
    seek_to_start(window, range, is_first_range);

    bool has_more = read_entries(window, range, path);
    while (next_seek_ != nullptr) {
        seek(window, *next_seek_);
        has_more = read_entries(window, range, path);
    }
    // A failed read looks like missing data, so the I/O error replaces the message about corruption.
    if (window.error() != 0 && code != ReadCode::ok) {
        report_corruption(path, window.error_offset(), fmt::format("read failed: {}", std::strerror(window.error())));
        return false;
    }
    return has_more;
}

void ReadJob::seek_to_start(FileWindow& window, const EntryRange& range, bool is_first_range) {
    position_ = range.base;
    offset_ = kFirstGroupOffset;
    group_offset_ = 0;
    // Only the first range can start in the middle of a segment.
    if (!is_first_range) return;

    // The job loads the footer if the log had no seek point in memory, and hands the index back for caching.
    if (!seek_point && range.footer.offset != 0) {
        if (std::optional<Footer> footer = read_footer(window, range.key, range.footer)) {
            loaded_segment_id = range.key.id;
            loaded_seek_points = std::make_shared<SparseIndex>(std::move(footer->index.seek_points));
            if (const SeekPoint* point = find_seek_point(*loaded_seek_points, request)) seek_point = *point;
        }
        window.clear_error();  // the footer is only an optimization
    }

    seek(window, seek_point.value_or(SeekPoint{.before = position_, .offset = offset_, .group_offset = 0}));
}

void ReadJob::seek(FileWindow& window, const SeekPoint& point) {
    position_ = point.before;
    offset_ = point.offset;
    group_offset_ = point.group_offset;

    next_seek_ = nullptr;
    ++seek_count_;
    bytes_read_at_seek_ = window.bytes_read();
    if (request.is_selective) window.set_read_ahead(std::min(window_bytes(), kSelectiveWindowBytesMin));
}

/// Makes the next of the later ranges the one to read, if the limits allow it and the segment `range` has it. Returns
/// true if the read continues at the current position. Otherwise the read continues at `next_seek_`, if that is set.
bool ReadJob::select_next_range(const FileWindow& window, const EntryRange& range) {
    if (later_runs.size() >= request.later_ranges.size()) return false;
    const IndexRange next = request.later_ranges[later_runs.size()];
    if (next.first > range.last) return false;

    request.by = ReadRequest::By::index;
    request.value = raw(next.first);
    request.last_index = next.last;
    return start_run(window);
}

/// Like select_next_range(), but for the next of the later LSNs that the read has not passed.
bool ReadJob::select_next_lsn(const FileWindow& window) {
    const auto next = std::ranges::lower_bound(request.later_lsns, position_.lsn_next);
    if (next == request.later_lsns.end()) return false;

    request.value = request.last_lsn = raw(*next);
    return start_run(window);
}

/// Moves on to the changed start of the request, if the limits allow it. Returns the result of select_next_range().
bool ReadJob::start_run(const FileWindow& window) {
    if (window.bytes_read() >= kSelectiveBytesMax || seek_count_ >= kSelectiveSeeksMax) return false;
    is_in_run_ = false;

    const SparseIndex* points = seek_points ? seek_points.get() : loaded_seek_points.get();
    const SeekPoint* point = points != nullptr ? find_seek_point(*points, request) : nullptr;
    if (point != nullptr && point->before.index > position_.index) next_seek_ = point;
    return next_seek_ == nullptr;
}

/// Returns the header of the group that contains or starts at offset_, or std::nullopt if it is corrupt.
std::optional<GroupHeader> ReadJob::next_group(FileWindow& window, const EntryRange& range) {
    GroupHeader header;
    uint64_t group_offset = group_offset_ != 0 ? group_offset_ : offset_;
    if (offset_ - group_offset >= kSeekIntervalBytes) window.set_read_ahead(kBlockBytes);  // only the header is needed

    // At the start of a group, its header must continue the entries read so far. After a seek into the middle of a
    // group, only the entries can be checked for that.
    if (parse_group_header(window.read(group_offset, kGroupHeaderBytes), range.key, group_offset, header)) {
        if (group_offset_ != 0 || header.before == position_) return header;
        return std::nullopt;
    }
    if (group_offset_ != 0) return std::nullopt;

    // As in recovery, skip a lost group without entries: the later group continues from the same position.
    std::optional<GroupHeader> later = find_later_group(window, range.key, group_offset, range.end_offset);
    if (later && later->before == position_) return later;
    return std::nullopt;
}

/// Reads the requested entries of one segment, whose part of the log is `range`. Returns true if the read should
/// continue with the next segment.
bool ReadJob::read_entries(FileWindow& window, const EntryRange& range, const std::string& path) {
    while (position_.index < range.last && offset_ < range.end_offset) {
        std::optional<GroupHeader> group = next_group(window, range);
        if (!group) return report_corruption(path, offset_, "the group is corrupt");

        const Index group_last = group->before.index + group->entry_count;
        const uint64_t group_end = group->file_offset + group->group_bytes;
        uint64_t offset = group_offset_ != 0 ? offset_ : group->file_offset + kGroupHeaderBytes;
        while (position_.index < group_last && position_.index < range.last) {
            window.set_read_ahead(window_bytes_for(window, *group));

            EntryHeader header;
            ByteView entry;
            EntryError entry_error = EntryError::none;
            bool is_skipped = false;
            if (!is_in_run_) {  // entries before the start need only their headers checked
                entry_error = read_entry(window, offset, group_end, position_, BodyCheck::skip, header);
                is_skipped = entry_error == EntryError::none && is_before_start(header);
            }
            if (entry_error == EntryError::none && !is_skipped)
                entry_error = read_entry(window, offset, group_end, position_, BodyCheck::verify, header, &entry);
            if (entry_error != EntryError::none)
                return report_corruption(path, offset, fmt::format("corrupt entry: {}", text_of(entry_error)));

            if (Index{header.index} > request.last_index) return false;
            if (!is_skipped && !append_entry(header, entry)) return false;

            position_ = point_after(header);
            offset += encoded_bytes(header);
            if (is_skipped) continue;
            after = position_;
            file_bytes += encoded_bytes(header);
            if (request.last_lsn != 0 && raw(after.lsn_next) > request.last_lsn && !select_next_lsn(window))
                return false;
            if (request.is_selective && last == request.last_index && !select_next_range(window, range)) return false;
        }

        // Many small groups are mostly padding, so the read also limits the file bytes that it covers (see
        // ReadRequest::bytes_max).
        if (bytes != 0 && position_.index == group_last) file_bytes += kGroupHeaderBytes + group_end - offset;
        if (file_bytes / 2 >= std::max(request.bytes_max, kFileBytesLimitMin / 2)) return false;

        offset_ = group_end;
        group_offset_ = 0;
    }
    return position_.index < request.last_index;
}

bool ReadJob::is_before_start(const EntryHeader& header) const {
    switch (request.by) {
        case ReadRequest::By::index: return header.index < request.value;
        case ReadRequest::By::lsn:
            return header.kind != EntryKind::batch || header.lsn_first + header.record_count <= request.value;
        case ReadRequest::By::time_ms: return header.timestamp_ms < request.value;
    }
    UNREACHABLE();
}

/// Copies an entry into the buffer. Returns false if the entry does not fit.
bool ReadJob::append_entry(const EntryHeader& header, ByteView entry) {
    // The first entry is returned even if it exceeds the requested size. If it also exceeds the buffer, the caller must
    // retry with a larger one.
    if (bytes == 0) {
        before = position_;
        first = Index{header.index};
        if (entry.size() > buffer.size()) {
            bytes_needed = static_cast<uint32_t>(entry.size());
            return false;
        }
    } else if (bytes + entry.size() > request.bytes_max || bytes + entry.size() > buffer.size()) {
        return false;
    } else if (!is_in_run_) {
        later_runs.push_back({position_, bytes});
    }

    CHECK_IMPLIES(is_in_run_, header.index == raw(last) + 1);
    is_in_run_ = true;
    std::memcpy(buffer.data() + bytes, entry.data(), entry.size());
    bytes += static_cast<uint32_t>(entry.size());
    last = Index{header.index};
    code = ReadCode::ok;
    return true;
}

}  // namespace raftd::wal
