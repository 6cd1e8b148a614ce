#include "snapshot/state/topic_retention.h"

#include <algorithm>

#include "base/codec.h"
#include "proto/control.pb.h"

namespace raftd::snapshot {
namespace {

constexpr size_t kKeptFilesPerBlock = 256;
constexpr uint64_t kRuleBytes = 96 + kTopicNameBytesMax;  // estimated

/// The stored metadata of a kept file.
struct KeptFileRecord {
    LogPoint before, end;
    uint64_t content_bytes, file_bytes;
    ContentHash hash;
};
static_assert(sizeof(KeptFileRecord) == 128);

std::optional<ArchiveInfo> read_kept_file(ByteReader& reader) {
    const auto record = reader.get<KeptFileRecord>();
    if (!reader.ok() || record.end.index <= record.before.index) return std::nullopt;
    return ArchiveInfo{record.before,     record.end,  record.content_bytes,
                       record.file_bytes, record.hash, ArchiveKind::kept};
}

/// Returns a range that contains the records of `topic` that a rule keeps before the LSN `end`.
LsnRange kept_before(const NamedTopic& topic, Lsn end) {
    const TopicDetails& details = topic.details;
    if (details.rule == 0) return {};
    return {std::max(details.begin_lsn, details.first_lsn), std::min(details.end_lsn, end)};
}

}  // namespace

void LsnRange::extend(const LsnRange& other) {
    if (other.empty()) return;
    *this = empty() ? other : LsnRange{std::min(begin, other.begin), std::max(end, other.end)};
}

bool is_governed_by(const NamedTopic& topic, const Pattern& pattern) {
    return topic.details.rule == pattern.specificity() && pattern.covers(topic.name);
}

TopicFloor floor_of(const NamedTopic& topic, Lsn log_first) {
    const TopicDetails& details = topic.details;
    return {topic.record.id, std::max(details.first_position, Position{1}),
            details.rule != 0 ? details.first_lsn : std::max(details.first_lsn, log_first)};
}

Lsn loss_end_of(const NamedTopic& topic, Lsn log_first) {
    const TopicDetails& details = topic.details;
    const Lsn floor = floor_of(topic, log_first).lsn;
    return std::max(details.trimmed_end, floor > details.begin_lsn ? std::min(floor, details.end_lsn) : Lsn{});
}

uint64_t estimate_live_bytes(const NamedTopic& topic, Lsn log_first) {
    const TopicDetails& details = topic.details;
    const TopicFloor floor = floor_of(topic, log_first);
    if (floor.lsn >= details.end_lsn) return 0;
    const auto share = [](uint64_t part, uint64_t all) { return static_cast<double>(part) / static_cast<double>(all); };
    const Position next = topic.record.next_position;
    const double live =
        std::min(share(next - floor.position, next - Position{1}),
                 share(details.end_lsn - std::max(floor.lsn, details.begin_lsn), details.end_lsn - details.begin_lsn));
    return static_cast<uint64_t>(live * static_cast<double>(details.bytes));
}

KeptTopics collect_kept_topics(const TopicTable& topics, Index first, Index last) {
    KeptTopics kept;
    topics.visit({}, [&](const NamedTopic& topic) {
        if (topic.details.rule == 0 || topic.record.last_index < first || creation_index(topic.record.id) >= last)
            return;
        const TopicFloor floor = floor_of(topic, {});
        if (floor.position < topic.record.next_position && floor.lsn < topic.details.end_lsn) kept.add(floor);
    });
    return kept;
}

void record_rule_floors(const TopicTable& topics, const TopicRetention& keeping, Index applied, pb::Command& command) {
    command.set_floors_index(raw(applied));
    for (const auto& rule : keeping.rules()) {
        Lsn lowest{UINT64_MAX}, highest{};
        topics.visit(rule.first.literal(), [&](const NamedTopic& topic) {
            if (!is_governed_by(topic, rule.first)) return;
            const TopicDetails& details = topic.details;
            highest = std::max(highest, details.first_lsn);
            if (details.first_lsn < details.end_lsn)
                lowest = std::min(lowest, std::max(details.first_lsn, details.begin_lsn));
        });
        pb::Command::RuleFloors& floors = *command.add_rule_floors();
        floors.set_lowest(raw(std::min(lowest, highest)));
        floors.set_highest(raw(highest));
    }
}

std::string encode_kept_file(const ArchiveInfo& file) {
    const KeptFileRecord record{file.before, file.end, file.content_bytes, file.file_bytes, file.hash};
    return {reinterpret_cast<const char*>(&record), sizeof record};
}

const TopicRetention::Rules::value_type* TopicRetention::rule_of(const NamedTopic& topic) const {
    if (topic.details.rule == 0) return nullptr;
    const auto found = rules_.find(Pattern::covering(topic.name, topic.details.rule));
    return found != rules_.end() ? &*found : nullptr;
}

uint32_t TopicRetention::choose_rule(std::string_view name) const {
    uint32_t best = 0;
    for (const auto& [pattern, age_ms] : rules_)
        if (pattern.covers(name)) best = std::max(best, pattern.specificity());
    return best;
}

KeepResult TopicRetention::change_rule(const EntryHeader& header, ChangeId id, const pb::RuleChange& change,
                                       const LogStart& log, TopicTable& topics) {
    if (change.op() == pb::RuleChange::RESUME || change.op() == pb::RuleChange::PAUSE) {
        record_.is_expiry_paused = 0;
        if (change.op() == pb::RuleChange::PAUSE) pause_expiry();
        record_.rules_changed_by = id;
        return {.changed_rules = true};
    }
    const Result<Pattern> pattern = Pattern::parse(change.pattern());
    if (!pattern) return {.is_rejected = true};
    const bool had_rules = !rules_.empty();
    if (change.op() == pb::RuleChange::SET && (rules_.contains(*pattern) || rules_.size() < limits_.rules_max))
        rules_[*pattern] = change.age_ms();
    else if (change.op() == pb::RuleChange::REMOVE)
        rules_.erase(*pattern);
    else
        return {.is_rejected = true};
    record_.rules_changed_by = id;
    if (had_rules == rules_.empty()) {
        // Without rules, nothing below the log's start is live. A copy that is in progress becomes outdated.
        files_.clear();
        record_.uncopied = rules_.empty() ? Index{} : log.index;
        record_.files_changed = Index{header.index};
        record_.is_expiry_paused = 0;
    }
    const KeepResult result = reassign_topics(*pattern, log, topics);
    if (!result.died.empty()) note_death(header);
    return result;
}

/// Chooses the rule for each topic that the pattern `changed` covers, unless a more specific rule applies.
KeepResult TopicRetention::reassign_topics(const Pattern& changed, const LogStart& log, TopicTable& topics) const {
    std::vector<const Pattern*> candidates;
    for (const auto& [pattern, age_ms] : rules_)
        if (changed.literal().starts_with(pattern.literal())) candidates.push_back(&pattern);
    std::ranges::sort(candidates, std::greater(), &Pattern::specificity);
    KeepResult result{.changed_rules = true};
    const uint64_t cost = topics.edit(changed.literal(), [&](NamedTopic& topic) {
        TopicDetails& details = topic.details;
        if (details.rule > changed.specificity() || !changed.covers(topic.name)) return;
        const auto best = std::ranges::find_if(candidates, [&](auto* pattern) { return pattern->covers(topic.name); });
        if (best == candidates.end()) result.died.extend(kept_before(topic, log.lsn));
        // A new rule must not revive trimmed records.
        details.first_lsn = floor_of(topic, log.lsn).lsn;
        details.rule = best == candidates.end() ? 0 : (*best)->specificity();
    });
    result.work = cost + rules_.size();
    return result;
}

KeepResult TopicRetention::trim_topic(const EntryHeader& header, TopicId id, Position before, const LogStart& log,
                                      TopicTable& topics) {
    const std::optional<NamedTopic> topic = topics.describe(id);
    if (!topic || before > topic->record.next_position) return {.is_rejected = true};
    if (before <= floor_of(*topic, log.lsn).position) return {};
    TopicDetails& details = *topics.find_details(id);
    details.first_position = before;
    // Finding the LSN of the position would take a read. Each record that remains takes up at least one LSN.
    details.trimmed_end = details.end_lsn - std::min(raw(details.end_lsn), topic->record.next_position - before);
    return {.died = on_deletion(header, *topic, log.lsn)};
}

LsnRange TopicRetention::on_deletion(const EntryHeader& header, const NamedTopic& topic, Lsn log_first) {
    const LsnRange died = kept_before(topic, log_first);
    if (!died.empty()) note_death(header);
    return died;
}

KeepResult TopicRetention::apply_step(const EntryHeader& header, const pb::KeepStep& step, const LogStart& log,
                                      TopicTable& topics) {
    if (step.has_expire() && record_.is_expiry_paused == 0) {
        const KeepResult result =
            expire(step.expire().age_ms(), std::min(Lsn{step.expire().before()}, log.lsn), topics);
        if (!result.died.empty()) note_death(header);
        return result;
    }
    if (step.has_copy()) return {.is_rejected = !replace_files(Index{header.index}, step, log), .work = files_.size()};
    const Index upto{step.purge().upto()};
    if (upto <= record_.purged_upto || raw(upto) >= header.index) return {.is_rejected = true};
    record_.purged_at = Index{header.index};
    record_.purged_upto = upto;
    record_.purged_first = std::min(Index{step.purge().first_index()}, first_needed(log.index));
    record_.purged_death_ms = record_.death_ms;
    record_.death_ms = record_.last_death > upto ? std::max(record_.death_ms, step.purge().time_ms()) : 0;
    return {};
}

bool TopicRetention::can_expire(const TopicTable& topics, uint64_t age_ms, Lsn before) const {
    bool can = false;
    for (const auto& rule : rules_)
        if (!can && rule.second != 0 && rule.second == age_ms)
            topics.visit(rule.first.literal(), [&](const NamedTopic& topic) {
                can = can || (is_governed_by(topic, rule.first) && !kept_before(topic, before).empty());
            });
    return can;
}

/// Raises the floors to `before` under every rule that keeps records for at most `age_ms`.
KeepResult TopicRetention::expire(uint64_t age_ms, Lsn before, TopicTable& topics) const {
    KeepResult result;
    for (const auto& rule : rules_) {
        if (rule.second == 0 || rule.second > age_ms) continue;
        result.work += topics.edit(rule.first.literal(), [&](NamedTopic& topic) {
            const LsnRange expired = kept_before(topic, before);
            if (expired.empty() || !is_governed_by(topic, rule.first)) return;
            topic.details.first_lsn = expired.end;
            result.died.extend(expired);
        });
    }
    return result;
}

/// Replaces the files in a range of entries with at most one file. Returns false if the step is invalid or outdated.
bool TopicRetention::replace_files(Index at, const pb::KeepStep& step, const LogStart& log) {
    const pb::KeepStep::Copy& copy = step.copy();
    const Index first{copy.first()}, last{copy.last()};
    if (rules_.empty() || Index{copy.files_changed()} != record_.files_changed) return false;
    if (first > last || first > record_.uncopied || last >= log.index) return false;
    ByteReader reader(as_bytes(copy.file()));
    const std::optional<ArchiveInfo> file = read_kept_file(reader);
    if (!copy.file().empty() && (!file || !reader.is_at_end() || file->first() < first || file->last() > last))
        return false;
    const std::span<const ArchiveInfo> replaced = find_overlapping(files_, first, last);
    if (!replaced.empty() && (replaced.front().first() < first || replaced.back().last() > last)) return false;
    if (file && files_.size() - replaced.size() >= limits_.files_max) return false;
    if (file || !replaced.empty()) record_.files_changed = at;
    const auto begin = files_.begin() + (replaced.data() - files_.data());
    const auto next = files_.erase(begin, begin + std::ssize(replaced));
    if (file) files_.insert(next, *file);
    record_.uncopied = std::max(record_.uncopied, last + 1);
    return true;
}

void TopicRetention::note_death(const EntryHeader& header) {
    record_.last_death = Index{header.index};
    if (record_.death_ms == 0) record_.death_ms = std::max<uint64_t>(header.timestamp_ms, 1);
}

void TopicRetention::pause_expiry() {
    record_.is_expiry_paused = std::ranges::any_of(rules_, [](const auto& rule) { return rule.second != 0; });
}

void TopicRetention::roll_back(const LogPoint& at, Index first_archived, Rules rules) {
    rules_ = std::move(rules);
    if (rules_.empty()) files_.clear();
    // The archives after the kept files are copied again, because more of their batches may be live now.
    const Index after_files = files_.empty() ? Index{} : files_.back().last() + 1;
    record_.uncopied = rules_.empty() ? Index{} : std::max(first_archived, after_files);
    record_.files_changed = std::min(record_.files_changed, at.index);
    record_.rules_changed_by = {};  // may have a later term than the new log
    record_.erase_requested = std::min(record_.erase_requested, at.index);
    if (record_.purged_at > at.index) {
        record_.purged_at = record_.purged_upto = record_.purged_first = {};
        record_.purged_death_ms = 0;
    }
    // The files may contain records that only a later rule has kept.
    if (record_.last_death != Index{}) note_death(make_gap(at));
}

uint64_t TopicRetention::memory_bytes() const {
    return rules_.size() * kRuleBytes + files_.size() * sizeof(ArchiveInfo);
}

uint64_t TopicRetention::memory_bytes_max(const KeepLimits& limits) {
    return limits.rules_max * kRuleBytes + limits.files_max * sizeof(ArchiveInfo);
}

void TopicRetention::encode(const std::function<void(std::string key, std::string value)>& store) const {
    if (record_ == KeepRecord{}) return;
    ByteWriter head;
    head.put(record_);
    for (const auto& [pattern, age_ms] : rules_) {
        head.put(age_ms);
        head.put_text(pattern.text());
    }
    store(std::string(kRulesKey), std::string(as_text(head.view())));
    for (size_t next = 0; next < files_.size();) {
        const std::string key = state_key(kKeptFileKeys, next / kKeptFilesPerBlock);
        std::string block;
        do block += encode_kept_file(files_[next++]);
        while (next < files_.size() && next % kKeptFilesPerBlock != 0);
        store(key, std::move(block));
    }
}

bool TopicRetention::owns_key(std::string_view key) { return key == kRulesKey || parse_state_key(key, kKeptFileKeys); }

bool TopicRetention::decode_entry(std::string_view key, std::string_view value) {
    ByteReader reader(as_bytes(value));
    if (key == kRulesKey) {
        record_ = reader.get<KeepRecord>();
        while (!reader.remaining().empty()) {
            const auto age_ms = reader.get<uint64_t>();
            const Result<Pattern> pattern = Pattern::parse(reader.get_text());
            if (!pattern || !rules_.emplace(*pattern, age_ms).second) return false;
        }
        return reader.ok();
    }
    do {
        const std::optional<ArchiveInfo> file = read_kept_file(reader);
        if (!file || (!files_.empty() && file->first() <= files_.back().last())) return false;
        files_.push_back(*file);
    } while (!reader.is_at_end());
    return true;
}

bool TopicRetention::is_consistent(Index applied, const TopicTable& topics) const {
    if (rules_.size() > limits_.rules_max || files_.size() > limits_.files_max || record_.is_expiry_paused > 1 ||
        rules_.empty() != (record_.uncopied == Index{}) || record_.uncopied > applied + 1)
        return false;
    if (!files_.empty() && files_.back().last() >= record_.uncopied) return false;
    if (std::max({record_.files_changed, record_.last_death, record_.erase_requested, record_.purged_at}) > applied)
        return false;
    bool has_rules = true;
    topics.visit({}, [&](const NamedTopic& topic) { has_rules &= topic.details.rule == 0 || rule_of(topic); });
    return has_rules;
}

}  // namespace raftd::snapshot
