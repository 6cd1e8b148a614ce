// What stays of the log, as keys and values of the state's store. A store's content isn't trusted: what can't
// be right is damage, and the state is then rebuilt.
#include "daemon/state/retention.h"

namespace raftd::daemon {
namespace {

using namespace snapshot;

CursorRecord record_of(const Cursor& cursor) {
    return {raw(cursor.lsn), cursor.hold_bytes_max, cursor.updated_ms, cursor.hold, 0};
}

CheckpointRecord record_of(const Checkpoint& checkpoint) {
    return {raw(checkpoint.upto),     checkpoint.size,       checkpoint.received, raw(checkpoint.committed),
            checkpoint.touched_bytes, checkpoint.touched_ms, checkpoint.sha256};
}

}  // namespace

void RetentionState::encode_into(StoreBatch& content) const {
    content.keys[std::string(kRetentionKey)] =
        encode_retention_record({raw(first_lsn_), policy_.bytes, policy_.age_ms, policy_.records});
    for (const auto& [name, cursor] : cursors_)
        content.keys[cursor_key(name)] = encode_cursor_record(record_of(cursor));
    for (const auto& [id, checkpoint] : checkpoints_)
        content.keys[state_key(kCheckpointKeys, id)] = encode_checkpoint_record(record_of(checkpoint));
}

bool RetentionState::owns_key(std::string_view key) {
    return key == kRetentionKey || parse_cursor_key(key) || parse_state_key(key, kCheckpointKeys);
}

bool RetentionState::decode_entry(std::string_view key, std::string_view value) {
    if (key == kRetentionKey) {
        auto record = decode_retention_record(value);
        if (!record) return false;
        first_lsn_ = Lsn{record->first_lsn};
        policy_ = {record->bytes, record->age_ms, record->records};
        return true;
    }
    if (auto name = parse_cursor_key(key)) {
        auto record = decode_cursor_record(value);
        if (!record || name->empty() || name->size() > kCursorNameBytesMax) return false;
        name_bytes_ += name->size();
        Cursor cursor{Lsn{record->lsn}, record->hold != 0, record->hold_bytes_max, record->set_ms};
        return cursors_.emplace(*name, cursor).second;
    }
    if (auto id = parse_state_key(key, kCheckpointKeys)) {
        auto record = decode_checkpoint_record(value);
        if (!record || *id == 0) return false;
        Checkpoint checkpoint{
            Lsn{record->upto},        record->size,          record->received,  record->sha256,
            Index{record->committed}, record->touched_bytes, record->touched_ms};
        uploads_ += !checkpoint.is_complete();
        return checkpoints_.emplace(*id, checkpoint).second;
    }
    return false;
}

bool RetentionState::is_consistent(const LogPoint& applied, uint64_t bytes_total) const {
    if (first_lsn_ == Lsn{} || first_lsn_ > applied.lsn_next) return false;
    if (cursors_.size() > limits_.cursors_max || uploads_ > limits_.uploads_max ||
        checkpoints_.size() - uploads_ > limits_.checkpoints_max)
        return false;
    for (const auto& [name, cursor] : cursors_)
        if (cursor.lsn > applied.lsn_next) return false;
    for (const auto& [id, checkpoint] : checkpoints_) {
        const Index last = checkpoint.is_complete() ? checkpoint.committed : Index{id};
        if (id > raw(last) || last > applied.index || checkpoint.upto >= applied.lsn_next ||
            checkpoint.upto + 1 < first_lsn_ || checkpoint.received > checkpoint.size ||
            (checkpoint.is_complete() && checkpoint.received != checkpoint.size) ||
            checkpoint.touched_bytes > bytes_total)
            return false;
    }
    return true;
}

}  // namespace raftd::daemon
