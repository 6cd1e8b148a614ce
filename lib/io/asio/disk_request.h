// The requests that the loop thread passes to background threads, and the queue that returns them.
#pragma once

#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "io/asio/file_table.h"
#include "io/world.h"

namespace raftd::io::asio {

/// A disk operation or job with its result. A request is created and destroyed on the loop thread, so it may
/// hold reference-counted slices. The background thread may access their bytes but must never copy or destroy
/// a slice.
struct DiskRequest {
    enum class Kind : uint8_t { write, create, remove, job, close, free_bytes };

    Kind kind = Kind::write;
    WorkQueue work_queue = WorkQueue::read;
    Token token{};
    uint64_t offset = 0;
    uint64_t bytes = 0;              // create: the file size
    uint64_t zeroed_bytes = 0;       // create: the prefix to zero when recycling `old_path`
    std::shared_ptr<OpenFile> file;  // released by the background thread
    std::vector<Slice> parts;        // write: the data
    std::string path, old_path;
    std::unique_ptr<Job> job;
    // The result.
    int error = 0;
    uint64_t bytes_done = 0;
    FileId created_file = kNoFile;

    bool is_internal() const { return kind == Kind::close || kind == Kind::free_bytes; }
};
using DiskRequestPtr = std::unique_ptr<DiskRequest>;

/// Returns finished requests from any thread to the loop thread. The descriptor is signaled only when the
/// queue becomes non-empty, so most completions cost no system call under load.
class CompletionQueue {
public:
    CompletionQueue();
    ~CompletionQueue();
    CompletionQueue(const CompletionQueue&) = delete;
    CompletionQueue& operator=(const CompletionQueue&) = delete;

    void push(DiskRequestPtr request);
    /// Moves all finished requests to `into`, which must be empty. Call only on the loop thread.
    void take_all(std::vector<DiskRequestPtr>& into);
    int descriptor() const { return descriptor_; }
    uint64_t wakeups();

private:
    std::mutex mutex_;
    std::vector<DiskRequestPtr> completed_;
    uint64_t wakeups_ = 0;
    int descriptor_;
};

}  // namespace raftd::io::asio
