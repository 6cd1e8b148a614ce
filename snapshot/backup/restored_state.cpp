#include "snapshot/backup/restored_state.h"

#include "base/format.h"
#include "proto/control.pb.h"
#include "snapshot/datadir/cluster_config.h"
#include "snapshot/state/state_format.h"
#include "snapshot/state/topic_retention.h"

namespace raftd::snapshot {
namespace {

Error corrupt_state_error(const BackupReader& backup, std::string_view reason) {
    return error(Errc::damaged, fmt::format("{}/{}: {}", backup.path(), backup.snapshot().state.name, reason));
}

uint64_t total_content_bytes(const std::vector<ArchiveInfo>& archives) {
    uint64_t bytes = 0;
    for (const ArchiveInfo& archive : archives) bytes += archive.content_bytes;
    return bytes;
}

bool is_key_kind(std::string_view key, char kind) { return key.size() >= 2 && key[0] == kind && key[1] == '/'; }

/// Returns true if the checkpoint was committed at or before `at`. Unfinished uploads cannot be resumed after
/// a restore.
bool is_checkpoint_committed_by(std::string_view value, const LogPoint& at) {
    const std::optional<CheckpointRecord> record = decode_checkpoint_record(value);
    return record && record->committed != 0 && record->committed <= raw(at.index);
}

bool is_named_producer(std::string_view key, std::string_view value) {
    if (!is_key_kind(key, kProducerKeys)) return false;
    const std::optional<NamedProducer> producer = decode_producer_record(value);
    return producer && !producer->name.empty() && !producer->record.is_proxied;
}

/// Removes all state that was created after `at`. Also removes producers and cursors, because their positions
/// at that point are not recorded. `dropped_bytes` is the encoded size of the entries after `at`.
Result<void> roll_back_state(const BackupReader& backup, const LogPoint& at, uint64_t dropped_bytes,
                             RestoredState& state) {
    const std::string open_archive_key = state_key(kArchiveMarkKeys, raw(backup.snapshot().at.index) + 1);
    auto it = state.keys.find(open_archive_key);
    std::optional<ArchiveMarkRecord> mark;
    if (it != state.keys.end()) mark = decode_archive_mark(it->second);
    if (!mark || mark->bytes_before < dropped_bytes)
        return corrupt_state_error(backup, "the end-of-archives marker is missing or invalid");
    auto header = decode_state_header(state.keys.at(std::string(kStateHeaderKey)));
    // The number of record bytes in the last archive is unknown. Assume zero, so that a size-based retention
    // policy never keeps less than its limit.
    uint64_t record_bytes = 0;
    std::erase_if(state.keys, [&](const auto& item) {
        const auto& [key, value] = item;
        // It is unknown how much each named producer had appended at the restore point.
        if (is_named_producer(key, value) || is_key_kind(key, kEvictedProducerKeys)) header->evicted_incomplete = 1;
        if (is_key_kind(key, kProducerKeys) || is_key_kind(key, kResultKeys) || is_key_kind(key, kPositionKeys) ||
            is_key_kind(key, kEvictedProducerKeys) || parse_cursor_key(key) || key.starts_with(kCursorPatternPrefix))
            return true;
        if (auto first = parse_state_key(key, kArchiveMarkKeys)) {
            if (*first > raw(at.index)) return true;
            if (auto kept = decode_archive_mark(value))
                record_bytes = std::max(record_bytes, kept->record_bytes_before);
            return false;
        }
        return is_key_kind(key, kCheckpointKeys) && !is_checkpoint_committed_by(value, at);
    });
    state.keys[state_key(kArchiveMarkKeys, raw(at.index) + 1)] =
        encode_archive_mark({raw(at.lsn_next), at.timestamp_ms, mark->bytes_before - dropped_bytes, record_bytes});
    state.keys[std::string(kStateHeaderKey)] = encode_state_header(*header);
    return {};
}

/// Removes the limits of the retention policy. Otherwise, the new cluster would delete records as soon as it starts,
/// because they have aged since the backup or because the holds that protected them were dropped.
Result<void> turn_policy_off(const BackupReader& backup, RestoredState& state) {
    std::string& value = state.keys[std::string(kRetentionKey)];
    const std::optional<RetentionRecord> record = decode_retention_record(value);
    if (!record) return corrupt_state_error(backup, "the retention record is missing or invalid");
    value = encode_retention_record({record->first_lsn, 0, 0, 0});
    return {};
}

/// Pauses the expiry of topics' records, for the same reason, unless `plan.keeps_policy` is set.
Result<void> pause_rules(const BackupReader& backup, const RestorePlan& plan, RestoredState& state) {
    TopicRetention keeping;
    for (const auto& [key, value] : state.keys)
        if (TopicRetention::owns_key(key) && !keeping.decode_entry(key, value))
            return corrupt_state_error(backup, "the retention rules are invalid");
    if (keeping.files() != backup.snapshot().kept)
        return corrupt_state_error(backup, "the kept files do not match the manifest");
    state.has_rules = !keeping.rules().empty();
    if (state.has_rules && !plan.keeps_policy) keeping.pause_expiry();
    keeping.encode([&](std::string key, std::string value) { state.keys[key] = std::move(value); });
    return {};
}

/// Reconstructs the topics at a restore point from the final topic table and the entries after that point.
class TopicRollback {
public:
    explicit TopicRollback(Index at) : at_(at) {}

    /// Takes into account an entry after the restore point. Entries must be added in log order.
    void add_dropped_entry(const EntryHeader& header, ByteView body) {
        if (header.topic != kNoTopic) positions_.try_emplace(header.topic, header.position);
        pb::Command command;
        if (header.kind != EntryKind::command || !command.ParseFromArray(body.data(), static_cast<int>(body.size())))
            return;
        for (const pb::TopicInfo& deleted : command.request().delete_topics().topics())
            add_topic({{TopicId{deleted.id()}, Position{deleted.next_position()}, at_}, deleted.name()});
    }
    /// Takes into account a topic as it was when it was deleted or when the backup ended.
    void add_topic(const NamedTopic& topic) {
        if (creation_index(topic.record.id) <= at_) topics_.try_emplace(topic.record.id, topic.record, topic.name);
    }
    TopicTable finish() const {
        std::vector<NamedTopic> restored;
        for (const auto& [id, topic] : topics_) {
            const auto dropped = positions_.find(id);
            const Position next = dropped != positions_.end() ? dropped->second : topic.first.next_position;
            restored.push_back(
                {{id, next, next == Position{1} ? Index{} : std::min(topic.first.last_index, at_)}, topic.second});
        }
        TopicTable table;
        table.add(restored);
        return table;
    }

private:
    Index at_;
    std::map<TopicId, Position> positions_;  // position of each topic's first dropped batch
    std::map<TopicId, std::pair<TopicRecord, std::string>> topics_;
};

/// Replaces the topics in `state` with those that existed at the plan's restore point.
Result<void> roll_back_topics(const BackupReader& backup, const RestorePlan& plan, RestoredState& state) {
    const RestorePoint& point = *plan.restore_point;
    TopicTable saved;
    for (const auto& [key, value] : state.keys)
        if (const auto first = parse_state_key(key, kTopicKeys); first && !saved.decode_block(TopicId{*first}, value))
            return corrupt_state_error(backup, "the topic table is invalid");
    TopicRollback rollback(point.at.index);
    for (size_t rank = 0; rank < saved.size(); ++rank) rollback.add_topic(saved.at_rank(rank));
    for (size_t number = point.complete_archives; number < backup.snapshot().archives.size(); ++number) {
        TRY(archive, backup.open_archive(backup.snapshot().archives[number]));
        for (size_t frame = 0; frame < archive.frames().size(); ++frame) {
            TRY(content, archive.read_frame(frame));
            EntryCursor cursor(content);
            while (const EntryHeader* header = cursor.next())
                if (Index{header->index} > point.at.index) rollback.add_dropped_entry(*header, cursor.body());
        }
        if (!plan.should_continue()) return error(Errc::failed, "interrupted; nothing was created");
    }
    std::erase_if(state.keys, [](const auto& item) { return is_key_kind(item.first, kTopicKeys); });
    rollback.finish().encode([&](std::string key, std::string value) { state.keys[key] = std::move(value); });
    return {};
}

}  // namespace

Result<void> RestoredState::for_each(
    const std::function<void(std::string_view key, std::string_view value)>& visit) const {
    for (const auto& [key, value] : keys) visit(key, value);
    return {};
}

Result<Lsn> read_first_lsn(const BackupReader& backup) {
    TRY(file, backup.open_state());
    std::optional<RetentionRecord> record;
    TRY_VOID(file.for_each([&](std::string_view key, std::string_view value) {
        if (key == kRetentionKey) record = decode_retention_record(value);
    }));
    if (!record) return corrupt_state_error(backup, "the retention record is missing or invalid");
    return Lsn{record->first_lsn};
}

Result<RestoredState> build_restored_state(const BackupReader& backup, const RestorePlan& plan,
                                           const std::vector<ArchiveInfo>& archives) {
    TRY(file, backup.open_state());
    RestoredState state;
    TRY_VOID(file.for_each([&](std::string_view key, std::string_view value) {
        if (!is_key_kind(key, kConfigKeys)) state.keys.emplace(key, value);
    }));
    auto it = state.keys.find(std::string(kStateHeaderKey));
    std::optional<StateHeader> header;
    if (it != state.keys.end()) header = decode_state_header(it->second);
    if (!header) return corrupt_state_error(backup, "unsupported state format");
    if (header->archive_entries != 0 || header->feature_level != backup.snapshot().feature_level)
        return corrupt_state_error(backup, "the state is not at an archive boundary or has the wrong feature level");
    const LogPoint at = plan.restore_point ? plan.restore_point->at : backup.snapshot().at;
    if (plan.restore_point)
        TRY_VOID(roll_back_state(
            backup, at, total_content_bytes(backup.snapshot().archives) - total_content_bytes(archives), state));
    if (plan.restore_point && header->feature_level >= kTopicsFeatureLevel)
        TRY_VOID(roll_back_topics(backup, plan, state));
    if (!plan.keeps_policy) TRY_VOID(turn_policy_off(backup, state));
    TRY_VOID(pause_rules(backup, plan, state));
    ClusterConfig config;
    for (const GenesisMember& member : plan.members) {
        config.membership.current.push_back({.id = member.id, .learner = member.learner, .priority = member.priority});
        config.infos.emplace(member.id, member);
        state.keys[state_key(kUsedIdKeys, raw(member.id))] = "";
    }
    const std::vector<std::byte> body = encode_cluster_config(config.membership, config.infos);
    state.keys[state_key(kConfigKeys, raw(at.index))] = as_text(body);
    return state;
}

}  // namespace raftd::snapshot
