// The rules for splitting a checkpoint into parts and for reassembling the parts from the log. Used by Client and by
// the gateway. Performs no I/O.
#pragma once

#include <algorithm>
#include <cstring>
#include <string>

#include "client/types.h"
#include "proto/control.pb.h"

namespace raftd::client {

/// Returns the number of data bytes that one upload request may carry in a cluster with `limits`.
inline uint64_t checkpoint_part_bytes_max(const Limits& limits) {
    constexpr uint64_t kPartBytesMax = 256u << 10;
    constexpr uint64_t kPartOverheadBytes = 192;  // upper bound on the encoding overhead of a part, with its name
    return std::min<uint64_t>(kPartBytesMax, limits.batch_bytes_max - kPartOverheadBytes);
}

/// Converts a checkpoint's metadata from its wire format.
inline Checkpoint decode_checkpoint(const pb::CheckpointInfo& info) {
    Checkpoint checkpoint;
    checkpoint.upto = Lsn{info.upto()};
    checkpoint.size = info.size();
    if (info.sha256().size() == checkpoint.sha256.size())
        std::memcpy(checkpoint.sha256.data(), info.sha256().data(), checkpoint.sha256.size());
    checkpoint.id = info.id();
    checkpoint.received_bytes = info.received();
    checkpoint.is_complete = info.committed_index() != 0;
    checkpoint.time_ms = info.time_ms();
    checkpoint.name = info.name();
    return checkpoint;
}

/// Returns the bytes of `checkpoint` from `offset` on that the log entry `command_bytes` stores. Returns an empty
/// string if the entry is an unrelated command, or a part that the members ignored.
inline std::string extract_checkpoint_part(const Checkpoint& checkpoint, uint64_t offset, ByteView command_bytes) {
    pb::Command command;
    if (!command.ParseFromArray(command_bytes.data(), static_cast<int>(command_bytes.size()))) return {};

    const pb::CheckpointChunk& part = command.request().put_checkpoint();
    const uint64_t end = part.offset() + part.data().size();
    const bool is_of_checkpoint = part.upto() == raw(checkpoint.upto) && part.size() == checkpoint.size &&
                                  part.sha256() == as_text(ByteView(checkpoint.sha256));
    const bool contains_offset = part.offset() <= offset && offset < end;
    if (!is_of_checkpoint || !contains_offset || end > checkpoint.size) return {};

    return part.data().substr(offset - part.offset());
}

}  // namespace raftd::client
