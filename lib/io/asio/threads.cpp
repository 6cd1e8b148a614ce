#include "io/asio/threads.h"

#include <pthread.h>
#include <sched.h>
#include <signal.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <system_error>

#include "base/check.h"
#include "io/asio/posix.h"

namespace raftd::io::asio {
namespace {

constexpr int64_t kFreeBytesIntervalNs = 1'000'000'000;
void maybe_refresh_free_space(ThreadStats& stats, int descriptor, int64_t now_ns) {
    if (now_ns - stats.free_bytes_at_ns.load() < kFreeBytesIntervalNs) return;
    stats.free_space.refresh(descriptor);
    stats.free_bytes_at_ns = now_ns;
}

/// Writes zeros to allocated but unwritten blocks ahead of the log. The first write to such a block changes
/// the file's metadata, so its sync waits for the disk twice. A burst can leave up to a segment of these
/// blocks, and filling many at once amortizes the cost. Failure is harmless because the blocks already read
/// as zeros.
void zero_fill_ahead(OpenFile& file) {
    auto& [from, to] = file.unwritten;
    if (from >= to) return;
    const ByteView zeros = posix::zeros().first(std::min<uint64_t>(to - from, posix::zeros().size()));
    (void)file.write_direct(from, zeros);
    from += zeros.size();
}

/// Makes the calling thread yield the CPU to threads that wake up. Whatever its priority, a thread may otherwise finish
/// its time slice first, and an append passes through several threads. Since Linux 6.12, a thread with a shorter slice
/// preempts one with a longer slice. The share of the CPU is unchanged, and older kernels ignore the setting.
void lengthen_time_slice() {
    constexpr uint64_t kSliceNs = 5'000'000;  // the default is at most 3 ms
    struct {
        uint32_t size, policy;
        uint64_t flags;
        int32_t nice;
        uint32_t priority;
        uint64_t runtime_ns, deadline_ns, period_ns;
    } attributes{};  // struct sched_attr, which glibc declares only since version 2.41
    if (::syscall(SYS_sched_getattr, 0, &attributes, sizeof attributes, 0) != 0 || attributes.policy != SCHED_OTHER)
        return;
    attributes.runtime_ns = kSliceNs;
    ::syscall(SYS_sched_setattr, 0, &attributes, 0);
}

/// Lowers the CPU and I/O priority of the calling thread.
void lower_thread_priority() {
    auto thread_id = static_cast<id_t>(::syscall(SYS_gettid));
    ::setpriority(PRIO_PROCESS, thread_id, 10);
    lengthen_time_slice();
    constexpr int kIoprioWhoProcess = 1, kBestEffortLowest = (2 << 13) | 7;
    ::syscall(SYS_ioprio_set, kIoprioWhoProcess, thread_id, kBestEffortLowest);
}

}  // namespace

int64_t monotonic_ns() {
    return std::chrono::duration_cast<std::chrono::nanoseconds>(std::chrono::steady_clock::now().time_since_epoch())
        .count();
}

std::thread start_thread(const char* name, std::function<void()> body) {
    sigset_t all, old_mask;
    sigfillset(&all);
    ::pthread_sigmask(SIG_SETMASK, &all, &old_mask);

    const auto restore = [](sigset_t* mask) { ::pthread_sigmask(SIG_SETMASK, mask, nullptr); };
    const std::unique_ptr<sigset_t, decltype(restore)> guard(&old_mask, restore);  // std::thread may throw
    try {
        return std::thread([name, body = std::move(body)] {
            ::pthread_setname_np(::pthread_self(), name);
            body();
        });
    } catch (const std::system_error& failure) {
        throw std::system_error(failure.code(), std::string("cannot start the thread ") + name);
    }
}

DiskThread::DiskThread(CompletionQueue& completions, ThreadStats& stats) : completions_(completions), stats_(stats) {
    ::sem_init(&work_available_, 0, 0);
    thread_ = start_thread("raftd-disk", [this] { run(); });
}

DiskThread::~DiskThread() {
    ::sem_post(&work_available_);
    thread_.join();
    ::sem_destroy(&work_available_);
}

void DiskThread::enqueue(DiskRequestPtr request) {
    bool was_empty = false;
    {
        std::lock_guard lock(mutex_);
        was_empty = queue_.empty();
        queue_.push_back(std::move(request));
    }
    if (was_empty) ::sem_post(&work_available_);
}

void DiskThread::run() {
    std::vector<DiskRequestPtr> batch;
    for (;;) {
        if (::sem_wait(&work_available_) != 0) continue;  // EINTR
        {
            std::lock_guard lock(mutex_);
            // Only the destructor posts the semaphore while the queue is empty.
            if (queue_.empty()) return;
            batch.swap(queue_);
        }

        for (DiskRequestPtr& request : batch) {
            stats_.writing = true;
            execute(*request);
            stats_.writing = false;
            request->file.reset();
            completions_.push(std::move(request));
        }
        batch.clear();
    }
}

/// Writes the parts of `request` and syncs the file. Stores the outcome in `request`.
void DiskThread::execute(DiskRequest& request) {
    CHECK(request.kind == DiskRequest::Kind::write);
    if (!request.file) {
        request.error = EBADF;
        return;
    }

    std::array<iovec, 64> inline_parts;
    std::vector<iovec> heap_parts;
    std::span<iovec> parts(inline_parts);
    if (request.parts.size() > inline_parts.size()) {
        heap_parts.resize(request.parts.size());
        parts = heap_parts;
    }
    size_t count = 0;
    for (const Slice& part : request.parts)
        if (!part.empty()) parts[count++] = {part.data(), part.size()};

    const FileResult written = write(*request.file, request.offset, parts.first(count));
    request.error = written.error;
    request.bytes_done = written.bytes;
    stats_.written_at_ns = monotonic_ns();
    stats_.write_bytes += written.bytes;

    if (request.error == 0) {
        int64_t start_ns = monotonic_ns();
        request.error = posix::sync_data(request.file->descriptor, request.file->path);
        int64_t end_ns = monotonic_ns();
        stats_.written_at_ns = end_ns;
        ++stats_.syncs;
        stats_.sync_ns += static_cast<uint64_t>(end_ns - start_ns);
        maybe_refresh_free_space(stats_, request.file->descriptor, end_ns);

        // Data in a file that was unlinked is lost when the process exits, so the write must not count as durable.
        if (posix::is_unlinked(request.file->descriptor)) request.error = ENOENT;
    }
}

FileResult DiskThread::write(OpenFile& file, uint64_t offset, std::span<iovec> parts) {
    uint64_t bytes = 0;
    for (const iovec& part : parts) bytes += part.iov_len;

    const bool is_small = bytes <= kDirectWriteBytesMax, is_first_write = offset + bytes > file.unwritten.from;
    if (is_first_write) file.unwritten.from = offset + bytes;
    const int error_number = is_small ? direct_writer_.write(file, offset, parts) : EINVAL;
    if (error_number == 0 && is_first_write) zero_fill_ahead(file);

    // After EIO, fall back to a buffered write, so that a failing disk is fatal at the sync for any write
    // size.
    if (error_number != EINVAL && error_number != EIO) {
        ++stats_.write_calls;
        return {error_number, error_number == 0 ? bytes : 0};
    }

    file.disable_direct_io();
    uint64_t calls = 0;
    const FileResult written = posix::write_parts_at(file.descriptor, offset, parts, calls);
    stats_.write_calls += calls;
    return written;
}

PoolThread::PoolThread(CompletionQueue& completions, Files& files, const char* name)
    : completions_(completions), files_(files), thread_(start_thread(name, [this] { run(); })) {}

PoolThread::~PoolThread() {
    {
        std::lock_guard lock(mutex_);
        stopping_ = true;
    }
    work_available_.notify_one();
    thread_.join();
}

void PoolThread::enqueue(DiskRequestPtr request) {
    const auto queue = static_cast<size_t>(request->work_queue);
    {
        std::lock_guard lock(mutex_);
        queues_[queue].push_back(std::move(request));
    }
    work_available_.notify_one();
}

/// Returns the next request in round-robin order, or nullptr if all queues are empty.
DiskRequestPtr PoolThread::take_next() {
    for (size_t i = 1; i <= kWorkQueueCount; ++i) {
        const size_t at = (last_queue_ + i) % kWorkQueueCount;
        if (queues_[at].empty()) continue;
        last_queue_ = at;
        DiskRequestPtr request = std::move(queues_[at].front());
        queues_[at].pop_front();
        return request;
    }
    return nullptr;
}

void PoolThread::run() {
    lower_thread_priority();
    std::unique_lock lock(mutex_);
    while (!stopping_) {
        DiskRequestPtr request = take_next();
        if (!request) {
            work_available_.wait(lock);
            continue;
        }

        lock.unlock();
        request->job->run(files_);
        completions_.push(std::move(request));
        lock.lock();
    }
}

}  // namespace raftd::io::asio
