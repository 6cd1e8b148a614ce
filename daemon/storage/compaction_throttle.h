// How fast the log is archived. A piece of an archive takes processor and disk from the log's syncs beside
// it, so a pause follows, nine times as long as those have taken: none while nobody writes, and a longer one
// where the machine is slow. The pauses shrink as the write-ahead log outgrows what is to stay, and end at
// twice that. If even full speed is too slow, clients have to wait: the log should take only half as many
// bytes as are archived (P7). Decided by counted bytes and the loop's clock alone. Loop thread only.
#pragma once

#include <algorithm>
#include <optional>

#include "base/instant.h"

namespace raftd::daemon {

class CompactionThrottle {
public:
    static constexpr int64_t kPauseFactor = 9;
    /// Archiving goes on after a sync that hung, too.
    static constexpr Duration kPauseMax = milliseconds(250);
    /// Archiving that begins no piece for so long hangs, and the log doesn't wait for it (P8).
    static constexpr Duration kStallTimeout = seconds(10);
    /// Of what the log took beyond its room, so much is made up for. A member that no majority needs takes
    /// any amount, and clients mustn't wait for all that when it is needed again.
    static constexpr uint64_t kDebtBytesMax = 2u << 20;

    struct LogStats {
        uint64_t written = 0;     // bytes, since the start
        uint64_t bytes = 0;       // that its segments take
        uint64_t keep_bytes = 0;  // that are to stay: its target
        Duration sync_time{};     // how long its syncs have taken, since the start
        bool awaited = false;     // somebody has asked for a snapshot of what is being archived
    };
    /// Of the log, to be read and archived at once. An append waits for a small piece less, but each takes
    /// turns of the loop, and large ones are needed to catch up.
    uint64_t step_bytes() const { return yielded_ ? 256u << 10 : 1u << 20; }
    /// A piece is begun.
    void begin_step(Instant now, const LogStats& log) {
        sync_time_ = log.sync_time;
        started_at_ = now;
    }
    /// It is done: `bytes` of the log were archived.
    void end_step(Instant now, uint64_t bytes, const LogStats& log) {
        if (written_max_)
            written_max_ =
                std::max(*written_max_, log.written - std::min(log.written, kDebtBytesMax)) + bytes / 2;
        next_step_at_ = now + pause(log);
        yielded_ = next_step_at_ > now;
        if (yielded_) ++yields_;
    }
    /// Once a turn. `waiting`: bytes of the log that are to be archived; 0 while that can't be done. The log
    /// is held back from `waiting_max` on, until half of that is left.
    void update_backpressure(Instant now, uint64_t written, uint64_t backlog, uint64_t backlog_max) {
        if (backlog <= backlog_max / 2 || now > started_at_ + kStallTimeout)
            written_max_.reset();
        else if (backlog >= backlog_max && !written_max_)
            written_max_ = written;
    }
    bool has_backpressure() const { return written_max_.has_value(); }
    /// Bytes that the log may take, of which `written` are written since the start.
    uint64_t write_budget(uint64_t written) const {
        return written_max_ ? *written_max_ - std::min(written, *written_max_) : UINT64_MAX;
    }
    Instant next_step_at() const { return next_step_at_; }
    /// How many pieces weren't followed at once by the next one.
    uint64_t yields() const { return yields_; }

private:
    Duration pause(const LogStats& log) const {
        if (log.awaited || has_backpressure() || log.bytes >= 2 * log.keep_bytes) return {};
        const Duration full_pause = std::min((log.sync_time - sync_time_) * kPauseFactor, kPauseMax);
        const uint64_t headroom = std::min(2 * log.keep_bytes - log.bytes, log.keep_bytes);
        return {static_cast<int64_t>(static_cast<double>(full_pause.ns) * static_cast<double>(headroom) /
                                     static_cast<double>(log.keep_bytes))};
    }

    Instant started_at_{}, next_step_at_{INT64_MIN / 2};
    Duration sync_time_{};  // when the piece began
    bool yielded_ = false;
    uint64_t yields_ = 0;
    std::optional<uint64_t> written_max_;
};

}  // namespace raftd::daemon
