// Sends requests to one specific member over a dedicated connection. Admin::call_each() uses this to query
// many members at once.
#pragma once

#include <deque>
#include <string>

#include "client/session/connection_pool.h"
#include "proto/reply.h"

namespace raftd::client {

using proto::Reply;

/// A connection to one member, which need not be the leader. Never retries. Single-threaded and sans-I/O.
class MemberCall {
public:
    MemberCall(io::Network& network, const SessionOptions& options, const std::string& endpoint);

    /// Queues `request`. Requests are sent in order once the handshake has completed.
    void send(const pb::Request& request);
    /// Returns the next response, in request order. If there is none, the reply holds the error that ended
    /// the connection or, if the connection has not ended, has `timed_out` set.
    Reply take_reply();
    /// Returns true if a response is available or the connection has ended.
    bool has_reply() const { return !responses_.empty() || has_ended(); }
    bool is_connected() const { return link().state == ConnectionPool::State::ready; }
    /// Returns true if the connection failed or was rejected, so that no more responses will arrive.
    bool has_ended() const;
    const std::string& endpoint() const { return options_.endpoints.front(); }
    /// Returns when a wait that began at `since` times out, if the member has `timeout` to respond. The time restarts
    /// with each sign of life, and allows for the distance of the member.
    Instant timeout_at(Instant since, Duration timeout) const {
        return std::max(since, link().last_active_at) + allow_for_distance(timeout, link().round_trip);
    }

    void handle(io::Event& event);
    /// Connects and sends queued requests. Call once per turn. Returns the time at which the next turn is
    /// due.
    Instant run(Instant now);

private:
    const ConnectionPool::Link& link() const { return pool_.links().front(); }

    io::Network& network_;
    const std::shared_ptr<const ClusterPin> session_pin_;  // may be null
    SessionOptions options_;
    ConnectionPool pool_;
    uint32_t last_stream_ = 0;
    std::deque<Slice> requests_;  // not sent yet
    std::deque<pb::Response> responses_;
    Instant sent_at_{};
    Duration rtt_{};
};

}  // namespace raftd::client
