#include "daemon/health.h"

#include <algorithm>

#include "daemon/storage/repair.h"

namespace raftd::daemon {

void HealthMonitor::begin_turn() {
    received_bytes_ = 0;
    update();
}

void HealthMonitor::on_entries_received(uint64_t bytes) {
    received_bytes_ += bytes;
    if (!reported_.can_ack || wal_.can_accept_entries(received_bytes_)) return;
    reported_.can_ack = false;
    replica_.step(context_.now, reported_);
}

void HealthMonitor::report_peer(NodeId peer, uint32_t flags) {
    // Leadership must not move to another member with gaps, nor back to the member that has given it up, whatever its
    // priority. Gaps exclude no member otherwise, so a cluster that uses no keys never notices them.
    uint32_t unfit_flags = proto::kTrailerCannotLead;
    if (is_handing_over_) unfit_flags |= proto::kTrailerKeyGaps;
    if (!keys_.has_lasting_gaps()) unfit_flags |= proto::kTrailerRefusesKeys;

    // The core assumes that a peer can lead until it is told otherwise.
    const bool may_lead = (flags & unfit_flags) == 0;
    bool& reported = peer_may_lead_.emplace(peer, true).first->second;
    if (reported == may_lead) return;
    reported = may_lead;
    replica_.step(context_.now, raft::ev::PeerHealth{peer, may_lead});
}

void HealthMonitor::update_handover() {
    const bool is_handing_over = keys_.is_refusing() && has_successor(proto::kTrailerKeyGaps);
    if (is_handing_over == is_handing_over_) return;
    is_handing_over_ = is_handing_over;
    if (is_handing_over) ++keys_.counts.handovers;

    // The core chooses the successor at once, so it cannot wait for the next trailers.
    for (const auto& [id, member] : context_.members)
        if (const auto& trailer = peers_.trailer(id)) report_peer(id, trailer->flags);
}

/// Returns true if a connected voter is caught up and last reported that it is able to lead, without `unfit_flags`.
bool HealthMonitor::has_successor(uint32_t unfit_flags) const {
    for (const auto& follower : replica_.core().status().followers) {
        const auto member = context_.members.find(follower.id);
        const auto& trailer = peers_.trailer(follower.id);
        const bool is_voter = member != context_.members.end() && !member->second.learner;
        const bool is_up_to_date = follower.caught_up && peers_.is_connected(follower.id);
        const bool can_lead = trailer && (trailer->flags & (proto::kTrailerCannotLead | unfit_flags)) == 0;
        if (is_voter && is_up_to_date && can_lead) return true;
    }
    return false;
}

void HealthMonitor::update() {
    disk_.check_stall();

    const Duration stall_max = context_.options.settings.raft.election_timeout;
    // A member that is shutting down must not become leader. One that already leads runs its own leadership
    // transfer (daemon/shutdown.h).
    bool is_leaving = context_.stopping && replica_.core().role() != raft::Role::leader;
    // A member that cannot read the entries to apply must not lead either, because a leader accepts no
    // producer batches until its producer table is complete.
    bool is_stuck = applier_.stuck_for() > stall_max;

    // A member with a full disk must not lead, because it cannot accept appends (H19). It may lead if there is no
    // successor: reads and requests that free space need a leader, and a member with free space may lack entries that
    // only the full members have.
    const bool has_capacity = disk_.capacity() != 0;
    bool may_lead = !disk_.is_stalled() && !is_stuck && !is_leaving && (has_capacity || !has_successor());
    update_handover();
    if (is_handing_over_) may_lead = false;

    // Without space for the next segment, neither votes nor entries can become durable. An explicit rejection
    // is more useful to the sender than a missing response.
    const bool may_ack = wal_.can_accept_entries() && !snapshotter_.needs_remaining_space();

    raft::Health health{.can_vote = !wal_.is_write_blocked(), .can_lead = may_lead, .can_ack = may_ack};
    health.can_accept_appends = has_capacity && !disk_.is_removed();
    set_hole_limits(health, wal_.holes());

    // The core remembers the last report, so only a change needs an event.
    if (health == reported_) return;
    reported_ = health;
    replica_.step(context_.now, health);
}

proto::Trailer HealthMonitor::trailer() const {
    // The flags tell the leader what this member's disk and background work can still accept.
    uint32_t flags = disk_.unfit_flags();
    for (const proto::DiskUse use : {proto::DiskUse::progress, proto::DiskUse::cleanup})
        if (disk_.is_short_of(use)) flags |= shortage_flag_of(use);
    if (snapshotter_.is_far_behind() && !snapshotter_.needs_remaining_space()) flags |= proto::kTrailerArchiveLag;
    if (snapshotter_.write_budget() == 0) flags |= proto::kTrailerPauseAppends;
    const CleanerReport cleaning = cleaner_.report();
    if (cleaning.is_blocked) flags |= proto::kTrailerCleaningBlocked;
    if (keys_.has_lasting_gaps()) flags |= proto::kTrailerKeyGaps;
    if (keys_.is_refusing()) flags |= proto::kTrailerRefusesKeys;

    proto::Trailer trailer{raw(context_.wall_time()), context_.dir.boots.own.number, 0, 0, disk_.capacity(), flags, 0};
    trailer.finished_round = cleaning.finished;
    trailer.kept_digest = cleaning.digest;
    trailer.erased_index = raw(context_.erased_index);
    trailer.erasure_progress = context_.erasure_progress;
    divergence_.fill_trailer(trailer, context_.committed);

    // Only the leader can end the open archive. A member asks for that if it needs a snapshot, or if the archive takes
    // too much of its log files. The request names the last boundary, so that it expires with the next one.
    const std::optional<Index> requested = wal_limiter_.requested_after();
    if (const std::optional<Index> boundary = requested ? requested : wal_limiter_.oversized_after()) {
        trailer.flags |= proto::kTrailerEndArchive | (requested ? proto::kTrailerForceEnd : 0);
        if (trailer.archive_end != raw(*boundary)) trailer.state_digest = 0;  // the digest is of another boundary
        trailer.archive_end = raw(*boundary);
    }
    return trailer;
}

void HealthMonitor::add_alarms(std::vector<std::string>& alarms) const {
    for (const std::string& reason : context_.options.reload_errors)
        alarms.push_back(format_alarm(AlarmKind::reload_failed, reason));
}

}  // namespace raftd::daemon
