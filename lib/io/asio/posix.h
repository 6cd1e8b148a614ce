// System calls on files with EINTR, short counts and fatal syncs dealt with once. Errors are errno values, 0
// = done. Any thread.
#pragma once

#include <sys/uio.h>

#include <atomic>
#include <span>
#include <string>
#include <string_view>

#include "base/bytes.h"
#include "io/files.h"

namespace raftd::io::asio::posix {

/// Never follows a symbolic link as the last part; close-on-exec; mode 0600 for what it makes.
int open_file(std::string_view path, int flags, int& error);
FileResult read_at(int descriptor, uint64_t offset, MutableBytes into);
/// A short write ends as ENOSPC when the system gives no better reason.
FileResult write_at(int descriptor, uint64_t offset, ByteView bytes);
/// The parts end to end. `parts` is changed. `calls` counts system calls.
FileResult write_parts_at(int descriptor, uint64_t offset, std::span<iovec> parts, uint64_t& calls);

/// After a failed sync the kernel may have dropped the pages and called them clean: no retry can be trusted.
/// So it ends the process (exit 20), as do the other syncs and renames here, and never returns an error.
int sync_data(int descriptor, std::string_view path);
/// From now on they do return it, for a program that can tell its user. What wasn't synced counts as lost.
void return_sync_errors();
FileResult size_of(int descriptor);
/// No folder has the file any more.
bool is_unlinked(int descriptor);
/// The file has that size, and one name.
bool has_size_and_single_link(int descriptor, uint64_t bytes);
int sync_all(int descriptor, std::string_view path);
/// Syncs a directory. An error when it can't be opened.
int sync_dir(std::string_view path);
/// Renames. Fatal where the file system itself fails (EIO, EROFS, ENOSPC); ENOENT and the like are values.
int rename_file(std::string_view from, std::string_view to);
/// The same, but EEXIST when there is something called `to`.
int rename_no_replace(std::string_view from, std::string_view to);
/// The same for file systems whose renames always replace: makes a second name, then removes the first. A
/// folder may replace an empty one.
int rename_by_link(std::string_view from, std::string_view to);
std::string parent_of(std::string_view path);

inline constexpr size_t kHugePageBytes = 2u << 20;
/// Zeros that are aligned for direct writes. From kHugePageBytes on they lie in huge pages, if the system has
/// any to give. They take no memory until they are written to.
class AlignedBuffer {
public:
    /// Throws std::bad_alloc, as `new` does.
    explicit AlignedBuffer(size_t bytes);
    ~AlignedBuffer();
    AlignedBuffer(const AlignedBuffer&) = delete;
    AlignedBuffer& operator=(const AlignedBuffer&) = delete;
    MutableBytes bytes() const { return bytes_; }

private:
    MutableBytes mapped_, bytes_;
};
/// Zeros of 1 MiB, for filling; aligned for direct writes.
ByteView zeros();
/// Whether writes pass the page cache; memory, offset and length are then multiples of kDirectAlign. False
/// where the file system doesn't do that.
bool set_direct(int descriptor, bool on);
/// What an unprivileged writer still has on a file system.
struct FreeSpace {
    std::atomic<uint64_t> bytes{UINT64_MAX};
    std::atomic<bool> has_inodes{true};        // false: it has no inode left
    std::atomic<bool> directory_exists{true};  // false: the path leads nowhere any more
    /// Looks at the file system of `descriptor` or `path`; on error nothing changes.
    void refresh(int descriptor);
    void refresh(const std::string& path);
};

}  // namespace raftd::io::asio::posix
