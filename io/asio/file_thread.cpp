#include "io/asio/file_thread.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstdio>

#include "base/check.h"
#include "io/asio/posix.h"
#include "io/disk.h"

namespace raftd::io::asio {
namespace {

// Pieces delay a sync of the log only a little. They come four times as fast as the log grows, or as fast as
// the disk can while nothing else is written to it: then a full log may be waiting for this very file.
constexpr uint64_t kPieceBytes = 256u << 10;
constexpr uint64_t kFillRateMin = 32u << 20;
constexpr uint64_t kFillFactor = 4;
constexpr int64_t kDiskIdleNs = 5'000'000;
constexpr int64_t kRateWindowNs = 50'000'000;
constexpr int64_t kSecondNs = 1'000'000'000;

}  // namespace

FileThread::FileThread(CompletionQueue& done, FileTable& table, Remover& remover, ThreadStats& stats,
                       std::string data_dir)
    : done_(done),
      table_(table),
      remover_(remover),
      stats_(stats),
      data_dir_(std::move(data_dir)),
      thread_(start_thread("raftd-files", [this] { run(); })) {}

FileThread::~FileThread() {
    {
        std::lock_guard lock(mutex_);
        stopping_ = true;
    }
    work_.notify_one();
    thread_.join();
}

void FileThread::put(RequestPtr request) {
    {
        std::lock_guard lock(mutex_);
        if (request->kind == Request::Kind::create) hurried_ = false;  // that was for the one before
        queue_.push_back(std::move(request));
    }
    work_.notify_one();
}

void FileThread::hurry() {
    if (hurried_) return;
    {
        std::lock_guard lock(mutex_);
        hurried_ = true;
    }
    work_.notify_one();
}

void FileThread::run() {
    for (;;) {
        RequestPtr request;
        {
            std::unique_lock lock(mutex_);
            work_.wait(lock, [this] { return stopping_ || !queue_.empty(); });
            if (stopping_) return;
            request = std::move(queue_.front());
            queue_.pop_front();
        }
        carry_out(*request);
        request->file.reset();
        done_.put(std::move(request));
    }
}

void FileThread::carry_out(Request& request) {
    switch (request.kind) {
        case Request::Kind::create: create(request); break;
        case Request::Kind::remove:
            request.error = remover_.remove(request.path);
            // One that isn't there may have been removed by a try whose sync failed.
            if (request.error == 0 || request.error == ENOENT)
                if (const int failed = posix::sync_dir(posix::parent_of(request.path)); failed != 0)
                    request.error = failed;
            break;
        case Request::Kind::free_bytes: break;
        case Request::Kind::close: return;  // dropping the descriptor is the work
        case Request::Kind::write:
        case Request::Kind::job: UNREACHABLE();
    }
    // Also after each file made: a fast log takes a segment many times a second, and admission depends on
    // this.
    stats_.room.look(data_dir_);
    stats_.free_bytes_at_ns = monotonic_ns();
}

/// Each step is synced before the next: after a crash there is the old file, the new one, or one whose name
/// says that it is unfinished. False: the old one doesn't fit, and is gone.
bool FileThread::renew(Request& request) {
    const std::string unfinished = request.path + kUnfinished, dir = posix::parent_of(request.path);
    int failed = 0;
    const int descriptor = posix::open_file(request.old, O_RDWR, failed);
    if (descriptor >= 0) request.file = std::make_shared<OpenFile>(descriptor, request.path);
    if (failed == 0 && !posix::is_alone(descriptor, request.bytes)) failed = EINVAL;
    if (failed == 0 && std::rename(request.old.c_str(), unfinished.c_str()) != 0) failed = errno;
    if (failed == 0) failed = posix::sync_dir(dir);
    if (failed == 0) failed = posix::write_at(descriptor, 0, posix::zeros().first(request.cleared)).error;
    if (failed == 0) failed = posix::sync_all(descriptor, request.path);
    if (failed == 0 && std::rename(unfinished.c_str(), request.path.c_str()) != 0) failed = errno;
    if (failed == 0) failed = posix::sync_dir(dir);
    if (failed == 0) {
        request.made = table_.add(request.file);
        return true;
    }
    request.file.reset();
    left_ = request.path;
    request.error = remove_left();
    for (const std::string& left : {request.old, unfinished})
        if (::unlink(left.c_str()) != 0 && errno != ENOENT) request.error = errno;
    if (request.error == 0) request.error = posix::sync_dir(dir);
    return request.error != 0;
}

int FileThread::remove_left() {
    if (!left_.empty() && ::unlink(left_.c_str()) != 0 && errno != ENOENT) return errno;
    left_.clear();
    return 0;
}

void FileThread::create(Request& request) {
    // A start can do with a half-made segment at the end of the log, but not with one in its middle.
    request.error = remove_left();
    if (request.error != 0) return;
    if (!request.old.empty() && renew(request)) return;
    int descriptor = posix::open_file(request.path, O_RDWR | O_CREAT | O_EXCL, request.error);
    if (descriptor < 0) return;
    request.file = std::make_shared<OpenFile>(descriptor, request.path);
    fill(request);
    if (request.error == 0) request.error = posix::sync_all(descriptor, request.path);
    if (request.error == 0) request.error = posix::sync_dir(posix::parent_of(request.path));
    if (request.error == 0) {
        request.made = table_.add(request.file);
        return;
    }
    left_ = request.path;
    remove_left();
}

void FileThread::fill(Request& request) {
    const int descriptor = request.file->descriptor;
    int64_t due_ns = monotonic_ns();
    while (request.done < request.bytes && request.error == 0 && !hurried_ && !stopping_) {
        const uint64_t piece = std::min<uint64_t>(request.bytes - request.done, kPieceBytes);
        request.error = write_zeros(request, piece);
        request.done += piece;
        due_ns = next_due(due_ns, piece);
        if (request.done < request.bytes) wait_until(due_ns);
    }
    request.file->use_cache();  // where a file system can't allocate, the C library writes single bytes
    if (request.done >= request.bytes || request.error != 0) return;
    // Syncs of what is merely allocated are slower, but every append waits for this file.
    request.file->unwritten = {request.done, request.bytes};
    request.error = stopping_ ? ECANCELED
                              : ::posix_fallocate(descriptor, static_cast<off_t>(request.done),
                                                  static_cast<off_t>(request.bytes - request.done));
}

/// Past the page cache where possible: through it, a piece took twice as long on busy processors, the next
/// segment wasn't ready when the log came to its end, and every append waited.
int FileThread::write_zeros(Request& request, uint64_t bytes) {
    int descriptor = request.file->descriptor;
    ByteView piece = posix::zeros().first(bytes);
    const int failed = bytes % kDirectAlign == 0 ? request.file->write_direct(request.done, piece) : EINVAL;
    if (failed != EINVAL) return failed;
    request.file->use_cache();
    if (int error = posix::write_at(descriptor, request.done, piece).error; error != 0) return error;
    // Sends each piece to the disk before the next is made: a sync of the log never waits behind a whole
    // segment of dirty zeros. If that fails, the fsync at the end won't say so again.
    const int sent =
        ::sync_file_range(descriptor, static_cast<off_t>(request.done), static_cast<off_t>(bytes),
                          SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER);
    return sent != 0 && (errno == EIO || errno == ENOSPC) ? errno : 0;
}

int64_t FileThread::next_due(int64_t due_ns, uint64_t piece_bytes) {
    const int64_t now = monotonic_ns();
    if (const int64_t since = now - rate_from_ns_; since > kRateWindowNs) {
        const uint64_t written = stats_.write_bytes;
        bytes_a_second_ = (written - rate_from_bytes_) * kSecondNs / static_cast<uint64_t>(since);
        rate_from_ns_ = now;
        rate_from_bytes_ = written;
    }
    if (!stats_.writing && now - stats_.written_at_ns.load() > kDiskIdleNs) return now;
    const uint64_t rate = std::max(kFillRateMin, kFillFactor * bytes_a_second_);
    // From when it was due, not from now: what was late is made up for.
    return due_ns + static_cast<int64_t>(piece_bytes * kSecondNs / rate);
}

void FileThread::wait_until(int64_t due_ns) {
    std::unique_lock lock(mutex_);
    const std::chrono::nanoseconds left(due_ns - monotonic_ns());
    work_.wait_for(lock, left, [this] { return stopping_ || hurried_; });
}

}  // namespace raftd::io::asio
