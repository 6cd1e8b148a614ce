#include "sim/checks/retention_checker.h"

#include <algorithm>

#include "base/compacted_batch.h"
#include "base/features.h"
#include "sim/checks/invariant_checker.h"

namespace raftd::sim {
namespace {

constexpr uint64_t kKafkaTombstoneMs = 24 * 3'600'000;
constexpr uint64_t kRecordWeight = 8, kBatchWeight = 96;

RetentionChecker::Points points_of(const state::State& state) {
    return {state.trim_point(),  state.archives().marks().front().lsn_first,
            state.gapless_lsn(), state.gapless_index(),
            state.has_plan(),    state.retention().trim_limit(state.archives(), Lsn{UINT64_MAX}).lsn};
}

/// Returns the first entry and the last LSN of the newest complete checkpoint, if there is one.
std::optional<std::pair<Index, Lsn>> find_newest_checkpoint(const state::State& state) {
    std::optional<std::pair<Index, Lsn>> newest;
    for (const auto& [id, checkpoint] : state.retention().checkpoints().all())
        if (checkpoint.is_complete() && (!newest || checkpoint.upto > newest->second))
            newest.emplace(Index{id}, checkpoint.upto);
    return newest;
}

/// Returns the name without its partition. In the simulator, a partition number follows every colon.
std::string without_partition(const std::string& name) { return name.substr(0, name.rfind(':')); }

/// Returns a limit from Kafka's settings in the form of a rule, where 0 means no limit.
uint64_t as_rule_limit(uint64_t setting) { return setting == UINT64_MAX ? 0 : setting; }

}  // namespace

RetentionChecker::RetentionChecker(const TopicChecker& topics, state::State initial, Coverage& coverage)
    : topics_(topics), coverage_(coverage), replayed_(std::move(initial)) {
    points_[Index{}] = points_of(replayed_);
    if (replayed_.has_plan()) confirmed_ = replayed_.cleaning().plan()->confirmed;
}

void RetentionChecker::on_created(ByteView entry) {
    EntryCursor cursor(entry);
    const EntryHeader& header = *cursor.next();
    uncommitted_[header.chain] = {header, std::string(as_text(cursor.body()))};
}

void RetentionChecker::on_committed(uint64_t chain) {
    const auto entry = uncommitted_.extract(chain);
    CHECK(!entry.empty());
    const auto& [header, body] = entry.mapped();

    // Note the newest checkpoint before the entry is applied, so that check_advance() notices if the entry drops it.
    const std::optional<std::pair<Index, Lsn>> checkpoint = find_newest_checkpoint(replayed_);
    replayed_.apply(header, as_bytes(body));
    if (header.kind == EntryKind::batch) apply_batch(header, as_bytes(body));
    if (header.kind != EntryKind::command) {
        follow_points(header, pb::Command::default_instance());
        if (on_entry) on_entry(header, as_bytes(body));
        return;
    }

    // Apply the command to the model, and compare the result with the daemon's state.
    const pb::Command command = state::decode_command(as_bytes(body));
    const pb::Request& request = command.request();
    apply_command(header, request);
    follow_points(header, command);
    follow_trim_point();
    check_state("the replayed state", replayed_);
    if (on_entry) on_entry(header, as_bytes(body));
    upkeep_count_ += request.has_keep() || request.has_take_snapshot();
    if (request.keep().has_advance()) check_advance(checkpoint);

    // Remember the situation at this entry, by which the erasure is judged when it completes.
    if (request.has_erase()) {
        std::set<TopicId>& compacted = compacted_at_erasure_[committed()];
        for (const TopicId id : existing_)
            if (demands_of(id).is_compacted()) compacted.insert(id);
    }
    if (request.keep().clean().is_purge()) {
        purges_[committed()] = replayed_.cleaning().erasure().purged_upto.lsn;
        coverage_.hit(CoveragePoint::purge_started);
    }

    if (!request.keep().has_clean() || !replayed_.has_plan()) return;
    check_plan();
    follow_plan();
}

void RetentionChecker::restore(ByteView entries) {
    for (EntryCursor cursor(entries); const EntryHeader* header = cursor.next();) {
        if (header->kind == EntryKind::batch) apply_batch(*header, cursor.body());
        if (header->kind == EntryKind::batch && on_entry) on_entry(*header, cursor.body());
        if (header->kind == EntryKind::command) apply_command(*header, state::decode_command(cursor.body()).request());
    }

    for (auto& [id, topic] : tracked_) topic.is_of_first_level = true;
    follow_deletions(committed());
    follow_trim_point();
    // A restore pauses the limits until an operator resumes them.
    is_paused_ = has_limits();
    check_state("the restored state", replayed_);
}

// Policies

/// Returns the rule for the topic `name`, or nullptr if there is no such rule.
const pb::RuleChange* RetentionChecker::rule_of(const std::string& name) const {
    const size_t base_length = without_partition(name).size();

    // The longest pattern wins, and an exact name wins over a prefix of the same length. The name without the partition
    // also counts as exact.
    for (size_t length = name.size() + 1; length-- > 0;) {
        const std::string prefix = name.substr(0, length);
        if ((length == name.size() || length == base_length) && rules_.contains(prefix)) return &rules_.at(prefix);
        if (rules_.contains(prefix + "*")) return &rules_.at(prefix + "*");
    }
    return nullptr;
}

/// A rule for the exact name decides alone. Otherwise the settings replace the values that they state.
Demands RetentionChecker::demands_of(TopicId id) const {
    using Settings = pb::TopicSettings;
    Demands demands;
    if (const pb::RuleChange* rule = rule_of(topics_.at(id).name)) {
        demands = {.age_ms = rule->age_ms(), .bytes_max = rule->bytes_max(), .tombstone_ms = rule->tombstone_ms()};
        if (!rule->pattern().ends_with('*')) return demands;
    }

    const Settings& own = tracked_.at(id).settings;
    if (own.retention_ms() != 0) demands.age_ms = as_rule_limit(own.retention_ms());
    if (own.retention_bytes() != 0) demands.bytes_max = as_rule_limit(own.retention_bytes());
    if (own.cleanup() == Settings::COMPACT) {
        demands.age_ms = 0;
        demands.bytes_max = 0;
    }

    // A topic is compacted if its settings say so or, if they say nothing, if its rule does.
    const bool compacts = own.cleanup() == Settings::UNSET ? demands.is_compacted() : own.cleanup() != Settings::DELETE;
    if (own.tombstone_ms() != 0) demands.tombstone_ms = own.tombstone_ms();
    if (demands.tombstone_ms == 0) demands.tombstone_ms = kKafkaTombstoneMs;
    if (!compacts) demands.tombstone_ms = 0;
    demands.lag_ms = own.compaction_lag_ms();
    return demands;
}

/// Returns true if a rule or a setting lets records be removed.
bool RetentionChecker::has_limits() const {
    for (const auto& [pattern, rule] : rules_)
        if (rule.age_ms() != 0 || rule.bytes_max() != 0 || rule.tombstone_ms() != 0) return true;
    return std::ranges::any_of(existing_, [&](TopicId id) {
        const Demands demands = demands_of(id);
        return demands.age_ms.value_or(0) != 0 || demands.bytes_max != 0 || demands.is_compacted();
    });
}

// Entries

void RetentionChecker::apply_batch(const EntryHeader& header, ByteView body) {
    compaction_.on_batch(header, body);
    records_.resize(header.lsn_first + header.record_count);
    for (BatchReader batch(header, body); const std::optional<BatchRecord> record = batch.next();)
        records_[header.lsn_first + record->offset].weight =
            static_cast<uint32_t>(record->data.size() + record->metadata.size() + kRecordWeight);
    if (header.topic == kNoTopic) return;
    tracked_.at(header.topic).batch_bytes[header.position + header.record_count] = encoded_bytes(header);
}

void RetentionChecker::apply_command(const EntryHeader& header, const pb::Request& request) {
    const Index at{header.index};
    if (request.has_change_rule()) apply_rule(request.change_rule());
    if (request.has_create_topics()) apply_creation(at, request.create_topics().settings());
    if (request.has_change_settings()) apply_settings(request.change_settings());
    if (request.has_delete_topics()) follow_deletions(at);
    if (request.has_trim_topic()) apply_trim(at, request.trim_topic());
    if (request.keep().has_expire() && !is_paused_) apply_expiry(header, request.keep().expire());
    if (request.keep().has_clean() && !is_paused_) allow_compaction(header);

    for (const TopicId id : existing_) tracked_.at(id).was_compacted |= demands_of(id).is_compacted();
}

void RetentionChecker::apply_rule(const pb::RuleChange& change) {
    if (change.op() == pb::RuleChange::SET) rules_[change.pattern()] = change;
    if (change.op() == pb::RuleChange::RESUME) is_paused_ = false;
    if (change.op() == pb::RuleChange::PAUSE) is_paused_ = has_limits();
    if (change.op() != pb::RuleChange::REMOVE || !rules_.contains(change.pattern())) return;
    rules_.erase(change.pattern());
    coverage_.hit(CoveragePoint::last_rule_removed, rules_.empty());
}

/// A new partition of an existing topic gets that topic's settings instead of those in the request.
void RetentionChecker::apply_creation(Index at, const pb::TopicSettings& settings) {
    const std::set<TopicId> earlier = existing_;
    for (auto next = topics_.all().lower_bound(make_topic_id(at, 0)); next != topics_.all().end(); ++next) {
        const auto& [id, topic] = *next;
        if (creation_index(id) != at) break;
        tracked_[id].settings = settings;
        tracked_[id].is_of_first_level = replayed_.feature_level() == kFirstFeatureLevel;
        existing_.insert(id);
        for (const TopicId other : earlier)
            if (topics_.at(other).name == without_partition(topic.name))
                tracked_[id].settings = tracked_.at(other).settings;
    }
}

void RetentionChecker::apply_settings(const pb::ChangeSettings& change) {
    const TopicId changed{change.topic()};
    if (!existing_.contains(changed)) return;
    for (const TopicId id : existing_)
        if (id == changed || without_partition(topics_.at(id).name) == topics_.at(changed).name)
            tracked_.at(id).settings.MergeFrom(change.settings());
    coverage_.hit(CoveragePoint::settings_changed);
}

void RetentionChecker::apply_trim(Index at, const pb::TrimTopic& trim) {
    const TopicId id{trim.topic()};
    const Position before{trim.before()};
    if (!existing_.contains(id) || before > tracked_.at(id).next_position()) return;

    // A trim for a size limit has no effect if the rules were paused or the limit was changed after the leader proposed
    // it.
    const bool is_for_size = trim.bytes_max() != 0;
    if (is_for_size && (is_paused_ || trim.bytes_max() != demands_of(id).bytes_max)) return;

    // The trim's LSN takes effect even if its position is already dead.
    const Position end = tracked_.at(id).next_position();
    for (Position position = before; position < end && lsn_of(id, position) < Lsn{trim.lsn()}; ++position)
        records_[raw(lsn_of(id, position))].is_passed_by_trim = true;
    if (before <= first_position(id, at)) return;

    if (before < end) check_trim_lsn(at, trim);

    // A size limit must leave at least its amount. Less means that the leader has miscounted the topic's bytes.
    if (const uint64_t left = tracked_.at(id).bytes_from(before); left < trim.bytes_max())
        fail_run("entry {} trims topic {} before position {} and leaves {} bytes, expected at least its limit of {}",
                 at, topics_.at(id).name, before, left, trim.bytes_max());

    raise_floor(id, before, at);
    coverage_.hit(is_for_size ? CoveragePoint::size_trimmed : CoveragePoint::topic_trimmed);
}

/// Requires that the LSN of `trim` separates the trimmed records from the others. The leader cannot know the LSNs of
/// records that have left its files.
void RetentionChecker::check_trim_lsn(Index at, const pb::TrimTopic& trim) const {
    const TopicId id{trim.topic()};
    const Position before{trim.before()};
    const Position implied = std::min(topics_.at(id).position_at(Lsn{trim.lsn()}), tracked_.at(id).next_position());
    const Lsn misplaced = find_required(id, std::min(before, implied), std::max(before, implied), at);
    if (misplaced == Lsn{}) return;
    fail_run("entry {} trims topic {} before position {} with LSN {}, expected an LSN from {} to {}; it misplaces {}",
             at, topics_.at(id).name, before, trim.lsn(), lsn_of(id, before - 1) + 1, lsn_of(id, before),
             describe(misplaced));
}

void RetentionChecker::apply_expiry(const EntryHeader& header, const pb::KeepStep::Expire& expire) {
    const Index at{header.index};
    for (const TopicId id : existing_) {
        // An expiry applies to every topic whose own age limit is at most the age in the command.
        const uint64_t limit_ms = demands_of(id).age_ms.value_or(0);
        if (limit_ms == 0 || limit_ms > expire.age_ms()) continue;

        const TopicChecker::Topic& topic = topics_.at(id);
        const Position first = std::min(topic.position_at(Lsn{expire.before()}), tracked_.at(id).next_position());
        if (!raise_floor(id, first, at)) continue;

        // The newest record that has died, at position `first - 1`, must have reached the limit.
        if (const uint64_t actual_ms = header.timestamp_ms - topic.times_ms[raw(first) - 2]; actual_ms < limit_ms)
            fail_run("entry {} expires position {} of topic {} after {} ms, but it must be kept for {} ms", at,
                     first - 1, topic.name, actual_ms, limit_ms);
        coverage_.hit(CoveragePoint::records_expired);
    }
}

void RetentionChecker::allow_compaction(const EntryHeader& header) {
    for (const TopicId id : existing_) {
        const std::span<const Lsn> lsns(topics_.at(id).lsns);
        compaction_.allow_removal(lsns.first(tracked_.at(id).next_position() - Position{1}), demands_of(id), header);
    }
}

/// Returns true if records have died.
bool RetentionChecker::raise_floor(TopicId id, Position first, Index at) {
    const Position previous = first_position(id, at);
    if (first <= previous) return false;
    for (Position position = previous; position < first; ++position) records_[raw(lsn_of(id, position))].died_at = at;
    tracked_.at(id).first_positions[at] = first;
    return true;
}

void RetentionChecker::follow_deletions(Index at) {
    for (const TopicId id : std::set(existing_)) {
        if (topics_.at(id).exists_at(at)) continue;
        existing_.erase(id);
        for (Position position = first_position(id, at); position < tracked_.at(id).next_position(); ++position)
            records_[raw(lsn_of(id, position))].died_at = at;
    }
}

/// Makes the records that follow the default dead up to the log's trim point.
void RetentionChecker::follow_trim_point() {
    const Lsn trim_point = replayed_.trim_point();
    for (; followed_trim_point_ < trim_point; ++followed_trim_point_)
        if (topics_.locate(followed_trim_point_).topic == kNoTopic)
            records_.at(raw(followed_trim_point_)).died_at = committed();
    for (const TopicId id : existing_)
        if (!demands_of(id).age_ms) raise_floor(id, topics_.at(id).position_at(trim_point), committed());
}

// Checks of the replayed state

/// Records the trim point and the gapless points after the entry `header`, and checks that it was allowed to move them.
void RetentionChecker::follow_points(const EntryHeader& header, const pb::Command& command) {
    const Points before = points_.rbegin()->second, after = points_of(replayed_);
    if (after == before) return;
    points_[committed()] = after;

    // Only a trim may move the trim point. Cleaning must never make a record dead.
    if (after.trim_point != before.trim_point && !command.request().has_trim())
        fail_run("I1: entry {} is not a trim, but moves the trim point from LSN {} to {}", committed(),
                 before.trim_point, after.trim_point);
    // Files may already omit records before the gapless points, so the log cannot become complete there again.
    if (after.gapless_lsn < before.gapless_lsn || after.gapless_index < before.gapless_index)
        fail_run("entry {} lowers the gapless points from LSN {} and entry {} to LSN {} and entry {}", committed(),
                 before.gapless_lsn, before.gapless_index, after.gapless_lsn, after.gapless_index);
    // Without a plan, no file is rewritten, so the log is complete from the trim point on.
    if (after.has_plan ? after.gapless_lsn < after.trim_point : after.gapless_lsn != after.trim_point)
        fail_run("I5: after entry {}, the gapless LSN is {} and the trim point is {}, {} a plan", committed(),
                 after.gapless_lsn, after.trim_point, after.has_plan ? "with" : "without");

    // A hold promises its consumer every record. A hold with a size limit is exempt, because it gives way at that
    // limit.
    for (const auto& [name, cursor] : replayed_.retention().cursors().of_log())
        if (cursor.hold && cursor.hold_bytes_max == 0 && cursor.held_from() < after.gapless_lsn)
            fail_run("entry {} raises the gapless LSN to {}, but cursor {} has a hold at LSN {}", committed(),
                     after.gapless_lsn, name, cursor.held_from());

    // A trim by age must not remove a record that is younger than the age in the command.
    if (after.trim_point == before.trim_point || command.trim_reason() != pb::Command::AGE) return;
    const uint64_t age_ms = header.timestamp_ms - compaction_.at(after.trim_point - 1).time_ms;
    if (age_ms < command.age_ms())
        fail_run("entry {} trims LSN {} after {} ms, but the default keeps it for {} ms", committed(),
                 after.trim_point - 1, age_ms, command.age_ms());
}

/// `checkpoint` is the newest checkpoint before the last entry, which was an Advance step.
void RetentionChecker::check_advance(const std::optional<std::pair<Index, Lsn>>& checkpoint) const {
    if (!checkpoint) return;
    const auto [start, upto] = *checkpoint;
    const Points& now = points(committed());
    if (find_newest_checkpoint(replayed_) == checkpoint && now.gapless_index <= start && now.gapless_lsn <= upto + 1)
        return;
    fail_run(
        "entry {} moves the gapless points to LSN {} and entry {}, but the newest checkpoint, which must stay, "
        "needs the log from LSN {} and entry {}",
        committed(), now.gapless_lsn, now.gapless_index, upto + 1, start);
}

/// Requires that the new plan ends at the gapless points at the latest, and that its floors spare every live record.
void RetentionChecker::check_plan() const {
    const state::CleaningPlan& plan = *replayed_.cleaning().plan();
    const Points& now = points(committed());
    if (plan.upto.first > now.gapless_index || plan.upto.lsn > now.gapless_lsn)
        fail_run(
            "I5: round {} covers the log before entry {} and LSN {}, but it must be complete from entry {} and "
            "LSN {} on",
            plan.round, plan.upto.first, plan.upto.lsn, now.gapless_index, now.gapless_lsn);

    // The cleaner drops whatever precedes a topic's floor in the plan, and everything of a topic that has no row. A
    // floor that is too high would therefore destroy live records on all members.
    for (const TopicId id : existing_) {
        const TopicChecker::Topic& topic = topics_.at(id);
        const state::PlanRow* row = plan.find(id);
        const Position kept_from =
            row != nullptr ? std::max(row->position, topic.position_at(row->lsn)) : topic.position_at(plan.upto.lsn);
        if (const Lsn lost = find_required(id, first_position(id, committed()), kept_from, committed()); lost != Lsn{})
            fail_run("I1: round {} of entry {} keeps topic {} from position {} on ({} a row), which omits {}",
                     plan.round, committed(), topic.name, kept_from, row != nullptr ? "with" : "without",
                     describe(lost));

        // At one feature level, a topic must keep its last record, unless it has lost that record at the first level.
        const bool sweeps_end = row != nullptr && row->sweep_before > lsn_of(id, tracked_.at(id).next_position() - 1);
        if (sweeps_end && replayed_.feature_level() == state::kLastRecordLevel && !tracked_.at(id).is_of_first_level)
            fail_run("round {} of entry {} lets topic {} lose its last record", plan.round, committed(), topic.name);
    }
}

/// Reports what the new plan confirms, and counts its coverage. A leader may overlook a member that has just joined.
void RetentionChecker::follow_plan() {
    const state::CleaningPlan& plan = *replayed_.cleaning().plan();
    const auto& [config_index, config] = *replayed_.configs().rbegin();
    const state::ClusterConfig current = state::decode_cluster_config(config_index, as_bytes(config)).value();
    std::set<NodeId> members;
    for (const auto& [id, info] : current.infos) {
        members.insert(id);
        if (on_confirmed && plan.confirmed > confirmed_ && planned_members_.contains(id))
            on_confirmed(committed(), static_cast<uint32_t>(raw(id)), plan.confirmed);
    }
    planned_members_ = std::move(members);
    confirmed_ = plan.confirmed;

    std::set<uint32_t> keys;
    for (const state::PlanRow& row : plan.rows)
        for (Lsn lsn = std::max(row.previous_compact_before, row.lsn); lsn < row.compact_before; ++lsn)
            if (topics_.locate(lsn).topic == row.topic) keys.insert(compaction_.at(lsn).key);
    keys.erase(0);
    coverage_.hit(CoveragePoint::compacted, !keys.empty());
    coverage_.hit(CoveragePoint::compacted_in_passes,
                  keys.size() > replayed_.limits().topic_retention.compacted_keys_max);
}

/// The LSN of a trim may pass records that compaction has removed, so a floor may exceed the model's by those.
void RetentionChecker::check_state(std::string_view holder, const state::State& state) const {
    const Index at = state.applied();
    state.topics().visit({}, [&](const state::NamedTopic& topic) {
        const state::TopicFloor floor = floor_of(topic, state.trim_point());
        const Position actual = std::max(floor.position, topics_.at(floor.topic).position_at(floor.lsn));
        const Position expected = first_position(floor.topic, at);
        // A floor that is too low would serve dead records, and one that is too high would hide live ones.
        if (actual < expected || find_required(floor.topic, expected, actual, at) != Lsn{})
            fail_run(
                "I1: as of entry {}, topic {} starts at position {} in {}, expected position {}; its floor is "
                "position {} and LSN {}, and the trim point is {}",
                at, topic.name, actual, holder, expected, floor.position, floor.lsn, state.trim_point());
    });
}

// Queries

/// Returns the first record at the positions in [from, end) that must not be missing as of `at`, or 0 if there is none.
Lsn RetentionChecker::find_required(TopicId id, Position from, Position end, Index at) const {
    for (; from < end; ++from)
        if (!may_be_missing(lsn_of(id, from), at)) return lsn_of(id, from);
    return {};
}

uint64_t RetentionChecker::Topic::bytes_from(Position first) const {
    uint64_t bytes = 0;
    for (auto batch = batch_bytes.upper_bound(first); batch != batch_bytes.end(); ++batch) bytes += batch->second;
    return bytes;
}

Lsn RetentionChecker::purge_end(Index at) const {
    const auto purge = purges_.find(at);
    return purge != purges_.end() ? purge->second : Lsn{};
}

Position RetentionChecker::first_position(TopicId id, Index at) const {
    const auto topic = tracked_.find(id);
    if (topic == tracked_.end()) return Position{1};
    const std::map<Index, Position>& history = topic->second.first_positions;
    const auto later = history.upper_bound(at);
    return later == history.begin() ? Position{1} : std::prev(later)->second;
}

bool RetentionChecker::is_dead(Lsn lsn, Index at) const {
    const Index died_at = raw(lsn) < records_.size() ? records_[raw(lsn)].died_at : Index{};
    return died_at != Index{} && died_at <= at;
}

bool RetentionChecker::may_be_missing(Lsn lsn, Index at) const {
    if (raw(lsn) >= records_.size()) return false;
    const CompactionChecker::Record& record = compaction_.at(lsn);
    return is_dead(lsn, at) || (record.may_be_missing() && record.removable_at <= at);
}

bool RetentionChecker::has_died_first(Lsn lsn) const {
    const Index removable_at = compaction_.at(lsn).removable_at;
    return is_dead(lsn, removable_at != Index{} ? removable_at : committed());
}

bool RetentionChecker::may_lack_marks(TopicId id, Position unread) const {
    constexpr uint64_t kRunsMax = 127, kSpansMin = 60;
    const TopicChecker::Topic& topic = topics_.at(id);
    const Position first = first_position(id, committed());
    if (first == Position{1} || unread >= topic.next_position()) return false;
    if (tracked_.at(id).is_of_first_level || is_passed_by_trim(lsn_of(id, unread))) return true;

    // A topic has at most PositionMarks::kTopicMarksMax marks. With more runs of consecutive LSNs than that, it gives
    // up marks, each of which leaves only a short span of time uncertain.
    uint64_t runs = 1;
    for (size_t at = 1; at < topic.lsns.size(); ++at) runs += topic.lsns[at] != topic.lsns[at - 1] + 1;
    const uint64_t span_ms = topic.times_ms[raw(unread) - 1] - topic.times_ms[raw(first) - 2];
    return runs > kRunsMax && span_ms <= (topic.times_ms.back() - topic.times_ms.front()) / kSpansMin;
}

bool RetentionChecker::is_covered(Lsn lsn, const pb::EraseRequest& request, Index at) const {
    const Lsn before{request.before() != 0 ? request.before() : UINT64_MAX};
    if (lsn >= before || raw(lsn) >= records_.size()) return false;
    if (is_dead(lsn, at)) return true;

    // A superseded record is covered only if its topic was compacted at the request, and its successor precedes both
    // the request and its bound.
    const TopicId topic = topics_.locate(lsn).topic;
    const bool is_selected = !request.omits_superseded() && (request.topic() == 0 || TopicId{request.topic()} == topic);
    if (!is_selected || !compacted_at_erasure_.at(at).contains(topic)) return false;
    const Lsn next = compaction_.at(lsn).next;
    return next != Lsn{} && next < before && compaction_.at(next).index < at;
}

std::string RetentionChecker::describe(Lsn lsn) const {
    if (raw(lsn) >= records_.size()) return fmt::format("LSN {} (not committed)", lsn);
    const CompactionChecker::Record& record = compaction_.at(lsn);
    const auto [id, position] = topics_.locate(lsn);
    std::string text = fmt::format("LSN {} (entry {}, ", lsn, record.index);
    text += id == kNoTopic ? "no topic" : fmt::format("position {} of topic {} {}", position, topics_.at(id).name, id);

    const Index died_at = records_[raw(lsn)].died_at;
    text += died_at == Index{} ? ", not dead" : fmt::format(", dead since entry {}", died_at);
    if (record.key != 0) text += record.is_tombstone ? ", a tombstone" : ", a value with a key";
    if (record.next != Lsn{}) text += fmt::format(", its key recurs at LSN {}", record.next);
    if (record.may_be_missing()) text += fmt::format(", compaction may remove it since entry {}", record.removable_at);
    return text + ")";
}

bool RetentionChecker::is_erasable(Lsn lsn, Index at) const {
    return is_dead(lsn, at) && (points(at).has_plan || lsn < points(at).trimmed_archives_end);
}

bool RetentionChecker::is_overwritten(Lsn lsn, bool trusts_time) const {
    const Lsn next = compaction_.at(lsn).next;
    if (is_paused_ || next == Lsn{} || !is_live(lsn, committed())) return false;
    const Demands demands = demands_of(topics_.locate(lsn).topic);
    if (!demands.is_compacted()) return false;

    // Members round a lag up, so the successor must be clearly older than the lag.
    const uint64_t age_ms = raw(replayed_.point().timestamp_ms) - compaction_.at(next).time_ms;
    return demands.lag_ms == 0 || (trusts_time && age_ms > demands.lag_ms * 2);
}

bool RetentionChecker::is_expiring(Lsn lsn, uint64_t tombstone_ms) const {
    if (is_paused_ || !compaction_.at(lsn).is_tombstone || !is_live(lsn, committed())) return false;
    const TopicId id = topics_.locate(lsn).topic;
    // At one feature level, the last record of a topic stays even if it is a tombstone.
    if (replayed_.feature_level() == state::kLastRecordLevel && lsn == topics_.at(id).lsns.back()) return false;
    const Demands demands = demands_of(id);
    return demands.is_compacted() && demands.tombstone_ms <= tombstone_ms;
}

Lsn RetentionChecker::find_unexpired(uint64_t age_ms) const {
    for (const TopicId id : existing_) {
        const uint64_t limit_ms = demands_of(id).age_ms.value_or(0);
        const Position first = first_position(id, committed());
        if (limit_ms != 0 && limit_ms <= age_ms && first < tracked_.at(id).next_position()) return lsn_of(id, first);
    }
    return {};
}

std::string RetentionChecker::find_oversized(uint64_t slack_bytes) const {
    for (const TopicId id : existing_) {
        const uint64_t limit = demands_of(id).bytes_max;
        if (limit == 0 || tracked_.at(id).was_compacted) continue;
        const uint64_t bytes = tracked_.at(id).bytes_from(first_position(id, committed()));
        if (const uint64_t bound = limit + limit / 8 + slack_bytes; bytes > bound)
            return fmt::format("topic {} has {} live bytes, expected at most {} for its limit of {}",
                               topics_.at(id).name, bytes, bound, limit);
    }
    return {};
}

uint64_t RetentionChecker::live_weight() const {
    uint64_t weight = 0;
    Index last_batch{};
    for (Lsn lsn{1}; raw(lsn) < records_.size(); ++lsn) {
        if (is_dead(lsn, committed()) || is_overwritten(lsn, false)) continue;
        weight += records_[raw(lsn)].weight;
        if (compaction_.at(lsn).index != last_batch) weight += kBatchWeight;
        last_batch = compaction_.at(lsn).index;
    }
    return weight;
}

}  // namespace raftd::sim
