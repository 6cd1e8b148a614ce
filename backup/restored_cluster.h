// Creates a new cluster directory from a RestoreSource, for `snapshot restore` and `recover`. File access is
// blocking and goes through io::Files, so tests can simulate a power loss at any call.
#pragma once

#include <map>

#include "backup/restore_source.h"
#include "conf/settings.h"

namespace raftd::backup {

/// Describes the cluster that create_restored_cluster() creates.
struct RestoredCluster {
    std::string dir;              // The new cluster's directory must be absent or empty.
    conf::ClusterSpec spec;       // The cluster ID must be new. Members with `data` are created locally.
    std::string cluster_toml;     // If this text is not empty, it is edited to match `spec`.
    conf::NodeSettings settings;  // Each local member gets these, with its own name and paths.
    int compression_level = 1;    // A truncated archive is rewritten at this zstd level.
    uint64_t salt_seed = 0;       // This seeds the salts of the new write-ahead logs.
    /// The clusters whose members must stop when they reach the new one. Only a recovery has any.
    std::vector<ClusterId> replaced_clusters{};
    /// The contents of further files in the members' directories, by their paths relative to `dir`.
    std::map<std::string, std::string> member_files{};
    std::function<bool()> should_continue = [] { return true; };
    /// Called once this call has created the staging directory. After that, the caller may delete the staging
    /// directory if the restore fails.
    std::function<void()> on_staging_created = [] {};
};
/// If any member ID in `spec` is below `next_id`, adds `next_id` - 1 to every ID, so that no ID of the old
/// cluster is reused. Returns true if the IDs were changed.
bool renumber_members(conf::ClusterSpec& spec, NodeId next_id);
/// Creates the directory `cluster.dir` from `source`, which must have passed verify_source(). Each local
/// member gets a new genesis at the end of the archives, the state at that point, and an unchanged copy of
/// the remaining log followed by the new membership. The new cluster has no retention policy, and its rules are
/// paused. After a crash, the directory is either complete or absent. Returns the genesis, which is identical on all
/// machines that restore the same source and spec.
///
/// Errors: conflict if the directory is not empty or its staging directory exists; bad_input if a member's
/// `data` is not a plain name or no member is local; failed if `should_continue` returns false; damaged; io.
Result<snapshot::Genesis> create_restored_cluster(io::Files& files, const RestoreSource& source,
                                                  const RestoredCluster& cluster);

}  // namespace raftd::backup
