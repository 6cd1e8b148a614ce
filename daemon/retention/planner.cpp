#include "daemon/retention/planner.h"

#include <algorithm>

#include "base/check.h"
#include "daemon/retention/auto_trimmer.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

constexpr Duration kPlannerInterval = seconds(1);
constexpr size_t kRememberedRoundsMax = 1024;
constexpr int64_t kRoundPauseFactor = 100;  // limits the share of time that rounds take, unless space calls for them
constexpr int64_t kTightPatience = 6;
constexpr size_t kIdleArchivesMax = 64;  // this many archives without records are worth a round

uint64_t whole_ms_of(Duration duration) { return static_cast<uint64_t>(duration.ms()); }

pb::Command make_boundary_command() {
    pb::Command command;
    command.mutable_request()->mutable_take_snapshot();
    command.set_trim_reason(pb::Command::BYTES);  // no client waits for this snapshot
    return command;
}

}  // namespace

void RoundComparison::note_own(uint64_t round, uint64_t digest) {
    digests_.erase(digests_.upper_bound(round), digests_.end());  // an installed snapshot can be at an earlier round
    digests_[round] = digest;
    if (digests_.size() > kRememberedRoundsMax) digests_.erase(digests_.begin());
}

void RoundComparison::compare(const MemberInfos& members, NodeId self, const Peers& peers) {
    std::erase_if(matched_, [&](const auto& item) { return !members.contains(item.first); });
    std::erase_if(diverged_, [&](NodeId id) { return !members.contains(id); });

    for (const auto& [id, info] : members) {
        if (id == self) continue;
        // A member without a report counts as round 0. Its round can also fall, if it installs a snapshot.
        uint64_t& matched = matched_[id];
        const std::optional<proto::Trailer>& trailer = peers.trailer(id);
        if (!trailer) continue;
        matched = std::min(matched, trailer->finished_round);
        if (trailer->finished_round == 0) continue;  // the member may not even know that there is a plan

        // A round that this member has skipped, has not finished or has forgotten cannot be compared yet.
        const auto own = digests_.find(trailer->finished_round);
        if (own == digests_.end()) continue;
        if (own->second == trailer->kept_digest) {
            matched = own->first;
            diverged_.erase(id);
        } else {
            diverged_.insert(id);
        }
    }
}

uint64_t RoundComparison::confirmed() const {
    if (digests_.empty() || !diverged_.empty()) return 0;
    uint64_t lowest = digests_.rbegin()->first;
    for (const auto& [id, round] : matched_) lowest = std::min(lowest, round);
    return lowest;
}

Planner::Planner(Context& context, Replica& replica, const state::State& state, const Peers& peers,
                 const LogReader& reader, const AgeClock& ages, const Expirer& expirer, const Cleaner& cleaner)
    : Component(context),
      LogListener(context),
      replica_(replica),
      state_(state),
      peers_(peers),
      reader_(reader),
      ages_(ages),
      expirer_(expirer),
      cleaner_(cleaner),
      finished_round_(cleaner.report().finished),
      dirty_at_(state.applied()) {
    comparison_.note_own(finished_round_, cleaner.report().digest);
}

void Planner::on_applied(const EntryHeader& header, const state::ApplyResult& effects) {
    waste_.on_applied(header, effects);
    if (effects.has_new_plan) round_changed_at_ = context_.now;

    // Remember the entry that first put a removable record into the open archive. It shows that record's age while log
    // time stands still.
    if (effects.ends_archive) dirty_at_ = {};
    const bool is_open_archive_dirty =
        state_.cleaning().record().dirty_end > state_.archives().marks().back().lsn_first;
    if (dirty_at_ == Index{} && is_open_archive_dirty) dirty_at_ = Index{header.index};

    // Unlike an expiry, an operator's deletion makes a round due at once if a member is short of space or blocked.
    const bool has_trimmed = effects.retention && effects.retention->trimmed_to != Lsn{};
    const bool has_advanced = effects.retention && effects.retention->has_advanced;
    if (has_trimmed && effects.retention->reason == state::TrimReason::requested) findings_.has_deletion = true;
    if (effects.topic_retention && !effects.topic_retention->died.empty() && !effects.topic_retention->is_expiry)
        findings_.has_deletion = true;

    // Check at once after an entry that can allow a new step. Computing a plan visits every topic, so all other entries
    // wait for the next regular check.
    const bool is_plan_outdated = effects.topic_retention && deletes_planned_records(*effects.topic_retention);
    const bool is_erase_request = erasure().erase_requested == Index{header.index};
    const bool is_news = effects.ends_archive || has_trimmed || has_advanced;
    if (!is_news && !is_plan_outdated && !is_erase_request) return;
    findings_.next_check_at = {};
    findings_.next_probe_at = {};
}

/// Returns true if an operator's command has deleted records in the files that the plan covers.
bool Planner::deletes_planned_records(const state::TopicRetentionResult& result) const {
    if (result.is_expiry || result.died.empty() || !state_.has_plan()) return false;
    return result.died.begin < state_.cleaning().plan()->upto.lsn;
}

Instant Planner::deadline() const {
    const bool has_work = state_.has_plan() || erasure().death_ms != LogTime{} || erasure().is_erase_pending();
    if (findings_.term == Term{} || !has_work || proposed_.is_in_flight()) return kNever;
    return std::max(findings_.next_check_at, context_.now);
}

void Planner::end_turn() {
    waste_.catch_up();
    note_own_round();

    // Findings are valid for one term, and are discarded whenever this member may not decide.
    const Term term = can_decide_retention(context_, replica_, state_) ? replica_.core().term() : Term{};
    if (findings_.term != term) {
        findings_ = {.term = term};
        // If log time is ahead of the clock, a new leader cannot tell how long a deletion has waited for its erasure.
        const LogClock& clock = replica_.read_clock(context_);
        if (erasure().death_ms > log_time_if_in_sync(clock.own_clock()) + clock.skew_max_ms())
            findings_.purge_at = context_.now;
    }

    if (deadline() > context_.now) return;
    findings_.next_check_at = context_.now + std::min(kPlannerInterval, delay(&CleaningDelays::tight));
    if (!replica_.core().accepts_proposals()) return;

    // A state that lacks entries of an earlier leader could lack a hold, a plan or a purge.
    CHECK_EQ(state_.point().term, replica_.core().term());
    const std::optional<pb::Command> command = state_.has_plan() ? decide() : decide_without_plan();
    if (!command) return;
    proposed_.record(replica_.propose(context_, *command));
    findings_.next_check_at = context_.now;  // continue as soon as the step is applied
}

/// Followers keep track too, because they may have to compare or to pace the rounds after an election.
void Planner::note_own_round() {
    if (!state_.has_plan()) return;
    const CleanerReport report = cleaner_.report();
    comparison_.note_own(report.finished, report.digest);
    if (report.finished == finished_round_) return;
    finished_round_ = report.finished;
    round_changed_at_ = context_.now;
    findings_.next_check_at = {};
}

std::optional<pb::Command> Planner::decide_without_plan() {
    // A purge ends the open archive, so it respects the rate limit on boundaries.
    if (!is_purge_due() || ages_.boundary_wait_ms() != 0) return std::nullopt;

    // If all records of the open archive are trimmed, ending the archive makes them erasable.
    if (state_.trim_point() == state_.point().lsn_next && state_.archives().open_records(state_.point()) != 0)
        return make_boundary_command();

    pb::Command command;
    command.mutable_request()->mutable_keep()->mutable_clean()->set_is_purge(true);
    findings_.purge_at = kNever;
    return command;
}

std::optional<pb::Command> Planner::decide() {
    comparison_.compare(context_.members, context_.dir.identity.id, peers_);

    // Raising the gapless points comes first, so that the next plan covers as much as possible.
    if (auto command = advance()) return command;
    if (auto command = end_dirty_archive()) return command;
    if (auto command = clean()) return command;
    return end_purge();
}

/// Returns an LSN that follows the records that are to be removed without a request. After a restore, the operator may
/// have to set holds again, so only a deletion raises the gapless points until the rules are resumed.
Lsn Planner::find_removable_end() const {
    const Lsn dirty_end = state_.cleaning().record().dirty_end;
    if (dirty_end == Lsn{} || !waste_.may_exist()) return {};  // a hold can still start anywhere
    return state_.topic_retention().is_paused() ? std::min(dirty_end, waste_.deleted_end()) : dirty_end;
}

/// Returns true if the pause may keep records that were dead in the backup, and their purge would have been due.
bool Planner::does_pause_delay_erasure() const {
    if (!state_.topic_retention().is_paused() || !waste_.may_precede_genesis()) return false;
    const snapshot::Genesis& genesis = context_.dir.genesis;
    const Lsn end = std::min(state_.cleaning().record().dirty_end, genesis.lsn_next);
    // The pause is to blame only for records of the backup that no step would reach anyway.
    if (end <= std::max(state_.gapless_boundary().lsn, find_removable_end())) return false;
    const Duration erase_delay = CleaningDelays(context_.options.settings.snapshot.clean_delay).erase;
    return replica_.read_clock(context_).time() >= genesis.timestamp_ms + whole_ms_of(erase_delay);
}

/// Returns the first boundary after the records before `lsn`, or the start of the open archive if there is none.
Index Planner::find_boundary_after(Lsn lsn) const {
    const auto& marks = state_.archives().marks();
    const auto after = std::ranges::lower_bound(marks, lsn, {}, &state::ArchiveMark::lsn_first);
    return after != marks.end() ? after->first : marks.back().first;
}

/// Returns the last boundary that followers, gateways and savers have had the time to pass, or 0 if there is none.
Index Planner::find_old_boundary() const {
    const auto& marks = state_.archives().marks();
    const Duration age = delay(&CleaningDelays::closed_archive);
    const auto recent = std::ranges::partition_point(
        marks, [&](const state::ArchiveMark& mark) { return is_older_than(mark.timestamp_ms, mark.first - 1, age); });
    return recent != marks.begin() ? std::prev(recent)->first : Index{};
}

/// Returns true if the entry at `index`, which has the timestamp `time`, has the given age. No record dies because of
/// the result, so it need not wait while the clocks are in doubt.
bool Planner::is_older_than(LogTime time, Index index, Duration age) const {
    const state::IdleLimit idle = ages_.idle_limit(whole_ms_of(age));
    return time < idle.before || (idle.upto != Index{} && index <= idle.upto);
}

/// Returns the command that moves the gapless point forward, so that cleaning may remove records before it, or
/// std::nullopt if it cannot or need not move.
std::optional<pb::Command> Planner::advance() {
    // The target is the end of the archive with the last removable record, but only among the archives that readers
    // have had time to pass. A request for erasure does not wait for them.
    const Lsn complete_from = state_.gapless_boundary().lsn;
    const Lsn removable_end = find_removable_end();
    Index first{};
    if (removable_end > complete_from) first = std::min(find_boundary_after(removable_end), find_old_boundary());
    if (erasure().is_erase_pending() && erasure().requested_before > complete_from)
        first = std::max(first, find_boundary_after(erasure().requested_before));
    findings_.held_alarm = does_pause_delay_erasure() ? format_held_alarm("rules", "paused") : "";
    if (first <= state_.gapless_index()) return std::nullopt;

    // Holds and checkpoints can stop the step short of its target. The alarm names the obstacle.
    const state::RetentionState& retention = state_.retention();
    const state::Advance possible = retention.plan_advance(first, state_.archives());
    if (!possible.hold.empty()) findings_.held_alarm = format_held_alarm("cursor", possible.hold);
    if (possible.checkpoint != 0) {
        const Lsn upto = retention.checkpoints().all().at(possible.checkpoint).upto;
        findings_.held_alarm = format_held_alarm("checkpoint", std::to_string(raw(upto)));
    }
    if (possible.to == retention.advanced_to()) return std::nullopt;
    CHECK_LT(state_.gapless_index(), possible.to.first);
    CHECK_LE(possible.to.first, first);

    // The command names the target, because the obstacles are evaluated again when it is applied.
    pb::Command command;
    command.mutable_request()->mutable_keep()->mutable_advance()->set_first(raw(first));
    return command;
}

std::optional<pb::Command> Planner::end_dirty_archive() {
    const state::CleaningRecord& record = state_.cleaning().record();
    const state::ArchiveMark& open = state_.archives().marks().back();
    // The gapless points stop at boundaries, so a removable record in the open archive stays until that archive ends.
    if (record.dirty_end <= open.lsn_first) return std::nullopt;

    // The archive ends once it has had such a record for a while, or at once for a request for erasure. A stream of
    // requests must not keep the purge from starting, so each purge gets only one such boundary.
    const bool is_erasing = erasure().is_erase_pending() && erasure().requested_before > open.lsn_first;
    const bool is_urgent = is_erasing && !findings_.has_ended_archive && can_start_round();
    const bool is_old = is_older_than(record.dirty_ms, dirty_at_, delay(&CleaningDelays::open_archive));
    if (!is_urgent && (!is_old || find_removable_end() <= open.lsn_first)) return std::nullopt;

    // Another small archive is useless while the gapless points cannot even reach this one.
    const state::Advance possible = state_.retention().plan_advance(open.first, state_.archives());
    if (!possible.hold.empty() || possible.checkpoint != 0) return std::nullopt;

    // Small archives accumulate, so only an erasure may exceed the rate limit on boundaries.
    if (!is_urgent && ages_.boundary_wait_ms() != 0) return std::nullopt;

    findings_.has_ended_archive = is_urgent;
    return make_boundary_command();
}

/// Returns the command that makes the next cleaning plan, or std::nullopt if no round is due.
std::optional<pb::Command> Planner::clean() {
    // Even a purge normally waits for the previous round. is_purge_due() comes first, because it starts a timer.
    const bool is_purge = is_purge_due();
    if (!can_start_round()) return std::nullopt;

    // A round rewrites files, so it waits until it would cover a whole archive, and at least as much as rounds have
    // been writing. Smaller amounts wait for the pause between rounds to end. A purge cannot wait.
    const uint64_t worthwhile_bytes = std::max(state_.limits().archive.bytes, cleaner_.report().recurring_bytes);
    const bool is_large = would_pass(worthwhile_bytes, SIZE_MAX);
    // The trim point can also free that much by passing files that a plan has covered already.
    const bool is_worthwhile = is_large || waste_.trimmed_bytes() >= worthwhile_bytes;
    if (!is_purge && !is_worthwhile && !is_round_due()) return std::nullopt;

    // The remaining checks visit every topic, so they run only at intervals.
    if (context_.now < findings_.next_probe_at) return std::nullopt;
    findings_.next_probe_at = context_.now + delay(&CleaningDelays::tight);

    // A round that would rewrite much to free almost nothing is left to the coming purge.
    const bool can_wait = can_wait_for_purge();
    if (can_wait && !is_purge) return std::nullopt;

    // The command carries what only the leader knows. Without a trusted clock, no tombstone's time runs out.
    pb::Command command;
    pb::Clean& step = *command.mutable_request()->mutable_keep()->mutable_clean();
    const bool are_clocks_trusted = ages_.expired_before(0) != LogTime{};
    step.set_clock_ms(are_clocks_trusted ? raw(ages_.trusted_time()) : 0);
    step.set_confirmed(confirmed_round());
    step.set_is_purge(is_purge);
    expirer_.add_lags(step);

    // A plan that would change nothing is not made, so that an idle cluster comes to rest. A plan that passes much data
    // or many archives is worthwhile anyway.
    if (!is_large && !would_pass(UINT64_MAX, kIdleArchivesMax)) {
        const state::CleaningPlan next = state::make_next_plan(state_, step, state_.point().timestamp_ms);
        const bool is_pending = state::has_pending_records(*state_.cleaning().plan(), next);
        // A purge that changes no file still ends the archive, so it respects the rate limit on boundaries.
        if (!is_pending && (!is_purge || ages_.boundary_wait_ms() != 0)) return std::nullopt;
    }

    // This plan serves the deletions and the request for erasure so far.
    findings_.has_deletion = false;
    findings_.has_ended_archive = false;
    if (is_purge) findings_.purge_at = kNever;
    return command;
}

/// Returns the round that a plan may report as finished everywhere. Tombstones are removed on that basis, so a round
/// that is too high could bring deleted values back. Requires that decide() has just compared the members.
uint64_t Planner::confirmed_round() const {
    const uint64_t round = comparison_.confirmed();
    CHECK_LE(round, finished_round_);
    for (const auto& [id, info] : context_.members) {
        const std::optional<proto::Trailer>& trailer = peers_.trailer(id);
        if (trailer && id != context_.dir.identity.id) CHECK_LE(round, trailer->finished_round);
    }
    return round;
}

/// Ends one more archive after a purge, because a saver replaces its backup only with a later snapshot.
std::optional<pb::Command> Planner::end_purge() const {
    if (!erasure().is_purge_open || finished_round_ < erasure().purged_round) return std::nullopt;

    // The snapshot should follow the round on every member. A member that is down must not delay it forever.
    for (const auto& [id, info] : context_.members) {
        const std::optional<proto::Trailer>& trailer = peers_.trailer(id);
        const bool is_cleaning = trailer && trailer->finished_round < erasure().purged_round;
        if (is_cleaning && peers_.is_connected(id)) return std::nullopt;
    }

    pb::Command command;
    command.mutable_request()->mutable_keep()->mutable_end_purge()->set_purged_at(raw(erasure().purged_at));
    return command;
}

bool Planner::is_purge_due() {
    if (erasure().is_erase_pending()) return true;
    if (erasure().death_ms == LogTime{}) return false;

    // A purge is due a fixed time after the first death. The monotonic clock counts too, in case log time stands still.
    const Duration erase_delay = CleaningDelays(context_.options.settings.snapshot.clean_delay).erase;
    findings_.purge_at = std::min(findings_.purge_at, context_.now + erase_delay);
    const LogTime now_ms = replica_.read_clock(context_).time();
    return now_ms >= erasure().death_ms + whole_ms_of(erase_delay) || context_.now >= findings_.purge_at;
}

/// A round waits for the previous one, unless that one is blocked. On a tight disk, the previous round may also be
/// waiting for a snapshot that needs the space of later deletions.
bool Planner::can_start_round() const {
    if (finished_round_ >= state_.cleaning().plan()->round || cleaner_.report().is_blocked) return true;
    if (!is_any_tight()) return false;
    const Duration patience = delay(&CleaningDelays::tight) * kTightPatience;
    return findings_.has_deletion || !round_changed_at_ || context_.now >= *round_changed_at_ + patience;
}

bool Planner::is_round_due() const {
    // This process has not seen a round, so it knows of no pause to wait for.
    if (!round_changed_at_) return true;
    // A deletion may free the space that a member is waiting for.
    if (findings_.has_deletion && (is_any_blocked() || is_any_tight())) return true;

    // The pause grows with the duration of the last round, within fixed bounds.
    const Duration pause = std::max(cleaner_.report().duration * kRoundPauseFactor, delay(&CleaningDelays::round_min));
    return context_.now >= *round_changed_at_ + std::min(pause, delay(&CleaningDelays::round_max));
}

/// Returns true if a round would cost much and free almost nothing, and a purge is coming that will do its work.
bool Planner::can_wait_for_purge() {
    const bool is_negligible = waste_.is_negligible(reader_);  // must see each deletion before a plan covers it
    const bool is_needed_soon = is_any_blocked() || is_any_tight();
    return is_negligible && !is_needed_soon && erasure().death_ms != LogTime{};
}

/// Returns true if the next plan would newly cover at least `bytes` bytes, or at least this many `archives`.
bool Planner::would_pass(uint64_t bytes, size_t archives) const {
    const Index first = state_.cleaning().plan()->upto.first, end = state_.gapless_boundary().first;
    if (first >= end) return false;

    const std::span passed = snapshot::find_overlapping(reader_.archives(), first, end - 1);
    if (passed.size() >= archives) return true;
    uint64_t total = 0;
    for (const snapshot::ArchiveInfo& archive : passed) {
        total += archive.content_bytes;
        if (total >= bytes) return true;
    }
    return false;
}

bool Planner::is_any_blocked() const {
    return cleaner_.report().is_blocked || std::ranges::any_of(context_.members, [this](const auto& member) {
               const std::optional<proto::Trailer>& trailer = peers_.trailer(member.first);
               return trailer && (trailer->flags & proto::kTrailerCleaningBlocked) != 0;
           });
}

bool Planner::is_any_tight() const {
    for (const auto& [id, info] : context_.members) {
        const std::optional<proto::Trailer>& trailer = peers_.trailer(id);
        if (!trailer || !peers_.is_connected(id)) continue;
        if (is_tight(trailer->disk_available_bytes, state_.limits().archive.bytes)) return true;
    }
    return cleaner_.is_disk_tight();
}

Duration Planner::delay(Duration CleaningDelays::*which) const {
    const CleaningDelays delays(context_.options.settings.snapshot.clean_delay);
    return is_any_tight() ? delays.tight : delays.*which;
}

bool Planner::check_invariants() const {
    CHECK_IMPLIES(findings_.term == Term{}, findings_.held_alarm.empty() && !findings_.has_ended_archive);
    return true;
}

void Planner::add_alarms(std::vector<std::string>& alarms) const {
    if (findings_.term == Term{}) return;
    const std::string& held = findings_.held_alarm;
    if (!held.empty() && std::ranges::count(alarms, held) == 0) alarms.push_back(held);
    for (const NodeId id : comparison_.diverged())
        if (const auto member = context_.members.find(id); member != context_.members.end())
            alarms.push_back(format_alarm(AlarmKind::cleaning_diverged, member->second.name));
}

}  // namespace raftd::daemon
