// Which right (P9) each frame of a client needs. What each request needs stands in
// daemon/clients/request_router.cpp. docs/protocol.md has the same table for people, and a test compares the
// two. Pure; loop thread.
#pragma once

#include <string_view>

#include "base/principal.h"
#include "proto/frame.h"

namespace raftd::pb {
class CursorChange;
}

namespace raftd::daemon {

class RetentionState;

/// A request frame needs what stands in it.
Permission required_permission(proto::FrameType type);
/// `kept`: cursors as this member knows them, since some hold records back. `client`: who asks.
Permission required_permission(const pb::CursorChange& change, const RetentionState& retention,
                               std::string_view client);

Error permission_denied(const Principal& principal, Permission needed);

}  // namespace raftd::daemon
