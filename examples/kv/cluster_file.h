// Where a cluster is: what `raftctl init` wrote into its folder.
#pragma once

#include <string>

#include <raftd/client/types.h>

namespace kv {

/// `path`: the cluster's folder, or its cluster.toml. Gives the members' addresses and the cluster's id.
/// Errors: bad_input.
raftd::Result<raftd::client::ClientOptions> read_cluster(const std::string& path);

}  // namespace kv
