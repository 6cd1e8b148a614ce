#include "state/cursor_table.h"

#include "base/check.h"
#include "base/codec.h"
#include "base/pattern.h"
#include "proto/control.pb.h"
#include "state/state_format.h"

namespace raftd::state {
namespace {

using Rejection = RetentionResult::Rejection;

constexpr uint64_t kPatternReadBytes = sizeof(PatternRead) + 32;  // with the shared pointer's counts
// Costs in the unit of ApplyResult::work.
constexpr uint64_t kPatternCursorWork = 6, kMatchesPerWork = 4;

CursorRecord record_of(const Cursor& cursor) {
    return {raw(cursor.position), cursor.hold_bytes_max, raw(cursor.updated_ms), cursor.hold, 0,
            cursor.changed_by,    cursor.negative_offset};
}

/// Omits a stamp that equals the end, which keeps the format of the levels without stamps.
std::string encode_loss(const DeletionLoss& loss) {
    ByteWriter writer;
    writer.put(loss.deleted_at);
    writer.put(loss.end);
    if (loss.stamp != loss.end) writer.put(loss.stamp);
    return std::string(as_text(writer.view()));
}

/// Returns true if `change` sets or advances a cursor, and has a hold or a pattern only where one is allowed.
bool is_well_formed(const pb::CursorChange& change) {
    if (change.op() != pb::CursorChange::SET && change.op() != pb::CursorChange::ADVANCE) return false;
    const std::string_view pattern = change.pattern();
    if (Scope(TopicId{change.topic()}).is_topic()) return !change.hold() && pattern.empty();
    if (pattern.empty()) return true;
    return !change.hold() && Scope(pattern).is_pattern() && Pattern::parse(pattern).has_value();
}

/// Returns what the cursor of a pattern stores once `change` has moved it from `previous` to `next`. Returns nullptr if
/// the change is an advance that passes lost records, although its sender has not checked for deletions.
std::shared_ptr<const PatternRead> change_read(const PatternRead& previous, const pb::CursorChange& change, Lsn next,
                                               Lsn accepted_loss_max) {
    // An advance can only raise the loss that the reader accepts, whereas a set replaces it.
    const bool is_set = change.op() == pb::CursorChange::SET;
    PatternRead read{change.pattern(), std::min(Lsn{change.accepted_loss()}, accepted_loss_max)};
    if (!is_set) read.accepted_loss = std::max(read.accepted_loss, previous.accepted_loss);

    // A set discards the recorded loss if it accepts that deletion or changes the pattern. Otherwise the loss stays
    // until the reader accepts it or moves past it. An advance without `as_of` comes from a client that cannot have
    // noticed the deletion, so it may not move past the loss.
    const bool starts_afresh =
        is_set && (Index{change.as_of()} >= previous.loss.deleted_at || read.pattern != previous.pattern);
    if (!starts_afresh && previous.loss.stamp > read.accepted_loss) {
        if (previous.loss.end > next)
            read.loss = previous.loss;
        else if (!is_set && change.as_of() == 0)
            return nullptr;
    }

    return std::make_shared<const PatternRead>(std::move(read));
}

/// Finds what the readers of patterns lose with the topics of one deletion, which must be in order of name.
class LossFinder {
public:
    explicit LossFinder(std::span<const DeletedTopic> topics) : topics_(topics) {}

    /// Returns the loss of the topics that the pattern of a cursor covers.
    Loss find(std::string_view pattern) {
        // The pattern is `PREFIX*` or `NAME@*`. Parsing it would cost more than the search, which usually finds
        // nothing.
        const bool is_exact = pattern.ends_with("@*");
        const std::string_view literal = pattern.substr(0, pattern.size() - (is_exact ? 2 : 1));
        const auto has_literal = [&](const DeletedTopic& topic) { return topic.name.starts_with(literal); };
        const auto first = std::ranges::lower_bound(topics_, literal, std::less<>(), &DeletedTopic::name);
        if (first == topics_.end() || !has_literal(*first)) return {};

        // Each distinct pattern visits only the names that start with its literal, and a name has at most 256 prefixes.
        const auto [known, is_new] = losses_.try_emplace({first - topics_.begin(), literal.size(), is_exact});
        Loss& loss = known->second;
        if (!is_new) return loss;
        const std::span candidates(first, std::partition_point(first, topics_.end(), has_literal));
        matches_ += candidates.size();

        const std::optional<Pattern> exact = is_exact ? std::optional(Pattern::parse(pattern).value()) : std::nullopt;
        for (const DeletedTopic& topic : candidates)
            if (!exact || exact->covers(topic.name)) loss.extend(topic.loss());
        return loss;
    }

    /// Returns the cost of the searches that found topics, in the unit of ApplyResult::work.
    uint64_t work() const { return losses_.size() * kPatternCursorWork + matches_ / kMatchesPerWork; }

private:
    const std::span<const DeletedTopic> topics_;
    /// The first topic that starts with a literal and the literal's size identify that literal.
    std::map<std::tuple<ptrdiff_t, size_t, bool>, Loss> losses_;
    uint64_t matches_ = 0;
};

}  // namespace

const PatternRead& Cursor::read() const {
    static const PatternRead kNone{};
    return pattern_read ? *pattern_read : kNone;
}

bool can_change(const pb::CursorWriter& writer, const Cursor* cursor) {
    if (!writer.is_restricted() || cursor == nullptr) return true;
    return cursor->owner == 0 || cursor->owner == writer.id();
}

uint64_t owner_after(const pb::Command& command, const Cursor* existing, size_t metadata_bytes) {
    const pb::CursorWriter& writer = command.cursor_writer();
    if (writer.effect() == pb::CursorWriter::RELEASE) return 0;
    const uint64_t owner = owner_after_write(existing, metadata_bytes, command.owner());
    return owner == 0 && writer.effect() == pb::CursorWriter::CLAIM ? writer.id() : owner;
}

Position end_of(const Scope& scope, Lsn lsn_next, const TopicTable& topics) {
    if (!scope.is_topic()) return as_position(lsn_next);
    const TopicRecord* topic = topics.find(scope.id());
    return topic != nullptr ? topic->next_position : Position{};
}

Rejection CursorTable::apply_change(const EntryHeader& header, const pb::Command& command, const TopicTable& topics,
                                    const CursorBounds& bounds) {
    const pb::CursorChange& change = command.request().change_cursor();
    const ChangeId id = change_id_of(header, command);
    const std::string& name = change.name();
    const Scope scope(TopicId{change.topic()});
    const Position position{change.lsn()};

    if (name.empty() || name.size() > kCursorNameBytesMax) return Rejection::malformed;
    const Position end = end_of(scope, Lsn{header.lsn_first}, topics);
    if (end == Position{}) return Rejection::no_topic;
    const Cursor* existing = find(scope.id(), name);
    if (!can_change(command.cursor_writer(), existing)) return Rejection::other_owner;

    if (change.op() == pb::CursorChange::REMOVE) {
        if (existing == nullptr) return Rejection::not_found;
        remove(scope.id(), name, id);
        return Rejection::none;
    }

    // The position of a pattern's cursor says nothing about other patterns, so only a set may change the pattern.
    const bool is_set = change.op() == pb::CursorChange::SET;
    if (!is_well_formed(change)) return Rejection::malformed;
    const std::string_view pattern = change.pattern();
    const bool advances_existing = !is_set && existing != nullptr;
    if (advances_existing && existing->read().pattern != pattern) return Rejection::other_pattern;

    // The position must lie within the log or the topic. Only a cursor of the entire log has a lower limit, because
    // topics may have live records before the trim point.
    const Position first = scope.is_topic() || !pattern.empty() ? Position{1} : as_position(bounds.without_hold);
    // An advance to a trimmed position is no error if the cursor is already at least that far. It comes from a slower
    // consumer or is a delayed request.
    if (advances_existing && position < first && position <= existing->position) return Rejection::none;
    if (position < first) return Rejection::trimmed;
    // A hold promises its reader every later record, so it cannot start where the files may already omit some.
    if (is_set && change.hold() && as_lsn(position) < bounds.with_hold) return Rejection::trimmed;
    if (position > end) return Rejection::beyond_end;

    // The limits apply only to new cursors, so existing ones can move even if the table is full.
    const bool is_offset = is_committed_offset(scope.id(), name);
    if (const Rejection room = check_room(!is_offset, is_offset, limits_.cursors_max);
        existing == nullptr && room != Rejection::none)
        return room;

    // A set replaces the position and the hold. An advance keeps the hold, and never moves the cursor back.
    Cursor cursor{position, is_set && change.hold(), is_set && change.hold() ? change.hold_bytes_max() : 0};
    if (advances_existing)
        cursor = {.position = std::max(existing->position, position),
                  .hold = existing->hold,
                  .hold_bytes_max = existing->hold_bytes_max};
    cursor.updated_ms = LogTime{header.timestamp_ms};
    cursor.changed_by = id;
    cursor.owner = owner_after(command, existing, 0);

    if (!pattern.empty()) {
        cursor.pattern_read = change_read(existing != nullptr ? existing->read() : PatternRead{}, change,
                                          as_lsn(cursor.position), bounds.accepted_loss_max);
        if (!cursor.pattern_read) return Rejection::unread_deleted;
    }

    put(scope.id(), name, std::move(cursor));
    return Rejection::none;
}

Rejection CursorTable::apply_commit(const EntryHeader& header, const pb::Command& command, const TopicTable& topics) {
    const pb::CommitOffsets& commit = command.request().commit_offsets();
    const ChangeId id = change_id_of(header, command);
    const std::string& name = commit.name();
    if (!name.starts_with(kGroupCursorPrefix) || name.size() > kCursorNameBytesMax) return Rejection::malformed;

    // Collect one change for each topic, and ignore the topics that have been deleted. The position 0 removes a cursor.
    std::map<TopicId, Cursor> changes;
    for (const pb::CommitOffsets::Cursor& change : commit.cursors())
        if (const TopicId topic{change.topic()}; topic == kNoTopic || topics.find(topic) != nullptr)
            changes[topic] = {.position = Position{change.lsn()},
                              .updated_ms = LogTime{header.timestamp_ms},
                              .changed_by = id,
                              .negative_offset = change.negative_offset(),
                              .metadata = change.lsn() != 0 ? change.metadata() : ""};

    // Check all changes before making any, so that a rejected commit has no effect.
    uint64_t new_cursors = 0, new_offsets = 0, metadata_bytes = metadata_bytes_;
    for (const auto& [topic, cursor] : changes) {
        const Cursor* existing = find(topic, name);
        // Only an admin may change a cursor that has a hold.
        if (existing != nullptr && existing->hold) return Rejection::held;
        if (!can_change(command.cursor_writer(), existing)) return Rejection::other_owner;
        if (cursor.metadata.size() > kCommitMetadataBytesMax) return Rejection::malformed;
        const bool is_new = existing == nullptr && cursor.position != Position{};
        if (is_committed_offset(topic, name))
            new_offsets += is_new;
        else
            new_cursors += is_new;
        metadata_bytes += cursor.metadata.size() - (existing != nullptr ? existing->metadata.size() : 0);
    }

    // A group cannot use the cursors that are reserved for admins.
    if (const Rejection room = check_room(new_cursors, new_offsets, limits_.consumer_cursors_max());
        room != Rejection::none)
        return room;
    if (metadata_bytes > limits_.metadata_bytes_max) return Rejection::metadata_full;

    for (auto& [topic, cursor] : changes) {
        cursor.owner = owner_after(command, find(topic, name), cursor.metadata.size());
        if (cursor.position != Position{})
            put(topic, name, std::move(cursor));
        else if (find(topic, name) != nullptr)
            remove(topic, name, id);
    }
    return Rejection::none;
}

uint64_t CursorTable::record_losses(std::span<const DeletedTopic> topics) {
    if (topics.empty() || pattern_cursor_count_ == 0) return 0;

    LossFinder losses(topics);
    for (auto& [name, cursor] : cursors_.at(kNoTopic)) {
        if (!cursor.pattern_read) continue;
        const Loss loss = losses.find(cursor.read().pattern);
        if (!cursor.is_stopped_by(loss)) continue;

        // A cursor remembers the first deletion that overtook it, and the end of all records that it has lost. Copies
        // of the cursor share the PatternRead, so it is replaced instead of modified.
        PatternRead read = cursor.read();
        if (!cursor.has_loss()) read.loss.deleted_at = topics.front().deleted_at;
        read.loss.extend(loss);
        cursor.pattern_read = std::make_shared<const PatternRead>(std::move(read));
    }

    return of_log().size() * kPatternCursorWork + losses.work();
}

/// Checks that the given numbers of new cursors and new committed offsets fit.
Rejection CursorTable::check_room(uint64_t cursors, uint64_t offsets, uint64_t cursors_max) const {
    if (cursors != 0 && count_ - offset_count() + cursors > cursors_max) return Rejection::full;
    return offsets != 0 && offset_count_ + offsets > limits_.offsets_max ? Rejection::offsets_full : Rejection::none;
}

/// Creates or replaces a cursor.
void CursorTable::put(TopicId topic, std::string_view name, Cursor cursor) {
    const auto [stored, is_new] = cursors_[topic].try_emplace(std::string(name));
    if (!is_new) count_removal(topic, name, stored->second);

    ++count_;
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

void CursorTable::count_removal(TopicId topic, std::string_view name, const Cursor& cursor) {
    --count_;
    pattern_cursor_count_ -= !cursor.read().pattern.empty();
    offset_count_ -= is_committed_offset(topic, name);
    name_bytes_ -= name.size();
    metadata_bytes_ -= cursor.metadata.size();
    Tally& slots = is_committed_offset(topic, name) ? tallies_.offsets : tallies_.cursors;
    slots.subtract(cursor.owner);
    tallies_.metadata_bytes.subtract(cursor.owner, cursor.metadata.size());
}

void CursorTable::remove(TopicId topic, const std::string& name, ChangeId id) {
    removed_by_ = std::max(removed_by_, id);
    CursorMap& owner = cursors_.at(topic);
    count_removal(topic, name, owner.extract(name).mapped());
    if (owner.empty()) cursors_.erase(topic);
}

void CursorTable::remove_all_of(TopicId topic) {
    for (const auto& [name, cursor] : of(topic)) count_removal(topic, name, cursor);
    cursors_.erase(topic);
}

void CursorTable::clear() {
    CursorTable empty(limits_);
    empty.removed_by_ = removed_by_;
    *this = std::move(empty);
}

ChangeId CursorTable::changed_by(TopicId topic, std::string_view name) const {
    const Cursor* cursor = find(topic, name);
    return cursor != nullptr ? cursor->changed_by : removed_by_;
}

const CursorMap& CursorTable::of(TopicId topic) const {
    static const CursorMap kNone;
    const auto found = cursors_.find(topic);
    return found == cursors_.end() ? kNone : found->second;
}

const Cursor* CursorTable::find(TopicId topic, std::string_view name) const {
    const CursorMap& candidates = of(topic);
    const auto found = candidates.find(name);
    return found == candidates.end() ? nullptr : &found->second;
}

bool CursorTable::is_within_limits() const {
    if (count_ - offset_count_ > limits_.cursors_max || offset_count_ > limits_.offsets_max) return false;
    return metadata_bytes_ <= limits_.metadata_bytes_max;
}

bool CursorTable::check_invariants() const {
    CHECK(is_within_limits());
    CHECK(pattern_cursor_count_ <= of_log().size());
    CHECK(of_log().size() + offset_count_ <= count_);
    CHECK(cursors_.size() <= count_ && count_ <= name_bytes_);
    CHECK(tallies_.offsets.amounts().empty() == (offset_count_ == 0));
    CHECK(tallies_.metadata_bytes.amounts().empty() == (metadata_bytes_ == 0));
    if (cursors_.empty()) CHECK(name_bytes_ == 0 && metadata_bytes_ == 0);
    return true;
}

uint64_t CursorTable::memory_bytes() const {
    uint64_t pattern_bytes = pattern_cursor_count_ * kPatternReadBytes;
    for (const auto& [name, cursor] : of_log()) pattern_bytes += cursor.read().pattern.size();
    return count_ * (sizeof(Cursor) + kMapNodeBytes) + cursors_.size() * kMapNodeBytes + name_bytes_ + pattern_bytes +
           metadata_bytes_;
}

uint64_t CursorTable::memory_bytes_max(const RetentionLimits& limits) {
    // A cursor of a topic may need a node for that topic, and only the other cursors can have a pattern.
    constexpr uint64_t kCursor = sizeof(Cursor) + kMapNodeBytes + kCursorNameBytesMax +
                                 std::max<uint64_t>(kMapNodeBytes, kPatternReadBytes + kTopicNameBytesMax);
    constexpr uint64_t kOffset = sizeof(Cursor) + 2 * kMapNodeBytes + kCursorNameBytesMax;
    return limits.cursors_max * kCursor + limits.offsets_max * kOffset + limits.metadata_bytes_max;
}

std::string CursorTable::encode(StoreBatch& content, std::string_view from, uint64_t count_max) const {
    const CursorKey first = parse_cursor_key(from).value_or(CursorKey{});
    for (auto entry = cursors_.lower_bound(first.topic); entry != cursors_.end(); ++entry) {
        const auto& [topic, named] = *entry;
        for (auto at = topic == first.topic ? named.lower_bound(first.name) : named.begin(); at != named.end(); ++at) {
            const auto& [name, cursor] = *at;
            if (count_max == 0) return cursor_key(name, topic);
            --count_max;
            content.keys[cursor_key(name, topic)] =
                encode_cursor_record(record_of(cursor), cursor.metadata, cursor.owner);

            // The pattern and the loss have keys of their own, which most cursors lack.
            if (cursor.read().pattern.empty()) continue;
            const std::string_view loss = as_text(std::as_bytes(std::span(&cursor.read().accepted_loss, 1)));
            content.keys[std::string(kCursorPatternPrefix) + name] = std::string(loss) + cursor.read().pattern;
            if (cursor.has_loss())
                content.keys[std::string(kCursorLossPrefix) + name] = encode_loss(cursor.read().loss);
        }
    }
    return {};
}

bool CursorTable::owns_key(std::string_view key) {
    return parse_cursor_key(key) || key.starts_with(kCursorPatternPrefix) || key.starts_with(kCursorLossPrefix);
}

/// Relies on the key of a cursor sorting before the key of its pattern.
bool CursorTable::decode_pattern(std::string_view name, std::string_view value) {
    if (find(kNoTopic, name) == nullptr) return false;
    Cursor& cursor = cursors_.at(kNoTopic).find(name)->second;

    ByteReader reader(as_bytes(value));
    const Lsn accepted_loss = reader.get<Lsn>();
    cursor.pattern_read =
        std::make_shared<const PatternRead>(PatternRead{std::string(as_text(reader.remaining())), accepted_loss});
    ++pattern_cursor_count_;
    return !cursor.hold && Scope(cursor.read().pattern).is_pattern() && Pattern::parse(cursor.read().pattern);
}

/// Relies on the key of a cursor's pattern sorting before the key of its loss.
bool CursorTable::decode_loss(std::string_view name, std::string_view value) {
    if (find(kNoTopic, name) == nullptr) return false;
    Cursor& cursor = cursors_.at(kNoTopic).find(name)->second;

    ByteReader reader(as_bytes(value));
    PatternRead read = cursor.read();
    read.loss.deleted_at = reader.get<Index>();
    read.loss.end = reader.get<Lsn>();
    read.loss.stamp = reader.is_at_end() ? read.loss.end : std::max(read.loss.end, reader.get<Lsn>());
    cursor.pattern_read = std::make_shared<const PatternRead>(std::move(read));
    return reader.is_at_end() && !cursor.read().pattern.empty() && cursor.is_stopped_by(cursor.read().loss);
}

bool CursorTable::decode_entry(std::string_view key, std::string_view value) {
    if (key.starts_with(kCursorPatternPrefix)) return decode_pattern(key.substr(kCursorPatternPrefix.size()), value);
    if (key.starts_with(kCursorLossPrefix)) return decode_loss(key.substr(kCursorLossPrefix.size()), value);
    const std::optional<CursorKey> parsed = parse_cursor_key(key);
    if (!parsed) return false;

    auto record = decode_cursor_record(value);
    const CursorSuffix suffix = cursor_suffix_of(value);
    const auto [name, topic] = *parsed;
    const bool has_valid_name = !name.empty() && name.size() <= kCursorNameBytesMax;
    if (!record || !has_valid_name || find(topic, name) != nullptr) return false;

    put(topic, name,
        {Position{record->lsn},
         record->hold != 0,
         record->hold_bytes_max,
         LogTime{record->updated_ms},
         record->changed_by,
         record->negative_offset,
         {},
         std::string(suffix.metadata),
         suffix.owner});

    // Only a cursor of the entire log can have a hold.
    return topic == kNoTopic || record->hold == 0;
}

bool CursorTable::is_consistent(Lsn lsn_next, const TopicTable& topics) const {
    if (!is_within_limits()) return false;
    for (const auto& [id, named] : cursors_) {
        const Position end = end_of(Scope(id), lsn_next, topics);
        // A consumer group may commit an offset beyond the end, but only in a topic that exists.
        for (const auto& [name, cursor] : named)
            if (cursor.position > end && (end == Position{} || !name.starts_with(kGroupCursorPrefix))) return false;
    }
    return true;
}

}  // namespace raftd::state
