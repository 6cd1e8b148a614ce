#include "daemon/retention/auto_trimmer.h"

#include <algorithm>

#include "base/check.h"
#include "base/features.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

constexpr Duration kPolicyCheckInterval = seconds(1);
/// A new leader stops waiting for a silent follower when this many archives have ended. The follower then had
/// the time of a whole archive to respond, and a longer wait would exceed the documented disk space.
constexpr uint64_t kUncheckedArchivesMax = 2;
/// Archives are deleted as a unit, so an age limit is divided into this many archives.
constexpr uint64_t kArchivesPerMaxAge = 8;
constexpr uint64_t kBoundaryIntervalMinMs = 1000;
/// One trim can pass thousands of holds. A line for each would stall the event loop and displace all other events.
constexpr size_t kLoggedHoldsMax = 32;

}  // namespace

AutoTrimmer::AutoTrimmer(Context& context, Replica& replica, const state::State& state, const AgeClock& ages,
                         const Peers& peers, const WalLimiter& wal_limiter)
    : Component(context),
      LogListener(context),
      replica_(replica),
      state_(state),
      ages_(ages),
      peers_(peers),
      wal_limiter_(wal_limiter),
      logged_first_(state.gapless_index()) {}

Instant AutoTrimmer::deadline() const {
    const bool is_leader = replica_.core().role() == raft::Role::leader;
    return is_leader && state_.retention().policy().is_bounded() ? next_check_at_ : kNever;
}

void AutoTrimmer::end_turn() {
    const raft::Core& core = replica_.core();
    const bool is_leader = core.role() == raft::Role::leader;
    if (is_leader && !is_check_due()) return end_archive_on_request();

    // Start the next interval. A follower does so in every turn, so that a new leader does not check at once.
    has_checked_ = is_leader;
    archives_ended_ = 0;
    next_check_at_ = context_.now + kPolicyCheckInterval;
    held_by_.clear();

    const bool can_propose = is_leader && !context_.stopping && core.accepts_proposals();
    if (can_propose && context_.divergent_member().empty()) enforce_policy();
}

/// Returns true if the leader should check the policy: once per interval, and whenever an archive ends.
///
/// A new leader must first learn from its followers' responses whether any of them has diverged. It cannot always
/// wait a whole interval for that: many archives can end within one, and each election would start it again.
bool AutoTrimmer::is_check_due() const {
    if (context_.now >= next_check_at_) return true;
    if (archives_ended_ == 0) return false;
    if (has_checked_ || archives_ended_ >= kUncheckedArchivesMax) return true;

    // A follower has responded in this term once its match is known.
    return std::ranges::all_of(replica_.core().status().followers, [this](const raft::Status::Follower& follower) {
        return follower.match != Index{} || !peers_.is_connected(follower.id);
    });
}

/// Returns the trailer flags with which the members ask for the open archive to end, because they need a snapshot
/// or because the archive uses too much of their log files. Ignores requests about earlier archives.
uint32_t AutoTrimmer::boundary_requests() const {
    const Index boundary = state_.archives().open_first() - 1;
    uint32_t flags = wal_limiter_.oversized_after() == boundary ? proto::kTrailerEndArchive : 0;
    if (wal_limiter_.requested_after() == boundary) flags |= proto::kTrailerForceEnd;
    for (const auto& [id, info] : context_.members)
        if (const auto& trailer = peers_.trailer(id); trailer && trailer->archive_end == raw(boundary))
            flags |= trailer->flags & (proto::kTrailerEndArchive | proto::kTrailerForceEnd);
    return flags;
}

void AutoTrimmer::end_archive_on_request() {
    const raft::Core& core = replica_.core();
    const state::ArchiveBounds& archives = state_.archives();
    const state::OpenArchive& open = archives.open();
    const uint32_t requests = boundary_requests();
    const bool is_forced = (requests & proto::kTrailerForceEnd) != 0;

    // A boundary has no effect on the old archive that a new leader is replaying. Unless it is forced, it has none on
    // an archive without changes either.
    const bool has_effect = state_.point().term == core.term() && (open.changes != 0 || is_forced);
    if (requests == 0 || !has_effect) return;
    if (context_.stopping || !core.accepts_proposals() || proposed_.is_in_flight()) return;

    // An early boundary is subject to the rate limit, because small archives accumulate. A forced one is exempt: a
    // purge has already passed that limit with its first boundary, and each member forces at most one.
    const bool is_early = !is_forced && !state_.limits().archive.can_fill_log(open.bytes, open.entries);
    if (is_early && ages_.boundary_wait_ms() != 0) return;

    pb::Command command;
    command.mutable_request()->mutable_take_snapshot();
    command.set_trim_reason(pb::Command::BYTES);
    command.set_is_forced(is_forced);
    proposed_.record(replica_.propose(context_, command));
}

/// Proposes the trim that the log's retention policy calls for, or else an archive boundary that its age limit needs.
void AutoTrimmer::enforce_policy() {
    CHECK(replica_.core().role() == raft::Role::leader);
    if (proposed_.is_in_flight()) return;

    // Find how far the policy would trim, and stop at the first hold. The alarm names that cursor if it keeps records
    // beyond the policy, or if the disk is full.
    const uint64_t age_ms = state_.retention().policy().age_ms;
    const LogTime expired_before = age_ms != 0 ? ages_.expired_before(age_ms) : LogTime{};
    state::TrimTarget target = state_.retention().policy_trim_target(state_.archives(), state_.point(), expired_before);
    const state::TrimLimit limit = state_.trim_limit();
    const bool full = context_.world.disk.free_bytes() < context_.options.settings.log.disk_free_min;
    if (!limit.cursor.empty() && (limit.lsn < target.before || full)) held_by_ = limit.cursor;
    target.before = std::min(target.before, limit.lsn);

    pb::Command command;
    if (target.before > state_.trim_point()) {
        CHECK(state_.retention().policy().is_bounded());
        CHECK_LE(target.before, state_.point().lsn_next);
        command.mutable_request()->mutable_trim()->set_before(raw(target.before));
        command.set_trim_reason(static_cast<pb::Command::TrimReason>(target.reason));
        command.set_expired_before_ms(raw(expired_before));
        command.set_age_ms(age_ms);
    } else if (needs_age_boundary()) {
        command.mutable_request()->mutable_take_snapshot();
    } else {
        return;
    }
    proposed_.record(replica_.propose(context_, command));
}

/// Returns true if the open archive should end because of the age limit. At a low append rate, the archive
/// would otherwise stay open for longer than its records may be retained.
bool AutoTrimmer::needs_age_boundary() const {
    const uint64_t age_ms = state_.retention().policy().age_ms;
    const state::ArchiveBounds& archives = state_.archives();
    if (age_ms == 0 || archives.open_records(state_.point()) == 0) return false;
    const LogTime newest_ms = state_.point().timestamp_ms, start_ms = archives.marks().back().timestamp_ms;
    // Respect the rate limit on boundaries, because a hold can cause archives to accumulate.
    return newest_ms >= archives.next_boundary_ms() &&
           newest_ms - start_ms > std::max(age_ms / kArchivesPerMaxAge, kBoundaryIntervalMinMs);
}

void AutoTrimmer::on_applied(const EntryHeader& header, const state::ApplyResult& effects) {
    if (effects.ends_archive && Term{header.term} == replica_.core().term()) ++archives_ended_;
    if (!effects.retention) return;
    const state::RetentionResult& retention = *effects.retention;
    log_trim(retention, header.index);
    for (uint64_t id : retention.dropped) context_.log(LogLevel::info, "checkpoint_dropped")("id", id);

    const std::span holds(retention.exceeded_holds);
    for (const std::string& name : holds.first(std::min(holds.size(), kLoggedHoldsMax)))
        context_.log(LogLevel::warn, "hold_expired")("cursor", name)(
            "hint", "the hold exceeds its byte limit and is now ignored");
    if (holds.size() > kLoggedHoldsMax)
        context_.log(LogLevel::warn, "hold_expired")("others", holds.size() - kLoggedHoldsMax)(
            "hint", "raftctl cursor list shows all holds that exceed their limits");

    if (const state::Checkpoint* newest = state_.retention().checkpoints().latest())
        if (newest->committed == Index{header.index})
            context_.log(LogLevel::info, "checkpoint")("upto", raw(newest->upto))("bytes", newest->size);
}

/// Logs a trim. A record limit trims every second, so only trims that free files or were requested are logged
/// at info level.
void AutoTrimmer::log_trim(const state::RetentionResult& effects, uint64_t index) {
    if (effects.trimmed_to == Lsn{}) return;
    const Index first = state_.gapless_index();
    const bool frees_files = first > logged_first_ || effects.reason == state::TrimReason::requested;
    logged_first_ = first;
    context_.log(frees_files ? LogLevel::info : LogLevel::debug, frees_files ? "trimmed" : "trim_applied")(
        "index", index)("first_lsn", raw(effects.trimmed_to))("first_index", raw(first))("reason",
                                                                                         text_of(effects.reason));
}

void AutoTrimmer::add_alarms(std::vector<std::string>& alarms) const {
    if (!held_by_.empty()) alarms.push_back(format_held_alarm("cursor", held_by_));
}

std::string format_held_alarm(std::string_view kind, std::string_view name) {
    // Format the alarm as a log line, which escapes spaces and control characters in the cursor name.
    struct LineCapture final : LogSink {
        bool is_enabled(LogLevel) const override { return true; }
        void write(LogLevel, std::string_view line) override { text = line; }
        std::string text;
    } capture;
    LogLine(capture, LogLevel::warn, alarm_name(AlarmKind::retention_held))(kind, name);
    return std::move(capture.text);
}

}  // namespace raftd::daemon
