// Binds a command that has only endpoints to their cluster. A command may open many connections, some of them to a
// single endpoint, so find_cluster() compares the endpoints once for all of them.
// Read next: client/session/endpoint_comparison.h.
#pragma once

#include "cli/local/discover.h"

namespace raftd::cli {

/// If `cluster` has several endpoints and no ID, compares the endpoints and sets `expected_id` to their cluster. Leaves
/// the ID unknown if none responds. Fails with `conflict` if the endpoints belong to different clusters.
Result<void> compare_endpoints(const Context& context, LocatedCluster& cluster);

}  // namespace raftd::cli
