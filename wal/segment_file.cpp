#include "wal/segment_file.h"

#include <algorithm>

#include "base/format.h"
#include "wal/create.h"
#include "wal/group_scanner.h"

namespace raftd::wal {

Result<void> sync_and_drop_cache(io::Files& files, const std::string& path) {
    io::ScopedFile file(files, path, io::OpenMode::read);
    if (!file) return io_error(path, "open", file.error());
    if (int err = files.sync(file.id()).error; err != 0) return io_error(path, "sync", err);
    if (int err = files.drop_cache(file.id()).error; err != 0) return io_error(path, "drop the page cache of", err);
    return {};
}

Result<void> read_header_and_seal(io::Files& files, SegmentFile& file, uint64_t& bytes_read) {
    io::ScopedFile opened(files, file.path, io::OpenMode::read);
    if (!opened) return io_error(file.path, "open", opened.error());
    FileWindow window(files, opened.id(), kFirstGroupOffset);

    file.bytes = window.file_bytes();
    file.header_status = parse_segment_header(window.read(0, kBlockBytes), file.id, file.header);
    if (window.error() != 0) file.header_status = BlockStatus::corrupt;

    const bool has_valid_header = file.header_status == BlockStatus::valid;
    const uint64_t salt = has_valid_header ? file.header.salt : 0;
    file.seal_status = parse_seal(window.read(kSealOffset, kBlockBytes), {file.id, salt}, file.seal);

    if (has_valid_header && file.bytes < file.header.file_bytes)
        return corruption_error(
            file.path, file.bytes,
            fmt::format("the file is shorter than its original size ({} bytes)", file.header.file_bytes));
    bytes_read += window.bytes_read();

    // A read error is left to the caller. The file may be an unused spare, and the next file may replace the seal.
    if (window.error() == 0) return {};
    file.is_seal_unreadable = has_valid_header;
    if (has_valid_header)
        file.seal_status = BlockStatus::corrupt;
    else
        file.read_error_offset = window.error_offset();
    return {};
}

uint64_t find_first_needed_segment(io::Files& files, const Options& options) {
    int err = 0;
    std::vector<SegmentFile> all_files;
    for (const std::string& name : files.list(options.dir, err))
        if (const std::optional<uint64_t> id = parse_segment_name(name)) all_files.emplace_back().id = *id;
    std::ranges::sort(all_files, {}, &SegmentFile::id);

    uint64_t first_needed = 0, bytes_read = 0;
    const SegmentFile* previous = nullptr;  // the last file that had a valid header
    for (SegmentFile& file : all_files) {
        file.path = segment_path(options.dir, file.id);
        const bool is_intact = read_header_and_seal(files, file, bytes_read).has_value();
        if (file.header_status == BlockStatus::too_new) return 0;
        if (file.header_status != BlockStatus::valid) continue;

        const SegmentHeader& header = file.header;
        if (header.cluster_id != options.cluster_id || header.incarnation != options.incarnation) return 0;

        // A segment that contradicts its predecessor's seal cannot be trusted, and neither can any later one.
        const bool is_successor = previous != nullptr && previous->seal_status == BlockStatus::valid &&
                                  previous->seal.next_segment_id == file.id;
        if (is_successor && previous->seal.next_first_index != raw(header.base.index) + 1) break;
        if (header.base.index <= options.base.index) first_needed = file.id;
        // An unsealed segment may be the active one, so a later file does not prove that it is obsolete.
        if (is_intact && file.seal_status == BlockStatus::zero) break;
        previous = &file;
    }

    return first_needed != 0 && first_needed != all_files.front().id ? first_needed : 0;
}

bool is_temp_segment_name(std::string_view name) {
    if (!name.ends_with(kRepairSuffix) && !name.ends_with(io::kUnfinishedSuffix)) return false;
    return parse_segment_name(name.substr(0, name.rfind('.'))).has_value();
}

}  // namespace raftd::wal
