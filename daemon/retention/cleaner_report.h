// What a member's cleaner (daemon/retention/cleaner.h) tells the leader's planner (daemon/retention/planner.h), and the
// delays that both derive from the setting `snapshot.clean_delay`. Performs no I/O.
#pragma once

#include <algorithm>
#include <cstdint>

#include "raftd/instant.h"

namespace raftd::daemon {

/// The progress of one member's cleaner. Followers send the first three fields in their trailers.
struct CleanerReport {
    uint64_t finished = 0, digest = 0;  // see snapshot::CleaningProgress
    bool is_blocked = false;            // the current round lacks space or a readable source
    Duration duration{};                // of the last round that this process has finished, or 0
    /// What the next round is expected to write: the lesser amount of the last two rounds, apart from purges. A single
    /// deletion or a purge can rewrite the entire log, which says nothing about the next round.
    uint64_t recurring_bytes = 0;
};

/// Returns true if a disk with `available_bytes` above `disk_free_min` is *tight*: it has room for only a few archives.
constexpr bool is_tight(uint64_t available_bytes, uint64_t archive_bytes) {
    constexpr uint64_t kTightArchives = 4;
    return available_bytes < kTightArchives * archive_bytes;
}

/// The delays between the death of a record and its removal from the disks. The comments give the defaults.
struct CleaningDelays {
    /// Derives the delays from `snapshot.clean_delay`.
    explicit CleaningDelays(Duration unit)
        : closed_archive(unit),
          open_archive(unit * 6),
          round_min(unit),
          round_max(unit * 72),
          erase(unit * 72),
          tight(std::min(unit, seconds(10))) {}

    Duration closed_archive;        // 10 minutes: a read of the entire log still finds an archive complete
    Duration open_archive;          // 1 hour: the open archive ends if it has had a removable record for this long
    Duration round_min, round_max;  // 10 minutes to 12 hours between rounds
    Duration erase;                 // 12 hours until a purge, which must be complete after twice this time
    Duration tight;                 // 10 seconds: replaces the first four delays while a member's disk is tight
};

}  // namespace raftd::daemon
