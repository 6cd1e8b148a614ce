// The name with which a client lists the checkpoints of any application. A list without a name is refused once the
// series has one, because a client that does not know about names would go on to load another application's state.
//
// Read next: daemon/requests/checkpoint_requests.h.
#pragma once

namespace raftd::proto {

inline constexpr const char* kAnyCheckpointName = "*";

}  // namespace raftd::proto
