// A span of time that runs, for commands that wait: a kernel timer, so that no command reads a clock itself.
#pragma once

#include "base/instant.h"

namespace raftd::cli {

class Deadline {
public:
    explicit Deadline(Duration duration);
    ~Deadline();
    Deadline(const Deadline&) = delete;
    Deadline& operator=(const Deadline&) = delete;

    Duration remaining() const;  // 0 once it has passed
    Duration elapsed() const { return duration_ - remaining(); }
    bool has_expired() const { return remaining().ns == 0; }
    int remaining_ms() const;  // rounded up, for poll()

    /// Sleeps for `interval` between two iterations of a polling loop. Returns false if the loop must stop
    /// because the deadline had already expired or the command was interrupted.
    bool wait_to_poll(Duration interval) const;
    /// Restarts the timer if `progress` differs from its value in the previous call (initially 0).
    void restart_on_progress(uint64_t progress);

private:
    void start();

    Duration duration_;
    int timer_fd_;
    uint64_t progress_ = 0;
};

/// Waits that long, or until an interrupt; false when interrupted.
bool sleep_interruptibly(Duration duration);
/// The same between two looks of a command that follows something: also false once nobody reads its output.
bool sleep_while_following(Duration duration);

}  // namespace raftd::cli
