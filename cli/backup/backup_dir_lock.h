// Keeps a save from changing a backup directory (backup/backup_dir.h) while another command uses it.
#pragma once

#include <string>
#include <utility>

#include "cli/files/directories.h"

namespace raftd::cli {

/// Holds a flock() on the file LOCK of a backup directory. The lock never modifies an existing file.
class BackupDirLock {
public:
    enum class Mode : uint8_t { read, write };
    /// Locks `dir` without waiting. Mode::write is exclusive and creates LOCK. Mode::read is shared, and succeeds
    /// without a lock if LOCK cannot be opened or locked, as in a copy on read-only media. Errors: conflict if
    /// another process holds the lock; denied; io.
    static Result<BackupDirLock> acquire(const std::string& dir, Mode mode);
    BackupDirLock(BackupDirLock&& other) noexcept : dir_(std::move(other.dir_)), fd_(std::exchange(other.fd_, -1)) {}
    BackupDirLock& operator=(BackupDirLock&&) = delete;
    ~BackupDirLock();

private:
    BackupDirLock(HeldDirectory dir, int fd) : dir_(std::move(dir)), fd_(fd) {}
    HeldDirectory dir_;
    int fd_;
};

}  // namespace raftd::cli
