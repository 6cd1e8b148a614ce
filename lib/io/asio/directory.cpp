#include "io/asio/directory.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cerrno>
#include <chrono>
#include <filesystem>
#include <fstream>
#include <sstream>

#include "base/check.h"
#include "io/asio/threads.h"

namespace raftd::io::asio {
namespace {

constexpr int kHoldFlags = O_PATH | O_DIRECTORY | O_CLOEXEC, kReadDirectoryFlags = O_RDONLY | O_DIRECTORY | O_CLOEXEC;
constexpr int kLockRetryMs = 10, kUnknownHolderWaitMs = 1000, kExitWaitMs = 10'000;
constexpr std::chrono::milliseconds kWatchInterval(100);

bool has_same_inode(const struct stat& a, const struct stat& b) { return a.st_dev == b.st_dev && a.st_ino == b.st_ino; }

Error directory_access_error(const std::string& action, int error_number) {
    if (error_number == ENOENT || error_number == ENOTDIR) return os_error(Errc::not_found, action, error_number);
    return os_error(error_number == EACCES ? Errc::denied : Errc::io, action, error_number);
}

/// Fails if `path` does not lead to the directory `descriptor`.
Result<void> check_leads_to(const std::string& path, int descriptor) {
    struct stat held {};
    struct stat found {};
    const bool exists = ::stat(path.c_str(), &found) == 0;
    // If the path cannot be examined, for example after a disk failure, nothing shows that the directory has moved.
    if (!exists && errno != ENOENT && errno != ENOTDIR) return {};
    if (::fstat(descriptor, &held) != 0) return {};
    if (exists && has_same_inode(held, found)) return {};

    // The descriptor tells what has happened to the directory.
    std::error_code ignored;
    const std::string now_at = std::filesystem::read_symlink("/proc/self/fd/" + std::to_string(descriptor), ignored);
    std::string fate = "moved or unmounted";
    if (!now_at.empty() && ::stat(now_at.c_str(), &found) == 0 && has_same_inode(held, found))
        fate = "moved to " + now_at;
    if (held.st_nlink == 0) fate = "deleted";
    return error(Errc::not_found, "the directory " + path + " was " + fate + " while it was in use" +
                                      (exists ? ", and another one has taken its place" : ""));
}

/// Returns true if the process is gone or its main thread has exited. Its files are closed only when its last
/// thread exits, which may take a moment after `kill -9`.
bool is_exiting(pid_t pid) {
    std::ifstream file("/proc/" + std::to_string(pid) + "/stat");
    std::string line;
    std::getline(file, line);
    const size_t state = line.rfind(") ") + 2;
    return line.empty() || line.substr(state, 1) == "Z" || line.substr(state, 1) == "X";
}

/// Returns the holders of exclusive flock() locks on `inode` in `file`, which is /proc/locks or a file in
/// /proc/PID/fdinfo. Their lines end like this: `FLOCK  ADVISORY  WRITE 4101 fe:01:1311 0 EOF`.
std::vector<pid_t> read_lock_holders(const std::string& file, ino_t inode) {
    std::vector<pid_t> holders;
    std::ifstream locks(file);
    for (std::string line; std::getline(locks, line);) {
        const size_t start = line.find(": FLOCK");  // a process that waits for the lock has `: -> FLOCK`
        if (start == std::string::npos) continue;

        std::istringstream fields(line.substr(start + 1));
        std::string kind, advisory, access, where;
        pid_t pid = 0;
        fields >> kind >> advisory >> access >> pid >> where;
        if (access == "WRITE" && where.ends_with(":" + std::to_string(inode))) holders.push_back(pid);
    }
    return holders;
}

bool holds_lock(pid_t pid, const std::string& path, ino_t inode) {
    for (const std::string& number : find_descriptors(pid, path).value_or(std::vector<std::string>()))
        if (!read_lock_holders("/proc/" + std::to_string(pid) + "/fdinfo/" + number, inode).empty()) return true;
    return false;
}

/// Returns the visible process that holds the lock on the directory `path`, or 0. The process may be exiting.
pid_t find_visible_holder(const std::string& path, pid_t likely_holder) {
    struct stat status {};
    if (::stat(path.c_str(), &status) != 0) return 0;

    // Reading /proc/locks takes milliseconds. It also omits other PID namespaces, and a sandbox may hide it.
    if (likely_holder > 0 && holds_lock(likely_holder, path, status.st_ino)) return likely_holder;

    pid_t exiting = 0;
    for (const pid_t pid : read_lock_holders("/proc/locks", status.st_ino)) {
        if (holds_lock(pid, path, status.st_ino)) return pid;
        if (is_exiting(pid)) exiting = pid;
    }
    return exiting;
}

/// Returns the other process that has a record lock on `descriptor`, 0 if there is none, or -1 if it is not visible.
pid_t find_record_lock_holder(int descriptor) {
    struct flock query {};
    query.l_type = F_WRLCK;
    if (::fcntl(descriptor, F_GETLK, &query) != 0 || query.l_type == F_UNLCK) return 0;
    return query.l_pid > 0 ? query.l_pid : -1;
}

int set_record_lock(int descriptor, short type) {
    struct flock lock {};
    lock.l_type = type;
    return ::fcntl(descriptor, F_SETLK, &lock) == 0 ? 0 : errno;
}

}  // namespace

Result<std::shared_ptr<const Directory>> Directory::open(std::string path) {
    const int descriptor = ::open(path.c_str(), kHoldFlags);
    const int error_number = errno;
    if (descriptor < 0) return directory_access_error("cannot open the directory " + path, error_number);
    return std::shared_ptr<const Directory>(new Directory(std::move(path), descriptor));
}

Directory::~Directory() {
    for (const auto& subdirectory : subdirectories_) ::close(subdirectory.second);
    ::close(descriptor_);
}

bool Directory::contains(std::string_view path) const {
    if (!path.starts_with(path_)) return false;
    // After a double slash, the name would be absolute, and the *at() calls would ignore the descriptor.
    const std::string_view rest = path.substr(path_.size());
    return rest.starts_with('/') && rest.find("//") == std::string_view::npos;
}

posix::Location Directory::locate(std::string_view path) const {
    CHECK(contains(path));
    const std::string name(path.substr(path_.size() + 1));
    const size_t slash = name.find('/');
    const int subdirectory = slash == std::string::npos ? -1 : hold_subdirectory(name.substr(0, slash));
    // If the subdirectory cannot be opened, the caller's operation finds the reason.
    if (subdirectory < 0) return {descriptor_, name, std::string(path)};
    return {subdirectory, name.substr(slash + 1), std::string(path)};
}

/// Returns the descriptor of the subdirectory `name`, or -1 if it cannot be opened.
int Directory::hold_subdirectory(const std::string& name) const {
    if (name == ".") return descriptor_;
    std::lock_guard lock(mutex_);

    if (const auto held = subdirectories_.find(name); held != subdirectories_.end()) return held->second;
    const int descriptor = ::openat(descriptor_, name.c_str(), kHoldFlags, 0);
    if (descriptor >= 0) subdirectories_.emplace(name, descriptor);
    return descriptor;
}

int Directory::open_for_reading() const { return ::openat(descriptor_, ".", kReadDirectoryFlags, 0); }

Result<void> Directory::check_in_place() const {
    TRY_VOID(check_leads_to(path_, descriptor_));
    // The checks can block, so they use a copy instead of holding the mutex.
    std::unique_lock lock(mutex_);
    const std::map<std::string, int> subdirectories = subdirectories_;
    lock.unlock();
    for (const auto& [name, descriptor] : subdirectories) TRY_VOID(check_leads_to(path_ + "/" + name, descriptor));
    return {};
}

posix::Location locate(const Directory* root, std::string_view path) {
    return root != nullptr ? root->locate(path) : posix::Location(std::string(path));
}

posix::Location locate_directory(const Directory* root, std::string_view path) {
    if (root == nullptr) return std::string(path);
    posix::Location location = root->locate(std::string(path) + "/.");
    location.path = path;
    return location;
}

Result<DirectoryLock> DirectoryLock::acquire(std::shared_ptr<const Directory> directory) {
    const std::string path = directory->path(), action = "cannot lock " + path;
    const int descriptor = directory->open_for_reading();
    if (descriptor < 0) return directory_access_error(action, errno);
    DirectoryLock lock(std::move(directory), descriptor);

    for (int waited_ms = 0; ::flock(descriptor, LOCK_EX | LOCK_NB) != 0; waited_ms += kLockRetryMs) {
        if (errno != EWOULDBLOCK) return directory_access_error(action, errno);
        const pid_t holder = find_visible_holder(path, 0);

        // A live holder causes an error at once. Wait only for a holder that is exiting, or for an unknown one, which
        // may be find_holder() taking the lock for a moment.
        int wait_ms = kUnknownHolderWaitMs;
        if (holder != 0) wait_ms = is_exiting(holder) ? kExitWaitMs : 0;
        if (waited_ms >= wait_ms)
            return error(
                Errc::conflict,
                "data directory " + path + " is in use" + (holder == 0 ? "" : " by process " + std::to_string(holder)),
                "stop that process first");

        ::poll(nullptr, 0, kLockRetryMs);
    }
    return lock;
}

pid_t DirectoryLock::find_holder(const std::string& path, pid_t likely_holder) {
    const auto is_locked = [&path] {
        const int descriptor = ::open(path.c_str(), kReadDirectoryFlags);
        if (descriptor < 0) return false;
        const bool is_refused = ::flock(descriptor, LOCK_SH | LOCK_NB) != 0 && errno == EWOULDBLOCK;
        ::close(descriptor);
        return is_refused;
    };

    if (!is_locked()) return 0;
    if (const pid_t holder = find_visible_holder(path, likely_holder); holder != 0) return holder;
    return is_locked() ? -1 : 0;  // the holder may have exited during the search
}

std::optional<std::string> DirectoryLock::find_locked_path(pid_t pid) {
    const std::filesystem::path process = "/proc/" + std::to_string(pid);
    std::error_code failure;
    for (std::filesystem::directory_iterator entry(process / "fd", failure), end; entry != end;
         entry.increment(failure)) {
        struct stat status {};
        if (::stat(entry->path().c_str(), &status) != 0 || !S_ISDIR(status.st_mode)) continue;
        if (read_lock_holders(process / "fdinfo" / entry->path().filename(), status.st_ino).empty()) continue;
        const std::string path = std::filesystem::read_symlink(entry->path(), failure);
        if (!failure) return path;
    }
    return std::nullopt;
}

DirectoryLock::~DirectoryLock() {
    if (descriptor_ >= 0) ::close(descriptor_);
}

Result<void> lock_for_gateway(const Directory& directory) {
    const std::string action = "cannot lock " + directory.path();
    const int descriptor = directory.open_for_reading();
    if (descriptor < 0) return directory_access_error(action, errno);

    // A directory allows only shared record locks. Each gateway takes one before it looks for others, so at most one
    // finds itself alone. The other holder may be a gateway that is exiting.
    int error_number = 0;
    for (int waited_ms = 0; waited_ms < kUnknownHolderWaitMs && error_number == 0; waited_ms += kLockRetryMs) {
        error_number = set_record_lock(descriptor, F_RDLCK);
        if (error_number == 0 && find_record_lock_holder(descriptor) == 0) return {};
        set_record_lock(descriptor, F_UNLCK);
        ::poll(nullptr, 0, kLockRetryMs);
    }

    ::close(descriptor);
    if (error_number != 0) return directory_access_error(action, error_number);
    return error(Errc::conflict, "another raftgate is already running for " + directory.path(), "raftctl stop");
}

pid_t find_gateway(const std::string& path) {
    const int descriptor = ::open(path.c_str(), kReadDirectoryFlags);
    if (descriptor < 0) return 0;
    const pid_t holder = find_record_lock_holder(descriptor);
    ::close(descriptor);
    return holder;
}

std::optional<std::vector<std::string>> find_descriptors(pid_t pid, const std::string& path) {
    std::error_code failure;
    std::filesystem::directory_iterator entry("/proc/" + std::to_string(pid) + "/fd", failure);
    if (failure) return std::nullopt;

    std::vector<std::string> numbers;
    struct stat target {};
    if (::stat(path.c_str(), &target) != 0) return numbers;

    for (; entry != std::filesystem::directory_iterator(); entry.increment(failure)) {
        struct stat status {};
        if (::stat(entry->path().c_str(), &status) == 0 && has_same_inode(status, target))
            numbers.push_back(entry->path().filename().string());
    }
    return numbers;
}

DirectoryWatch::DirectoryWatch(std::vector<std::shared_ptr<const Directory>> directories, Exit exit)
    : directories_(std::move(directories)), exit_(std::move(exit)) {
    check();
    thread_ = start_thread("raftd-watch", [this] { run(); });
}

DirectoryWatch::~DirectoryWatch() {
    {
        std::lock_guard lock(mutex_);
        is_stopping_ = true;
    }
    stop_requested_.notify_one();
    thread_.join();
}

void DirectoryWatch::check() {
    for (const auto& directory : directories_) {
        const Result<void> in_place = directory->check_in_place();
        if (in_place) continue;
        std::lock_guard lock(mutex_);
        exit_(in_place.error());
        UNREACHABLE();
    }
}

void DirectoryWatch::run() {
    std::unique_lock lock(mutex_);
    while (!stop_requested_.wait_for(lock, kWatchInterval, [this] { return is_stopping_; })) {
        lock.unlock();
        check();
        lock.lock();
    }
}

}  // namespace raftd::io::asio
