#include "daemon/log/disk_watch.h"

#include <algorithm>

#include "proto/peer.h"

namespace raftd::daemon {
namespace {

/// At most one line about slow syncs in this time; it says how many more there were.
constexpr Duration kSlowSaidEvery = seconds(10);

int64_t ms_of(Duration time) { return time.ns / 1'000'000; }

}  // namespace

/// The log writes one group at a time, and takes into it what waits by then.
void DiskWatch::note_begun() {
    for (const WriteId given = wal_.given(); begun_ < writes_.size() && writes_[begun_].id <= given; ++begun_)
        writes_[begun_].begun = context_.now;
}

void DiskWatch::asked(WriteId id) {
    writes_.push_back({id, context_.now, context_.now});
    note_begun();
}

void DiskWatch::durable(WriteId upto) {
    note_begun();
    Duration slowest{}, of_group{};
    while (!writes_.empty() && writes_.front().id <= upto) {
        const Write& write = writes_.front();
        const Duration taken = context_.now - write.asked;
        times_.waits.add(write.begun - write.asked);
        times_.syncs.add(context_.now - write.begun);
        times_.writes.add(taken);
        if (stalled_) stall_longest_ = std::max(stall_longest_, taken);
        slowest = std::max(slowest, taken);
        of_group = std::max(of_group, context_.now - write.begun);
        writes_.pop_front();
        --begun_;
    }
    context_.syncing = context_.syncing + of_group;
    // A quarter of the election timeout: that isn't a stall yet, but elections already suffer.
    const Duration timeout = context_.options.settings.raft.election_timeout;
    if (stalled_ || slowest * 4 <= timeout || slowest > timeout) return;
    if (slow_said_at_ != Instant{} && context_.now - slow_said_at_ < kSlowSaidEvery) {
        ++slow_unsaid_;
        return;
    }
    slow_said_at_ = context_.now;
    context_.log(LogLevel::warn, "disk_slow")("ms", ms_of(slowest))("more", std::exchange(slow_unsaid_, 0));
}

void DiskWatch::look() {
    const bool stalled = wal_.no_room() || unsynced() > context_.options.settings.raft.election_timeout;
    if (stalled == stalled_) return;
    stalled_ = stalled;
    if (stalled) {
        stalled_since_ = context_.now;
        stall_longest_ = unsynced();
        context_.log(LogLevel::warn, "disk_stalled")("ms", ms_of(stall_longest_))("full", wal_.no_room());
        return;
    }
    const Duration took = std::max(stall_longest_, context_.now - stalled_since_);
    context_.log(LogLevel::info, "disk_moves_again")("ms", ms_of(took))("full", wal_.no_room());
}

Duration DiskWatch::unsynced() const {
    const auto oldest = wal_.oldest_unsynced();
    return oldest ? context_.now - *oldest : Duration{};
}

uint32_t DiskWatch::unfit_flags() const {
    uint32_t flags = 0;
    if (full()) flags |= proto::kTrailerFull;
    if (stalled()) flags |= proto::kTrailerStalled;
    if (!wal_.holes().empty()) flags |= proto::kTrailerDamaged;
    if (is_removed()) flags |= proto::kTrailerRemoved;
    if (context_.stopping) flags |= proto::kTrailerStopping;
    return flags;
}

void DiskWatch::add_alarms(std::vector<std::string>& alarms) const {
    if (is_removed())
        alarms.push_back(format_alarm(AlarmKind::log_removed));
    else if (full())
        alarms.emplace_back(
            format_alarm(AlarmKind::disk_full, context_.world.disk.has_files() ? "" : kNoInodes));
    if (stalled_) alarms.push_back(format_alarm(AlarmKind::disk_stalled));
}

}  // namespace raftd::daemon
