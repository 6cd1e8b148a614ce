#include "daemon/clients/authorization.h"

#include "daemon/state/retention.h"
#include "proto/control.pb.h"

namespace raftd::daemon {

Permission required_permission(proto::FrameType type) {
    using proto::FrameType;
    switch (type) {
        case FrameType::append: return Permission::append;
        case FrameType::tail_open: return Permission::read;
        // For a tail that is open. They may still come for one that was denied, as they were on their way.
        case FrameType::tail_credit:
        case FrameType::tail_close:
        case FrameType::request: return Permission::any;
        // No client sends these: one that does is disconnected, whatever its rights.
        case FrameType::hello:
        case FrameType::hello_accept:
        case FrameType::hello_reject:
        case FrameType::append_entries:
        case FrameType::append_ack:
        case FrameType::append_reject:
        case FrameType::request_vote:
        case FrameType::vote_response:
        case FrameType::read_index:
        case FrameType::read_index_response:
        case FrameType::timeout_now:
        case FrameType::install_snapshot:
        case FrameType::file_request:
        case FrameType::file_chunk:
        case FrameType::append_response:
        case FrameType::tail_data:
        case FrameType::tail_end:
        case FrameType::response: break;
    }
    return Permission::any;
}

/// A cursor is a mere number, unless it keeps records from being trimmed: the policy may trim at once what
/// such a cursor lets go. Then its reader, the client of its name, may only move it forward, and no other
/// reader may change it.
Permission required_permission(const pb::CursorChange& change, const RetentionState& retention,
                               std::string_view client) {
    const auto it = retention.cursors().find(change.name());
    const bool has_hold = it != retention.cursors().end() && it->second.hold;
    if (change.op() == pb::CursorChange::ADVANCE)
        return has_hold && change.name() != client ? Permission::admin : Permission::read;
    return has_hold || change.hold() ? Permission::admin : Permission::read;
}

Error permission_denied(const Principal& principal, Permission needed) {
    const std::string permission(name_of(needed));
    return raftd::permission_error(principal, needed,
                                   "show a certificate with the right " + permission +
                                       "; on the member's machine its admin.sock needs none");
}

}  // namespace raftd::daemon
