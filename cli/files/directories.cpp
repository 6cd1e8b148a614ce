#include "cli/files/directories.h"

#include <fcntl.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <vector>

#include "base/format.h"
#include "cli/files/owner.h"
#include "cli/framework/command.h"
#include "cli/framework/deadline.h"

namespace raftd::cli {
namespace fs = std::filesystem;
namespace {

constexpr Duration kLockPollInterval = milliseconds(50);

std::vector<ino_t> locked_dir_inodes;  // directories that this process has locked
std::vector<std::weak_ptr<const io::asio::Directory>> held_directories;

Error directory_error(const char* verb, const fs::path& path) {
    const int err = errno;
    return os_error(err == EACCES || err == EPERM ? Errc::denied : Errc::io,
                    fmt::format("cannot {} {}", verb, path.string()), err);
}

struct stat stat_fd(int fd) {
    struct stat st {};
    ::fstat(fd, &st);
    return st;
}

/// Returns the absolute path without `.`, `..` and a trailing slash, unless a symbolic link gives `..` another meaning.
std::string absolute_spelling(const fs::path& path) {
    std::error_code ec;
    const fs::path absolute = fs::absolute(path, ec), normal = (absolute / "").lexically_normal().parent_path();
    return fs::exists(absolute, ec) && !fs::equivalent(absolute, normal, ec) ? absolute : normal;
}

}  // namespace

Result<HeldDirectory> hold_directory(const fs::path& dir) {
    const ScopedImpersonation as_owner(dir);
    TRY(held, io::asio::Directory::open(absolute_spelling(dir)));

    std::erase_if(held_directories, [](const auto& other) { return other.expired(); });
    held_directories.push_back(held);
    return held;
}

Result<void> check_held_directories(const fs::path& path) {
    const std::string spelling = absolute_spelling(path);
    for (const auto& entry : held_directories) {
        const HeldDirectory held = entry.lock();
        if (held != nullptr && (spelling == held->path() || held->contains(spelling))) TRY_VOID(held->check_in_place());
    }
    return {};
}

Result<PinnedDirectory> PinnedDirectory::open(const fs::path& parent, const char* name, bool create) {
    const fs::path path = parent / name;

    // If no other user can redirect `parent`, the ordinary path is safe.
    const std::optional<User> user = find_path_owner(parent);
    if (!user) {
        if (create && ::mkdir(path.c_str(), 0700) != 0 && errno != EEXIST)
            return directory_error("create directory", path);
        return PinnedDirectory(path, -1);
    }

    const Error wrong_owner =
        error(Errc::denied, fmt::format("{} is not a directory owned by root or {}", path.string(), user->name),
              "check who created the directory before you issue any certificates");

    int parent_fd = -1;
    {
        const ScopedImpersonation as_owner(parent);
        parent_fd = ::open(parent.c_str(), O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
    }
    if (parent_fd < 0) return directory_error("open", parent);

    // Work relative to the open parent from here on, because its path could be redirected at any moment.
    int dir_fd = -1, err = 0;
    // A different owner means that a symlink led out of the user's directory.
    const bool is_user_owned = stat_fd(parent_fd).st_uid == user->id;
    if (is_user_owned && create) {
        if (::mkdirat(parent_fd, name, 0700) != 0 && errno != EEXIST) err = errno;
    }
    if (is_user_owned && err == 0) {
        dir_fd = ::openat(parent_fd, name, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
        if (dir_fd < 0) err = errno;
    }

    ::close(parent_fd);

    if (!is_user_owned) return wrong_owner;
    if (dir_fd < 0) {
        if (err == ENOENT) return PinnedDirectory(path, -1);
        if (err == ELOOP || err == ENOTDIR) return wrong_owner;
        errno = err;
        return directory_error("open", path);
    }

    // Only root's directory needs the pin. The user's own directory is accessed as that user, by its ordinary path.
    PinnedDirectory pinned("/proc/self/fd/" + std::to_string(dir_fd), dir_fd);
    const uid_t owner = stat_fd(dir_fd).st_uid;
    if (owner == user->id) return PinnedDirectory(path, -1);
    if (owner != 0) return wrong_owner;
    return pinned;
}

PinnedDirectory::~PinnedDirectory() {
    if (fd_ >= 0) ::close(fd_);
}

Result<ClusterDirLock> ClusterDirLock::acquire(const fs::path& dir, Duration timeout) {
    TRY(held, hold_directory(dir));
    int fd = -1;
    {
        const ScopedImpersonation as_owner(dir);
        fd = held->open_for_reading();
    }
    if (fd < 0) return directory_error("open", dir);

    const ino_t inode = stat_fd(fd).st_ino;
    // The lock is reentrant. A second flock() through another descriptor would wait for this very process.
    if (std::ranges::find(locked_dir_inodes, inode) != locked_dir_inodes.end()) {
        ::close(fd);
        return ClusterDirLock(held, -1);
    }

    Deadline deadline(timeout);
    // If the file system cannot lock directories (NFS), concurrent commands proceed unprotected.
    while (::flock(fd, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK) {
        // The directory changes for as long as the holder of the lock makes progress.
        const timespec mtime = stat_fd(fd).st_mtim;
        deadline.restart_on_progress(static_cast<uint64_t>(mtime.tv_sec) * 1'000'000'000 +
                                     static_cast<uint64_t>(mtime.tv_nsec));
        if (deadline.wait_to_poll(kLockPollInterval)) continue;

        ::close(fd);
        if (is_interrupted()) return error(Errc::failed, "interrupted; nothing was changed");
        return error(Errc::conflict, "another raftctl process is modifying " + dir.string(),
                     "try again after that process has finished");
    }

    locked_dir_inodes.push_back(inode);
    ClusterDirLock lock(held, fd);
    // The directory may have been deleted or replaced during the wait.
    TRY_VOID(held->check_in_place());
    return lock;
}

ClusterDirLock::~ClusterDirLock() {
    if (fd_ < 0) return;
    std::erase(locked_dir_inodes, stat_fd(fd_).st_ino);
    ::close(fd_);
}

}  // namespace raftd::cli
