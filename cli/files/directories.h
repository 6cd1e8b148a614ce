// Protects directories against concurrent changes. Pinning prevents another user from substituting a
// different directory, and locking prevents two raftctl processes from modifying a cluster directory at the
// same time.
#pragma once

#include <filesystem>
#include <memory>
#include <utility>

#include "base/result.h"
#include "io/asio/directory.h"
#include "raftd/instant.h"

namespace raftd::cli {

using HeldDirectory = std::shared_ptr<const io::asio::Directory>;

/// Opens `dir`. As long as the result exists, the functions of cli/files/files.h refuse to change anything at or below
/// that path once it leads to another directory. Errors: not_found, denied, io.
Result<HeldDirectory> hold_directory(const std::filesystem::path& dir);
/// Fails with not_found if `path` is at or below the path of a held directory that was deleted, moved or replaced.
Result<void> check_held_directories(const std::filesystem::path& path);

/// A directory that is held open, so that path() still refers to it if another user renames or replaces it.
/// Root accesses files below path() with its own permissions instead of impersonating the parent's owner.
class PinnedDirectory {
public:
    /// Opens the directory `name` in `parent`, which may belong to another user. If `create` is true, creates
    /// the directory if it is missing. The directory is pinned only if root owns it and another user owns
    /// `parent`; otherwise, path() is the ordinary path. A missing directory is not an error if `create` is
    /// false.
    ///
    /// Errors: denied if `name` is a symlink or belongs to a third user, or if `parent` leads out of its
    /// owner's directory; io.
    static Result<PinnedDirectory> open(const std::filesystem::path& parent, const char* name, bool create);
    PinnedDirectory(PinnedDirectory&& other) noexcept
        : path_(std::move(other.path_)), fd_(std::exchange(other.fd_, -1)) {}
    PinnedDirectory& operator=(PinnedDirectory&&) = delete;
    ~PinnedDirectory();
    const std::filesystem::path& path() const { return path_; }

private:
    PinnedDirectory(std::filesystem::path path, int fd) : path_(std::move(path)), fd_(fd) {}
    std::filesystem::path path_;
    int fd_;
};

/// An exclusive lock on a cluster directory, so that only one raftctl process modifies it at a time. The lock
/// creates no file and is released on destruction or process exit. It is reentrant within a process. The
/// directory is held (see hold_directory()).
class ClusterDirLock {
public:
    /// Locks `dir`, blocking while another process holds the lock. `timeout` restarts whenever the directory
    /// changes. Errors: conflict on timeout; failed if interrupted; not_found, denied or io if `dir` cannot be opened.
    static Result<ClusterDirLock> acquire(const std::filesystem::path& dir, Duration timeout);
    ClusterDirLock(ClusterDirLock&& other) noexcept : dir_(std::move(other.dir_)), fd_(std::exchange(other.fd_, -1)) {}
    ClusterDirLock& operator=(ClusterDirLock&&) = delete;
    ~ClusterDirLock();

private:
    ClusterDirLock(HeldDirectory dir, int fd) : dir_(std::move(dir)), fd_(fd) {}
    HeldDirectory dir_;
    int fd_;  // -1 if another ClusterDirLock in this process holds the lock
};

}  // namespace raftd::cli
