#include "sim/checks/topic_checker.h"

#include <algorithm>
#include <set>

#include "base/kafka_numbers.h"
#include "proto/control.pb.h"
#include "sim/checks/invariant_checker.h"
#include "state/partition_names.h"

namespace raftd::sim {

Position TopicChecker::Topic::position_at(Lsn lsn) const {
    return Position{static_cast<uint64_t>(std::lower_bound(lsns.begin(), lsns.end(), lsn) - lsns.begin()) + 1};
}

Position TopicChecker::Topic::position_at_time(uint64_t time_ms) const {
    return Position{
        static_cast<uint64_t>(std::lower_bound(times_ms.begin(), times_ms.end(), time_ms) - times_ms.begin()) + 1};
}

void TopicChecker::on_created(ByteView entry) {
    EntryCursor cursor(entry);
    const EntryHeader& header = *cursor.next();
    if (header.kind != EntryKind::command && header.topic == kNoTopic) return;
    const bool needs_body = header.topic == kNoTopic || on_entry;
    uncommitted_[header.chain] = {header, needs_body ? std::string(as_text(cursor.body())) : ""};
}

void TopicChecker::on_committed(uint64_t chain) {
    const auto entry = uncommitted_.extract(chain);
    if (entry.empty()) return;
    const auto& [header, body] = entry.mapped();
    if (header.topic != kNoTopic)
        apply_batch(header);
    else
        apply_command(Index{header.index}, body);
    if (on_entry) on_entry(header, as_bytes(body));
}

void TopicChecker::apply_batch(const EntryHeader& header) {
    if (const Index deleted_at = at(header.topic).deleted_at; deleted_at != Index{})
        fail_run("entry {} appends to topic {}, which entry {} deleted", header.index, header.topic, deleted_at);

    // Positions are consecutive. A gap or a repetition means that a leader has assigned them from a wrong end of the
    // topic.
    Topic& topic = topics_.at(header.topic);
    if (header.position != topic.next_position())
        fail_run("entry {} has position {} in topic {}, expected position {}", header.index, header.position,
                 header.topic, topic.next_position());

    locations_.resize(header.lsn_first);
    for (uint32_t i = 0; i < header.record_count; ++i) {
        locations_.push_back({header.topic, header.position + i});
        topic.lsns.push_back(Lsn{header.lsn_first + i});
        topic.times_ms.push_back(header.timestamp_ms);
    }
}

/// Applies the deletions and creations of topics in the encoded command `body` to the model.
void TopicChecker::apply_command(Index index, const std::string& body) {
    pb::Command command;
    CHECK(command.ParseFromString(body));
    feature_level_ = std::max(feature_level_, command.request().raise_feature().to());

    for (const pb::TopicInfo& deleted : command.request().delete_topics().topics()) {
        const TopicId id{deleted.id()};
        const Topic& topic = at(id);
        // A repeated deletion has no effect.
        if (topic.deleted_at != Index{}) continue;
        if (deleted.name() != topic.name) fail_run("entry {} deletes topic {} with the wrong name", index, id);
        remove(id, index);
    }

    // A creation is all or nothing. It fails if it would exceed the limit, misuse the name of a partition, or add a
    // partition to an existing topic although the command forbids that.
    std::set<std::string> added;
    for (const std::string& name : command.request().create_topics().names())
        if (!ids_.contains(name)) added.insert(name);
    if (ids_.size() + added.size() > topics_max_) return;
    for (const std::string& name : added)
        if (!may_add(command.request().create_topics(), name)) return;
    const auto extends_topic = [this](const std::string& name) {
        return ids_.contains(std::string(base_name_of(name)));
    };
    if (command.request().create_topics().keeps_partition_counts() && std::ranges::any_of(added, extends_topic)) return;

    for (TopicId id = make_topic_id(index, 0); const std::string& name : added) {
        topics_[id].name = name;
        ids_[name] = id;
        ++id;
    }
}

/// Returns true if the rules for the names of partitions let `request` add the missing topic `name`.
bool TopicChecker::may_add(const pb::CreateTopics& request, const std::string& name) const {
    if (!reserves_partition_names()) return true;
    const std::string base(base_name_of(name));
    if (!request.creates_partitions()) return base == name && !ids_.contains(name + ":1");
    const uint64_t next = static_cast<uint64_t>(partition_of(name).second) + 1;
    if (request.keeps_partition_counts() && ids_.contains(partition_name(base, next))) return false;
    if (base == name) return true;
    if (base.find_first_of(":/") != std::string::npos) return false;

    for (uint64_t index = 0; index < kTopicsPerCommandMax; ++index) {
        const std::string partition = partition_name(base, index);
        if (partition == name) return true;
        if (std::ranges::count(request.names(), partition) == 0) break;
    }
    return false;
}

bool TopicChecker::reserves_partition_names() const { return feature_level_ >= state::kPartitionNamesLevel; }

bool TopicChecker::may_refuse_name(const std::string& name, const CommitMark& since) const {
    const TopicId current = find(name);
    if (!reserves_partition_names() || (current != kNoTopic && creation_index(current) <= since.index)) return false;
    const auto is_next_partition = [&](const auto& entry) {
        return entry.second.name == name + ":1" && entry.second.exists_at(since.index);
    };
    return base_name_of(name) != name || std::ranges::any_of(topics_, is_next_partition);
}

void TopicChecker::remove(TopicId id, Index index) {
    ids_.erase(at(id).name);
    topics_.at(id).deleted_at = index;
}

const TopicChecker::Topic& TopicChecker::at(TopicId id) const {
    const auto found = topics_.find(id);
    if (found == topics_.end()) fail_run("topic {} is in use, but no committed command created it", id);
    return found->second;
}

TopicId TopicChecker::find(const std::string& name) const {
    const auto found = ids_.find(name);
    return found == ids_.end() ? kNoTopic : found->second;
}

void TopicChecker::check_missing(const std::string& name, TopicId id, const CommitMark& since) const {
    const TopicId current = find(name);
    // A topic with a known ID is missing only if it was deleted. A name may also be missing if its topic was created
    // after the request began.
    if (id != kNoTopic ? at(id).deleted_at == Index{} : current != kNoTopic && creation_index(current) <= since.index)
        fail_run("topic {} ({}) was reported as missing, but it exists", name, id != kNoTopic ? id : current);
}

void TopicChecker::check_table(const state::TopicTable& table) const {
    table.visit({}, [&](const state::NamedTopic& topic) {
        if (base_name_of(topic.name) != topic.name && !topics_.contains(topic.record.id))
            fail_run("entry {} has added {}, but is no request for that partition", creation_index(topic.record.id),
                     topic.name);
    });
    if (table.size() != ids_.size()) fail_run("a member has {} topics, expected {}", table.size(), ids_.size());
    for (const auto& [name, id] : ids_) {
        const state::TopicRecord* record = table.find(name);
        if (record == nullptr || record->id != id || record->next_position != at(id).next_position())
            fail_run("a member lacks topic {} ({}) with next position {}", name, id, at(id).next_position());
    }
}

}  // namespace raftd::sim
