// Generates the timestamps of log entries (H9), and notices when they stop following a steady clock.
//
// A leader uses its wall clock if it has recent readings from a majority of the voters (including itself, and
// in both halves of a joint configuration) and all readings agree within `clock_skew_max`. Otherwise log time
// advances with the monotonic clock, and catches up to the earliest clock of a majority. It never follows a later
// clock, because two of three can be wrong together. Timestamps never decrease.
//
// Performs no I/O: the caller passes in the time. Loop thread only. See also daemon/log/age_clock.h.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "base/entry.h"
#include "raftd/configuration.h"
#include "raftd/instant.h"

namespace raftd::daemon {

/// Identifies the member whose clock deviates most from the other clocks, and by how much.
struct ClockSkew {
    NodeId member{};
    int64_t difference_ms = 0;  // relative to the median of the others; positive if ahead
    bool operator==(const ClockSkew&) const = default;
};

/// Generates nondecreasing entry timestamps, and detects clock skew between the voters.
///
/// A leader is in one of three phases. It starts as `steady` if its clock continues the log, and else as `note_due`.
///
///     steady --(jump, skew or request_note())--> note_due --open()--> open --settle()--> steady
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The phase is `following` exactly if this member does not lead.
/// - The phase `open` requires a note, and only a leader has one.
/// - The alarm requires skew that a leader has observed, and excludes the phase `steady`.
/// - Agreement requires a majority, and the range of offsets includes the local clock.
class LogClock {
public:
    /// Smaller steps of a clock are ignored until their sum exceeds this limit.
    static constexpr int64_t kJumpMsMin = 1000;
    /// The entry that opens a period in state::ClockHistory. See pb::ClockNote::Open.
    struct Note {
        LogTime time{};
        WallTime steady{};
        uint64_t idle_ms = 0;
    };

    /// Creates a clock that tolerates differences of up to `skew_max`. Readings older than `reading_age_max`
    /// are ignored. Skew must also last that long to raise an alarm, because a delayed response looks like a
    /// slow clock.
    LogClock(NodeId self, Duration skew_max, Duration reading_age_max);

    /// Sets the active configuration. Only the clocks of voters are considered.
    void set_members(const Configuration& members);
    /// Records the wall clock reading in a response received from `from` at `now`. Call this in every role,
    /// so that a new leader already has readings from the vote responses.
    void record_reading(NodeId from, WallTime wall, Instant now);

    /// Sets the time to which all of the following functions refer. `wall` is the local clock at `now`, `end` is the
    /// end of the log, and `led_term` is 0 unless this member leads. Call this in every role and in every turn.
    void advance(Instant now, WallTime wall, const LogPoint& end, Term led_term);

    /// Returns the current log time, which is at least the timestamp of the last entry.
    LogTime time() const;
    /// Returns the timestamp for the leader's next entry. While is_note_due(), log time stands still.
    LogTime stamp();
    /// Returns true if the log needs a note before any entry may carry a later time.
    bool is_note_due() const { return phase_ == Phase::note_due; }
    /// Makes a note due. Requires is_steady().
    void request_note() { phase_ = Phase::note_due; }
    /// Returns the note that is due, which the caller must append as the entry `index`.
    Note open(Index index);
    /// Returns the index that was passed to open() in this term, or 0.
    Index opened_by() const { return opened_by_; }
    /// Returns true if open() was called, and the clocks have then agreed for a while without a jump.
    bool can_settle() const;
    /// Accepts the present clocks, and returns the timestamp for the entry that says so. Requires can_settle().
    LogTime settle();
    /// Returns true if log time has advanced evenly since before the call of open().
    bool was_even_since_note() const { return even_since_.at <= opened_at_; }

    /// Returns true if this member leads, the clocks agree, and no period that it knows of is open.
    bool is_steady() const { return phase_ == Phase::steady && clocks_agree(); }
    /// Returns true if there are recent readings from a majority of the voters and all recent readings agree.
    bool clocks_agree() const { return agreement_ == Agreement::agreed; }
    /// Returns the deviating clock if this member leads and skew has lasted for `reading_age_max`.
    const std::optional<ClockSkew>& alarm() const { return alarm_; }
    /// Returns how far the last entry is ahead of the clocks, or 0 unless this member leads and the clocks agree.
    int64_t ahead_ms() const;
    /// Returns the log time of `age_ms` ago if this leader's log time has advanced evenly since then, and otherwise 0.
    LogTime measured_before(uint64_t age_ms) const;

    WallTime own_clock() const { return wall_; }
    /// Returns the earliest clock among this member and the voters in contact.
    WallTime earliest_clock() const { return wall_time_at(unix_ms(wall_) + lowest_offset_ms_); }
    /// Returns the local clock without its forward jumps since startup or since settle().
    WallTime steady_clock() const { return wall_time_at(unix_ms(wall_) - (lead_ms() - lowest_lead_ms_)); }
    uint64_t skew_max_ms() const { return static_cast<uint64_t>(skew_max_.ms()); }

    /// Asserts the invariants in the class comment, and returns true.
    bool check_invariants() const;

private:
    enum class Agreement : uint8_t {
        agreed,
        no_quorum,  // no recent readings from a majority
        skewed,     // two readings differ by more than skew_max_
    };
    enum class Phase : uint8_t {
        following,  // another member leads, or none
        steady,     // log time follows the wall clock
        note_due,   // the clocks are in doubt, and log time stands still until open()
        open,       // the log has the note, and the clocks must stay calm until settle()
    };
    struct Reading {
        NodeId from;
        int64_t wall_ms;
        Instant at;
    };
    struct ClockOffset {
        NodeId member;
        int64_t ms;  // the member's clock minus the local clock
    };
    /// A log time and when it applied. Extrapolating from one anchor avoids a rounding error with each timestamp.
    struct Anchor {
        LogTime time{};
        Instant at{};
        LogTime extrapolate(Instant now) const;
    };

    void compare_clocks();
    std::optional<int64_t> offset_of(NodeId voter) const;
    bool has_recent_majority(const std::vector<Member>& voter_set) const;
    ClockSkew outlier() const;
    /// Returns the local wall clock minus the monotonic clock, which changes only if the wall clock jumps.
    int64_t lead_ms() const { return unix_ms(wall_) - now_.ms(); }
    void begin_term(Term led_term);
    bool can_continue_log() const;
    void update_alarm();
    void watch_clocks();

    NodeId self_;
    Duration skew_max_, reading_age_max_;
    Configuration members_;
    std::vector<Reading> readings_;     // the latest reading from each member
    std::vector<ClockOffset> offsets_;  // this and the next four are computed by compare_clocks()
    int64_t lowest_offset_ms_ = 0, highest_offset_ms_ = 0;
    Agreement agreement_ = Agreement::no_quorum;
    bool has_majority_ = false;
    bool is_compared_ = false;  // the entries of a turn share one comparison
    std::optional<Instant> skewed_since_;
    std::optional<ClockSkew> alarm_;

    Instant now_ = kDistantPast;
    WallTime wall_{};
    Term led_term_{};
    Phase phase_ = Phase::following;
    EntryId end_{};
    LogTime newest_{};         // the timestamp of the last entry
    Instant last_entry_at_{};  // the last entry that advanced log time, or could have, was written no later
    Anchor anchor_;            // the last time that came from a clock or from another leader
    Anchor even_since_;        // this leader's log time has advanced with the monotonic clock from here on
    int64_t lowest_lead_ms_ = INT64_MAX;
    int64_t accepted_lead_ms_ = 0;  // lead_ms() of the clock that log time follows, or is about to follow
    Instant calm_since_{};          // the clocks have agreed and have not jumped since then
    Index opened_by_{};
    Instant opened_at_{};
    LogTime after_note_{};  // the earliest timestamp for the entries after the note
};

/// Formats `skew` for logs and status output, for example `member=n2 difference=+31536000s`.
std::string text_of(const ClockSkew& skew, const std::string& name);

}  // namespace raftd::daemon
