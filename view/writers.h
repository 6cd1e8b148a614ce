// Says who and what takes the space on the disks: the clients that have written the most recently, and whether deleting
// records would help. Each member counts only what it has logged as leader, and each gateway counts its callers'
// appends (base/recent_writers.h), so the result is the sum of their reports.
#pragma once

#include <string>
#include <vector>

#include "base/recent_writers.h"
#include "view/cluster.h"

namespace raftd::view {

/// Returns the clients that have written the most bytes in about the last hour, largest first, with printable names.
std::vector<ClientBytes> find_largest_writers(const ClusterView& view);
/// Returns a phrase such as "most bytes written in the last hour: shop (3 GiB), bank (13 KiB)", or an empty string.
std::string describe_largest_writers(const ClusterView& view);
/// Adds the field `writers` to the object `json`, unless nobody has written recently.
void add_writers(const ClusterView& view, Json& json);

/// Returns the size of the files from which a trim or a deletion can free space.
uint64_t log_file_bytes(const pb::Status& status);
/// Returns true if freeing `bytes` would make a difference to the disk of the member with `status`.
bool is_worth_freeing(uint64_t bytes, const pb::Status& status);
/// Returns the hint for the full disk of the member with `status`, or an empty string if old records fill that disk.
std::string advise_on_other_data(const ClusterView& view, const pb::Status& status);

}  // namespace raftd::view
