// How fast the log is archived. While clients write a lot, archiving takes at most kBytesASecond, about a
// tenth of what one core does of incompressible data, so that it costs them little; it falls behind then,
// and once the write-ahead log has twice the bytes that are to stay, or while clients write little, it goes
// as fast as it can. If even that is too slow, clients have to wait: the log should take only half as many
// bytes as are archived (P7). Decided by counted bytes and the loop's clock alone. Loop thread only.
#pragma once

#include <algorithm>
#include <optional>

#include "base/instant.h"

namespace raftd::daemon {

class CompactionPace {
public:
    static constexpr uint64_t kBytesASecond = 64u << 20;
    /// Much is written when the log grows by more than this share of what is archived meanwhile.
    static constexpr uint64_t kBusyShare = 16;
    /// Archiving that begins no piece for so long hangs, and the log doesn't wait for it (P8).
    static constexpr Duration kHangsAfter = seconds(10);
    /// Of what the log took beyond its room, so much is made up for. A member that no majority needs takes
    /// any amount, and clients mustn't wait for all that when it is needed again.
    static constexpr uint64_t kOwedMax = 2u << 20;

    struct Log {
        uint64_t written = 0;     // bytes, since the start
        uint64_t bytes = 0;       // that its segments take
        uint64_t keep_bytes = 0;  // that are to stay: its target
    };
    /// A piece is begun.
    void begin(Instant now, const Log& log) {
        if (now > next_at_ + kPause) written_ = log.written;  // what came in a pause doesn't count
        began_at_ = now;
    }
    /// It is done: `bytes` of the log were archived.
    void end(Instant now, uint64_t bytes, const Log& log) {
        const bool busy = log.written - written_ > bytes / kBusyShare;
        const bool behind = log.bytes >= 2 * log.keep_bytes;
        if (written_max_)
            written_max_ = std::max(*written_max_, log.written - std::min(log.written, kOwedMax)) + bytes / 2;
        written_ = log.written;
        next_at_ = now;
        if (!busy || behind) return;
        next_at_ =
            std::max(now, began_at_ + Duration{static_cast<int64_t>(bytes * 1'000'000'000 / kBytesASecond)});
        ++yields_;
    }
    /// Once a turn. `waiting`: bytes of the log that are to be archived; 0 while that can't be done. The log
    /// is held back from `waiting_max` on, until half of that is left.
    void look(Instant now, uint64_t written, uint64_t waiting, uint64_t waiting_max) {
        if (waiting <= waiting_max / 2 || now > began_at_ + kHangsAfter)
            written_max_.reset();
        else if (waiting >= waiting_max && !written_max_)
            written_max_ = written;
    }
    bool holds_back() const { return written_max_.has_value(); }
    /// Bytes that the log may take, of which `written` are written since the start.
    uint64_t room(uint64_t written) const {
        return written_max_ ? *written_max_ - std::min(written, *written_max_) : UINT64_MAX;
    }
    Instant next_at() const { return next_at_; }
    /// How many pieces weren't followed at once by the next one.
    uint64_t yields() const { return yields_; }

private:
    static constexpr Duration kPause = milliseconds(100);
    Instant began_at_{}, next_at_{INT64_MIN / 2};
    uint64_t written_ = 0, yields_ = 0;
    std::optional<uint64_t> written_max_;
};

}  // namespace raftd::daemon
