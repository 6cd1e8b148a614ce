// Requests about what stays of the log: trim, policy, cursors, checkpoints. A change is an entry, answered
// from the state once that is applied; a question is a linearizable read. Loop thread only. Read next:
// daemon/state/retention.h.
#pragma once

#include <string>

#include "daemon/clients/pending_requests.h"

namespace raftd::pb {
class RetentionRequest;
}  // namespace raftd::pb

namespace raftd::daemon {

class RetentionRequests {
public:
    RetentionRequests(Context& context, const Replica& replica, const State& state, Clients& clients,
                      PendingRequests& pending)
        : context_(context), replica_(replica), state_(state), clients_(clients), pending_(pending) {}

    void handle_trim(const Requester& from, const pb::Request& request);
    void handle_get_policy(const Requester& from, const pb::Request& request);
    void handle_set_policy(const Requester& from, const pb::Request& request);
    void handle_list_cursors(const Requester& from, const pb::Request& request);
    void handle_change_cursor(const Requester& from, const pb::Request& request);
    void handle_list_checkpoints(const Requester& from, const pb::Request& request);
    void handle_put_checkpoint(const Requester& from, const pb::Request& request);

private:
    bool has_applied_all_holds() const;
    void send_policy(const Requester& to, const pb::RetentionRequest& query) const;
    void send_cursors(const Requester& to, const std::string& name) const;  // empty: all
    void send_checkpoints(const Requester& to, uint64_t id) const;          // 0: all
    pb::Response make_response() const;
    Error error_of(RetentionResult::Rejection rejection, const std::string& cursor = {}) const;

    Context& context_;
    const Replica& replica_;
    const State& state_;
    Clients& clients_;
    PendingRequests& pending_;
    EntryId last_hold_;  // the newest entry that makes a cursor keep records
};

}  // namespace raftd::daemon
