// Proposes the trims that the retention policy requires (H23), once a second and whenever an archive ends,
// and ends archives that use too much of a member's log files. Trims are bounded again when they are applied.
// Age counts by the log's time alone, not while the clocks disagree (H9), nor by what a clock jumped ahead;
// nothing is proposed while members differ. Logs what trims and checkpoints did, on every member. Loop thread
// only. Read next: daemon/state/retention.h, daemon/clients/retention_requests.h.
#pragma once

#include <string>
#include <vector>

#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"
#include "daemon/storage/compaction.h"

namespace raftd::daemon {

class AutoTrimmer final : public Component, public LogListener {
public:
    AutoTrimmer(Context& context, Replica& replica, const State& state, const Peers& peers,
                const Compaction& compaction);

    void end_turn() override;
    Instant deadline() const override;
    void on_applied(const EntryHeader& header, const ApplyResult& effects) override;
    /// `retention_held cursor=NAME`: its hold keeps what the policy, or a full disk, wants to go.
    void add_alarms(std::vector<std::string>& alarms) const override;

private:
    bool needs_age_boundary() const;
    bool is_proposing() const;
    bool is_archive_oversized() const;
    void end_oversized_archive();
    void enforce_policy();
    void detect_clock_jump();
    void log_trim(const RetentionResult& effects, uint64_t index);

    Context& context_;
    Replica& replica_;
    const State& state_;
    const Peers& peers_;
    const Compaction& compaction_;
    Instant next_check_at_{};
    bool has_checked_ = false;  // since this member became leader

    struct ClockJump {
        Instant at;
        int64_t ms;
    };
    Instant clock_checked_at_{};
    int64_t wall_ms_ = 0;
    std::vector<ClockJump>
        jumps_;  // of the clock, while records from before them may be young; a restart forgets them

    EntryId proposed_{};    // the newest one
    std::string held_by_;   // the cursor of the alarm
    Index logged_first_{};  // first_index() when a trim was told last
};

}  // namespace raftd::daemon
