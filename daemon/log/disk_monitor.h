// Monitors this member's disk for slow writes, stalls (H20) and lack of space (H19). Loop thread only.
#pragma once

#include <deque>

#include "base/histogram.h"
#include "daemon/context.h"
#include "wal/wal.h"

namespace raftd::daemon {

/// Returns how many more bytes clients may append: the free space above disk_free_min, or 0 if the log cannot
/// preallocate its next segment. In that case most of the current segment remains available for appends that
/// were already admitted and for requests that free space.
inline uint64_t append_capacity(const Context& context, const wal::Wal& wal) {
    const uint64_t free = context.world.disk.free_bytes(), minimum = context.options.settings.log.disk_free_min;
    return free > minimum && !wal.is_preallocation_failing() && !wal.is_disk_full() ? free - minimum : 0;
}

/// Measures the latency of log writes, and reports a slow, stalled or full disk through logs and alarms.
class DiskMonitor final : public Component {
public:
    DiskMonitor(Context& context, const wal::Wal& wal) : Component(context), wal_(wal) {}

    /// Records that write `id` was submitted to the log.
    void on_write_submitted(WriteId id);
    /// Records that all writes up to and including `upto` have been synced.
    void on_durable(WriteId upto);
    /// Updates is_stalled() and logs any change. Call this once per turn, and schedule a turn for when the
    /// oldest unsynced write reaches the election timeout.
    void check_stall();

    /// Returns true if, at the last check_stall(), a write had been pending for longer than the election
    /// timeout or was failing for lack of space.
    bool is_stalled() const { return stalled_; }
    /// Returns how many more bytes clients may append.
    uint64_t capacity() const { return append_capacity(context_, wal_); }
    /// Returns true if there is too little free space to accept client appends.
    bool is_full() const { return capacity() == 0; }
    /// Returns true if the log's files were removed while this member was running.
    bool is_removed() const { return wal_.is_removed(); }
    /// Returns the flags of proto::kTrailerCannotLead that currently apply to this member.
    uint32_t unfit_flags() const;
    uint64_t free_bytes() const { return context_.world.disk.free_bytes(); }
    /// Returns the age of the oldest unsynced write, or zero if all writes are synced.
    Duration oldest_unsynced_age() const;
    /// Latency histograms of all log writes since startup: the time queued behind the previous sync
    /// (`waits`), the time to write and sync (`syncs`), and their sum (`writes`).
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

    const wal::Wal& wal_;
    std::deque<Write> writes_;  // submitted but not yet durable
    size_t started_count_ = 0;  // how many of writes_ have started
    Latencies latencies_;
    bool stalled_ = false;
    Instant stalled_since_{};
    Duration longest_stall_{};  // the highest write latency during the current stall
    Instant slow_logged_at_{};
    uint64_t slow_suppressed_ = 0;
};

}  // namespace raftd::daemon
