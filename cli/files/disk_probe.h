// Disk checks for `raftctl doctor`: measures sync latency and identifies the file system that holds a
// member's data.
#pragma once

#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "raftd/instant.h"

namespace raftd::cli {

/// The sync latencies measured by measure_syncs().
struct SyncTimes {
    std::vector<Duration> sorted;  // in ascending order
    std::string failure;           // the error that ended the measurement; empty on success
    bool is_hung = false;          // the last sync did not return within the timeout

    /// Returns the latency at a quantile given in thousandths (999 for p99.9). `sorted` must not be empty.
    Duration quantile(uint64_t per_mille) const;
};
/// Measures sync latency by writing and syncing blocks of an unlinked file in `dir`, as the write-ahead log
/// does. Blocks until `count_max` syncs are done, `time_max` has passed or one sync exceeds `hang_timeout`.
/// The syncs run in a child process, because a process stuck in disk I/O cannot be killed.
SyncTimes measure_syncs(const std::string& dir, size_t count_max, Duration time_max, Duration hang_timeout);

/// A mounted file system, as listed in /proc/self/mountinfo.
struct Mount {
    std::string point, type, options;  // `options`: comma-separated mount and file system options
    bool operator==(const Mount&) const = default;
};
/// Returns the mount that contains the canonical path `real_path`, or std::nullopt if there is none.
/// `mountinfo` is the text of /proc/self/mountinfo.
std::optional<Mount> find_mount(std::string_view mountinfo, std::string_view real_path);
/// Returns a warning if syncs or locks may be unreliable on `mount`, or std::nullopt if no risk is known. The
/// warning is a phrase without a subject, such as "is in memory: ...".
std::optional<std::string> durability_risk(const Mount& mount);

/// Returns true if overwriting the log in `data_dir`, which is on `mount`, needs free space. That is the case on a
/// copy-on-write file system, and while a reflink copy shares the blocks of a segment.
bool is_copied_on_write(const Mount& mount, const std::string& data_dir);

/// Returns the minimum recommended election timeout for a disk whose p99.9 sync latency is `p999`: ten times
/// that latency, rounded up to a round number.
Duration recommend_election_timeout(Duration p999);

}  // namespace raftd::cli
