// Atomic appends to several topics (H31, docs/internals/design.md#atomic-appends). Pure.
//
// An atomic append is a series of ordinary batches that is never split. Every batch but the last has no producer, and
// its `sequence` counts the batches that follow. An entry that no batch of the same append follows is an *end*, and
// whatever cuts the log, such as a group, a message or an archive, stops at an end.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <vector>

#include "base/entry.h"

namespace raftd {

/// The feature level from which a leader accepts atomic appends. Older members could split them.
inline constexpr uint32_t kAtomicAppendLevel = 5;
inline constexpr size_t kAtomicBatchesMax = 64;
inline constexpr size_t kAtomicConditionsMax = 64;
/// Limits the drafts of one atomic append, including their headers. A lower `batch_bytes_max` applies too.
inline constexpr uint64_t kAtomicBytesMax = 1'000'000;

/// Returns the number of batches that follow this entry in the same atomic append, which is 0 at an end. The result is
/// meaningless in a kept file, which may lack those batches.
constexpr uint64_t batches_after(const EntryHeader& header) {
    return header.kind == EntryKind::batch && header.producer == 0 ? header.sequence : 0;
}

/// What a producer remembers of an append, which is a single batch or all batches of an atomic append.
struct AppendSummary {
    Lsn first_lsn{};
    uint32_t record_count = 0;
    Position position{};       // of the first record; 0 if the append has several batches or no topic
    uint64_t fingerprint = 0;  // covers all topics and bodies in order; for a single batch, its batch_fingerprint()
};

/// Follows the entries of a log, and sums up the batches of each append.
class AppendTracker {
public:
    /// Adds the next entry. Returns false if the previous entry announced a batch and this entry is not that batch,
    /// which only a bug or a program of version 0.4.0 can cause. The entry then starts a new append.
    bool add(const EntryHeader& header);
    /// Describes the append of the last entry, up to that entry. Requires that the entry was a batch.
    const AppendSummary& summary() const { return summary_; }
    /// Returns true unless the last entry was an end.
    bool is_inside_append() const { return batches_left_ != 0; }

private:
    AppendSummary summary_;
    uint64_t batches_left_ = 0;
};

/// One part of an append request. A draft without records is only a condition, and is not logged.
struct Draft {
    /// Has the fields of make_batch_header(), and may have flags and a topic. A `position` other than 0 is a condition:
    /// the topic's next position before the append.
    EntryHeader header{};
    ByteView body{};

    bool has_records() const { return header.record_count != 0; }
};

/// Returns the draft that requires `topic` to continue at `position`, without appending to it.
Draft make_condition(TopicId topic, Position position);

/// Returns the header of a request whose body consists of `drafts`, each as its header followed by its body. The caller
/// adds the producer's fields. The header's batch_fingerprint() is the AppendSummary::fingerprint of the batches, and
/// its `chain` protects the drafts' headers.
EntryHeader make_atomic_header(std::span<const Draft> drafts);

/// Why the body of an atomic append is unacceptable.
struct DraftError {
    bool is_too_large = false;  // there are too many batches or conditions; otherwise the body is malformed
    uint32_t draft = 0;         // the number of the offending draft, from 1, or 0 if no single draft is at fault
};

/// Replaces `drafts` with those in `body`, and verifies their checksums and the rules above against `header`. Only the
/// first draft of a topic may have a condition, and at least one draft must have records. The drafts refer to `body`.
std::optional<DraftError> parse_drafts(const EntryHeader& header, ByteView body, std::vector<Draft>& drafts);

}  // namespace raftd
