#include "sim/actors/member_operator.h"

#include <algorithm>

#include "base/format.h"
#include "proto/errors.h"

namespace raftd::sim {
namespace {

constexpr Duration kMemberOperatorPoll = milliseconds(50);
constexpr uint32_t kMachinesMax = 60;
constexpr int64_t kTransferTimeouts = 3;  // election timeouts

}  // namespace

MemberOperator::MemberOperator(SimContext& context, Cluster& cluster, uint32_t host)
    : SimActor(context),
      cluster_(cluster),
      host_(host),
      random_(context.kernel.random.next()),
      client_(context.kernel, context.network, host) {}

void MemberOperator::trace(const std::string& text) {
    if (trace_.enabled) trace_.print(kernel_.now(), "op" + std::to_string(host_ % 10), text);
}

std::string MemberOperator::change_name() const {
    if (plan_) return std::string(text_of(plan_->kind));
    return task_.kind ? std::string(text_of(*task_.kind)) : "?";
}

void MemberOperator::start(const Task& task) {
    CHECK(!is_busy());
    task_ = task;
    if (task.event != nullptr) random_ = Random(task.event->seed);

    plan_.reset();
    stage_ = 0;
    lagging_.clear();
    first_leader_ = NodeId{};
    leader_changed_ = false;
    deadline_ = kernel_.now() + task.timeout;

    restart();
    if (!ticking_) kernel_.schedule_in(kMemberOperatorPoll, actor_, 0, 0);
    ticking_ = true;
}

void MemberOperator::restart() {
    client_.restart(cluster_.committed_addresses());
    next_at_ = Instant{};
    phase_ = genesis_ ? Phase::list : Phase::genesis;
    send(phase_);
}

void MemberOperator::abandon() {
    if (is_busy()) finish(ChangeStats::Outcome::abandoned);
}

void MemberOperator::fire(uint32_t, uint64_t) {
    if (!is_busy()) {
        ticking_ = false;
        return;
    }
    step();
    if (task_.event != nullptr && plan_) task_.event->description = change_name();
    kernel_.schedule_in(kMemberOperatorPoll, actor_, 0, 0);
}

void MemberOperator::finish(ChangeStats::Outcome result) {
    if (plan_) stats.record(plan_->kind, result);
    static constexpr const char* kOutcomeNames[] = {"completed", "refused", "abandoned"};
    trace(change_name() + " " + kOutcomeNames[static_cast<size_t>(result)]);
    outcome_ = result;
    phase_ = Phase::idle;
    client_.restart({});
}

void MemberOperator::send(Phase phase) {
    phase_ = phase;
    pb::Request request;
    if (phase == Phase::genesis)
        request.mutable_genesis();
    else if (phase == Phase::status)
        request.mutable_status();
    else
        request.mutable_list_members();
    client_.send(std::move(request));
}

void MemberOperator::step() {
    if (kernel_.now() >= deadline_) return finish(ChangeStats::Outcome::abandoned);
    if (client_.is_pending() || kernel_.now() < next_at_) return;

    std::optional<pb::Response> response = client_.take_response();
    if (!response) return send(phase_);

    switch (phase_) {
        case Phase::genesis: {
            auto genesis = snapshot::parse_genesis(response->genesis().manifest());
            CHECK(genesis.has_value());
            genesis_ = *genesis;
            return send(Phase::list);
        }
        case Phase::status: return on_status(response->status());
        case Phase::transfer: return on_transfer_response(*response);
        case Phase::change:
            if (response->has_error()) return on_refusal(raftd::decode_error(response->error()));
            if (must_be_refused(plan_->kind))
                fail_run("the cluster accepted an invalid membership change: {}", change_name());
            return send(Phase::list);
        case Phase::list:
        case Phase::await_transfer: return on_member_list(response->member_list());
        case Phase::idle: break;
    }
}

/// Takes the next step of the task, given the current membership: waits, makes the plan, or sends its next request.
void MemberOperator::on_member_list(const pb::MemberList& list) {
    const NodeId leader{list.leader()};
    if (first_leader_ == NodeId{}) first_leader_ = leader;
    leader_changed_ |= leader != first_leader_;

    if (last_progress_ != list.config_index()) deadline_ = kernel_.now() + task_.timeout;
    last_progress_ = list.config_index();
    check_settled(list);

    if (phase_ == Phase::await_transfer) {
        if (raw(leader) == plan_->transfer_to) {
            coverage_.hit(CoveragePoint::transfer_done);
            return finish(ChangeStats::Outcome::completed);
        }
        if (kernel_.now() < transfer_deadline_) return;
        coverage_.hit(CoveragePoint::transfer_ended);
        return finish(ChangeStats::Outcome::refused);
    }

    // Like raftctl, wait until earlier changes have settled. Some tasks do not wait, in order to test that the leader
    // refuses an overlapping change.
    if (!list.settled() && !(task_.allows_overlap && plan_)) return;
    if (!plan_ && !make_plan(list)) return finish(ChangeStats::Outcome::abandoned);

    if (plan_->transfer_to != 0) {
        pb::Request request;
        request.mutable_transfer_leader()->set_to(plan_->transfer_to);
        client_.send(std::move(request));
        phase_ = Phase::transfer;
        transfer_deadline_ = kernel_.now() + cluster_.election_timeout() * kTransferTimeouts;
        return;
    }

    run_stage(list);
}

bool MemberOperator::make_plan(const pb::MemberList& list) {
    PlanContext context{random_,
                        [this](const pb::MemberList& current, size_t offset, const std::string& name) {
                            return provision(current, offset, name);
                        },
                        [this](uint64_t id) {
                            auto number = static_cast<uint32_t>(id);
                            return !cluster_.is_up(number) || cluster_.is_paused(number);
                        }};

    if (task_.transfer_to != 0) {
        plan_ = ChangePlan{ChangeKind::transfer, {}, task_.transfer_to};
    } else if (task_.target) {
        plan_ = ChangePlan{task_.kind.value_or(ChangeKind::priority), {{task_.target}}};
    } else {
        for (int tries = 0; tries < 8 && !plan_; ++tries)
            plan_ = plan_change(task_.kind ? *task_.kind : random_change_kind(list, random_), list, context);
    }

    if (plan_) trace(change_name() + " begins");
    return plan_.has_value();
}

std::optional<pb::MemberInfo> MemberOperator::provision(const pb::MemberList& list, size_t offset,
                                                        const std::string& name) {
    const auto number = static_cast<uint32_t>(list.next_id() + offset);
    if (number > kMachinesMax) return std::nullopt;

    // Reuse a machine from an earlier attempt, unless another member has taken its name.
    while (cluster_.count() < number) {
        const bool named = cluster_.next_number() == number && !name.empty();
        cluster_.add_member(*genesis_, named ? name : Cluster::name_of(cluster_.next_number()));
    }

    const std::string& machine_name = cluster_.member_name(number);
    const bool is_name_taken = std::ranges::count(list.members(), machine_name, &pb::MemberInfo::name) != 0;
    if (cluster_.is_retired(number) || (is_name_taken && machine_name != name)) return std::nullopt;

    if (!cluster_.is_up(number)) cluster_.start(number);
    pb::MemberInfo info;
    info.set_id(number);
    info.set_name(machine_name);
    info.set_peer(cluster_.peer_address(number));
    info.set_client(cluster_.client_address(number));
    return info;
}

void MemberOperator::run_stage(const pb::MemberList& list) {
    if (stage_ == plan_->stages.size()) return complete(list);
    const ChangeStage& stage = plan_->stages[stage_];
    if (!stage.must_catch_up.empty() && lagging_.empty()) lagging_ = stage.must_catch_up;

    std::optional<TargetMembers> target = stage.target(list);
    if (!target) return finish(ChangeStats::Outcome::abandoned);
    if (client::has_reached_target(list, *target)) {
        ++stage_;
        lagging_.clear();
        return run_stage(list);
    }

    if (client::has_same_members(list, *target))
        return delay_next_step(kMemberOperatorPoll * 2);  // wait for the automatic promotion
    if (!lagging_.empty()) return send(Phase::status);

    pb::Request request;
    pb::ChangeMembers& change = *request.mutable_change_members();
    for (const pb::MemberInfo& member : *target) *change.add_target() = member;
    change.set_expected_config_index(list.config_index());
    client_.send(std::move(request));
    phase_ = Phase::change;
}

/// Checks the leader's status for members that must catch up before they become voters.
void MemberOperator::on_status(const pb::Status& status) {
    uint64_t progress = 0;
    for (const auto& follower : status.followers()) {
        if (std::ranges::find(lagging_, follower.id()) == lagging_.end()) continue;
        progress += follower.match_index();
        if (follower.connected() && follower.caught_up()) std::erase(lagging_, follower.id());
    }
    // The leader is not among its own followers, and needs no catching up.
    std::erase(lagging_, status.node_id());

    if (progress > last_progress_) {
        last_progress_ = progress;
        deadline_ = kernel_.now() + task_.timeout;
    }

    if (lagging_.empty()) plan_->stages[stage_].must_catch_up.clear();
    phase_ = Phase::list;  // the membership may have changed in the meantime
    delay_next_step(lagging_.empty() ? Duration{} : kMemberOperatorPoll * 2);
}

void MemberOperator::on_refusal(const Error& refusal) {
    trace(change_name() + ": " + refusal.message);
    const bool would_lose_quorum = refusal.reason == Reason::would_lose_quorum;
    const bool is_changing = refusal.reason == Reason::change_in_progress;
    if (would_lose_quorum) coverage_.hit(CoveragePoint::change_would_lose_quorum);
    if (is_changing) coverage_.hit(CoveragePoint::change_while_joint);

    const ChangeKind kind = plan_->kind;
    if (kind == ChangeKind::used_id && refusal.reason == Reason::member_id_reused) {
        coverage_.hit(CoveragePoint::used_id_refused);
        return finish(ChangeStats::Outcome::refused);
    }
    if (refusal.code == Errc::unreachable && must_be_refused(kind)) {
        coverage_.hit(kind == ChangeKind::wrong_address ? CoveragePoint::wrong_address_refused
                                                        : CoveragePoint::dead_address_refused);
        return finish(ChangeStats::Outcome::refused);
    }

    // Other refusals may be temporary, so the operator usually tries again.
    const bool gives_up =
        refusal.code == Errc::bad_input || (would_lose_quorum && random_.chance(0.5)) || random_.chance(0.1);
    if (gives_up) return finish(ChangeStats::Outcome::refused);
    phase_ = Phase::list;
    delay_next_step(is_changing ? milliseconds(100) : milliseconds(500));
}

void MemberOperator::on_transfer_response(const pb::Response& response) {
    if (!response.has_error()) return send(Phase::await_transfer);
    if (plan_->kind == ChangeKind::transfer_to_learner) coverage_.hit(CoveragePoint::transfer_refused);
    finish(ChangeStats::Outcome::refused);
}

/// P6: checks that a member list reported as settled matches a committed configuration.
void MemberOperator::check_settled(const pb::MemberList& list) const {
    if (!list.settled()) return;
    const InvariantChecker& checker = cluster_.checker();
    const TrackedConfig& entry = checker.configs.committed_at(list.config_index());
    bool same = list.config_index() <= checker.committed() && entry.index == list.config_index() &&
                static_cast<size_t>(list.members_size()) == entry.config.infos.size();
    for (const pb::MemberInfo& member : list.members()) {
        auto info = entry.config.infos.find(NodeId{member.id()});
        same = same && info != entry.config.infos.end() && info->second.peer == member.peer() &&
               info->second.name == member.name() &&
               ConfigChecker::is_voter(entry.config.membership, NodeId{member.id()}) == member.voter();
    }

    if (!same)
        fail_run("n{} reports configuration {} as settled, but no such configuration is committed", list.leader(),
                 list.config_index());
}

void MemberOperator::complete(const pb::MemberList& list) {
    coverage_.hit(CoveragePoint::change_completed);
    if (leader_changed_) coverage_.hit(CoveragePoint::change_resumed);

    // A member listens on its new address only after a restart.
    for (uint32_t number : plan_->readdressed)
        for (const pb::MemberInfo& member : list.members()) {
            if (member.id() != number || cluster_.peer_address(number) == member.peer()) continue;
            cluster_.set_peer_address(number, member.peer());
            cluster_.kill(number);
            if (cluster_.auto_restart) cluster_.start_in(number, milliseconds(50));
        }

    finish(ChangeStats::Outcome::completed);
}

}  // namespace raftd::sim
