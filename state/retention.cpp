#include "state/retention.h"

#include <algorithm>

#include "base/check.h"
#include "proto/control.pb.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

constexpr uint64_t kComparisonsPerWork = 4;  // in the unit of ApplyResult::work

/// Returns the mark of the archive after the archive that contains record `lsn`.
auto archive_after(const std::deque<ArchiveMark>& marks, Lsn lsn) {
    return std::ranges::upper_bound(marks, lsn, {}, &ArchiveMark::lsn_first);
}

}  // namespace

bool RetentionState::is_affected_by(const pb::Request& request) const {
    return checkpoints_.has_uploads() || request.has_trim() || request.has_change_retention() ||
           request.has_change_cursor() || request.has_commit_offsets() || request.has_put_checkpoint() ||
           request.has_delete_checkpoint() || request.keep().has_advance();
}

RetentionResult RetentionState::apply(const EntryHeader& header, const pb::Command& command,
                                      const ArchiveBounds& archives, const LogPoint& end, const TopicTable& topics,
                                      uint32_t feature_level) {
    const pb::Request& request = command.request();
    const uint64_t bytes_total = archives.bytes_total();

    // Any entry can make an upload stale, because its idle time is measured in bytes of log.
    std::vector<uint64_t> stale;
    if (checkpoints_.has_uploads()) checkpoints_.drop_stale_uploads(bytes_total, stale);

    RetentionResult effects;
    if (request.has_trim()) {
        TrimTarget trim{static_cast<TrimReason>(command.trim_reason()), Lsn{request.trim().before()}};
        // A trim that the policy has caused goes no further than the current policy allows, because the policy may have
        // been loosened since the leader proposed the trim. The leader's cutoff time is valid only if the age limit has
        // not been raised.
        const LogTime expired_before{policy_.age_ms <= command.age_ms() ? command.expired_before_ms() : 0};
        if (trim.reason != TrimReason::requested)
            trim.before = std::min(trim.before, policy_trim_target(archives, end, expired_before).before);
        effects = this->trim(trim, archives, end.lsn_next);
    } else if (request.has_change_retention()) {
        change_policy(request.change_retention());
        policy_changed_by_ = change_id_of(header, command);
    } else if (request.has_change_cursor()) {
        const Lsn accepted_loss_max = feature_level >= kLossStampsLevel ? loss_stamps_.latest() : Lsn{header.lsn_first};
        const CursorBounds bounds{trim_point_, gapless_lsn(), accepted_loss_max};
        effects.rejection = cursors_.apply_change(header, command, topics, bounds);
    } else if (request.has_commit_offsets()) {
        effects.rejection = cursors_.apply_commit(header, command, topics);
    } else if (request.has_put_checkpoint()) {
        effects = checkpoints_.put_chunk(header, request.put_checkpoint(), bytes_total, gapless_lsn());
    } else if (request.has_delete_checkpoint()) {
        effects = checkpoints_.remove(request.delete_checkpoint());
    } else if (request.keep().has_advance()) {
        effects = advance(Index{request.keep().advance().first()}, archives);
    }

    effects.dropped.insert(effects.dropped.begin(), stale.begin(), stale.end());
    return effects;
}

uint64_t RetentionState::delete_topics(std::span<const TopicId> ids, std::vector<DeletedTopic> with_records) {
    // CursorTable::record_losses() searches the topics by name.
    std::ranges::sort(with_records, {}, &DeletedTopic::name);
    uint64_t comparisons = 0;
    for (const DeletedTopic& topic : with_records) comparisons += deleted_topics_.add(topic);

    const uint64_t loss_work = cursors_.record_losses(with_records);
    for (TopicId id : ids) cursors_.remove_all_of(id);
    return comparisons / kComparisonsPerWork + loss_work + loss_stamps_.remove(ids);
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
    for (const auto& [id, checkpoint] : checkpoints_.all())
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

    // The size limit applies only once the log has reached that size.
    if (policy_.bytes != 0) {
        const ArchiveMark& mark = size_limit_mark(archives, policy_.bytes, Counted::default_age);
        if (counted_bytes(mark, archives, Counted::default_age) >= policy_.bytes) log.beyond_bytes = mark.lsn_first;
    }

    // A mark has the timestamp of the preceding entry, so all earlier entries are at least that old.
    const auto is_expired = [&](LogTime time) { return time < expired_before; };
    const auto recent = std::ranges::partition_point(archives.marks(), is_expired, &ArchiveMark::timestamp_ms);
    if (recent != archives.marks().begin()) log.beyond_age = std::prev(recent)->lsn_first;
    // If even the newest entry has expired, so has the open archive.
    if (is_expired(end.timestamp_ms)) log.beyond_age = end.lsn_next;

    return policy_.trim_target(log);
}

TrimLimit RetentionState::trim_limit(const ArchiveBounds& archives, Lsn lsn_next) const {
    TrimLimit limit{lsn_next, {}};
    for (const auto& [name, cursor] : cursors_.of_log())
        if (cursor.hold) limit.respect({name, cursor.held_from(), is_hold_exceeded(cursor, archives)});
    return limit;
}

RetentionResult RetentionState::trim(const TrimTarget& target, const ArchiveBounds& archives, Lsn lsn_next) {
    RetentionResult effects;
    effects.reason = target.reason;

    // A hold shortens the trim, but does not make it fail.
    TrimLimit limit = this->trim_limit(archives, lsn_next);
    if (limit.lsn < target.before) effects.limit = limit;
    const Lsn first = std::min(target.before, limit.lsn);

    // Report the holds that this trim overrides because they have exceeded their limits.
    for (const auto& [name, cursor] : cursors_.of_log()) {
        const bool is_passed_now = cursor.held_from() >= gapless_lsn() && cursor.held_from() < first;
        if (is_passed_now && is_hold_exceeded(cursor, archives)) effects.exceeded_holds.push_back(name);
    }

    // The trim point never moves back.
    if (first <= trim_point_) return effects;
    trim_point_ = first;
    effects.trimmed_to = first;
    checkpoints_.drop_passed(gapless_lsn(), advanced_to_.first, effects.dropped);
    return effects;
}

Advance RetentionState::plan_advance(Index first, const ArchiveBounds& archives) const {
    // The target must be an archive boundary. If no known boundary is early enough, the points stay where they are.
    Advance advance{archives.find_mark(first).boundary()};
    if (advance.to.first > first) return {advanced_to_};

    // Moves the target back to the last boundary that keeps the record `lsn` and the entry `index`.
    const auto stop_before = [&](Lsn lsn, Index index) {
        const auto after = archive_after(archives.marks(), lsn);
        const Index start = after == archives.marks().begin() ? Index{} : std::prev(after)->first;
        advance = {archives.find_mark(std::min({start, index, advance.to.first})).boundary()};
    };

    // Holds, uploads and the latest checkpoint need the complete log. Each can only move the target back, so the last
    // one to do so is the earliest obstacle.
    const TrimLimit held = trim_limit(archives, advance.to.lsn);
    if (held.lsn < advance.to.lsn) {
        stop_before(held.lsn, first);
        advance.hold = held.cursor;
    }
    for (const auto& [id, checkpoint] : checkpoints_.all()) {
        if (!checkpoints_.is_in_the_way(id, advance.to)) continue;
        stop_before(checkpoint.upto + 1, Index{id});
        advance.checkpoint = id;
    }

    // The gapless points only rise.
    if (advance.to.first <= gapless_index(archives)) advance.to = advanced_to_;
    return advance;
}

RetentionResult RetentionState::advance(Index first, const ArchiveBounds& archives) {
    RetentionResult effects;
    const Boundary to = plan_advance(first, archives).to;
    if (to == advanced_to_) return effects;

    // plan_advance() respects every hold that is within its limit, so a hold that is passed here has exceeded its
    // limit.
    for (const auto& [name, cursor] : cursors_.of_log()) {
        const bool is_passed_now = cursor.held_from() >= gapless_lsn() && cursor.held_from() < to.lsn;
        if (cursor.hold && is_passed_now) effects.exceeded_holds.push_back(name);
    }

    advanced_to_ = to;
    effects.has_advanced = true;
    checkpoints_.drop_passed(gapless_lsn(), advanced_to_.first, effects.dropped);
    return effects;
}

Index RetentionState::trim_index(const ArchiveBounds& archives) const {
    const auto& marks = archives.marks();
    auto after = archive_after(marks, trim_point_);
    Index first = after == marks.begin() ? after->first : std::prev(after)->first;

    // A checkpoint's entries must be kept even if they share an archive with trimmed records.
    return checkpoints_.all().empty() ? first : std::min(first, Index{checkpoints_.all().begin()->first});
}

void RetentionState::change_policy(const pb::RetentionChange& change) {
    if (change.has_bytes()) policy_.bytes = change.bytes();
    if (change.has_age_ms()) policy_.age_ms = change.age_ms();
    if (change.has_records()) policy_.records = change.records();
}

void RetentionState::turn_policy_off() {
    policy_ = {};
    policy_changed_by_ = {};
    cursors_.set_removed_by({});
}

void RetentionState::cut_off(Index last) {
    cursors_.clear();
    checkpoints_.cut_off(last);
    deleted_topics_ = {};
    loss_stamps_.cut_off(last);
}

uint64_t RetentionState::memory_bytes() const {
    return cursors_.memory_bytes() + checkpoints_.memory_bytes() + deleted_topics_.memory_bytes() +
           loss_stamps_.memory_bytes();
}

uint64_t RetentionState::memory_bytes_max(const RetentionLimits& limits) {
    return CursorTable::memory_bytes_max(limits) + CheckpointCatalog::memory_bytes_max(limits) +
           DeletedTopics::memory_bytes_max() + (64u << 10);
}

// Serialization. The store's contents are untrusted: invalid values are treated as corruption, and the state
// is then rebuilt.

void RetentionState::encode_into(StoreBatch& content) const {
    content.keys[std::string(kRetentionKey)] = encode_retention_record(
        {raw(trim_point_), policy_.bytes, policy_.age_ms, policy_.records, policy_changed_by_, cursors_.removed_by(),
         raw(advanced_to_.first), raw(advanced_to_.lsn), advanced_to_.number});
    checkpoints_.encode_into(content);
    loss_stamps_.encode_into(content);
    if (std::string deleted = deleted_topics_.encode(); !deleted.empty())
        content.keys[std::string(kDeletedTopicsKey)] = std::move(deleted);
}

bool RetentionState::owns_key(std::string_view key) {
    return key == kRetentionKey || key == kDeletedTopicsKey || CursorTable::owns_key(key) ||
           key == kCheckpointNameKey || parse_state_key(key, kCheckpointKeys) || LossStamps::owns_key(key);
}

bool RetentionState::decode_entry(std::string_view key, std::string_view value) {
    if (key == kRetentionKey) {
        auto record = decode_retention_record(value);
        if (!record) return false;
        trim_point_ = Lsn{record->first_lsn};
        advanced_to_ = {Index{record->gapless_first}, Lsn{record->gapless_lsn}, record->gapless_number};
        policy_ = {record->bytes, record->age_ms, record->records};
        policy_changed_by_ = record->policy_changed_by;
        cursors_.set_removed_by(record->cursor_removed_by);
        return true;
    }

    if (key == kDeletedTopicsKey) return deleted_topics_.decode(value);
    if (LossStamps::owns_key(key)) return loss_stamps_.decode_entry(key, value);
    if (key == kCheckpointNameKey) return checkpoints_.decode_name(value);
    if (auto id = parse_state_key(key, kCheckpointKeys)) return checkpoints_.decode(*id, value);
    return cursors_.decode_entry(key, value);
}

bool RetentionState::is_consistent(const LogPoint& applied, uint64_t bytes_total, const TopicTable& topics) const {
    if (trim_point_ == Lsn{} || gapless_lsn() > applied.lsn_next) return false;
    if (advanced_to_.first > applied.index + 1) return false;
    if (deleted_topics_.last_index() > applied.index) return false;

    for (const auto& [id, checkpoint] : checkpoints_.all())
        if (is_checkpoint_obsolete(checkpoint.upto, gapless_lsn()) || Index{id} < advanced_to_.first) return false;
    return cursors_.is_consistent(applied.lsn_next, topics) && checkpoints_.is_consistent(applied, bytes_total);
}

bool RetentionState::check_invariants() const {
    CHECK(cursors_.check_invariants());
    CHECK(checkpoints_.check_invariants());
    for (const auto& [id, checkpoint] : checkpoints_.all())
        CHECK(!is_checkpoint_obsolete(checkpoint.upto, gapless_lsn()));
    return true;
}

}  // namespace raftd::state
