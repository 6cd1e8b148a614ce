// The permission (P9) that each client frame requires. The permissions for control requests are listed in
// daemon/requests/request_router.cpp. A test checks both against the table in docs/reference/protocol.md.
#pragma once

#include <string_view>

#include "base/principal.h"
#include "proto/frame.h"

namespace raftd::pb {
class CursorChange;
}

namespace raftd::state {
class CursorTable;
}

namespace raftd::daemon {

/// Returns the permission required to send a frame of `type`. Returns Permission::any for control requests,
/// which RequestRouter authorizes individually. The handler of the frame checks the topic.
Permission required_permission(proto::FrameType type);
/// Returns the permission that the client named `client` needs for `change`. This is `admin` if the cursor
/// has or gains a hold, which protects records from trimming, unless the client only advances the cursor that
/// has the client's own name. Otherwise it is `cursor`.
Permission required_permission(const pb::CursorChange& change, const state::CursorTable& cursors,
                               std::string_view client);

/// Returns the Errc::denied error for a client that lacks the permission `needed` on `subject`.
Error permission_denied(const Principal& principal, Permission needed, Subject subject);

/// Returns true if a request with the ID of the topic `name` must be handled as if that topic did not exist. `name` is
/// empty if no topic has the ID. IDs are predictable, so a denial would reveal the topics of other clients.
inline bool is_hidden(const Permissions& permissions, std::string_view name) {
    return !has_permission(permissions, Permission::describe, name);
}

}  // namespace raftd::daemon
