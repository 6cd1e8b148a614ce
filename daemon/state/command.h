// Entries of kind `command`: a control request as it was asked, with what the leader decided about it
// (pb::Command in lib/proto/control.proto). Every member applies them, so each must read them alike. Pure.
#pragma once

#include "base/entry.h"

namespace raftd::pb {
class Command;
class Request;
}  // namespace raftd::pb

namespace raftd::daemon {

inline constexpr size_t kProducerNameBytesMax = 128;
inline constexpr size_t kEvictionsPerCommandMax = 64;  // producers, for one that is opened

/// Returns the command for `request`, without the fields that only the leader evaluates.
pb::Command command_of(const pb::Request& request);
/// A body that can't be read gives an empty command, which isn't known.
pb::Command decode_command(ByteView body);
/// Whether this version applies it. One that doesn't must stop: its state would differ from the others'.
bool is_supported(const pb::Command& command);
/// Whether a command that opens or closes a producer keeps the leader's bounds. Else it changes nothing.
bool is_within_bounds(const pb::Command& command);
/// Whether the entry asks for the archive to end with it.
bool is_boundary_request(const EntryHeader& header, ByteView body);
/// Returns true if the entry is a cut that a client or the age limit requested. A cut that only limits the
/// size of the write-ahead log is treated like the regular end of an archive.
bool is_awaited_boundary(const EntryHeader& header, ByteView body);

}  // namespace raftd::daemon
