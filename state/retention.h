// The part of the replicated state (state/state.h) that decides where the log starts (H23, H25): the trim point, the
// policy, the cursors with their holds, and the checkpoints. Performs no I/O. Not thread-safe. Read next:
// state/trim_rules.h, and daemon/retention/auto_trimmer.h, which proposes the trims.
#pragma once

#include <algorithm>
#include <array>
#include <map>
#include <memory>
#include <string>
#include <string_view>
#include <vector>

#include "base/features.h"
#include "state/archive_bounds.h"
#include "state/command.h"
#include "state/deleted_topics.h"
#include "state/owners.h"
#include "state/topic_table.h"
#include "state/trim_rules.h"

namespace raftd::pb {
class CheckpointChunk;
class Command;
class DeleteCheckpoint;
class Request;
class RetentionChange;
}  // namespace raftd::pb

namespace raftd::state {

inline constexpr size_t kCursorNameBytesMax = 128;

/// Returns true if a cursor is a *committed offset*, which means that it belongs to a Kafka group and to a topic.
inline bool is_committed_offset(TopicId topic, std::string_view name) {
    return topic != kNoTopic && name.starts_with(kGroupCursorPrefix);
}

/// Limits on cursors and checkpoints. They must be identical on all members.
struct RetentionLimits {
    uint64_t cursors_max = 10'000;
    uint64_t checkpoints_max = 16;  // above this, the complete checkpoint with the lowest LSN is dropped
    uint64_t uploads_max = 4;       // above this, the upload that has been idle longest is dropped
    /// An incomplete upload is dropped when the log has grown by this many bytes since its last chunk.
    uint64_t upload_idle_bytes_max = 1u << 30;
    // The state file does not store the following limits.
    uint64_t offsets_max = 100'000;          // committed offsets, which then do not count toward `cursors_max`
    uint64_t metadata_bytes_max = 4u << 20;  // for the metadata of all cursors together
    /// Returns how many cursors may exist before only admins can create more.
    uint64_t consumer_cursors_max() const { return cursors_max - cursors_max / 100; }
    bool operator==(const RetentionLimits&) const = default;
};

/// The unread records that the cursor of a pattern has lost because their topics were deleted. All zeros if none.
struct DeletionLoss {
    Index deleted_at{};  // the first of those deletions
    Lsn end{};           // the LSN after the last lost record
    bool operator==(const DeletionLoss&) const = default;
};

/// What the cursor of a pattern stores in addition to its position.
struct PatternRead {
    std::string pattern;
    Lsn accepted_loss{};  // the reader accepts that records before this LSN are lost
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
    /// that may be trimmed. Invariant: the loss is all zeros unless would_lose() is true for its end.
    std::shared_ptr<const PatternRead> pattern_read{};
    std::string metadata{};  // what a consumer group committed with the position
    uint64_t owner = 0;      // see owner_after_write()
    /// Returns the contents of `pattern_read`, which are empty for a cursor without a pattern.
    const PatternRead& read() const;
    /// Returns true if the reader of the pattern has neither passed the LSNs before `end` nor accepted their loss.
    bool would_lose(Lsn end) const { return end > std::max(as_lsn(position), read().accepted_loss); }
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

/// The metadata of an application checkpoint, or of an upload in progress. Its ID is the index of the entry
/// that started the upload.
struct Checkpoint {
    Lsn upto{};                          // the last LSN that the checkpoint covers
    uint64_t size = 0, received = 0;     // bytes
    std::array<std::byte, 32> sha256{};  // supplied by the uploader and verified by readers
    Index committed{};                   // the entry that completed the upload; 0 if incomplete
    uint64_t touched_bytes = 0;          // the encoded size of the log before the latest chunk
    LogTime touched_ms{};                // the log time of the latest chunk
    bool is_complete() const { return committed != Index{}; }
    bool operator==(const Checkpoint&) const = default;
};

/// How far the gapless points can rise. A hold, the newest checkpoint and all uploads need the complete log.
struct Advance {
    Boundary to{};  // RetentionState::advanced_to() if the points cannot move
    // If the points cannot reach their target, one of these names the earliest obstacle.
    std::string hold{};       // a cursor
    uint64_t checkpoint = 0;  // the ID of a checkpoint or an upload
};

/// The batches that a size limit counts.
enum class Counted : uint8_t { all, default_age };

/// The effect of a log entry on the trim point, the cursors and the checkpoints.
struct RetentionResult {
    /// The reason why a command had no effect.
    enum class Rejection : uint8_t {
        none,
        malformed,
        not_found,         // the cursor or upload does not exist
        no_topic,          // the cursor's topic does not exist
        full,              // the limit on the number of cursors has been reached
        offsets_full,      // the limit on the number of committed offsets has been reached
        metadata_full,     // the limit on the total size of the metadata has been reached
        held,              // a consumer group cannot change a cursor that has a hold
        other_pattern,     // the cursor to advance belongs to another pattern, or to the entire log
        trimmed,           // below the trim point, or below gapless_lsn() for a hold or a checkpoint
        unread_deleted,    // the advance would pass a DeletionLoss that the consumer cannot have noticed
        beyond_end,        // past the end of the log
        stale_checkpoint,  // an existing checkpoint covers at least the same LSN
        chunk_gap,         // the chunk starts beyond the bytes received so far
        upload_complete,   // the upload to delete has become a checkpoint
    };
    Rejection rejection = Rejection::none;
    TrimReason reason = TrimReason::requested;  // set for a trim
    Lsn trimmed_to{};                           // the new trim point, or 0 if it did not change
    bool has_advanced = false;                  // an Advance step has raised the gapless points
    TrimLimit limit{};                          // what limited the trim; `lsn` is 0 if nothing did
    std::vector<uint64_t> dropped;              // IDs of the dropped checkpoints and uploads
    std::vector<std::string> exceeded_holds;    // cursors whose hold was overridden for exceeding its limit
};

/// Holds the trim point, the retention policy, the cursors and the checkpoint catalog. Updates are
/// deterministic, and an invalid command is rejected without changing the state.
///
/// Invariants: the cursors and checkpoints are within their limits, the counters agree with them, and no checkpoint is
/// obsolete.
class RetentionState {
public:
    RetentionState(const RetentionLimits& limits, Lsn first_lsn, const RetentionPolicy& policy = {})
        : limits_(limits), trim_point_(first_lsn), policy_(policy) {}

    /// Applies the next log entry and returns its effect. `command` is empty if the entry is not a command.
    /// `archives`, `end` and `topics` describe the log before the entry.
    RetentionResult apply(const EntryHeader& header, const pb::Command& command, const ArchiveBounds& archives,
                          const LogPoint& end, const TopicTable& topics);
    /// Removes the cursors of a deleted topic.
    void remove_cursors_of(TopicId topic);
    /// Records the topics with records that one entry has deleted, and the losses of the cursors of patterns. Returns
    /// the cost in the unit of ApplyResult::work.
    uint64_t record_deletions(std::vector<DeletedTopic> topics);
    const DeletedTopics& deleted_topics() const { return deleted_topics_; }

    /// Returns the floor of the records that follow the default. Reads of the entire log start there.
    Lsn trim_point() const { return trim_point_; }
    /// Returns the LSN from which on the log is complete. Before it, the files may omit dead records. Only rises.
    Lsn gapless_lsn() const { return std::max(trim_point_, advanced_to_.lsn); }
    /// Returns the first entry of the complete part of the log: the start of the archive that contains gapless_lsn(),
    /// or the start of the oldest checkpoint if that is earlier. Only rises.
    Index gapless_index(const ArchiveBounds& archives) const {
        return std::max(trim_index(archives), advanced_to_.first);
    }
    /// Returns what gapless_index() would be if only trims moved it.
    Index trim_index(const ArchiveBounds& archives) const;
    /// Returns the boundary to which an Advance step has last moved the two gapless points, or all zeros.
    const Boundary& advanced_to() const { return advanced_to_; }
    /// Returns how far an Advance step would get toward the last boundary at or before the entry `first`.
    Advance plan_advance(Index first, const ArchiveBounds& archives) const;
    /// Returns true if the existing checkpoint or upload `id` keeps the gapless points from reaching `target`.
    bool is_checkpoint_in_the_way(uint64_t id, const Boundary& target) const;
    const RetentionPolicy& policy() const { return policy_; }
    /// Returns the ID of the last change of the policy.
    ChangeId policy_changed_by() const { return policy_changed_by_; }
    /// Returns the ID of the last change of a cursor. If the cursor does not exist, returns the greatest ID among all
    /// removals of cursors, which is at least the ID of this cursor's removal.
    ChangeId cursor_changed_by(TopicId topic, std::string_view name) const;
    /// Returns the ID of the change that the entry makes.
    ChangeId change_id_of(const EntryHeader& header, const pb::Command& command) const;
    /// Returns the cursors of `topic`, or those of the entire log for kNoTopic.
    const CursorMap& cursors(TopicId topic = kNoTopic) const;
    /// Returns the cursor `name` of `topic`, or nullptr if the cursor does not exist.
    const Cursor* find_cursor(TopicId topic, std::string_view name) const;
    /// Returns all cursors by topic. No CursorMap in the result is empty.
    const std::map<TopicId, CursorMap>& all_cursors() const { return cursors_; }
    uint64_t cursor_count() const { return cursor_count_; }
    /// Returns the number of cursors that count toward RetentionLimits::offsets_max instead of `cursors_max`.
    uint64_t offset_count() const { return offset_count_; }
    uint64_t metadata_bytes() const { return metadata_bytes_; }  // of all cursors
    const CursorTallies& tallies() const { return tallies_; }
    /// Returns all checkpoints, including incomplete uploads, keyed by ID.
    const std::map<uint64_t, Checkpoint>& checkpoints() const { return checkpoints_; }
    /// Returns the ID of the checkpoint or upload whose size, LSN and hash match `chunk`, or 0 if there is
    /// none.
    uint64_t checkpoint_id_of(const pb::CheckpointChunk& chunk) const;
    /// Returns the complete checkpoint with the highest LSN, or nullptr if there is none.
    const Checkpoint* latest_checkpoint() const;
    /// Returns the size of the log from `mark` on, as the size limits of the policy and of holds count it. This is the
    /// size of the `counted` batches or the size of all other entries if that is larger.
    /// The data of the current checkpoints and uploads never counts.
    uint64_t counted_bytes(const ArchiveMark& mark, const ArchiveBounds& archives, Counted counted) const;
    /// Returns the mark at which a size limit of `bytes` lets the log start. That mark has at least `bytes` counted
    /// bytes and the next mark has fewer. Returns the first mark if the log is smaller than the limit.
    const ArchiveMark& size_limit_mark(const ArchiveBounds& archives, uint64_t bytes, Counted counted) const;
    /// Returns how far the policy would trim a log ending at `end` if the entries before `expired_before` are too old,
    /// ignoring holds. The size and age limits trim only whole archives, so they keep at least the configured amount.
    /// There is nothing to trim if `before` is at most trim_point().
    TrimTarget policy_trim_target(const ArchiveBounds& archives, const LogPoint& end, LogTime expired_before) const;
    /// Returns the highest LSN to which the log can be trimmed: the position of the lowest cursor whose hold
    /// is still within its byte limit, or else `lsn_next`, the end of the log.
    TrimLimit trim_limit(const ArchiveBounds& archives, Lsn lsn_next) const;
    /// Returns true if the cursor's hold no longer prevents trimming, because the counted_bytes() after the cursor's
    /// archive exceed hold_bytes_max or a trim has already passed the cursor.
    /// Returns false if the cursor has no hold or the hold has no limit.
    bool is_hold_exceeded(const Cursor& cursor, const ArchiveBounds& archives) const;

    /// Removes the limits of the policy, and forgets which requests last changed it or removed a cursor.
    void turn_policy_off();
    /// Keeps only the trim point, the policy and the checkpoints that were complete at the entry `last`.
    void cut_off(Index last);

    bool check_invariants() const;
    uint64_t memory_bytes() const;  // estimated
    /// Returns an upper bound on memory_bytes() under `limits`.
    static uint64_t memory_bytes_max(const RetentionLimits& limits);

    /// Adds the retention state, except for the cursors, to `content` as keys and values for the state store.
    void encode_into(StoreBatch& content) const;
    /// Adds up to `count` cursors to `content`, starting with the store key `from`, or with the first cursor if `from`
    /// is empty. Returns the key of the next cursor, or an empty string if none remains.
    std::string encode_cursors(StoreBatch& content, std::string_view from, uint64_t count) const;
    /// Returns true if `key` is a state store key that decode_entry() handles.
    static bool owns_key(std::string_view key);
    /// Loads one key and value from the state store. Returns false if either is invalid.
    bool decode_entry(std::string_view key, std::string_view value);
    /// Returns true if the loaded values respect the limits and are consistent with a log that ends at
    /// `applied` and has `bytes_total` encoded bytes. Call this after decoding all keys.
    bool is_consistent(const LogPoint& applied, uint64_t bytes_total, const TopicTable& topics) const;
    /// Returns true if an entry containing `request` could change this state. Otherwise apply() can be
    /// skipped.
    bool is_affected_by(const pb::Request& request) const;

private:
    bool is_within_limits() const;
    RetentionResult trim(const TrimTarget& target, const ArchiveBounds& archives, Lsn lsn_next);
    void apply_change(const pb::RetentionChange& change);
    RetentionResult::Rejection apply_change(const EntryHeader& header, const pb::Command& command,
                                            const TopicTable& topics);
    RetentionResult::Rejection apply_commit(const EntryHeader& header, const pb::Command& command,
                                            const TopicTable& topics);
    bool decode_pattern(std::string_view name, std::string_view value);
    bool decode_loss(std::string_view name, std::string_view value);
    RetentionResult::Rejection check_room(uint64_t cursors, uint64_t offsets, uint64_t cursors_max) const;
    void put_cursor(TopicId topic, std::string_view name, Cursor cursor);
    void count_removal(TopicId topic, std::string_view name, const Cursor& cursor);
    void remove_cursor(TopicId topic, const std::string& name, ChangeId id);
    RetentionResult put_chunk(const EntryHeader& header, const pb::CheckpointChunk& chunk, uint64_t bytes_total);
    void begin_upload(uint64_t id, const pb::CheckpointChunk& chunk, std::vector<uint64_t>& dropped);
    RetentionResult advance(Index first, const ArchiveBounds& archives);
    RetentionResult delete_checkpoint(const pb::DeleteCheckpoint& deletion);
    void drop_passed_checkpoints(std::vector<uint64_t>& dropped);
    void drop_stale_uploads(uint64_t bytes_total, std::vector<uint64_t>& dropped);
    void drop_checkpoint(uint64_t id, std::vector<uint64_t>& dropped);
    RetentionResult::Rejection check_checkpoint_lsn(const EntryHeader& header, Lsn upto) const;

    RetentionLimits limits_;
    Lsn trim_point_;
    Boundary advanced_to_;
    RetentionPolicy policy_;
    ChangeId policy_changed_by_, cursor_removed_by_;
    std::map<TopicId, CursorMap> cursors_;
    std::map<uint64_t, Checkpoint> checkpoints_;
    DeletedTopics deleted_topics_;
    CursorTallies tallies_;
    uint64_t pattern_cursor_count_ = 0;
    uint64_t uploads_ = 0, cursor_count_ = 0, offset_count_ = 0, name_bytes_ = 0, metadata_bytes_ = 0;
};

}  // namespace raftd::state
