// Monitors this member's disk for slow writes, stalls (H20), lack of space (H19) and errors. Loop thread only.
#pragma once

#include <deque>

#include "base/histogram.h"
#include "daemon/context.h"
#include "proto/requests.h"
#include "wal/wal.h"

namespace raftd::daemon {

/// Returns the trailer flag with which a member reports that it has no room for `use`, or 0 if `use` has no limit.
uint32_t shortage_flag_of(proto::DiskUse use);

/// Measures the latency of log writes, and reports a slow, stalled, full or failed disk through logs and alarms.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - Only pending writes count as started.
/// - Only a running read can be stalled.
class DiskMonitor final : public Component {
public:
    DiskMonitor(Context& context, const wal::Wal& wal) : Component(context), wal_(wal) {}

    /// Records that write `id` was submitted to the log.
    void on_write_submitted(WriteId id);
    /// Records that all writes up to and including `upto` have been synced.
    void on_durable(WriteId upto);
    /// Updates is_stalled() and logs any change. Call this once per turn, and schedule a turn for one
    /// election timeout after wal::Wal::waiting_since().
    void check_stall();
    /// Updates has_stalled_read(), and tests the disk in the background once per NodeOptions::disk_check_interval.
    void end_turn() override;

    /// Returns true if, at the last check_stall(), the pending writes had made no progress for longer than the
    /// election timeout or were failing.
    bool is_stalled() const { return stalled_; }
    /// Returns true if one job on io::WorkQueue::read has run for longer than both a second and the election timeout.
    bool has_stalled_read() const { return has_stalled_read_; }
    /// Returns the free space above the limit of `use`, or 0 if the disk is returning errors. By default, that is how
    /// many more bytes clients may append. If only the next segment cannot be created, most of the current segment
    /// remains available for appends that were already admitted and for DiskUse::recovery.
    uint64_t capacity(proto::DiskUse use = proto::DiskUse::growth) const;
    /// Returns true if `use` has reached its limit on a disk that has not failed.
    bool is_short_of(proto::DiskUse use) const { return capacity(use) == 0 && failure() == 0; }
    /// Returns the errno value with which the disk refuses writes, or 0 if it accepts them or only lacks space.
    int failure() const;
    /// Returns true if there is too little free space to accept client appends.
    bool is_full() const { return is_short_of(proto::DiskUse::growth); }
    /// Returns the error for a request that is refused because capacity() is too low.
    Error refusal() const;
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
    bool check_invariants() const override;

private:
    struct Write {
        WriteId id;
        Instant submitted_at, started_at;
    };
    void mark_started();
    void check_reads();
    std::string_view full_detail() const;

    const wal::Wal& wal_;
    std::deque<Write> writes_;  // submitted but not yet durable
    size_t started_count_ = 0;  // how many of writes_ have started
    Latencies latencies_;
    bool stalled_ = false;
    Instant stalled_since_{};
    Duration longest_stall_{};              // the highest write latency during the current stall
    std::optional<uint64_t> running_read_;  // the number of the oldest unfinished job on io::WorkQueue::read
    Instant read_started_at_{};
    bool has_stalled_read_ = false;
    Instant slow_logged_at_{};
    uint64_t slow_suppressed_ = 0;
    Instant check_at_{};   // kNever during a check
    int check_errno_ = 0;  // the disk failure that the last check found
};

}  // namespace raftd::daemon
