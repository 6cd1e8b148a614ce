// Frees the blocks of removed files gradually. Many file systems discard freed blocks immediately, which
// stalls a sync of the log (about 40 ms for an archive).
#pragma once

#include "io/asio/threads.h"

namespace raftd::io::asio {

/// Unlinks files immediately but truncates large ones in steps, on a thread that starts on first use.
class FileRemover {
public:
    static constexpr uint64_t kTruncateStepBytes = 1u << 20;
    /// The maximum number of files being truncated, each of which holds a descriptor. Further files are freed
    /// at once.
    static constexpr size_t kFilesMax = 8;

    explicit FileRemover(ThreadStats& stats) : stats_(stats) {}
    /// Frees all remaining files at once.
    ~FileRemover();

    /// Unlinks `file` and returns 0 or an errno value. Skips the gradual truncation if the log is idle, disk
    /// space is low, or the file is open elsewhere or has another hard link. Thread-safe.
    int remove(const posix::Location& file);

private:
    struct UnlinkedFile {
        std::unique_ptr<OpenFile> file;
        uint64_t bytes = 0;
    };
    bool is_log_active() const;
    bool has_capacity();
    void enqueue(UnlinkedFile& unlinked);
    void run();
    bool truncate_step(UnlinkedFile& unlinked) const;

    ThreadStats& stats_;
    std::mutex mutex_;
    std::condition_variable work_available_;
    std::deque<UnlinkedFile> files_;
    bool stopping_ = false;
    std::thread thread_;
};

}  // namespace raftd::io::asio
