#include "state/checkpoint_catalog.h"

#include <cstring>
#include <utility>

#include "base/check.h"
#include "base/principal.h"
#include "proto/control.pb.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

using Rejection = RetentionResult::Rejection;

RetentionResult rejected(Rejection rejection) {
    RetentionResult effects;
    effects.rejection = rejection;
    return effects;
}

CheckpointRecord record_of(const Checkpoint& checkpoint) {
    return {raw(checkpoint.upto),      checkpoint.size,          checkpoint.received,
            raw(checkpoint.committed), checkpoint.touched_bytes, raw(checkpoint.touched_ms),
            checkpoint.sha256};
}

/// Returns true if `chunk` identifies a checkpoint and lies within it. Only an empty checkpoint has an empty chunk.
bool is_well_formed(const pb::CheckpointChunk& chunk) {
    if (chunk.upto() == 0 || chunk.sha256().size() != sizeof(Checkpoint::sha256)) return false;
    if (!chunk.name().empty() && !is_plain_name(chunk.name())) return false;
    const uint64_t bytes = chunk.data().size();
    if (bytes == 0 && chunk.size() != 0) return false;
    return bytes <= chunk.size() && chunk.offset() <= chunk.size() - bytes;
}

}  // namespace

RetentionResult CheckpointCatalog::put_chunk(const EntryHeader& header, const pb::CheckpointChunk& chunk,
                                             uint64_t bytes_total, Lsn gapless_lsn) {
    if (!is_well_formed(chunk)) return rejected(Rejection::malformed);
    if (!name_.empty() && chunk.name() != name_) return rejected(Rejection::other_name);

    RetentionResult effects = add_chunk(header, chunk, bytes_total, gapless_lsn);
    if (effects.rejection == Rejection::none && !checkpoints_.empty()) name_ = chunk.name();
    return effects;
}

RetentionResult CheckpointCatalog::add_chunk(const EntryHeader& header, const pb::CheckpointChunk& chunk,
                                             uint64_t bytes_total, Lsn gapless_lsn) {
    // A chunk names its checkpoint by LSN, size and hash, so a client can resume an upload without knowing its ID.
    const uint64_t bytes = chunk.data().size();
    uint64_t id = id_of(chunk);
    const uint64_t received = id == 0 ? 0 : checkpoints_.at(id).received, end = chunk.offset() + bytes;

    // A retry of a chunk that was already received succeeds without any effect.
    if (id != 0 && end <= received) return {};
    // Chunks must arrive in order. If a later chunk has no upload, that upload has been dropped.
    if (chunk.offset() > received) return rejected(id == 0 ? Rejection::not_found : Rejection::chunk_gap);

    // Check the LSN with the first chunk and again with the last, because another checkpoint may have been completed in
    // between.
    const bool last = end == chunk.size();
    if (id == 0 || last)
        if (const Rejection rejection = check_lsn(header, Lsn{chunk.upto()}, gapless_lsn); rejection != Rejection::none)
            return rejected(rejection);

    RetentionResult effects;
    if (id == 0) {
        id = header.index;
        begin_upload(id, chunk, effects.dropped);
    }
    Checkpoint& upload = checkpoints_.at(id);
    upload.received = end;
    upload.touched_bytes = bytes_total;
    upload.touched_ms = LogTime{header.timestamp_ms};
    if (!last) return effects;

    upload.committed = Index{header.index};
    --uploads_;

    // Above the limit, drop the complete checkpoint with the lowest LSN.
    if (checkpoints_.size() - uploads_ <= limits_.checkpoints_max) return effects;
    const std::pair<const uint64_t, Checkpoint>* lowest = nullptr;
    for (const auto& item : checkpoints_)
        if (item.second.is_complete() && (lowest == nullptr || item.second.upto < lowest->second.upto)) lowest = &item;
    drop(lowest->first, effects.dropped);
    return effects;
}

Rejection CheckpointCatalog::check_lsn(const EntryHeader& header, Lsn upto, Lsn gapless_lsn) const {
    // A checkpoint must cover only existing records, and the log must still have every record after it.
    if (raw(upto) >= header.lsn_first) return Rejection::beyond_end;
    if (is_checkpoint_obsolete(upto, gapless_lsn)) return Rejection::trimmed;

    // Each checkpoint must cover more of the log than the latest one.
    const Checkpoint* before = latest();
    return before != nullptr && upto <= before->upto ? Rejection::stale_checkpoint : Rejection::none;
}

void CheckpointCatalog::begin_upload(uint64_t id, const pb::CheckpointChunk& chunk, std::vector<uint64_t>& dropped) {
    // At the limit, drop the upload that has been idle longest, so that abandoned uploads cannot block new ones.
    if (uploads_ >= limits_.uploads_max) {
        const std::pair<const uint64_t, Checkpoint>* oldest = nullptr;
        for (const auto& item : checkpoints_)
            if (!item.second.is_complete() &&
                (oldest == nullptr || item.second.touched_bytes < oldest->second.touched_bytes))
                oldest = &item;
        drop(oldest->first, dropped);
    }

    ++uploads_;
    Checkpoint& added = checkpoints_[id];
    added.upto = Lsn{chunk.upto()};
    added.size = chunk.size();
    std::memcpy(added.sha256.data(), chunk.sha256().data(), added.sha256.size());
}

RetentionResult CheckpointCatalog::remove(const pb::DeleteCheckpoint& deletion) {
    const auto found = checkpoints_.find(deletion.id());
    if (found == checkpoints_.end()) return rejected(Rejection::not_found);
    if (deletion.only_if_incomplete() && found->second.is_complete()) return rejected(Rejection::upload_complete);
    RetentionResult effects;
    drop(deletion.id(), effects.dropped);
    return effects;
}

void CheckpointCatalog::drop_passed(Lsn gapless_lsn, Index first, std::vector<uint64_t>& dropped) {
    std::vector<uint64_t> passed;
    for (const auto& [id, checkpoint] : checkpoints_)
        if (is_checkpoint_obsolete(checkpoint.upto, gapless_lsn) || Index{id} < first) passed.push_back(id);
    for (const uint64_t id : passed) drop(id, dropped);
}

void CheckpointCatalog::drop_stale_uploads(uint64_t bytes_total, std::vector<uint64_t>& dropped) {
    for (const auto& [id, checkpoint] : checkpoints_)
        if (!checkpoint.is_complete() && bytes_total - checkpoint.touched_bytes > limits_.upload_idle_bytes_max)
            dropped.push_back(id);
    std::vector<uint64_t> stale = std::exchange(dropped, {});
    for (uint64_t id : stale) drop(id, dropped);
}

void CheckpointCatalog::drop(uint64_t id, std::vector<uint64_t>& dropped) {
    auto found = checkpoints_.find(id);
    if (!found->second.is_complete()) --uploads_;
    checkpoints_.erase(found);
    dropped.push_back(id);
    if (checkpoints_.empty()) name_.clear();
}

void CheckpointCatalog::cut_off(Index last) {
    std::erase_if(checkpoints_,
                  [last](const auto& item) { return !item.second.is_complete() || item.second.committed > last; });
    uploads_ = 0;
    if (checkpoints_.empty()) name_.clear();
}

uint64_t CheckpointCatalog::id_of(const pb::CheckpointChunk& chunk) const {
    for (const auto& [id, checkpoint] : checkpoints_)
        if (raw(checkpoint.upto) == chunk.upto() && checkpoint.size == chunk.size() &&
            as_text(ByteView(checkpoint.sha256)) == chunk.sha256())
            return id;
    return 0;
}

const Checkpoint* CheckpointCatalog::latest() const {
    const Checkpoint* newest = nullptr;
    for (const auto& [id, checkpoint] : checkpoints_)
        if (checkpoint.is_complete() && (newest == nullptr || checkpoint.upto > newest->upto)) newest = &checkpoint;
    return newest;
}

bool CheckpointCatalog::is_in_the_way(uint64_t id, const Boundary& target) const {
    const Checkpoint& checkpoint = checkpoints_.at(id);
    // Only uploads and the latest checkpoint are protected. Older checkpoints are dropped when the gapless points pass
    // them.
    if (checkpoint.is_complete() && &checkpoint != latest()) return false;
    return Index{id} < target.first || is_checkpoint_obsolete(checkpoint.upto, target.lsn);
}

bool CheckpointCatalog::is_within_limits() const {
    return uploads_ <= limits_.uploads_max && checkpoints_.size() - uploads_ <= limits_.checkpoints_max;
}

bool CheckpointCatalog::check_invariants() const {
    CHECK(is_within_limits());
    uint64_t incomplete = 0;
    for (const auto& [id, checkpoint] : checkpoints_) incomplete += !checkpoint.is_complete();
    CHECK_EQ(incomplete, uploads_);
    CHECK_IMPLIES(checkpoints_.empty(), name_.empty());
    return true;
}

uint64_t CheckpointCatalog::memory_bytes() const { return checkpoints_.size() * (sizeof(Checkpoint) + kMapNodeBytes); }

uint64_t CheckpointCatalog::memory_bytes_max(const RetentionLimits& limits) {
    return (limits.checkpoints_max + limits.uploads_max) * (sizeof(Checkpoint) + kMapNodeBytes);
}

void CheckpointCatalog::encode_into(StoreBatch& content) const {
    for (const auto& [id, checkpoint] : checkpoints_)
        content.keys[state_key(kCheckpointKeys, id)] = encode_checkpoint_record(record_of(checkpoint));
    if (!name_.empty()) content.keys[std::string(kCheckpointNameKey)] = name_;
}

bool CheckpointCatalog::decode_name(std::string_view value) {
    name_ = value;
    return is_plain_name(value);
}

bool CheckpointCatalog::decode(uint64_t id, std::string_view value) {
    auto record = decode_checkpoint_record(value);
    if (!record || id == 0) return false;

    Checkpoint checkpoint{Lsn{record->upto},        record->size,          record->received,           record->sha256,
                          Index{record->committed}, record->touched_bytes, LogTime{record->touched_ms}};
    uploads_ += !checkpoint.is_complete();
    return checkpoints_.emplace(id, checkpoint).second;
}

bool CheckpointCatalog::is_consistent(const LogPoint& applied, uint64_t bytes_total) const {
    if (!is_within_limits() || (checkpoints_.empty() && !name_.empty())) return false;

    for (const auto& [id, checkpoint] : checkpoints_) {
        const Index last = checkpoint.is_complete() ? checkpoint.committed : Index{id};
        if (id > raw(last) || last > applied.index || checkpoint.touched_bytes > bytes_total) return false;
        if (checkpoint.upto >= applied.lsn_next || checkpoint.received > checkpoint.size) return false;
        if (checkpoint.is_complete() && checkpoint.received != checkpoint.size) return false;
    }
    return true;
}

}  // namespace raftd::state
