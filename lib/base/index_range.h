// Describes the parts of a *selective* read, which returns some ranges of the log and omits the entries between them.
// The reads of segments and of archives share these types and limits. Performs no I/O.
// Read next: daemon/log/log_reader.h.
#pragma once

#include "base/entry.h"

namespace raftd {

/// The entries from `first` to `last`, inclusive.
struct IndexRange {
    Index first{}, last{};
};

/// The start of a run of consecutive entries in the result of a selective read.
struct RunStart {
    LogPoint before;      // the position before the run's first entry
    uint32_t offset = 0;  // of that entry among the returned bytes
};

/// A selective read starts no further range once it has examined this many bytes or has moved to another place in its
/// file this often, because the reads for replication wait for it.
inline constexpr uint64_t kSelectiveBytesMax = 2u << 20, kSelectiveSeeksMax = 32;

}  // namespace raftd
