#include "io/asio/process.h"

#include <fcntl.h>
#include <malloc.h>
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
#include <system_error>

#include "io/asio/posix.h"

namespace raftd::io::asio {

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

PidFile::PidFile(posix::Location file) : file_(std::move(file)) {
    write_file_best_effort(file_, std::to_string(::getpid()) + "\n");
}

PidFile::~PidFile() { posix::unlink_file(file_); }

bool notify_service_manager(std::string_view state) {
    const char* socket_name = std::getenv("NOTIFY_SOCKET");
    if (socket_name == nullptr) return false;

    // Block only for READY, which the manager waits for. A stalled manager must not block a running member.
    const int flags = MSG_NOSIGNAL | (state.starts_with("READY=1") ? 0 : MSG_DONTWAIT);
    if (socket_name == kNotifyThroughStdin) {
        ::send(STDIN_FILENO, state.data(), state.size(), flags);
        return true;
    }

    if (*socket_name != '/' && *socket_name != '@') return false;
    sockaddr_un address{};
    address.sun_family = AF_UNIX;
    size_t length = std::strlen(socket_name);
    if (length >= sizeof address.sun_path) return false;
    std::memcpy(address.sun_path, socket_name, length);
    if (*socket_name == '@') address.sun_path[0] = '\0';  // abstract namespace

    int socket = ::socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (socket < 0) return true;
    auto bytes = static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + length);
    ::sendto(socket, state.data(), state.size(), flags, reinterpret_cast<const sockaddr*>(&address), bytes);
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

uint64_t fit_to_descriptor_limit(uint64_t wanted, uint32_t reserved) {
    rlimit limit{};
    if (::getrlimit(RLIMIT_NOFILE, &limit) != 0) return wanted;
    return std::min<uint64_t>(wanted, limit.rlim_cur - std::min<uint64_t>(reserved, limit.rlim_cur / 2));
}

bool is_stderr_file(const std::string& path) {
    struct stat stderr_info {
    }, path_info{};
    return ::fstat(2, &stderr_info) == 0 && ::stat(path.c_str(), &path_info) == 0 && S_ISREG(stderr_info.st_mode) &&
           stderr_info.st_dev == path_info.st_dev && stderr_info.st_ino == path_info.st_ino;
}

void write_file_best_effort(const posix::Location& location, std::string_view bytes) {
    int ignored = 0;
    const int file = posix::open_file(location, O_WRONLY | O_CREAT | O_TRUNC, ignored);
    if (file < 0) return;

    while (!bytes.empty()) {
        ssize_t written = ::write(file, bytes.data(), bytes.size());
        if (written <= 0) break;
        bytes.remove_prefix(static_cast<size_t>(written));
    }
    ::close(file);
}

}  // namespace raftd::io::asio
