#include "io/asio/threads.h"

#include <pthread.h>
#include <signal.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>

#include "base/check.h"
#include "io/asio/posix.h"

namespace raftd::io::asio {
namespace {

constexpr int64_t kFreeBytesEveryNs = 1'000'000'000;
void note_free_bytes(ThreadStats& stats, int descriptor, int64_t now_ns) {
    if (now_ns - stats.free_bytes_at_ns.load() < kFreeBytesEveryNs) return;
    stats.room.look(descriptor);
    stats.free_bytes_at_ns = now_ns;
}

/// The first write to a block changes the file's metadata, and its sync waits for the disk twice. A burst
/// leaves up to a segment of such blocks, so the small writes that follow it pay for many of them at once.
/// These blocks read as zeros already: it makes no difference to the content if this fails.
void fill_ahead(OpenFile& file) {
    auto& [from, to] = file.unwritten;
    if (from >= to) return;
    const ByteView zeros = posix::zeros().first(std::min<uint64_t>(to - from, posix::zeros().size()));
    (void)file.write_direct(from, zeros);
    from += zeros.size();
}

/// Lets all other work go first on this machine's processors and disk.
void be_polite() {
    auto thread_id = static_cast<id_t>(::syscall(SYS_gettid));
    ::setpriority(PRIO_PROCESS, thread_id, 10);
    constexpr int kOfThread = 1, kBestEffortLowest = (2 << 13) | 7;
    ::syscall(SYS_ioprio_set, kOfThread, thread_id, kBestEffortLowest);
}

}  // namespace

int64_t monotonic_ns() {
    return std::chrono::duration_cast<std::chrono::nanoseconds>(
               std::chrono::steady_clock::now().time_since_epoch())
        .count();
}

std::thread start_thread(const char* name, std::function<void()> body) {
    sigset_t all, before;
    sigfillset(&all);
    ::pthread_sigmask(SIG_SETMASK, &all, &before);
    const auto restore = [](sigset_t* mask) { ::pthread_sigmask(SIG_SETMASK, mask, nullptr); };
    const std::unique_ptr<sigset_t, decltype(restore)> guard(&before, restore);  // std::thread may throw
    return std::thread([name, body = std::move(body)] {
        ::pthread_setname_np(::pthread_self(), name);
        body();
    });
}

DiskThread::DiskThread(CompletionQueue& done, ThreadStats& stats)
    : done_(done), stats_(stats), thread_(start_thread("raftd-disk", [this] { run(); })) {}

DiskThread::~DiskThread() {
    {
        std::lock_guard lock(mutex_);
        stopping_ = true;
    }
    work_.notify_one();
    thread_.join();
}

void DiskThread::put(RequestPtr request) {
    bool was_empty = false;
    {
        std::lock_guard lock(mutex_);
        was_empty = queue_.empty();
        queue_.push_back(std::move(request));
    }
    if (was_empty) work_.notify_one();
}

void DiskThread::run() {
    std::vector<RequestPtr> taken;
    for (;;) {
        {
            std::unique_lock lock(mutex_);
            work_.wait(lock, [this] { return stopping_ || !queue_.empty(); });
            if (queue_.empty()) return;
            taken.swap(queue_);
        }
        for (RequestPtr& request : taken) {
            stats_.writing = true;
            carry_out(*request);
            stats_.writing = false;
            request->file.reset();
            done_.put(std::move(request));
        }
        taken.clear();
    }
}

void DiskThread::carry_out(Request& request) {
    CHECK(request.kind == Request::Kind::write);
    if (!request.file) {
        request.error = EBADF;
        return;
    }
    std::array<iovec, 64> few;
    std::vector<iovec> many;
    std::span<iovec> parts(few);
    if (request.parts.size() > few.size()) {
        many.resize(request.parts.size());
        parts = many;
    }
    size_t count = 0;
    for (const Slice& part : request.parts)
        if (!part.empty()) parts[count++] = {part.data(), part.size()};
    const FileResult written = write(*request.file, request.offset, parts.first(count));
    request.error = written.error;
    request.done = written.bytes;
    stats_.written_at_ns = monotonic_ns();
    stats_.write_bytes += written.bytes;
    if (request.error == 0) {
        int64_t before = monotonic_ns();
        request.error = posix::sync_data(request.file->descriptor, request.file->path);
        int64_t after = monotonic_ns();
        stats_.written_at_ns = after;
        ++stats_.syncs;
        stats_.sync_ns += static_cast<uint64_t>(after - before);
        note_free_bytes(stats_, request.file->descriptor, after);
        if (posix::is_removed(request.file->descriptor)) request.error = ENOENT;
    }
}

FileResult DiskThread::write(OpenFile& file, uint64_t offset, std::span<iovec> parts) {
    uint64_t bytes = 0;
    for (const iovec& part : parts) bytes += part.iov_len;
    const bool small = bytes <= kSmallBytes, fresh = offset + bytes > file.unwritten.from;
    if (fresh) file.unwritten.from = offset + bytes;
    const int failed = small ? direct_.write(file, offset, parts) : EINVAL;
    if (failed == 0 && fresh) fill_ahead(file);
    // A disk that fails is left to the sync, which ends the process whatever the size of the write.
    if (failed != EINVAL && failed != EIO) {
        ++stats_.write_calls;
        return {failed, failed == 0 ? bytes : 0};
    }
    file.use_cache();
    uint64_t calls = 0;
    const FileResult written = posix::write_parts_at(file.descriptor, offset, parts, calls);
    stats_.write_calls += calls;
    return written;
}

PoolThread::PoolThread(CompletionQueue& done, Files& files, const char* name)
    : done_(done), files_(files), thread_(start_thread(name, [this] { run(); })) {}

PoolThread::~PoolThread() {
    {
        std::lock_guard lock(mutex_);
        stopping_ = true;
    }
    work_.notify_one();
    thread_.join();
}

void PoolThread::put(RequestPtr request) {
    const auto queue = static_cast<size_t>(request->lane);
    {
        std::lock_guard lock(mutex_);
        queues_[queue].push_back(std::move(request));
    }
    work_.notify_one();
}

/// From the queue whose turn it is; null when all are empty.
RequestPtr PoolThread::next() {
    for (size_t i = 1; i <= kLanes; ++i) {
        const size_t at = (turn_ + i) % kLanes;
        if (queues_[at].empty()) continue;
        turn_ = at;
        RequestPtr request = std::move(queues_[at].front());
        queues_[at].pop_front();
        return request;
    }
    return nullptr;
}

void PoolThread::run() {
    be_polite();
    std::unique_lock lock(mutex_);
    while (!stopping_) {
        RequestPtr request = next();
        if (!request) {
            work_.wait(lock);
            continue;
        }
        lock.unlock();
        request->job->run(files_);
        done_.put(std::move(request));
        lock.lock();
    }
}

}  // namespace raftd::io::asio
