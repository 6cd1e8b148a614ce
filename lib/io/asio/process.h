// Process-level services for a daemon: the PID file, service manager notifications, heap tuning and descriptor
// limits.
#pragma once

#include <sys/types.h>

#include <string>
#include <string_view>

#include "base/result.h"
#include "io/asio/posix.h"
#include "raftd/instant.h"

namespace raftd::io::asio {

/// Syncs `directory` and its parents on the same file system, so that a power loss cannot undo the creation
/// or renaming of any of them. Skips directories that are read-only or cannot be opened. A failed sync is
/// fatal.
void sync_path_to(const std::string& directory);

/// Writes the process ID to a file, for operators and scripts, and removes the file on destruction.
class PidFile {
public:
    explicit PidFile(posix::Location file);
    ~PidFile();
    PidFile(const PidFile&) = delete;
    PidFile& operator=(const PidFile&) = delete;

private:
    posix::Location file_;
};

/// The value of $NOTIFY_SOCKET which means that standard input is a datagram socket that is connected to the service
/// manager. `raftctl run` uses it, because no other process can write to such a socket.
inline constexpr std::string_view kNotifyThroughStdin = "stdin";
/// Sends `state`, such as `READY=1` or `STATUS=...`, to the service manager at $NOTIFY_SOCKET. Returns false
/// if the variable is unset or invalid. Returns true otherwise, even if sending fails.
bool notify_service_manager(std::string_view state);
/// Tunes malloc so that it does not retain large temporary allocations. Call once, before starting any
/// thread.
void configure_malloc();
/// Decides when to return memory to the system: after usage has stayed well below its peak for a while. On
/// its own, malloc only releases free memory at the end of a heap.
class HeapTrimmer {
public:
    /// Records that `used` bytes are in use. Returns true if the caller should call trim_heap().
    bool should_trim(Instant now, uint64_t used);
    /// Returns the latest time at which should_trim() should be called again.
    Instant next_check_at() const { return low_since_ == kNever ? kNever : low_since_ + kTrimDelay; }

private:
    static constexpr uint64_t kTrimBytesMin = 32u << 20;
    static constexpr Duration kTrimDelay = seconds(2);
    uint64_t peak_ = 0;
    Instant low_since_ = kNever;
};
/// Returns free heap memory to the system. May take several milliseconds.
void trim_heap();
/// Raises the soft limit on open files to the hard limit. Fails with `failed` if the hard limit is too low.
Result<void> raise_descriptor_limit();
/// Returns how many of `wanted` connections fit within the limit on open files, if `reserved` descriptors, but at most
/// half of them, are needed for other purposes.
uint64_t fit_to_descriptor_limit(uint64_t wanted, uint32_t reserved);
/// Returns true if standard error refers to the file at `path` and that file is a regular file.
bool is_stderr_file(const std::string& path);
/// Writes a file with plain system calls and ignores errors. Intended for a process that is about to abort.
void write_file_best_effort(const posix::Location& location, std::string_view bytes);

}  // namespace raftd::io::asio
