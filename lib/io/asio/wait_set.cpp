#include "io/asio/wait_set.h"

#include <sys/epoll.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include <algorithm>
#include <utility>

#include "base/check.h"

namespace raftd::io::asio {

WaitSet::WaitSet() : epoll_(::epoll_create1(EPOLL_CLOEXEC)), timer_(::timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC)) {}

WaitSet::~WaitSet() {
    for (const int owned : {epoll_, timer_})
        if (owned >= 0) ::close(owned);
}

std::unique_ptr<WaitSet> WaitSet::create() {
    std::unique_ptr<WaitSet> set(new WaitSet());
    if (set->epoll_ < 0 || set->timer_ < 0) return nullptr;
    set->watch(set->timer_, EPOLLIN);
    return set;
}

void WaitSet::watch(int descriptor, uint32_t events) {
    const auto known = watched_.find(descriptor);
    if (events == (known == watched_.end() ? 0 : known->second)) return;

    if (events == 0) {
        ::epoll_ctl(epoll_, EPOLL_CTL_DEL, descriptor, nullptr);
        watched_.erase(known);
        return;
    }

    epoll_event event{.events = events, .data = {}};
    // If the kernel is out of memory, the next turn tries again.
    if (::epoll_ctl(epoll_, known == watched_.end() ? EPOLL_CTL_ADD : EPOLL_CTL_MOD, descriptor, &event) == 0)
        watched_[descriptor] = events;
}

void WaitSet::set_timer(Instant at) {
    if (timer_at_ == at) return;
    timer_at_ = at;

    const int64_t ns = at == kNever ? 0 : std::max<int64_t>(at.ns, 1);  // 0 disarms the timer
    const itimerspec setting{.it_interval = {}, .it_value = {ns / 1'000'000'000, ns % 1'000'000'000}};
    const int result = ::timerfd_settime(timer_, TFD_TIMER_ABSTIME, &setting, nullptr);
    CHECK_EQ(result, 0);
}

}  // namespace raftd::io::asio
