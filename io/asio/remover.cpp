#include "io/asio/remover.h"

#include <fcntl.h>
#include <unistd.h>

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <csignal>

namespace raftd::io::asio {
namespace {

constexpr int64_t kLogIdleNs = 100'000'000;
// The log has the disk three times as long as a piece had it. A file system with a journal discards later, so
// there a piece seems to take no time.
constexpr int64_t kShrinkPauseFactor = 3, kShrinkPauseMinNs = 2'000'000;

/// Only the sole user of a file is granted a write lease. An open while the lease is held would raise a
/// signal here, so that is one that does nothing.
bool is_open_elsewhere(int descriptor) {
    if (::fcntl(descriptor, F_SETSIG, SIGURG) != 0 || ::fcntl(descriptor, F_SETLEASE, F_WRLCK) != 0)
        return true;
    ::fcntl(descriptor, F_SETLEASE, F_UNLCK);
    return false;
}

}  // namespace

Remover::~Remover() {
    {
        std::lock_guard lock(mutex_);
        stopping_ = true;
    }
    work_.notify_one();
    if (thread_.joinable()) thread_.join();
}

int Remover::remove(const std::string& path) {
    Going going;
    int ignored = 0;
    if (const int descriptor =
            log_is_written() && has_place() ? posix::open_file(path, O_WRONLY, ignored) : -1;
        descriptor >= 0) {
        going.file = std::make_unique<OpenFile>(descriptor, path);
        going.bytes = posix::size_of(descriptor).bytes;
    }
    if (::unlink(path.c_str()) != 0) return errno;
    // All that are held together take at most a quarter of what is free.
    if (going.bytes <= kPieceBytes || going.bytes > stats_.room.bytes / (4 * kFilesMax)) return 0;
    if (!posix::is_removed(going.file->descriptor)) return 0;
    // Without the sync, a power cut could bring the name back with a part of the file.
    if (posix::sync_dir(posix::parent_of(path)) == 0) take(going);
    return 0;
}

bool Remover::log_is_written() const {
    return stats_.writing || monotonic_ns() - stats_.written_at_ns.load() < kLogIdleNs;
}

bool Remover::has_place() {
    std::lock_guard lock(mutex_);
    return files_.size() < kFilesMax;
}

void Remover::take(Going& going) {
    std::lock_guard lock(mutex_);
    if (files_.size() == kFilesMax) return;  // another thread was quicker
    files_.push_back(std::move(going));
    if (!thread_.joinable()) thread_ = start_thread("raftd-remove", [this] { run(); });
    work_.notify_one();
}

void Remover::run() {
    std::unique_lock lock(mutex_);
    for (int64_t taken_ns = 0;;) {
        work_.wait(lock, [this] { return stopping_ || !files_.empty(); });
        const std::chrono::nanoseconds pause(std::max(kShrinkPauseMinNs, kShrinkPauseFactor * taken_ns));
        if (work_.wait_for(lock, pause, [this] { return stopping_; })) return;
        Going& oldest = files_.front();  // stays where it is when others are added
        lock.unlock();
        const int64_t began_ns = monotonic_ns();
        const bool more = shrink(oldest);
        taken_ns = more ? monotonic_ns() - began_ns : 0;
        if (!more) oldest.file.reset();
        lock.lock();
        if (!more) files_.pop_front();
    }
}

/// False: closing it does the rest. A program that has it open, to make a backup perhaps, keeps it whole.
bool Remover::shrink(Going& going) const {
    if (going.bytes <= kPieceBytes || !log_is_written()) return false;
    if (is_open_elsewhere(going.file->descriptor)) return false;
    going.bytes = (going.bytes - 1) / kPieceBytes * kPieceBytes;
    return ::ftruncate(going.file->descriptor, static_cast<off_t>(going.bytes)) == 0;
}

}  // namespace raftd::io::asio
