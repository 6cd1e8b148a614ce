// The thread that creates, removes and closes files. It is separate from the worker pool because appends may
// be waiting for a new segment, which took more than a second under CPU load when it was queued behind reads
// and archiving.
#pragma once

#include "io/asio/directory.h"
#include "io/asio/file_remover.h"
#include "io/asio/threads.h"

namespace raftd::io::asio {

/// Runs create, remove and close requests in order. Preallocates files in chunks, paced by the log's growth.
class FileThread {
public:
    FileThread(CompletionQueue& completions, FileTable& table, FileRemover& remover, ThreadStats& stats,
               const Directory* data_dir);
    /// Stops after the current chunk, drops queued requests and removes a partially created file.
    ~FileThread();

    void enqueue(DiskRequestPtr request);
    /// Stops pacing the latest create request, because the caller is waiting for that file.
    void expedite();

private:
    void run();
    void execute(DiskRequest& request);
    void create(DiskRequest& request);
    bool recycle(DiskRequest& request);
    /// Removes a file. Returns 0 if it no longer exists, and otherwise an errno value.
    int remove_if_present(const std::string& path);
    /// Removes `leftover_path_`. Returns 0 if the file no longer exists, and otherwise an errno value.
    int remove_leftover();
    void preallocate(DiskRequest& request);
    int write_zeros(DiskRequest& request, uint64_t bytes);
    /// Returns when the next chunk is due, given that a chunk of `piece_bytes` was due at `due_ns`.
    int64_t next_due(int64_t due_ns, uint64_t piece_bytes);
    /// Sleeps until `due_ns`, but returns early after expedite() or on shutdown.
    void wait_until(int64_t due_ns);

    CompletionQueue& completions_;
    FileTable& table_;
    FileRemover& remover_;
    ThreadStats& stats_;
    const Directory* const data_dir_;  // see locate()
    std::mutex mutex_;
    std::condition_variable work_available_;
    std::deque<DiskRequestPtr> queue_;
    std::string leftover_path_;         // a file that a failed create could not remove
    int64_t rate_window_start_ns_ = 0;  // for measuring the disk thread's write rate
    uint64_t rate_window_start_bytes_ = 0, bytes_per_second_ = 0;
    std::atomic<bool> stopping_ = false, is_expedited_ = false;
    std::thread thread_;  // declared last because it uses the other members
};

}  // namespace raftd::io::asio
