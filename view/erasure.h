// The JSON form of the leader's answer about an erasure (pb::Erasure), which raftctl and the HTTP API share. Each
// program puts its own fields around it.
#pragma once

#include "proto/control.pb.h"
#include "view/json.h"

namespace raftd::view {

/// Adds the fields `state`, `obstacles` and `members` to `json`.
void add_erasure(Json& json, const pb::Erasure& erasure);
/// Returns an array with the kind, the subject, the message and the hint of each obstacle.
Json obstacles_to_json(const pb::Erasure& erasure);
/// Returns an array of the same form with what a finished erasure leaves on the disks.
Json remnants_to_json(const pb::Erasure& erasure);

}  // namespace raftd::view
