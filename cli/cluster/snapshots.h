// Requests snapshots, and lists and compares the members' archives.
#pragma once

#include <map>
#include <string>
#include <vector>

#include "cli/cluster/query.h"
#include "cli/local/discover.h"

namespace raftd::cli {

/// Returns each member's snapshot and its list of archives, starting with the archive that contains entry
/// `from`. Members send the list in pages, which this function fetches and merges.
std::vector<MemberResponse> query_snapshots(const std::vector<std::string>& endpoints, uint64_t from, Duration timeout,
                                            std::optional<ClusterId> cluster_id);
/// Returns the kept files of the snapshot of the member at `endpoint`. Errors: unavailable.
Result<std::vector<pb::Archive>> query_kept_files(const std::string& endpoint, Duration timeout,
                                                  std::optional<ClusterId> cluster_id);
/// Returns the text that follows a number of archives, such as ", 2 kept files". Returns an empty string for 0.
std::string format_kept_count(uint64_t kept_files);
/// Returns why `reply` lacks the requested data, or `fallback` if the member responded without an error.
std::string describe_query_failure(const MemberResponse& reply, const char* fallback);
/// Returns one line for each archive that begins at the same entry on two members but differs between them
/// (invariant H13), such as "n1 has 1-20 35c4…, n2 has 1-20 77aa…".
std::vector<std::string> find_archive_differences(const std::vector<pb::Snapshots>& members);
/// Returns the members that currently cannot write and therefore cannot take a snapshot. Maps each name to a
/// reason, such as "n3 has too little disk space left".
std::map<std::string, std::string> find_unwritable_members(const LocatedCluster& cluster);
/// Asks the leader to close the open archive on all members, and waits and retries if the request is rate
/// limited. Returns the index that every member's snapshot will reach at least, or 0 if nothing has been
/// appended yet.
Result<uint64_t> begin_snapshot(const Context& context, const LocatedCluster& cluster);

}  // namespace raftd::cli
