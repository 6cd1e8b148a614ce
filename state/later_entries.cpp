#include "state/later_entries.h"

#include <algorithm>

#include "proto/control.pb.h"
#include "state/command.h"
#include "state/topic_retention.h"

namespace raftd::state {
namespace {

template <typename T>
void raise_to(T& value, T minimum) {
    value = std::max(value, minimum);
}

}  // namespace

void LaterEntries::add(const EntryHeader& header, ByteView body) {
    if (Index{header.index} <= start_.index) return;
    bytes_ += encoded_bytes(header);

    // The first later batch of a topic tells where that topic ended at the restore point.
    if (header.topic != kNoTopic) {
        Batches& batches = batches_[header.topic];
        if (batches.first == Position{}) batches.first = header.position;
        batches.bytes += encoded_bytes(header);
    }
    if (header.kind == EntryKind::command) add_request(decode_command(body).request());
}

void LaterEntries::add_request(const pb::Request& request) {
    for (const pb::TopicInfo& topic : request.delete_topics().topics())
        deleted_.emplace(TopicId{topic.id()}, topic.name());
    if (const pb::TrimTopic& trim = request.trim_topic(); request.has_trim_topic())
        raise_to(topic_trims_[TopicId{trim.topic()}], Position{trim.before()});
    raise_to(log_trim_, Lsn{request.trim().before()});
    if (const pb::KeepStep::Expire& expire = request.keep().expire(); request.keep().has_expire())
        raise_to(expiries_[expire.age_ms()], Lsn{expire.before()});
    if (request.has_change_rule()) changed_rules_.insert(request.change_rule().pattern());
    if (request.has_change_settings()) changed_settings_.insert(TopicId{request.change_settings().topic()});
    has_compaction_ |= request.keep().has_clean();
}

/// Returns the topics whose policy may have changed since the restore point.
std::set<TopicId> LaterEntries::find_changed_policies(const TopicTable& topics) const {
    std::set<std::string> patterns = changed_rules_;
    // A change of settings also applies to the topic's partitions, which may have outlived the topic.
    for (const TopicId id : changed_settings_)
        patterns.emplace(deleted_.contains(id) ? std::string_view(deleted_.at(id)) : topics.name_of(id));

    std::set<TopicId> changed;
    for (const std::string& text : patterns) {
        const Result<Pattern> pattern = Pattern::parse(text);
        if (!pattern) continue;
        topics.visit(pattern->literal(), [&](const NamedTopic& topic) {
            if (pattern->covers(topic.name)) changed.insert(topic.record.id);
        });
    }
    return changed;
}

NamedTopic LaterEntries::cut_topic(NamedTopic topic) const {
    TopicRecord& record = topic.record;
    TopicDetails& details = topic.details;

    // Undo the later batches, and move every reference to a later entry back to the restore point.
    if (const auto batches = batches_.find(record.id); batches != batches_.end()) {
        record.next_position = batches->second.first;
        details.bytes -= std::min(details.bytes, batches->second.bytes);
    }
    record.last_index = std::min(record.last_index, start_.index);
    details.end_lsn = std::min(details.end_lsn, start_.lsn_next);
    details.last_write_ms = std::min(details.last_write_ms, start_.timestamp_ms);

    // A topic that was still empty at the point has no extent.
    if (record.next_position == Position{1}) {
        record.last_index = {};
        details.begin_lsn = details.end_lsn = {};
        details.last_write_ms = {};
    }

    // A floor beyond the new end would make the next records dead.
    details.first_position = std::min(details.first_position, record.next_position);
    details.begin_lsn = std::min(details.begin_lsn, details.end_lsn);
    details.first_lsn = std::min(details.first_lsn, details.end_lsn);
    return topic;
}

/// Returns false if the restored `topic` has every record that it had at the restore point, except for those that a
/// compaction under an unchanged policy has removed.
bool LaterEntries::may_have_lost_records(const NamedTopic& topic, Lsn trim_point, Lsn gapless_lsn,
                                         bool has_new_policy) const {
    const TopicDetails& details = topic.details;
    if (topic.record.next_position == Position{1}) return false;

    // A trim of the topic accounts for its floor if the trim's target is at least that high.
    const TopicFloor floor = floor_of(topic, trim_point);
    const auto trim = topic_trims_.find(topic.record.id);
    const bool is_trimmed_since = trim != topic_trims_.end() && trim->second >= floor.position;
    if (is_trimmed_since && floor.position > Position{1}) return true;

    // A new policy may have compacted the topic where the log is no longer complete.
    const bool may_be_compacted = has_compaction_ && floor.has_gaps && details.begin_lsn < gapless_lsn;
    if (has_new_policy && may_be_compacted) return true;

    // Otherwise the topic is intact if its floor has not passed its first record. That test fails for a topic that has
    // started anew since the point, which it does only when all its records are dead.
    const bool has_started_anew = details.begin_lsn >= start_.lsn_next;
    if (!has_started_anew && floor.lsn <= details.begin_lsn) return false;

    // Some records are dead. They may have died since the point if the policy has changed, or if a later trim of the
    // log or a later expiry reaches the floor.
    if (has_new_policy) return true;
    if (!details.has_own_age()) return log_trim_ >= floor.lsn;
    return std::any_of(expiries_.lower_bound(details.policy.age_ms), expiries_.end(),
                       [&](const auto& expiry) { return expiry.second >= floor.lsn; });
}

TopicLosses LaterEntries::find_losses(const TopicTable& saved, std::span<const NamedTopic> restored, Lsn trim_point,
                                      Lsn gapless_lsn) const {
    const std::set<TopicId> changed_policies = find_changed_policies(saved);
    TopicLosses losses;
    for (const NamedTopic& topic : restored)
        if (may_have_lost_records(topic, trim_point, gapless_lsn, changed_policies.contains(topic.record.id)))
            losses.incomplete.emplace_back(topic.name);

    // A topic that was both created and deleted after the point is no loss.
    for (const auto& [id, name] : deleted_)
        if (creation_index(id) <= start_.index) losses.deleted.push_back(name);

    std::ranges::sort(losses.incomplete);
    std::ranges::sort(losses.deleted);
    return losses;
}

}  // namespace raftd::state
