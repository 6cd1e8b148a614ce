#include "state/clock_history.h"

#include <algorithm>
#include <cstdlib>

#include "base/check.h"
#include "base/codec.h"
#include "proto/control.pb.h"

namespace raftd::state {
namespace {

constexpr int64_t kJumpMsMax = int64_t{1} << 52;  // keeps the sum over all periods from overflowing

int64_t limit_jump(int64_t ms) { return std::clamp(ms, -kJumpMsMax, kJumpMsMax); }
uint64_t limit_time(uint64_t ms) { return std::min<uint64_t>(ms, kJumpMsMax); }

LogTime earlier_by(LogTime time, uint64_t ms) { return time - std::min(ms, raw(time)); }

}  // namespace

void ClockHistory::apply(const EntryHeader& header, LogTime previous, const pb::ClockNote& note) {
    if (note.has_open()) open(header, previous, note);
    if (note.has_settle() && head_.status == Status::unsettled) settle(header, note);
    CHECK(periods_.size() <= kPeriodsMax && (head_.status == Status::in_sync || !periods_.empty()));
}

/// Applies a note that reports a jump of the clocks: starts a period whose timestamps are unreliable.
void ClockHistory::open(const EntryHeader& header, LogTime previous, const pb::ClockNote& note) {
    ++head_.note_count;
    // Only the first note of an unsettled period counts. A later one may come from a new leader, which cannot tell
    // downtime from a jump.
    if (head_.status == Status::unsettled) return;

    // Start a new period, and remember how far the clocks had come before the jump.
    const LogTime time{limit_time(header.timestamp_ms) + 1};  // the note itself still has a reliable timestamp
    const uint64_t reached_ms = limit_time(raw(clock_reached(previous))) + limit_time(note.open().idle_ms());
    const bool was_ahead = head_.status == Status::ahead;
    head_ = {Status::unsettled, WallTime{limit_time(std::max(reached_ms, note.open().steady_ms()))},
             Index{header.index}, 1};
    periods_.push_back({time, time});

    // The periods must stay disjoint. If log time was still ahead of the clocks, the previous period has not ended, and
    // the new one continues it.
    const auto overlaps = [&] { return periods_.size() > 1 && periods_.end()[-2].until >= periods_.back().from; };
    for (bool continues = was_ahead; continues || overlaps(); continues = false) {
        merge_with_next(periods_.size() - 2);
        ++head_.note_count;
    }
    if (periods_.size() <= kPeriodsMax) return;

    // The history is full, so merge two periods. As in expired_before(), a jump back must not cancel a later jump
    // ahead.
    const size_t at = cheapest_merge();
    periods_[at].jump_ms = std::max<int64_t>(periods_[at].jump_ms, 0);
    merge_with_next(at);
}

void ClockHistory::settle(const EntryHeader& header, const pb::ClockNote& note) {
    const pb::ClockNote::Settle& settled = note.settle();
    head_.status = settled.is_ahead() ? Status::ahead : Status::in_sync;
    head_.clock = WallTime{limit_time(settled.wall_ms())};

    // Forget the period if it was a false alarm. That is known only if a single note opened it and it includes no
    // earlier period.
    if (settled.was_accurate() && !settled.is_ahead() && head_.note_count == 1) return periods_.pop_back();

    // Otherwise the timestamps are unreliable up to this entry, or up to the present time if that is later.
    Period& last = periods_.back();
    last.until = std::max({last.from, LogTime{header.timestamp_ms}, log_time_if_in_sync(head_.clock)});
    last.jump_ms = limit_jump(last.jump_ms + limit_jump(settled.jump_ms()));
}

/// Adds up the jumps. The entries between the two periods then count as written at the end, which delays their expiry.
void ClockHistory::merge_with_next(size_t at) {
    const Period first = periods_[at], second = periods_[at + 1];
    periods_[at] = {std::min(first.from, second.from), second.until, limit_jump(first.jump_ms + second.jump_ms)};
    periods_.erase(periods_.begin() + static_cast<std::ptrdiff_t>(at) + 1);
}

/// Returns the pair of settled periods that is shortest in relation to its age. Merging the oldest pair instead would
/// keep moving the end of one period, whose records would then never reach a long age limit.
size_t ClockHistory::cheapest_merge() const {
    const auto cost = [this](size_t at) {
        const LogTime until = periods_[at + 1].until;
        return static_cast<double>(until - periods_[at].from) / static_cast<double>(periods_.back().from - until);
    };
    size_t best = 0;
    for (size_t at = 1; at + 2 < periods_.size(); ++at)
        if (cost(at) < cost(best)) best = at;
    return best;
}

// Between two periods, the timestamps follow a steady clock, which differs from `now` by the later jumps. The newest
// such stretch that has an expired entry decides, because all entries before that entry are even older.
LogTime ClockHistory::expired_before(WallTime now, uint64_t age_ms) const {
    // Nothing expires while the effect of a jump is unknown.
    if (head_.status == Status::unsettled) return {};

    // Go back through the periods, and move the cutoff back by the jumps that have made the entries before each period
    // look older.
    const LogTime by_clock = earlier_by(log_time_if_in_sync(now), age_ms);
    LogTime cutoff = by_clock, stretch_end = kEndOfTime;
    int64_t jumped_ms = 0;
    for (auto period = periods_.rbegin(); period != periods_.rend(); ++period) {
        const bool has_ended = period != periods_.rbegin() || head_.status == Status::in_sync;
        if (has_ended && cutoff > period->until) break;
        stretch_end = period->from;
        jumped_ms += period->jump_ms;
        // A jump back must not cancel a later jump ahead, because it may have been corrected during downtime.
        cutoff = std::min(cutoff, earlier_by(by_clock, static_cast<uint64_t>(std::max<int64_t>(jumped_ms, 0))));
    }

    return std::min(cutoff, stretch_end);
}

uint64_t ClockHistory::error_ms_at(WallTime time) const {
    if (head_.status == Status::unsettled) return UINT64_MAX;
    const LogTime at = log_time_if_in_sync(time);

    // The error is the sum of the later jumps, or the length of the period that contains the time if that is greater.
    int64_t jumped_ms = 0;
    uint64_t inside_ms = 0;
    for (auto period = periods_.rbegin(); period != periods_.rend() && period->until >= at; ++period) {
        jumped_ms += period->jump_ms;
        if (period->from <= at) inside_ms = period->until - period->from;
    }
    return std::max(inside_ms, static_cast<uint64_t>(std::abs(jumped_ms)));
}

WallTime ClockHistory::clock_reached(LogTime newest) const {
    if (head_.status != Status::in_sync) return head_.clock;
    return std::max(wall_time_if_in_sync(newest), periods_.empty() ? WallTime{} : head_.clock);
}

std::string ClockHistory::encode() const {
    if (periods_.empty()) return {};
    std::string value(as_text(std::as_bytes(std::span(&head_, 1))));
    return value.append(as_text(std::as_bytes(std::span(periods_))));
}

bool ClockHistory::decode(std::string_view value) {
    ClockHistory decoded;
    ByteReader reader(as_bytes(value));
    if (!value.empty()) {
        if (value.size() <= sizeof(Head) || (value.size() - sizeof(Head)) % sizeof(Period) != 0) return false;
        decoded.head_ = reader.get<Head>();
    }
    if (decoded.head_.status > Status::ahead || raw(decoded.head_.clock) > uint64_t{kJumpMsMax}) return false;

    while (!reader.remaining().empty()) {
        const auto period = reader.get<Period>();
        const bool is_ordered = decoded.periods_.empty() || decoded.last_until() < period.from;
        if (!is_ordered || period.until < period.from || period.jump_ms != limit_jump(period.jump_ms)) return false;
        decoded.periods_.push_back(period);
    }
    if (decoded.periods_.size() > kPeriodsMax) return false;

    *this = std::move(decoded);
    return true;
}

}  // namespace raftd::state
