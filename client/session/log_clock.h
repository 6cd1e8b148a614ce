// The rule that ends a following read at a time. On a quiet log, no later record shows that the time is over, so the
// session asks the leader for the log's clock, which may differ from the reader's own. All readers of a session share
// these queries. See client/session/tail_stream.h for the main user.
#pragma once

#include "client/session/leader_call.h"

namespace raftd::client {

/// Queries the log's clock while a reader waits for a time. Single-threaded and sans-I/O.
class LogClock {
public:
    LogClock(io::Network& network, ConnectionPool& pool, const SessionOptions& options, uint32_t& last_stream)
        : call_(network, pool, options, last_stream) {}

    /// Returns true if all records up to the time `to_ms` are committed, so that a linearizable read that starts now
    /// returns them. Otherwise schedules a query, and the caller asks again in a later turn. `since` is when the reader
    /// started. Earlier queries do not count, because the log's clock can be reset.
    bool has_passed(uint64_t to_ms, Instant since);

    /// Handles a response frame. Returns false if `frame` does not belong to the query.
    bool on_frame(const io::Frame& frame, Instant now);
    /// Sends the query when it is due. Call once per turn, after the readers have run.
    void run(Instant now);
    void add_demand(ConnectionDemand& demand) const { call_.add_demand(demand); }
    /// Returns the time at which run() must be called even if no event arrives.
    Instant deadline() const { return call_.is_active() ? call_.deadline() : std::max(query_at_, retry_at_); }

private:
    LeaderCall call_;
    Instant query_at_ = kNever;        // the earliest time at which a reader needs a query
    Instant retry_at_ = kDistantPast;  // the end of the pause after a failed query
    Instant read_at_ = kDistantPast;   // when the latest successful query was sent
    uint64_t complete_ms_ = 0;         // according to that query, all records before this time are committed
};

}  // namespace raftd::client
