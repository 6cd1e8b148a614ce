// Holds an append with key conditions or an ID until its lookups have ended (daemon/requests/key_checker.h). The later
// appends of its connection wait behind it, so that none overtakes it, but their lookups overlap. The waiting frames
// are charged to the append queue. Loop thread only. daemon/requests/append_service.h is the only user.
#pragma once

#include <deque>
#include <map>
#include <vector>

#include "daemon/requests/append_window.h"

namespace raftd::daemon {

/// The appends that have not reached the AppendWindow yet, by connection.
///
/// Invariant, which check_invariants() verifies after each turn: bytes are charged exactly while appends wait.
class LookupQueue final : public Component {
public:
    LookupQueue(Context& context, Clients& clients) : Component(context), clients_(clients) {}

    bool has_waiting(const ClientConn& conn) const { return lines_.contains(conn.id); }
    /// Queues `append`, and counts `bytes` as in flight on `conn`.
    void push(ClientConn& conn, ReceivedAppend append, uint64_t bytes);
    /// Sets ReceivedAppend::ends_run in the last append of `conn`. Requires has_waiting().
    void end_run(const ClientConn& conn) { lines_.at(conn.id).back().append.ends_run = true; }
    /// Removes and returns the appends that wait neither for a lookup nor for an earlier append, in order.
    std::vector<ReceivedAppend> pop_ready() { return pop(false); }
    /// Removes and returns all appends, in order.
    std::vector<ReceivedAppend> pop_all() { return pop(true); }
    uint64_t waiting_bytes() const { return waiting_bytes_; }

    void on_client_closed(const ClientConn& conn) override;
    bool check_invariants() const override;

private:
    struct Item {
        ReceivedAppend append;
        Shares::Claim claim;
    };
    using Line = std::deque<Item>;

    std::vector<ReceivedAppend> pop(bool is_forced);

    Clients& clients_;
    std::map<io::ConnId, Line> lines_;  // none is empty
    uint64_t waiting_bytes_ = 0;
};

}  // namespace raftd::daemon
