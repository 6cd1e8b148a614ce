#include "daemon/health.h"

#include <algorithm>

#include "base/format.h"
#include "daemon/storage/repair.h"

namespace raftd::daemon {
namespace {

/// Formats `time` rounded up to days, hours or tens of minutes. An alarm whose text changed every second
/// would flood the log.
std::string format_rounded_up(Duration time) {
    const int64_t minutes = time.ns / seconds(60).ns + 1;
    if (minutes > 48 * 60) return fmt::format("{}d", (minutes + 1439) / 1440);
    if (minutes > 120) return fmt::format("{}h", (minutes + 59) / 60);
    return fmt::format("{}m", (minutes + 9) / 10 * 10);
}

}  // namespace

void HealthMonitor::begin_turn() {
    received_bytes_ = 0;
    update();
    check_clock_skew();
}

void HealthMonitor::on_entries_received(uint64_t bytes) {
    received_bytes_ += bytes;
    if (!reported_.can_ack || wal_.can_accept_entries(received_bytes_)) return;
    reported_.can_ack = false;
    replica_.step(context_.now, reported_);
}

/// Returns true if a connected voter is caught up and last reported that it is able to lead.
bool HealthMonitor::has_successor() const {
    for (const auto& follower : replica_.core().status().followers) {
        const auto member = context_.members.find(follower.id);
        const auto& trailer = peers_.trailer(follower.id);
        if (follower.caught_up && member != context_.members.end() && !member->second.learner && trailer &&
            peers_.is_connected(follower.id) && (trailer->flags & proto::kTrailerCannotLead) == 0)
            return true;
    }
    return false;
}

void HealthMonitor::update() {
    disk_.check_stall();
    const Duration stall_max = context_.options.settings.raft.election_timeout;
    // A leader with a full disk cannot accept appends, so it steps down if another member can (H19). Without
    // a successor the leader stays, and a member with a full disk may be elected. Reads and requests that
    // free space need a leader, and a member with free space may lack entries that only the full members
    // have. A leader that is shutting down runs its own leadership transfer (daemon/shutdown.h). Any other
    // member that is shutting down must not become leader.
    bool is_leaving = context_.stopping && replica_.core().role() != raft::Role::leader;
    // A member that cannot read the entries to apply must not lead either, because a leader accepts no
    // producer batches until its producer table is complete.
    bool is_stuck = applier_.stuck_for() > stall_max;
    const bool has_capacity = disk_.capacity() != 0;
    bool may_lead = !disk_.is_stalled() && !is_stuck && !is_leaving && (has_capacity || !has_successor());
    // Without space for the next segment, neither votes nor entries can become durable. An explicit rejection
    // is more useful to the sender than a missing response.
    const bool may_ack = wal_.can_accept_entries() && !compaction_.needs_remaining_space();
    raft::Health health{.can_vote = !wal_.is_write_blocked(), .can_lead = may_lead, .can_ack = may_ack};
    health.can_accept_appends = has_capacity && !disk_.is_removed();
    set_hole_limits(health, wal_.holes());
    if (health == reported_) return;
    reported_ = health;
    replica_.step(context_.now, health);
}

/// Updates the clock skew alarm. Only the leader raises it, because only the leader sees all clocks.
void HealthMonitor::check_clock_skew() {
    LogClock& clock = context_.log_clock;
    std::optional<ClockSkew> before = clock.alarm();
    if (replica_.core().role() == raft::Role::leader)
        clock.update_alarm(context_.now, context_.world.clock.wall_ms());
    else
        clock.clear_alarm();
    const std::optional<ClockSkew>& after = clock.alarm();
    if (after && (!before || before->member != after->member))
        context_.log(LogLevel::warn, "clock_skew")("member", context_.name_of(after->member))("difference_ms",
                                                                                              after->difference_ms);
    if (before && !after)
        context_.log(LogLevel::info, "clock_skew_cleared")("member", context_.name_of(before->member));
}

proto::Trailer HealthMonitor::trailer() const {
    uint32_t flags = disk_.unfit_flags();
    if (compaction_.is_far_behind()) flags |= proto::kTrailerArchiveLag;
    if (compaction_.write_budget() == 0) flags |= proto::kTrailerArchiveLag | proto::kTrailerPauseAppends;
    if (compaction_.has_current_kept_files()) flags |= proto::kTrailerHasKeptFiles;
    proto::Trailer trailer{static_cast<uint64_t>(std::max<int64_t>(context_.world.clock.wall_ms(), 0)),
                           context_.dir.boots.own.number,
                           0,
                           0,
                           disk_.capacity(),
                           flags,
                           0};
    divergence_.fill_trailer(trailer, context_.committed);
    const std::optional<Index> requested = compaction_.requested_after();
    if (const std::optional<Index> boundary = requested ? requested : compaction_.oversized_after()) {
        trailer.flags |= proto::kTrailerEndArchive | (requested ? proto::kTrailerErasing : 0);
        if (std::exchange(trailer.archive_end, raw(*boundary)) != raw(*boundary)) trailer.state_digest = 0;
    }
    return trailer;
}

/// Returns how far the last entry's timestamp is ahead of this leader's clock, or zero if it is within
/// clock_skew_max. This happens if a leader's clock was once far ahead. All new entries get the same
/// timestamp until the clock catches up.
Duration HealthMonitor::log_time_ahead() const {
    if (replica_.core().role() != raft::Role::leader || !context_.log_clock.clocks_agree()) return {};
    const auto newest_ms = static_cast<int64_t>(replica_.buffer().end().timestamp_ms);
    const Duration ahead = milliseconds(newest_ms - context_.world.clock.wall_ms());
    return ahead > context_.options.settings.raft.clock_skew_max ? ahead : Duration{};
}

void HealthMonitor::add_alarms(std::vector<std::string>& alarms) const {
    if (const auto& skew = context_.log_clock.alarm())
        alarms.push_back(format_alarm(AlarmKind::clock_skew, text_of(*skew, context_.name_of(skew->member))));
    if (const Duration ahead = log_time_ahead(); ahead > Duration{})
        alarms.push_back(format_alarm(AlarmKind::log_time_ahead, "by=" + format_rounded_up(ahead)));
    for (const std::string& reason : context_.options.reload_errors)
        alarms.push_back(format_alarm(AlarmKind::reload_failed, reason));
}

}  // namespace raftd::daemon
