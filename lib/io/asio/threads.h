// The background threads for log writes and jobs. Separate threads create and remove files
// (lib/io/asio/file_thread.h) and free their blocks (lib/io/asio/file_remover.h).
#pragma once

#include <semaphore.h>

#include <array>
#include <atomic>
#include <condition_variable>
#include <deque>
#include <functional>
#include <mutex>
#include <thread>

#include "io/asio/direct_writer.h"
#include "io/asio/disk_request.h"
#include "io/asio/posix.h"

namespace raftd::io::asio {

/// Statistics that the background threads publish. Any thread may read them.
struct ThreadStats {
    std::atomic<uint64_t> write_calls{0}, write_bytes{0}, syncs{0}, sync_ns{0};
    std::atomic<bool> writing{false};
    std::atomic<int64_t> written_at_ns{0};  // when the disk thread last finished a write
    posix::FreeSpace free_space;
    std::atomic<int64_t> free_bytes_at_ns{0};
};

/// Writes and syncs strictly in order, so that each sync covers all earlier writes.
class DiskThread {
public:
    /// Writes up to this size use direct I/O, which makes their sync cheaper. Larger writes occur when the
    /// log grows quickly, and stay in the page cache because archiving and readers will need them soon.
    static constexpr uint64_t kDirectWriteBytesMax = 64u << 10;

    DiskThread(CompletionQueue& completions, ThreadStats& stats);
    /// Completes all queued requests and joins the thread.
    ~DiskThread();

    void enqueue(DiskRequestPtr request);

private:
    void run();
    void execute(DiskRequest& request);
    FileResult write(OpenFile& file, uint64_t offset, std::span<iovec> parts);

    CompletionQueue& completions_;
    ThreadStats& stats_;
    DirectWriter direct_writer_{kDirectWriteBytesMax};
    std::mutex mutex_;
    std::vector<DiskRequestPtr> queue_;
    // Posted each time that queue_ becomes non-empty, and once more to stop the thread. A condition variable would cost
    // one more system call per wakeup, and std::counting_semaphore spins with sched_yield().
    sem_t work_available_;
    std::thread thread_;
};

/// Runs jobs at low priority, in FIFO order within each WorkQueue and round-robin between queues.
class PoolThread {
public:
    PoolThread(CompletionQueue& completions, Files& files, const char* name);
    /// Waits for the current job, drops the queued jobs and joins the thread.
    ~PoolThread();

    void enqueue(DiskRequestPtr request);

private:
    DiskRequestPtr take_next();
    void run();

    CompletionQueue& completions_;
    Files& files_;
    std::mutex mutex_;
    std::condition_variable work_available_;
    std::array<std::deque<DiskRequestPtr>, kWorkQueueCount> queues_;  // indexed by WorkQueue
    size_t last_queue_ = 0;
    bool stopping_ = false;
    std::thread thread_;  // declared last because it uses the other members
};

int64_t monotonic_ns();
/// Starts a thread called `name` with all signals blocked. Throws std::system_error if the system refuses; see
/// lib/io/asio/resources.h.
std::thread start_thread(const char* name, std::function<void()> body);

}  // namespace raftd::io::asio
