#include "daemon/health.h"

#include <algorithm>

#include "daemon/files/repair.h"

namespace raftd::daemon {
namespace {

/// In whole days, hours or tens of minutes: an alarm that changed each second would fill the log.
std::string rounded_up(Duration time) {
    const int64_t minutes = time.ns / seconds(60).ns + 1;
    if (minutes > 48 * 60) return std::to_string((minutes + 1439) / 1440) + "d";
    if (minutes > 120) return std::to_string((minutes + 59) / 60) + "h";
    return std::to_string((minutes + 9) / 10 * 10) + "m";
}

}  // namespace

void Health::begin_turn() {
    update();
    watch_clocks();
}

/// Whether a voter could take over: by its last answer it has the log, free space and a disk that works.
bool Health::successor_known() const {
    for (const auto& follower : replica_.core().view().followers) {
        const auto member = context_.members.find(follower.id);
        const auto& trailer = peers_.trailer(follower.id);
        if (follower.caught_up && member != context_.members.end() && !member->second.learner && trailer &&
            peers_.linked(follower.id) && (trailer->flags & proto::kTrailerUnfit) == 0)
            return true;
    }
    return false;
}

void Health::update() {
    disk_.look();
    const Duration stall_max = context_.options.settings.raft.election_timeout;
    // A leader with a full disk takes no appends, so it steps down for a member that can (H19). If there is
    // none it stays, and a full member may become leader: reads, and requests that free space, need a leader,
    // and a member with free space may lack entries that only full ones have. A leader that stops hands over
    // by itself (daemon/shutdown.h); no other member becomes leader while it is stopping.
    bool leaves = context_.stopping && replica_.core().role() != raft::Role::leader;
    // Nor does a member lead whose state is stuck: it can't read the entries that it needs from its disk, and
    // a leader takes no producer's batch before it knows all producers.
    bool stuck = applier_.stuck_for() > stall_max;
    bool may_lead = !disk_.stalled() && !stuck && !leaves && !(disk_.full() && successor_known());
    // Without room for the next segment neither a vote nor entries can become durable. Better to say so than
    // not to answer.
    const bool may_ack = wal_.takes_entries() && !compaction_.needs_remaining_space();
    raft::Health health{.may_vote = !wal_.no_room(), .may_lead = may_lead, .may_ack = may_ack};
    health.can_accept_appends = !disk_.full() && !disk_.is_removed();
    tell_holes(health, wal_.holes());
    if (health == told_) return;
    told_ = health;
    replica_.step(context_.now, health);
}

/// Only the leader raises an alarm about clocks: it alone hears the others' clocks.
void Health::watch_clocks() {
    LogClock& clock = context_.log_clock;
    std::optional<ClockSkew> before = clock.alarm();
    if (replica_.core().role() == raft::Role::leader)
        clock.watch(context_.now, context_.world.clock.wall_ms());
    else
        clock.unwatch();
    const std::optional<ClockSkew>& after = clock.alarm();
    if (after && (!before || before->member != after->member))
        context_.log(LogLevel::warn, "clock_skew")("member", context_.name_of(after->member))(
            "difference_ms", after->difference_ms);
    if (before && !after)
        context_.log(LogLevel::info, "clock_skew_over")("member", context_.name_of(before->member));
}

proto::Trailer Health::trailer() const {
    uint32_t flags = disk_.unfit_flags();
    if (compaction_.far_behind()) flags |= proto::kTrailerBehind;
    if (compaction_.room() == 0) flags |= proto::kTrailerBehind | proto::kTrailerPause;
    proto::Trailer trailer{static_cast<uint64_t>(std::max<int64_t>(context_.world.clock.wall_ms(), 0)),
                           context_.dir.boots.mine.number,
                           0,
                           0,
                           disk_.room(),
                           flags,
                           0};
    chains_.fill(trailer, context_.committed);
    if (const std::optional<Index> boundary = compaction_.oversized_after()) {
        trailer.flags |= proto::kTrailerEndArchive;
        if (std::exchange(trailer.archive_end, raw(*boundary)) != raw(*boundary)) trailer.state_digest = 0;
    }
    return trailer;
}

/// The leader's clock was far ahead once: until it is as late again, all entries get one and the same time.
Duration Health::time_ahead() const {
    if (replica_.core().role() != raft::Role::leader || !context_.log_clock.agreed()) return {};
    const auto newest_ms = static_cast<int64_t>(replica_.buffer().end().timestamp_ms);
    const Duration ahead = milliseconds(newest_ms - context_.world.clock.wall_ms());
    return ahead > context_.options.settings.raft.clock_skew_max ? ahead : Duration{};
}

void Health::add_alarms(std::vector<std::string>& alarms) const {
    if (const auto& skew = context_.log_clock.alarm())
        alarms.push_back(format_alarm(AlarmKind::clock_skew, text_of(*skew, context_.name_of(skew->member))));
    if (const Duration ahead = time_ahead(); ahead > Duration{})
        alarms.push_back(format_alarm(AlarmKind::log_time_ahead, "by=" + rounded_up(ahead)));
    for (const std::string& why : context_.options.reload_failed)
        alarms.push_back(format_alarm(AlarmKind::reload_failed, why));
}

}  // namespace raftd::daemon
