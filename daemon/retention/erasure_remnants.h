// What a finished erasure leaves on the disks because the topics' policies keep it, although a user may expect it to be
// gone: the keys in tombstones, and the old values in topics whose compaction has ended. The state does not count
// tombstones, so a remnant says only that a topic may have such records. Performs no I/O.
//
// Read next: daemon/retention/erasure_obstacles.h, which explains why an erasure does not finish.
#pragma once

#include "proto/control.pb.h"
#include "state/state.h"

namespace raftd::daemon {

/// Adds to `erasure` the remnants in the topics that `ticket` covers. Names at most kTopicObstaclesMax topics of each
/// kind, and counts the others. Visits each topic once.
void add_remnants(const state::State& state, const pb::ErasureTicket& ticket, pb::Erasure& erasure);

}  // namespace raftd::daemon
