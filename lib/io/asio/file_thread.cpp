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

// Small chunks delay a sync of the log only slightly. They are written at four times the log's growth rate,
// or at full speed while the log is idle, because a full log may be waiting for this file.
constexpr uint64_t kFillStepBytes = 256u << 10;
constexpr uint64_t kFillRateMin = 32u << 20;
constexpr uint64_t kFillFactor = 4;
constexpr int64_t kDiskIdleNs = 5'000'000;
constexpr int64_t kRateWindowNs = 50'000'000;
constexpr int64_t kSecondNs = 1'000'000'000;

}  // namespace

FileThread::FileThread(CompletionQueue& completions, FileTable& table, FileRemover& remover, ThreadStats& stats,
                       const Directory* data_dir)
    : completions_(completions),
      table_(table),
      remover_(remover),
      stats_(stats),
      data_dir_(data_dir),
      thread_(start_thread("raftd-files", [this] { run(); })) {}

FileThread::~FileThread() {
    {
        std::lock_guard lock(mutex_);
        stopping_ = true;
    }
    work_available_.notify_one();
    thread_.join();
}

void FileThread::enqueue(DiskRequestPtr request) {
    {
        std::lock_guard lock(mutex_);
        if (request->kind == DiskRequest::Kind::create) is_expedited_ = false;  // applied to the previous file
        queue_.push_back(std::move(request));
    }
    work_available_.notify_one();
}

void FileThread::expedite() {
    if (is_expedited_) return;
    {
        std::lock_guard lock(mutex_);
        is_expedited_ = true;
    }
    work_available_.notify_one();
}

void FileThread::run() {
    for (;;) {
        DiskRequestPtr request;
        {
            std::unique_lock lock(mutex_);
            work_available_.wait(lock, [this] { return stopping_ || !queue_.empty(); });
            if (stopping_) return;
            request = std::move(queue_.front());
            queue_.pop_front();
        }

        execute(*request);
        request->file.reset();
        completions_.push(std::move(request));
    }
}

void FileThread::execute(DiskRequest& request) {
    switch (request.kind) {
        case DiskRequest::Kind::create: create(request); break;
        case DiskRequest::Kind::remove:
            request.error = remover_.remove(locate(data_dir_, request.path));
            // A missing file may have been removed by an earlier attempt whose sync failed.
            if (request.error == 0 || request.error == ENOENT)
                if (const int error_number = posix::sync_dir(locate(data_dir_, request.path).parent());
                    error_number != 0)
                    request.error = error_number;
            break;
        case DiskRequest::Kind::free_bytes: break;
        case DiskRequest::Kind::close: return;  // releasing the request's file closes it
        case DiskRequest::Kind::write:
        case DiskRequest::Kind::job: UNREACHABLE();
    }

    // Refresh after every file, because a fast log uses many segments per second and admission control
    // depends on this value.
    if (data_dir_ != nullptr) stats_.free_space.refresh(data_dir_->descriptor());
    stats_.free_bytes_at_ns = monotonic_ns();
}

/// Recycles the old file. Each step is synced before the next, so a crash leaves the old file, the new file,
/// or a file that is named as unfinished. Returns true if the request is finished, successfully or with
/// `request.error` set. Returns false if recycling failed and the old file has been removed, so that the
/// caller must create a new file.
bool FileThread::recycle(DiskRequest& request) {
    const posix::Location old_file = locate(data_dir_, request.old_path), new_file = locate(data_dir_, request.path);
    const posix::Location unfinished = locate(data_dir_, request.path + kUnfinishedSuffix), dir = new_file.parent();

    int error_number = 0;
    const int descriptor = posix::open_file(old_file, O_RDWR, error_number);
    if (descriptor >= 0) request.file = std::make_shared<OpenFile>(descriptor, request.path);
    if (error_number == 0 && !posix::has_size_and_single_link(descriptor, request.bytes)) error_number = EINVAL;

    // The file has the unfinished name until its first bytes are zeroed and durable.
    if (error_number == 0) error_number = posix::try_rename(old_file, unfinished);
    if (error_number == 0) error_number = posix::sync_dir(dir);
    if (error_number == 0)
        error_number = posix::write_at(descriptor, 0, posix::zeros().first(request.zeroed_bytes)).error;
    if (error_number == 0) error_number = posix::sync_all(descriptor, request.path);

    if (error_number == 0) error_number = posix::try_rename(unfinished, new_file);
    if (error_number == 0) error_number = posix::sync_dir(dir);
    if (error_number == 0) {
        request.created_file = table_.add(request.file);
        return true;
    }

    // It is not known which name the file has now, so remove all three.
    request.file.reset();
    leftover_path_ = request.path;
    request.error = remove_leftover();
    for (const std::string& leftover : {request.old_path, unfinished.path})
        if (const int failure = remove_if_present(leftover); failure != 0) request.error = failure;
    if (request.error == 0) request.error = posix::sync_dir(dir);
    return request.error != 0;
}

int FileThread::remove_if_present(const std::string& path) {
    const int error_number = posix::unlink_file(locate(data_dir_, path));
    return error_number == ENOENT ? 0 : error_number;
}

int FileThread::remove_leftover() {
    const int error_number = leftover_path_.empty() ? 0 : remove_if_present(leftover_path_);
    if (error_number == 0) leftover_path_.clear();
    return error_number;
}

void FileThread::create(DiskRequest& request) {
    // Recovery tolerates a partially created segment at the end of the log, but not in the middle.
    request.error = remove_leftover();
    if (request.error != 0) return;

    if (!request.old_path.empty() && recycle(request)) return;

    const posix::Location file = locate(data_dir_, request.path);
    int descriptor = posix::open_file(file, O_RDWR | O_CREAT | O_EXCL, request.error);
    if (descriptor < 0) return;
    request.file = std::make_shared<OpenFile>(descriptor, request.path);

    preallocate(request);
    if (request.error == 0) request.error = posix::sync_all(descriptor, request.path);
    if (request.error == 0) request.error = posix::sync_dir(file.parent());
    if (request.error == 0) {
        request.created_file = table_.add(request.file);
        return;
    }

    leftover_path_ = request.path;
    remove_leftover();
}

void FileThread::preallocate(DiskRequest& request) {
    const int descriptor = request.file->descriptor;
    int64_t due_ns = monotonic_ns();

    while (request.bytes_done < request.bytes && request.error == 0) {
        if (is_expedited_ || stopping_) break;
        const uint64_t piece = std::min<uint64_t>(request.bytes - request.bytes_done, kFillStepBytes);
        request.error = write_zeros(request, piece);
        request.bytes_done += piece;
        due_ns = next_due(due_ns, piece);
        if (request.bytes_done < request.bytes) wait_until(due_ns);
    }

    request.file->disable_direct_io();  // glibc may emulate fallocate with single-byte writes
    if (request.bytes_done >= request.bytes || request.error != 0) return;
    // Only allocate the rest. That makes later syncs slower, but all appends are waiting for this file.
    request.file->unwritten = {request.bytes_done, request.bytes};
    request.error = stopping_ ? ECANCELED
                              : ::posix_fallocate(descriptor, static_cast<off_t>(request.bytes_done),
                                                  static_cast<off_t>(request.bytes - request.bytes_done));
}

/// Uses direct I/O if possible. Buffered writes took twice as long under CPU load, so the next segment was
/// not ready in time and appends stalled.
int FileThread::write_zeros(DiskRequest& request, uint64_t bytes) {
    int descriptor = request.file->descriptor;
    ByteView piece = posix::zeros().first(bytes);
    const int error_number = bytes % kDirectAlign == 0 ? request.file->write_direct(request.bytes_done, piece) : EINVAL;
    if (error_number != EINVAL) return error_number;

    request.file->disable_direct_io();
    if (int error = posix::write_at(descriptor, request.bytes_done, piece).error; error != 0) return error;

    // Write back each chunk before the next, so that a sync of the log never waits for a whole segment of
    // dirty zeros. Check the result here, because the final fsync() will not report the error again.
    const int sync_result =
        ::sync_file_range(descriptor, static_cast<off_t>(request.bytes_done), static_cast<off_t>(bytes),
                          SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER);
    return sync_result != 0 && (errno == EIO || errno == ENOSPC) ? errno : 0;
}

int64_t FileThread::next_due(int64_t due_ns, uint64_t piece_bytes) {
    const int64_t now = monotonic_ns();
    if (const int64_t elapsed_ns = now - rate_window_start_ns_; elapsed_ns > kRateWindowNs) {
        const uint64_t written = stats_.write_bytes;
        bytes_per_second_ = (written - rate_window_start_bytes_) * kSecondNs / static_cast<uint64_t>(elapsed_ns);
        rate_window_start_ns_ = now;
        rate_window_start_bytes_ = written;
    }

    if (!stats_.writing && now - stats_.written_at_ns.load() > kDiskIdleNs) return now;
    const uint64_t rate = std::max(kFillRateMin, kFillFactor * bytes_per_second_);
    // Schedule from the due time rather than from now, to catch up after delays.
    return due_ns + static_cast<int64_t>(piece_bytes * kSecondNs / rate);
}

void FileThread::wait_until(int64_t due_ns) {
    std::unique_lock lock(mutex_);
    const std::chrono::nanoseconds remaining(due_ns - monotonic_ns());
    work_available_.wait_for(lock, remaining, [this] { return stopping_ || is_expedited_; });
}

}  // namespace raftd::io::asio
