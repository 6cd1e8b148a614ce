// The cluster to which a client is bound. All connections of one client or gateway share a pin, so that they never
// lead to different clusters. Single-threaded. Read next: client/session/endpoint_comparison.h, which sets the pin if
// the user has not.
#pragma once

#include <optional>

#include "base/result.h"
#include "raftd/types.h"

namespace raftd::client {

/// Invariant: at most one field is set, and a field never changes once it is set.
struct ClusterPin {
    std::optional<ClusterId> id = {};        // the only cluster whose members may be used
    std::optional<Error> disagreement = {};  // the endpoints belong to several clusters, so none may be used
};

}  // namespace raftd::client
