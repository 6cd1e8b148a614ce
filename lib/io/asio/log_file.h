// Writes diagnostic log lines to standard error or to a file that is rotated to FILE.1 at a size limit. Each
// line is either `2026-11-21T13:00:00.123Z info event key=value ...` or a JSON object.
#pragma once

#include <atomic>
#include <memory>
#include <mutex>
#include <string>

#include "base/log.h"
#include "io/asio/posix.h"

namespace raftd::io::asio {

class Directory;

/// The destination, format and verbosity of a LogFile.
struct LogFileOptions {
    std::string path;  // empty for standard error
    bool json = false;
    LogLevel level = LogLevel::info;
    uint64_t bytes_max = 16u << 20;  // the file is rotated at this size
    /// Redirects standard error to the file, to capture the runtime's abort messages. Standard output is
    /// redirected too if it refers to the same file as standard error.
    bool redirect_stderr = false;
    /// If the file is directly in this directory, it is opened and rotated through it, so that a directory that takes
    /// over the path stays unchanged.
    std::shared_ptr<const Directory> member_dir = {};
};

/// A thread-safe LogSink that never blocks on a slow reader. Lines that cannot be written are dropped and
/// counted.
class LogFile final : public LogSink {
public:
    explicit LogFile(LogFileOptions options);
    ~LogFile() override;
    LogFile(const LogFile&) = delete;
    LogFile& operator=(const LogFile&) = delete;

    /// Opens the file and returns 0 or an errno value. Until then, lines go to standard error.
    int open();
    /// Like open(), but if the file is unusable, logs a warning and writes to standard error instead. Returns
    /// an errno value only if the file's directory does not exist, which is a configuration error.
    int open_or_use_stderr();
    /// Reopens the path after an external log rotation (SIGHUP). Returns 0 or an errno value.
    int reopen();
    /// Changes the level, format and size limit for subsequent lines.
    void configure(LogLevel level, bool json, uint64_t bytes_max);
    bool is_enabled(LogLevel level) const override { return level <= level_.load(std::memory_order_relaxed); }
    void write(LogLevel level, std::string_view line) override;
    /// Like write(), for a line from another process. An empty `time` stands for the current time.
    void write_at(std::string_view time, LogLevel level, std::string_view line);
    /// Logs the number of dropped lines, if the output is writable again. Call periodically, because the next
    /// regular line may come much later.
    void flush_dropped_count();

private:
    int open_locked();
    void set_descriptor(int descriptor);
    void rotate();
    bool try_write_line(std::string_view time, LogLevel level, std::string_view line);
    bool report_dropped_lines();
    size_t write_nonblocking(std::string_view text) const;

    LogFileOptions options_;  // guarded by mutex_, as are the fields below it; level_ is not
    const posix::Location file_;
    std::atomic<LogLevel> level_;
    std::mutex mutex_;
    int descriptor_ = 2;
    bool is_regular_file_ = false;  // only regular files are rotated
    uint64_t bytes_ = 0;
    std::string unwritten_;  // the rest of a partially written line
    std::atomic<uint64_t> dropped_lines_{0};
};

/// Returns `line` with its timestamp, level and trailing newline, as text or as JSON.
std::string format_log_line(bool json, int64_t wall_ms, LogLevel level, std::string_view line);
/// Returns true if a write to `descriptor` would not block.
bool is_writable(int descriptor);
/// Parses error, warn, info or debug into `level`. Returns false for any other name.
bool parse_log_level(std::string_view name, LogLevel& level);

}  // namespace raftd::io::asio
