#include "io/files.h"

#include <cerrno>

namespace raftd::io {

FileResult Files::rename_no_replace(std::string_view from, std::string_view to) {
    int error = 0;
    const FileId existing = open(to, OpenMode::read, error);
    if (existing != kNoFile) close(existing);
    if (existing != kNoFile || error != ENOENT) return {EEXIST, 0};
    return rename(from, to);
}

FileResult Files::link(std::string_view, std::string_view) { return {EPERM, 0}; }

FileResult read_file(Files& files, std::string_view path, uint64_t bytes_max, std::string& into) {
    const ScopedFile file(files, path, OpenMode::read);
    if (!file) return {file.error(), 0};

    FileResult size = files.size(file.id());
    if (size.error == 0 && size.bytes > bytes_max) size.error = EFBIG;
    if (size.error != 0) return size;

    into.resize(size.bytes);
    const FileResult result = files.read(file.id(), 0, std::as_writable_bytes(std::span(into)));
    into.resize(result.bytes);
    return result;
}

int write_with_periodic_sync(Files& files, FileId file, uint64_t offset, ByteView bytes, CacheMode cache) {
    // Written data stays in the drive's cache, and the next sync of any file waits for all of it. For a
    // complete archive, that wait was measured at 200 ms.
    constexpr uint64_t kSyncIntervalBytes = 4u << 20;

    const FileResult result = files.write_through(file, offset, bytes, cache);
    if (result.error != 0) return result.error;
    if (result.bytes != bytes.size()) return ENOSPC;

    const bool is_sync_due = (offset + bytes.size()) / kSyncIntervalBytes != offset / kSyncIntervalBytes;
    return is_sync_due ? files.sync(file).error : 0;
}

int copy_file(Files& files, std::string_view from, std::string_view to) {
    const ScopedFile source(files, from, OpenMode::read);
    if (!source) return source.error();
    const ScopedFile copy(files, to, OpenMode::create_new);
    if (!copy) return copy.error();

    std::vector<std::byte> buffer(256u << 10);
    for (uint64_t offset = 0;;) {
        const FileResult part = files.read(source.id(), offset, buffer);
        if (part.error != 0) return part.error;
        if (part.bytes == 0) return files.sync(copy.id()).error;

        const ByteView bytes = ByteView(buffer).first(part.bytes);
        if (const int error = write_with_periodic_sync(files, copy.id(), offset, bytes, CacheMode::keep)) return error;
        offset += part.bytes;
    }
}

// File systems refuse a link with many different errors. A problem that also prevents a copy is reported by the copy.
int link_or_copy(Files& files, std::string_view from, std::string_view to) {
    return files.link(from, to).error == 0 ? 0 : copy_file(files, from, to);
}

FileResult write_file_atomically(Files& files, std::string_view dir, std::string_view name, ByteView content) {
    std::string path = std::string(dir) + "/" + std::string(name);
    std::string temporary = path + ".tmp";

    int error = 0;
    FileId file = files.open(temporary, OpenMode::truncate, error);
    if (file == kNoFile) return {error, 0};

    FileResult result = files.write(file, 0, content);
    if (result.error == 0 && result.bytes != content.size()) result.error = ENOSPC;
    if (result.error == 0) result = files.sync(file);
    files.close(file);

    if (result.error == 0) result = files.rename(temporary, path);
    if (result.error != 0) {
        (void)files.remove(temporary);  // free the space in case the disk is full
        return result;
    }

    return files.sync_dir(dir);
}

}  // namespace raftd::io
