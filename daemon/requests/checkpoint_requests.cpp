#include "daemon/requests/checkpoint_requests.h"

#include "base/format.h"
#include "daemon/requests/retention_responses.h"
#include "proto/checkpoints.h"
#include "proto/control.pb.h"
#include "proto/requests.h"

namespace raftd::daemon {
namespace {

using Rejection = state::RetentionResult::Rejection;

/// Returns the fields that identify the checkpoint, without the chunk's data.
pb::CheckpointChunk without_data(const pb::CheckpointChunk& chunk) {
    pb::CheckpointChunk name;
    name.set_name(chunk.name());
    name.set_upto(chunk.upto());
    name.set_size(chunk.size());
    name.set_sha256(chunk.sha256());
    return name;
}

}  // namespace

void CheckpointRequests::handle_list(const Requester& from, const pb::Request& request) {
    pending_.read(from, [this, name = request.checkpoints().name()](const Requester& to, Index) {
        const std::string& series = state_.retention().checkpoints().name();
        if (name == series || name == proto::kAnyCheckpointName) return send_checkpoints(to, 0);
        const Result<void> checked = proto::check_checkpoint_name(name, series);
        if (!checked) return send_error(clients_, to, checked.error());
        send_checkpoints(to, 0);
    });
}

void CheckpointRequests::handle_put(const Requester& from, const pb::Request& request) {
    const pb::CheckpointChunk& chunk = request.put_checkpoint();
    const pb::Command command = state::command_of(request);
    const uint64_t limit = context_.options.settings.raft.batch_bytes_max;

    if (chunk.upto() == 0 || chunk.sha256().size() != sizeof(state::Checkpoint::sha256))
        return send_error(clients_, from, error(Errc::bad_input, "a checkpoint requires an LSN and a SHA-256 hash"));
    if (command.ByteSizeLong() > limit)
        return send_error(
            clients_, from,
            error(Errc::bad_input, fmt::format("an encoded checkpoint chunk must be at most {} bytes", limit)));

    if (const Result<void> valid = proto::check_checkpoint_name(chunk.name()); !valid)
        return send_error(clients_, from, valid.error());

    // The callback keeps only what identifies the checkpoint, so that the data is not held in memory twice.
    auto on_applied = [this, params = without_data(chunk)](const Requester& to, const state::ApplyResult& effects) {
        if (effects.retention->rejection == Rejection::other_name) {
            const std::string& series = state_.retention().checkpoints().name();
            return send_error(clients_, to, proto::check_checkpoint_name(params.name(), series).error());
        }
        if (effects.retention->rejection != Rejection::none)
            return send_error(clients_, to, explain_complete_reader_rejection(state_, effects.retention->rejection));
        send_checkpoints(to, state_.retention().checkpoints().id_of(params));
    };
    pending_.propose(from, command, on_applied);
}

void CheckpointRequests::handle_delete(const Requester& from, const pb::Request& request) {
    pending_.propose(from, state::command_of(request), [this](const Requester& to, const state::ApplyResult& effects) {
        const Rejection rejection = effects.retention->rejection;
        if (rejection == Rejection::none) return send_checkpoints(to, 0);
        if (rejection != Rejection::not_found)
            return send_error(clients_, to, explain_rejection(state_, rejection, {}));
        send_error(clients_, to, error(Errc::not_found, "the checkpoint does not exist", "raftctl checkpoint list"));
    });
}

void CheckpointRequests::send_checkpoints(const Requester& to, uint64_t only_id) const {
    pb::Response response = make_retention_response(state_);
    for (const auto& [id, checkpoint] : state_.retention().checkpoints().all())
        if (only_id == 0 || id == only_id)
            describe_checkpoint(state_, id, *response.mutable_retained()->add_checkpoints());
    send_response(clients_, to, response);
}

}  // namespace raftd::daemon
