// Limits how often a member sends to each of many clients that follow the log. A frame costs the member a system call
// and the client a wakeup, however few records it has. Without a limit, a thousand followers would get one frame for
// each append, and the writer would wait for the CPU.
//
// A follower is delayed only if many connections are receiving records and appends keep arriving. Its next frame then
// has the records of the whole interval. Loop thread only. Read next: Tail::on_sent() in daemon/tails/tail.cpp.
#pragma once

#include <algorithm>
#include <set>

#include "daemon/clients/clients.h"

namespace raftd::daemon {

/// Counts the connections that have recently received records at the end of the log, and derives the followers' pace.
class FollowerPace {
public:
    /// Up to this many connections get every append at once.
    static constexpr size_t kUnpacedMax = 32;
    /// Each further connection lengthens the interval between a follower's frames by this much.
    static constexpr Duration kIntervalPerConn = microseconds(300);
    static constexpr Duration kIntervalMax = milliseconds(100);
    /// A follower saves up to this much idle time, so at least four appends after a pause are not delayed.
    static constexpr Duration kSavedTimeMax = kIntervalMax * 3;

    /// Notes that a follower on `conn` has caught up with a frame of records. `paced_until` is the previous result for
    /// that follower. Returns the time before which the follower should get no other frame, which may be in the past.
    Instant on_caught_up(Instant now, io::ConnId conn, Instant paced_until) {
        if (now >= window_end_) {
            previous_count_ = now < window_end_ + kIntervalMax ? conns_.size() : 0;
            conns_.clear();
            window_end_ = now + kIntervalMax;
        }
        conns_.insert(conn);

        const size_t count = std::max(conns_.size(), previous_count_);
        if (count <= kUnpacedMax) return paced_until;
        const Duration interval = std::min(kIntervalPerConn * static_cast<int64_t>(count - kUnpacedMax), kIntervalMax);
        return std::max(paced_until, now - kSavedTimeMax) + interval;
    }

private:
    std::set<io::ConnId> conns_;  // have caught up in the window that ends at `window_end_`
    size_t previous_count_ = 0;   // the size of `conns_` at the end of the window before
    Instant window_end_ = kDistantPast;
};

}  // namespace raftd::daemon
