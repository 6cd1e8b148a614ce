#include "daemon/retention/erasure_judge.h"

#include <algorithm>

#include "base/check.h"
#include "base/format.h"
#include "proto/erasure.h"

namespace raftd::daemon {
namespace {

constexpr size_t kPurgesMax = 3;

ObstacleText describe_down(const std::string& name) {
    return {proto::kObstacleMemberDown, name, fmt::format("member {} does not respond to the leader", name),
            "start the member, which then erases the records, or remove it and destroy its data directory"};
}

ObstacleText describe_diverged(const std::string& name) {
    return {proto::kObstacleMemberDiverged, name, fmt::format("the data on {} differs from the leader's", name),
            "run raftctl verify --deep to find the faulty member, then raftctl member replace to replace it"};
}

ObstacleText describe_blocked(const std::string& name) {
    return {proto::kObstacleMemberBlocked, name,
            fmt::format("member {} lacks the disk space or a readable file to rewrite its files", name),
            "raftctl logs " + name};
}

bool has_obstacle(const pb::Erasure& erasure, std::string_view kind) {
    return std::ranges::any_of(erasure.obstacles(), [&](const auto& obstacle) { return obstacle.kind() == kind; });
}

}  // namespace

bool ErasureJudge::Purge::covers(const pb::ErasureTicket& ticket) const {
    if (at < Index{ticket.index()} || before < Lsn{ticket.before()}) return false;
    if (ticket.omits_superseded()) return true;

    const auto keeps_records = [&](const auto& topic) { return topic.keeps_records_of(ticket, policies_changed); };
    return uncompacted && std::ranges::none_of(*uncompacted, keeps_records);
}

ErasureJudge::ErasureJudge(Context& context, const Replica& replica, const state::State& state, const Peers& peers,
                           const Expirer& expirer, const Cleaner& cleaner, const Planner& planner)
    : Component(context),
      LogListener(context),
      replica_(replica),
      state_(state),
      peers_(peers),
      expirer_(expirer),
      cleaner_(cleaner),
      planner_(planner) {}

// Following the purges

void ErasureJudge::on_applied(const EntryHeader& header, const state::ApplyResult& effects) {
    const state::ErasureRecord& record = state_.cleaning().erasure();
    if (!effects.topic_retention || record.purged_at != Index{header.index} || !is_leader()) return;
    remember({record.purged_at, record.purged_upto.lsn, find_uncompacted_topics(state_),
              state_.topic_retention().record().policies_changed});
}

void ErasureJudge::remember(Purge purge) {
    // The newest purge replaces the previous newest one, but never the oldest unconfirmed one, which the members may be
    // about to complete.
    const bool has_confirmed = !purges_.empty() && purges_.front().at <= confirmed_;
    if (purges_.size() >= (has_confirmed ? kPurgesMax : kPurgesMax - 1)) purges_.pop_back();
    purges_.push_back(std::move(purge));
}

/// A member can report a purge, and then fetch a snapshot from a member that has yet to complete it. The reports
/// therefore count only if each member repeats its own after the last one has arrived.
void ErasureJudge::end_turn() {
    const state::ErasureRecord& record = state_.cleaning().erasure();
    if (!is_leader() || record.purged_at <= confirmed_) return;
    if (purges_.empty() || purges_.back().at < record.purged_at) remember({record.purged_at, record.purged_upto.lsn});

    // Start over if a member has withdrawn its report, or if the heartbeat rounds belong to another term.
    const Index lowest = find_lowest_erased();
    if (lowest < candidate_.erased || candidate_.term != replica_.core().term()) candidate_ = {};
    if (lowest <= confirmed_) return;

    // A response to a later round of heartbeats was sent after all of the first reports had arrived.
    const raft::Status status = replica_.core().status();
    if (candidate_.erased == Index{}) candidate_ = {lowest, status.term, status.round};
    for (const raft::Status::Follower& follower : status.followers)
        if (context_.members.contains(follower.id) && follower.round <= candidate_.round) return;

    confirmed_ = candidate_.erased;
    candidate_ = {};
    while (purges_.size() > 1 && purges_[1].at <= confirmed_) purges_.erase(purges_.begin());
}

/// Returns the last purge that all members currently report, or 0.
Index ErasureJudge::find_lowest_erased() const {
    if (context_.config_index > state_.applied()) return {};  // the removal of a member can still be undone

    Index lowest = context_.erased_index;
    for (const auto& [id, info] : context_.members) lowest = std::min(lowest, erased_index_of(id));
    return lowest;
}

Index ErasureJudge::erased_index_of(NodeId id) const {
    if (id == context_.dir.identity.id) return context_.erased_index;

    const std::optional<proto::Trailer>& trailer = peers_.trailer(id);
    return trailer && !has_diverged(id) ? Index{trailer->erased_index} : Index{};
}

/// Also compares the latest digests, because the planner does so only once a second.
bool ErasureJudge::has_diverged(NodeId id) const {
    if (context_.divergent.contains(id) || planner_.has_diverged(id)) return true;

    const std::optional<proto::Trailer>& trailer = peers_.trailer(id);
    const CleanerReport own = cleaner_.report();
    if (!trailer || own.finished == 0) return false;
    return trailer->finished_round == own.finished && trailer->kept_digest != own.digest;
}

// Answering

ErasureJudge::Verdict ErasureJudge::judge(const pb::ErasureTicket& ticket, Detail detail) const {
    Verdict verdict;
    pb::Erasure& erasure = verdict.erasure;
    const auto found = std::ranges::find_if(purges_, [&](const Purge& purge) { return purge.covers(ticket); });
    const Purge* purge = found != purges_.end() ? &*found : nullptr;

    // If no purge covers the ticket yet, explain what keeps one from doing so.
    uint64_t wait_ms = 0;
    if (purge == nullptr) {
        wait_ms = add_log_obstacles(state_, Lsn{ticket.before()}, erasure);
        if (detail == Detail::all && !ticket.omits_superseded()) {
            pb::Clean step;
            expirer_.add_lags(step);
            const LogTime now_ms = replica_.read_clock(context_).time();
            wait_ms = std::max(wait_ms, add_topic_obstacles(state_, ticket, step, now_ms, erasure));
        }

        // Another request helps only if nothing is in the way and no pending request reaches far enough.
        const state::ErasureRecord& record = state_.cleaning().erasure();
        const Lsn end = state_.cleaning().find_erasure_end(Lsn{ticket.before()});
        const bool is_requested = record.is_erase_pending() && record.requested_before >= end;
        verdict.needs_request = erasure.obstacles().empty() && !is_requested && context_.divergent_member().empty();
    }

    // The members must also still report the purge, because a fetched snapshot can undo it after the confirmation.
    const bool is_any_working = add_members(ticket, purge, erasure);
    if (purge != nullptr && is_leader() && purge->at <= std::min(confirmed_, find_lowest_erased())) {
        erasure.clear_obstacles();
        erasure.set_state(pb::Erasure::DONE);
        return verdict;
    }
    erasure.set_state(erasure.obstacles().empty() ? pb::Erasure::RUNNING : pb::Erasure::BLOCKED);

    // A client keeps waiting while any member is erasing. The exceptions are a checkpoint, an upload and a diverged
    // member, which need an operator in any case.
    if (!is_any_working) erasure.set_wait_ms(wait_ms);
    for (const char* kind : {proto::kObstacleCheckpoint, proto::kObstacleUpload, proto::kObstacleMemberDiverged})
        if (has_obstacle(erasure, kind)) erasure.set_wait_ms(proto::kWaitForOperatorMs);
    return verdict;
}

/// Adds the members, their obstacles and their progress toward `purge`, which is null if no purge covers `ticket`.
/// Returns true if a member without an obstacle has yet to complete that purge, or else one that follows the request.
bool ErasureJudge::add_members(const pb::ErasureTicket& ticket, const Purge* purge, pb::Erasure& erasure) const {
    const raft::Status status = replica_.core().status();
    const Index awaited = purge != nullptr ? purge->at : Index{ticket.index()};
    bool is_any_working = false;
    uint64_t progress = 0;
    for (const auto& [id, info] : context_.members) {
        const Report report = report_of(id, status);
        const bool is_behind = report.erased < awaited;
        pb::Erasure::Member& member = *erasure.add_members();
        member.set_name(info.name);
        if (report.is_known) member.set_is_erased(purge != nullptr && !is_behind);

        if (report.obstacle && (is_behind || !report.is_known)) add_obstacle(erasure, *report.obstacle);
        is_any_working |= is_behind && !report.obstacle;
        progress += is_behind ? report.progress : 1;
    }
    erasure.set_progress(progress);
    return is_any_working;
}

ErasureJudge::Report ErasureJudge::report_of(NodeId id, const raft::Status& status) const {
    const std::string name = context_.name_of(id);
    Report report{erased_index_of(id), context_.erasure_progress};
    if (id == context_.dir.identity.id) {
        if (cleaner_.report().is_blocked) report.obstacle = describe_blocked(name);
        return report;
    }

    const auto follower = std::ranges::find(status.followers, id, &raft::Status::Follower::id);
    const Duration patience = context_.progress_timeout();
    const bool is_silent = follower == status.followers.end() || context_.now - follower->last_contact > patience;
    if (!peers_.is_connected(id) || is_silent) return {.obstacle = describe_down(name), .is_known = false};

    const proto::Trailer trailer = peers_.trailer(id).value_or(proto::Trailer{});
    report.progress = trailer.erasure_progress;
    if ((trailer.flags & proto::kTrailerCleaningBlocked) != 0) report.obstacle = describe_blocked(name);
    if (has_diverged(id)) report.obstacle = describe_diverged(name);
    return report;
}

bool ErasureJudge::check_invariants() const {
    CHECK_LE(purges_.size(), kPurgesMax);
    CHECK(std::ranges::is_sorted(purges_, {}, &Purge::at));
    CHECK_IMPLIES(candidate_.erased != Index{}, candidate_.erased > confirmed_);
    return true;
}

}  // namespace raftd::daemon
