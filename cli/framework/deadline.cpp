#include "cli/framework/deadline.h"

#include <poll.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include <cstdlib>
#include <optional>
#include <utility>

#include "base/check.h"
#include "cli/framework/command.h"
#include "io/asio/process.h"

namespace raftd::cli {

Deadline::Deadline(Duration duration) : duration_(duration), timer_fd_(::timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC)) {
    CHECK(timer_fd_ >= 0);
    if (duration.ns <= 0) duration_.ns = 1;  // 0 would disarm the timer
    start();
}

void Deadline::start() {
    itimerspec timer_spec{};
    timer_spec.it_value.tv_sec = duration_.ns / 1'000'000'000;
    timer_spec.it_value.tv_nsec = duration_.ns % 1'000'000'000;
    CHECK_EQ(::timerfd_settime(timer_fd_, 0, &timer_spec, nullptr), 0);
}

Deadline::~Deadline() { ::close(timer_fd_); }

Duration Deadline::remaining() const {
    itimerspec timer_spec{};
    CHECK_EQ(::timerfd_gettime(timer_fd_, &timer_spec), 0);
    return {timer_spec.it_value.tv_sec * 1'000'000'000 + timer_spec.it_value.tv_nsec};
}

int Deadline::remaining_ms() const {
    int64_t ms = remaining().ms_rounded_up();
    return ms > 3'600'000 ? 3'600'000 : static_cast<int>(ms);
}

bool Deadline::wait_to_poll(Duration interval) const { return !has_expired() && sleep_interruptibly(interval); }

void Deadline::restart_on_progress(uint64_t progress) {
    if (progress == progress_) return;
    progress_ = progress;
    start();
}

static bool sleep_and_watch(Duration duration, int output_fd) {
    pollfd fds[] = {{interrupt_fd(), POLLIN, 0}, {output_fd, kStdoutHangupEvents, 0}};
    Deadline deadline(duration);
    while (!is_interrupted() && fds[1].revents == 0 && !deadline.has_expired()) ::poll(fds, 2, deadline.remaining_ms());
    return !is_interrupted() && fds[1].revents == 0;
}

bool sleep_interruptibly(Duration duration) { return sleep_and_watch(duration, -1); }
bool sleep_while_following(Duration duration) { return sleep_and_watch(duration, STDOUT_FILENO); }

void notify_watchdog() {
    static const bool has_watchdog = std::getenv("WATCHDOG_USEC") != nullptr;
    static std::optional<Deadline> next;
    if (!has_watchdog || (next && !next->has_expired())) return;
    next.emplace(seconds(1));
    io::asio::notify_service_manager("WATCHDOG=1");
}

}  // namespace raftd::cli
