#include "daemon/shutdown.h"

#include <algorithm>

namespace raftd::daemon {
namespace {

// How long to wait, after the hand-over, for the outcome of appends under way and for the closing marker.
constexpr Duration kStopWithin = seconds(5);

}  // namespace

void Shutdown::begin() {
    const auto& settings = context_.options.settings.raft;
    context_.log(LogLevel::info, "stopping")("leading", leads());
    stop_by_ = context_.now + settings.heartbeat_interval + settings.election_timeout + kStopWithin;
    if (!leads()) return drain();
    stage_ = Stage::listening;
    at_ = context_.now + settings.heartbeat_interval;
    hand_over_by_ = at_ + settings.election_timeout;
}

bool Shutdown::advance() {
    if (stage_ == Stage::listening && (!leads() || next_successor() == NodeId{} || context_.now >= at_)) {
        stage_ = Stage::handing_over;
        at_ = hand_over_by_;
    }
    if (stage_ == Stage::handing_over) hand_over();
    return stage_ == Stage::draining && drained();
}

void Shutdown::hand_over() {
    // Until a member is asked, this is the end of some transfer before the stop.
    const bool ended = pump_.take_transfer_end() && asked_ != NodeId{};
    if (!leads()) {
        gave_away_ = asked_ != NodeId{};
        if (gave_away_) context_.log(LogLevel::info, "handed_over")("to", raw(asked_));
        return drain();
    }
    // One that is under way already, for another reason, will do.
    const NodeId under_way = replica_.core().view().transfer_to;
    if (asked_ == NodeId{}) asked_ = under_way;
    if (asked_ != NodeId{} && (ended || under_way != asked_ || !peers_.linked(asked_))) {
        context_.log(LogLevel::warn, "hand_over_failed")("to", raw(asked_));
        tried_.push_back(asked_);
        // A transfer to a member that has gone ends by itself; until then the core takes no other one.
        if (under_way == asked_) return drain();
        asked_ = under_way;  // a core that must leave turns to another member by itself
    }
    if (asked_ != NodeId{} && context_.now < hand_over_by_) return;
    asked_ = context_.now < hand_over_by_ ? next_successor() : NodeId{};
    if (asked_ == NodeId{}) return drain();
    replica_.step(context_.now, raft::ev::Transfer{asked_});
}

/// The voter with most of the log, among those that could lead by their last answer.
NodeId Shutdown::next_successor() const {
    NodeId best{};
    Index best_match{};
    for (const auto& follower : replica_.core().view().followers) {
        auto member = context_.members.find(follower.id);
        if (member == context_.members.end() || member->second.learner || !peers_.linked(follower.id))
            continue;
        const auto& trailer = peers_.trailer(follower.id);
        bool fit = trailer && (trailer->flags & proto::kTrailerUnfit) == 0 && !follower.regressed;
        if (!fit || std::count(tried_.begin(), tried_.end(), follower.id) != 0) continue;
        if (best == NodeId{} || follower.match > best_match) best = follower.id, best_match = follower.match;
    }
    return best;
}

void Shutdown::drain() {
    stage_ = Stage::draining;
    at_ = stop_by_;
    context_.stopping = true;
    quiet_from_ = context_.now;
}

/// A client hears of the new leader with its next answer, and then sends nothing more here. What it sent
/// before must be answered, or it couldn't know the outcome.
bool Shutdown::drained() {
    at_ = stop_by_;  // a time that has passed would give turn after turn until the stop
    if (context_.now >= stop_by_) return true;
    uint64_t frames = context_.counters.appends + context_.counters.appends_refused;
    if (std::exchange(frames_seen_, frames) != frames) quiet_from_ = context_.now;
    if (!appends_.idle()) return false;
    if (!gave_away_) return true;
    const Instant quiet_at = quiet_from_ + context_.options.settings.raft.heartbeat_interval;
    if (context_.now >= quiet_at) return true;
    at_ = std::min(quiet_at, stop_by_);
    return false;
}

}  // namespace raftd::daemon
