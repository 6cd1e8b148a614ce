// Work off the loop thread. A job sees only what it owns and Files: no clock, no randomness, no network.
#pragma once

#include <memory>
#include <utility>

#include "io/disk.h"

namespace raftd::io {

/// Jobs of the first three take turns; each of the others has a thread of its own. read: somebody waits for
/// it, and a sync of an archive may take a tenth of a second. parts: writes the parts that arrive of other
/// members' files, and mostly waits for the disk. check: checks every second such file, and syncs each.
enum class WorkQueue : uint8_t { state, compact, transfer, read, download, verify };
inline constexpr size_t kWorkQueueCount = 6;

class Job {
public:
    virtual ~Job() = default;
    virtual void run(Files& files) noexcept = 0;
    /// It has run: called once, on the loop thread, where the job is then destroyed.
    virtual void on_done() = 0;
};

class Worker {
public:
    virtual ~Worker() = default;
    /// FIFO within a lane. The job comes back in Completed::job.
    virtual void enqueue(WorkQueue work_queue, std::unique_ptr<Job> job) = 0;

    /// Runs `work->run(files)`, which must be noexcept; `then` gets it back on the loop thread.
    template <class Work, class Then>
    void submit(WorkQueue work_queue, std::unique_ptr<Work> work, Then callback) {
        struct CallbackJob final : Job {
            CallbackJob(std::unique_ptr<Work> work_in, Then callback_in)
                : work(std::move(work_in)), callback(std::move(callback_in)) {}
            void run(Files& files) noexcept override { work->run(files); }
            void on_done() override { callback(std::move(work)); }
            std::unique_ptr<Work> work;
            Then callback;
        };
        enqueue(work_queue, std::make_unique<CallbackJob>(std::move(work), std::move(callback)));
    }
};

}  // namespace raftd::io
