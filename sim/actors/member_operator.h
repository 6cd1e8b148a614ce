// An operator at the command line: changes the members one after the other as raftctl does (list, ask with
// the index expected, look again until it is settled), over leader changes, and carries on after its own
// process has ended. What a leader calls settled is compared with Truth.
#pragma once

#include <memory>
#include <optional>

#include "sim/actors/change_plan.h"
#include "sim/actors/cluster.h"
#include "sim/actors/control_client.h"
#include "sim/actors/schedule.h"

namespace raftd::sim {

class MemberOperator : public SimActor {
public:
    MemberOperator(SimContext& context, Cluster& cluster, uint32_t host);

    struct Task {
        std::optional<ChangeKind> kind{};  // nothing: drawn from the list as it is
        TargetBuilder target{};            // instead of a kind
        Duration timeout = seconds(20);    // without anything moving
        bool allows_overlap = false;       // asks although another change is under way
        uint32_t transfer_to = 0;          // instead of a kind
        Schedule::Event* event = nullptr;  // has the seed, and is told what was drawn
    };
    /// Requires: not busy.
    void start(const Task& task);
    bool is_busy() const { return phase_ != Phase::idle; }
    ChangeStats::Outcome outcome() const { return outcome_; }
    void abandon();
    /// Its process ends; another one goes on with the same.
    void restart();
    /// A new member's machine was made and started.
    std::optional<pb::MemberInfo> provision(const pb::MemberList& list, size_t offset,
                                            const std::string& name);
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
    void sleep_for(Duration time) { next_at_ = kernel_.now() + time; }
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
    std::vector<uint64_t> lagging_;  // ids that must catch up before the stage
    uint64_t last_progress_ = 0;     // what moved last: index of the configuration, progress of who joins
    NodeId first_leader_{};          // the leader when it was asked first
    bool leader_changed_ = false;
    Instant next_at_{}, deadline_{}, transfer_deadline_{};
    ChangeStats::Outcome outcome_{};
    bool ticking_ = false;
};

}  // namespace raftd::sim
