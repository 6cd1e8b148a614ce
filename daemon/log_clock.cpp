#include "daemon/log_clock.h"

#include <algorithm>
#include <cstdlib>
#include <tuple>

#include "base/check.h"
#include "base/format.h"

namespace raftd::daemon {
namespace {

/// Returns `a` minus `b` in milliseconds. A timestamp in the log may have any value.
int64_t signed_difference(LogTime a, LogTime b) {
    const auto ms = static_cast<int64_t>(std::min<uint64_t>(std::max(a, b) - std::min(a, b), INT64_MAX));
    return a < b ? -ms : ms;
}

}  // namespace

LogClock::LogClock(NodeId self, Duration skew_max, Duration reading_age_max)
    : self_(self), skew_max_(skew_max), reading_age_max_(reading_age_max) {}

void LogClock::set_members(const Configuration& members) {
    members_ = members;
    is_compared_ = false;
}

void LogClock::record_reading(NodeId from, WallTime wall, Instant now) {
    // A peer can send any value. The conversion clamps it, so that the arithmetic on offsets cannot overflow.
    Reading reading{from, unix_ms(wall_time_at(unix_ms(wall))), now};
    is_compared_ = false;

    for (Reading& existing : readings_)
        if (existing.from == from) {
            existing = reading;
            return;
        }
    readings_.push_back(reading);
}

/// Returns the voter's clock minus the local clock, or std::nullopt without a recent reading. The reading is
/// extrapolated with the monotonic clock, so a jump of the local clock is detected before the next response
/// arrives. The network delay is unknown and makes the voter's clock appear slightly behind.
std::optional<int64_t> LogClock::offset_of(NodeId voter) const {
    if (voter == self_) return 0;
    for (const Reading& reading : readings_)
        if (reading.from == voter && now_ - reading.at <= reading_age_max_)
            return reading.wall_ms + (now_ - reading.at).ms() - unix_ms(wall_);
    return std::nullopt;
}

bool LogClock::has_recent_majority(const std::vector<Member>& voter_set) const {
    size_t voters = 0, recent = 0;
    for (const Member& member : voter_set) {
        if (member.learner) continue;
        ++voters;
        recent += offset_of(member.id).has_value();
    }
    return recent * 2 > voters;
}

void LogClock::compare_clocks() {
    is_compared_ = true;

    // Collect the offset of each voter that has a recent reading. In a joint configuration, a voter can be in both
    // sets.
    offsets_.assign(1, {self_, 0});  // included even as a non-voter, since it supplies the timestamps
    for (const auto* voter_set : {&members_.current, &members_.incoming})
        for (const Member& member : *voter_set) {
            if (member.learner || member.id == self_) continue;
            bool seen = std::ranges::count(offsets_, member.id, &ClockOffset::member) != 0;
            auto ms = offset_of(member.id);
            if (ms && !seen) offsets_.push_back({member.id, *ms});
        }

    auto [low, high] = std::ranges::minmax_element(offsets_, {}, &ClockOffset::ms);
    lowest_offset_ms_ = low->ms;
    highest_offset_ms_ = high->ms;
    has_majority_ =
        has_recent_majority(members_.current) && (!members_.is_joint() || has_recent_majority(members_.incoming));

    // Two readings are enough to prove skew, but agreement requires a majority.
    if (high->ms - low->ms > skew_max_.ms())
        agreement_ = Agreement::skewed;
    else
        agreement_ = has_majority_ ? Agreement::agreed : Agreement::no_quorum;
}

void LogClock::advance(Instant now, WallTime wall, const LogPoint& end, Term led_term) {
    const bool is_first_call = now_ == kDistantPast;

    // This leader's own entries are accounted for by stamp(). Any other change of the log, by an append or a
    // truncation, sets the time from which log time continues.
    const bool ends_with_own_entry = led_term_ != Term{} && end.term == led_term_;
    const bool has_foreign_change = end.id() != end_ && !ends_with_own_entry;
    if (is_first_call || has_foreign_change) {
        if (is_first_call || end.timestamp_ms != newest_) anchor_ = {end.timestamp_ms, now};
        last_entry_at_ = now;
    }
    end_ = end.id();
    newest_ = end.timestamp_ms;

    // This function runs for every entry, so the clocks are compared again only if an input has changed.
    if (is_compared_ && std::tie(now, wall, led_term) == std::tie(now_, wall_, led_term_)) return;
    now_ = now;
    wall_ = wall;
    lowest_lead_ms_ = std::min(lowest_lead_ms_, lead_ms());
    compare_clocks();
    if (led_term != led_term_) begin_term(led_term);
    if (phase_ != Phase::following) watch_clocks();
}

void LogClock::begin_term(Term led_term) {
    led_term_ = led_term;
    skewed_since_.reset();
    alarm_.reset();
    opened_by_ = {};
    after_note_ = {};
    phase_ = Phase::following;
    if (led_term == Term{}) return;

    // A new leader whose clock does not continue the log must record that in a note before log time may advance.
    phase_ = can_continue_log() ? Phase::steady : Phase::note_due;
    accepted_lead_ms_ = lead_ms();
    calm_since_ = now_;
    even_since_ = {time(), now_};
}

/// Returns true if a new leader may count the time since the last entry as elapsed. A jump that this member saw as a
/// follower needs no note if log time has followed that jump already.
bool LogClock::can_continue_log() const {
    const LogTime own = log_time_if_in_sync(wall_);
    const bool has_seen_jump = lead_ms() - lowest_lead_ms_ > kJumpMsMin;
    const bool is_log_behind = signed_difference(own, anchor_.extrapolate(now_)) > kJumpMsMin;
    const bool is_log_ahead = signed_difference(newest_, own) > skew_max_.ms();
    return clocks_agree() && !is_log_ahead && !(has_seen_jump && is_log_behind);
}

/// Raises the alarm once skew has lasted for `reading_age_max_`, and clears the alarm as soon as the skew ends.
void LogClock::update_alarm() {
    if (agreement_ != Agreement::skewed) {
        skewed_since_.reset();
        alarm_.reset();
    } else if (!skewed_since_) {
        skewed_since_ = now_;
    } else if (now_ - *skewed_since_ >= reading_age_max_) {
        alarm_ = outlier();
    }
}

/// Makes a note due if a clock has jumped or is wrong, and restarts the periods of calm and of even log time.
void LogClock::watch_clocks() {
    update_alarm();

    // A jump shows as a change in the difference between the wall clock and the monotonic clock.
    const bool has_jumped = std::abs(lead_ms() - accepted_lead_ms_) > kJumpMsMin;
    if (has_jumped) accepted_lead_ms_ = lead_ms();
    if (has_jumped || !clocks_agree()) calm_since_ = now_;

    // Skew is certain once it has raised the alarm. A fast clock is certain at once, because a delayed response can
    // only look like a slow clock.
    const bool is_skew_certain = alarm_ || highest_offset_ms_ > skew_max_.ms();
    if (phase_ == Phase::steady && (has_jumped || is_skew_certain)) phase_ = Phase::note_due;

    // measured_before() relies only on the period in which log time has kept pace with the monotonic clock.
    const int64_t drift_ms = signed_difference(time(), even_since_.extrapolate(now_));
    if (std::abs(drift_ms) > kJumpMsMin) even_since_ = {time(), now_};
}

LogTime LogClock::Anchor::extrapolate(Instant now) const {
    return time + std::min(static_cast<uint64_t>((now - at).ms()), kEndOfTime - time);
}

LogTime LogClock::time() const {
    // A leader follows its wall clock while the clocks agree. A steady leader does so even without recent readings,
    // because its clock has not jumped since it last agreed with the others.
    const bool follows_clock = phase_ == Phase::steady || (phase_ != Phase::following && clocks_agree());
    if (follows_clock) return std::max({newest_, after_note_, log_time_if_in_sync(wall_)});

    // Otherwise log time advances with the monotonic clock. A leader also catches up to a majority's earliest clock.
    const bool may_catch_up = phase_ != Phase::following && has_majority_;
    const LogTime earliest = may_catch_up ? log_time_if_in_sync(earliest_clock()) : LogTime{};
    return std::max({newest_, after_note_, anchor_.extrapolate(now_), earliest});
}

LogTime LogClock::stamp() {
    // No entry may carry a later time before the note is in the log.
    if (is_note_due()) return newest_;

    newest_ = time();
    if (newest_ != anchor_.extrapolate(now_)) anchor_ = {newest_, now_};
    last_entry_at_ = now_;
    return newest_;
}

// The note does not carry the jumped time, so that a clock that is corrected before the next append leaves no trace in
// the timestamps. All later entries get a later time, so that the earlier ones can expire.
LogClock::Note LogClock::open(Index index) {
    CHECK(is_note_due());

    // The note's time continues the log by the monotonic clock, but not past the local clock. It also catches up to the
    // time that a majority confirms.
    const WallTime steady = has_majority_ ? std::min(steady_clock(), earliest_clock()) : WallTime{};
    const LogTime continued = std::min(anchor_.extrapolate(now_), log_time_if_in_sync(wall_));
    newest_ = std::max({newest_, continued, log_time_if_in_sync(steady)});
    after_note_ = newest_ + (newest_ != kEndOfTime ? 1 : 0);
    const Note note{newest_, steady, static_cast<uint64_t>((now_ - last_entry_at_).ms())};

    phase_ = Phase::open;
    opened_by_ = index;
    opened_at_ = calm_since_ = last_entry_at_ = now_;
    return note;
}

bool LogClock::can_settle() const { return phase_ == Phase::open && now_ - calm_since_ >= reading_age_max_; }

LogTime LogClock::settle() {
    CHECK(can_settle());
    phase_ = Phase::steady;
    accepted_lead_ms_ = lowest_lead_ms_ = lead_ms();
    last_entry_at_ = now_;
    return newest_;
}

int64_t LogClock::ahead_ms() const {
    if (phase_ == Phase::following || !clocks_agree()) return 0;
    return std::max<int64_t>(signed_difference(newest_, log_time_if_in_sync(wall_)), 0);
}

LogTime LogClock::measured_before(uint64_t age_ms) const {
    if (phase_ == Phase::following) return {};
    const LogTime current = std::min(time(), even_since_.extrapolate(now_));
    return current > even_since_.time && current - even_since_.time > age_ms ? current - age_ms : LogTime{};
}

/// Returns the clock that is farthest from the median of the other clocks. For an even count, the median is
/// the range between the middle two. Ties are resolved against the remote clock.
ClockSkew LogClock::outlier() const {
    ClockSkew worst;
    std::vector<int64_t> others;
    for (const ClockOffset& offset : offsets_) {
        others.clear();
        for (const ClockOffset& other : offsets_)
            if (other.member != offset.member) others.push_back(other.ms);
        std::sort(others.begin(), others.end());
        int64_t low = others[(others.size() - 1) / 2], high = others[others.size() / 2];

        int64_t distance = offset.ms - std::clamp(offset.ms, low, high);
        bool tie = std::abs(distance) == std::abs(worst.difference_ms) && worst.member == self_;
        if (std::abs(distance) > std::abs(worst.difference_ms) || tie) worst = {offset.member, distance};
    }
    return worst;
}

bool LogClock::check_invariants() const {
    CHECK((phase_ == Phase::following) == (led_term_ == Term{}));
    CHECK_IMPLIES(phase_ == Phase::open, opened_by_ != Index{});
    CHECK_IMPLIES(opened_by_ != Index{}, phase_ != Phase::following);
    CHECK_IMPLIES(skewed_since_, agreement_ == Agreement::skewed && phase_ != Phase::following);
    CHECK_IMPLIES(alarm_, skewed_since_ && phase_ != Phase::steady);
    CHECK_IMPLIES(clocks_agree(), has_majority_);
    CHECK(lowest_offset_ms_ <= 0 && highest_offset_ms_ >= 0);
    return true;
}

std::string text_of(const ClockSkew& skew, const std::string& name) {
    std::string sign = skew.difference_ms < 0 ? "-" : "+";
    int64_t seconds = (std::abs(skew.difference_ms) + 500) / 1000;
    return fmt::format("member={} difference={}{}s", name, sign, seconds);
}

}  // namespace raftd::daemon
