// Requests for the applications' checkpoints. A checkpoint is uploaded in chunks, each of which is a log entry whose
// response is sent once the entry is applied. A list is a linearizable read. Loop thread only. See also
// state/checkpoint_catalog.h.
#pragma once

#include "daemon/requests/pending_requests.h"

namespace raftd::daemon {

/// Handles the requests that list, upload and delete checkpoints.
class CheckpointRequests {
public:
    CheckpointRequests(Context& context, const state::State& state, Clients& clients, PendingRequests& pending)
        : context_(context), state_(state), clients_(clients), pending_(pending) {}

    /// Responds with all checkpoints, including incomplete uploads. Fails if the request has another name than they do.
    void handle_list(const Requester& from, const pb::Request& request);
    /// Appends one chunk of a checkpoint upload to the log and responds with the state of that checkpoint.
    void handle_put(const Requester& from, const pb::Request& request);
    /// Removes a checkpoint or an upload. Responds with Errc::not_found if there is none with the ID.
    void handle_delete(const Requester& from, const pb::Request& request);

private:
    void send_checkpoints(const Requester& to, uint64_t id) const;  // all checkpoints if `id` is 0

    Context& context_;
    const state::State& state_;
    Clients& clients_;
    PendingRequests& pending_;
};

}  // namespace raftd::daemon
