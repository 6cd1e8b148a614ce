// Archiving competes with log syncs for CPU and disk. Each archiving step is therefore followed by a pause of
// nine times the time that the log spent syncing during the step. An idle log causes no pause, and a slow
// machine causes longer pauses. Pauses shrink as the write-ahead log grows beyond `wal_keep_bytes` and
// disappear at twice that size.
//
// If archiving falls behind even at full speed, backpressure limits the log to 15/16 of the bytes that are
// archived (P7), so the backlog shrinks while the rate of appends stays even. All decisions depend only on byte counts
// and the loop's clock. Loop thread only.
#pragma once

#include <algorithm>
#include <optional>

#include "raftd/instant.h"

namespace raftd::daemon {

/// Paces archiving to protect append latency, and throttles appends when archiving falls far behind.
class ArchiveThrottle {
public:
    static constexpr int64_t kPauseFactor = 9;
    /// The longest pause between steps, so that one stalled sync does not stop archiving.
    static constexpr Duration kPauseMax = milliseconds(250);
    /// If no step begins for this long, archiving is considered stalled and backpressure is lifted (P8).
    static constexpr Duration kStallTimeout = seconds(10);

    /// The measurements of the write-ahead log that the throttle uses.
    struct LogStats {
        uint64_t written = 0;     // bytes written since startup
        uint64_t bytes = 0;       // current size of the segments
        uint64_t keep_bytes = 0;  // target size of the segments
        Duration sync_time{};     // total time spent in syncs since startup
        bool awaited = false;     // a client has requested the snapshot in progress
        /// The most that a leader lets the log overrun the write budget, and so the most that must be paid back. A
        /// member outside the majority accepts entries without limit, and clients must not wait for that entire
        /// backlog when the member is needed again.
        uint64_t debt_bytes_max = 0;
    };
    /// Returns the longest pause after a step during which the log has spent `sync_time` syncing.
    static Duration full_pause(Duration sync_time) { return std::min(sync_time * kPauseFactor, kPauseMax); }
    /// Returns the number of log bytes to archive in the next step. Small steps delay appends less, but
    /// catching up requires large steps.
    uint64_t step_bytes() const { return yielded_ ? 256u << 10 : 1u << 20; }
    /// Records that an archiving step starts at `now`.
    void begin_step(Instant now, const LogStats& log) {
        sync_time_ = log.sync_time;
        started_at_ = now;
    }
    /// Records that a step has archived `bytes` bytes, extends the write budget and schedules the next step.
    void end_step(Instant now, uint64_t bytes, const LogStats& log) {
        // The log may grow by a little less than was archived, so that the backlog shrinks. An overrun of the budget
        // is paid back only up to `debt_bytes_max`.
        const uint64_t forgiven = log.written - std::min(log.written, log.debt_bytes_max);
        if (written_max_) written_max_ = std::max(*written_max_, forgiven) + bytes * 15 / 16;

        next_step_at_ = now + pause(log);
        yielded_ = next_step_at_ > now;
        if (yielded_) ++yields_;
    }
    /// Enables backpressure when `backlog` reaches `backlog_max`, and disables it at half that size or when
    /// archiving stalls. `backlog` is the number of unarchived bytes, or 0 while archiving is impossible.
    /// `written` is LogStats::written. Call once per turn.
    void update_backpressure(Instant now, uint64_t written, uint64_t backlog, uint64_t backlog_max) {
        if (backlog <= backlog_max / 2 || now > started_at_ + kStallTimeout)
            written_max_.reset();
        else if (backlog >= backlog_max && !written_max_)
            written_max_ = written;
    }
    bool has_backpressure() const { return written_max_.has_value(); }
    /// Returns the number of bytes that the log may still accept, given that `written` bytes were written
    /// since startup. Returns UINT64_MAX if there is no backpressure.
    uint64_t write_budget(uint64_t written) const {
        return written_max_ ? *written_max_ - std::min(written, *written_max_) : UINT64_MAX;
    }
    /// Returns the earliest time at which the next archiving step may start.
    Instant next_step_at() const { return next_step_at_; }
    /// Returns the number of steps that were followed by a pause.
    uint64_t yields() const { return yields_; }

private:
    Duration pause(const LogStats& log) const {
        if (log.awaited || has_backpressure() || log.bytes >= 2 * log.keep_bytes) return {};
        const Duration longest = full_pause(log.sync_time - sync_time_);
        const uint64_t headroom = std::min(2 * log.keep_bytes - log.bytes, log.keep_bytes);
        return {static_cast<int64_t>(static_cast<double>(longest.ns) * static_cast<double>(headroom) /
                                     static_cast<double>(log.keep_bytes))};
    }

    Instant started_at_{}, next_step_at_{INT64_MIN / 2};
    Duration sync_time_{};  // at the start of the current step
    bool yielded_ = false;
    uint64_t yields_ = 0;
    std::optional<uint64_t> written_max_;
};

}  // namespace raftd::daemon
