#include "daemon/requests/retention_responses.h"

#include "base/format.h"
#include "daemon/clients/authorization.h"
#include "proto/control.pb.h"
#include "proto/requests.h"

namespace raftd::daemon {
namespace {

using Rejection = state::RetentionResult::Rejection;

}  // namespace

pb::Response make_retention_response(const state::State& state) {
    pb::Response response;
    response.mutable_retained()->set_first_lsn(raw(state.trim_point()));
    response.mutable_retained()->set_last_lsn(raw(state.point().lsn_next) - 1);
    response.mutable_retained()->set_gapless_lsn(raw(state.gapless_lsn()));
    response.mutable_retained()->set_has_plan(state.has_plan());
    return response;
}

void describe_checkpoint(const state::State& state, uint64_t id, pb::CheckpointInfo& info) {
    const state::Checkpoint& checkpoint = state.retention().checkpoints().all().at(id);
    info.set_id(id);
    info.set_upto(raw(checkpoint.upto));
    info.set_size(checkpoint.size);
    info.set_received(checkpoint.received);
    info.set_sha256(std::string(as_text(ByteView(checkpoint.sha256))));
    info.set_committed_index(raw(checkpoint.committed));
    info.set_time_ms(raw(checkpoint.touched_ms));
    info.set_name(state.retention().checkpoints().name());
}

Error explain_rejection(const state::State& state, Rejection rejection, const CursorId& cursor) {
    const Lsn first = state.trim_point();
    switch (rejection) {
        case Rejection::not_found:
            return !cursor.name.empty()
                       ? error(Errc::not_found, "cursor " + cursor.name + " does not exist", "raftctl cursor list")
                       : error(Errc::not_found,
                               "the upload was discarded because it was deleted, its LSN was trimmed or it was "
                               "idle for too long",
                               "run raftctl checkpoint put again");
        case Rejection::no_topic: return deleted_topic_error({});

        case Rejection::full:
            return error(Errc::unavailable, Reason::cursor_limit,
                         fmt::format("all cursor slots are in use: the cluster has {} cursors",
                                     state.retention().cursors().count() - state.retention().cursors().offset_count()),
                         "raftctl cursor delete NAME");
        case Rejection::offsets_full:
            return error(Errc::conflict, Reason::cursor_limit,
                         fmt::format("Kafka groups have {} committed offsets, and the limit is {}",
                                     state.retention().cursors().offset_count(), state.limits().retention.offsets_max),
                         "raftctl group delete GROUP");
        case Rejection::metadata_full:
            return error(
                Errc::conflict, Reason::too_large,
                fmt::format("the committed offsets have {} bytes of metadata, and the limit is {}",
                            state.retention().cursors().metadata_bytes(), state.limits().retention.metadata_bytes_max),
                "raftctl group delete GROUP");

        case Rejection::held:
            return error(Errc::denied, "cursor " + cursor.name + " has a hold, so only an admin may change it");
        case Rejection::other_owner:
            return error(Errc::denied, Reason::cursor_owned, "cursor " + cursor.name + " belongs to another client",
                         "use another name, or have an admin free the cursor by setting it with raftctl cursor set "
                         "or, for a Kafka group, raftctl group reset");
        case Rejection::other_pattern:
            return proto::other_pattern_error(cursor.name,
                                              state.retention().cursors().find(kNoTopic, cursor.name)->read().pattern);

        case Rejection::trimmed:
            return error(Errc::not_found, Reason::trimmed,
                         fmt::format("the requested LSN was trimmed; the oldest available LSN is {}", first));
        case Rejection::unread_deleted:
            return error(Errc::not_found, Reason::trimmed,
                         fmt::format("cursor {} has not read the records of a deleted topic before LSN {}", cursor.name,
                                     state.retention().cursors().find(kNoTopic, cursor.name)->read().loss.end),
                         "to accept the loss, set the cursor instead of advancing it");
        case Rejection::beyond_end:
            return beyond_end_error(cursor.scope(),
                                    state::end_of(cursor.scope(), state.point().lsn_next, state.topics()) - 1);

        case Rejection::stale_checkpoint:
            return error(Errc::conflict, "a checkpoint at the same or a later LSN already exists",
                         "raftctl checkpoint list");
        case Rejection::chunk_gap: return error(Errc::conflict, "the checkpoint chunk is out of order");
        case Rejection::upload_complete:
            return error(Errc::conflict, "the upload has become a complete checkpoint, which was not deleted",
                         "raftctl checkpoint list");
        case Rejection::other_name:  // only the handler knows the request's name
        case Rejection::malformed:
        case Rejection::none: break;
    }
    return error(Errc::failed, "the request was committed but had no effect");
}

Error explain_complete_reader_rejection(const state::State& state, Rejection rejection, const CursorId& cursor) {
    const Lsn gapless = state.gapless_lsn();
    // The usual explanation names the trim point, which is misleading only if the gapless point is later.
    if (rejection != Rejection::trimmed || gapless == state.trim_point())
        return explain_rejection(state, rejection, cursor);

    const bool is_hold = !cursor.name.empty();
    return error(Errc::not_found, Reason::trimmed,
                 fmt::format("a {} needs the complete log, but the records that topics have lost may be missing "
                             "before LSN {}",
                             is_hold ? "hold" : "checkpoint", gapless),
                 is_hold
                     ? fmt::format("to skip the earlier records, set the hold at LSN {}", gapless)
                     : fmt::format("store a checkpoint for LSN {} or later; a hold keeps the log complete meanwhile",
                                   gapless - 1));
}

bool check_topic_permission(const state::State& state, Clients& clients, PendingRequests& pending,
                            const Requester& from, Permission needed, TopicId topic) {
    const std::string_view name = state.topics().name_of(topic);
    if (!is_hidden(from.permissions(), name)) return check_permission(clients, from, needed, name);

    // This leader may not know the topic yet, so only a linearizable read can establish that it is hidden or missing.
    pending.read(from, [&state, &clients, topic](const Requester& to, Index) {
        const bool is_still_hidden = is_hidden(to.permissions(), state.topics().name_of(topic));
        send_error(clients, to,
                   is_still_hidden ? explain_rejection(state, Rejection::no_topic)
                                   : error(Errc::unavailable, "the topics changed during the request"));
    });
    return false;
}

pb::Command identified_command_of(const pb::Request& request) {
    pb::Command command = state::command_of(request);
    command.set_precondition_serial(request.precondition().serial());
    return command;
}

}  // namespace raftd::daemon
