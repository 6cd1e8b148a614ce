#include "wal/reader.h"

#include <algorithm>
#include <cerrno>
#include <cstring>

#include "base/check.h"

namespace raftd::wal {
namespace {
constexpr uint64_t kReadAtOnceBytes = 256u << 10;
constexpr uint64_t kFileBytesLimitMin = 1u << 20;
}  // namespace

const Mark* mark_for(const Marks& marks, const ReadRequest& request) {
    switch (request.by) {
        case ReadRequest::By::index: return mark_for_index(marks, Index{request.value});
        case ReadRequest::By::lsn: return mark_for_lsn(marks, Lsn{request.value});
        case ReadRequest::By::time_ms: return mark_for_time(marks, request.value);
    }
    UNREACHABLE();
}

void ReadJob::read(io::Files& files) {
    for (size_t i = 0; i < ranges.size(); ++i)
        if (!read_range(files, ranges[i], i == 0)) return;
}

bool ReadJob::fail(const std::string& path, uint64_t offset, const std::string& why) {
    if (bytes != 0) return false;  // what was read so far is good; the next read begins at the damage
    code = ReadCode::damaged;
    first = at_.index + 1;
    what = path + " at byte " + std::to_string(offset) + ": " + why;
    return false;
}

uint64_t ReadJob::window_bytes() const {
    return std::clamp(request.bytes_max, 2 * kBlockBytes, kReadAtOnceBytes);
}

/// A read begins at a mark before its first entry, so a window of the request's size ends a little too early.
/// The next window is smaller, or the file would be read twice. It stays whole in groups of one block: those
/// are mostly padding, so a few entries take much of the file.
uint64_t ReadJob::window_bytes_in(const GroupHeader& group) const {
    if (group.group_bytes == kBlockBytes) return window_bytes();
    const uint64_t wanted = request.bytes_max - std::min<uint64_t>(request.bytes_max, bytes);
    return std::min(window_bytes(), std::max(wanted, kMarkEveryBytes));
}

/// True: go on in the next range.
bool ReadJob::read_range(io::Files& files, const EntryRange& range, bool first_range) {
    std::string path = segment_path(dir, range.key.id);
    OpenFile file(files, path, io::OpenMode::read);
    if (!file) {
        if (bytes != 0) return false;
        code = file.error() == ENOENT ? ReadCode::gone : ReadCode::failed;
        first = range.base.index + 1;
        what = "can't open " + path + ": " + std::strerror(file.error());
        return false;
    }
    FileWindow window(files, file.id(), window_bytes());
    if (!first_range && at_ != range.base)
        return fail(path, 0, "the segment doesn't follow the one before it");
    find_start(window, range, first_range);
    bool more = read_entries(window, range, path);
    if (window.error() != 0 && code != ReadCode::ok) {
        fail(path, window.error_offset(), std::string("can't be read: ") + std::strerror(window.error()));
        return false;
    }
    return more;
}

void ReadJob::find_start(FileWindow& window, const EntryRange& range, bool first_range) {
    at_ = range.base;
    offset_ = kFirstGroupAt;
    group_offset_ = 0;
    if (!first_range) return;
    if (!mark && range.footer.offset != 0) {
        if (std::optional<Footer> footer = read_footer(window, range.key, range.footer)) {
            marks_of = range.key.id;
            marks = std::make_shared<Marks>(std::move(footer->index.marks));
            if (const Mark* found = mark_for(*marks, request)) mark = *found;
        }
        window.forgive();  // a footer only saves time
    }
    if (!mark) return;
    at_ = mark->before;
    offset_ = mark->offset;
    group_offset_ = mark->group_offset;
}

/// The header of the group that offset_ lies in, or of the next one.
std::optional<GroupHeader> ReadJob::next_group(FileWindow& window, const EntryRange& range) {
    GroupHeader header;
    uint64_t place = group_offset_ != 0 ? group_offset_ : offset_;
    if (offset_ - place >= kMarkEveryBytes) window.read_ahead(kBlockBytes);  // only the header is wanted
    if (is_group(window.at(place, kGroupHeaderBytes), range.key, place, header)) {
        if (group_offset_ != 0 || header.before == at_) return header;
        return std::nullopt;
    }
    if (group_offset_ != 0) return std::nullopt;
    // A lost group without entries is no gap (as in recovery): the later one continues from the same point.
    std::optional<GroupHeader> later = find_later_group(window, range.key, place, range.end_offset);
    if (later && later->before == at_) return later;
    return std::nullopt;
}

bool ReadJob::read_entries(FileWindow& window, const EntryRange& range, const std::string& path) {
    while (at_.index < range.last && offset_ < range.end_offset) {
        std::optional<GroupHeader> group = next_group(window, range);
        if (!group) return fail(path, offset_, "the group here is damaged");
        const Index group_last = group->before.index + group->entry_count;
        const uint64_t group_end = group->file_offset + group->group_bytes;
        uint64_t offset = group_offset_ != 0 ? offset_ : group->file_offset + kGroupHeaderBytes;
        while (at_.index < group_last && at_.index < range.last) {
            window.read_ahead(window_bytes_in(*group));
            EntryHeader header;
            ByteView entry;
            EntryFault fault = EntryFault::none;
            bool early = false;
            if (bytes == 0) {  // until the first entry that is wanted, the headers are enough
                fault = read_entry(window, offset, group_end, at_, Bodies::skip, header);
                early = fault == EntryFault::none && too_early(header);
            }
            if (fault == EntryFault::none && !early)
                fault = read_entry(window, offset, group_end, at_, Bodies::check, header, &entry);
            if (fault != EntryFault::none)
                return fail(path, offset, std::string("damaged entry: ") + text_of(fault));
            if (Index{header.index} > request.upto) return false;
            if (!early && !take(header, entry)) return false;
            at_ = point_after(header);
            offset += encoded_bytes(header);
            if (early) continue;
            after = at_;
            file_bytes += encoded_bytes(header);
            if (request.upto_lsn != 0 && raw(after.lsn_next) > request.upto_lsn) return false;
        }
        if (bytes != 0 && at_.index == group_last) file_bytes += kGroupHeaderBytes + group_end - offset;
        if (file_bytes / 2 >= std::max(request.bytes_max, kFileBytesLimitMin / 2)) return false;
        offset_ = group_end;
        group_offset_ = 0;
    }
    return at_.index < request.upto;
}

bool ReadJob::too_early(const EntryHeader& header) const {
    switch (request.by) {
        case ReadRequest::By::index: return header.index < request.value;
        case ReadRequest::By::lsn:
            return header.kind != EntryKind::batch || header.lsn_first + header.record_count <= request.value;
        case ReadRequest::By::time_ms: return header.timestamp_ms < request.value;
    }
    UNREACHABLE();
}

/// False: enough was read.
bool ReadJob::take(const EntryHeader& header, ByteView entry) {
    if (bytes == 0) {
        before = at_;
        first = Index{header.index};
        if (entry.size() > into.size()) {
            bytes_needed = static_cast<uint32_t>(entry.size());
            return false;
        }
    } else if (bytes + entry.size() > request.bytes_max || bytes + entry.size() > into.size()) {
        return false;
    }
    std::memcpy(into.data() + bytes, entry.data(), entry.size());
    bytes += static_cast<uint32_t>(entry.size());
    last = Index{header.index};
    code = ReadCode::ok;
    return true;
}

}  // namespace raftd::wal
