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

constexpr int kLockTriedAgainMs = 10, kEndsWithinMs = 10'000;

std::string error_text(int error) { return std::generic_category().message(error); }

std::string text_in(int descriptor) {
    char text[32] = {};
    ssize_t got = ::pread(descriptor, text, sizeof text, 0);
    return {text, got > 0 ? static_cast<size_t>(got) : 0};
}

int write_text(int descriptor, std::string_view text) {
    const auto size = static_cast<ssize_t>(text.size());
    return ::ftruncate(descriptor, 0) == 0 && ::pwrite(descriptor, text.data(), text.size(), 0) == size
               ? 0
               : errno;
}

/// Its first thread has ended, or it is gone. What it has open is closed with its last thread, which may take
/// a moment after `kill -9`.
bool is_ending(const std::string& process) {
    std::ifstream file("/proc/" + process + "/stat");
    std::string line;
    std::getline(file, line);
    const size_t state = line.rfind(") ") + 2;
    return !process.empty() && (line.empty() || line.substr(state, 1) == "Z" || line.substr(state, 1) == "X");
}

/// 0, or why not. `holder`: the process that has it.
int lock_soon(int descriptor, std::string& holder) {
    for (int waited_ms = 0; ::flock(descriptor, LOCK_EX | LOCK_NB) != 0; waited_ms += kLockTriedAgainMs) {
        const int why = errno;
        holder = text_in(descriptor);
        holder.resize(std::min(holder.find('\n'), holder.size()));
        if (why != EWOULDBLOCK || waited_ms >= kEndsWithinMs || !is_ending(holder)) return why;
        ::poll(nullptr, 0, kLockTriedAgainMs);
    }
    return 0;
}

}  // namespace

Result<DirectoryLock> DirectoryLock::take(const std::string& directory) {
    struct stat about {};
    if (::stat(directory.c_str(), &about) != 0 || !S_ISDIR(about.st_mode))
        return error(
            Errc::not_found, "no data directory " + directory,
            "check that its disk is mounted, and data_dir in raftd.toml; if the data is lost, raftctl "
            "member replace NAME --local rebuilds the member from the others");
    std::string path = directory + "/LOCK";
    const bool there = ::lstat(path.c_str(), &about) == 0;
    int descriptor = ::open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, 0600);
    if (descriptor < 0) return error(Errc::io, "can't open " + path + ": " + error_text(errno));
    std::string holder;
    if (const int why = lock_soon(descriptor, holder); why != 0) {
        ::close(descriptor);
        if (why != EWOULDBLOCK) return error(Errc::io, "can't lock " + path + ": " + error_text(why));
        return error(
            Errc::conflict,
            "data directory " + directory + " is in use" + (holder.empty() ? "" : " by process " + holder),
            "stop that process first");
    }
    DirectoryLock lock(descriptor, path, {false, there, text_in(descriptor), {about.st_atim, about.st_mtim}});
    struct stat mine {};
    // Another process took it away again after a refused start: a lock on that file would keep nobody out.
    if (::fstat(descriptor, &mine) == 0 && mine.st_nlink == 0) {
        lock.keep();
        return take(directory);
    }
    // The process ID is only a note. The lock holds even if the write fails.
    (void)write_text(descriptor, std::to_string(::getpid()) + "\n");
    return lock;
}

DirectoryLock::~DirectoryLock() {
    if (descriptor_ < 0) return;
    if (!before_.kept && !before_.there) ::unlink(path_.c_str());
    if (!before_.kept && before_.there) {
        (void)write_text(descriptor_, before_.text);
        ::futimens(descriptor_, before_.times.data());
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
    write_last_words(path_, std::to_string(::getpid()) + "\n");
}

PidFile::~PidFile() { ::unlink(path_.c_str()); }

bool notify_service_manager(std::string_view state) {
    const char* to = std::getenv("NOTIFY_SOCKET");
    if (to == nullptr || (*to != '/' && *to != '@')) return false;
    sockaddr_un address{};
    address.sun_family = AF_UNIX;
    size_t length = std::strlen(to);
    if (length >= sizeof address.sun_path) return false;
    std::memcpy(address.sun_path, to, length);
    if (*to == '@') address.sun_path[0] = '\0';  // a name outside the file system
    int socket = ::socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (socket < 0) return true;
    auto bytes = static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + length);
    // A manager that doesn't read may hold up the start, which it waits for, but no member that works.
    const int wait = state.starts_with("READY=1") ? 0 : MSG_DONTWAIT;
    ::sendto(socket, state.data(), state.size(), MSG_NOSIGNAL | wait,
             reinterpret_cast<const sockaddr*>(&address), bytes);
    ::close(socket);
    return true;
}

// Left to itself, malloc takes the largest piece that was ever freed for the usual size, and keeps twice as
// much at the end of each thread's heap: a state of 32 MiB that was read once would stay for ever, in every
// thread. What a log's chunk takes (1 MiB) is still kept at hand.
void bound_heap() {
    constexpr int kOwnMapping = 8 << 20, kKeptAtEnd = 8 << 20;
    ::mallopt(M_MMAP_THRESHOLD, kOwnMapping);
    ::mallopt(M_TRIM_THRESHOLD, kKeptAtEnd);
}

bool Ebb::look(Instant now, uint64_t used) {
    peak_ = std::max(peak_, used);
    if (used > peak_ / 2 || peak_ - used < kWorthIt) {
        fallen_at_ = kNever;
        return false;
    }
    if (fallen_at_ == kNever) fallen_at_ = now;
    if (now < due()) return false;
    peak_ = used;
    fallen_at_ = kNever;
    return true;
}

void give_back_memory() { ::malloc_trim(0); }

Result<void> raise_descriptor_limit() {
    constexpr rlim_t kLeast = 64;
    rlimit limit{};
    if (::getrlimit(RLIMIT_NOFILE, &limit) != 0) return {};
    limit.rlim_cur = limit.rlim_max;
    ::setrlimit(RLIMIT_NOFILE, &limit);
    if (limit.rlim_max >= kLeast) return {};
    return error(Errc::failed,
                 "only " + std::to_string(limit.rlim_max) + " files may be open at once, and " +
                     std::to_string(kLeast) + " are the least",
                 "raise the limit: ulimit -n 1024");
}

bool stderr_is(const std::string& path) {
    struct stat mine {
    }, its{};
    return ::fstat(2, &mine) == 0 && ::stat(path.c_str(), &its) == 0 && S_ISREG(mine.st_mode) &&
           mine.st_dev == its.st_dev && mine.st_ino == its.st_ino;
}

void write_last_words(const std::string& path, std::string_view bytes) {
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
