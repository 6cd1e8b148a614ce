// The descriptor that a Loop offers to an external event loop. Asio does not expose its epoll instance, so the Loop
// mirrors its outstanding waits in a second one. That instance only reports readiness; Asio still handles every event.
// A Loop that is never asked for the descriptor, such as the daemon's, has no WaitSet.
#pragma once

#include <map>
#include <memory>

#include "raftd/instant.h"

namespace raftd::io::asio {

/// A level-triggered epoll instance with a timer. Use it only on the loop thread.
class WaitSet {
public:
    /// Returns nullptr if the descriptors cannot be created.
    static std::unique_ptr<WaitSet> create();
    ~WaitSet();
    WaitSet(const WaitSet&) = delete;
    WaitSet& operator=(const WaitSet&) = delete;

    /// Returns the descriptor, which is readable while a watched descriptor is ready or the timer has expired.
    int descriptor() const { return epoll_; }
    /// Replaces the EPOLL events for which `descriptor` is watched. Pass 0 before closing a descriptor: a copy in a
    /// forked child would keep it in the set. Makes a system call only if the events differ.
    void watch(int descriptor, uint32_t events);
    /// Replaces the time at which the timer expires, which may be in the past or kNever.
    void set_timer(Instant at);

private:
    WaitSet();

    const int epoll_, timer_;
    std::map<int, uint32_t> watched_;  // the events by descriptor
    Instant timer_at_ = kNever;
};

}  // namespace raftd::io::asio
