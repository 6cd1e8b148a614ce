// A simulated operator for membership changes and leadership transfers.
#pragma once

#include <memory>
#include <optional>

#include "sim/actors/change_plan.h"
#include "sim/actors/cluster.h"
#include "sim/actors/control_client.h"
#include "sim/actors/schedule.h"

namespace raftd::sim {

/// Performs one membership change at a time as raftctl does: it lists the members, requests the change with
/// the expected configuration index, and polls until the change has settled. A change continues across leader
/// changes and restarts of the operator. Throws Violation if a leader reports a configuration as settled that
/// is not committed.
class MemberOperator : public SimActor {
public:
    MemberOperator(SimContext& context, Cluster& cluster, uint32_t host);

    /// Describes the change or leadership transfer that start() performs.
    struct Task {
        std::optional<ChangeKind> kind{};  // if not set, a random kind is chosen
        TargetBuilder target{};            // if set, replaces the random plan
        Duration timeout = seconds(20);    // the task is abandoned after this long without progress
        bool allows_overlap = false;       // send requests even while another change is in progress
        uint32_t transfer_to = 0;          // if not 0, transfer leadership to this member
        Schedule::Event* event = nullptr;  // optional; supplies the seed and receives a description
    };
    /// Starts `task` in the background. Requires: !is_busy().
    void start(const Task& task);
    bool is_busy() const { return phase_ != Phase::idle; }
    /// Returns the outcome of the most recently finished task.
    ChangeStats::Outcome outcome() const { return outcome_; }
    /// Ends the current task, if any, with the outcome `abandoned`.
    void abandon();
    /// Replaces the operator's process with a new one, which continues the current task.
    void restart();
    /// Starts a machine for the new member with ID `list.next_id()` + `offset`, creating the machine if
    /// needed. An empty `name` selects the host name. Returns the member's description, or std::nullopt if
    /// the machine limit is reached, the machine is retired or its name is taken.
    std::optional<pb::MemberInfo> provision(const pb::MemberList& list, size_t offset, const std::string& name);
    ChangeStats stats;

    void fire(uint32_t kind, uint64_t data) override;

private:
    enum class Phase : uint8_t { idle, genesis, list, change, status, transfer, await_transfer };
    void step();
    void send(Phase phase);
    void on_member_list(const pb::MemberList& list);
    bool make_plan(const pb::MemberList& list);
    void run_stage(const pb::MemberList& list);
    void on_status(const pb::Status& status);
    void on_refusal(const Error& refusal);
    void on_transfer_response(const pb::Response& response);
    void complete(const pb::MemberList& list);
    void check_settled(const pb::MemberList& list) const;
    void finish(ChangeStats::Outcome result);
    void delay_next_step(Duration time) { next_at_ = kernel_.now() + time; }
    std::string change_name() const;
    void trace(const std::string& text);

    Cluster& cluster_;
    uint32_t host_;
    Random random_;
    ControlClient client_;
    std::optional<snapshot::Genesis> genesis_;

    Task task_;
    Phase phase_ = Phase::idle;
    std::optional<ChangePlan> plan_;
    size_t stage_ = 0;
    std::vector<uint64_t> lagging_;  // members that must catch up before the current stage
    uint64_t last_progress_ = 0;     // the last configuration index or sum of match indexes seen
    NodeId first_leader_{};          // the leader when the task began
    bool leader_changed_ = false;
    Instant next_at_{}, deadline_{}, transfer_deadline_{};
    ChangeStats::Outcome outcome_{};
    bool ticking_ = false;
};

}  // namespace raftd::sim
