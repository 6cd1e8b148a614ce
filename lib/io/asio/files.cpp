#include "io/asio/files.h"

#include <dirent.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>

#include "base/check.h"
#include "io/asio/direct_writer.h"
#include "io/asio/directory.h"
#include "io/asio/file_remover.h"
#include "io/asio/posix.h"

namespace raftd::io::asio {

OpenFile::~OpenFile() { ::close(descriptor); }

int OpenFile::write_direct(uint64_t offset, ByteView bytes) {
    if (is_direct_unsupported_) return EINVAL;
    if (!is_direct_) is_direct_ = posix::set_direct(descriptor, true);
    const int error_number = is_direct_ ? posix::write_at(descriptor, offset, bytes).error : EINVAL;
    is_direct_unsupported_ = error_number == EINVAL;  // some file systems accept O_DIRECT but reject the writes
    return error_number;
}

void OpenFile::disable_direct_io() {
    if (is_direct_) is_direct_ = !posix::set_direct(descriptor, false);
}

FileId FileTable::add(std::shared_ptr<OpenFile> file) {
    std::lock_guard lock(mutex_);
    files_.emplace(++last_id_, std::move(file));
    return FileId{last_id_};
}

std::shared_ptr<OpenFile> FileTable::find(FileId file) {
    std::lock_guard lock(mutex_);
    auto open_file = files_.find(static_cast<uint32_t>(file));
    return open_file == files_.end() ? nullptr : open_file->second;
}

std::shared_ptr<OpenFile> FileTable::remove(FileId file) {
    std::lock_guard lock(mutex_);
    auto node = files_.extract(static_cast<uint32_t>(file));
    return node.empty() ? nullptr : std::move(node.mapped());
}

namespace {

int flags_of(OpenMode mode) {
    switch (mode) {
        case OpenMode::read: return O_RDONLY;
        case OpenMode::read_write: return O_RDWR;
        case OpenMode::create_new: return O_RDWR | O_CREAT | O_EXCL;
        case OpenMode::truncate: return O_RDWR | O_CREAT | O_TRUNC;
    }
    UNREACHABLE();
}

FileResult result_of(int return_code) { return {return_code == 0 ? 0 : errno, 0}; }

}  // namespace

FileId PosixFiles::open(std::string_view path, OpenMode mode, int& error) {
    int descriptor = posix::open_file(locate(root_, path), flags_of(mode), error);
    if (descriptor < 0) return kNoFile;
    return table_.add(std::make_shared<OpenFile>(descriptor, path));
}

void PosixFiles::close(FileId file) { table_.remove(file); }

FileResult PosixFiles::read(FileId file, uint64_t offset, MutableBytes into) {
    auto open_file = table_.find(file);
    if (!open_file) return {EBADF, 0};
    return posix::read_at(open_file->descriptor, offset, into);
}

FileResult PosixFiles::write(FileId file, uint64_t offset, ByteView bytes) {
    auto open_file = table_.find(file);
    if (!open_file) return {EBADF, 0};
    return posix::write_at(open_file->descriptor, offset, bytes);
}

FileResult PosixFiles::write_through(FileId file, uint64_t offset, ByteView bytes, CacheMode cache) {
    auto open_file = table_.find(file);
    if (!open_file) return {EBADF, 0};

    if (cache == CacheMode::bypass) {
        thread_local DirectWriter direct(posix::kHugePageBytes);
        const iovec part{const_cast<std::byte*>(bytes.data()), bytes.size()};
        const int error_number = direct.write(*open_file, offset, {&part, 1});
        open_file->disable_direct_io();
        // EINVAL means that direct I/O is not possible here, so a buffered write follows.
        if (error_number != EINVAL) return {error_number, error_number == 0 ? bytes.size() : 0};
    }

    const FileResult result = posix::write_at(open_file->descriptor, offset, bytes);
    // Only start writeback. With other flags, the call would block and consume errors meant for the next
    // sync.
    if (result.error == 0)
        (void)::sync_file_range(open_file->descriptor, static_cast<off_t>(offset), static_cast<off_t>(bytes.size()),
                                SYNC_FILE_RANGE_WRITE);
    return result;
}

FileResult PosixFiles::sync(FileId file) {
    auto open_file = table_.find(file);
    if (!open_file) return {EBADF, 0};
    return {posix::sync_all(open_file->descriptor, open_file->path), 0};
}

FileResult PosixFiles::sync_dir(std::string_view path) { return {posix::sync_dir(locate_directory(root_, path)), 0}; }

FileResult PosixFiles::rename(std::string_view from, std::string_view to) {
    return {posix::rename_file(locate(root_, from), locate(root_, to)), 0};
}

FileResult PosixFiles::rename_no_replace(std::string_view from, std::string_view to) {
    return {posix::rename_no_replace(locate(root_, from), locate(root_, to)), 0};
}

FileResult PosixFiles::link(std::string_view from, std::string_view to) {
    const posix::Location file = locate(root_, from), alias = locate(root_, to);
    return result_of(::linkat(file.directory, file.name.c_str(), alias.directory, alias.name.c_str(), 0));
}

FileResult PosixFiles::remove(std::string_view path) {
    const posix::Location file = locate(root_, path);
    const int err = remover_ != nullptr ? remover_->remove(file) : posix::unlink_file(file);
    return err == EISDIR ? result_of(::unlinkat(file.directory, file.name.c_str(), AT_REMOVEDIR)) : FileResult{err, 0};
}

FileResult PosixFiles::create_dir(std::string_view path) {
    const posix::Location dir = locate(root_, path);
    return result_of(::mkdirat(dir.directory, dir.name.c_str(), 0700));
}

FileResult PosixFiles::size(FileId file) {
    auto open_file = table_.find(file);
    return open_file ? posix::size_of(open_file->descriptor) : FileResult{EBADF, 0};
}

FileResult PosixFiles::drop_cache(FileId file) {
    auto open_file = table_.find(file);
    if (!open_file) return {EBADF, 0};
    return {::posix_fadvise(open_file->descriptor, 0, 0, POSIX_FADV_DONTNEED), 0};
}

FileResult PosixFiles::fill_zeros(FileId file, uint64_t from, uint64_t to) {
    auto open_file = table_.find(file);
    if (!open_file) return {EBADF, 0};

    FileResult total;
    for (uint64_t offset = from; offset < to && total.error == 0;) {
        uint64_t piece = std::min<uint64_t>(to - offset, posix::zeros().size());
        FileResult result = posix::write_at(open_file->descriptor, offset, posix::zeros().first(piece));
        total.error = result.error;
        total.bytes += result.bytes;
        offset += piece;
    }
    return total;
}

std::vector<std::string> PosixFiles::list(std::string_view dir, int& error) {
    std::vector<std::string> names;
    const posix::Location location = locate_directory(root_, dir);
    const int descriptor = ::openat(location.directory, location.name.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC, 0);
    DIR* dir_stream = descriptor < 0 ? nullptr : ::fdopendir(descriptor);
    if (dir_stream == nullptr) {
        error = errno;
        if (descriptor >= 0) ::close(descriptor);
        return names;
    }

    errno = 0;
    while (const dirent* entry = ::readdir(dir_stream)) {  // safe: the stream is not shared
        std::string_view name = entry->d_name;
        if (name != "." && name != "..") names.emplace_back(name);
    }
    error = errno;
    ::closedir(dir_stream);

    std::sort(names.begin(), names.end());
    return names;
}

}  // namespace raftd::io::asio
