// The part of the replicated state (state/state.h) that decides where the log starts (H23, H25): the trim point, the
// policy, the cursors with their holds, and the checkpoints. Performs no I/O. Not thread-safe. Read next:
// state/trim_rules.h, and daemon/retention/auto_trimmer.h, which proposes the trims.
#pragma once

#include <algorithm>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/features.h"
#include "state/archive_bounds.h"
#include "state/checkpoint_catalog.h"
#include "state/command.h"
#include "state/cursor_table.h"
#include "state/deleted_topics.h"
#include "state/loss_stamps.h"
#include "state/topic_table.h"
#include "state/trim_rules.h"

namespace raftd::pb {
class Command;
class Request;
class RetentionChange;
}  // namespace raftd::pb

namespace raftd::state {

/// How far the gapless points can rise. A hold, the newest checkpoint and all uploads need the complete log.
struct Advance {
    Boundary to{};  // RetentionState::advanced_to() if the points cannot move
    // If the points cannot reach their target, one of these names the earliest obstacle.
    std::string hold{};       // a cursor
    uint64_t checkpoint = 0;  // the ID of a checkpoint or an upload
};

/// The batches that a size limit counts.
enum class Counted : uint8_t { all, default_age };

/// Holds the trim point, the retention policy, the cursors and the checkpoint catalog. Updates are
/// deterministic, and an invalid command is rejected without changing the state.
///
/// Invariants: no checkpoint is obsolete. The cursors and the checkpoints keep their own invariants.
class RetentionState {
public:
    RetentionState(const RetentionLimits& limits, Lsn first_lsn, const RetentionPolicy& policy = {})
        : trim_point_(first_lsn), policy_(policy), cursors_(limits), checkpoints_(limits) {}

    /// Applies the next log entry and returns its effect. `command` is empty if the entry is not a command.
    /// `archives`, `end` and `topics` describe the log before the entry.
    RetentionResult apply(const EntryHeader& header, const pb::Command& command, const ArchiveBounds& archives,
                          const LogPoint& end, const TopicTable& topics, uint32_t feature_level);
    /// Records that one entry has deleted the sorted `ids`, and removes their cursors. `with_records` describes those
    /// topics that had records. Returns the cost in the unit of ApplyResult::work.
    uint64_t delete_topics(std::span<const TopicId> ids, std::vector<DeletedTopic> with_records);

    const CursorTable& cursors() const { return cursors_; }
    const CheckpointCatalog& checkpoints() const { return checkpoints_; }
    const DeletedTopics& deleted_topics() const { return deleted_topics_; }
    const LossStamps& loss_stamps() const { return loss_stamps_; }
    LossStamps& loss_stamps() { return loss_stamps_; }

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
    const RetentionPolicy& policy() const { return policy_; }
    /// Returns the ID of the last change of the policy.
    ChangeId policy_changed_by() const { return policy_changed_by_; }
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
    /// Returns an upper bound on memory_bytes() under `limits`, without the loss stamps.
    static uint64_t memory_bytes_max(const RetentionLimits& limits);

    /// Adds the retention state, except for the cursors, to `content` as keys and values for the state store.
    void encode_into(StoreBatch& content) const;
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
    RetentionResult trim(const TrimTarget& target, const ArchiveBounds& archives, Lsn lsn_next);
    RetentionResult advance(Index first, const ArchiveBounds& archives);
    void change_policy(const pb::RetentionChange& change);

    Lsn trim_point_;
    Boundary advanced_to_;
    RetentionPolicy policy_;
    ChangeId policy_changed_by_;
    CursorTable cursors_;
    CheckpointCatalog checkpoints_;
    DeletedTopics deleted_topics_;
    LossStamps loss_stamps_;
};

}  // namespace raftd::state
