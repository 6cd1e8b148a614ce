#include "io/asio/disk_request.h"

#include <sys/eventfd.h>
#include <unistd.h>

#include "base/check.h"

namespace raftd::io::asio {

CompletionQueue::CompletionQueue() : descriptor_(::eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)) { CHECK_GE(descriptor_, 0); }

CompletionQueue::~CompletionQueue() { ::close(descriptor_); }

void CompletionQueue::push(DiskRequestPtr request) {
    bool was_empty = false;
    {
        std::lock_guard lock(mutex_);
        was_empty = completed_.empty();
        completed_.push_back(std::move(request));
        if (was_empty) ++wakeups_;
    }

    if (!was_empty) return;
    uint64_t one = 1;
    // This cannot block or fail, because the counter never approaches its limit.
    [[maybe_unused]] ssize_t written = ::write(descriptor_, &one, sizeof one);
}

void CompletionQueue::take_all(std::vector<DiskRequestPtr>& into) {
    // Reset the eventfd before the swap, so that a later push makes it readable again.
    uint64_t count = 0;
    [[maybe_unused]] ssize_t got = ::read(descriptor_, &count, sizeof count);
    std::lock_guard lock(mutex_);
    into.swap(completed_);
}

uint64_t CompletionQueue::wakeups() {
    std::lock_guard lock(mutex_);
    return wakeups_;
}

}  // namespace raftd::io::asio
