// Helpers for log entries of kind `command`, which hold a control request and the leader's decisions about it
// (pb::Command in lib/proto/control.proto). All members must interpret a command identically.
#pragma once

#include "base/entry.h"
#include "base/features.h"
#include "base/result.h"

namespace raftd::pb {
class Command;
class Request;
}  // namespace raftd::pb

namespace raftd::state {

inline constexpr size_t kProducerNameBytesMax = 128;
/// The name of a producer with an owner is stored after this prefix, a digest of 16 hex digits, and a slash.
inline constexpr std::string_view kOwnedProducerPrefix = "__owner/";
inline constexpr size_t kOwnerPrefixBytes = kOwnedProducerPrefix.size() + 17;
/// Returns the size limit for the stored name of a producer with this owner.
constexpr size_t stored_name_bytes_max(uint64_t owner) {
    return kProducerNameBytesMax + (owner != 0 ? kOwnerPrefixBytes : 0);
}
inline constexpr size_t kEvictionsPerCommandMax = 64;  // per command that opens a producer

/// Identifies a change of a cursor or of the policy by the precondition of its request. The serial is UINT64_MAX if
/// there was none. Each precondition is issued once, and a change
/// invalidates all earlier ones, so every later change of the same subject has a greater or equal ID.
struct ChangeId {
    uint64_t term = 0, serial = 0;
    auto operator<=>(const ChangeId&) const = default;
};

/// Returns the command for `request`, without the fields that only the leader evaluates.
pb::Command command_of(const pb::Request& request);
/// Returns the ID of the change that the entry makes.
ChangeId change_id_of(const EntryHeader& header, const pb::Command& command);
/// Decodes the body of a command entry. Returns an empty, unsupported command if the body is malformed.
pb::Command decode_command(ByteView body);
/// Returns `command` without the fields that have no effect at the feature level `level`.
pb::Command limit_to_level(pb::Command command, uint32_t level);
/// Returns true if this version can apply `command`. A member must stop at an unsupported command, because
/// its state would otherwise diverge.
bool is_supported(const pb::Command& command);
/// Fails with `too_new` if one of the encoded `entries` has a kind or a command that this version does not know, or
/// raises the feature level above `level_max`. A program must not use a log beyond such an entry (H17).
Result<void> check_supported(ByteView entries, uint32_t level_max = feature_level_max());
/// Returns true if the producer name and the eviction list in `command` are within their size limits. A
/// command that exceeds the limits does not open or close a producer.
bool is_within_bounds(const pb::Command& command);
/// Fails with `bad_input` if one request may not name `count` topics.
Result<void> check_topic_count(int count);
/// Returns true if the entry is an archive boundary that a client or the retention age limit requested.
/// Returns false for a boundary that only limits the size of the write-ahead log.
bool is_awaited_boundary(const EntryHeader& header, ByteView body);
/// Returns true if the entry carries a chunk of a checkpoint.
bool is_checkpoint_chunk(const EntryHeader& header, ByteView body);

}  // namespace raftd::state
