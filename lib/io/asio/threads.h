// Threads beside the loop. DiskThread writes and syncs strictly in order, so that a sync covers all that was
// written before it. PoolThread does work that isn't urgent, at low priority: jobs, each lane in order, lanes
// in turn (lib/io/worker.h says which have a thread of their own). Files are made and removed by another
// (lib/io/asio/file_thread.h), and a last one frees their blocks (lib/io/asio/file_remover.h).
#pragma once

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

/// What the threads tell about themselves; any thread may read it.
struct ThreadStats {
    std::atomic<uint64_t> write_calls{0}, write_bytes{0}, syncs{0}, sync_ns{0};
    std::atomic<bool> writing{false};
    std::atomic<int64_t> written_at_ns{0};  // when the disk thread last ended a write
    posix::FreeSpace free_space;
    std::atomic<int64_t> free_bytes_at_ns{0};
};

class DiskThread {
public:
    /// A write of at most this size goes past the page cache, which makes its sync cheaper. Larger ones come
    /// when the log grows fast; they stay in the cache, where archiving and readers will soon look for them.
    static constexpr uint64_t kDirectWriteBytesMax = 64u << 10;

    DiskThread(CompletionQueue& completions, ThreadStats& stats);
    /// Carries out what is queued, then ends.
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
    std::condition_variable work_available_;
    std::vector<DiskRequestPtr> queue_;
    bool stopping_ = false;
    std::thread thread_;  // last: it uses the others
};

class PoolThread {
public:
    PoolThread(CompletionQueue& completions, Files& files, const char* name);
    /// Ends after the piece of work at hand; what is queued is dropped.
    ~PoolThread();

    void enqueue(DiskRequestPtr request);

private:
    DiskRequestPtr take_next();
    void run();

    CompletionQueue& completions_;
    Files& files_;
    std::mutex mutex_;
    std::condition_variable work_available_;
    std::array<std::deque<DiskRequestPtr>, kWorkQueueCount> queues_;  // one a lane
    size_t last_queue_ = 0;
    bool stopping_ = false;
    std::thread thread_;  // last
};

int64_t monotonic_ns();
/// Starts a thread that no signal is delivered to.
std::thread start_thread(const char* name, std::function<void()> body);

}  // namespace raftd::io::asio
