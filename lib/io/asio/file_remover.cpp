#include "io/asio/file_remover.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <csignal>

namespace raftd::io::asio {
namespace {

constexpr int64_t kLogIdleNs = 100'000'000;
// After each step, pause three times as long as the step took, to leave the disk to the log. The minimum is
// for journaling file systems, which discard blocks later, so that a step appears to take no time.
constexpr int64_t kShrinkPauseFactor = 3, kShrinkPauseMinNs = 2'000'000;

/// Tests for other users by taking a write lease, which only a file's sole user can get. A concurrent open()
/// signals the lease holder, so the lease uses a signal that is ignored.
bool is_open_elsewhere(int descriptor) {
    if (::fcntl(descriptor, F_SETSIG, SIGURG) != 0 || ::fcntl(descriptor, F_SETLEASE, F_WRLCK) != 0) return true;
    ::fcntl(descriptor, F_SETLEASE, F_UNLCK);
    return false;
}

}  // namespace

FileRemover::~FileRemover() {
    {
        std::lock_guard lock(mutex_);
        stopping_ = true;
    }
    work_available_.notify_one();
    if (thread_.joinable()) thread_.join();
}

int FileRemover::remove(const posix::Location& file) {
    // An open descriptor keeps the blocks allocated after the unlink, so that they can be freed in steps.
    UnlinkedFile unlinked;
    int ignored = 0;
    if (const int descriptor = is_log_active() && has_capacity() ? posix::open_file(file, O_WRONLY, ignored) : -1;
        descriptor >= 0) {
        unlinked.file = std::make_unique<OpenFile>(descriptor, file.path);
        unlinked.bytes = posix::size_of(descriptor).bytes;
    }
    if (const int error_number = posix::unlink_file(file); error_number != 0) return error_number;

    // The files awaiting truncation may hold at most a quarter of the free space in total.
    if (unlinked.bytes <= kTruncateStepBytes || unlinked.bytes > stats_.free_space.bytes / (4 * kFilesMax)) return 0;
    // Truncating would destroy the content of another hard link.
    if (!posix::is_unlinked(unlinked.file->descriptor)) return 0;

    // Without the sync, a power loss could bring the name back with a truncated file.
    if (posix::sync_dir(file.parent()) == 0) enqueue(unlinked);
    return 0;
}

bool FileRemover::is_log_active() const {
    return stats_.writing || monotonic_ns() - stats_.written_at_ns.load() < kLogIdleNs;
}

bool FileRemover::has_capacity() {
    std::lock_guard lock(mutex_);
    return files_.size() < kFilesMax;
}

void FileRemover::enqueue(UnlinkedFile& unlinked) {
    std::lock_guard lock(mutex_);
    if (files_.size() == kFilesMax) return;  // another thread took the last slot
    files_.push_back(std::move(unlinked));
    if (!thread_.joinable()) thread_ = start_thread("raftd-remove", [this] { run(); });
    work_available_.notify_one();
}

void FileRemover::run() {
    std::unique_lock lock(mutex_);
    for (int64_t elapsed_ns = 0;;) {
        work_available_.wait(lock, [this] { return stopping_ || !files_.empty(); });
        const std::chrono::nanoseconds pause(std::max(kShrinkPauseMinNs, kShrinkPauseFactor * elapsed_ns));
        if (work_available_.wait_for(lock, pause, [this] { return stopping_; })) return;

        UnlinkedFile& oldest = files_.front();  // push_back() keeps deque references valid
        lock.unlock();
        const int64_t start_ns = monotonic_ns();
        const bool more = truncate_step(oldest);
        elapsed_ns = more ? monotonic_ns() - start_ns : 0;
        if (!more) oldest.file.reset();

        lock.lock();
        if (!more) files_.pop_front();
    }
}

/// Truncates the file by one step. Returns false if the caller should close the file instead. A file that
/// another program has open, for example for a backup, is left intact.
bool FileRemover::truncate_step(UnlinkedFile& unlinked) const {
    if (unlinked.bytes <= kTruncateStepBytes || !is_log_active()) return false;
    if (is_open_elsewhere(unlinked.file->descriptor)) return false;
    unlinked.bytes = (unlinked.bytes - 1) / kTruncateStepBytes * kTruncateStepBytes;
    return ::ftruncate(unlinked.file->descriptor, static_cast<off_t>(unlinked.bytes)) == 0;
}

}  // namespace raftd::io::asio
