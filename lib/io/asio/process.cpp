#include "io/asio/process.h"

#include <fcntl.h>
#include <malloc.h>
#include <poll.h>
#include <sys/file.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <sys/un.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <fstream>
#include <system_error>

#include "io/asio/posix.h"

namespace raftd::io::asio {
namespace {

constexpr int kLockRetryMs = 10, kExitWaitMs = 10'000;

std::string error_text(int error) { return std::generic_category().message(error); }

std::string read_text(int descriptor) {
    char text[32] = {};
    ssize_t count = ::pread(descriptor, text, sizeof text, 0);
    return {text, count > 0 ? static_cast<size_t>(count) : 0};
}

int write_text(int descriptor, std::string_view text) {
    const auto size = static_cast<ssize_t>(text.size());
    return ::ftruncate(descriptor, 0) == 0 && ::pwrite(descriptor, text.data(), text.size(), 0) == size ? 0 : errno;
}

/// Returns true if the process is gone or its main thread has exited. Its files are closed only when its last
/// thread exits, which may take a moment after `kill -9`.
bool is_exiting(const std::string& pid) {
    std::ifstream file("/proc/" + pid + "/stat");
    std::string line;
    std::getline(file, line);
    const size_t state = line.rfind(") ") + 2;
    return !pid.empty() && (line.empty() || line.substr(state, 1) == "Z" || line.substr(state, 1) == "X");
}

/// Takes the lock and returns 0, or returns an errno value and sets `holder` to the ID of the owning process.
int lock_with_retry(int descriptor, std::string& holder) {
    for (int waited_ms = 0; ::flock(descriptor, LOCK_EX | LOCK_NB) != 0; waited_ms += kLockRetryMs) {
        const int error_number = errno;
        holder = read_text(descriptor);
        holder.resize(std::min(holder.find('\n'), holder.size()));
        if (error_number != EWOULDBLOCK || waited_ms >= kExitWaitMs || !is_exiting(holder)) return error_number;
        ::poll(nullptr, 0, kLockRetryMs);
    }
    return 0;
}

}  // namespace

Result<DirectoryLock> DirectoryLock::acquire(const std::string& directory) {
    struct stat info {};
    if (::stat(directory.c_str(), &info) != 0 || !S_ISDIR(info.st_mode))
        return error(Errc::not_found, "data directory " + directory + " does not exist",
                     "check that its disk is mounted and that data_dir in raftd.toml is correct; if the data "
                     "is lost, raftctl "
                     "member replace NAME --local rebuilds the member from the others");
    std::string path = directory + "/LOCK";
    const bool existed = ::lstat(path.c_str(), &info) == 0;
    int descriptor = ::open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (descriptor < 0) return error(Errc::io, "cannot open " + path + ": " + error_text(errno));
    std::string holder;
    if (const int error_number = lock_with_retry(descriptor, holder); error_number != 0) {
        ::close(descriptor);
        if (error_number != EWOULDBLOCK)
            return error(Errc::io, "cannot lock " + path + ": " + error_text(error_number));
        return error(Errc::conflict,
                     "data directory " + directory + " is in use" + (holder.empty() ? "" : " by process " + holder),
                     "stop that process first");
    }
    DirectoryLock lock(descriptor, path, {false, existed, read_text(descriptor), {info.st_atim, info.st_mtim}});
    struct stat lock_info {};
    // Another process unlinked the file after a failed start. A lock on the unlinked file would exclude no
    // one.
    if (::fstat(descriptor, &lock_info) == 0 && lock_info.st_nlink == 0) {
        lock.keep();
        return acquire(directory);
    }
    // The process ID is only informational. The lock holds even if the write fails.
    (void)write_text(descriptor, std::to_string(::getpid()) + "\n");
    return lock;
}

DirectoryLock::~DirectoryLock() {
    if (descriptor_ < 0) return;
    if (!previous_.kept && !previous_.existed) ::unlink(path_.c_str());
    if (!previous_.kept && previous_.existed) {
        (void)write_text(descriptor_, previous_.text);
        ::futimens(descriptor_, previous_.times.data());
    }
    ::close(descriptor_);
}

void sync_path_to(const std::string& directory) {
    std::error_code failure;
    std::filesystem::path path = std::filesystem::canonical(directory, failure);
    struct stat start {};
    if (failure || ::stat(path.c_str(), &start) != 0) return;
    for (struct stat each{}; ::stat(path.c_str(), &each) == 0 && each.st_dev == start.st_dev;
         path = path.parent_path()) {
        // A sandbox may show parents read-only, and syncing a read-only mount can fail.
        struct statvfs mount {};
        if (::statvfs(path.c_str(), &mount) == 0 && (mount.f_flag & ST_RDONLY) == 0)
            (void)posix::sync_dir(path.string());
        if (!path.has_relative_path()) break;
    }
}

PidFile::PidFile(std::string path) : path_(std::move(path)) {
    write_file_best_effort(path_, std::to_string(::getpid()) + "\n");
}

PidFile::~PidFile() { ::unlink(path_.c_str()); }

bool notify_service_manager(std::string_view state) {
    const char* socket_name = std::getenv("NOTIFY_SOCKET");
    if (socket_name == nullptr || (*socket_name != '/' && *socket_name != '@')) return false;
    sockaddr_un address{};
    address.sun_family = AF_UNIX;
    size_t length = std::strlen(socket_name);
    if (length >= sizeof address.sun_path) return false;
    std::memcpy(address.sun_path, socket_name, length);
    if (*socket_name == '@') address.sun_path[0] = '\0';  // abstract namespace
    int socket = ::socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (socket < 0) return true;
    auto bytes = static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + length);
    // Block only for READY, which the manager waits for. A stalled manager must not block a running member.
    const int wait = state.starts_with("READY=1") ? 0 : MSG_DONTWAIT;
    ::sendto(socket, state.data(), state.size(), MSG_NOSIGNAL | wait, reinterpret_cast<const sockaddr*>(&address),
             bytes);
    ::close(socket);
    return true;
}

// By default, malloc raises its thresholds to the largest block ever freed and keeps twice that much in each
// thread's heap, so reading a 32 MiB state once would pin that memory permanently. The fixed thresholds still
// allow log chunks (1 MiB) to be reused.
void configure_malloc() {
    constexpr int kMmapThreshold = 8 << 20, kTrimThreshold = 8 << 20;
    ::mallopt(M_MMAP_THRESHOLD, kMmapThreshold);
    ::mallopt(M_TRIM_THRESHOLD, kTrimThreshold);
}

bool HeapTrimmer::should_trim(Instant now, uint64_t used) {
    peak_ = std::max(peak_, used);
    if (used > peak_ / 2 || peak_ - used < kTrimBytesMin) {
        low_since_ = kNever;
        return false;
    }
    if (low_since_ == kNever) low_since_ = now;
    if (now < next_check_at()) return false;
    peak_ = used;
    low_since_ = kNever;
    return true;
}

void trim_heap() { ::malloc_trim(0); }

Result<void> raise_descriptor_limit() {
    constexpr rlim_t kDescriptorsMin = 64;
    rlimit limit{};
    if (::getrlimit(RLIMIT_NOFILE, &limit) != 0) return {};
    limit.rlim_cur = limit.rlim_max;
    ::setrlimit(RLIMIT_NOFILE, &limit);
    if (limit.rlim_max >= kDescriptorsMin) return {};
    return error(Errc::failed,
                 "the limit on open files is " + std::to_string(limit.rlim_max) + ", but at least " +
                     std::to_string(kDescriptorsMin) + " are required",
                 "raise the limit: ulimit -n 1024");
}

bool is_stderr_file(const std::string& path) {
    struct stat stderr_info {
    }, path_info{};
    return ::fstat(2, &stderr_info) == 0 && ::stat(path.c_str(), &path_info) == 0 && S_ISREG(stderr_info.st_mode) &&
           stderr_info.st_dev == path_info.st_dev && stderr_info.st_ino == path_info.st_ino;
}

void write_file_best_effort(const std::string& path, std::string_view bytes) {
    int file = ::open(path.c_str(), O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK, 0600);
    if (file < 0) return;
    while (!bytes.empty()) {
        ssize_t written = ::write(file, bytes.data(), bytes.size());
        if (written <= 0) break;
        bytes.remove_prefix(static_cast<size_t>(written));
    }
    ::close(file);
}

}  // namespace raftd::io::asio
