// Determines which cluster a command applies to. The sources are, in order: --endpoint, --cluster,
// $RAFTCTL_ENDPOINTS, $RAFTCTL_CLUSTER, and cluster.toml in the working directory or its parents. The first
// source that is present is used, and there is no fallback if it fails. Next to --endpoint, --cluster supplies only
// the cluster's ID and the default certificate.
#pragma once

#include <sys/types.h>

#include <optional>
#include <string>
#include <vector>

#include "cli/files/directories.h"
#include "cli/framework/command.h"
#include "conf/settings.h"

namespace raftd::cli {

/// The cluster that a command applies to, and how it was found.
struct LocatedCluster {
    std::vector<std::string> endpoints;     // client addresses of the members: HOST:PORT or unix:PATH
    std::string origin;                     // the source, such as "--endpoint"; printed by -v
    std::optional<conf::ClusterSpec> spec;  // set if a cluster.toml was found
    std::string dir;                        // absolute path of the directory of cluster.toml
    std::string file;                       // path of cluster.toml
    std::optional<ClusterId> expected_id;   // without `spec`, the only cluster that may respond, if that is known
    std::string tls_dir;                    // directory of the client certificate; empty without TLS
};
/// Reads the cluster.toml at `file`, and decides which mistakes in the file are errors.
using SpecLoader = Result<conf::ClusterSpec> (*)(const Context& context, const std::string& file);
/// Returns conf::load_cluster_spec(), and warns about each ignored block once per process.
Result<conf::ClusterSpec> load_with_warnings(const Context& context, const std::string& file);
/// Returns conf::load_complete_cluster_spec(), for commands that act on the desired membership.
Result<conf::ClusterSpec> load_strictly(const Context& context, const std::string& file);

/// The owners and the mode that decide whether a cluster.toml that a search has found may be used.
struct FoundFile {
    uid_t owner = 0;  // of the directory entry, which may be a symbolic link
    uid_t dir_owner = 0;
    mode_t dir_mode = 0;
};
/// Returns false if someone else may have planted `file` to receive the commands of `user`.
bool can_trust_found_file(const FoundFile& file, uid_t user);

/// Locates the cluster from the flags, the environment or the nearest cluster.toml, and loads the client
/// certificate. Errors: not_found if no cluster is found; denied; bad_input; any error of load_credentials() or
/// query_waiting_reason().
Result<LocatedCluster> find_cluster(const Context& context, SpecLoader load = load_with_warnings);
/// Returns the client addresses that were added to cluster.toml after `cluster` was located. The result is empty if the
/// file is unreadable or now describes another cluster.
std::vector<std::string> read_new_endpoints(const LocatedCluster& cluster);
/// Adds the admin sockets of running local members that do not listen at the address in cluster.toml. An unapplied
/// edit may have moved or replaced every member, which would leave no reachable endpoint. find_cluster() and
/// find_local_cluster() already do this.
void add_unlisted_endpoints(const Context& context, LocatedCluster& cluster);
/// Locates and loads cluster.toml for a command that manages local members. Ignores --endpoint and
/// $RAFTCTL_ENDPOINTS, and only warns if the client certificate cannot be loaded.
Result<LocatedCluster> find_local_cluster(const Context& context, SpecLoader load = load_with_warnings);
/// Locates and loads cluster.toml without loading the client certificate, which the caller may be about to
/// create or repair. Leaves `endpoints` empty.
Result<LocatedCluster> load_cluster_file(const Context& context);
/// Locks the cluster directory and reloads `cluster`, because another process may have changed cluster.toml
/// during the wait. Returns the lock, or any error of ClusterDirLock::acquire() or load_cluster_file().
Result<ClusterDirLock> lock_cluster(const Context& context, LocatedCluster& cluster);
/// Loads the cluster.toml in the working directory or its nearest ancestor, ignoring flags and environment
/// variables. Errors: not_found, denied, bad_input.
Result<LocatedCluster> find_enclosing_cluster();
/// Returns the path of the cluster.toml selected by --cluster, $RAFTCTL_CLUSTER or the working directory.
/// Does not read the file, which may be missing or invalid.
Result<std::string> find_cluster_file(const Context& context);
/// Like find_cluster_file(), for `run` and `probe`. Returns an absolute path, whose directory need not exist and
/// defaults to ./cluster.
Result<std::string> find_run_cluster_file(const Context& context);

/// Gives each member of `spec` that has no ID the ID in its data directory. `on_disk` has the `id`, `name` and `data`
/// of each local directory. Performs no I/O.
void identify_members(conf::ClusterSpec& spec, const std::vector<conf::MemberSpec>& on_disk);
/// Follows kSupersededFile for each member without an ID, and then calls the function above with the directories of
/// `cluster`. The functions that locate a cluster already do this.
void identify_members(LocatedCluster& cluster);
/// Reads the cluster.toml of `cluster` again, and identifies its members. Returns the errors of
/// conf::load_cluster_spec().
Result<conf::ClusterSpec> reload_cluster_spec(LocatedCluster cluster);

/// Returns the member called `name` in cluster.toml, or nullptr if there is no such member or no such file.
const conf::MemberSpec* find_listed_member(const LocatedCluster& cluster, const std::string& name);

}  // namespace raftd::cli
