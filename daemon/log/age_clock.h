// Decides what is old enough to delete (H9), and keeps the replicated history of the clocks up to date.
//
// The leader opens a period in that history when the clocks jump or disagree (daemon/log_clock.h). Once they agree,
// the leader settles the period with the size of the jump. If it fails first, the next leader does. Nothing expires in
// between. Loop thread only. See also state/clock_history.h and docs/internals/design.md#log-time.
#pragma once

#include <deque>
#include <string>
#include <vector>

#include "daemon/context.h"
#include "daemon/log/last_proposal.h"
#include "daemon/log/replica.h"
#include "state/state.h"

namespace raftd::daemon {

/// Converts ages into log times, proposes the notes about the clocks, and raises the alarms about time.
///
/// LogClock knows what this leader has seen of the clocks, and state::ClockHistory knows what the log says about them.
/// Ages are judged only while the two agree (can_judge()). The notes carry the first into the second.
///
/// Invariants, which check_invariants() verifies after each turn:
/// - The recorded progress is in order, and is not ahead of the applied state.
class AgeClock final : public Component, public LogListener {
public:
    /// The longest age that idle_limit() can measure while log time does not advance.
    static constexpr Duration kIdleAgeMax = seconds(3600);

    AgeClock(Context& context, Replica& replica, const state::State& state)
        : Component(context), LogListener(context), replica_(replica), state_(state), archive_ended_at_(context.now) {}

    /// Returns a log time such that every entry with an earlier timestamp is older than `age_ms`. Returns 0 on a
    /// follower and while the clocks are in doubt. The caller must log the result of its decision.
    LogTime expired_before(uint64_t age_ms) const;
    /// Returns which entries are older than `age_ms`, by expired_before() or by this leader's monotonic clock. Wrong
    /// clocks thus cannot fill the table of producers, or the disks with dead records. Do not use it to expire records.
    state::IdleLimit idle_limit(uint64_t age_ms) const;
    /// Returns the latest time that this member has reason to trust, for state::ClockHistory::expired_before().
    WallTime trusted_time() const;
    /// Fails with `conflict` if the timestamps around `time` are too unreliable to delete records by them. Fails with
    /// `unavailable` while the leader has yet to compare the clocks.
    Result<void> check_reliable_at(WallTime time) const;
    /// Returns how many milliseconds the rate limit still delays an early archive boundary. The wait also ends while
    /// log time stands still. See ArchiveBounds::next_boundary_ms().
    uint64_t boundary_wait_ms() const;

    void on_applied(const EntryHeader& header, const state::ApplyResult& effects) override;
    void begin_turn() override;
    void end_turn() override;
    Instant deadline() const override;
    void add_alarms(std::vector<std::string>& alarms) const override;

    bool check_invariants() const override;

private:
    /// The entries up to `index` were applied no later than `at`.
    struct Progress {
        Instant at{};
        Index index{};
    };

    const state::ClockHistory& history() const { return state_.clock_history(); }
    bool is_current_leader() const;
    bool can_judge() const;
    bool is_history_outdated() const;
    void settle();
    uint64_t elapsed_ms_since(Instant at) const;
    void record_progress();
    bool is_delayed(uint64_t age_ms) const;
    bool is_retention_delayed() const;

    Replica& replica_;
    const state::State& state_;
    Instant archive_ended_at_;  // when this member applied the last boundary, or else when it started
    Index opened_at_{};         // the last value of ClockHistory::opened_at()
    Instant opened_seen_at_{};  // when this member first saw that value
    LastProposal settling_note_{replica_, state_};
    Instant next_check_at_{};
    std::deque<Progress> progress_;  // oldest first; empty while log time follows the clocks
    std::optional<ClockSkew> logged_skew_;
};

}  // namespace raftd::daemon
