// A record of how far a member's write-ahead log has been synced. It is stored outside the log, so that
// startup can tell a corrupt or rolled-back end of the log from a torn write (docs/internals/design.md#durable-end).
#pragma once

#include "base/entry.h"
#include "raftd/types.h"

namespace raftd {

/// The state of the log at one moment at which everything described here was synced.
struct DurableEnd {
    /// The number of the newest segment or group header. Unlike the index, this number also increases when
    /// entries are truncated or a snapshot replaces the log.
    uint64_t header_number = 0;
    HardState hard;
    LogPoint last;   // after the last entry
    Index commit{};  // the entries up to this index are known to be committed
    bool operator==(const DurableEnd&) const = default;
};

}  // namespace raftd
