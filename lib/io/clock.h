// A node's time source. All logic uses monotonic time; wall-clock time is only for timestamps.
#pragma once

#include "base/time_types.h"
#include "raftd/instant.h"

namespace raftd::io {

/// Provides the current time and a single timer for the node. Use it only on the loop thread.
class Clock {
public:
    virtual ~Clock() = default;
    virtual Instant now() = 0;    // monotonic
    virtual WallTime wall() = 0;  // may jump
    /// Requests a Wakeup event at or after `at`. There is only one timer, so the earliest time requested
    /// since the last Wakeup applies. Handlers must tolerate spurious wakeups.
    virtual void wake_at(Instant at) = 0;
};

}  // namespace raftd::io
