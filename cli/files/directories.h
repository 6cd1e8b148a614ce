// Folders that others work in at the same time: held open, so that nobody puts another one in their place,
// and locked, so that two raftctl don't take each other's work for their own.
#pragma once

#include <filesystem>
#include <utility>

#include "base/instant.h"
#include "base/result.h"

namespace raftd::cli {

/// A folder held open: what takes its name later is another one. path() works where any path does, and root
/// has all its rights in it.
class PinnedDirectory {
public:
    /// Opens `name` in `above`, which may be somebody else's; `make`: makes it if it is missing. If `name` is
    /// theirs too, or no other user is involved, nothing is held and path() is the usual path. Errors: denied
    /// (it is a link, or leads out of their folder), io.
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

/// One raftctl at a time changes what is in a cluster's folder; the lock goes with the process, and leaves no
/// file. Taken again by the same process it is the same one.
class ClusterDirLock {
public:
    /// Waits while another one works there. Errors: conflict (it takes longer than `patience`), failed
    /// (interrupted), io.
    static Result<ClusterDirLock> acquire(const std::filesystem::path& dir, Duration timeout);
    ClusterDirLock(ClusterDirLock&& other) noexcept : fd_(std::exchange(other.fd_, -1)) {}
    ClusterDirLock& operator=(ClusterDirLock&&) = delete;
    ~ClusterDirLock();

private:
    explicit ClusterDirLock(int fd) : fd_(fd) {}
    int fd_;  // -1: another ClusterDirLock of this process has the lock
};

}  // namespace raftd::cli
