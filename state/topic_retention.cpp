#include "state/topic_retention.h"

#include <algorithm>
#include <bit>

#include "base/check.h"
#include "base/codec.h"
#include "proto/control.pb.h"

namespace raftd::state {
namespace {

constexpr uint64_t kRuleBytes = 104 + kTopicNameBytesMax;  // estimated

/// Rounds a time up by less than 1/32. Each distinct time takes its own searches and commands.
uint64_t round_age(uint64_t age_ms) {
    if (age_ms > kForeverMs / 2) return kForeverMs;
    const uint64_t step = std::max<uint64_t>(std::bit_floor(age_ms) / 32, 1);
    return (age_ms + step - 1) / step * step;
}

/// Returns the policy of a topic with `settings` that `rule`, which may be null, covers.
TopicPolicy resolve_policy(const NamedRule* rule, const TopicSettings& settings) {
    if (rule == nullptr) return override_policy({}, settings);

    // A rule for an exact name overrides the topic's settings, whereas the settings override a rule for a prefix.
    if (!rule->first.is_prefix()) return rule->second.policy();
    return override_policy(rule->second.policy(), settings);
}

/// Returns the value of TopicDetails::policy. The age of a rule stays exact, because there are few rules.
TopicPolicy stored_policy(const NamedRule* rule, const TopicSettings& settings) {
    const TopicPolicy stated = resolve_policy(rule, settings);
    TopicPolicy policy = stated;
    if (rule == nullptr || policy.age_ms != rule->second.age_ms) policy.age_ms = round_age(policy.age_ms);
    policy.lag_ms = round_age(policy.lag_ms);

    // Rounding may only keep records longer. An age of 0 must stay 0, because it stands for the default.
    CHECK_GE(policy.age_ms, stated.age_ms);
    CHECK_GE(policy.lag_ms, stated.lag_ms);
    CHECK_IMPLIES(stated.age_ms == 0, policy.age_ms == 0);
    return policy;
}

/// Returns the longest finite time in `policy`, or 0 if it has none.
uint64_t longest_time_of(const TopicPolicy& policy) {
    uint64_t longest = 0;
    for (const uint64_t ms : {policy.age_ms, policy.tombstone_ms, policy.lag_ms})
        if (ms != kForeverMs) longest = std::max(longest, ms);
    return longest;
}

/// Returns the lowest LSN that a live record can have. The trim point applies only to topics without their own age.
Lsn lsn_floor_of(const TopicDetails& details, Lsn trim_point) {
    return details.has_own_age() ? details.first_lsn : std::max(details.first_lsn, trim_point);
}

/// Returns the LSN after the last record that the topic may have lost, or 0 if it has lost none.
Lsn find_loss_end(const TopicDetails& details, Lsn trim_point) {
    const Lsn floor = lsn_floor_of(details, trim_point);
    // A floor that has not passed the first record has removed nothing since the topic last started anew.
    return floor > details.begin_lsn ? std::min(floor, details.end_lsn) : details.first_lsn;
}

/// Makes the topic's records before `before` dead, and returns a range that contains those that were live.
LsnRange raise_floor(TopicDetails& details, Lsn before, Lsn trim_point) {
    const LsnRange live = live_range_of(details, trim_point);
    const LsnRange died{live.begin, std::min(live.end, before)};
    if (died.empty()) return {};

    // A floor that fell would revive records. One beyond the topic's end would make its next records dead.
    CHECK_LT(details.first_lsn, died.end);
    CHECK_LE(died.end, details.end_lsn);

    // The LSN alone does not tell which position is now the first live one.
    details.first_lsn = died.end;
    details.has_unknown_start = 1;
    return died;
}

/// Returns the mark that the details imply. A topic whose records are a single run needs no other.
PositionMark first_mark_of(const TopicDetails& details) {
    return {.previous_end = details.first_lsn,
            .lsn = details.begin_lsn,
            .position = std::max(details.first_position, Position{1}),
            .time_ms = details.last_write_ms};
}

}  // namespace

void LsnRange::extend(const LsnRange& other) {
    if (other.empty()) return;
    *this = empty() ? other : LsnRange{std::min(begin, other.begin), std::max(end, other.end)};
}

void TopicRetentionResult::add_deaths(TopicId topic, const LsnRange& range) {
    died.extend(range);
    if (!range.empty()) raised.push_back({topic, range.begin});
}

TopicPolicy override_policy(TopicPolicy policy, const TopicSettings& settings) {
    using Cleanup = TopicSettings::Cleanup;

    if (settings.retention_ms != 0) policy.age_ms = settings.retention_ms;
    if (settings.retention_bytes != 0) policy.bytes_max = settings.retention_bytes;
    // A setting says "no limit" with UINT64_MAX, because 0 means that it is not set. A policy uses 0.
    if (policy.bytes_max == UINT64_MAX) policy.bytes_max = 0;

    // As in Kafka, a policy without `delete` turns the limits on age and size off.
    if (settings.cleanup == Cleanup::compact || settings.cleanup == Cleanup::none) {
        policy.age_ms = kForeverMs;
        policy.bytes_max = 0;
    }

    if (settings.cleanup == Cleanup::delete_only || settings.cleanup == Cleanup::none)
        policy.tombstone_ms = 0;
    else if (settings.cleanup != Cleanup::unset && !policy.is_compacted())
        policy.tombstone_ms = kDefaultTombstoneMs;

    // The remaining settings apply only to compacted topics.
    if (!policy.is_compacted()) return policy;
    if (settings.tombstone_ms != 0) policy.tombstone_ms = settings.tombstone_ms;
    policy.lag_ms = settings.lag_ms;
    return policy;
}

Result<void> check_cleanup(const pb::TopicSettings& change, uint32_t feature_level) {
    if (!pb::TopicSettings::Cleanup_IsValid(change.cleanup()))
        return error(Errc::bad_input, "the cleanup policy is unknown");
    if (change.cleanup() != pb::TopicSettings::NONE || feature_level >= kNoCleanupLevel) return {};
    return error(Errc::bad_input, "an empty cleanup.policy requires raftctl feature raise");
}

TopicSettings decode_settings(const pb::TopicSettings& change, TopicSettings settings) {
    if (change.has_cleanup() && pb::TopicSettings::Cleanup_IsValid(change.cleanup()))
        settings.cleanup = static_cast<TopicSettings::Cleanup>(change.cleanup());
    if (change.has_retention_ms()) settings.retention_ms = change.retention_ms();
    if (change.has_retention_bytes()) settings.retention_bytes = change.retention_bytes();
    if (change.has_tombstone_ms()) settings.tombstone_ms = change.tombstone_ms();
    if (change.has_compaction_lag_ms()) settings.lag_ms = change.compaction_lag_ms();
    return settings;
}

void encode_settings(const TopicSettings& settings, pb::TopicSettings& out) {
    out.set_cleanup(static_cast<pb::TopicSettings::Cleanup>(settings.cleanup));
    out.set_retention_ms(settings.retention_ms);
    out.set_retention_bytes(settings.retention_bytes);
    out.set_tombstone_ms(settings.tombstone_ms);
    out.set_compaction_lag_ms(settings.lag_ms);
}

bool is_governed_by(const NamedTopic& topic, const Pattern& pattern) {
    return topic.details.rule == pattern.specificity() && pattern.covers(topic.name);
}

TopicFloor floor_of(const NamedTopic& topic, Lsn trim_point) {
    const TopicDetails& details = topic.details;
    return {.topic = topic.record.id,
            .position = std::max(details.first_position, Position{1}),
            .lsn = lsn_floor_of(details, trim_point),
            .end_lsn = details.end_lsn,
            .has_gaps = details.has_gaps != 0};
}

LsnRange live_range_of(const TopicDetails& details, Lsn trim_point) {
    return {std::max(details.begin_lsn, lsn_floor_of(details, trim_point)), details.end_lsn};
}

bool is_position_floor_exact(const TopicDetails& details, Lsn trim_point) {
    const bool survives_log_trim = lsn_floor_of(details, trim_point) <= std::max(details.first_lsn, details.begin_lsn);
    return details.has_unknown_start == 0 && survives_log_trim;
}

Lsn loss_end_of(const NamedTopic& topic, Lsn trim_point) { return find_loss_end(topic.details, trim_point); }

bool has_earlier_records(const TopicTable& topics, Lsn trim_point) {
    bool has_any = false;
    topics.visit({}, [&](const NamedTopic& topic) {
        const LsnRange live = live_range_of(topic.details, trim_point);
        has_any |= !live.empty() && live.begin < trim_point;
    });
    return has_any;
}

void add_to_details(TopicDetails& details, const EntryHeader& batch, Lsn trim_point) {
    // A topic without live records starts anew at this batch. A floor that later rises toward the batch is then not
    // mistaken for a loss of records.
    if (live_range_of(details, trim_point).empty()) {
        if (details.end_lsn != Lsn{}) details.first_position = batch.position;
        details.first_lsn = details.end_lsn;
        details.has_unknown_start = 0;
        details.begin_lsn = Lsn{batch.lsn_first};
    }

    details.end_lsn = point_after(batch).lsn_next;
    details.bytes += encoded_bytes(batch);
    details.last_write_ms = LogTime{batch.timestamp_ms};
}

const NamedRule* TopicRetention::find_rule(std::string_view name) const {
    const NamedRule* best = nullptr;
    for (const NamedRule& rule : rules_)
        if (rule.first.covers(name) && (best == nullptr || rule.first.specificity() > best->first.specificity()))
            best = &rule;
    return best;
}

const NamedRule* TopicRetention::rule_of(const NamedTopic& topic) const {
    if (topic.details.rule == 0) return nullptr;
    const auto found = rules_.find(Pattern::covering(topic.name, topic.details.rule));
    return found != rules_.end() ? &*found : nullptr;
}

TopicPolicy TopicRetention::policy_of(const NamedTopic& topic) const {
    return resolve_policy(rule_of(topic), topic.details.settings);
}

PolicySource TopicRetention::source_of(const NamedTopic& topic) const {
    const NamedRule* rule = rule_of(topic);
    if (rule != nullptr && !rule->first.is_prefix()) return PolicySource::exact_rule;
    // Settings count as the source only if they make a difference.
    if (resolve_policy(rule, topic.details.settings) != resolve_policy(rule, {})) return PolicySource::settings;
    return rule != nullptr ? PolicySource::prefix_rule : PolicySource::by_default;
}

uint64_t TopicRetention::longest_wait_ms() const {
    uint64_t longest = record_.settings_wait_ms;
    for (const auto& [pattern, rule] : rules_) longest = std::max(longest, longest_time_of(rule.policy()));
    return longest;
}

bool TopicRetention::can_remove_records(const TopicTable& topics) const {
    const auto removes = [](const TopicPolicy& policy) {
        return longest_time_of(policy) != 0 || policy.bytes_max != 0 || policy.is_compacted();
    };
    bool can_remove = std::ranges::any_of(rules_, [&](const NamedRule& rule) { return removes(rule.second.policy()); });
    topics.visit({}, [&](const NamedTopic& topic) { can_remove |= removes(topic.details.policy); });
    return can_remove;
}

StartBounds TopicRetention::find_start(const NamedTopic& topic, Lsn trim_point) const {
    const TopicDetails& details = topic.details;
    const Position end = topic.record.next_position;
    if (live_range_of(details, trim_point).empty()) return {end, end, loss_end_of(topic, trim_point)};

    const TopicFloor floor = floor_of(topic, trim_point);
    const std::span<const PositionMark> marks = marks_.of(topic.record.id);
    StartBounds start{floor.position, floor.position, loss_end_of(topic, trim_point)};
    if (!is_position_floor_exact(details, trim_point)) {
        // Only the LSN of the floor is known, so find the marks on either side of it.
        const auto is_passed = [&](const PositionMark& mark) { return mark.previous_end <= floor.lsn; };
        const auto ahead = std::ranges::partition_point(marks, is_passed);
        const PositionMark before = ahead != marks.begin() ? *std::prev(ahead) : first_mark_of(details);
        const PositionMark after = ahead != marks.end() ? *ahead : PositionMark{details.end_lsn, details.end_lsn, end};

        // Each position takes at least one LSN. That limits both the dead and the live records between the two marks.
        const uint64_t count = after.position - before.position;
        const uint64_t dead_max = std::min(count, floor.lsn - std::min(floor.lsn, before.lsn));
        const uint64_t live_max = std::min(count, after.previous_end - floor.lsn);
        start.first_max = std::max(floor.position, before.position + dead_max);
        start.first_min = std::clamp(after.position - live_max, floor.position, start.first_max);
    }

    // The floor can be far beyond the last dead record. The next mark gives a closer bound, because each live position
    // before that mark takes at least one LSN.
    const auto next = std::ranges::lower_bound(marks, start.first_max, {}, &PositionMark::position);
    if (next != marks.end())
        start.loss_end = std::min(start.loss_end, next->previous_end - (next->position - start.first_max));
    return start;
}

uint64_t TopicRetention::estimate_live_bytes(const NamedTopic& topic, Lsn trim_point) const {
    const TopicDetails& details = topic.details;
    const LsnRange live = live_range_of(details, trim_point);
    if (live.empty()) return 0;
    if (is_position_floor_exact(details, trim_point)) return sizes_.bytes_from(topic, details.first_position);

    // Where the position marks leave doubt, assume that the records are evenly spread over the topic's LSNs.
    const StartBounds start = find_start(topic, trim_point);
    const Position next = topic.record.next_position;
    const double share =
        static_cast<double>(live.end - live.begin) / static_cast<double>(details.end_lsn - details.begin_lsn);
    const auto records = static_cast<uint64_t>(share * static_cast<double>(next - Position{1}));
    const Position spread = next - std::min(std::max<uint64_t>(records, 1), next - Position{1});
    return sizes_.bytes_from(topic, std::clamp(spread, start.first_min, start.first_max));
}

void TopicRetention::mark_batch(const TopicDetails& details, const EntryHeader& batch, Lsn trim_point) {
    const LsnRange live = live_range_of(details, trim_point);
    if (live.empty()) return marks_.remove(batch.topic);  // the topic starts anew
    const Lsn first{batch.lsn_first};
    // A batch that directly follows the topic's previous one continues its run, and needs no mark.
    if (first == details.end_lsn) return;

    mark_first_run(batch.topic, details);

    // The marks before the floor can go. However, a trim within a gap raises the LSN of the floor past live positions,
    // whose marks find_start() still needs.
    const std::span<const PositionMark> marks = marks_.of(batch.topic);
    const auto next = std::ranges::lower_bound(marks, details.first_position, {}, &PositionMark::position);
    const bool is_next_live = next != marks.end() && is_position_floor_exact(details, trim_point);
    const Lsn floor = is_next_live ? std::min(live.begin, next->previous_end) : live.begin;
    marks_.add(batch.topic, {details.end_lsn, first, batch.position, LogTime{batch.timestamp_ms}}, floor);
}

void TopicRetention::mark_size(const TopicDetails& details, const EntryHeader& batch, Lsn trim_point) {
    const SizeMark start{batch.position, details.bytes};
    const SizeMark end{batch.position + batch.record_count, details.bytes + encoded_bytes(batch)};
    const auto find_first = [&] {
        return find_start({{batch.topic, batch.position}, {}, details}, trim_point).first_min;
    };
    sizes_.add_batch(batch.topic, start, end, std::ref(find_first));
}

// After the trim, the details no longer tell which position is at their `begin_lsn`.
void TopicRetention::mark_trim(const pb::TrimTopic& trim, const TopicTable& topics) {
    const std::optional<NamedTopic> topic = topics.describe(TopicId{trim.topic()});
    if (topic && topic->details.end_lsn != Lsn{}) mark_first_run(topic->record.id, topic->details);
}

void TopicRetention::mark_first_run(TopicId topic, const TopicDetails& details) {
    if (marks_.of(topic).empty()) marks_.add(topic, first_mark_of(details), Lsn{});
}

/// Stores the policy that follows from `rule`, which may be null, and from the topic's settings.
void TopicRetention::assign_policy(TopicDetails& details, const NamedRule* rule) {
    details.rule = static_cast<uint16_t>(rule != nullptr ? rule->first.specificity() : 0);
    details.policy = stored_policy(rule, details.settings);
    // The flag is never cleared, because the gaps remain when compaction is turned off.
    if (details.policy.is_compacted()) details.has_gaps = 1;
    if (details.settings != TopicSettings{})
        record_.settings_wait_ms = std::max(record_.settings_wait_ms, longest_time_of(details.policy));
}

/// Like assign_policy(), but for an existing topic. Adds the effects to `result`.
void TopicRetention::change_policy(NamedTopic& topic, const NamedRule* rule, Lsn trim_point,
                                   TopicRetentionResult& result) {
    TopicDetails& details = topic.details;
    const TopicPolicy previous = details.policy;
    const LsnRange live = live_range_of(details, trim_point);

    // The new policy must not revive trimmed records. The trim point may no longer apply under it, so the losses so far
    // become part of the topic's own floor.
    if (find_loss_end(details, trim_point) > details.first_lsn) details.has_unknown_start = 1;
    details.first_lsn = find_loss_end(details, trim_point);
    assign_policy(details, rule);

    // No dead record is live again, and live records die only if the topic loses its own age.
    const LsnRange still_live = live_range_of(details, trim_point);
    const bool returns_to_default = previous.age_ms != 0 && !details.has_own_age();
    CHECK_IMPLIES(!still_live.empty(), live.begin <= still_live.begin);
    CHECK_IMPLIES(!live.empty() && !returns_to_default, still_live.begin == live.begin);
    if (details.policy == previous) return;

    result.changed_rules = true;
    result.needs_plan = true;
    // A topic that returns to the default loses its records before the trim point.
    result.add_deaths(topic.record.id, {live.begin, std::min(live.end, still_live.begin)});
    if (details.policy.is_compacted()) result.compacted_end = std::max(result.compacted_end, details.end_lsn);
}

TopicRetentionResult TopicRetention::change_rule(ChangeId id, const pb::RuleChange& change, Lsn trim_point,
                                                 TopicTable& topics) {
    // A pause or a resumption concerns all rules, and changes no topic's policy.
    if (change.op() == pb::RuleChange::RESUME || change.op() == pb::RuleChange::PAUSE) {
        record_.is_expiry_paused = 0;
        if (change.op() == pb::RuleChange::PAUSE) pause_expiry(topics);
        record_.rules_changed_by = id;
        return {.changed_rules = true, .work = topics.size() / 2};
    }

    // An existing rule can be replaced even if the table is full.
    const Result<Pattern> pattern = Pattern::parse(change.pattern());
    if (!pattern) return {.is_rejected = true};
    if (change.op() == pb::RuleChange::SET && (rules_.contains(*pattern) || rules_.size() < limits_.rules_max))
        rules_[*pattern] = {change.age_ms(), change.tombstone_ms(), change.bytes_max()};
    else if (change.op() == pb::RuleChange::REMOVE)
        rules_.erase(*pattern);
    else
        return {.is_rejected = true};

    record_.rules_changed_by = id;
    return reassign_topics(*pattern, trim_point, topics);
}

/// Chooses the rule for each topic that the pattern `changed` covers, unless a more specific rule applies.
TopicRetentionResult TopicRetention::reassign_topics(const Pattern& changed, Lsn trim_point, TopicTable& topics) {
    // Only a rule whose literal is a prefix of the changed one can take over. The most specific rule comes first.
    std::vector<const NamedRule*> candidates;
    for (const NamedRule& rule : rules_)
        if (changed.literal().starts_with(rule.first.literal())) candidates.push_back(&rule);
    std::ranges::sort(candidates, std::greater(), [](auto* rule) { return rule->first.specificity(); });

    const bool is_set = rules_.contains(changed);
    TopicRetentionResult result{.changed_rules = true};
    const uint64_t cost = topics.edit(changed.literal(), [&](NamedTopic& topic) {
        if (topic.details.rule > changed.specificity() || !changed.covers(topic.name)) return;
        const auto best = std::ranges::find_if(candidates, [&](auto* rule) { return rule->first.covers(topic.name); });
        // A rule that was just set covers the topic, so neither the default nor a less specific rule may win.
        CHECK_IMPLIES(is_set, best != candidates.end() && (*best)->first.specificity() >= changed.specificity());
        change_policy(topic, best == candidates.end() ? nullptr : *best, trim_point, result);
    });

    result.work = cost + rules_.size();
    return result;
}

TopicRetentionResult TopicRetention::change_settings(const pb::ChangeSettings& change, Lsn trim_point,
                                                     TopicTable& topics) {
    // As a pattern, the topic's name covers its partitions. An unknown topic has an empty name, which does not parse.
    const Result<Pattern> partitions = Pattern::parse(topics.name_of(TopicId{change.topic()}));
    if (!partitions) return {.is_rejected = true};

    TopicRetentionResult result;
    const auto update = [&](NamedTopic& topic) {
        if (!partitions->covers(topic.name)) return;
        topic.details.settings = decode_settings(change.settings(), topic.details.settings);
        change_policy(topic, rule_of(topic), trim_point, result);
    };

    // Update the topic itself, and then the names that start with `NAME:`. A search for `NAME` alone would also visit
    // every longer name.
    NamedTopic base = *topics.describe(TopicId{change.topic()});
    update(base);
    *topics.find_details(base.record.id) = base.details;
    result.work = 4 * topics.edit(partitions->text() + ":", update);
    return result;
}

TopicRetentionResult TopicRetention::trim_topic(const pb::TrimTopic& trim, Lsn trim_point, TopicTable& topics) const {
    const std::optional<NamedTopic> topic = topics.describe(TopicId{trim.topic()});
    const Position before{trim.before()};
    if (!topic || before > topic->record.next_position) return {.is_rejected = true};

    // A trim that enforces a size limit is void if that limit has changed, or retention was paused, since the leader
    // proposed it.
    const bool is_limit_outdated = is_paused() || trim.bytes_max() != topic->details.policy.bytes_max;
    if (trim.bytes_max() != 0 && is_limit_outdated) return {.is_rejected = true};

    // A floor never falls. A trim that has nothing left to remove succeeds.
    if (before <= floor_of(*topic, trim_point).position) return {};

    TopicDetails& details = *topics.find_details(topic->record.id);
    // The LSN comes from the leader's files, so check that it is possible. Each record that remains takes up at least
    // one LSN after it.
    const uint64_t remaining = topic->record.next_position - before;
    const Lsn lsn = remaining == 0 ? details.end_lsn : Lsn{trim.lsn()};
    if (lsn == Lsn{} || lsn > details.end_lsn || details.end_lsn - lsn < remaining) return {.is_rejected = true};

    const bool was_exact = is_position_floor_exact(details, trim_point);
    details.first_position = before;
    const LsnRange died = raise_floor(details, lsn, trim_point);
    // The new floor must leave an LSN for each record that remains.
    CHECK_IMPLIES(!died.empty(), details.end_lsn - details.first_lsn >= remaining);

    // A trim that removes a live record leaves all later ones, so the topic starts at `before`. Within a gap, the
    // leader raises the LSN only if a reader could have passed that gap.
    details.has_unknown_start = !was_exact && died.empty();
    TopicRetentionResult result{.needs_plan = true, .is_expiry = trim.bytes_max() != 0};
    result.add_deaths(topic->record.id, died);
    return result;
}

TopicRetentionResult TopicRetention::expire(uint64_t age_ms, Lsn before, TopicTable& topics) const {
    if (is_paused()) return {.is_rejected = true};

    // Records that are older than `age_ms` have also exceeded every shorter limit. These topics have their own age, so
    // the trim point does not apply to them.
    TopicRetentionResult result{.is_expiry = true};
    result.work = topics.expire_aged(age_ms, before, [&](TopicId topic, TopicDetails& details) {
        result.add_deaths(topic, raise_floor(details, before, {}));
    });
    return result;
}

void TopicRetention::on_creation(NamedTopic& topic) { assign_policy(topic.details, find_rule(topic.name)); }

uint64_t TopicRetention::recount_waits(const TopicTable& topics) {
    record_.settings_wait_ms = 0;
    return topics.visit({}, [&](const NamedTopic& topic) {
        if (topic.details.settings == TopicSettings{}) return;
        record_.settings_wait_ms = std::max(record_.settings_wait_ms, longest_time_of(topic.details.policy));
    });
}

bool TopicRetention::check_invariants() const {
    CHECK_LE(rules_.size(), limits_.rules_max);
    return marks_.check_invariants();
}

uint64_t TopicRetention::memory_bytes() const {
    return rules_.size() * kRuleBytes + marks_.memory_bytes() + sizes_.memory_bytes();
}

uint64_t TopicRetention::memory_bytes_max(const TopicRetentionLimits& limits) {
    return limits.rules_max * kRuleBytes + PositionMarks::memory_bytes_max() + SizeMarks::memory_bytes_max();
}

std::string TopicRetention::encode() const {
    if (record_ == TopicRetentionRecord{} && rules_.empty()) return {};

    ByteWriter writer;
    writer.put(record_);
    for (const auto& [pattern, rule] : rules_) {
        writer.put(rule);
        writer.put_text(pattern.text());
    }
    return std::string(as_text(writer.view()));
}

bool TopicRetention::decode(std::string_view value) {
    ByteReader reader(as_bytes(value));
    record_ = reader.get<TopicRetentionRecord>();
    while (!reader.remaining().empty()) {
        const auto rule = reader.get<Rule>();
        const Result<Pattern> pattern = Pattern::parse(reader.get_text());
        if (!pattern || !rules_.emplace(*pattern, rule).second) return false;
    }
    return reader.ok();
}

bool TopicRetention::is_consistent(const TopicTable& topics) const {
    if (rules_.size() > limits_.rules_max || record_.is_expiry_paused > 1) return false;

    // Each topic's stored policy must be the one that follows from its rule and its settings.
    bool has_policies = true;
    topics.visit({}, [&](const NamedTopic& topic) {
        const TopicDetails& details = topic.details;
        const NamedRule* rule = rule_of(topic);
        has_policies &= (rule != nullptr) == (details.rule != 0);
        has_policies &= details.policy == stored_policy(rule, details.settings);
        has_policies &= details.has_gaps != 0 || !details.policy.is_compacted();
    });
    return has_policies && marks_.is_consistent(topics) && sizes_.is_consistent(topics);
}

}  // namespace raftd::state
