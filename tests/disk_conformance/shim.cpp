// An LD_PRELOAD library that traces each call on the files under one directory and injects a fault at the Nth
// call of a kind. It can also shift the process's clock. It does not require ptrace permission.
//
//   RAFTD_SHIM_DIR      the directory, spelled as the program spells it; if unset, no files are watched
//   RAFTD_SHIM_TRACE    a file that receives one line per call: kind|path|offset|bytes
//   RAFTD_SHIM_FAULT    KIND:N:EFFECT:once|lasting. KIND is create, write, sync, rename, remove or read.
//                       EFFECT is EIO, ENOSPC, EINTR, SHORT, HANG, KILL, or SKIP, which makes a sync succeed
//                       without syncing. The trace has a line `fault|...` for each injected fault.
//   RAFTD_SHIM_FROM     a shell pattern; N counts from the first call whose trace line matches it
//   RAFTD_SHIM_DIRECT   if set, the trace has a line `direct|...` for each O_DIRECT write of nonzero data
//   RAFTD_SHIM_HANG_MS  how long a call hangs (default 300); a `lasting` hang never returns
//   RAFTD_SHIM_CLOCK    an 8-byte file with the wall clock's offset in nanoseconds; may change at any time
//   RAFTD_SHIM_HOSTS    a directory that acts as the name server for *.test. The file NAME holds an IP
//                       address, or `hang` to block lookups until it changes. Without a file, lookups fail.
//                       Each lookup appends a line `PID NAME` to the file `lookups`.
//   RAFTD_SHIM_SOCKETS  a file with a SocketFault, which makes one kind of socket call fail; may change at any time
//   RAFTD_SHIM_BAD_PAGE a file with a BadPage, which makes one page of any file unreadable; may change at any time
//   RAFTD_SHIM_NO_LINKS if set, hard links and the flags of renameat2() fail, as on exFAT through FUSE
//   RAFTD_SHIM_OPENSSL  if set, the shim makes OpenSSL allocate memory before main() runs
//
// The shim makes raw system calls, so it never intercepts its own calls.
#include <dirent.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <netdb.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <cstdarg>
#include <cstdint>
#include <cstdio>
#include <cstdlib>
#include <cstring>

namespace {

constexpr int kFilesMax = 4096;
constexpr size_t kPathMax = 256;
constexpr int kEintrMax = 50;  // bounds a lasting EINTR, so that retry loops terminate

enum Kind { create, write_, sync_, rename_, remove_, read_, kind_count };
constexpr const char* kKindNames[kind_count] = {"create", "write", "sync", "rename", "remove", "read"};

// Must be constant-initialized, because calls arrive before any constructor has run.
struct State {
    pthread_mutex_t mutex;
    bool is_initialized;
    char dir[kPathMax];
    int trace;
    char paths[kFilesMax][kPathMax];
    bool directory[kFilesMax];
    // The fault to inject.
    int kind, number, error, hang_ms;
    bool is_short = false, hangs = false, kills = false, skips = false, is_persistent = false;
    int counts[kind_count] = {}, interrupted = 0;
    const char* awaited_line = nullptr;  // RAFTD_SHIM_FROM, until a call has matched it
    bool is_tracing_direct = false;
};
constinit State state{PTHREAD_MUTEX_INITIALIZER, false, {}, -1, {}, {}, -1, 0, 0, 300};

/// Returns false if no directory is watched. Calls then take no lock, because with the lock one thread's sync
/// would block every other thread.
bool is_watching() { return std::getenv("RAFTD_SHIM_DIR") != nullptr; }

/// Holds the mutex with all signals blocked. Otherwise a signal handler that makes a call would deadlock with
/// the thread that it interrupted.
struct Lock {
    Lock() {
        if (!is_held) return;
        sigset_t all;
        sigfillset(&all);
        pthread_sigmask(SIG_BLOCK, &all, &saved_mask);
        pthread_mutex_lock(&state.mutex);
    }
    ~Lock() {
        if (!is_held) return;
        pthread_mutex_unlock(&state.mutex);
        pthread_sigmask(SIG_SETMASK, &saved_mask, nullptr);
    }
    const bool is_held = is_watching();
    sigset_t saved_mask;
};

void parse_fault(const char* text) {
    char kind[16] = {}, effect[16] = {}, duration[16] = {};
    if (std::sscanf(text, "%15[a-z]:%d:%15[A-Z]:%15[a-z]", kind, &state.number, effect, duration) != 4) std::abort();
    for (int i = 0; i < kind_count; ++i)
        if (std::strcmp(kind, kKindNames[i]) == 0) state.kind = i;
    state.is_persistent = std::strcmp(duration, "lasting") == 0;
    state.is_short = std::strcmp(effect, "SHORT") == 0;
    state.hangs = std::strcmp(effect, "HANG") == 0;
    state.kills = std::strcmp(effect, "KILL") == 0;
    state.skips = std::strcmp(effect, "SKIP") == 0;
    if (std::strcmp(effect, "EIO") == 0) state.error = EIO;
    if (std::strcmp(effect, "ENOSPC") == 0) state.error = ENOSPC;
    if (std::strcmp(effect, "EINTR") == 0) state.error = EINTR;
    const bool is_known = state.error != 0 || state.is_short || state.hangs || state.kills || state.skips;
    const bool skips_other_than_sync = state.skips && state.kind != sync_;
    if (state.kind < 0 || !is_known || skips_other_than_sync) std::abort();
}

void init_locked() {
    if (!is_watching() || state.is_initialized) return;
    state.is_initialized = true;
    std::snprintf(state.dir, sizeof state.dir, "%s", std::getenv("RAFTD_SHIM_DIR"));
    state.awaited_line = std::getenv("RAFTD_SHIM_FROM");
    state.is_tracing_direct = std::getenv("RAFTD_SHIM_DIRECT") != nullptr;
    if (const char* trace = std::getenv("RAFTD_SHIM_TRACE"))
        state.trace =
            static_cast<int>(syscall(SYS_openat, AT_FDCWD, trace, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600));
    if (const char* ms = std::getenv("RAFTD_SHIM_HANG_MS")) state.hang_ms = std::atoi(ms);
    if (const char* fault = std::getenv("RAFTD_SHIM_FAULT")) parse_fault(fault);
}

/// Maps the file that the environment variable names, so that changes take effect immediately. Returns null if the
/// variable is not set.
template <class Content>
Content* map_shared(const char* variable, bool is_writable) {
    const char* path = std::getenv(variable);
    if (path == nullptr) return nullptr;
    const long file = syscall(SYS_openat, AT_FDCWD, path, (is_writable ? O_RDWR : O_RDONLY) | O_CLOEXEC, 0);
    const int protection = PROT_READ | (is_writable ? PROT_WRITE : 0);
    const long mapped = syscall(SYS_mmap, nullptr, sizeof(Content), protection, MAP_SHARED, file, 0L);
    if (mapped == -1) std::abort();
    syscall(SYS_close, file);
    return reinterpret_cast<Content*>(mapped);
}

int64_t clock_offset_ns() {
    static const volatile int64_t* const offset = map_shared<int64_t>("RAFTD_SHIM_CLOCK", false);
    return offset == nullptr ? 0 : *offset;
}

struct SocketFault {
    char call[16];
    int32_t error, count;  // the errno value, and the number of calls that have failed
};

/// Fails if RAFTD_SHIM_SOCKETS asks for that, and otherwise makes the system call `number`.
template <class... Arguments>
long socket_call(const char* call, long number, Arguments... arguments) {
    static SocketFault* const fault = map_shared<SocketFault>("RAFTD_SHIM_SOCKETS", true);
    const int error = fault != nullptr && std::strcmp(fault->call, call) == 0 ? fault->error : 0;
    if (error == 0) return syscall(number, arguments...);
    __atomic_fetch_add(&fault->count, 1, __ATOMIC_RELAXED);
    errno = error;
    return -1;
}

constexpr int64_t kPageBytes = 4096;

/// A page with a bad sector, as Linux presents it: a read stops before the page or fails with EIO, and so does a write
/// of only a part of the page. A write of the whole page, or a truncation, heals it.
struct BadPage {
    uint64_t device, inode;  // the inode is 0 if no page is bad
    int64_t offset;
    int64_t count;  // the number of calls that have met the page
};

/// Returns the bad page if it overlaps `bytes` bytes at `offset` of the file. A negative offset stands for the file's
/// position, and is replaced with it.
BadPage* find_bad_page(int descriptor, int64_t& offset, uint64_t bytes) {
    static BadPage* const page = map_shared<BadPage>("RAFTD_SHIM_BAD_PAGE", true);
    struct stat info {};
    if (page == nullptr || page->inode == 0 || fstat(descriptor, &info) != 0) return nullptr;
    if (info.st_dev != page->device || info.st_ino != page->inode) return nullptr;
    if (info.st_size <= page->offset) page->inode = 0;

    if (offset < 0) offset = syscall(SYS_lseek, descriptor, 0, SEEK_CUR);
    const bool overlaps = offset < std::min<int64_t>(page->offset + kPageBytes, info.st_size) &&
                          offset + static_cast<int64_t>(bytes) > page->offset;
    if (page->inode == 0 || !overlaps) return nullptr;
    __atomic_fetch_add(&page->count, 1, __ATOMIC_RELAXED);
    return page;
}

/// Returns how many of `bytes` a read or write may transfer despite the bad page, or -1 with errno set.
int64_t apply_bad_page(Kind kind, int descriptor, int64_t offset, int64_t bytes) {
    BadPage* page = find_bad_page(descriptor, offset, static_cast<uint64_t>(bytes));
    if (page == nullptr) return bytes;
    if (kind == write_ && offset <= page->offset && offset + bytes >= page->offset + kPageBytes) {
        page->inode = 0;
        return bytes;
    }
    if (offset < page->offset) return page->offset - offset;
    errno = EIO;
    return -1;
}

bool is_watched_path(const char* path) {
    const size_t length = std::strlen(state.dir);
    if (length == 0 || std::strlen(path) >= kPathMax) return false;
    return std::strncmp(path, state.dir, length) == 0 && (path[length] == 0 || path[length] == '/');
}

const char* path_of(int descriptor) {
    const bool is_watched = descriptor >= 0 && descriptor < kFilesMax && state.paths[descriptor][0] != 0;
    return is_watched ? state.paths[descriptor] : nullptr;
}

/// The path that a call names, as the program would spell it without a descriptor of a watched directory.
struct FullPath {
    FullPath(int dir, const char* name) {
        int length = 0;
        if (std::sscanf(name, "/proc/self/fd/%d%n", &dir, &length) == 1 && path_of(dir) != nullptr)
            name += length + (name[length] == '/' ? 1 : 0);
        const char* parent = name[0] == '/' ? nullptr : path_of(dir);
        const bool is_parent = parent != nullptr && (name[0] == 0 || std::strcmp(name, ".") == 0);
        const char* separator = parent == nullptr || is_parent ? "" : "/";
        const int bytes = std::snprintf(text, sizeof text, "%s%s%s", parent == nullptr ? "" : parent, separator,
                                        is_parent ? "" : name);
        if (bytes >= static_cast<int>(sizeof text)) text[0] = 0;  // too long to be watched
    }
    char text[2 * kPathMax];
};

void trace_call(const char* kind, const char* path, uint64_t offset, uint64_t bytes) {
    char line[2 * kPathMax + 80];
    const int length = std::snprintf(line, sizeof line, "%s|%s|%lu|%lu\n", kind, path, offset, bytes);
    if (state.trace >= 0) syscall(SYS_write, state.trace, line, static_cast<size_t>(length));
    if (state.awaited_line != nullptr && fnmatch(state.awaited_line, line, 0) == 0) state.awaited_line = nullptr;
}

/// Counts a call of this kind and injects the fault if it is due. Returns -1 and sets errno if the call must
/// fail. Otherwise returns how many of `bytes` the call may transfer.
int64_t apply_fault(Kind kind, const char* path, uint64_t bytes) {
    if (state.awaited_line != nullptr) return static_cast<int64_t>(bytes);
    const int count = ++state.counts[kind];
    const bool hit = kind == state.kind && (count == state.number || (state.is_persistent && count > state.number));
    if (!hit) return static_cast<int64_t>(bytes);
    if (state.error == EINTR) {
        ++state.interrupted;
        if (state.interrupted > kEintrMax) return static_cast<int64_t>(bytes);
    }
    trace_call("fault", path, 0, static_cast<uint64_t>(count));
    if (state.kills) kill(getpid(), SIGKILL);
    if (state.skips) return 0;
    if (state.hangs) {
        const int ms = state.is_persistent ? 3'600'000 : state.hang_ms;
        const timespec wait{ms / 1000, ms % 1000 * 1'000'000L};
        pthread_mutex_unlock(&state.mutex);  // let other threads continue
        syscall(SYS_nanosleep, &wait, nullptr);
        pthread_mutex_lock(&state.mutex);
    }
    if (state.error != 0) {
        errno = state.error;
        return -1;
    }
    return static_cast<int64_t>(state.is_short && bytes > 1 ? bytes / 2 : bytes);
}

bool is_zero(const void* bytes, size_t count) {
    const auto* at = static_cast<const char*>(bytes);
    return count >= 512 && at[0] == 0 && std::memcmp(at, at + 1, count - 1) == 0;
}

int intercept_open(int dir, const char* name, int flags, va_list args) {
    const mode_t mode = (flags & O_CREAT) != 0 ? va_arg(args, mode_t) : 0;
    Lock lock;
    init_locked();
    const FullPath full(dir, name);
    const char* path = full.text;
    const bool is_watched = is_watched_path(path);
    bool creates = false;
    if (is_watched && (flags & O_CREAT) != 0) {
        struct stat info {};
        const bool exists = fstatat(dir, name, &info, AT_SYMLINK_NOFOLLOW) == 0;
        creates = exists ? (flags & O_TRUNC) != 0 : true;
    }
    if (creates) {
        trace_call("create", path, 0, 0);
        if (apply_fault(create, path, 1) < 0) return -1;
    }
    const int opened = static_cast<int>(syscall(SYS_openat, dir, name, flags, mode));
    if (is_watched && opened >= 0 && opened < kFilesMax) {
        std::memcpy(state.paths[opened], path, std::strlen(path) + 1);  // is_watched_path() checked the length
        state.directory[opened] = (flags & O_DIRECTORY) != 0;
    }
    return opened;
}

ssize_t intercept_write(int descriptor, const iovec* parts, int count, int64_t offset) {
    Lock lock;
    const char* path = path_of(descriptor);
    uint64_t bytes = 0;
    bool zero = true;
    for (int i = 0; i < count; ++i) {
        bytes += parts[i].iov_len;
        zero = zero && is_zero(parts[i].iov_base, parts[i].iov_len);
    }
    int64_t allowed = static_cast<int64_t>(bytes);
    if (path != nullptr) {
        const auto at = offset >= 0 ? offset : syscall(SYS_lseek, descriptor, 0, SEEK_CUR);
        trace_call(zero ? "fill" : "write", path, static_cast<uint64_t>(at), bytes);
        allowed = apply_fault(write_, path, bytes);
        if (allowed < 0) return -1;
    }
    allowed = apply_bad_page(write_, descriptor, offset, allowed);
    if (allowed < 0) return -1;

    iovec short_parts[1024];
    int used = 0;
    for (int64_t left = allowed; used < count && used < 1024 && left > 0; ++used) {
        short_parts[used] = parts[used];
        short_parts[used].iov_len = std::min(parts[used].iov_len, static_cast<size_t>(left));
        left -= static_cast<int64_t>(short_parts[used].iov_len);
    }
    if (offset < 0) return syscall(SYS_writev, descriptor, short_parts, used);
    const ssize_t written = syscall(SYS_pwritev, descriptor, short_parts, used, offset, 0);
    const bool is_traced = path != nullptr && state.is_tracing_direct && written > 0 && !zero;
    if (is_traced && (fcntl(descriptor, F_GETFL) & O_DIRECT) != 0)
        trace_call("direct", path, static_cast<uint64_t>(offset), static_cast<uint64_t>(written));
    return written;
}

ssize_t intercept_read(int descriptor, void* buffer, size_t bytes, int64_t offset) {
    Lock lock;
    int64_t allowed = static_cast<int64_t>(bytes);
    if (const char* path = path_of(descriptor)) {
        trace_call("read", path, static_cast<uint64_t>(std::max<int64_t>(offset, 0)), bytes);
        allowed = apply_fault(read_, path, bytes);
        if (allowed < 0) return -1;
    }
    allowed = apply_bad_page(read_, descriptor, offset, allowed);
    if (allowed < 0) return -1;
    if (offset < 0) return syscall(SYS_read, descriptor, buffer, allowed);
    return syscall(SYS_pread64, descriptor, buffer, allowed, offset);
}

int intercept_sync(long call, int descriptor) {
    Lock lock;
    if (const char* path = path_of(descriptor)) {
        trace_call(state.directory[descriptor] ? "sync_dir" : "sync", path, 0, 0);
        if (const int64_t allowed = apply_fault(sync_, path, 1); allowed <= 0) return static_cast<int>(allowed);
    }
    return static_cast<int>(syscall(call, descriptor));
}

int intercept_resize(const char* kind, int descriptor, uint64_t offset, uint64_t bytes, long call) {
    Lock lock;
    if (const char* path = path_of(descriptor)) {
        trace_call(kind, path, offset, bytes);
        if (apply_fault(write_, path, 1) < 0) return -1;
    }
    return static_cast<int>(call == SYS_ftruncate ? syscall(call, descriptor, bytes)
                                                  : syscall(call, descriptor, 0, offset, bytes));
}

/// Looks up `name` in the directory `hosts`, blocking while it hangs. Returns false if the name is unknown.
bool find_test_host(const char* hosts, const char* name, char (&address)[64]) {
    char path[2 * kPathMax];
    std::snprintf(path, sizeof path, "%s/lookups", hosts);
    const long log = syscall(SYS_openat, AT_FDCWD, path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    dprintf(static_cast<int>(log), "%d %s\n", getpid(), name);
    syscall(SYS_close, log);
    std::snprintf(path, sizeof path, "%s/%s", hosts, name);
    for (;; poll(nullptr, 0, 20)) {
        const long file = syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC, 0);
        if (file < 0) return false;
        address[std::max(syscall(SYS_read, file, address, sizeof address - 1), 0L)] = 0;
        syscall(SYS_close, file);
        if (address[0] != 0 && std::strcmp(address, "hang") != 0) return true;  // empty while being written
    }
}

[[gnu::constructor]] void use_openssl() {
    if (std::getenv("RAFTD_SHIM_OPENSSL") == nullptr) return;
    const auto allocate = reinterpret_cast<void* (*)(size_t, const char*, int)>(dlsym(RTLD_DEFAULT, "CRYPTO_malloc"));
    if (allocate != nullptr) std::free(allocate(1, "", 0));
}

}  // namespace

extern "C" {

int getaddrinfo(const char* name, const char* service, const addrinfo* hints, addrinfo** results) {
    const auto real = reinterpret_cast<decltype(&getaddrinfo)>(dlsym(RTLD_NEXT, "getaddrinfo"));
    const char* hosts = std::getenv("RAFTD_SHIM_HOSTS");
    const bool is_numeric = hints != nullptr && (hints->ai_flags & AI_NUMERICHOST) != 0;
    const bool is_test_name = name != nullptr && std::strstr(name, ".test") != nullptr;
    if (hosts == nullptr || is_numeric || !is_test_name) return real(name, service, hints, results);
    char address[64];
    return find_test_host(hosts, name, address) ? real(address, service, hints, results) : EAI_AGAIN;
}

ssize_t recv(int socket, void* buffer, size_t bytes, int flags) {
    return socket_call("recv", SYS_recvfrom, socket, buffer, bytes, flags, nullptr, nullptr);
}
ssize_t send(int socket, const void* buffer, size_t bytes, int flags) {
    return socket_call("send", SYS_sendto, socket, buffer, bytes, flags, nullptr, 0);
}
ssize_t sendmsg(int socket, const msghdr* message, int flags) {
    return socket_call("send", SYS_sendmsg, socket, message, flags);
}
int accept4(int socket, sockaddr* address, socklen_t* bytes, int flags) {
    return static_cast<int>(socket_call("accept", SYS_accept4, socket, address, bytes, flags));
}
int socket(int family, int type, int protocol) noexcept {
    return static_cast<int>(socket_call("socket", SYS_socket, family, type, protocol));
}
int connect(int socket, const sockaddr* address, socklen_t bytes) {
    return static_cast<int>(socket_call("connect", SYS_connect, socket, address, bytes));
}
int getsockopt(int socket, int level, int name, void* value, socklen_t* bytes) noexcept {
    return static_cast<int>(socket_call("getsockopt", SYS_getsockopt, socket, level, name, value, bytes));
}
int setsockopt(int socket, int level, int name, const void* value, socklen_t bytes) noexcept {
    return static_cast<int>(socket_call("setsockopt", SYS_setsockopt, socket, level, name, value, bytes));
}
int shutdown(int socket, int how) noexcept {
    return static_cast<int>(socket_call("shutdown", SYS_shutdown, socket, how));
}

int clock_gettime(clockid_t clock, timespec* now) noexcept {
    const long failed = syscall(SYS_clock_gettime, clock, now);
    if (failed != 0 || clock != CLOCK_REALTIME) return static_cast<int>(failed);
    const int64_t ns = now->tv_sec * 1'000'000'000 + now->tv_nsec + clock_offset_ns();
    now->tv_sec = ns / 1'000'000'000;
    now->tv_nsec = ns % 1'000'000'000;
    return 0;
}
/// OpenSSL uses this function to check the validity period of certificates.
time_t time(time_t* result) noexcept {
    timespec now{};
    clock_gettime(CLOCK_REALTIME, &now);
    if (result != nullptr) *result = now.tv_sec;
    return now.tv_sec;
}

int open(const char* path, int flags, ...) {
    va_list args;
    va_start(args, flags);
    const int opened = intercept_open(AT_FDCWD, path, flags, args);
    va_end(args);
    return opened;
}
int open64(const char* path, int flags, ...) {
    va_list args;
    va_start(args, flags);
    const int opened = intercept_open(AT_FDCWD, path, flags, args);
    va_end(args);
    return opened;
}
int openat(int dir, const char* path, int flags, ...) {
    va_list args;
    va_start(args, flags);
    const int opened = intercept_open(dir, path, flags, args);
    va_end(args);
    return opened;
}
int openat64(int dir, const char* path, int flags, ...) {
    va_list args;
    va_start(args, flags);
    const int opened = intercept_open(dir, path, flags, args);
    va_end(args);
    return opened;
}
int closedir(DIR* stream) {
    static const auto real = reinterpret_cast<int (*)(DIR*)>(dlsym(RTLD_NEXT, "closedir"));
    Lock lock;
    if (path_of(dirfd(stream)) != nullptr) state.paths[dirfd(stream)][0] = 0;
    return real(stream);
}
int close(int descriptor) {
    // ThreadSanitizer must see the call, or it takes the next file with this descriptor for the same file.
    static const auto real = reinterpret_cast<int (*)(int)>(dlsym(RTLD_NEXT, "close"));
    Lock lock;
    if (path_of(descriptor) != nullptr) state.paths[descriptor][0] = 0;
    return real(descriptor);
}
ssize_t write(int descriptor, const void* bytes, size_t count) {
    const iovec part{const_cast<void*>(bytes), count};
    return intercept_write(descriptor, &part, 1, -1);
}
ssize_t pwrite(int descriptor, const void* bytes, size_t count, off_t offset) {
    const iovec part{const_cast<void*>(bytes), count};
    return intercept_write(descriptor, &part, 1, offset);
}
ssize_t pwrite64(int descriptor, const void* bytes, size_t count, off_t offset) {
    return pwrite(descriptor, bytes, count, offset);
}
ssize_t pwritev(int descriptor, const iovec* parts, int count, off_t offset) {
    return intercept_write(descriptor, parts, count, offset);
}
ssize_t pwritev64(int descriptor, const iovec* parts, int count, off_t offset) {
    return intercept_write(descriptor, parts, count, offset);
}
ssize_t read(int descriptor, void* buffer, size_t bytes) { return intercept_read(descriptor, buffer, bytes, -1); }
ssize_t pread(int descriptor, void* buffer, size_t bytes, off_t offset) {
    return intercept_read(descriptor, buffer, bytes, offset);
}
ssize_t pread64(int descriptor, void* buffer, size_t bytes, off_t offset) {
    return intercept_read(descriptor, buffer, bytes, offset);
}
void* mmap(void* address, size_t bytes, int protection, int flags, int descriptor, off_t offset) noexcept {
    // ThreadSanitizer must see the call, or it takes the new memory for what was mapped there before.
    static const auto real = reinterpret_cast<decltype(&mmap)>(dlsym(RTLD_NEXT, "mmap"));
    void* mapped = real(address, bytes, protection, flags, descriptor, offset);
    if (mapped == MAP_FAILED || descriptor < 0) return mapped;

    // An access to a bad page raises SIGBUS, as does an access to a page that is far beyond the end of the file.
    if (const BadPage* page = find_bad_page(descriptor, offset, bytes))
        real(static_cast<char*>(mapped) + (page->offset - offset), kPageBytes, protection, flags | MAP_FIXED,
             descriptor, off_t{1} << 40);
    return mapped;
}
void* mmap64(void* address, size_t bytes, int protection, int flags, int descriptor, off_t offset) noexcept {
    return mmap(address, bytes, protection, flags, descriptor, offset);
}
int fsync(int descriptor) { return intercept_sync(SYS_fsync, descriptor); }
int fdatasync(int descriptor) { return intercept_sync(SYS_fdatasync, descriptor); }
int ftruncate(int descriptor, off_t bytes) noexcept {
    return intercept_resize("resize", descriptor, 0, static_cast<uint64_t>(bytes), SYS_ftruncate);
}
int ftruncate64(int descriptor, off_t bytes) noexcept { return ftruncate(descriptor, bytes); }
int posix_fallocate(int descriptor, off_t offset, off_t bytes) {
    const int done = intercept_resize("allocate", descriptor, static_cast<uint64_t>(offset),
                                      static_cast<uint64_t>(bytes), SYS_fallocate);
    return done == 0 ? 0 : errno;
}
int posix_fallocate64(int descriptor, off_t offset, off_t bytes) { return posix_fallocate(descriptor, offset, bytes); }
int posix_fadvise(int descriptor, off_t offset, off_t bytes, int advice) noexcept {
    Lock lock;
    if (const char* path = path_of(descriptor); path != nullptr && advice == POSIX_FADV_DONTNEED)
        trace_call("drop_cache", path, 0, 0);
    return syscall(SYS_fadvise64, descriptor, offset, bytes, advice) == 0 ? 0 : errno;
}
int posix_fadvise64(int descriptor, off_t offset, off_t bytes, int advice) noexcept {
    return posix_fadvise(descriptor, offset, bytes, advice);
}
int linkat(int from_dir, const char* from, int to_dir, const char* to, int flags) noexcept {
    if (std::getenv("RAFTD_SHIM_NO_LINKS") != nullptr) {
        errno = EPERM;
        return -1;
    }
    return static_cast<int>(syscall(SYS_linkat, from_dir, from, to_dir, to, flags));
}
int renameat2(int from_dir, const char* from, int to_dir, const char* to, unsigned flags) noexcept {
    if (flags != 0 && std::getenv("RAFTD_SHIM_NO_LINKS") != nullptr) {
        errno = EINVAL;
        return -1;
    }
    Lock lock;
    init_locked();
    if (const FullPath path(from_dir, from); is_watched_path(path.text) && flags != RENAME_NOREPLACE) {
        trace_call("rename", path.text, 0, 0);
        if (apply_fault(rename_, path.text, 1) < 0) return -1;
    }
    return static_cast<int>(syscall(SYS_renameat2, from_dir, from, to_dir, to, flags));
}
int rename(const char* from, const char* to) noexcept { return renameat2(AT_FDCWD, from, AT_FDCWD, to, 0); }
int unlinkat(int dir, const char* name, int flags) noexcept {
    Lock lock;
    init_locked();
    if (const FullPath path(dir, name); is_watched_path(path.text) && flags != AT_REMOVEDIR) {
        trace_call("remove", path.text, 0, 0);
        if (apply_fault(remove_, path.text, 1) < 0) return -1;
    }
    return static_cast<int>(syscall(SYS_unlinkat, dir, name, flags));
}
int unlink(const char* path) noexcept { return unlinkat(AT_FDCWD, path, 0); }
int mkdirat(int dir, const char* name, mode_t mode) noexcept {
    Lock lock;
    init_locked();
    if (const FullPath path(dir, name); is_watched_path(path.text)) {
        trace_call("make_dir", path.text, 0, 0);
        if (apply_fault(create, path.text, 1) < 0) return -1;
    }
    return static_cast<int>(syscall(SYS_mkdirat, dir, name, mode));
}
int mkdir(const char* path, mode_t mode) noexcept {
    // A sanitizer creates its report directory before it can handle a mutex and before `environ` is set.
    if (environ == nullptr) return static_cast<int>(syscall(SYS_mkdir, path, mode));
    return mkdirat(AT_FDCWD, path, mode);
}
}
