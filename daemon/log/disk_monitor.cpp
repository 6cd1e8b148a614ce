#include "daemon/log/disk_monitor.h"

#include <algorithm>

#include "proto/peer.h"

namespace raftd::daemon {
namespace {

/// Slow syncs are logged at most once per interval, with a count of the suppressed messages.
constexpr Duration kSlowLogInterval = seconds(10);

int64_t ms_of(Duration time) { return time.ns / 1'000'000; }

}  // namespace

/// Records the start time of the queued writes that the log has included in its current group commit.
void DiskMonitor::mark_started() {
    for (const WriteId started = wal_.last_submitted();
         started_count_ < writes_.size() && writes_[started_count_].id <= started; ++started_count_)
        writes_[started_count_].started_at = context_.now;
}

void DiskMonitor::on_write_submitted(WriteId id) {
    writes_.push_back({id, context_.now, context_.now});
    mark_started();
}

void DiskMonitor::on_durable(WriteId upto) {
    mark_started();
    Duration slowest{}, group_time{};
    while (!writes_.empty() && writes_.front().id <= upto) {
        const Write& write = writes_.front();
        const Duration latency = context_.now - write.submitted_at;
        latencies_.waits.add(write.started_at - write.submitted_at);
        latencies_.syncs.add(context_.now - write.started_at);
        latencies_.writes.add(latency);
        if (stalled_) longest_stall_ = std::max(longest_stall_, latency);
        slowest = std::max(slowest, latency);
        group_time = std::max(group_time, context_.now - write.started_at);
        writes_.pop_front();
        --started_count_;
    }
    context_.sync_time = context_.sync_time + group_time;
    // Warn above a quarter of the election timeout, which is not yet a stall but already slows elections.
    const Duration timeout = context_.options.settings.raft.election_timeout;
    if (stalled_ || slowest * 4 <= timeout || slowest > timeout) return;
    if (slow_logged_at_ != Instant{} && context_.now - slow_logged_at_ < kSlowLogInterval) {
        ++slow_suppressed_;
        return;
    }
    slow_logged_at_ = context_.now;
    context_.log(LogLevel::warn, "disk_slow")("ms", ms_of(slowest))("more", std::exchange(slow_suppressed_, 0));
}

void DiskMonitor::check_stall() {
    const bool stalled = wal_.is_disk_full() || oldest_unsynced_age() > context_.options.settings.raft.election_timeout;
    if (stalled == stalled_) return;
    stalled_ = stalled;
    if (stalled) {
        stalled_since_ = context_.now;
        longest_stall_ = oldest_unsynced_age();
        context_.log(LogLevel::warn, "disk_stalled")("ms", ms_of(longest_stall_))("full", wal_.is_disk_full());
        return;
    }
    const Duration duration = std::max(longest_stall_, context_.now - stalled_since_);
    context_.log(LogLevel::info, "disk_recovered")("ms", ms_of(duration))("full", wal_.is_disk_full());
}

Duration DiskMonitor::oldest_unsynced_age() const {
    const auto oldest = wal_.oldest_unsynced();
    return oldest ? context_.now - *oldest : Duration{};
}

uint32_t DiskMonitor::unfit_flags() const {
    uint32_t flags = 0;
    if (is_full()) flags |= proto::kTrailerDiskFull;
    if (is_stalled()) flags |= proto::kTrailerDiskStalled;
    if (!wal_.holes().empty()) flags |= proto::kTrailerCorrupt;
    if (is_removed()) flags |= proto::kTrailerDirRemoved;
    if (context_.stopping) flags |= proto::kTrailerStopping;
    return flags;
}

void DiskMonitor::add_alarms(std::vector<std::string>& alarms) const {
    if (is_removed())
        alarms.push_back(format_alarm(AlarmKind::log_removed));
    else if (is_full())
        alarms.emplace_back(format_alarm(AlarmKind::disk_full, context_.world.disk.has_free_inodes() ? "" : kNoInodes));
    if (stalled_) alarms.push_back(format_alarm(AlarmKind::disk_stalled));
}

}  // namespace raftd::daemon
