// Where log lines go: standard error, or a file that is capped in size (the one before is kept as FILE.1).
// Lines are `2026-11-21T13:00:00.123Z info event key=value ...`, or one JSON object each. Any thread may
// write, and none ever waits for the reader of the log: a line that finds no room is dropped and counted.
#pragma once

#include <atomic>
#include <mutex>
#include <string>

#include "base/log.h"

namespace raftd::io::asio {

struct LogFileOptions {
    std::string path;  // empty: standard error
    bool json = false;
    LogLevel level = LogLevel::info;
    uint64_t bytes_max = 16u << 20;
    /// Standard error follows the file: what the run-time library says when it aborts lands there too. So
    /// does standard output, if it is the same file.
    bool redirect_stderr = false;
};

class LogFile final : public LogSink {
public:
    explicit LogFile(LogFileOptions options);
    ~LogFile() override;
    LogFile(const LogFile&) = delete;
    LogFile& operator=(const LogFile&) = delete;

    /// An errno value; lines go to standard error until it is open.
    int open();
    /// Like open(), but if the file is unusable, logs a warning and writes to standard error instead. Returns
    /// an errno value only if the file's directory does not exist, which is a configuration error.
    int open_or_use_stderr();
    /// Opens the path again: another program may have moved the file away (SIGHUP).
    int reopen();
    /// From the next line on.
    void configure(LogLevel level, bool json, uint64_t bytes_max);
    bool is_enabled(LogLevel level) const override { return level <= level_.load(std::memory_order_relaxed); }
    void write(LogLevel level, std::string_view line) override;
    /// Says how many lines were lost, once there is room again. To be called now and then: the next line may
    /// come much later.
    void flush_dropped_count();

private:
    int open_locked();
    void set_descriptor(int descriptor);
    void rotate();
    bool try_write_line(LogLevel level, std::string_view line);
    bool report_dropped_lines();
    size_t write_nonblocking(std::string_view text) const;

    LogFileOptions options_;  // level apart, under mutex_ like all that follows
    std::atomic<LogLevel> level_;
    std::mutex mutex_;
    int descriptor_ = 2;
    bool is_regular_file_ = false;  // only such a file has a size to be capped
    uint64_t bytes_ = 0;
    std::string unwritten_;  // of a line that was written in part
    std::atomic<uint64_t> dropped_lines_{0};
};

/// One line as it is written, with its newline.
std::string format_log_line(bool json, int64_t wall_ms, LogLevel level, std::string_view line);
/// Whether a write to it wouldn't wait.
bool is_writable(int descriptor);
/// False when the name is none of error, warn, info, debug.
bool parse_log_level(std::string_view name, LogLevel& level);

}  // namespace raftd::io::asio
