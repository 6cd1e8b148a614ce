#include "daemon/log/disk_monitor.h"

#include <algorithm>

#include "base/check.h"
#include "base/layout.h"
#include "base/os_error.h"
#include "proto/peer.h"

namespace raftd::daemon {
namespace {

/// Slow syncs are logged at most once per interval, with a count of the suppressed messages.
constexpr Duration kSlowLogInterval = seconds(10);
/// Reads run at a low priority, so a busy machine can delay them for longer than a short election timeout.
constexpr Duration kReadStallMin = seconds(1);

/// Opens a file for writing. That causes no I/O, but fails once the file system has shut down or become read-only,
/// which an idle member would otherwise not notice.
struct DiskCheckJob {
    std::string path;
    int error_number = 0;

    void run(io::Files& files) noexcept {
        error_number = io::ScopedFile(files, path, io::OpenMode::read_write).error();
    }
};

/// Returns the free space that `use` must leave.
uint64_t free_bytes_min(const conf::LogSettings& settings, proto::DiskUse use) {
    const uint64_t reserve = std::min(settings.disk_free_reserve, settings.disk_free_min);
    switch (use) {
        case proto::DiskUse::growth: return settings.disk_free_min;
        case proto::DiskUse::progress: return reserve;
        case proto::DiskUse::cleanup: return reserve / 2;
        case proto::DiskUse::recovery: break;
    }
    return 0;
}

}  // namespace

uint32_t shortage_flag_of(proto::DiskUse use) {
    switch (use) {
        case proto::DiskUse::growth: return proto::kTrailerDiskFull;
        case proto::DiskUse::progress: return proto::kTrailerInReserve;
        case proto::DiskUse::cleanup: return proto::kTrailerReserveLow;
        case proto::DiskUse::recovery: break;
    }
    return 0;
}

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

    // Warn if a write took more than a quarter of the election timeout, which already slows elections. A write that
    // took more than the whole timeout is a stall, which check_stall() reports.
    const Duration timeout = context_.options.settings.raft.election_timeout;
    if (stalled_ || slowest * 4 <= timeout || slowest > timeout) return;
    if (slow_logged_at_ != Instant{} && context_.now - slow_logged_at_ < kSlowLogInterval) {
        ++slow_suppressed_;
        return;
    }
    slow_logged_at_ = context_.now;
    context_.log(LogLevel::warn, "disk_slow")("ms", slowest.ms())("more", std::exchange(slow_suppressed_, 0));
}

void DiskMonitor::check_stall() {
    const Duration waited = context_.now - wal_.waiting_since().value_or(context_.now);
    const bool stalled = wal_.is_write_blocked() || waited > context_.options.settings.raft.election_timeout;
    if (stalled == stalled_) return;
    stalled_ = stalled;

    if (stalled) {
        stalled_since_ = context_.now;
        longest_stall_ = oldest_unsynced_age();
        context_.log(LogLevel::warn, "disk_stalled")("ms", longest_stall_.ms())("full",
                                                                                is_out_of_space(wal_.failure_errno()));
        return;
    }
    const Duration duration = std::max(longest_stall_, context_.now - stalled_since_);
    context_.log(LogLevel::info, "disk_recovered")("ms", duration.ms());
}

void DiskMonitor::check_reads() {
    const io::Worker& worker = context_.world.worker;
    const uint64_t finished = worker.finished_jobs(io::WorkQueue::read);
    const bool is_reading = finished < worker.submitted_jobs(io::WorkQueue::read);
    // The queue runs one job at a time, so the number of finished jobs identifies the running one.
    if (running_read_ != finished) read_started_at_ = context_.now;
    running_read_ = is_reading ? std::optional(finished) : std::nullopt;
    const Duration limit = std::max(kReadStallMin, context_.options.settings.raft.election_timeout);
    has_stalled_read_ = context_.now - read_started_at_ > limit;
}

void DiskMonitor::end_turn() {
    check_reads();

    const Duration interval = context_.options.disk_check_interval;
    if (interval == Duration{} || context_.stopping || context_.now < check_at_) return;
    check_at_ = kNever;
    auto job = std::make_unique<DiskCheckJob>(DiskCheckJob{layout::boots_file(context_.dir.path)});
    context_.world.worker.submit(io::WorkQueue::state, std::move(job), [this, interval](const auto& done) {
        check_at_ = context_.now + interval;
        check_errno_ = is_disk_failure(done->error_number) ? done->error_number : 0;
    });
}

uint64_t DiskMonitor::capacity(proto::DiskUse use) const {
    if (wal_.is_write_blocked() || wal_.failure_errno() != 0 || check_errno_ != 0) return 0;
    const uint64_t free = free_bytes();
    return free - std::min(free, free_bytes_min(context_.options.settings.log, use));
}

int DiskMonitor::failure() const {
    const int error_number = wal_.failure_errno();
    return error_number == 0 || is_out_of_space(error_number) ? check_errno_ : error_number;
}

/// Returns the detail of the alarm disk_full.
std::string_view DiskMonitor::full_detail() const {
    if (wal_.failure_errno() == EDQUOT) return kOverQuota;
    return context_.world.disk.has_free_inodes() ? "" : kNoInodes;
}

Error DiskMonitor::refusal() const {
    const std::string& name = context_.dir.identity.name;
    if (failure() != 0)
        return error(Errc::unavailable, Reason::disk_failed,
                     name + " cannot write to its disk: " + std::strerror(failure()));
    const char* problem = " is low on disk space";
    if (full_detail() == kNoInodes) problem = " cannot create files: no free inodes";
    if (full_detail() == kOverQuota) problem = " has exceeded its disk quota";
    return error(Errc::unavailable, Reason::disk_full, name + problem);
}

Duration DiskMonitor::oldest_unsynced_age() const {
    const auto oldest = wal_.oldest_unsynced();
    return oldest ? context_.now - *oldest : Duration{};
}

uint32_t DiskMonitor::unfit_flags() const {
    uint32_t flags = 0;
    if (is_full()) flags |= proto::kTrailerDiskFull;
    if (failure() != 0) flags |= proto::kTrailerDiskFailed;
    if (is_stalled()) flags |= proto::kTrailerDiskStalled;
    if (!wal_.holes().empty()) flags |= proto::kTrailerCorrupt;
    if (is_removed()) flags |= proto::kTrailerDirRemoved;
    if (context_.stopping) flags |= proto::kTrailerStopping;
    return flags;
}

void DiskMonitor::add_alarms(std::vector<std::string>& alarms) const {
    if (is_removed())
        alarms.push_back(format_alarm(AlarmKind::log_removed));
    else if (failure() != 0)
        alarms.push_back(format_alarm(AlarmKind::disk_failed, format_errno(failure())));
    else if (is_full())
        alarms.push_back(format_alarm(AlarmKind::disk_full, full_detail()));
    if (stalled_) alarms.push_back(format_alarm(AlarmKind::disk_stalled));
    if (has_stalled_read_) alarms.push_back(format_alarm(AlarmKind::reads_stalled));
}

bool DiskMonitor::check_invariants() const {
    CHECK_LE(started_count_, writes_.size());
    CHECK_IMPLIES(has_stalled_read_, running_read_.has_value());
    return true;
}

}  // namespace raftd::daemon
