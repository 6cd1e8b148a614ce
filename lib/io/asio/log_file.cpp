#include "io/asio/log_file.h"

#include <fcntl.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include <array>
#include <cerrno>
#include <chrono>
#include <climits>
#include <cstdio>
#include <ctime>
#include <filesystem>
#include <system_error>

#include "io/asio/directory.h"

namespace raftd::io::asio {
namespace {

constexpr std::array<std::string_view, 4> kLevelNames = {"error", "warn", "info", "debug"};

std::string format_timestamp(int64_t wall_ms) {
    auto seconds = static_cast<std::time_t>(wall_ms / 1000);
    std::tm parts{};
    ::gmtime_r(&seconds, &parts);
    char text[40];
    size_t length = std::strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%S", &parts);
    std::snprintf(text + length, sizeof text - length, ".%03dZ", static_cast<int>(wall_ms % 1000));
    return text;
}

std::string format_line(bool json, std::string time, LogLevel level, std::string_view line) {
    const std::string text = time.append(" ").append(kLevelNames[static_cast<size_t>(level)]).append(" ").append(line);
    return (json ? LogRecord::parse(text).to_json() : text) + "\n";
}

bool is_same_file(int a, int b) {
    struct stat first {
    }, second{};
    return ::fstat(a, &first) == 0 && ::fstat(b, &second) == 0 && first.st_dev == second.st_dev &&
           first.st_ino == second.st_ino;
}

posix::Location locate_log(const LogFileOptions& options) {
    if (options.member_dir == nullptr) return options.path;
    const std::string& dir = options.member_dir->path();
    std::error_code ignored;
    const std::filesystem::path file = std::filesystem::absolute(options.path, ignored);
    if (!std::filesystem::equivalent(file.parent_path(), dir, ignored)) return options.path;
    return options.member_dir->locate(dir + "/" + file.filename().string());
}

}  // namespace

bool is_writable(int descriptor) {
    pollfd poll_entry{descriptor, POLLOUT, 0};
    return ::poll(&poll_entry, 1, 0) == 1 && (poll_entry.revents & POLLOUT) != 0;
}

bool parse_log_level(std::string_view name, LogLevel& level) {
    for (size_t i = 0; i < kLevelNames.size(); ++i)
        if (kLevelNames[i] == name) {
            level = static_cast<LogLevel>(i);
            return true;
        }
    return false;
}

std::string format_log_line(bool json, int64_t wall_ms, LogLevel level, std::string_view line) {
    return format_line(json, format_timestamp(wall_ms), level, line);
}

LogFile::LogFile(LogFileOptions options)
    : options_(std::move(options)), file_(locate_log(options_)), level_(options_.level) {}

LogFile::~LogFile() {
    if (descriptor_ > 2) ::close(descriptor_);
}

int LogFile::open() {
    std::lock_guard lock(mutex_);
    return open_locked();
}

int LogFile::open_or_use_stderr() {
    const int error_number = open();
    if (error_number == 0 || error_number == ENOENT || error_number == ENOTDIR) return error_number;
    LogLine(*this, LogLevel::warn, "log_file_failed")("path", options_.path)(
        "message", std::generic_category().message(error_number));
    return 0;
}

int LogFile::reopen() { return open(); }

int LogFile::open_locked() {
    // Open a new file description for O_NONBLOCK, because other processes share the inherited one.
    constexpr int kFlags = O_WRONLY | O_APPEND | O_CLOEXEC | O_NOCTTY | O_NONBLOCK;

    if (options_.path.empty()) {
        struct stat info {};
        const bool shared = ::fstat(2, &info) == 0 && (S_ISFIFO(info.st_mode) || S_ISCHR(info.st_mode));
        if (int stderr_fd = shared ? ::open("/proc/self/fd/2", kFlags) : -1; stderr_fd >= 0) set_descriptor(stderr_fd);
        return 0;
    }

    const char* name = file_.name.c_str();
    int fd = ::openat(file_.directory, name, kFlags | O_CREAT | O_NOFOLLOW, 0600);
    // For a FIFO without a reader, O_RDWR succeeds and buffers the first lines until a reader arrives.
    if (fd < 0 && errno == ENXIO) fd = ::openat(file_.directory, name, O_RDWR | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK, 0);
    if (fd < 0) return errno;
    set_descriptor(fd);

    if (!options_.redirect_stderr) return 0;

    // Redirect standard output as well if it goes to the same file. It would otherwise keep the disk space of a removed
    // log in use until the process exits.
    if (is_same_file(1, 2)) ::dup2(fd, 1);
    ::dup2(fd, 2);
    return 0;
}

void LogFile::set_descriptor(int descriptor) {
    if (descriptor_ > 2) ::close(descriptor_);
    descriptor_ = descriptor;
    unwritten_.clear();
    struct stat info {};
    is_regular_file_ = ::fstat(descriptor, &info) == 0 && S_ISREG(info.st_mode);
    bytes_ = is_regular_file_ ? static_cast<uint64_t>(info.st_size) : 0;
}

void LogFile::configure(LogLevel level, bool json, uint64_t bytes_max) {
    level_.store(level, std::memory_order_relaxed);
    std::lock_guard lock(mutex_);
    options_.json = json;
    options_.bytes_max = bytes_max;
}

void LogFile::rotate() {
    const posix::Location rotated(file_.directory, file_.name + ".1", file_.path + ".1");
    if (posix::try_rename(file_, rotated) != 0 || open_locked() != 0) bytes_ = 0;  // retry after another bytes_max
}

void LogFile::write(LogLevel level, std::string_view line) { write_at({}, level, line); }

void LogFile::write_at(std::string_view time, LogLevel level, std::string_view line) {
    std::lock_guard lock(mutex_);
    if (!report_dropped_lines() || !try_write_line(time, level, line)) ++dropped_lines_;
}

void LogFile::flush_dropped_count() {
    if (dropped_lines_ == 0) return;
    std::lock_guard lock(mutex_);
    report_dropped_lines();
}

/// Logs the number of dropped lines, if any. Returns false if the output is still blocked.
bool LogFile::report_dropped_lines() {
    if (dropped_lines_ != 0 &&
        try_write_line({}, LogLevel::warn, "log_lines_lost count=" + std::to_string(dropped_lines_)))
        dropped_lines_ = 0;
    return dropped_lines_ == 0;
}

/// Returns false if no part of the line could be written.
bool LogFile::try_write_line(std::string_view time, LogLevel level, std::string_view line) {
    // Finish a partially written line first, so that lines never mix.
    unwritten_.erase(0, write_nonblocking(unwritten_));
    if (!unwritten_.empty()) return false;

    int64_t wall_ms =
        std::chrono::duration_cast<std::chrono::milliseconds>(std::chrono::system_clock::now().time_since_epoch())
            .count();
    std::string text =
        format_line(options_.json, time.empty() ? format_timestamp(wall_ms) : std::string(time), level, line);
    if (is_regular_file_ && bytes_ > 0 && bytes_ + text.size() > options_.bytes_max) rotate();

    const size_t written = write_nonblocking(text);
    if (written == 0) return false;
    bytes_ += text.size();
    unwritten_ = text.substr(written);
    return true;
}

/// Returns the number of bytes that could be written without blocking.
size_t LogFile::write_nonblocking(std::string_view text) const {
    size_t written = 0;
    while (written < text.size()) {
        std::string_view part = text.substr(written);
        ssize_t count = ::send(descriptor_, part.data(), part.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
        if (count < 0 && errno == ENOTSOCK) {
            // Standard error may be blocking, because another user's pipe cannot be reopened as non-blocking. If it is
            // writable, a write of PIPE_BUF bytes fits.
            if (descriptor_ <= 2 && !is_writable(descriptor_)) break;
            if (descriptor_ <= 2) part = part.substr(0, PIPE_BUF);
            count = ::write(descriptor_, part.data(), part.size());
        }

        if (count <= 0) break;
        written += static_cast<size_t>(count);
    }
    return written;
}

}  // namespace raftd::io::asio
