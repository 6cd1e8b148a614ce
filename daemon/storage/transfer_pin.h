// While another member fetches a snapshot here, more of the log is kept than otherwise: once it has the
// snapshot, the log after it must still be there, or it would need the next one, and so on forever. Bounded
// in bytes by `[snapshot] transfer_keep_bytes` and in time by its requests, so that a member that went away
// fills no disk. Loop thread only.
#pragma once

#include "base/instant.h"

namespace raftd::daemon {

class TransferPin {
public:
    /// Reconnecting, or checking a file, takes less.
    static constexpr Duration kHoldTime = seconds(30);

    void extend(Instant now) { until_ = now + kHoldTime; }
    bool is_held(Instant now) const { return now < until_; }
    Instant until() const { return until_; }

private:
    Instant until_{};
};

}  // namespace raftd::daemon
