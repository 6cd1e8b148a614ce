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
inline uint64_t room_for_records(const Context& context, const wal::Wal& wal) {
    const uint64_t free = context.world.disk.free_bytes(), least = context.options.settings.log.disk_free_min;
    return free > least && !wal.next_refused() && !wal.no_room() ? free - least : 0;
}

class DiskWatch final : public Part {
public:
    DiskWatch(Context& context, const wal::Wal& wal) : Part(context), context_(context), wal_(wal) {}

    /// A write was given to the log.
    void asked(WriteId id);
    /// All up to this one are synced.
    void durable(WriteId upto);
    /// Once a turn, and when the oldest write has become as old as the election timeout.
    void look();

    /// A write has waited longer than the election timeout, or the system refuses it for lack of space.
    bool stalled() const { return stalled_; }
    uint64_t room() const { return room_for_records(context_, wal_); }
    /// No client's appends are taken.
    bool full() const { return room() == 0; }
    /// Returns true if the log or the whole data directory was removed while this member was running.
    bool is_removed() const { return wal_.removed() || !context_.world.disk.is_there(); }
    /// Returns the flags of proto::kTrailerUnfit that currently apply to this member.
    uint32_t unfit_flags() const;
    uint64_t free_bytes() const { return context_.world.disk.free_bytes(); }
    /// Age of the oldest write that isn't synced; 0: none waits.
    Duration unsynced() const;
    /// Since the start, of all writes: how long each waited for the sync of the one before it, how long its
    /// own took, and both together.
    struct Times {
        Histogram<3> waits, syncs, writes;
    };
    const Times& times() const { return times_; }
    void add_alarms(std::vector<std::string>& alarms) const override;

private:
    struct Write {
        WriteId id;
        Instant asked, begun;
    };
    void note_begun();

    Context& context_;
    const wal::Wal& wal_;
    std::deque<Write> writes_;  // not durable yet
    size_t begun_ = 0;          // of them
    Times times_;
    bool stalled_ = false;
    Instant stalled_since_{};
    Duration stall_longest_{};  // of the writes that ended in this stall
    Instant slow_said_at_{};
    uint64_t slow_unsaid_ = 0;
};

}  // namespace raftd::daemon
