// A path is not an identity: another directory can take it at any time. A process therefore holds its directories
// open, reaches their files only through those descriptors, locks the directories themselves, and stops if a path no
// longer leads to the directory that it opened (docs/internals/design.md#directories).
#pragma once

#include <sys/types.h>

#include <condition_variable>
#include <functional>
#include <map>
#include <memory>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>
#include <thread>
#include <utility>
#include <vector>

#include "base/result.h"
#include "io/asio/posix.h"

namespace raftd::io::asio {

/// A directory that is held open. Each of its subdirectories is held from its first use on, so neither a rename nor a
/// changed symbolic link redirects a later operation. Needs no write access. Thread-safe.
class Directory {
public:
    /// Opens `path`, following symbolic links. Errors: not_found if it is not a directory; denied; io.
    static Result<std::shared_ptr<const Directory>> open(std::string path);
    ~Directory();
    Directory(const Directory&) = delete;
    Directory& operator=(const Directory&) = delete;

    /// Returns the path that was passed to open().
    const std::string& path() const { return path_; }
    /// Returns an O_PATH descriptor of the directory.
    int descriptor() const { return descriptor_; }
    /// Returns true if `path` is spelled as path(), a slash and a name.
    bool contains(std::string_view path) const;
    /// Returns the location of the file `path`, which is valid as long as this object. Requires: contains(path).
    posix::Location locate(std::string_view path) const;
    /// Opens the directory itself for reading. Returns a descriptor that the caller must close, or -1 and sets errno.
    int open_for_reading() const;
    /// Fails with not_found if the directory or a held subdirectory was deleted, moved or replaced. Succeeds if a path
    /// cannot be examined, for example after a disk failure. Blocks if the file system does.
    Result<void> check_in_place() const;

private:
    Directory(std::string path, int descriptor) : path_(std::move(path)), descriptor_(descriptor) {}
    int hold_subdirectory(const std::string& name) const;

    const std::string path_;
    const int descriptor_;
    mutable std::mutex mutex_;
    mutable std::map<std::string, int> subdirectories_;  // descriptors by name; never closed before the destructor
};

/// Returns the location of the file `path` in `root`. Only tools and clients have no root, and use the path itself.
posix::Location locate(const Directory* root, std::string_view path);
/// Like locate(), for listing or syncing the directory `path`, which may be `root` itself.
posix::Location locate_directory(const Directory* root, std::string_view path);

/// An exclusive flock() on a data directory, so that only one process uses it. Changes nothing on the disk. The lock is
/// released however the process exits.
class DirectoryLock {
public:
    /// Locks `directory`, waiting briefly if the holder is exiting or unknown. Errors: conflict if another process
    /// holds the lock; denied; io.
    static Result<DirectoryLock> acquire(std::shared_ptr<const Directory> directory);
    /// Returns the process that has locked the directory `path`, 0 if there is none, or -1 if the process is not
    /// visible. Tries `likely_holder` first, unless it is 0.
    static pid_t find_holder(const std::string& path, pid_t likely_holder);
    /// Returns the path that the process `pid` has locked, as that process sees it, or std::nullopt if it has no lock
    /// or cannot be inspected.
    static std::optional<std::string> find_locked_path(pid_t pid);
    DirectoryLock(DirectoryLock&& other) noexcept
        : directory_(std::move(other.directory_)), descriptor_(std::exchange(other.descriptor_, -1)) {}
    DirectoryLock& operator=(DirectoryLock&&) = delete;
    ~DirectoryLock();

private:
    DirectoryLock(std::shared_ptr<const Directory> directory, int descriptor)
        : directory_(std::move(directory)), descriptor_(descriptor) {}
    std::shared_ptr<const Directory> directory_;
    int descriptor_;
};

/// Registers the calling process as the only gateway of the member in `directory`, until the process exits or closes
/// another descriptor of that directory. This is a record lock, which is independent of the flock() that raftctl takes
/// on the same directory. Needs only read access. Errors: conflict if there is another gateway; denied; io.
Result<void> lock_for_gateway(const Directory& directory);
/// Returns the process that has called lock_for_gateway() for `path`, 0 if there is none, or -1 if it is not visible.
pid_t find_gateway(const std::string& path);

/// Returns the entries of /proc/`pid`/fd that refer to the file `path`, or std::nullopt if the process cannot be
/// inspected.
std::optional<std::vector<std::string>> find_descriptors(pid_t pid, const std::string& path);

/// Checks directories ten times per second on its own thread, so that it works while the process is idle, busy,
/// starting or stopping, and a hanging file system cannot block the event loop.
class DirectoryWatch {
public:
    /// Ends the process. Receives the error of Directory::check_in_place(), on any thread, and is called only once.
    using Exit = std::function<void(const Error&)>;
    /// Calls check() and starts the thread.
    DirectoryWatch(std::vector<std::shared_ptr<const Directory>> directories, Exit exit);
    ~DirectoryWatch();

    /// Checks the directories immediately. Call it before reading a file by path that must belong to them.
    void check();

private:
    void run();

    const std::vector<std::shared_ptr<const Directory>> directories_;
    const Exit exit_;
    std::mutex mutex_;
    std::condition_variable stop_requested_;
    bool is_stopping_ = false;
    std::thread thread_;
};

}  // namespace raftd::io::asio
