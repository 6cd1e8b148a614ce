// The periods in which log time did not follow a steady clock (docs/internals/design.md#log-time). They are part of the
// replicated state, so that no restart, election or restore makes a jump of the clocks look like elapsed time.
//
// The leader opens a period before any entry carries a doubtful time, and settles it once the clocks agree again.
// The history has a bounded size and never reads a clock. Not thread-safe. See also daemon/log/age_clock.h.
#pragma once

#include <string>
#include <string_view>
#include <vector>

#include "base/entry.h"

namespace raftd::pb {
class ClockNote;
}

namespace raftd::state {

/// Converts ages into log times, and tells how far the timestamps can be trusted.
class ClockHistory {
public:
    static constexpr size_t kPeriodsMax = 128;
    enum class Status : uint64_t {
        in_sync,    // log time follows the clocks
        unsettled,  // the clocks have jumped or disagree, and the effect is not known yet
        ahead,      // the clocks agree, but log time stands still until they reach last_until()
    };

    /// Applies the note in the entry `header`, which follows an entry with the timestamp `previous`.
    void apply(const EntryHeader& header, LogTime previous, const pb::ClockNote& note);

    /// Returns a log time such that every entry with an earlier timestamp is older than `age_ms`, both by the clock
    /// `now` and without the jumps of the clocks. Every deletion by age must rest on this function.
    LogTime expired_before(WallTime now, uint64_t age_ms) const;
    /// Returns by how many milliseconds the timestamps around `time` may differ from the present clocks. Returns
    /// UINT64_MAX while the status is `unsettled`.
    uint64_t error_ms_at(WallTime time) const;

    Status status() const { return head_.status; }
    /// Returns the entry that last made the status `unsettled`.
    Index opened_at() const { return head_.opened_at; }
    /// Returns the log time at which the last period ends, or 0 if there is none.
    LogTime last_until() const { return periods_.empty() ? LogTime{} : periods_.back().until; }
    /// Returns a time that the clocks had reached when the last entry, with the timestamp `newest`, was written. While
    /// the status is `unsettled`, the result refers to the entry opened_at() and to the clocks before any jump.
    WallTime clock_reached(LogTime newest) const;

    /// Returns the stored form, which is empty if there is no period.
    std::string encode() const;
    /// Replaces the history with the result of encode(). Returns false, and changes nothing, if `value` is invalid.
    [[nodiscard]] bool decode(std::string_view value);
    uint64_t memory_bytes() const { return periods_.size() * sizeof(Period); }
    static constexpr uint64_t memory_bytes_max() { return kPeriodsMax * sizeof(Period); }

private:
    /// The timestamps from `from` to `until`, inclusive, say nothing about when their entries were written.
    struct Period {
        LogTime from{}, until{};
        int64_t jump_ms = 0;  // how far the clocks moved in addition to the elapsed time; negative if backward
    };
    struct Head {
        Status status = Status::in_sync;
        WallTime clock{};  // see clock_reached()
        Index opened_at{};
        uint64_t note_count = 0;  // the notes that have opened the last period, including those of merged periods
    };

    void open(const EntryHeader& header, LogTime previous, const pb::ClockNote& note);
    void settle(const EntryHeader& header, const pb::ClockNote& note);
    void merge_with_next(size_t at);
    size_t cheapest_merge() const;

    Head head_;
    std::vector<Period> periods_;  // Invariant: ordered and disjoint, and not empty unless the status is `in_sync`.
};

}  // namespace raftd::state
