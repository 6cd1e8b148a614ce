// Limits the disk space of the write-ahead log (H5): decides when an archive should end early, and drops the segments
// that the current snapshot covers, except for the last `wal_keep_bytes`. An idle log shrinks to its active and its
// preallocated segment (docs/internals/design.md#segments).
//
// Loop thread only. See also daemon/storage/snapshotter.h.
#pragma once

#include <algorithm>
#include <array>
#include <optional>

#include "daemon/log/applier.h"
#include "daemon/storage/snapshot_files.h"

namespace raftd::daemon {

/// The components that can ask for an archive boundary.
enum class BoundaryUser : uint8_t { cleaner, eraser, repair };

/// Drops log segments, and holds this member's requests for an archive boundary.
class WalLimiter {
public:
    /// While `pin` is held, additional segments are kept.
    WalLimiter(Context& context, Replica& replica, wal::Wal& wal, const Applier& applier, const SnapshotFiles& files,
               const TransferPin& pin)
        : context_(context), replica_(replica), wal_(wal), applier_(applier), files_(files), transfer_pin_(pin) {}

    /// Drops the segments that are due and updates oversized_after(). Snapshotter calls this at the end of each turn.
    void enforce();
    Instant deadline() const { return std::min(next_drop_at_, period_ends_at_); }
    /// Returns true shortly before clients would be refused for lack of space, and while an archive and the
    /// admitted appends still fit. From then on, the log keeps only what is not archived yet.
    bool is_disk_low() const;
    /// Returns the index of the last archive boundary if the entries after it use so much of this member's
    /// log files that the open archive should end. Otherwise returns std::nullopt.
    std::optional<Index> oversized_after() const { return oversized_after_; }
    /// Asks the leader to end the archive that follows the boundary `after`, even if nothing has changed. Passing
    /// std::nullopt withdraws the user's request.
    void request_boundary(BoundaryUser user, std::optional<Index> after) {
        requested_after_[static_cast<size_t>(user)] = after;
    }
    std::optional<Index> requested_after() const { return std::ranges::max(requested_after_); }
    /// Schedules the segments that a new snapshot covers to be dropped.
    void on_new_snapshot() { drop_due_ = std::max(drop_due_, Drop::beyond_keep_bytes); }
    /// Schedules all segments that the current snapshot covers to be dropped, regardless of `wal_keep_bytes` and of
    /// transfers. Requires a current snapshot.
    void drop_covered_segments();
    /// Like drop_covered_segments(), but returns false and does nothing unless that drops the entry `upto` and the
    /// entry precedes the complete part of the log.
    bool drop_through(Index upto);

private:
    /// Which of the segments that the current snapshot covers are due to be dropped. Later values include earlier ones.
    enum class Drop : uint8_t { none, beyond_keep_bytes, all };

    void check_idleness();
    void check_open_archive();
    LogPoint find_new_base(const raft::Status& view, uint64_t keep_bytes) const;
    void drop_segments();
    void stop_replicating_kept_entries();

    Context& context_;
    Replica& replica_;
    wal::Wal& wal_;
    const Applier& applier_;
    const SnapshotFiles& files_;
    const TransferPin& transfer_pin_;
    Drop drop_due_ = Drop::beyond_keep_bytes;
    Instant next_drop_at_ = kNever;  // when the transfer pin expires
    // The log is idle from the end of a period in which it has written almost nothing, until it writes more.
    bool is_idle_ = false;
    Instant period_ends_at_ = kNever;
    uint64_t written_before_period_ = 0;  // wal::Counters::bytes_written
    std::optional<Index> oversized_after_;
    std::array<std::optional<Index>, 3> requested_after_;  // by BoundaryUser
    /// The round and the start of the archives that stop_replicating_kept_entries() has last handled.
    std::pair<uint64_t, Index> replication_checked_{};
};

}  // namespace raftd::daemon
