#include "daemon/log/age_clock.h"

#include <algorithm>
#include <cstdlib>

#include "base/check.h"
#include "base/format.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

using HistoryStatus = state::ClockHistory::Status;

/// An idle leader reads its clock this often, so that it logs a jump before a restart can hide the jump.
constexpr Duration kClockCheckInterval = seconds(1);
/// A trim by time tolerates an error of this fraction of the age, so that a short pause of a virtual machine does not
/// block such trims for weeks.
constexpr uint64_t kTrimErrorDivisor = 100;
/// Retention by age is only as precise as this fraction of the limit anyway, because it deletes whole archives.
constexpr uint64_t kDelayAlarmDivisor = 8;

/// Formats `ms` rounded up to days, hours or tens of minutes. An alarm whose text changed every second would flood the
/// log.
std::string format_coarse_time(uint64_t ms) {
    const uint64_t minutes = ms / 60'000 + 1;
    if (minutes > 48 * 60) return fmt::format("{}d", (minutes + 1439) / 1440);
    if (minutes > 120) return fmt::format("{}h", (minutes + 59) / 60);
    return fmt::format("{}m", (minutes + 9) / 10 * 10);
}

}  // namespace

/// Returns true if this member leads and has applied the entries of all earlier leaders.
bool AgeClock::is_current_leader() const {
    return replica_.core().role() == raft::Role::leader && state_.point().term == replica_.core().term();
}

/// Returns true if the applied history accounts for everything that this leader knows about the clocks.
bool AgeClock::can_judge() const {
    return is_current_leader() && replica_.read_clock(context_).is_steady() &&
           history().status() != HistoryStatus::unsettled;
}

LogTime AgeClock::expired_before(uint64_t age_ms) const {
    if (!can_judge()) return {};
    return history().expired_before(trusted_time(), age_ms);
}

state::IdleLimit AgeClock::idle_limit(uint64_t age_ms) const {
    state::IdleLimit idle{std::max(expired_before(age_ms), replica_.read_clock(context_).measured_before(age_ms))};
    if (!can_judge() || history().status() != HistoryStatus::ahead) return idle;

    // While log time is ahead of the clocks, it stands still, and timestamps do not show ages. The recorded progress
    // does.
    const auto is_old = [&](const Progress& progress) { return elapsed_ms_since(progress.at) >= age_ms; };
    const auto recent = std::ranges::partition_point(progress_, is_old);
    if (recent != progress_.begin()) idle.upto = std::prev(recent)->index;
    return idle;
}

uint64_t AgeClock::elapsed_ms_since(Instant at) const { return static_cast<uint64_t>((context_.now - at).ms()); }

/// While log time does not advance, only the order of the entries shows when a producer was used or an archive ended.
/// Followers also record the progress, so that an election does not restart the wait.
void AgeClock::record_progress() {
    if (history().status() == HistoryStatus::in_sync) return progress_.clear();

    // Keep one sample per interval, back to the newest one that is older than kIdleAgeMax.
    if (!progress_.empty() && context_.now < progress_.back().at + kClockCheckInterval) return;
    progress_.push_back({context_.now, state_.applied()});
    while (progress_.size() > 1 && context_.now - progress_[1].at >= kIdleAgeMax) progress_.pop_front();
}

WallTime AgeClock::trusted_time() const {
    const LogClock& clock = replica_.read_clock(context_);
    if (can_judge()) return clock.earliest_clock();
    // Trust the local clock only as far as the steady clock or the history confirms it. The clock may have jumped, and
    // the note about that jump may not have been applied yet.
    return std::min(clock.own_clock(),
                    std::max(clock.steady_clock(), history().clock_reached(state_.point().timestamp_ms)));
}

Result<void> AgeClock::check_reliable_at(WallTime time) const {
    constexpr const char* kHint = "give an LSN or a position instead of a time; raftctl tail -o jsonl shows them";
    const LogClock& clock = replica_.read_clock(context_);
    if (clock.alarm()) return error(Errc::conflict, "cannot rely on a time while the members' clocks disagree", kHint);
    if (!can_judge()) return error(Errc::unavailable, "the leader has not compared the members' clocks yet");

    // The tolerated error grows with the distance of `time` from the present.
    const WallTime now = clock.own_clock(), at = std::min(time, now);
    const uint64_t error_ms = history().error_ms_at(at);
    if (error_ms <= std::max(clock.skew_max_ms(), (now - at) / kTrimErrorDivisor)) return {};
    return error(Errc::conflict,
                 fmt::format("cannot rely on this time: the clocks have jumped or disagreed, so the timestamps of "
                             "the records may be wrong by up to {}",
                             format_coarse_time(error_ms)),
                 kHint);
}

uint64_t AgeClock::boundary_wait_ms() const {
    const state::ArchiveBounds& archives = state_.archives();
    const uint64_t measured_ms = elapsed_ms_since(archive_ended_at_);
    const LogTime now =
        std::max(replica_.read_clock(context_).time(), archives.marks().back().timestamp_ms + measured_ms);
    return std::max(archives.next_boundary_ms(), now) - now;
}

void AgeClock::on_applied(const EntryHeader&, const state::ApplyResult& effects) {
    if (effects.ends_archive) archive_ended_at_ = context_.now;
}

void AgeClock::begin_turn() {
    const std::optional<ClockSkew>& skew = replica_.read_clock(context_).alarm();
    if (skew && (!logged_skew_ || logged_skew_->member != skew->member))
        context_.log(LogLevel::warn, "clock_skew")("member", context_.name_of(skew->member))("difference_ms",
                                                                                             skew->difference_ms);
    if (logged_skew_ && !skew)
        context_.log(LogLevel::info, "clock_skew_cleared")("member", context_.name_of(logged_skew_->member));
    logged_skew_ = skew;
}

void AgeClock::end_turn() {
    next_check_at_ = context_.now + kClockCheckInterval;
    record_progress();
    // settle() measures the length of an open period from the moment at which this member saw it begin.
    if (history().opened_at() != opened_at_) {
        opened_at_ = history().opened_at();
        opened_seen_at_ = context_.now;
    }

    const raft::Core& core = replica_.core();
    if (!core.accepts_proposals()) return;
    const LogClock& clock = replica_.read_clock(context_);
    // The history is judged only once it contains all of this leader's notes. A note that is due does not wait for
    // that.
    const bool has_applied_notes =
        is_current_leader() && !settling_note_.is_in_flight() && state_.applied() >= clock.opened_by();
    if (has_applied_notes && clock.can_settle()) return settle();
    if (has_applied_notes && clock.is_steady() && is_history_outdated()) context_.log_clock.request_note();
    replica_.propose_due_note(context_);
}

Instant AgeClock::deadline() const { return replica_.core().role() == raft::Role::leader ? next_check_at_ : kNever; }

/// Returns true if the history needs a note although this leader has seen nothing unusual.
bool AgeClock::is_history_outdated() const {
    const LogClock& clock = context_.log_clock;
    const WallTime now = clock.own_clock();
    const bool has_caught_up =
        history().status() == HistoryStatus::ahead && log_time_if_in_sync(now) >= history().last_until();
    const bool was_set_back = now + clock.skew_max_ms() < history().clock_reached(state_.point().timestamp_ms);
    return history().status() == HistoryStatus::unsettled || has_caught_up || was_set_back;
}

/// Any time that this member has not measured itself counts as part of the jump.
void AgeClock::settle() {
    const LogClock& clock = context_.log_clock;
    const int64_t elapsed_ms = (context_.now - opened_seen_at_).ms();
    const int64_t expected_ms = unix_ms(history().clock_reached(state_.point().timestamp_ms)) + elapsed_ms;
    const int64_t jump_ms = unix_ms(clock.own_clock()) - expected_ms;
    const bool has_jumped = std::abs(jump_ms) > LogClock::kJumpMsMin;

    pb::ClockNote::Settle note;
    note.set_wall_ms(raw(clock.own_clock()));
    note.set_jump_ms(jump_ms);
    note.set_is_ahead(clock.ahead_ms() > LogClock::kJumpMsMin);
    note.set_was_accurate(!has_jumped && clock.was_even_since_note());

    pb::Command command;
    *command.mutable_request()->mutable_note_clock()->mutable_settle() = note;
    settling_note_.record(replica_.propose_at(context_.now, command, context_.log_clock.settle()));
    if (has_jumped) context_.log(LogLevel::warn, "clock_jumped")("difference_ms", jump_ms);
}

/// Returns true if a jump keeps records for much longer than `age_ms` by their timestamps.
bool AgeClock::is_delayed(uint64_t age_ms) const {
    const WallTime now = trusted_time();
    const uint64_t delay_ms = state::ClockHistory().expired_before(now, age_ms) - expired_before(age_ms);
    return age_ms != 0 && delay_ms > std::max(context_.log_clock.skew_max_ms(), age_ms / kDelayAlarmDivisor);
}

bool AgeClock::is_retention_delayed() const {
    if (!can_judge()) return false;
    return is_delayed(state_.retention().policy().age_ms) || is_delayed(state_.topic_retention().longest_wait_ms());
}

void AgeClock::add_alarms(std::vector<std::string>& alarms) const {
    const LogClock& clock = replica_.read_clock(context_);
    if (const auto& skew = clock.alarm())
        alarms.push_back(format_alarm(AlarmKind::clock_skew, text_of(*skew, context_.name_of(skew->member))));
    const auto ahead_ms = static_cast<uint64_t>(clock.ahead_ms());
    if (ahead_ms > clock.skew_max_ms())
        alarms.push_back(format_alarm(AlarmKind::log_time_ahead, "by=" + format_coarse_time(ahead_ms)));
    else if (is_retention_delayed())
        alarms.push_back(format_alarm(AlarmKind::retention_delayed));
}

bool AgeClock::check_invariants() const {
    if (progress_.empty()) return true;
    CHECK(progress_.front().at <= progress_.back().at);
    CHECK_LE(progress_.front().index, progress_.back().index);
    CHECK_LE(progress_.back().index, state_.applied());
    return true;
}

}  // namespace raftd::daemon
