// Keeps cluster.toml up to date with the membership. The file is edited as text, which preserves the user's
// comments, ordering and formatting. A file without `config_index` gets neither that key nor member IDs, except
// from a rebase, so applying such a file leaves it unchanged.
#pragma once

#include "cli/cluster/observe.h"
#include "cli/local/discover.h"
#include "cli/membership/member_edit.h"

namespace raftd::cli {

/// Clears `data` for the members of `spec` that belong to other machines: the directory beside the cluster.toml `file`
/// is missing, and the peer address is not local. Does nothing if `spec` has a `config_index`; otherwise all machines
/// may share one file.
void clear_remote_dirs(conf::ClusterSpec& spec, const std::string& file);

/// Adds the new members of `edit` to cluster.toml and to `cluster.spec` before they join. Their daemons read
/// their addresses from the file, and a repeated command uses the file to resume. Skips a member that
/// replaces another, whose block is written when the replacement takes effect.
Result<void> write_new_members(LocatedCluster& cluster, const pb::MemberList& list, const MemberEdit& edit);

/// Records in cluster.toml that the membership changed from `before` to `after`. If the file was up to date
/// with `before`, its unapplied edits are preserved; otherwise its members are replaced by `after`.
/// `edited_members` supplies the local directories and `http` addresses, which the cluster does not store.
/// Does nothing if there is no cluster.toml or the file is newer than `after`. Errors: io, denied, bad_input
/// (the file is invalid or cannot be edited), conflict (another command holds the lock).
Result<void> update_cluster_file(const LocatedCluster& cluster, const pb::MemberList& before,
                                 const pb::MemberList& after, const std::vector<conf::MemberSpec>& edited_members = {});

/// Checks that `edit` can be written to cluster.toml, without changing the file. Returns a `bad_input` error
/// if the file uses a TOML form that cannot be edited as text.
Result<void> check_editable(const LocatedCluster& cluster, const pb::MemberList& list, const MemberEdit& edit);
/// Raises the configuration index in cluster.toml to that of `list`. Call this function before applying the
/// file's edits, when they are its only differences from `list`.
Result<void> mark_cluster_file_current(const LocatedCluster& cluster, const pb::MemberList& list);
/// Rewrites the members in an outdated cluster.toml to match `list`. Preserves each member's `data` and the
/// blocks of members that have not joined yet. A remote member without `http` gets its default address if a
/// gateway responds there.
Result<void> rebase_cluster_file(const LocatedCluster& cluster, const pb::MemberList& list);
/// Returns the text that rebase_cluster_file() would write, without changing the file.
Result<std::string> render_rebased_file(const LocatedCluster& cluster, const pb::MemberList& list);
/// Returns a hint for `status` if the local cluster.toml is out of date or has unapplied edits. Returns an
/// empty string otherwise, and also while there is no leader or the configuration is joint.
std::string cluster_file_hint(const LocatedCluster& cluster, const ClusterView& view);
/// Returns a note with the lines in which the texts `before` and `after` of the cluster.toml `file` differ, or an empty
/// string if they are equal.
std::string describe_file_edit(const std::string& file, const std::string& before, const std::string& after);
/// Returns the text of a new cluster.toml for the membership `list`. If there is no local file, queries the
/// members for the cluster's name and ID, and returns an `unavailable` error if none responds.
Result<std::string> render_cluster_file(const Context& context, const LocatedCluster& cluster,
                                        const pb::MemberList& list);

}  // namespace raftd::cli
