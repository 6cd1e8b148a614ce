// How this member's disk is doing: how long writes of the log take until they are synced, whether one hangs
// (H20), whether there is free space (H19). Says so in the log, in events, as alarms and in status. Loop
// thread only.
#pragma once

#include <deque>

#include "base/histogram.h"
#include "daemon/context.h"
#include "wal/wal.h"

namespace raftd::daemon {

/// How much clients may still append: the free bytes above disk_free_min, and nothing once the log can't get
/// its next segment. Most of the present segment is left then, for what is admitted already and for requests
/// that free space.
inline uint64_t append_capacity(const Context& context, const wal::Wal& wal) {
    const uint64_t free = context.world.disk.free_bytes(),
                   minimum = context.options.settings.log.disk_free_min;
    return free > minimum && !wal.is_preallocation_failing() && !wal.is_disk_full() ? free - minimum : 0;
}

class DiskMonitor final : public Component {
public:
    DiskMonitor(Context& context, const wal::Wal& wal) : Component(context), context_(context), wal_(wal) {}

    /// A write was given to the log.
    void on_write_submitted(WriteId id);
    /// All up to this one are synced.
    void on_durable(WriteId upto);
    /// Once a turn, and when the oldest write has become as old as the election timeout.
    void check_stall();

    /// A write has waited longer than the election timeout, or the system refuses it for lack of space.
    bool is_stalled() const { return stalled_; }
    uint64_t capacity() const { return append_capacity(context_, wal_); }
    /// No client's appends are taken.
    bool is_full() const { return capacity() == 0; }
    /// Returns true if the log or the whole data directory was removed while this member was running.
    bool is_removed() const { return wal_.is_removed() || !context_.world.disk.directory_exists(); }
    /// Returns the flags of proto::kTrailerCannotLead that currently apply to this member.
    uint32_t unfit_flags() const;
    uint64_t free_bytes() const { return context_.world.disk.free_bytes(); }
    /// Age of the oldest write that isn't synced; 0: none waits.
    Duration oldest_unsynced_age() const;
    /// Since the start, of all writes: how long each waited for the sync of the one before it, how long its
    /// own took, and both together.
    struct Latencies {
        Histogram<3> waits, syncs, writes;
    };
    const Latencies& latencies() const { return latencies_; }
    void add_alarms(std::vector<std::string>& alarms) const override;

private:
    struct Write {
        WriteId id;
        Instant submitted_at, started_at;
    };
    void mark_started();

    Context& context_;
    const wal::Wal& wal_;
    std::deque<Write> writes_;  // not durable yet
    size_t started_count_ = 0;  // of them
    Latencies latencies_;
    bool stalled_ = false;
    Instant stalled_since_{};
    Duration longest_stall_{};  // of the writes that ended in this stall
    Instant slow_logged_at_{};
    uint64_t slow_suppressed_ = 0;
};

}  // namespace raftd::daemon
