// The part of the replicated state that says what of the log stays: the trim point, the standing policy, the
// cursors with their holds, and the catalogue of checkpoints (H23, H25). Pure and total: an entry that makes
// no sense changes nothing and says why. Loop thread only. Read next: daemon/storage/auto_trimmer.h.
#pragma once

#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "daemon/state/archive_bounds.h"

namespace raftd::pb {
class CheckpointChunk;
class Command;
class CursorChange;
class Request;
class RetentionChange;
}  // namespace raftd::pb

namespace raftd::daemon {

inline constexpr size_t kCursorNameBytesMax = 128;

/// As pb::Command has them.
enum class TrimReason : uint32_t { asked, bytes, age, records };
/// `asked`, `bytes`, ...; `?` for another.
const char* text_of(TrimReason reason);

/// The standing policy: what is over any of its bounds may go. 0: no bound of that kind.
struct RetentionPolicy {
    uint64_t bytes = 0;    // of records, encoded
    uint64_t age_ms = 0;   // by the log's time
    uint64_t records = 0;  // that stay
    bool is_bounded() const { return bytes != 0 || age_ms != 0 || records != 0; }
    bool operator==(const RetentionPolicy&) const = default;
};

/// Up to where records are to be trimmed, and by which bound.
struct TrimTarget {
    TrimReason reason = TrimReason::asked;
    Lsn before{};  // 0: none are
};

/// Bounds that all members share, as StateLimits.
struct RetentionLimits {
    uint64_t cursors_max = 10'000;
    uint64_t checkpoints_max = 16;  // complete ones; above this, the one for the fewest records goes
    uint64_t uploads_max = 4;       // not complete yet; above this, the one idle for longest goes
    uint64_t upload_idle_bytes_max = 1u
                                     << 30;  // encoded bytes of log after its last chunk: then an upload goes
    bool operator==(const RetentionLimits&) const = default;
};

struct Cursor {
    Lsn lsn{};  // next one to be read
    bool hold = false;
    uint64_t hold_bytes_max = 0;  // 0: no limit
    uint64_t updated_ms = 0;      // log time of the entry that set it last
    bool operator==(const Cursor&) const = default;
};

/// An upload until it is complete. Its number is the index of the entry that began it.
struct Checkpoint {
    Lsn upto{};
    uint64_t size = 0, received = 0;     // bytes
    std::array<std::byte, 32> sha256{};  // as the uploader says; checked by readers
    Index committed{};                   // the entry that completed it; 0: not yet
    uint64_t touched_bytes = 0;          // encoded bytes of the log before its newest entry
    uint64_t touched_ms = 0;             // log time of that entry
    bool is_complete() const { return committed != Index{}; }
    bool operator==(const Checkpoint&) const = default;
};

/// Why nothing at or above `lsn` may go.
struct TrimFloor {
    Lsn lsn{};
    std::string cursor;  // whose hold it is; empty: the log ends there
};

/// What an entry of these kinds did.
struct RetentionResult {
    enum class Rejection : uint8_t {
        none,
        malformed,
        not_found,         // no such cursor, or no such upload (any more)
        full,              // as many cursors as there may be
        trimmed,           // below the first LSN
        beyond_end,        // past the end of the log
        stale_checkpoint,  // there is already a checkpoint for as many records
        chunk_gap,         // a part of a checkpoint that leaves a gap
    };
    Rejection rejection = Rejection::none;
    TrimReason reason = TrimReason::asked;  // of a trim
    Lsn trimmed_to{};                       // the first LSN from now on, if it rose
    TrimFloor floor{};                      // trim: what kept it from what was asked; lsn 0: nothing did
    std::vector<uint64_t> dropped;          // checkpoints and uploads that went
    std::vector<std::string>
        exceeded_holds;  // trim: cursors whose hold keeps more than its limit: it counts no more
};

class RetentionState {
public:
    RetentionState(const RetentionLimits& limits, Lsn first_lsn, uint32_t feature_level)
        : limits_(limits), first_lsn_(first_lsn) {
        set_feature_level(feature_level);
    }
    /// From feature level 2 on, a hold that has ended doesn't come back (lib/base/features.h).
    void set_feature_level(uint32_t feature_level) { hold_expiry_is_final_ = feature_level >= 2; }

    /// Any entry, in order, with what it asks for; `archives` and `end`: of the log before it.
    RetentionResult apply(const EntryHeader& header, const pb::Command& command,
                          const ArchiveBounds& archives, const LogPoint& end);

    /// Readers below get TRIMMED.
    Lsn first_lsn() const { return first_lsn_; }
    /// Entries below aren't needed any more: where an archive begins, or a checkpoint.
    Index first_index(const ArchiveBounds& archives) const;
    const RetentionPolicy& policy() const { return policy_; }
    const std::map<std::string, Cursor, std::less<>>& cursors() const { return cursors_; }
    /// By number, uploads too.
    const std::map<uint64_t, Checkpoint>& checkpoints() const { return checkpoints_; }
    /// Number of the checkpoint or upload that this is a part of; 0: there is none. Its size, LSN and hash
    /// identify it.
    uint64_t checkpoint_id_of(const pb::CheckpointChunk& chunk) const;
    /// The complete one for the most records; nullptr: none.
    const Checkpoint* latest_checkpoint() const;
    /// How far the policy wants the log up to `end` trimmed at `now_ms`, whatever is held. Each bound keeps
    /// at least what it names: by bytes and by age whole archives go. `before` 0: nothing is over a bound.
    TrimTarget policy_trim_target(const ArchiveBounds& archives, const LogPoint& end, uint64_t now_ms) const;
    /// How far a trim may come now. `lsn_next`: the end of the log.
    TrimFloor trim_floor(const ArchiveBounds& archives, Lsn lsn_next) const;
    /// Whether its hold keeps more than its own limit, and so no longer counts.
    bool is_hold_exceeded(const Cursor& cursor, const ArchiveBounds& archives) const;

    uint64_t memory_bytes() const;  // of memory, estimated
    static uint64_t memory_bytes_max(const RetentionLimits& limits);

    // Its part of the store.
    void encode_into(snapshot::StoreBatch& content) const;
    static bool owns_key(std::string_view key);
    /// Loads one key of a store; false: it can't be right.
    bool decode_entry(std::string_view key, std::string_view value);
    /// After all keys: whether the parts fit each other and the log at `applied`.
    bool is_consistent(const LogPoint& applied, uint64_t bytes_total) const;
    /// Whether apply() could change something at an entry that asks for this.
    bool is_affected_by(const pb::Request& request) const;

private:
    RetentionResult trim(const TrimTarget& target, const ArchiveBounds& archives, Lsn lsn_next);
    void apply_change(const pb::RetentionChange& change);
    RetentionResult::Rejection apply_change(const EntryHeader& header, const pb::CursorChange& change);
    RetentionResult put_chunk(const EntryHeader& header, const pb::CheckpointChunk& chunk,
                              uint64_t bytes_total);
    void begin_upload(uint64_t id, const pb::CheckpointChunk& chunk, std::vector<uint64_t>& dropped);
    void drop_stale_uploads(uint64_t bytes_total, std::vector<uint64_t>& dropped);
    void drop_checkpoint(uint64_t id, std::vector<uint64_t>& dropped);
    RetentionResult::Rejection check_checkpoint_lsn(const EntryHeader& header, Lsn upto) const;

    RetentionLimits limits_;
    Lsn first_lsn_;
    RetentionPolicy policy_;
    std::map<std::string, Cursor, std::less<>> cursors_;
    std::map<uint64_t, Checkpoint> checkpoints_;
    uint64_t uploads_ = 0, name_bytes_ = 0;
    bool hold_expiry_is_final_ = true;
};

}  // namespace raftd::daemon
