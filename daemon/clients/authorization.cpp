#include "daemon/clients/authorization.h"

#include "base/format.h"
#include "proto/control.pb.h"
#include "state/retention.h"

namespace raftd::daemon {

Permission required_permission(proto::FrameType type) {
    using proto::FrameType;
    switch (type) {
        case FrameType::append: return Permission::append;
        case FrameType::tail_open: return Permission::read;
        // These frames refer to an open tail. They may have been in flight when the tail was denied.
        case FrameType::tail_credit:
        case FrameType::tail_close:
        case FrameType::request: return Permission::any;
        // Clients never send these frames. A client that does is disconnected regardless of its permissions.
        case FrameType::hello:
        case FrameType::hello_accept:
        case FrameType::hello_reject:
        case FrameType::join_request:
        case FrameType::join_response:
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
        case FrameType::progress:
        case FrameType::tail_end:
        case FrameType::response: break;
    }
    return Permission::any;
}

// Releasing a hold lets the retention policy trim records immediately,
// so without the admin permission a client may only advance the held cursor that bears its own name.
Permission required_permission(const pb::CursorChange& change, const state::CursorTable& cursors,
                               std::string_view client) {
    const state::Cursor* cursor = cursors.find(TopicId{change.topic()}, change.name());
    const bool has_hold = cursor != nullptr && cursor->hold;
    if (change.op() == pb::CursorChange::ADVANCE)
        return has_hold && change.name() != client ? Permission::admin : Permission::cursor;
    return has_hold || change.hold() ? Permission::admin : Permission::cursor;
}

Error permission_denied(const Principal& principal, Permission needed, Subject subject) {
    const bool is_plain = needed == Permission::append || needed == Permission::admin || needed == Permission::monitor;
    return raftd::permission_error(
        principal, needed,
        fmt::format("use a certificate with the {} permission, or connect to admin.sock on the member's host",
                    name_of(is_plain ? needed : Permission::read)),
        subject);
}

}  // namespace raftd::daemon
