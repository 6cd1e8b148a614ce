// Proposes the trims that the retention policy requires (H23), once a second and whenever an archive ends,
// and ends archives that use too much of a member's log files. Trims are bounded again when they are applied.
// Age counts by the log's time alone, not while the clocks disagree (H9), nor by what a clock jumped ahead;
// nothing is proposed while members differ. Logs what trims and checkpoints did, on every member. Loop thread
// only. Read next: daemon/state/retention.h, daemon/clients/retention_requests.h.
#pragma once

#include <string>
#include <vector>

#include "daemon/files/compaction.h"
#include "daemon/log/replica.h"
#include "daemon/peers/peers.h"

namespace raftd::daemon {

class Retention final : public Part, public LogListener {
public:
    Retention(Context& context, Replica& replica, const State& state, const Peers& peers,
              const Compaction& compaction);

    void end_turn() override;
    Instant deadline() const override;
    void applied(const EntryHeader& header, const Effects& effects) override;
    /// `retention_held cursor=NAME`: its hold keeps what the policy, or a full disk, wants to go.
    void add_alarms(std::vector<std::string>& alarms) const override;

private:
    bool cut_wanted() const;
    bool is_proposing() const;
    bool is_archive_oversized() const;
    void end_oversized_archive();
    void look();
    void watch_clock();
    void tell_trim(const RetainEffects& effects, uint64_t index);

    Context& context_;
    Replica& replica_;
    const State& state_;
    const Peers& peers_;
    const Compaction& compaction_;
    Instant look_at_{};
    bool has_looked_ = false;  // since this member became leader

    struct Jump {
        Instant at;
        int64_t ms;
    };
    Instant watched_at_{};
    int64_t wall_ms_ = 0;
    std::vector<Jump>
        jumps_;  // of the clock, while records from before them may be young; a restart forgets them

    EntryId proposed_{};   // the newest one
    std::string held_by_;  // the cursor of the alarm
    Index told_first_{};   // first_index() when a trim was told last
};

}  // namespace raftd::daemon
