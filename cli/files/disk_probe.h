// What `raftctl doctor` measures and reads of the place where a member's data lies: how long a sync takes,
// and what kind of file system it is.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/instant.h"

namespace raftd::cli {

/// Times of syncs, in ascending order.
struct SyncTimes {
    std::vector<Duration> sorted;
    std::string failure;   // why there are none, or no more; empty: all went well
    bool is_hung = false;  // the last one hadn't come back when the time was over

    /// The smallest time that `per_mille` of 1000 syncs don't exceed. Requires: there are some.
    Duration quantile(uint64_t per_mille) const;
};
/// Writes and syncs blocks of a nameless file in `folder`, as the log does: until there are so many, or so
/// much time has passed. Gives up on a disk that hangs `patience` after its last sync: another process makes
/// the syncs, and it can't be killed before its disk answers. Blocking.
SyncTimes measure_syncs(const std::string& dir, size_t count_max, Duration time_max, Duration hang_timeout);

/// The mount that a path lies on, from /proc/self/mountinfo's text.
struct Mount {
    std::string point, type, options;  // options: of the mount and of the file system, with commas
    bool operator==(const Mount&) const = default;
};
std::optional<Mount> find_mount(std::string_view mountinfo, std::string_view real_path);
/// Why synced data may not survive a power cut there, or why locks may not work; nothing: no reason is known.
std::optional<std::string> durability_risk(const Mount& mount);

/// The smallest election timeout for a disk with this p99.9 of a sync: ten times that, in round numbers.
Duration recommend_election_timeout(Duration p999);

}  // namespace raftd::cli
