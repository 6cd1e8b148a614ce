// Membership churn in a run: operators that ask for one change after the other, crashes at the steps of a
// change, machines of removed members that go away some time later; and, once all has healed, the proof that
// the members can still be changed (L4, L5).
#pragma once

#include <memory>
#include <set>
#include <vector>

#include "sim/actors/fault_injector.h"
#include "sim/actors/member_operator.h"

namespace raftd::sim {

class MembershipChurn : public SimActor {
public:
    MembershipChurn(SimContext& context, Cluster& cluster, std::vector<std::unique_ptr<SimClient>>& clients,
                    FaultInjector& faults, const Knobs& knobs);
    ~MembershipChurn() override;

    /// An operator who is free draws a change from the event's seed, and notes there what it is.
    void start_change(Schedule::Event& event);
    /// No more changes are asked for.
    void stop();
    /// A change that no fault is in the way of, with a majority of `core` members: removes some that are not
    /// in it, adds a new one, or changes a member's priority. Ends in change_done().
    void start_final_change(const std::set<uint32_t>& healed);
    void start_final_transfer(uint32_t to);
    bool is_final_done() const {
        return !operators_[0]->is_busy() && operators_[0]->outcome() == Outcome::completed;
    }
    /// Asked again when it ended otherwise: a leader may be new, a follower not yet caught up.
    bool is_final_pending() const { return operators_[0]->is_busy(); }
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
    std::set<uint32_t> leaving_;  // machines that will be removed
    bool is_stopped_ = true;
};

}  // namespace raftd::sim
