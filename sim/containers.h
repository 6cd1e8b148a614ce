// The profile `bootstrap`: containers that start from blank volumes and shared settings, as with `raftctl run`. Each
// container runs the real daemon::Bootstrap and then the real daemon::Node.
//
// Besides crashes, pauses and network faults, volumes are wiped, names resolve late or to a previous container, and a
// replaced container may keep running. The run fails if a second cluster starts although an initial member still has
// its first volume, if a member ID outlives its data, or if the members of a cluster commit different entries. If only
// one volume was lost at a time, all containers must finally be voters of a cluster with every acknowledged record.
//
// Some runs then lose a majority, recover from one member, and return the lost members. Each of those must stop for
// good, no member of the new cluster may stop, and blank volumes must complete the new cluster.
#pragma once

#include "sim/simulation.h"

namespace raftd::sim {

/// Runs one simulation of the profile `bootstrap`. Ignores `options.history` and `options.schedule`.
SimulationResult run_containers(const SimulationOptions& options);

}  // namespace raftd::sim
