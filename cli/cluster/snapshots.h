// What the members say of their snapshots.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "cli/cluster/query.h"
#include "cli/local/discover.h"

namespace raftd::cli {

/// What each of these members has, with its archives, beginning with the one that holds entry `from`. A
/// member names a few thousand at once, and is asked until it has named all.
std::vector<MemberResponse> query_snapshots(const std::vector<std::string>& endpoints, uint64_t from,
                                            Duration timeout, std::optional<ClusterId> cluster_id = {});
/// Why an answer has no snapshots in it.
std::string snapshot_query_failure(const MemberResponse& reply);
/// Archives that begin at one entry and aren't the same on all of these members (H13), one line each:
/// "n1 has 1-20 35c4…, n2 has 1-20 77aa…".
std::vector<std::string> find_archive_differences(const std::vector<pb::Snapshots>& members);
/// Members that can't write now, and so get no new snapshot, by name: "n3 has too little disk space left".
std::map<std::string, std::string> find_unwritable_members(const LocatedCluster& cluster);
/// Asks the leader to end the open archive on all members, and again later if it says that this was done too
/// often lately. Returns the entry that snapshots will then reach, at least; 0: nothing was appended yet.
Result<uint64_t> begin_snapshot(const Context& context, const LocatedCluster& cluster);

}  // namespace raftd::cli
