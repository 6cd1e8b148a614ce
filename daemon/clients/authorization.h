// The permission (P9) that each client frame requires. The permissions for control requests are listed in
// daemon/clients/request_router.cpp. A test checks both against the table in docs/reference/protocol.md.
#pragma once

#include <string_view>

#include "base/principal.h"
#include "proto/frame.h"

namespace raftd::pb {
class CursorChange;
}

namespace raftd::daemon {

class RetentionState;

/// Returns the permission required to send a frame of `type`. Returns Permission::any for control requests,
/// which RequestRouter authorizes individually.
Permission required_permission(proto::FrameType type);
/// Returns the permission that the client named `client` needs for `change`. This is `admin` if the cursor
/// has or gains a hold, which protects records from trimming, unless the client only advances the cursor that
/// has the client's own name. Otherwise it is `read`.
Permission required_permission(const pb::CursorChange& change, const RetentionState& retention,
                               std::string_view client);

/// Returns the Errc::denied error for a client that lacks the permission `needed`.
Error permission_denied(const Principal& principal, Permission needed);

}  // namespace raftd::daemon
