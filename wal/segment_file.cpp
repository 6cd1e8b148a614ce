#include "wal/segment_file.h"

#include <algorithm>

#include "wal/create.h"
#include "wal/groups.h"

namespace raftd::wal {

Result<void> settle_file(io::Files& files, const std::string& path) {
    OpenFile file(files, path, io::OpenMode::read_write);
    if (!file) return io_error(path, "open", file.error());
    if (int failed = files.sync(file.id()).error; failed != 0) return io_error(path, "sync", failed);
    if (int failed = files.drop_cache(file.id()).error; failed != 0) return io_error(path, "reread", failed);
    return {};
}

Result<void> read_header_and_seal(io::Files& files, FileFound& file, uint64_t& bytes_read) {
    OpenFile opened(files, file.path, io::OpenMode::read);
    if (!opened) return io_error(file.path, "open", opened.error());
    FileWindow window(files, opened.id(), kFirstGroupAt);
    file.bytes = window.file_bytes();
    file.header_form = form_of_header(window.at(0, kBlockBytes), file.id, file.header);
    if (window.error() != 0) file.header_form = Form::bad;
    const bool is_good = file.header_form == Form::good;
    const uint64_t salt = is_good ? file.header.salt : 0;
    file.seal_form = form_of_seal(window.at(kSealAt, kBlockBytes), {file.id, salt}, file.seal);
    if (is_good && file.bytes < file.header.file_bytes)
        return damaged_at(
            file.path, file.bytes,
            "the file is shorter than made (" + std::to_string(file.header.file_bytes) + " bytes)");
    bytes_read += window.bytes_read();
    if (window.error() == 0) return {};
    if (is_good) return damaged_at(file.path, window.error_offset(), "can't be read");
    file.unreadable_at = window.error_offset();
    return {};
}

uint64_t find_first_needed_segment(io::Files& files, const Options& options) {
    int failed = 0;
    std::vector<FileFound> all;
    for (const std::string& name : files.list(options.dir, failed))
        if (const std::optional<uint64_t> id = segment_id_of(name)) all.emplace_back().id = *id;
    std::ranges::sort(all, {}, &FileFound::id);

    uint64_t first_needed = 0, bytes_read = 0;
    const FileFound* previous = nullptr;  // the last file that had a good header
    for (FileFound& file : all) {
        file.path = segment_path(options.dir, file.id);
        const bool is_intact = read_header_and_seal(files, file, bytes_read).has_value();
        if (file.header_form == Form::too_new) return 0;
        if (file.header_form != Form::good) continue;
        const SegmentHeader& header = file.header;
        if (header.cluster_id != options.cluster_id || header.incarnation != options.incarnation) return 0;
        if (previous != nullptr && previous->seal_form == Form::good &&
            previous->seal.next_segment_id == file.id &&
            previous->seal.next_index_first != raw(header.base.index) + 1)
            break;
        if (header.base.index <= options.base.index) first_needed = file.id;
        // An unsealed segment may be the active one, so a later file does not prove that it is obsolete.
        if (is_intact && file.seal_form == Form::zero) break;
        previous = &file;
    }
    return first_needed != 0 && first_needed != all.front().id ? first_needed : 0;
}

}  // namespace raftd::wal
