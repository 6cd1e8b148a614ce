// Drives the membership changes of a run.
#pragma once

#include <memory>
#include <set>
#include <vector>

#include "sim/actors/fault_injector.h"
#include "sim/actors/member_operator.h"

namespace raftd::sim {

/// Runs the operators that change the membership, crashes members during changes, and retires the machines of
/// removed members after a delay. After healing, it verifies that the membership can still be changed (L4,
/// L5).
class MembershipChurn : public SimActor {
public:
    MembershipChurn(SimContext& context, Cluster& cluster, std::vector<std::unique_ptr<SimClient>>& clients,
                    FaultInjector& faults, const Knobs& knobs);
    ~MembershipChurn() override;

    /// Makes an idle operator start a change chosen by the event's seed and describe it in
    /// `event.description`. Does nothing if all operators are busy.
    void start_change(Schedule::Event& event);
    /// Starts to replace the member `lost` with a new machine, as soon as the cluster allows it.
    void replace(uint32_t lost);
    /// Abandons the changes in progress and cancels the scheduled crashes and retirements.
    void stop();
    /// Starts a change that must succeed if the members in `healed` are healthy. The change removes unhealthy
    /// members, adds a member or changes a priority. Poll is_final_pending() and is_final_done() for the
    /// result.
    void start_final_change(const std::set<uint32_t>& healed);
    /// Starts a leadership transfer to member `to`. Poll is_final_pending() and is_final_done() for the
    /// result.
    void start_final_transfer(uint32_t to);
    /// Returns true if the final change or transfer has completed successfully.
    bool is_final_done() const { return !operators_[0]->is_busy() && operators_[0]->outcome() == Outcome::completed; }
    /// Returns true while the final change or transfer is in progress. If it ends without completing, for
    /// example because the leader changed, the caller should start it again.
    bool is_final_pending() const { return operators_[0]->is_busy(); }
    /// Returns the outcomes of all operators' requests.
    ChangeStats stats() const;

    void fire(uint32_t kind, uint64_t data) override;

private:
    using Outcome = ChangeStats::Outcome;
    enum Kind : uint32_t { crash_member, retire_machine, restart_operator };
    void on_config_committed(const TrackedConfig& entry);
    void on_config_proposed(const TrackedConfig& entry);

    Cluster& cluster_;
    std::vector<std::unique_ptr<SimClient>>& clients_;
    FaultInjector& faults_;
    const Knobs& knobs_;
    Random random_;
    std::vector<std::unique_ptr<MemberOperator>> operators_;
    std::set<uint32_t> leaving_;  // machines whose retirement is scheduled
    bool is_stopped_ = true;
};

}  // namespace raftd::sim
