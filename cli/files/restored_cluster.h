// The folder of a cluster that begins with a backup, or with what a stopped member holds: what `snapshot
// restore` and `recover` do to files. Over io::Files, so that a test can cut the power at any call. Blocking.
#pragma once

#include "cli/files/restore_source.h"
#include "conf/settings.h"

namespace raftd::cli {

struct RestoredCluster {
    std::string dir;              // of cluster.toml and the members' folders; must not exist, or be empty
    conf::ClusterSpec spec;       // its id is not the old one's; members with `data` are made here
    std::string cluster_toml;     // text that the file keeps, where it agrees with `spec`; or empty
    conf::NodeSettings settings;  // of each member made here, but for its name and its paths
    int compression_level = 1;    // of zstd, where an archive is cut
    uint64_t salt_seed = 0;       // of the logs
    std::function<bool()> should_continue = [] { return true; };
    /// Called once the unfinished folder is this call's own: if an error follows, what lies there may go.
    std::function<void()> on_staging_created = [] {};
};
/// If the old cluster used any of the ids, raises all of them by the same number above its own, and returns
/// true.
bool renumber_members(conf::ClusterSpec& spec, NodeId next_id);
/// Each member begins with a genesis of the new cluster at the end of the archives, their state, and the log
/// behind them as it is, which a configuration of the new members ends. After a crash at any point the folder
/// is complete, or isn't there. Returns the genesis, the same on all machines that began alike. Requires:
/// verify() returned well. Errors: conflict (the folder has something in it, or another call makes it or left
/// a part), bad_input (a member's folder isn't one in it, or no member is on this machine), damaged, io,
/// failed (go_on said so).
Result<snapshot::Genesis> create_restored_cluster(io::Files& files, const RestoreSource& source,
                                                  const RestoredCluster& cluster);

}  // namespace raftd::cli
