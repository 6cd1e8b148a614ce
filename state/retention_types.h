// The limits and the result type that RetentionState (state/retention.h) shares with its parts, CursorTable and
// CheckpointCatalog.
#pragma once

#include <string>
#include <vector>

#include "state/trim_rules.h"

namespace raftd::state {

/// The estimated size of a map node with a short string.
inline constexpr uint64_t kMapNodeBytes = 80;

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
        other_owner,       // the cursor belongs to another client
        other_name,        // the checkpoints have another name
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

}  // namespace raftd::state
