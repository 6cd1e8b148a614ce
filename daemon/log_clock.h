// The log's time (H9). Producers expire and records age by the stamps of entries, so one wrong clock must not
// move them. A leader stamps its own clock while it has heard from a majority of the voters recently (itself
// included; of both halves while joint) and all clocks that it heard agree within `clock_skew_max`. Otherwise
// it stamps the newest stamp plus the time that its monotonic clock has counted since. Stamps never go back,
// whatever the clocks do. A median would be no help: two of three clocks can be wrong together. Pure: time
// comes in as values. Loop thread only. Read next: daemon/log/replica.h, which takes only these stamps.
#pragma once

#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/configuration.h"
#include "base/instant.h"

namespace raftd::daemon {

/// A stamp that LogClock has made, in milliseconds since 1970: nothing else may become an entry's time.
enum class LogTime : uint64_t {};
constexpr uint64_t raw(LogTime time) { return static_cast<uint64_t>(time); }

/// The clock that differs from the others.
struct ClockSkew {
    NodeId member{};
    int64_t difference_ms = 0;  // to the middle of the other clocks; positive: it is ahead
    bool operator==(const ClockSkew&) const = default;
};

class LogClock {
public:
    /// `heard_within`: how old a voter's answer may be to count as heard; also how long a disagreement must
    /// last to become an alarm, since a late answer looks like a clock that is behind.
    LogClock(NodeId self, Duration skew_max, Duration reading_age_max);

    /// The configuration in force: learners' clocks don't count.
    void set_members(const Configuration& members);
    /// An answer of `from` came at `now`, with the time on its clock. Counts in any role, so that a new
    /// leader knows its voters' clocks from their votes.
    void record_reading(NodeId from, uint64_t wall_ms, Instant now);

    /// Time for the next entry of this leader. `now` never goes back; `wall_ms`: its own clock at `now`;
    /// `newest_ms`: the stamp of the log's last entry. Ensures: at least `newest_ms`.
    LogTime next_timestamp(Instant now, int64_t wall_ms, uint64_t newest_ms);

    /// What stamp() would return, when no entry takes it. Changes nothing.
    LogTime peek(Instant now, int64_t wall_ms, uint64_t newest_ms) const {
        LogClock copy = *this;
        return copy.next_timestamp(now, wall_ms, newest_ms);
    }

    /// Looks at the clocks again: call once a turn while leading, so that an alarm begins and ends without
    /// appends.
    void update_alarm(Instant now, int64_t wall_ms);
    /// Ends an alarm: this member no longer leads, so it no longer judges clocks.
    void clear_alarm();
    /// The disagreement that has lasted for `heard_within` or more.
    const std::optional<ClockSkew>& alarm() const { return alarm_; }
    /// Whether stamps follow the clocks, by the last stamp() or watch(). While false, nothing may be dropped
    /// for its age.
    bool clocks_agree() const { return agreement_ == Agreement::agreed; }

private:
    enum class Agreement : uint8_t {
        agreed,
        no_quorum,  // no majority was heard recently
        skewed,     // two clocks that were heard differ by more than the bound
    };
    struct Reading {
        NodeId from;
        int64_t wall_ms;
        Instant at;
    };
    struct ClockOffset {
        NodeId member;
        int64_t ms;  // its clock minus this leader's
    };

    void evaluate(Instant now, int64_t wall_ms);
    std::optional<int64_t> offset_of(NodeId voter, Instant now, int64_t wall_ms) const;
    bool has_recent_majority(const std::vector<Member>& voter_set, Instant now, int64_t wall_ms) const;
    ClockSkew outlier() const;

    NodeId self_;
    Duration skew_max_, reading_age_max_;
    Configuration members_;
    std::vector<Reading> readings_;     // newest of each voter
    std::vector<ClockOffset> offsets_;  // scratch of judge()
    Agreement agreement_ = Agreement::no_quorum;
    // What agreement_ was judged from: the entries of one turn are judged together.
    std::optional<std::pair<Instant, int64_t>> evaluated_at_;
    std::optional<Instant> skewed_since_;
    std::optional<ClockSkew> alarm_;
    // The log's time when it last followed the clocks, or when another leader's entry came. Time is counted
    // from there, so that stamps don't each lose a part of a millisecond.
    uint64_t anchor_ms_ = 0, newest_ms_ = 0;
    Instant anchor_at_{};
};

/// `member=n2 difference=+31536000s`, for the log and for status.
std::string text_of(const ClockSkew& skew, const std::string& name);

}  // namespace raftd::daemon
