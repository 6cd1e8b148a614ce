// The responses, errors and checks that the requests for cursors, checkpoints and retention have in common. All three
// respond with a pb::RetentionInfo, and RetentionState rejects their commands in the same terms. Loop thread only.
#pragma once

#include "daemon/requests/cursor_lag.h"
#include "daemon/requests/pending_requests.h"

namespace raftd::pb {
class CheckpointInfo;
}

namespace raftd::daemon {

/// Returns a response that contains the extent of the log.
pb::Response make_retention_response(const state::State& state);
/// Describes the checkpoint or upload `id`, which must exist.
void describe_checkpoint(const state::State& state, uint64_t id, pb::CheckpointInfo& info);

/// Converts the rejection of a command into an error for the client. `cursor` is the command's cursor, if it has one.
Error explain_rejection(const state::State& state, state::RetentionResult::Rejection rejection,
                        const CursorId& cursor = {});
/// Like explain_rejection(), but for a hold or a checkpoint, whose reader needs every later record.
Error explain_complete_reader_rejection(const state::State& state, state::RetentionResult::Rejection rejection,
                                        const CursorId& cursor = {});

/// Returns true if the requester has the permission `needed` on `topic`. Otherwise responds, possibly later.
bool check_topic_permission(const state::State& state, Clients& clients, PendingRequests& pending,
                            const Requester& from, Permission needed, TopicId topic);
/// Returns the command for `request`, including its ChangeId.
pb::Command identified_command_of(const pb::Request& request);

}  // namespace raftd::daemon
