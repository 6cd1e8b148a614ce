// What goes from the loop thread to another thread and comes back. A request is made and destroyed
// on the loop thread, so it may hold counted slices; the other thread reads and writes bytes through it, and
// never copies or drops a slice. CompletionQueue is the way back.
#pragma once

#include <memory>
#include <mutex>
#include <string>
#include <vector>

#include "io/asio/file_table.h"
#include "io/world.h"

namespace raftd::io::asio {

struct DiskRequest {
    enum class Kind : uint8_t { write, create, remove, job, close, free_bytes };

    Kind kind = Kind::write;
    WorkQueue work_queue = WorkQueue::read;
    Token token{};
    uint64_t offset = 0;
    uint64_t bytes = 0;              // of create
    uint64_t zeroed_bytes = 0;       // of those, at the beginning, where `old` is made into it
    std::shared_ptr<OpenFile> file;  // dropped by the thread that did the work
    std::vector<Slice> parts;        // of write
    std::string path, old_path;
    std::unique_ptr<Job> job;
    // the answer
    int error = 0;
    uint64_t bytes_done = 0;
    FileId created_file = kNoFile;

    bool is_internal() const { return kind == Kind::close || kind == Kind::free_bytes; }
};
using DiskRequestPtr = std::unique_ptr<DiskRequest>;

/// Many threads put, the loop takes all at once. The descriptor becomes readable on the edge from empty to
/// non-empty only: a busy loop pays no system call for a completion.
class CompletionQueue {
public:
    CompletionQueue();
    ~CompletionQueue();
    CompletionQueue(const CompletionQueue&) = delete;
    CompletionQueue& operator=(const CompletionQueue&) = delete;

    void push(DiskRequestPtr request);
    /// Loop thread. Swaps everything out into `into`, which must be empty.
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
