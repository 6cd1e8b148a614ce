// The limits of the key index, and what a member reports about its index. They are separate from
// daemon/keys/key_index.h so that daemon/node.h can name them. Performs no I/O.
#pragma once

#include <memory>
#include <string>
#include <vector>

#include "snapshot/key_run.h"
#include "state/topic_retention.h"

namespace raftd::daemon {

/// The lowest feature level at which a member has a key index. An older member would not erase the index's files.
inline constexpr uint32_t kKeyIndexLevel = 6;

/// The sizes of the key index's parts. Only tests change them.
struct KeyIndexLimits {
    /// The rows in memory become a run when there are this many, or when their batches have this weight.
    uint64_t run_rows = 1u << 18, run_bytes = 256u << 20;
    /// At most this many parts with rows wait in memory for the disk. Further ones become gaps.
    size_t unwritten_max = 2;
    /// The gaps are *brief* while they have at most this weight and the builder is not blocked.
    uint64_t brief_gap_bytes = 512u << 20;
    /// The memory for the filters of all runs, and the number of unsuccessful searches before a tiny run gets one.
    uint64_t filter_bytes = 16u << 20, filter_misses = 64;
};

/// What has happened to the key index since startup.
struct KeyIndexCounts {
    uint64_t written_runs = 0, merges = 0;
    uint64_t filled_gaps = 0, rebuilt_runs = 0;  // the pieces that the builder has finished, by what they replaced
    uint64_t corrupt_runs = 0, unwritten_drops = 0, handovers = 0;
};

/// A copy of the key index's state, for tests and the simulator's checks.
struct KeyIndexReport {
    /// A range of the log that has its rows in memory or in a run. Rows outside `lsns` are not in use.
    struct Source {
        state::LsnRange lsns;
        std::shared_ptr<const snapshot::KeyRows> rows;  // the last source's rows grow with the next applied entry
        snapshot::SharedKeyRun run;
        bool has_filter = false;
    };

    bool is_enabled = false;
    snapshot::KeySecret secret{};
    /// Both are in log order. If the index is enabled, they together cover all applied records.
    std::vector<state::LsnRange> gaps;
    std::vector<Source> sources;
    KeyIndexCounts counts;
};

}  // namespace raftd::daemon
