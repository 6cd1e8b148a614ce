// Makes, removes and closes files, one after the other. Apart from the pool, since the log may be waiting for
// a segment that is made here: queued after reads and archives, that took more than a second on busy
// processors, and every append waited with it. A file's zeros are written in pieces, paced by the log's
// growth.
#pragma once

#include "io/asio/file_remover.h"
#include "io/asio/threads.h"

namespace raftd::io::asio {

class FileThread {
public:
    FileThread(CompletionQueue& completions, FileTable& table, FileRemover& remover, ThreadStats& stats,
               std::string data_dir);
    /// Ends after the piece at hand; what is queued is dropped, a half-made file removed.
    ~FileThread();

    void enqueue(DiskRequestPtr request);
    /// The caller is waiting for the last file that was requested.
    void expedite();

private:
    void run();
    void execute(DiskRequest& request);
    void create(DiskRequest& request);
    bool recycle(DiskRequest& request);
    /// Removes `left_`. Returns errno; 0 if there is no such file any more.
    int remove_leftover();
    void preallocate(DiskRequest& request);
    int write_zeros(DiskRequest& request, uint64_t bytes);
    /// When the next piece is due if one of `piece_bytes` was due at `due_ns`.
    int64_t next_due(int64_t due_ns, uint64_t piece_bytes);
    /// Returns earlier after expedite(), or when the thread has to end.
    void wait_until(int64_t due_ns);

    CompletionQueue& completions_;
    FileTable& table_;
    FileRemover& remover_;
    ThreadStats& stats_;
    const std::string data_dir_;
    std::mutex mutex_;
    std::condition_variable work_available_;
    std::deque<DiskRequestPtr> queue_;
    std::string leftover_path_;         // what a creation that failed couldn't remove
    int64_t rate_window_start_ns_ = 0;  // what the disk thread writes a second, as last seen
    uint64_t rate_window_start_bytes_ = 0, bytes_per_second_ = 0;
    std::atomic<bool> stopping_ = false, is_expedited_ = false;
    std::thread thread_;  // last
};

}  // namespace raftd::io::asio
