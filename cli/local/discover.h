// Finds the cluster that a command means. First hit wins and nothing else is ever tried: --endpoint,
// --cluster, $RAFTCTL_ENDPOINTS, $RAFTCTL_CLUSTER, then cluster.toml in the working folder and its parents.
#pragma once

#include <optional>
#include <string>
#include <vector>

#include "cli/files/directories.h"
#include "cli/framework/command.h"
#include "conf/settings.h"

namespace raftd::cli {

struct LocatedCluster {
    std::vector<std::string> endpoints;     // HOST:PORT of members' client listeners
    std::string origin;                     // "--endpoint", "./cluster.toml", ... for -v
    std::optional<conf::ClusterSpec> spec;  // when a cluster.toml was found
    std::string dir;                        // of that cluster.toml
    std::string file;
    std::string tls_dir;  // folder of the client certificate; empty: in the clear
};
/// Says with -v which source won. Errors: not_found (with how to name a cluster), bad_input.
Result<LocatedCluster> find_cluster(const Context& context);
/// The same, for commands on local members: needs a cluster.toml.
Result<LocatedCluster> find_local_cluster(const Context& context);
/// The same, but whatever state raftctl's own certificate is in: it may be made or repaired here.
Result<LocatedCluster> load_cluster_file(const Context& context);
/// Locks the cluster's folder and reads its file again: another call may have changed it while this one
/// waited. Errors: those of ClusterDirLock::acquire() and of load_cluster_file().
Result<ClusterDirLock> lock_cluster(const Context& context, LocatedCluster& cluster);
/// The cluster.toml of the working folder or one above it, whatever else is given. Errors: not_found, and as
/// above.
Result<LocatedCluster> find_enclosing_cluster();
/// The path of that cluster.toml alone, which may be unreadable or wrong.
Result<std::string> find_cluster_file(const Context& context);

}  // namespace raftd::cli
