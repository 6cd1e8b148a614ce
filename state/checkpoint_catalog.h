// The metadata of the applications' checkpoints and of their uploads, which is part of RetentionState
// (state/retention.h). The data of a checkpoint stays in the log entries that carried its chunks. Performs no I/O. Not
// thread-safe. Read next: daemon/requests/checkpoint_requests.h, which proposes the chunks.
#pragma once

#include <array>
#include <map>
#include <string>
#include <string_view>
#include <vector>

#include "base/entry.h"
#include "state/archive_bounds.h"
#include "state/retention_types.h"
#include "state/store.h"

namespace raftd::pb {
class CheckpointChunk;
class DeleteCheckpoint;
}  // namespace raftd::pb

namespace raftd::state {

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

/// Holds the checkpoints and uploads. Updates are deterministic, and an invalid command is rejected without changing
/// the catalog. The functions that drop checkpoints add their IDs to `dropped`. `bytes_total` is the encoded size of
/// the log before the current entry, and `gapless_lsn` is RetentionState::gapless_lsn().
///
/// Invariants: the checkpoints and the uploads are within their limits, and the count of uploads agrees with them. An
/// empty catalog has no name.
class CheckpointCatalog {
public:
    explicit CheckpointCatalog(const RetentionLimits& limits) : limits_(limits) {}

    /// Begins, continues or completes an upload. The chunk must have the catalog's name, or else gives it its first
    /// name.
    RetentionResult put_chunk(const EntryHeader& header, const pb::CheckpointChunk& chunk, uint64_t bytes_total,
                              Lsn gapless_lsn);
    RetentionResult remove(const pb::DeleteCheckpoint& deletion);
    /// Drops the checkpoints that the complete part of the log no longer continues, and those that began before the
    /// entry `first`.
    void drop_passed(Lsn gapless_lsn, Index first, std::vector<uint64_t>& dropped);
    /// Drops the uploads that have been idle for RetentionLimits::upload_idle_bytes_max.
    void drop_stale_uploads(uint64_t bytes_total, std::vector<uint64_t>& dropped);
    /// Keeps only the checkpoints that were complete at the entry `last`.
    void cut_off(Index last);

    /// Returns the name that all checkpoints share, which is empty until a chunk with a name has been accepted.
    const std::string& name() const { return name_; }
    /// Returns all checkpoints, including incomplete uploads, keyed by ID.
    const std::map<uint64_t, Checkpoint>& all() const { return checkpoints_; }
    /// Returns the ID of the checkpoint or upload whose size, LSN and hash match `chunk`, or 0 if there is
    /// none.
    uint64_t id_of(const pb::CheckpointChunk& chunk) const;
    /// Returns the complete checkpoint with the highest LSN, or nullptr if there is none.
    const Checkpoint* latest() const;
    /// Returns true if the existing checkpoint or upload `id` keeps the gapless points from reaching `target`.
    bool is_in_the_way(uint64_t id, const Boundary& target) const;
    bool has_uploads() const { return uploads_ != 0; }

    bool check_invariants() const;
    uint64_t memory_bytes() const;  // estimated
    /// Returns an upper bound on memory_bytes() under `limits`.
    static uint64_t memory_bytes_max(const RetentionLimits& limits);

    /// Adds the checkpoints to `content` as keys and values for the state store.
    void encode_into(StoreBatch& content) const;
    /// Loads the checkpoint `id` from the state store. Returns false if it is invalid.
    bool decode(uint64_t id, std::string_view value);
    /// Loads the name from the state store. Returns false if it is invalid.
    bool decode_name(std::string_view value);
    /// Returns true if the loaded checkpoints respect the limits and lie within a log that ends at `applied`.
    bool is_consistent(const LogPoint& applied, uint64_t bytes_total) const;

private:
    RetentionResult add_chunk(const EntryHeader& header, const pb::CheckpointChunk& chunk, uint64_t bytes_total,
                              Lsn gapless_lsn);
    bool is_within_limits() const;
    RetentionResult::Rejection check_lsn(const EntryHeader& header, Lsn upto, Lsn gapless_lsn) const;
    void begin_upload(uint64_t id, const pb::CheckpointChunk& chunk, std::vector<uint64_t>& dropped);
    void drop(uint64_t id, std::vector<uint64_t>& dropped);

    RetentionLimits limits_;
    std::map<uint64_t, Checkpoint> checkpoints_;
    std::string name_;
    uint64_t uploads_ = 0;
};

}  // namespace raftd::state
