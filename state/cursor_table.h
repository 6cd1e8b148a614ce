// The consumers' stored positions, which are part of RetentionState (state/retention.h): the cursors of the entire log,
// of patterns and of topics, and the committed offsets of Kafka groups. Performs no I/O. Not thread-safe. Read next:
// daemon/requests/cursor_requests.h, which proposes the changes.
#pragma once

#include <algorithm>
#include <map>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/entry.h"
#include "base/features.h"
#include "state/command.h"
#include "state/deleted_topics.h"
#include "state/owners.h"
#include "state/retention_types.h"
#include "state/store.h"
#include "state/topic_table.h"

namespace raftd::pb {
class CursorWriter;
}

namespace raftd::state {

inline constexpr size_t kCursorNameBytesMax = 128;

/// Returns true if a cursor is a *committed offset*, which means that it belongs to a Kafka group and to a topic.
inline bool is_committed_offset(TopicId topic, std::string_view name) {
    return topic != kNoTopic && name.starts_with(kGroupCursorPrefix);
}

/// The unread records that the cursor of a pattern has lost because their topics were deleted. All zeros if none.
struct DeletionLoss : Loss {
    Index deleted_at{};  // the first of those deletions
    bool operator==(const DeletionLoss&) const = default;
};

/// What the cursor of a pattern stores in addition to its position.
struct PatternRead {
    std::string pattern;
    Lsn accepted_loss{};  // the reader accepts the losses whose stamps are at most this value
    DeletionLoss loss{};
};

/// A consumer's stored position in the log or in a topic.
struct Cursor {
    Position position{};          // the next record to read
    bool hold = false;            // if true, records from `position` on are protected from trimming
    uint64_t hold_bytes_max = 0;  // the most that the hold may retain; 0 for no limit
    LogTime updated_ms{};         // the log time of the last update
    ChangeId changed_by{};        // the request that made the last update
    int64_t negative_offset = 0;  // if nonzero, a consumer group committed this value instead of a position
    /// Set only for the cursor of a pattern, so that the many committed offsets stay small. `position` is then an LSN
    /// that may be trimmed. Invariant: the loss is all zeros unless is_stopped_by() is true for it.
    std::shared_ptr<const PatternRead> pattern_read{};
    std::string metadata{};  // what a consumer group committed with the position
    uint64_t owner = 0;      // see owner_after_write() and pb::CursorWriter
    /// Returns the contents of `pattern_read`, which are empty for a cursor without a pattern.
    const PatternRead& read() const;
    /// Returns true if the reader of the pattern has neither passed nor accepted `loss`.
    bool is_stopped_by(const Loss& loss) const { return loss.stops_reader(as_lsn(position), read().accepted_loss); }
    bool has_loss() const { return read().loss != DeletionLoss{}; }
    /// Returns the first LSN that the hold protects. Requires `hold`, which only a cursor of the entire log can have.
    Lsn held_from() const { return as_lsn(position); }
    bool operator==(const Cursor&) const = default;
};

/// Returns the owner (state/owners.h) of a cursor after `writer` has stored it with `metadata_bytes`. `existing` is the
/// cursor before the write, or nullptr. A cursor keeps its owner unless it grows, so a write charges only the writer.
inline uint64_t owner_after_write(const Cursor* existing, size_t metadata_bytes, uint64_t writer) {
    return existing != nullptr && metadata_bytes <= existing->metadata.size() ? existing->owner : writer;
}

/// Returns the owner of a cursor after `command` has stored it with `metadata_bytes`. `existing` may be nullptr.
uint64_t owner_after(const pb::Command& command, const Cursor* existing, size_t metadata_bytes);
/// Returns true if the owner of `cursor` does not keep `writer` from changing it. `cursor` is nullptr for a new cursor.
bool can_change(const pb::CursorWriter& writer, const Cursor* cursor);

/// What each owner holds of the limits on cursors.
struct CursorTallies {
    Tally cursors, offsets, metadata_bytes;
};

/// The cursors of the entire log or of one topic, by name.
using CursorMap = std::map<std::string, Cursor, std::less<>>;

/// Returns a key that identifies the cursor `name` of `topic`, or of the entire log for kNoTopic. The key tells where
/// to continue a listing or an encoding of the cursors.
std::string cursor_key(std::string_view name, TopicId topic = kNoTopic);
/// The fields of a cursor's key.
struct CursorKey {
    std::string_view name;  // points into the key
    TopicId topic = kNoTopic;
};
/// Returns the fields of `key`, or std::nullopt if `key` is not a cursor key.
std::optional<CursorKey> parse_cursor_key(std::string_view key);

/// Returns the position after the last record of `scope` in a log whose next LSN is `lsn_next`. Returns 0 if `scope` is
/// a topic that does not exist.
Position end_of(const Scope& scope, Lsn lsn_next, const TopicTable& topics);

/// The limits on the LSNs in a cursor of the entire log or of a pattern.
struct CursorBounds {
    Lsn without_hold{};       // the lowest position in the entire log, which is the trim point
    Lsn with_hold{};          // the lowest position with a hold, which is the start of the complete log
    Lsn accepted_loss_max{};  // a higher value would accept losses that have not happened yet
};

/// Holds the cursors. Updates are deterministic, and an invalid command is rejected without changing the table.
///
/// Invariants: the cursors are within their limits, and the counters and tallies agree with them.
class CursorTable {
public:
    using Rejection = RetentionResult::Rejection;

    explicit CursorTable(const RetentionLimits& limits) : limits_(limits) {}

    /// Sets, advances or removes one cursor. The state does not know which positions of a topic were trimmed, so a
    /// topic's cursor may be set to any of them.
    Rejection apply_change(const EntryHeader& header, const pb::Command& command, const TopicTable& topics,
                           const CursorBounds& bounds);
    /// Applies the commit of a Kafka group atomically. If the commit is rejected, no cursor changes.
    Rejection apply_commit(const EntryHeader& header, const pb::Command& command, const TopicTable& topics);
    /// Records what the cursors of patterns have lost with the `topics` that one entry has deleted, which must be in
    /// order of name. Returns the cost in the unit of ApplyResult::work.
    uint64_t record_losses(std::span<const DeletedTopic> topics);
    /// Removes the cursors of a deleted topic.
    void remove_all_of(TopicId topic);
    /// Removes all cursors, without changing removed_by().
    void clear();

    /// Returns the ID of the last change of a cursor. If the cursor does not exist, returns the greatest ID among all
    /// removals of cursors, which is at least the ID of this cursor's removal.
    ChangeId changed_by(TopicId topic, std::string_view name) const;
    /// Returns the greatest ID among all removals of cursors.
    ChangeId removed_by() const { return removed_by_; }
    void set_removed_by(ChangeId id) { removed_by_ = id; }
    /// Returns the cursors of `topic`, or those of the entire log for kNoTopic.
    const CursorMap& of(TopicId topic) const;
    /// Returns the cursors of the entire log, which include those of patterns. Only they can have holds.
    const CursorMap& of_log() const { return of(kNoTopic); }
    /// Returns the cursor `name` of `topic`, or nullptr if the cursor does not exist.
    const Cursor* find(TopicId topic, std::string_view name) const;
    /// Returns all cursors by topic. No CursorMap in the result is empty.
    const std::map<TopicId, CursorMap>& all() const { return cursors_; }
    uint64_t count() const { return count_; }
    /// Returns the number of cursors that count toward RetentionLimits::offsets_max instead of `cursors_max`.
    uint64_t offset_count() const { return offset_count_; }
    uint64_t metadata_bytes() const { return metadata_bytes_; }  // of all cursors
    const CursorTallies& tallies() const { return tallies_; }

    bool check_invariants() const;
    uint64_t memory_bytes() const;  // estimated
    /// Returns an upper bound on memory_bytes() under `limits`.
    static uint64_t memory_bytes_max(const RetentionLimits& limits);

    /// Adds up to `count_max` cursors to `content`, starting with the store key `from`, or with the first cursor if
    /// `from` is empty. Returns the key of the next cursor, or an empty string if none remains.
    std::string encode(StoreBatch& content, std::string_view from, uint64_t count_max) const;
    /// Returns true if `key` is a state store key that decode_entry() handles.
    static bool owns_key(std::string_view key);
    /// Loads one key and value from the state store. Returns false if either is invalid.
    bool decode_entry(std::string_view key, std::string_view value);
    /// Returns true if the loaded cursors respect the limits and lie within a log whose next LSN is `lsn_next`.
    bool is_consistent(Lsn lsn_next, const TopicTable& topics) const;

private:
    bool is_within_limits() const;
    Rejection check_room(uint64_t cursors, uint64_t offsets, uint64_t cursors_max) const;
    void put(TopicId topic, std::string_view name, Cursor cursor);
    void remove(TopicId topic, const std::string& name, ChangeId id);
    void count_removal(TopicId topic, std::string_view name, const Cursor& cursor);
    bool decode_pattern(std::string_view name, std::string_view value);
    bool decode_loss(std::string_view name, std::string_view value);

    RetentionLimits limits_;
    std::map<TopicId, CursorMap> cursors_;
    ChangeId removed_by_;
    CursorTallies tallies_;
    uint64_t count_ = 0, pattern_cursor_count_ = 0, offset_count_ = 0;
    uint64_t name_bytes_ = 0, metadata_bytes_ = 0;
};

}  // namespace raftd::state
