#include "daemon/shutdown.h"

#include <algorithm>

namespace raftd::daemon {
namespace {

// The time allowed, after the leadership transfer, for in-flight appends and the log's closing marker.
constexpr Duration kDrainTimeout = seconds(5);

}  // namespace

void Shutdown::begin() {
    const auto& settings = context_.options.settings.raft;
    context_.log(LogLevel::info, "stopping")("leading", is_leader());
    stop_deadline_ = context_.now + settings.heartbeat_interval + settings.election_timeout + kDrainTimeout;
    if (!is_leader()) return begin_drain();

    // A leader first waits for one round of heartbeats, whose responses show which other members are also stopping.
    stage_ = Stage::grace_period;
    wake_at_ = context_.now + settings.heartbeat_interval;
    transfer_deadline_ = wake_at_ + settings.election_timeout;
}

bool Shutdown::advance() {
    if (stage_ == Stage::grace_period && is_grace_period_over()) {
        stage_ = Stage::transferring;
        wake_at_ = transfer_deadline_;
    }
    if (stage_ == Stage::transferring) transfer_leadership();
    return stage_ == Stage::draining && is_drained();
}

/// The grace period ends early if there is no leadership to transfer, or nobody to receive it.
bool Shutdown::is_grace_period_over() const {
    return !is_leader() || next_successor() == NodeId{} || context_.now >= wake_at_;
}

/// Takes the next step in handing over leadership. Begins the drain once this member no longer leads or has to give up.
void Shutdown::transfer_leadership() {
    // Ignore the result of a transfer that was started before the shutdown.
    const bool transfer_ended = pump_.take_transfer_result() && transfer_target_ != NodeId{};
    if (!is_leader()) {
        transferred_ = transfer_target_ != NodeId{};
        if (transferred_) context_.log(LogLevel::info, "leadership_transferred")("to", raw(transfer_target_));
        return begin_drain();
    }

    // Adopt a transfer that is already in progress for another reason.
    const NodeId active_target = replica_.core().status().transfer_to;
    if (transfer_target_ == NodeId{}) transfer_target_ = active_target;

    // A transfer has failed if it ended while this member still leads, if the core has turned to another target, or if
    // the target is gone. That target is not tried again.
    const bool can_succeed =
        !transfer_ended && active_target == transfer_target_ && peers_.is_connected(transfer_target_);
    if (transfer_target_ != NodeId{} && !can_succeed) {
        context_.log(LogLevel::warn, "leadership_transfer_failed")("to", raw(transfer_target_));
        failed_targets_.push_back(transfer_target_);
        // The core cannot start another transfer until the transfer to the disconnected member times out.
        if (active_target == transfer_target_) return begin_drain();
        transfer_target_ = active_target;  // a core that must step down picks the next target itself
    }

    // Wait for the transfer in progress, or start the next one. Without time or a successor, stop anyway, and the other
    // members hold an election.
    if (transfer_target_ != NodeId{} && context_.now < transfer_deadline_) return;
    transfer_target_ = context_.now < transfer_deadline_ ? next_successor() : NodeId{};
    if (transfer_target_ == NodeId{}) return begin_drain();
    replica_.step(context_.now, raft::ev::TransferLeadership{transfer_target_});
}

/// Returns the most up-to-date connected voter that is able to lead, or NodeId{} if there is none.
NodeId Shutdown::next_successor() const {
    NodeId best{};
    Index best_match{};
    for (const auto& follower : replica_.core().status().followers) {
        auto member = context_.members.find(follower.id);
        if (member == context_.members.end() || member->second.learner || !peers_.is_connected(follower.id)) continue;

        const auto& trailer = peers_.trailer(follower.id);
        bool is_eligible = trailer && (trailer->flags & proto::kTrailerCannotLead) == 0 && !follower.regressed;
        if (!is_eligible || std::ranges::count(failed_targets_, follower.id) != 0) continue;

        if (best == NodeId{} || follower.match > best_match) {
            best = follower.id;
            best_match = follower.match;
        }
    }
    return best;
}

void Shutdown::begin_drain() {
    stage_ = Stage::draining;
    wake_at_ = stop_deadline_;
    context_.stopping = true;
    last_append_at_ = context_.now;
}

/// Returns true when connections can be closed. A client learns of the new leader from its next response and
/// then stops sending here. Its earlier requests need responses, or their outcome would be unknown.
bool Shutdown::is_drained() {
    wake_at_ = stop_deadline_;  // a deadline in the past would make the loop spin
    if (context_.now >= stop_deadline_) return true;

    uint64_t frames = context_.counters.appends + context_.counters.appends_refused;
    if (frames != frames_seen_) last_append_at_ = context_.now;
    frames_seen_ = frames;

    if (!appends_.is_idle()) return false;
    if (!transferred_) return true;

    // After a transfer, clients keep sending here until a response redirects them. Wait until none has for one
    // heartbeat interval.
    const Instant quiet_at = last_append_at_ + context_.options.settings.raft.heartbeat_interval;
    if (context_.now >= quiet_at) return true;
    wake_at_ = std::min(quiet_at, stop_deadline_);
    return false;
}

}  // namespace raftd::daemon
