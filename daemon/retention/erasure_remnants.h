// What a finished erasure leaves although a user may expect it to be gone: the keys in tombstones, the values of
// deleted keys in topics that are not compacted, and the copies in backups. The state counts neither tombstones nor
// backups, so a remnant says only that such records may exist. Performs no I/O.
//
// Read next: daemon/retention/erasure_obstacles.h, which explains why an erasure does not finish.
#pragma once

#include "proto/control.pb.h"
#include "state/state.h"

namespace raftd::daemon {

/// Adds to `erasure` the remnants in the topics that `ticket` covers, and then the one for backups. Names at most
/// kTopicObstaclesMax topics of each kind, and counts the others. Visits each topic once.
void add_remnants(const state::State& state, const pb::ErasureTicket& ticket, pb::Erasure& erasure);

}  // namespace raftd::daemon
