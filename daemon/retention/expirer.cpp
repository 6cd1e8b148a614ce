#include "daemon/retention/expirer.h"

#include <algorithm>

#include "base/check.h"
#include "proto/control.pb.h"

namespace raftd::daemon {
namespace {

constexpr Duration kSurveyInterval = seconds(1);
/// A record stays readable for up to this fraction of its age limit after it has reached the limit.
constexpr uint64_t kSearchesPerMaxAge = 64, kSearchIntervalMinMs = 1000, kSearchIntervalMaxMs = 3'600'000;
constexpr uint64_t kSizeChecksPerLimit = 8;

/// Returns how long a record may outlast the age limit `age_ms` until a search finds it.
uint64_t allowed_delay_ms(uint64_t age_ms) {
    return std::clamp(age_ms / kSearchesPerMaxAge, kSearchIntervalMinMs, kSearchIntervalMaxMs);
}

/// Returns the time between the searches for `age_ms`. A limit that is shorter by `spread_ms` has used up that much of
/// its delay before the records even reach `age_ms`.
Duration search_interval(uint64_t age_ms, uint64_t spread_ms) {
    return milliseconds(static_cast<int64_t>(allowed_delay_ms(age_ms - spread_ms) - spread_ms));
}

bool has_grown(const state::TopicDetails& details, uint64_t checked_bytes) {
    const uint64_t limit = details.policy.bytes_max;
    return details.bytes > limit && details.bytes - checked_bytes > limit / kSizeChecksPerLimit;
}

}  // namespace

bool can_decide_retention(const Context& context, const Replica& replica, const state::State& state) {
    const raft::Core& core = replica.core();
    const bool is_current_leader = core.role() == raft::Role::leader && state.point().term == core.term();
    return is_current_leader && !context.stopping && context.divergent_member().empty();
}

Expirer::Expirer(Context& context, Replica& replica, const state::State& state, LogReader& reader, const AgeClock& ages,
                 TrimFinder& trims)
    : Component(context),
      LogListener(context),
      replica_(replica),
      state_(state),
      reader_(reader),
      ages_(ages),
      trims_(trims) {}

bool Expirer::is_enabled() const {
    return state_.has_plan() && !state_.topic_retention().is_paused() &&
           can_decide_retention(context_, replica_, state_);
}

void Expirer::add_lags(pb::Clean& step) const {
    for (const auto& [age_ms, cutoff] : findings_.cutoffs) {
        if (!cutoff.is_lag) continue;
        pb::Clean::Lag& lag = *step.add_lags();
        lag.set_lag_ms(age_ms);
        lag.set_before(raw(cutoff.found));
    }
}

void Expirer::on_applied(const EntryHeader& header, const state::ApplyResult&) {
    const auto checked = findings_.sizes.find(header.topic);
    if (checked == findings_.sizes.end()) return;
    const std::optional<state::NamedTopic> topic = state_.topics().describe(header.topic);
    if (!topic || !has_grown(topic->details, checked->second.appended)) return;
    findings_.unchecked.insert(header.topic);
    findings_.has_work = true;
}

Instant Expirer::deadline() const {
    if (findings_.term == Term{} || is_waiting_ || proposed_.is_in_flight()) return kNever;
    return findings_.has_work ? context_.now : std::min(findings_.next_survey_at, findings_.next_search_at);
}

void Expirer::end_turn() {
    // Findings are valid for one term, and are discarded whenever this member may not expire records.
    const Term term = is_enabled() ? replica_.core().term() : Term{};
    if (findings_.term != term) findings_ = {.term = term};
    if (deadline() > context_.now) return;

    if (context_.now >= findings_.next_survey_at) survey();
    findings_.next_search_at = kNever;
    findings_.has_work = replica_.core().accepts_proposals() && start_step();
}

/// Starts a search or proposes a step, and returns true if it did. Ages and sizes take turns, because slow reads can
/// keep either busy forever.
bool Expirer::start_step() {
    if (propose_expiry()) return true;
    findings_.is_turn_of_sizes = !findings_.is_turn_of_sizes;
    return findings_.is_turn_of_sizes ? check_size() || search_age() : search_age() || check_size();
}

/// Collects the limits that have live records. Visits each topic once.
void Expirer::survey() {
    findings_.next_survey_at = context_.now + kSurveyInterval;

    // Keep the results of earlier searches, but determine afresh which limits are still in use.
    std::map<uint64_t, Cutoff, std::greater<>>& cutoffs = findings_.cutoffs;
    for (auto& [age_ms, cutoff] : cutoffs)
        cutoff = {.found = cutoff.found, .searched_at = cutoff.searched_at, .next_search_at = cutoff.next_search_at};
    std::map<TopicId, SizeCheck> previous_sizes = std::exchange(findings_.sizes, {});

    state_.topics().visit({}, [&](const state::NamedTopic& topic) {
        const state::TopicPolicy& policy = topic.details.policy;
        // A topic keeps its last check while its limit is unchanged. A new limit starts from zero, which makes a check
        // due.
        if (policy.bytes_max != 0) {
            auto previous = previous_sizes.extract(topic.record.id);
            if (previous && previous.mapped().limit == policy.bytes_max)
                findings_.sizes.insert(findings_.sizes.end(), std::move(previous));
            const SizeCheck& check =
                findings_.sizes.try_emplace(topic.record.id, SizeCheck{policy.bytes_max}).first->second;
            if (has_grown(topic.details, check.appended)) findings_.unchecked.insert(topic.record.id);
        }

        // Topics with the same age limit or compaction lag share one search.
        const state::LsnRange live = state::live_range_of(topic.details, state_.trim_point());
        if (live.empty()) return;
        if (policy.lag_ms != 0 && policy.lag_ms != state::kForeverMs) cutoffs[policy.lag_ms].is_lag = true;
        if (!policy.has_age_limit()) return;
        Cutoff& cutoff = cutoffs[policy.age_ms];
        cutoff.is_limit = true;
        cutoff.oldest = std::min(cutoff.oldest, live.begin);
    });

    std::erase_if(cutoffs, [](const auto& item) { return !item.second.is_limit && !item.second.is_lag; });
    merge_similar_ages();
}

/// Lets each cutoff serve the slightly shorter age limits as well, since a step covers them anyway. A cutoff then needs
/// up to twice as many searches, so that no record stays longer than it would with a cutoff of its own.
void Expirer::merge_similar_ages() {
    auto& cutoffs = findings_.cutoffs;
    for (auto& [age_ms, cutoff] : cutoffs) {
        for (auto shorter = cutoffs.upper_bound(age_ms); shorter != cutoffs.end(); shorter = cutoffs.erase(shorter)) {
            const uint64_t spread_ms = age_ms - shorter->first;
            if (shorter->second.is_lag || spread_ms > allowed_delay_ms(shorter->first) / 2) break;
            cutoff.spread_ms = spread_ms;
            cutoff.oldest = std::min(cutoff.oldest, shorter->second.oldest);
        }

        // The next search may have been scheduled before the shorter limits had live records.
        const Instant due_at = cutoff.searched_at + search_interval(age_ms, cutoff.spread_ms);
        cutoff.next_search_at = std::min(cutoff.next_search_at, due_at);
    }
}

/// Proposes an Expire step for what the searches have found, and returns true if it did.
bool Expirer::propose_expiry() {
    for (auto& [age_ms, cutoff] : findings_.cutoffs) {
        // A step is needed only if some topic with this limit has a live record before the point that was found.
        if (cutoff.found <= cutoff.oldest) continue;
        cutoff.oldest = cutoff.found;
        pb::Command command;
        pb::KeepStep::Expire& step = *command.mutable_request()->mutable_keep()->mutable_expire();
        step.set_age_ms(age_ms);
        step.set_before(raw(cutoff.found));
        proposed_.record(replica_.propose(context_, command));
        return true;
    }
    return false;
}

/// Looks for the records that have reached the age whose search is most overdue. Returns false if none is due.
bool Expirer::search_age() {
    const auto due_at = [](const auto& item) { return item.second.next_search_at; };
    const auto next = std::ranges::min_element(findings_.cutoffs, std::less<>(), due_at);
    if (next == findings_.cutoffs.end()) return false;
    findings_.next_search_at = due_at(*next);
    if (context_.now < findings_.next_search_at) return false;

    // While the clocks are in doubt, nothing counts as old, and the search is repeated soon.
    auto& [age_ms, cutoff] = *next;
    cutoff.next_search_at = context_.now + kSurveyInterval / 2;
    const LogTime time = ages_.expired_before(age_ms);
    if (time == LogTime{}) return true;

    // The ends of the files give a bound for free. A read then finds the exact point.
    cutoff.searched_at = context_.now;
    cutoff.next_search_at = context_.now + search_interval(age_ms, cutoff.spread_ms);
    cutoff.found = std::max(cutoff.found, find_older_than(time));
    if (cutoff.found < state_.point().lsn_next) search_by_time(age_ms, time);
    return true;
}

/// Returns an LSN before which all records are older than `time`, as far as that is known without a read.
Lsn Expirer::find_older_than(LogTime time) const {
    if (state_.point().timestamp_ms < time) return state_.point().lsn_next;
    Lsn found{};
    const auto is_older = [&](const snapshot::ArchiveInfo& file) { return file.end.timestamp_ms < time; };
    for (const auto* files : {&reader_.kept_files(), &reader_.archives()}) {
        const auto newer = std::ranges::partition_point(*files, is_older);
        if (newer != files->begin()) found = std::prev(newer)->end.lsn_next;
    }
    return found;
}

/// A failed read only delays the expiry until the next search.
void Expirer::search_by_time(uint64_t age_ms, LogTime time) {
    is_waiting_ = true;
    reader_.read_from_files({wal::ReadRequest::By::time_ms, raw(time), 1, state_.applied()}, ReadFrom::any_file,
                            [this, age_ms, time](const wal::ReadResult& result) {
                                is_waiting_ = false;
                                if (result.code != wal::ReadCode::ok || result.before.timestamp_ms >= time) return;
                                const auto cutoff = findings_.cutoffs.find(age_ms);
                                if (cutoff == findings_.cutoffs.end()) return;
                                cutoff->second.found = std::max(cutoff->second.found, result.before.lsn_next);
                            });
}

/// Starts the check of one size limit, and returns true if it did. The topics take turns.
bool Expirer::check_size() {
    std::set<TopicId>& unchecked = findings_.unchecked;
    if (unchecked.empty()) return false;
    const auto later = unchecked.upper_bound(findings_.last_checked);
    const TopicId id = unchecked.extract(later != unchecked.end() ? later : unchecked.begin()).value();
    findings_.last_checked = id;

    // The topic may have been deleted, or may have lost its limit, since the check became due.
    const std::optional<state::NamedTopic> topic = state_.topics().describe(id);
    const uint64_t limit = topic ? topic->details.policy.bytes_max : 0;
    if (limit == 0) return true;

    findings_.sizes[id] = {limit, topic->details.bytes};
    is_waiting_ = true;
    trims_.find_size(id, limit, [this, id, limit](const Result<TopicCut>& cut) { on_size_found(id, limit, cut); });
    return true;
}

void Expirer::on_size_found(TopicId id, uint64_t limit, const Result<TopicCut>& cut) {
    is_waiting_ = false;
    const bool can_propose = is_enabled() && replica_.core().accepts_proposals();
    if (!cut || cut->is_too_low || !can_propose) findings_.sizes.erase(id);  // the next survey repeats the check

    const std::optional<state::NamedTopic> topic = state_.topics().describe(id);
    if (!cut || !can_propose || !topic) return;
    if (cut->before <= state::floor_of(*topic, state_.trim_point()).position) return;

    // The command names the limit, so that it has no effect if the limit has changed during the search.
    pb::Command command;
    pb::TrimTopic& trim = *command.mutable_request()->mutable_trim_topic();
    trim.set_topic(raw(id));
    trim.set_before(raw(cut->before));
    trim.set_lsn(raw(cut->lsn));
    trim.set_bytes_max(limit);
    proposed_.record(replica_.propose(context_, command));
}

}  // namespace raftd::daemon
