#include "io/asio/posix.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <climits>
#include <cstdio>
#include <memory>
#include <system_error>

#include "base/check.h"
#include "base/os_error.h"

namespace raftd::io::asio::posix {
namespace {

/// Repeats `call` while it fails with EINTR.
template <class Call>
auto retry_on_eintr(Call call) {
    for (;;) {
        auto result = call();
        if (result >= 0 || errno != EINTR) return result;
    }
}

bool is_file_system_failure(int error) { return error == EIO || error == EROFS || error == ENOSPC || error == EDQUOT; }

bool has_type(const Location& file, mode_t type, struct stat& info) {
    return ::fstatat(file.directory, file.name.c_str(), &info, AT_SYMLINK_NOFOLLOW) == 0 &&
           (info.st_mode & S_IFMT) == type;
}

bool are_different_regular_files(const Location& a, const Location& b) {
    struct stat first {
    }, second{};
    return has_type(a, S_IFREG, first) && has_type(b, S_IFREG, second) && first.st_ino != second.st_ino;
}

int rename_with_flags(const Location& from, const Location& to, unsigned flags) {
    return ::renameat2(from.directory, from.name.c_str(), to.directory, to.name.c_str(), flags) == 0 ? 0 : errno;
}

std::string parent_of(std::string_view path) {
    size_t slash = path.rfind('/');
    if (slash == std::string_view::npos) return ".";
    return std::string(slash == 0 ? path.substr(0, 1) : path.substr(0, slash));
}

}  // namespace

Location Location::parent() const { return {directory, parent_of(name), parent_of(path)}; }

std::string Location::path_through_descriptor() const {
    if (directory == AT_FDCWD) return name;
    return "/proc/self/fd/" + std::to_string(directory) + (name == "." ? "" : "/" + name);
}

int open_file(const Location& file, int flags, int& error) {
    // O_NONBLOCK: opening a pipe in the file's place would block until the pipe has another end.
    flags |= O_NOFOLLOW | O_CLOEXEC | O_NONBLOCK;
    int descriptor = retry_on_eintr([&] { return ::openat(file.directory, file.name.c_str(), flags, 0600); });
    error = descriptor < 0 ? errno : 0;
    return descriptor;
}

FileResult read_at(int descriptor, uint64_t offset, MutableBytes into) {
    uint64_t done = 0;
    while (done < into.size()) {
        ssize_t count = retry_on_eintr([&] {
            return ::pread(descriptor, into.data() + done, into.size() - done, static_cast<off_t>(offset + done));
        });
        if (count < 0) return {errno, done};
        if (count == 0) break;
        done += static_cast<uint64_t>(count);
    }
    return {0, done};
}

FileResult write_at(int descriptor, uint64_t offset, ByteView bytes) {
    uint64_t done = 0;
    while (done < bytes.size()) {
        ssize_t written = retry_on_eintr([&] {
            return ::pwrite(descriptor, bytes.data() + done, bytes.size() - done, static_cast<off_t>(offset + done));
        });
        if (written < 0) return {errno, done};
        if (written == 0) return {ENOSPC, done};
        done += static_cast<uint64_t>(written);
    }
    return {0, done};
}

FileResult write_parts_at(int descriptor, uint64_t offset, std::span<iovec> parts, uint64_t& calls) {
    uint64_t done = 0;
    while (!parts.empty()) {
        auto count = static_cast<int>(std::min<size_t>(parts.size(), IOV_MAX));
        ++calls;
        ssize_t written = retry_on_eintr(
            [&] { return ::pwritev(descriptor, parts.data(), count, static_cast<off_t>(offset + done)); });
        if (written < 0) return {errno, done};
        if (written == 0) return {ENOSPC, done};

        // Skip what was written, which may end within a part.
        auto left = static_cast<size_t>(written);
        done += left;
        while (!parts.empty() && left >= parts.front().iov_len) {
            left -= parts.front().iov_len;
            parts = parts.subspan(1);
        }
        if (left > 0) {
            parts.front().iov_base = static_cast<std::byte*>(parts.front().iov_base) + left;
            parts.front().iov_len -= left;
        }
    }
    return {0, done};
}

namespace {
bool returns_sync_errors = false;

int on_sync_failed(std::string_view operation, std::string_view path, int error) {
    if (returns_sync_errors) return error;
    fatal(ExitCode::sync_failed,
          std::string(operation) + " failed for " + std::string(path) + ": " + std::generic_category().message(error),
          member_remedy(error));
}
}  // namespace

void return_sync_errors() { returns_sync_errors = true; }

int sync_data(int descriptor, std::string_view path) {
    return retry_on_eintr([&] { return ::fdatasync(descriptor); }) == 0 ? 0 : on_sync_failed("sync", path, errno);
}

namespace {
/// Queries an open file without its timestamps. Since Linux 6.13, reading them (as fstat() does) makes the
/// next write update them, so the next sync of the log must also write the inode and waits for the disk
/// twice.
int stat_fields(int descriptor, unsigned fields, struct statx& info) {
    if (::statx(descriptor, "", AT_EMPTY_PATH, fields, &info) != 0) return errno;
    return (info.stx_mask & fields) == fields ? 0 : EIO;
}
}  // namespace

FileResult size_of(int descriptor) {
    struct statx info {};
    const int error = stat_fields(descriptor, STATX_SIZE, info);
    return {error, error == 0 ? info.stx_size : 0};
}

bool is_unlinked(int descriptor) {
    struct statx info {};
    return stat_fields(descriptor, STATX_NLINK, info) == 0 && info.stx_nlink == 0;
}

bool has_size_and_single_link(int descriptor, uint64_t bytes) {
    struct statx info {};
    return stat_fields(descriptor, STATX_NLINK | STATX_SIZE, info) == 0 && info.stx_nlink == 1 &&
           info.stx_size == bytes;
}

int sync_all(int descriptor, std::string_view path) {
    return retry_on_eintr([&] { return ::fsync(descriptor); }) == 0 ? 0 : on_sync_failed("sync", path, errno);
}

/// Syncs the file system of `dir`. That is the only way to sync a directory that the user may write but not read, such
/// as a drop box with mode 1733.
static int sync_file_system(const Location& dir) {
    const int descriptor = retry_on_eintr(
        [&] { return ::openat(dir.directory, dir.name.c_str(), O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600); });
    if (descriptor < 0 && errno != EOPNOTSUPP) return errno;
    if (descriptor < 0) {
        ::sync();  // NFS, for example, has no files without a name.
        return 0;
    }

    const int error = ::syncfs(descriptor) == 0 ? 0 : on_sync_failed("sync", dir.path, errno);
    ::close(descriptor);
    return error;
}

int sync_dir(const Location& dir) {
    // Unlike a file, a directory may be a symbolic link, for example to a data directory on another disk.
    int descriptor = retry_on_eintr(
        [&] { return ::openat(dir.directory, dir.name.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC, 0); });
    if (descriptor < 0) return errno == EACCES ? sync_file_system(dir) : errno;
    const int error = sync_all(descriptor, dir.path);
    ::close(descriptor);
    return error;
}

int rename_file(const Location& from, const Location& to) {
    // rename() frees the file that it replaces. On ext4 without a journal, the freed inode can reach the disk
    // before the directory does, and after a power loss `to` then names neither file. So exchange the files,
    // and free the replaced one only when the directory is synced.
    if (are_different_regular_files(from, to)) {
        const int error = rename_with_flags(from, to, RENAME_EXCHANGE);
        if (error == 0) {
            // The rename has happened, so neither step may fail it. The caller syncs the directory again.
            (void)sync_dir(to.parent());
            unlink_file(from);
            return 0;
        }
        if (is_file_system_failure(error)) return on_sync_failed("rename", to.path, error);
    }

    const int error = try_rename(from, to);
    return is_file_system_failure(error) ? on_sync_failed("rename", to.path, error) : error;
}

int rename_no_replace(const Location& from, const Location& to) {
    const int error = rename_with_flags(from, to, RENAME_NOREPLACE);
    if (error == EINVAL || error == ENOSYS) return rename_by_link(from, to);  // for example on NFS
    return is_file_system_failure(error) ? on_sync_failed("rename", to.path, error) : error;
}

int rename_by_link(const Location& from, const Location& to) {
    struct stat info {};
    // Directories cannot be hard-linked, but rename() replaces only an empty directory.
    if (has_type(from, S_IFDIR, info)) return rename_file(from, to);
    const int error = ::linkat(from.directory, from.name.c_str(), to.directory, to.name.c_str(), 0) == 0 ? 0 : errno;
    if (error == 0) unlink_file(from);  // a leftover link is harmless

    // exFAT and many FUSE file systems have no hard links either. Only a separate check remains, which misses a file
    // that appears between the two calls.
    if (error == EPERM || error == EOPNOTSUPP || error == ENOSYS) {
        if (::fstatat(to.directory, to.name.c_str(), &info, AT_SYMLINK_NOFOLLOW) == 0) return EEXIST;
        return errno == ENOENT ? rename_file(from, to) : errno;
    }
    return is_file_system_failure(error) ? on_sync_failed("link", to.path, error) : error;
}

int unlink_file(const Location& file) { return ::unlinkat(file.directory, file.name.c_str(), 0) == 0 ? 0 : errno; }

int try_rename(const Location& from, const Location& to) { return rename_with_flags(from, to, 0); }

AlignedBuffer::AlignedBuffer(size_t bytes) {
    const size_t align = bytes >= kHugePageBytes ? kHugePageBytes : kDirectAlign;
    size_t mapped_bytes = bytes + align;
    void* at = ::mmap(nullptr, mapped_bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (at == MAP_FAILED) throw std::bad_alloc();
    mapped_ = {static_cast<std::byte*>(at), mapped_bytes};
    bytes_ = {static_cast<std::byte*>(std::align(align, bytes, at, mapped_bytes)), bytes};
    if (align == kHugePageBytes) (void)::madvise(at, bytes, MADV_HUGEPAGE);  // best effort
}

AlignedBuffer::~AlignedBuffer() { ::munmap(mapped_.data(), mapped_.size()); }

ByteView zeros() {
    static const AlignedBuffer* const kZeros = new AlignedBuffer(kHugePageBytes);  // other threads may outlive main()
    return kZeros->bytes().first(1u << 20);
}

bool set_direct(int descriptor, bool on) {
    int flags = ::fcntl(descriptor, F_GETFL);
    return flags >= 0 && ::fcntl(descriptor, F_SETFL, on ? flags | O_DIRECT : flags & ~O_DIRECT) == 0;
}

void FreeSpace::refresh(int descriptor) {
    struct statvfs info {};
    if (retry_on_eintr([&] { return ::fstatvfs(descriptor, &info); }) != 0) return;
    bytes = static_cast<uint64_t>(info.f_bavail) * static_cast<uint64_t>(info.f_frsize);
    size_bytes = static_cast<uint64_t>(info.f_blocks) * static_cast<uint64_t>(info.f_frsize);
    has_inodes = info.f_files == 0 || info.f_favail != 0;  // f_files is 0 if inodes are dynamic
}

}  // namespace raftd::io::asio::posix
