// Background jobs. A job may use only its own data and Files, and no clock, random numbers or network.
#pragma once

#include <array>
#include <memory>
#include <utility>

#include "io/disk.h"

namespace raftd::io {

/// The queue that a job runs on. `state`, `snapshot` and `transfer` share one thread in round-robin order.
/// Each of the others has its own thread: `read` because a caller is waiting and an archive sync can take 100
/// ms, `download` to write chunks received from other members, and `verify` to sync or verify entire files.
///
/// A job on `read` must be a short step, however large its file is. If one job delays a read of the log for longer than
/// the election timeout, the disk counts as hung and the member must not lead.
enum class WorkQueue : uint8_t { state, snapshot, transfer, read, download, verify };
inline constexpr size_t kWorkQueueCount = 6;

/// A unit of blocking work. run() is called on a worker thread.
class Job {
public:
    virtual ~Job() = default;
    virtual void run(Files& files) noexcept = 0;
    /// Called once on the loop thread after run() has returned. The job is then destroyed on that thread.
    virtual void on_done() = 0;
};

/// Runs jobs on background threads. Call its functions only on the loop thread.
class Worker {
public:
    virtual ~Worker() = default;
    /// Queues `job`. Jobs on the same queue run in FIFO order. The finished job is returned in
    /// Completed::job.
    virtual void enqueue(WorkQueue work_queue, std::unique_ptr<Job> job) = 0;

    /// Runs `work->run(files)`, which must not throw, on a worker thread. Then calls
    /// `callback(std::move(work))` on the loop thread.
    template <class Work, class Then>
    void submit(WorkQueue work_queue, std::unique_ptr<Work> work, Then callback) {
        struct CallbackJob final : Job {
            CallbackJob(std::unique_ptr<Work> work_in, Then callback_in, uint64_t& count_in)
                : work(std::move(work_in)), callback(std::move(callback_in)), count(count_in) {}
            void run(Files& files) noexcept override { work->run(files); }
            void on_done() override {
                ++count;
                callback(std::move(work));
            }
            std::unique_ptr<Work> work;
            Then callback;
            uint64_t& count;
        };

        ++submitted_jobs_[static_cast<size_t>(work_queue)];
        uint64_t& count = finished_jobs_[static_cast<size_t>(work_queue)];
        enqueue(work_queue, std::make_unique<CallbackJob>(std::move(work), std::move(callback), count));
    }

    /// Returns the number of calls of submit() for `work_queue`.
    uint64_t submitted_jobs(WorkQueue work_queue) const { return submitted_jobs_[static_cast<size_t>(work_queue)]; }
    /// Returns the number of jobs from submit() on `work_queue` whose callbacks have been called.
    uint64_t finished_jobs(WorkQueue work_queue) const { return finished_jobs_[static_cast<size_t>(work_queue)]; }

private:
    std::array<uint64_t, kWorkQueueCount> submitted_jobs_{}, finished_jobs_{};
};

}  // namespace raftd::io
