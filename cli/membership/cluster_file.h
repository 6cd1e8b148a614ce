// cluster.toml as the cluster's members change: edited as text, so that comments, order and whatever else a
// person wrote stay.
#pragma once

#include "cli/cluster/observe.h"
#include "cli/local/discover.h"
#include "cli/membership/member_edit.h"

namespace raftd::cli {

/// Puts new members into the file before they join: their daemons find their addresses there, and the same
/// command finds what it began. One that replaces another gets its block only once it has its place.
Result<void> write_new_members(LocatedCluster& cluster, const pb::MemberList& list, const MemberEdit& edit);

/// Takes a change of the members into the file: from `before` to `after`. Where the file was in step with
/// `before`, edits that weren't applied yet stay; a file that was behind becomes as the cluster is. `made`:
/// the edited members, with new folders on this machine or a new `http`. Errors: io, conflict (somebody else
/// changes it).
Result<void> update_cluster_file(const LocatedCluster& cluster, const pb::MemberList& before,
                                 const pb::MemberList& after,
                                 const std::vector<conf::MemberSpec>& edited_members = {});

/// Whether the file can get this change at all: TOML allows forms that can't be edited as text. Errors:
/// bad_input.
Result<void> check_editable(const LocatedCluster& cluster, const pb::MemberList& list,
                            const MemberEdit& edit);
/// The file's own changes are about to be carried out, so it is in step with `list` but for them.
Result<void> mark_cluster_file_current(const LocatedCluster& cluster, const pb::MemberList& list);
/// Takes the cluster's members into a file that is behind. Each keeps its `data`; blocks of members that are
/// yet to join stay. A remote member without `http` gets its default address if a gateway responds there.
Result<void> rebase_cluster_file(const LocatedCluster& cluster, const pb::MemberList& list);
/// Returns the text that rebase_cluster_file() would write, without changing the file.
Result<std::string> render_rebased_file(const LocatedCluster& cluster, const pb::MemberList& list);
/// For `status`: whether this machine's file is behind, or has edits that wait, and the command for it. Else
/// empty.
std::string cluster_file_hint(const LocatedCluster& cluster, const ClusterView& view);
/// The file for a machine that has none. Errors: as ask_leader().
Result<std::string> render_cluster_file(const Context& context, const LocatedCluster& cluster,
                                        const pb::MemberList& list);

}  // namespace raftd::cli
