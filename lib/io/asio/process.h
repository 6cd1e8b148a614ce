// What a daemon asks of the system beside its world: the lock on its data directory, its pid file, readiness
// for a service manager, more descriptors. Start-up and shutdown only.
#pragma once

#include <sys/types.h>

#include <array>
#include <ctime>
#include <string>
#include <string_view>

#include "base/instant.h"
#include "base/result.h"

namespace raftd::io::asio {

/// Holds DIR/LOCK (flock) while it lives: one process uses a data directory at a time, and the lock goes
/// with the process however it ends. Unless keep() is called, LOCK is in the end as it was found.
class DirectoryLock {
public:
    /// Waits for a process that is ending. Errors: not_found (no such directory), conflict (in use; names the
    /// process), io.
    static Result<DirectoryLock> acquire(const std::string& directory);
    DirectoryLock(DirectoryLock&& other) noexcept
        : descriptor_(std::exchange(other.descriptor_, -1)), path_(other.path_), previous_(other.previous_) {}
    DirectoryLock& operator=(DirectoryLock&&) = delete;
    ~DirectoryLock();
    /// This process uses the directory: its number stays there.
    void keep() { previous_.kept = true; }

private:
    struct PreviousState {
        bool kept = false, existed = false;
        std::string text;
        std::array<timespec, 2> times{};
    };
    DirectoryLock(int descriptor, std::string path, PreviousState previous)
        : descriptor_(descriptor), path_(std::move(path)), previous_(std::move(previous)) {}
    int descriptor_;
    std::string path_;
    PreviousState previous_;
};

/// Syncs `directory` and its parents on the same file system, so that a power loss cannot undo the creation
/// or renaming of any of them. Skips directories that are read-only or cannot be opened. A failed sync is
/// fatal.
void sync_path_to(const std::string& directory);

/// A file that holds this process's number while it lives: a note for people and scripts.
class PidFile {
public:
    explicit PidFile(std::string path);
    ~PidFile();
    PidFile(const PidFile&) = delete;
    PidFile& operator=(const PidFile&) = delete;

private:
    std::string path_;
};

/// Tells a service manager, if there is one ($NOTIFY_SOCKET): `READY=1`, `STOPPING=1`, `STATUS=...`. False:
/// there is none.
bool notify_service_manager(std::string_view state);
/// Keeps the heap from holding what was needed for a moment: once at the start, before any thread is made.
void configure_malloc();
/// Decides when to give memory back to the system: once much less is used than at the peak, and it has stayed
/// so for a while. malloc does it by itself only where the end of a heap is free.
class HeapTrimmer {
public:
    /// `used`: bytes by now. True: give back.
    bool should_trim(Instant now, uint64_t used);
    /// When to look again if nothing else happens.
    Instant next_check_at() const { return low_since_ == kNever ? kNever : low_since_ + kTrimDelay; }

private:
    static constexpr uint64_t kTrimBytesMin = 32u << 20;
    static constexpr Duration kTrimDelay = seconds(2);
    uint64_t peak_ = 0;
    Instant low_since_ = kNever;
};
/// May take some milliseconds.
void trim_heap();
/// Raises the soft limit of open files to the hard one. Errors: failed, where that is too low for any work.
Result<void> raise_descriptor_limit();
/// True when standard error is that file.
bool is_stderr_file(const std::string& path);
/// Writes a file in one go, by plain calls: for a process that is about to abort.
void write_file_best_effort(const std::string& path, std::string_view bytes);

}  // namespace raftd::io::asio
