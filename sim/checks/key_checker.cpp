#include "sim/checks/key_checker.h"

#include <algorithm>

#include "base/compacted_batch.h"

namespace raftd::sim {
namespace {

/// Returns the serial number of the KeyedAppend that starts with `record`, or 0 if there is none.
uint64_t find_serial(const BatchRecord& record) {
    std::optional<RecordMetadata> metadata = RecordMetadata::decode(record.metadata);
    if (!metadata) return 0;
    while (const std::optional<RecordHeader> field = take_header(metadata->headers))
        if (field->name == kSerialHeader && field->value) return std::stoull(std::string(*field->value));
    return 0;
}

std::string describe_attempt(const KeyChecker::Attempt& attempt) {
    const KeyedAppend& append = attempt.append;
    std::string text = fmt::format("append {} (sent after entry {} to topic `{}`", append.serial, attempt.sent_at.index,
                                   append.records.front().topic);
    if (!append.id.empty()) text += ", ID " + append.id;
    for (const KeyedAppend::Condition& condition : append.conditions)
        text += fmt::format(", key `{}` of {} at version {}", condition.key, condition.topic, condition.version);
    return text + ")";
}

/// Returns false if `answer` is based on something that the caller of `attempt` may not read or write.
bool is_permitted(const KeyChecker::Attempt& attempt, const KeyedAnswer& answer) {
    const KeyedAccess& access = attempt.access;
    const bool uses_id = !attempt.append.id.empty() && access.may_use_id;
    if (answer.outcome == Outcome::committed) return access.is_full() || (answer.is_repeated && uses_id);

    switch (answer.error.reason) {
        case Reason::key_changed: return access.may_read_keys;
        case Reason::indexing: return access.may_read_keys || uses_id;
        case Reason::id_reused:
        case Reason::topic_compacted: return access.may_use_id;
        default: return true;
    }
}

}  // namespace

KeyChecker::KeyChecker(InvariantChecker& log, Coverage& coverage)
    : log_(log), retention_(*log.retention), coverage_(coverage), history_(retention_) {
    log_.retention->on_entry = std::bind_front(&KeyChecker::on_entry, this);
}

const KeyedAppend& KeyChecker::add(KeyedAppend append) {
    append.serial = appends_.size() + 1;
    appends_.push_back({std::move(append)});
    return appends_.back().append;
}

KeyChecker::Attempt& KeyChecker::on_sent(const KeyedAppend& append, const KeyedAccess& access) {
    std::deque<Attempt>& attempts = appends_.at(append.serial - 1).attempts;
    CHECK(attempts.empty() || !append.id.empty());
    attempts.push_back({append, log_.commit_mark(), access});
    return attempts.back();
}

// The log

void KeyChecker::on_entry(const EntryHeader& header, ByteView body) {
    history_.on_entry(header, body);
    if (header.kind != EntryKind::batch) return;

    // Automatic batching can put several appends into one batch.
    for (BatchReader batch(header, body); const std::optional<BatchRecord> record = batch.next();) {
        Commit commit{find_serial(*record), header};
        commit.batch.lsn_first += record->offset;
        if (header.topic != kNoTopic) commit.batch.position = header.position + record->offset;
        if (commit.serial != 0) on_commit(commit);
    }
}

void KeyChecker::on_commit(const Commit& commit) {
    const EntryHeader& header = commit.batch;
    Tracked& tracked = appends_.at(commit.serial - 1);
    const Attempt& attempt = find_sender(tracked, commit);
    const KeyedAppend& append = tracked.append;
    if (append.id.empty() && !tracked.commits.empty())
        fail_run("entry {} repeats {}", header.index, describe_attempt(attempt));
    if (append.is_checked() && !history_.is_enabled(Index{header.index}))
        fail_run("K1: entry {} commits {} below its feature level", header.index, describe_attempt(attempt));

    for (const KeyedAppend::Condition& condition : append.conditions) check_condition(attempt, condition, header);
    if (!append.id.empty()) check_new_id(attempt, commit);
    tracked.commits.push_back(commit);
    coverage_.hit(CoveragePoint::key_atomic_committed, append.conditions.size() > 1 && append.records.size() > 1);
}

/// Returns the earliest attempt that can have caused `commit`, which gives the request the most moments.
const KeyChecker::Attempt& KeyChecker::find_sender(const Tracked& tracked, const Commit& commit) const {
    for (const Attempt& attempt : tracked.attempts)
        if (!attempt.is_refused && attempt.access.is_full() && raw(attempt.sent_at.index) < commit.batch.index)
            return attempt;

    const Attempt& first = tracked.attempts.at(0);
    if (!first.access.is_full())
        fail_run("K6: entry {} commits {} without a permission", commit.batch.index, describe_attempt(first));
    fail_run("K5: {} was refused, but is in the log at entry {}", describe_attempt(first), commit.batch.index);
}

/// Floors only rise, so the first and the last moment of the request give all possible versions.
void KeyChecker::check_condition(const Attempt& attempt, const KeyedAppend::Condition& condition,
                                 const EntryHeader& batch) {
    const TopicId topic = retention_.topics().find(condition.topic);
    const auto newest_at = [&](Index at) {
        return topic == kNoTopic ? Lsn{} : history_.newest(topic, condition.key, Lsn{batch.lsn_first}, at);
    };
    const auto matches = [&](Lsn lsn) {
        return condition.version == lsn || condition.version == history_.version_of(lsn);
    };

    const Lsn early = newest_at(attempt.sent_at.index), late = newest_at(Index{batch.index});
    if (!matches(early) && !matches(late))
        fail_run("K1: entry {} commits {}, but the newest live record of key `{}` is {}", batch.index,
                 describe_attempt(attempt), condition.key, early != Lsn{} ? retention_.describe(early) : "none");

    const Lsn last = newest_at(Index{});
    coverage_.hit(CoveragePoint::key_condition_met, late != Lsn{});
    coverage_.hit(CoveragePoint::key_dead_is_absent, late == Lsn{} && last != Lsn{});
    coverage_.hit(CoveragePoint::key_tombstone_named, history_.is_tombstone(condition.version));
    coverage_.hit(CoveragePoint::key_found_in_kept, late != Lsn{} && late < log_.first_lsn());
    coverage_.hit(CoveragePoint::key_tombstone_swept,
                  late != Lsn{} && retention_.compaction().at(late).is_final_tombstone());
}

void KeyChecker::check_new_id(const Attempt& attempt, const Commit& commit) {
    const EntryHeader& batch = commit.batch;
    std::vector<Commit>& holders = ids_[{batch.topic, attempt.append.id}];
    if (!holders.empty() && !retention_.is_dead(Lsn{holders.back().batch.lsn_first}, Index{batch.index}))
        fail_run("K2: entry {} commits {}, but the same ID is on {}", batch.index, describe_attempt(attempt),
                 retention_.describe(Lsn{holders.back().batch.lsn_first}));
    if (history_.was_compacted(batch.topic, attempt.sent_at.index))
        fail_run("K2: entry {} commits {} to a compacted topic", batch.index, describe_attempt(attempt));
    if (history_.at(Lsn{batch.lsn_first}).stored_id.empty())
        fail_run("K2: entry {} commits {} without its ID", batch.index, describe_attempt(attempt));

    coverage_.hit(CoveragePoint::id_forgotten, !holders.empty());
    holders.push_back(commit);
}

// Answers

void KeyChecker::on_answer(Attempt& attempt, const KeyedAnswer& answer) {
    if (answer.outcome == Outcome::unknown) return;

    if (!is_permitted(attempt, answer))
        fail_run("K6: {} lacks a permission, but its answer depends on the topic: {}", describe_attempt(attempt),
                 answer.outcome == Outcome::committed ? "committed" : answer.error.message);
    if (answer.outcome == Outcome::committed) return check_success(attempt, answer);

    // Another attempt must account for each copy in the log.
    attempt.is_refused = true;
    const Tracked& tracked = appends_.at(attempt.append.serial - 1);
    for (const Commit& commit : tracked.commits) find_sender(tracked, commit);

    check_refusal(attempt, answer);
    coverage_.hit(CoveragePoint::key_denied, !attempt.access.is_full() && answer.error.code == Errc::denied);
}

void KeyChecker::check_success(const Attempt& attempt, const KeyedAnswer& answer) {
    const auto is_named = [&](const Commit& commit) {
        const EntryHeader& batch = commit.batch;
        const auto agrees = [](uint64_t reported, uint64_t actual) { return reported == 0 || reported == actual; };
        const bool has_place =
            agrees(raw(answer.first_lsn), batch.lsn_first) && agrees(raw(answer.first_position), raw(batch.position));
        const bool has_time = agrees(raw(answer.term), batch.term) && agrees(answer.timestamp_ms, batch.timestamp_ms);

        // An append that preceded the request must be reported as repeated, and only while its record is live.
        const bool is_remembered =
            answer.is_repeated && !retention_.is_dead(Lsn{batch.lsn_first}, attempt.sent_at.index);
        return has_place && has_time && (batch.index > raw(attempt.sent_at.index) || is_remembered);
    };

    const std::vector<Commit>& commits = appends_.at(attempt.append.serial - 1).commits;
    const auto named = std::ranges::find_if(commits, is_named);
    if (named == commits.end())
        fail_run("K2: {} was acknowledged (repeated={}) at LSN {}, position {}, term {} and time {}, but it is at {}",
                 describe_attempt(attempt), answer.is_repeated, answer.first_lsn, answer.first_position, answer.term,
                 answer.timestamp_ms,
                 commits.empty() ? "no LSN" : retention_.describe(Lsn{commits.back().batch.lsn_first}));

    if (!answer.is_repeated || attempt.append.id.empty()) return;
    const bool is_concurrent = named->batch.index > raw(attempt.sent_at.index);
    coverage_.hit(is_concurrent ? CoveragePoint::id_repeated_in_flight : CoveragePoint::id_repeated);
}

void KeyChecker::check_refusal(const Attempt& attempt, const KeyedAnswer& answer) {
    const KeyedAppend& append = attempt.append;
    const auto require = [&](bool holds, std::string_view label, CoveragePoint point) {
        if (!holds)
            fail_run("{}: {} was wrongly refused by entry {}: {}", label, describe_attempt(attempt),
                     retention_.committed(), answer.error.message);
        coverage_.hit(point);
    };

    switch (answer.error.reason) {
        case Reason::key_changed: {
            const auto is_false = [&](const auto& condition) {
                return could_refuse(attempt, condition, answer.version);
            };
            return require(answer.condition ? is_false(append.conditions.at(*answer.condition))
                                            : std::ranges::any_of(append.conditions, is_false),
                           "K1", CoveragePoint::key_changed);
        }
        case Reason::id_reused: return require(is_id_taken(attempt), "K2", CoveragePoint::id_reused);
        case Reason::topic_compacted: {
            const auto was_compacted = [&](TopicId id) { return history_.was_compacted(id, retention_.committed()); };
            const std::vector<TopicId> topics = find_topics(append.records.front().topic, attempt);
            return require(!append.id.empty() && std::ranges::any_of(topics, was_compacted), "K2",
                           CoveragePoint::id_in_compacted_topic);
        }
        case Reason::indexing: return require(append.is_checked(), "K6", CoveragePoint::key_indexing);
        default: break;
    }

    if (answer.needs_feature && append.is_checked())
        require(!history_.is_enabled(attempt.sent_at.index), "K1", CoveragePoint::key_needs_feature);
    const auto is_reserved = [&](const auto& item) {
        return retention_.topics().may_refuse_name(item.topic, attempt.sent_at);
    };
    if (std::ranges::any_of(append.records, is_reserved) || std::ranges::any_of(append.conditions, is_reserved)) return;
    if (answer.error.code == Errc::bad_input && !expects_corruption)
        fail_run("the valid {} was refused: {}", describe_attempt(attempt), answer.error.message);
}

/// Returns true if the key had `version` at some moment during the request, and `condition` was false then.
bool KeyChecker::could_refuse(const Attempt& attempt, const KeyedAppend::Condition& condition, Lsn version) const {
    if (version == condition.version) return false;
    const Index now = retention_.committed();

    for (const TopicId topic : find_topics(condition.topic, attempt)) {
        // Each of these records was the key's newest one during the request.
        std::vector<Lsn> candidates{
            history_.newest(topic, condition.key, attempt.sent_at.lsn_end, attempt.sent_at.index)};
        for (const Lsn lsn : history_.records_of(topic, condition.key))
            if (lsn >= attempt.sent_at.lsn_end) candidates.push_back(lsn);

        for (const Lsn lsn : candidates) {
            // The LSN of a tombstone must be accepted while the tombstone exists.
            const bool is_accepted = lsn == condition.version && !retention_.may_be_missing(lsn, now);
            if (lsn != Lsn{} && is_accepted) continue;
            if (version == history_.version_of(lsn) || (version == Lsn{} && retention_.is_dead(lsn, now))) return true;
        }
    }
    return version == Lsn{} && retention_.topics().find(condition.topic) == kNoTopic;
}

/// Returns true if another append with the same ID was live at some moment during the request.
bool KeyChecker::is_id_taken(const Attempt& attempt) const {
    const auto is_rival = [&](const Commit& holder) {
        return holder.serial != attempt.append.serial &&
               !retention_.is_dead(Lsn{holder.batch.lsn_first}, attempt.sent_at.index);
    };
    return std::ranges::any_of(find_topics(attempt.append.records.front().topic, attempt), [&](TopicId topic) {
        const auto holders = ids_.find({topic, attempt.append.id});
        return holders != ids_.end() && std::ranges::any_of(holders->second, is_rival);
    });
}

/// Returns the topics that have had `name` during the request, or only kNoTopic for the empty name.
std::vector<TopicId> KeyChecker::find_topics(const std::string& name, const Attempt& attempt) const {
    if (name.empty()) return {kNoTopic};
    std::vector<TopicId> ids;
    for (const auto& [id, topic] : retention_.topics().all())
        if (topic.name == name && topic.exists_at(attempt.sent_at.index)) ids.push_back(id);
    return ids;
}

}  // namespace raftd::sim
