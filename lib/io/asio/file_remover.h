// Gives the blocks of removed files back to the file system a few at a time. Many file systems discard them
// on the disk right then, and a sync of the log waits behind that: 40 ms for an archive. The name goes at
// once, so only the free space shows a difference. Has a thread of its own from the first large file on.
#pragma once

#include "io/asio/threads.h"

namespace raftd::io::asio {

class FileRemover {
public:
    static constexpr uint64_t kTruncateStepBytes = 1u << 20;
    /// Each takes a descriptor. If files are removed faster than they shrink, further ones go at once.
    static constexpr size_t kFilesMax = 8;

    explicit FileRemover(ThreadStats& stats) : stats_(stats) {}
    /// What is left goes at once.
    ~FileRemover();

    /// As unlink(2); returns errno, or 0. The blocks go at once too if the log isn't being written, the disk
    /// is short of room, or the file is open or has a name elsewhere. Any thread.
    int remove(const std::string& path);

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
