// Skips the part of the input that `raftctl append --resume` finds already in the log.
#pragma once

#include <string>
#include <vector>

#include "client/types.h"
#include "view/records.h"

namespace raftd::cli {

/// Counts off the input records that a producer has already appended. Verifies them against the checksums of
/// the producer's most recent batches, to detect an attempt to resume with different input.
class ResumeSkipper {
public:
    ResumeSkipper() = default;
    /// `records` is the number of records that the producer has appended. `batches` are its most recent
    /// batches, newest first.
    ResumeSkipper(uint64_t records, std::vector<client::BatchInfo> batches);

    uint64_t skipped() const { return skipped_; }
    /// Returns the number of input records that still have to be skipped.
    uint64_t remaining() const { return records_ - skipped_; }
    /// Returns the number of records that are skipped without a comparison, because their checksums are gone.
    uint64_t unchecked() const { return unchecked_; }
    /// Returns the batch that the input has to match next, or nullptr if there is none.
    const client::BatchInfo* next_batch() const { return batches_.empty() ? nullptr : &batches_.back(); }
    /// Returns the end of the error message for an input that is too short, such as "3 records, but job has
    /// already appended 10".
    std::string describe_shortfall(const std::string& producer) const;
    /// Skips the next input record, which belongs to `topic`. Requires remaining() > 0, and that a topic has its
    /// ID. Returns a `bad_input` error if the record completes a batch that differs from the appended batch. An atomic
    /// append counts as one batch.
    Result<void> skip(ByteView record, ByteView metadata = {}, const Scope& topic = {});

private:
    uint64_t records_ = 0, skipped_ = 0, unchecked_ = 0;
    uint64_t compared_ = 0;                         // the number of records before the next batch to verify
    std::vector<client::BatchInfo> batches_;        // the batches still to verify, newest first
    std::vector<view::InputRecord> partial_batch_;  // the records seen so far of the next batch, with topic IDs
};

}  // namespace raftd::cli
