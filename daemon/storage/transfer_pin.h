// A member that installs a snapshot needs the log entries that follow it. If those were dropped during the
// transfer, the member would need another snapshot, possibly forever. The extra log is limited by `[snapshot]
// transfer_keep_bytes` and by a timeout, so that a vanished member cannot fill the disk. Loop thread only.
#pragma once

#include "raftd/instant.h"

namespace raftd::daemon {

/// A lease that makes WalLimiter keep additional log segments while another member fetches a snapshot.
///
/// The snapshot's files are protected by a SnapshotFiles::Pin instead, which erasure or a tight disk may revoke only
/// while this lease is not held. A full disk always revokes it.
class TransferPin {
public:
    /// How long the pin lasts after a request. Longer than a reconnect or the verification of a file.
    static constexpr Duration kHoldTime = seconds(30);

    /// Holds the pin until kHoldTime after `now`.
    void extend(Instant now) { until_ = now + kHoldTime; }
    bool is_held(Instant now) const { return now < until_; }
    /// Returns the time at which the pin expires.
    Instant until() const { return until_; }

private:
    Instant until_{};
};

}  // namespace raftd::daemon
