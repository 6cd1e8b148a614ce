#include "state/retention.h"

#include <algorithm>
#include <cstring>

#include "base/check.h"
#include "base/codec.h"
#include "base/pattern.h"
#include "proto/control.pb.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

using Rejection = RetentionResult::Rejection;

constexpr uint64_t kNodeBytes = 80;                               // estimated size of a map node with a short string
constexpr uint64_t kPatternReadBytes = sizeof(PatternRead) + 32;  // with the shared pointer's counts
// Costs in the unit of ApplyResult::work.
constexpr uint64_t kPatternCursorWork = 6, kMatchesPerWork = 4;

RetentionResult rejected(Rejection rejection) {
    RetentionResult effects;
    effects.rejection = rejection;
    return effects;
}

/// Returns the mark of the archive after the archive that contains record `lsn`.
auto archive_after(const std::deque<ArchiveMark>& marks, Lsn lsn) {
    return std::ranges::upper_bound(marks, lsn, {}, &ArchiveMark::lsn_first);
}

CursorRecord record_of(const Cursor& cursor) {
    return {raw(cursor.position), cursor.hold_bytes_max, raw(cursor.updated_ms), cursor.hold, 0,
            cursor.changed_by,    cursor.negative_offset};
}

CheckpointRecord record_of(const Checkpoint& checkpoint) {
    return {raw(checkpoint.upto),      checkpoint.size,          checkpoint.received,
            raw(checkpoint.committed), checkpoint.touched_bytes, raw(checkpoint.touched_ms),
            checkpoint.sha256};
}

/// Returns true if `change` sets or advances a cursor, and has a hold or a pattern only where one is allowed.
bool is_well_formed(const pb::CursorChange& change) {
    if (change.op() != pb::CursorChange::SET && change.op() != pb::CursorChange::ADVANCE) return false;
    const std::string_view pattern = change.pattern();
    if (Scope(TopicId{change.topic()}).is_topic()) return !change.hold() && pattern.empty();
    if (pattern.empty()) return true;
    return !change.hold() && Scope(pattern).is_pattern() && Pattern::parse(pattern).has_value();
}

/// Returns true if `chunk` identifies a checkpoint and lies within it. Only an empty checkpoint has an empty chunk.
bool is_well_formed(const pb::CheckpointChunk& chunk) {
    if (chunk.upto() == 0 || chunk.sha256().size() != sizeof(Checkpoint::sha256)) return false;
    const uint64_t bytes = chunk.data().size();
    if (bytes == 0 && chunk.size() != 0) return false;
    return bytes <= chunk.size() && chunk.offset() <= chunk.size() - bytes;
}

/// Returns what the cursor of a pattern stores once `change` has moved it from `previous` to `next`, in a log that ends
/// before `end`. Returns nullptr if the change is an advance that passes lost records, although its sender has not
/// checked for deletions.
std::shared_ptr<const PatternRead> change_read(const PatternRead& previous, const pb::CursorChange& change, Lsn next,
                                               Lsn end) {
    const bool is_set = change.op() == pb::CursorChange::SET;
    PatternRead read{change.pattern(), std::min(Lsn{change.accepted_loss()}, end)};
    if (!is_set) read.accepted_loss = std::max(read.accepted_loss, previous.accepted_loss);
    const bool starts_afresh =
        is_set && (Index{change.as_of()} >= previous.loss.deleted_at || read.pattern != previous.pattern);
    if (!starts_afresh && previous.loss.end > read.accepted_loss) {
        if (previous.loss.end > next)
            read.loss = previous.loss;
        else if (!is_set && change.as_of() == 0)
            return nullptr;
    }
    return std::make_shared<const PatternRead>(std::move(read));
}

}  // namespace

const PatternRead& Cursor::read() const {
    static const PatternRead kNone{};
    return pattern_read ? *pattern_read : kNone;
}

Position end_of(const Scope& scope, Lsn lsn_next, const TopicTable& topics) {
    if (!scope.is_topic()) return as_position(lsn_next);
    const TopicRecord* topic = topics.find(scope.id());
    return topic != nullptr ? topic->next_position : Position{};
}

bool RetentionState::is_affected_by(const pb::Request& request) const {
    return uploads_ != 0 || request.has_trim() || request.has_change_retention() || request.has_change_cursor() ||
           request.has_commit_offsets() || request.has_put_checkpoint() || request.has_delete_checkpoint() ||
           request.keep().has_advance();
}

RetentionResult RetentionState::apply(const EntryHeader& header, const pb::Command& command,
                                      const ArchiveBounds& archives, const LogPoint& end, const TopicTable& topics) {
    const pb::Request& request = command.request();
    const uint64_t bytes_total = archives.bytes_total();
    std::vector<uint64_t> stale;
    if (uploads_ != 0) drop_stale_uploads(bytes_total, stale);
    RetentionResult effects;
    if (request.has_trim()) {
        TrimTarget trim{static_cast<TrimReason>(command.trim_reason()), Lsn{request.trim().before()}};
        // The policy may have been loosened since its trim was proposed.
        const LogTime expired_before{policy_.age_ms <= command.age_ms() ? command.expired_before_ms() : 0};
        if (trim.reason != TrimReason::requested)
            trim.before = std::min(trim.before, policy_trim_target(archives, end, expired_before).before);
        effects = this->trim(trim, archives, end.lsn_next);
    } else if (request.has_change_retention()) {
        apply_change(request.change_retention());
        policy_changed_by_ = change_id_of(header, command);
    } else if (request.has_change_cursor()) {
        effects.rejection = apply_change(header, command, topics);
    } else if (request.has_commit_offsets()) {
        effects.rejection = apply_commit(header, command, topics);
    } else if (request.has_put_checkpoint()) {
        effects = put_chunk(header, request.put_checkpoint(), bytes_total);
    } else if (request.has_delete_checkpoint()) {
        effects = delete_checkpoint(request.delete_checkpoint());
    } else if (request.keep().has_advance()) {
        effects = advance(Index{request.keep().advance().first()}, archives);
    }
    effects.dropped.insert(effects.dropped.begin(), stale.begin(), stale.end());
    return effects;
}

ChangeId RetentionState::change_id_of(const EntryHeader& header, const pb::Command& command) const {
    return {header.term, command.precondition_serial() != 0 ? command.precondition_serial() : UINT64_MAX};
}

bool RetentionState::is_hold_exceeded(const Cursor& cursor, const ArchiveBounds& archives) const {
    if (!cursor.hold || cursor.hold_bytes_max == 0) return false;
    if (cursor.held_from() < gapless_lsn()) return true;  // the hold has been overridden
    // Count from the start of the next archive, so that the hold retains at least hold_bytes_max.
    auto after = archive_after(archives.marks(), cursor.held_from());
    return after != archives.marks().end() && counted_bytes(*after, archives, Counted::all) > cursor.hold_bytes_max;
}

uint64_t RetentionState::counted_bytes(const ArchiveMark& mark, const ArchiveBounds& archives, Counted counted) const {
    const uint64_t record_bytes = archives.record_bytes_total() - mark.record_bytes_before;
    uint64_t other_bytes = archives.bytes_total() - mark.bytes_before - record_bytes;
    // Only the position of a checkpoint's last chunk is known. Assume that all chunks follow the mark if that one does.
    for (const auto& [id, checkpoint] : checkpoints_)
        if (checkpoint.touched_bytes >= mark.bytes_before) other_bytes -= std::min(other_bytes, checkpoint.received);
    if (counted == Counted::all) return std::max(other_bytes, record_bytes);
    const uint64_t own_age_bytes = archives.own_age_bytes_total() - mark.own_age_bytes_before;
    return std::max(other_bytes, record_bytes - std::min(record_bytes, own_age_bytes));
}

const ArchiveMark& RetentionState::size_limit_mark(const ArchiveBounds& archives, uint64_t bytes,
                                                   Counted counted) const {
    // The standard searches cannot be used, because counted_bytes() is not monotonic near a checkpoint.
    const auto& marks = archives.marks();
    size_t low = 0, high = marks.size();
    while (high - low > 1) {
        const size_t middle = low + (high - low) / 2;
        if (counted_bytes(marks[middle], archives, counted) >= bytes)
            low = middle;
        else
            high = middle;
    }
    return marks[low];
}

TrimTarget RetentionState::policy_trim_target(const ArchiveBounds& archives, const LogPoint& end,
                                              LogTime expired_before) const {
    LimitPositions log{.end = end.lsn_next};
    if (policy_.bytes != 0) {
        const ArchiveMark& mark = size_limit_mark(archives, policy_.bytes, Counted::default_age);
        if (counted_bytes(mark, archives, Counted::default_age) >= policy_.bytes) log.beyond_bytes = mark.lsn_first;
    }
    // A mark has the timestamp of the preceding entry, so all earlier entries are at least that old.
    const auto is_expired = [&](LogTime time) { return time < expired_before; };
    const auto recent = std::ranges::partition_point(archives.marks(), is_expired, &ArchiveMark::timestamp_ms);
    if (recent != archives.marks().begin()) log.beyond_age = std::prev(recent)->lsn_first;
    if (is_expired(end.timestamp_ms)) log.beyond_age = end.lsn_next;
    return policy_.trim_target(log);
}

TrimLimit RetentionState::trim_limit(const ArchiveBounds& archives, Lsn lsn_next) const {
    TrimLimit limit{lsn_next, {}};
    for (const auto& [name, cursor] : cursors())
        if (cursor.hold) limit.respect({name, cursor.held_from(), is_hold_exceeded(cursor, archives)});
    return limit;
}

RetentionResult RetentionState::trim(const TrimTarget& target, const ArchiveBounds& archives, Lsn lsn_next) {
    RetentionResult effects;
    effects.reason = target.reason;
    TrimLimit limit = this->trim_limit(archives, lsn_next);
    if (limit.lsn < target.before) effects.limit = limit;
    const Lsn first = std::min(target.before, limit.lsn);
    for (const auto& [name, cursor] : cursors()) {
        const bool is_passed_now = cursor.held_from() >= gapless_lsn() && cursor.held_from() < first;
        if (is_passed_now && is_hold_exceeded(cursor, archives)) effects.exceeded_holds.push_back(name);
    }
    if (first <= trim_point_) return effects;
    trim_point_ = first;
    effects.trimmed_to = first;
    drop_passed_checkpoints(effects.dropped);
    return effects;
}

Advance RetentionState::plan_advance(Index first, const ArchiveBounds& archives) const {
    Advance advance{archives.find_mark(first).boundary()};
    if (advance.to.first > first) return {advanced_to_};
    // Moves the target back to the last boundary that keeps the record `lsn` and the entry `index`.
    const auto stop_before = [&](Lsn lsn, Index index) {
        const auto after = archive_after(archives.marks(), lsn);
        const Index start = after == archives.marks().begin() ? Index{} : std::prev(after)->first;
        advance = {archives.find_mark(std::min({start, index, advance.to.first})).boundary()};
    };
    const TrimLimit held = trim_limit(archives, advance.to.lsn);
    if (held.lsn < advance.to.lsn) {
        stop_before(held.lsn, first);
        advance.hold = held.cursor;
    }
    for (const auto& [id, checkpoint] : checkpoints_) {
        if (!is_checkpoint_in_the_way(id, advance.to)) continue;
        stop_before(checkpoint.upto + 1, Index{id});
        advance.checkpoint = id;
    }
    if (advance.to.first <= gapless_index(archives)) advance.to = advanced_to_;
    return advance;
}

bool RetentionState::is_checkpoint_in_the_way(uint64_t id, const Boundary& target) const {
    const Checkpoint& checkpoint = checkpoints_.at(id);
    if (checkpoint.is_complete() && &checkpoint != latest_checkpoint()) return false;
    return Index{id} < target.first || is_checkpoint_obsolete(checkpoint.upto, target.lsn);
}

RetentionResult RetentionState::advance(Index first, const ArchiveBounds& archives) {
    RetentionResult effects;
    const Boundary to = plan_advance(first, archives).to;
    if (to == advanced_to_) return effects;
    for (const auto& [name, cursor] : cursors()) {
        const bool is_passed_now = cursor.held_from() >= gapless_lsn() && cursor.held_from() < to.lsn;
        if (cursor.hold && is_passed_now) effects.exceeded_holds.push_back(name);
    }
    advanced_to_ = to;
    effects.has_advanced = true;
    drop_passed_checkpoints(effects.dropped);
    return effects;
}

/// Drops the checkpoints that the complete part of the log no longer contains or continues.
void RetentionState::drop_passed_checkpoints(std::vector<uint64_t>& dropped) {
    std::vector<uint64_t> passed;
    for (const auto& [id, checkpoint] : checkpoints_)
        if (is_checkpoint_obsolete(checkpoint.upto, gapless_lsn()) || Index{id} < advanced_to_.first)
            passed.push_back(id);
    for (const uint64_t id : passed) drop_checkpoint(id, dropped);
}

RetentionResult RetentionState::delete_checkpoint(const pb::DeleteCheckpoint& deletion) {
    const auto found = checkpoints_.find(deletion.id());
    if (found == checkpoints_.end()) return rejected(Rejection::not_found);
    if (deletion.only_if_incomplete() && found->second.is_complete()) return rejected(Rejection::upload_complete);
    RetentionResult effects;
    drop_checkpoint(deletion.id(), effects.dropped);
    return effects;
}

Index RetentionState::trim_index(const ArchiveBounds& archives) const {
    const auto& marks = archives.marks();
    auto after = archive_after(marks, trim_point_);
    Index first = after == marks.begin() ? after->first : std::prev(after)->first;
    // A checkpoint's entries must be kept even if they share an archive with trimmed records.
    return checkpoints_.empty() ? first : std::min(first, Index{checkpoints_.begin()->first});
}

void RetentionState::apply_change(const pb::RetentionChange& change) {
    if (change.has_bytes()) policy_.bytes = change.bytes();
    if (change.has_age_ms()) policy_.age_ms = change.age_ms();
    if (change.has_records()) policy_.records = change.records();
}

const CursorMap& RetentionState::cursors(TopicId topic) const {
    static const CursorMap kNone;
    const auto found = cursors_.find(topic);
    return found == cursors_.end() ? kNone : found->second;
}

const Cursor* RetentionState::find_cursor(TopicId topic, std::string_view name) const {
    const CursorMap& candidates = cursors(topic);
    const auto found = candidates.find(name);
    return found == candidates.end() ? nullptr : &found->second;
}

ChangeId RetentionState::cursor_changed_by(TopicId topic, std::string_view name) const {
    const Cursor* cursor = find_cursor(topic, name);
    return cursor != nullptr ? cursor->changed_by : cursor_removed_by_;
}

/// Checks that the given numbers of new cursors and new committed offsets fit.
Rejection RetentionState::check_room(uint64_t cursors, uint64_t offsets, uint64_t cursors_max) const {
    if (cursors != 0 && cursor_count_ - offset_count() + cursors > cursors_max) return Rejection::full;
    return offsets != 0 && offset_count_ + offsets > limits_.offsets_max ? Rejection::offsets_full : Rejection::none;
}

/// Creates or replaces a cursor.
void RetentionState::put_cursor(TopicId topic, std::string_view name, Cursor cursor) {
    const auto [stored, is_new] = cursors_[topic].try_emplace(std::string(name));
    if (!is_new) count_removal(topic, name, stored->second);
    ++cursor_count_;
    pattern_cursor_count_ += !cursor.read().pattern.empty();
    offset_count_ += is_committed_offset(topic, name);
    name_bytes_ += name.size();
    metadata_bytes_ += cursor.metadata.size();
    Tally& slots = is_committed_offset(topic, name) ? tallies_.offsets : tallies_.cursors;
    slots.add(cursor.owner);
    tallies_.metadata_bytes.add(cursor.owner, cursor.metadata.size());
    stored->second = std::move(cursor);
    stored->second.metadata.shrink_to_fit();  // the assignment may have kept a larger buffer
}

void RetentionState::count_removal(TopicId topic, std::string_view name, const Cursor& cursor) {
    --cursor_count_;
    pattern_cursor_count_ -= !cursor.read().pattern.empty();
    offset_count_ -= is_committed_offset(topic, name);
    name_bytes_ -= name.size();
    metadata_bytes_ -= cursor.metadata.size();
    Tally& slots = is_committed_offset(topic, name) ? tallies_.offsets : tallies_.cursors;
    slots.subtract(cursor.owner);
    tallies_.metadata_bytes.subtract(cursor.owner, cursor.metadata.size());
}

void RetentionState::remove_cursor(TopicId topic, const std::string& name, ChangeId id) {
    cursor_removed_by_ = std::max(cursor_removed_by_, id);
    CursorMap& owner = cursors_.at(topic);
    count_removal(topic, name, owner.extract(name).mapped());
    if (owner.empty()) cursors_.erase(topic);
}

void RetentionState::remove_cursors_of(TopicId topic) {
    for (const auto& [name, cursor] : cursors(topic)) count_removal(topic, name, cursor);
    cursors_.erase(topic);
}

uint64_t RetentionState::record_deletions(std::vector<DeletedTopic> topics) {
    std::ranges::sort(topics, {}, &DeletedTopic::name);
    uint64_t comparisons = 0;
    for (const DeletedTopic& topic : topics) comparisons += deleted_topics_.add(topic);
    const uint64_t summary_work = comparisons / kMatchesPerWork;
    if (topics.empty() || pattern_cursor_count_ == 0) return summary_work;
    // Each distinct pattern visits only the names that start with its literal, and a name has at most 256 prefixes.
    std::map<std::string, Lsn> ends;
    uint64_t matches = 0;
    const auto find_end = [&](const Pattern& pattern) {
        Lsn end{};
        auto topic = std::ranges::lower_bound(topics, pattern.literal(), std::less<>(), &DeletedTopic::name);
        for (; topic != topics.end() && topic->name.starts_with(pattern.literal()); ++topic, ++matches)
            if (pattern.covers(topic->name)) end = std::max(end, topic->end);
        return end;
    };
    for (auto& [name, cursor] : cursors_.at(kNoTopic)) {
        if (!cursor.pattern_read) continue;
        const auto [known, is_new] = ends.try_emplace(cursor.read().pattern);
        if (is_new) known->second = find_end(Pattern::parse(cursor.read().pattern).value());
        if (!cursor.would_lose(known->second)) continue;
        PatternRead read = cursor.read();
        if (!cursor.has_loss()) read.loss.deleted_at = topics.front().deleted_at;
        read.loss.end = std::max(read.loss.end, known->second);
        cursor.pattern_read = std::make_shared<const PatternRead>(std::move(read));
    }
    return summary_work + (cursors().size() + ends.size()) * kPatternCursorWork + matches / kMatchesPerWork;
}

/// The state does not know which positions of a topic were trimmed, so a topic's cursor may be set to any of them.
Rejection RetentionState::apply_change(const EntryHeader& header, const pb::Command& command,
                                       const TopicTable& topics) {
    const pb::CursorChange& change = command.request().change_cursor();
    const ChangeId id = change_id_of(header, command);
    const std::string& name = change.name();
    const Scope scope(TopicId{change.topic()});
    const Position position{change.lsn()};
    if (name.empty() || name.size() > kCursorNameBytesMax) return Rejection::malformed;
    const Position end = end_of(scope, Lsn{header.lsn_first}, topics);
    if (end == Position{}) return Rejection::no_topic;
    const Cursor* existing = find_cursor(scope.id(), name);
    if (change.op() == pb::CursorChange::REMOVE) {
        if (existing == nullptr) return Rejection::not_found;
        remove_cursor(scope.id(), name, id);
        return Rejection::none;
    }
    const bool is_set = change.op() == pb::CursorChange::SET;
    if (!is_well_formed(change)) return Rejection::malformed;
    const std::string_view pattern = change.pattern();
    const bool advances_existing = !is_set && existing != nullptr;
    if (advances_existing && existing->read().pattern != pattern) return Rejection::other_pattern;
    const Position first = scope.is_topic() || !pattern.empty() ? Position{1} : as_position(trim_point_);
    // Ignore an outdated advance, which comes from a slower consumer or is a delayed request.
    if (advances_existing && position < first && position <= existing->position) return Rejection::none;
    if (position < first) return Rejection::trimmed;
    if (is_set && change.hold() && as_lsn(position) < gapless_lsn()) return Rejection::trimmed;
    if (position > end) return Rejection::beyond_end;
    const bool is_offset = is_committed_offset(scope.id(), name);
    if (const Rejection room = check_room(!is_offset, is_offset, limits_.cursors_max);
        existing == nullptr && room != Rejection::none)
        return room;
    Cursor cursor{position, is_set && change.hold(), is_set && change.hold() ? change.hold_bytes_max() : 0};
    if (advances_existing)
        cursor = {.position = std::max(existing->position, position),
                  .hold = existing->hold,
                  .hold_bytes_max = existing->hold_bytes_max};
    cursor.updated_ms = LogTime{header.timestamp_ms};
    cursor.changed_by = id;
    cursor.owner = owner_after_write(existing, 0, command.owner());
    if (!pattern.empty()) {
        cursor.pattern_read = change_read(existing != nullptr ? existing->read() : PatternRead{}, change,
                                          as_lsn(cursor.position), as_lsn(end));
        if (!cursor.pattern_read) return Rejection::unread_deleted;
    }
    put_cursor(scope.id(), name, std::move(cursor));
    return Rejection::none;
}

/// Applies `commit` atomically. If the commit is rejected, no cursor changes.
Rejection RetentionState::apply_commit(const EntryHeader& header, const pb::Command& command,
                                       const TopicTable& topics) {
    const pb::CommitOffsets& commit = command.request().commit_offsets();
    const ChangeId id = change_id_of(header, command);
    const std::string& name = commit.name();
    if (!name.starts_with(kGroupCursorPrefix) || name.size() > kCursorNameBytesMax) return Rejection::malformed;
    std::map<TopicId, Cursor> changes;
    for (const pb::CommitOffsets::Cursor& change : commit.cursors())
        if (const TopicId topic{change.topic()}; topic == kNoTopic || topics.find(topic) != nullptr)
            changes[topic] = {.position = Position{change.lsn()},
                              .updated_ms = LogTime{header.timestamp_ms},
                              .changed_by = id,
                              .negative_offset = change.negative_offset(),
                              .metadata = change.lsn() != 0 ? change.metadata() : ""};
    uint64_t new_cursors = 0, new_offsets = 0, metadata_bytes = metadata_bytes_;
    for (const auto& [topic, cursor] : changes) {
        const Cursor* existing = find_cursor(topic, name);
        if (existing != nullptr && existing->hold) return Rejection::held;
        if (cursor.metadata.size() > kCommitMetadataBytesMax) return Rejection::malformed;
        const bool is_new = existing == nullptr && cursor.position != Position{};
        if (is_committed_offset(topic, name))
            new_offsets += is_new;
        else
            new_cursors += is_new;
        metadata_bytes += cursor.metadata.size() - (existing != nullptr ? existing->metadata.size() : 0);
    }
    if (const Rejection room = check_room(new_cursors, new_offsets, limits_.consumer_cursors_max());
        room != Rejection::none)
        return room;
    if (metadata_bytes > limits_.metadata_bytes_max) return Rejection::metadata_full;
    for (auto& [topic, cursor] : changes) {
        cursor.owner = owner_after_write(find_cursor(topic, name), cursor.metadata.size(), command.owner());
        if (cursor.position != Position{})
            put_cursor(topic, name, std::move(cursor));
        else if (find_cursor(topic, name) != nullptr)
            remove_cursor(topic, name, id);
    }
    return Rejection::none;
}

const Checkpoint* RetentionState::latest_checkpoint() const {
    const Checkpoint* newest = nullptr;
    for (const auto& [id, checkpoint] : checkpoints_)
        if (checkpoint.is_complete() && (newest == nullptr || checkpoint.upto > newest->upto)) newest = &checkpoint;
    return newest;
}

Rejection RetentionState::check_checkpoint_lsn(const EntryHeader& header, Lsn upto) const {
    if (raw(upto) >= header.lsn_first) return Rejection::beyond_end;
    if (is_checkpoint_obsolete(upto, gapless_lsn())) return Rejection::trimmed;
    const Checkpoint* before = latest_checkpoint();
    return before != nullptr && upto <= before->upto ? Rejection::stale_checkpoint : Rejection::none;
}

uint64_t RetentionState::checkpoint_id_of(const pb::CheckpointChunk& chunk) const {
    for (const auto& [id, checkpoint] : checkpoints_)
        if (raw(checkpoint.upto) == chunk.upto() && checkpoint.size == chunk.size() &&
            as_text(ByteView(checkpoint.sha256)) == chunk.sha256())
            return id;
    return 0;
}

void RetentionState::begin_upload(uint64_t id, const pb::CheckpointChunk& chunk, std::vector<uint64_t>& dropped) {
    if (uploads_ >= limits_.uploads_max) {
        const std::pair<const uint64_t, Checkpoint>* oldest = nullptr;
        for (const auto& item : checkpoints_)
            if (!item.second.is_complete() &&
                (oldest == nullptr || item.second.touched_bytes < oldest->second.touched_bytes))
                oldest = &item;
        drop_checkpoint(oldest->first, dropped);
    }
    ++uploads_;
    Checkpoint& added = checkpoints_[id];
    added.upto = Lsn{chunk.upto()};
    added.size = chunk.size();
    std::memcpy(added.sha256.data(), chunk.sha256().data(), added.sha256.size());
}

RetentionResult RetentionState::put_chunk(const EntryHeader& header, const pb::CheckpointChunk& chunk,
                                          uint64_t bytes_total) {
    if (!is_well_formed(chunk)) return rejected(Rejection::malformed);
    const uint64_t bytes = chunk.data().size();
    uint64_t id = checkpoint_id_of(chunk);
    const uint64_t received = id == 0 ? 0 : checkpoints_.at(id).received, end = chunk.offset() + bytes;
    // A retry of a chunk that was already received succeeds without any effect.
    if (id != 0 && end <= received) return {};
    if (chunk.offset() > received) return rejected(id == 0 ? Rejection::not_found : Rejection::chunk_gap);
    const bool last = end == chunk.size();
    if (id == 0 || last)
        if (const Rejection rejection = check_checkpoint_lsn(header, Lsn{chunk.upto()}); rejection != Rejection::none)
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
    if (checkpoints_.size() - uploads_ <= limits_.checkpoints_max) return effects;
    const std::pair<const uint64_t, Checkpoint>* lowest = nullptr;
    for (const auto& item : checkpoints_)
        if (item.second.is_complete() && (lowest == nullptr || item.second.upto < lowest->second.upto)) lowest = &item;
    drop_checkpoint(lowest->first, effects.dropped);
    return effects;
}

void RetentionState::drop_stale_uploads(uint64_t bytes_total, std::vector<uint64_t>& dropped) {
    for (const auto& [id, checkpoint] : checkpoints_)
        if (!checkpoint.is_complete() && bytes_total - checkpoint.touched_bytes > limits_.upload_idle_bytes_max)
            dropped.push_back(id);
    std::vector<uint64_t> stale = std::exchange(dropped, {});
    for (uint64_t id : stale) drop_checkpoint(id, dropped);
}

void RetentionState::drop_checkpoint(uint64_t id, std::vector<uint64_t>& dropped) {
    auto found = checkpoints_.find(id);
    if (!found->second.is_complete()) --uploads_;
    checkpoints_.erase(found);
    dropped.push_back(id);
}

void RetentionState::turn_policy_off() {
    policy_ = {};
    policy_changed_by_ = cursor_removed_by_ = {};
}

void RetentionState::cut_off(Index last) {
    RetentionState earlier(limits_, trim_point_);
    earlier.advanced_to_ = advanced_to_;
    earlier.policy_ = policy_;
    earlier.policy_changed_by_ = policy_changed_by_;
    earlier.cursor_removed_by_ = cursor_removed_by_;
    for (const auto& [id, checkpoint] : checkpoints_)
        if (checkpoint.is_complete() && checkpoint.committed <= last) earlier.checkpoints_.emplace(id, checkpoint);
    *this = std::move(earlier);
}

uint64_t RetentionState::memory_bytes() const {
    uint64_t pattern_bytes = pattern_cursor_count_ * kPatternReadBytes;
    for (const auto& [name, cursor] : cursors()) pattern_bytes += cursor.read().pattern.size();
    return cursor_count_ * (sizeof(Cursor) + kNodeBytes) + cursors_.size() * kNodeBytes + name_bytes_ + pattern_bytes +
           metadata_bytes_ + checkpoints_.size() * (sizeof(Checkpoint) + kNodeBytes) + deleted_topics_.memory_bytes();
}

uint64_t RetentionState::memory_bytes_max(const RetentionLimits& limits) {
    // A cursor of a topic may need a node for that topic, and only the other cursors can have a pattern.
    constexpr uint64_t kCursor = sizeof(Cursor) + kNodeBytes + kCursorNameBytesMax +
                                 std::max<uint64_t>(kNodeBytes, kPatternReadBytes + kTopicNameBytesMax);
    constexpr uint64_t kOffset = sizeof(Cursor) + 2 * kNodeBytes + kCursorNameBytesMax;
    return limits.cursors_max * kCursor + limits.offsets_max * kOffset + limits.metadata_bytes_max +
           (limits.checkpoints_max + limits.uploads_max) * (sizeof(Checkpoint) + kNodeBytes) +
           DeletedTopics::memory_bytes_max() + (64u << 10);
}

// Serialization. The store's contents are untrusted: invalid values are treated as corruption, and the state
// is then rebuilt.

void RetentionState::encode_into(StoreBatch& content) const {
    content.keys[std::string(kRetentionKey)] = encode_retention_record(
        {raw(trim_point_), policy_.bytes, policy_.age_ms, policy_.records, policy_changed_by_, cursor_removed_by_,
         raw(advanced_to_.first), raw(advanced_to_.lsn), advanced_to_.number});
    for (const auto& [id, checkpoint] : checkpoints_)
        content.keys[state_key(kCheckpointKeys, id)] = encode_checkpoint_record(record_of(checkpoint));
    if (std::string deleted = deleted_topics_.encode(); !deleted.empty())
        content.keys[std::string(kDeletedTopicsKey)] = std::move(deleted);
}

std::string RetentionState::encode_cursors(StoreBatch& content, std::string_view from, uint64_t count) const {
    const CursorKey first = parse_cursor_key(from).value_or(CursorKey{});
    for (auto entry = cursors_.lower_bound(first.topic); entry != cursors_.end(); ++entry) {
        const auto& [topic, named] = *entry;
        for (auto at = topic == first.topic ? named.lower_bound(first.name) : named.begin(); at != named.end(); ++at) {
            const auto& [name, cursor] = *at;
            if (count == 0) return cursor_key(name, topic);
            --count;
            content.keys[cursor_key(name, topic)] =
                encode_cursor_record(record_of(cursor), cursor.metadata, cursor.owner);
            if (cursor.read().pattern.empty()) continue;
            const std::string_view loss = as_text(std::as_bytes(std::span(&cursor.read().accepted_loss, 1)));
            content.keys[std::string(kCursorPatternPrefix) + name] = std::string(loss) + cursor.read().pattern;
            if (cursor.has_loss())
                content.keys[std::string(kCursorLossPrefix) + name] =
                    as_text(std::as_bytes(std::span(&cursor.read().loss, 1)));
        }
    }
    return {};
}

bool RetentionState::owns_key(std::string_view key) {
    return key == kRetentionKey || parse_cursor_key(key) || key.starts_with(kCursorPatternPrefix) ||
           key == kDeletedTopicsKey || key.starts_with(kCursorLossPrefix) || parse_state_key(key, kCheckpointKeys);
}

/// Relies on the key of a cursor sorting before the key of its pattern.
bool RetentionState::decode_pattern(std::string_view name, std::string_view value) {
    if (find_cursor(kNoTopic, name) == nullptr) return false;
    Cursor& cursor = cursors_.at(kNoTopic).find(name)->second;
    ByteReader reader(as_bytes(value));
    const Lsn accepted_loss = reader.get<Lsn>();
    cursor.pattern_read =
        std::make_shared<const PatternRead>(PatternRead{std::string(as_text(reader.remaining())), accepted_loss});
    ++pattern_cursor_count_;
    return !cursor.hold && Scope(cursor.read().pattern).is_pattern() && Pattern::parse(cursor.read().pattern);
}

/// Relies on the key of a cursor's pattern sorting before the key of its loss.
bool RetentionState::decode_loss(std::string_view name, std::string_view value) {
    if (find_cursor(kNoTopic, name) == nullptr) return false;
    Cursor& cursor = cursors_.at(kNoTopic).find(name)->second;
    ByteReader reader(as_bytes(value));
    PatternRead read = cursor.read();
    read.loss = reader.get<DeletionLoss>();
    cursor.pattern_read = std::make_shared<const PatternRead>(std::move(read));
    return reader.is_at_end() && !cursor.read().pattern.empty() && cursor.would_lose(cursor.read().loss.end);
}

bool RetentionState::decode_entry(std::string_view key, std::string_view value) {
    if (key == kRetentionKey) {
        auto record = decode_retention_record(value);
        if (!record) return false;
        trim_point_ = Lsn{record->first_lsn};
        advanced_to_ = {Index{record->gapless_first}, Lsn{record->gapless_lsn}, record->gapless_number};
        policy_ = {record->bytes, record->age_ms, record->records};
        policy_changed_by_ = record->policy_changed_by;
        cursor_removed_by_ = record->cursor_removed_by;
        return true;
    }
    if (key.starts_with(kCursorPatternPrefix)) return decode_pattern(key.substr(kCursorPatternPrefix.size()), value);
    if (key.starts_with(kCursorLossPrefix)) return decode_loss(key.substr(kCursorLossPrefix.size()), value);
    if (key == kDeletedTopicsKey) return deleted_topics_.decode(value);
    if (auto parsed = parse_cursor_key(key)) {
        auto record = decode_cursor_record(value);
        const CursorSuffix suffix = cursor_suffix_of(value);
        const auto [name, topic] = *parsed;
        const bool has_valid_name = !name.empty() && name.size() <= kCursorNameBytesMax;
        if (!record || !has_valid_name || find_cursor(topic, name) != nullptr) return false;
        put_cursor(topic, name,
                   {Position{record->lsn},
                    record->hold != 0,
                    record->hold_bytes_max,
                    LogTime{record->updated_ms},
                    record->changed_by,
                    record->negative_offset,
                    {},
                    std::string(suffix.metadata),
                    suffix.owner});
        return topic == kNoTopic || record->hold == 0;
    }
    if (auto id = parse_state_key(key, kCheckpointKeys)) {
        auto record = decode_checkpoint_record(value);
        if (!record || *id == 0) return false;
        Checkpoint checkpoint{
            Lsn{record->upto},        record->size,          record->received,           record->sha256,
            Index{record->committed}, record->touched_bytes, LogTime{record->touched_ms}};
        uploads_ += !checkpoint.is_complete();
        return checkpoints_.emplace(*id, checkpoint).second;
    }
    return false;
}

bool RetentionState::is_consistent(const LogPoint& applied, uint64_t bytes_total, const TopicTable& topics) const {
    if (trim_point_ == Lsn{} || gapless_lsn() > applied.lsn_next) return false;
    if (advanced_to_.first > applied.index + 1) return false;
    if (deleted_topics_.last_index() > applied.index) return false;
    if (!is_within_limits()) return false;
    for (const auto& [id, named] : cursors_) {
        const Position end = end_of(Scope(id), applied.lsn_next, topics);
        // A consumer group may commit an offset beyond the end, but only in a topic that exists.
        for (const auto& [name, cursor] : named)
            if (cursor.position > end && (end == Position{} || !name.starts_with(kGroupCursorPrefix))) return false;
    }
    for (const auto& [id, checkpoint] : checkpoints_) {
        const Index last = checkpoint.is_complete() ? checkpoint.committed : Index{id};
        if (id > raw(last) || last > applied.index || checkpoint.touched_bytes > bytes_total) return false;
        if (checkpoint.upto >= applied.lsn_next || is_checkpoint_obsolete(checkpoint.upto, gapless_lsn())) return false;
        if (checkpoint.received > checkpoint.size || Index{id} < advanced_to_.first) return false;
        if (checkpoint.is_complete() && checkpoint.received != checkpoint.size) return false;
    }
    return true;
}

bool RetentionState::is_within_limits() const {
    if (cursor_count_ - offset_count_ > limits_.cursors_max || offset_count_ > limits_.offsets_max) return false;
    if (metadata_bytes_ > limits_.metadata_bytes_max) return false;
    return uploads_ <= limits_.uploads_max && checkpoints_.size() - uploads_ <= limits_.checkpoints_max;
}

bool RetentionState::check_invariants() const {
    CHECK(is_within_limits());
    CHECK(pattern_cursor_count_ <= cursors().size());
    CHECK(cursors().size() + offset_count_ <= cursor_count_);
    CHECK(cursors_.size() <= cursor_count_ && cursor_count_ <= name_bytes_);
    CHECK(tallies_.offsets.amounts().empty() == (offset_count_ == 0));
    CHECK(tallies_.metadata_bytes.amounts().empty() == (metadata_bytes_ == 0));
    if (cursors_.empty()) CHECK(name_bytes_ == 0 && metadata_bytes_ == 0);
    uint64_t incomplete = 0;
    for (const auto& [id, checkpoint] : checkpoints_) {
        CHECK(!is_checkpoint_obsolete(checkpoint.upto, gapless_lsn()));
        incomplete += !checkpoint.is_complete();
    }
    CHECK_EQ(incomplete, uploads_);
    return true;
}

}  // namespace raftd::state
