// The sans-I/O core of the client. It depends only on io::Network and io::Clock, so the simulator runs the
// same code. See client/session/appender.h and client/session/tail_stream.h for the main components.
#pragma once

#include <list>
#include <map>
#include <memory>

#include "client/session/appender.h"
#include "client/session/member_call.h"
#include "client/session/tail_stream.h"

namespace raftd::client {

/// Identifies an open tail within a Session.
enum class TailId : uint64_t {};

/// Appends through the leader and reads from any member of one cluster, across reconnects and leader changes.
/// Events arrive through handle() and end_turn(). Between turns, the caller collects outcomes and records and
/// submits new work, which the next end_turn() sends. Single-threaded.
class Session : public io::Handler {
public:
    Session(io::Network& network, io::Clock& clock, SessionOptions options);

    void handle(io::Event& event) override;
    void end_turn(Instant now) override;
    /// Keeps `pause`, a time in which the session was not run, from counting toward the timeouts of appends and tails.
    /// Call before the next turn.
    void discount_pause(Duration pause) { pause_ = pause; }

    /// Queues `batch` and returns its ticket. Returns 0 if the window is full; call take_result() and try
    /// again.
    uint64_t submit(EncodedBatch batch) { return appender_.submit(std::move(batch), clock_.now()); }
    /// Moves the outcome of the oldest batch to `into`. Returns false if that batch has no outcome yet.
    bool take_result(AppendReceipt& into) { return appender_.take_result(into); }
    /// Ends every unfinished batch. A batch that may be in a log is unknown, and any other is refused.
    void cancel_appends() {
        appender_.abandon(make_shared_error(Errc::unavailable, "the request was canceled before it was sent"),
                          "the request was canceled before the response arrived", clock_.now());
    }
    const Appender& appender() const { return appender_; }
    /// Makes the session open its producer even if there is no batch to send.
    void require_producer() { appender_.require_producer(); }

    /// Returns the resolver that the session's appends and tails use. Other callers may share it.
    TopicResolver& topics() { return topics_; }

    /// Returns the clock with which the session's tails end at a time. Other readers may share it.
    LogClock& log_clock() { return log_clock_; }
    TailId open_tail(TailRequest options);
    /// Returns the open tail with `id`. The reference is valid until close_tail().
    TailStream& tail(TailId id) { return *tails_.at(id); }
    void close_tail(TailId id);

    /// Returns the session's default LeaderCall, which runs one control request at a time.
    LeaderCall& leader_call() { return leader_calls_.front(); }
    /// Creates an additional LeaderCall for concurrent requests. The reference is valid until close(). A gateway
    /// names the caller whose share the requests use.
    LeaderCall& open_leader_call(std::string_view charged_to = {}) {
        return leader_calls_.emplace_back(network_, pool_, options_, last_request_stream_, charged_to);
    }
    void close(const LeaderCall& leader_call) {
        leader_calls_.remove_if([&](const LeaderCall& entry) { return &entry == &leader_call; });
    }
    /// Opens a dedicated connection to the member at `endpoint`. The reference is valid until close().
    MemberCall& open_member_call(const std::string& endpoint) {
        return member_calls_.emplace_back(network_, options_, endpoint);
    }
    void close(const MemberCall& call) {
        member_calls_.remove_if([&](const MemberCall& entry) { return &entry == &call; });
    }
    /// Tells the leader that an idle anonymous producer is no longer needed, without waiting for the
    /// response. Call before a clean shutdown.
    void close_producer();

    /// Sets whether the session connects to any member, and to the leader, even when it has no requests. This
    /// lets the caller learn the limits and the membership.
    void require_connection(bool any, bool leader = false) {
        needs_member_ = any;
        needs_leader_ = leader;
    }
    /// Makes the session treat `leader` as the leader, because another session has just had a response from it.
    void suggest_leader(NodeId leader) { pool_.suggest_leader(leader); }
    const ConnectionPool& pool() const { return pool_; }
    /// Returns the options, whose `pin` is set. Another session that uses them is bound to the same cluster.
    const SessionOptions& options() const { return options_; }

private:
    io::Network& network_;
    io::Clock& clock_;
    SessionOptions options_;
    ConnectionPool pool_;
    uint32_t last_request_stream_ = 0;  // last stream ID of a control request
    TopicResolver topics_;
    LogClock log_clock_;
    Appender appender_;
    std::list<LeaderCall> leader_calls_;
    std::list<MemberCall> member_calls_;
    std::map<TailId, std::unique_ptr<TailStream>> tails_;
    uint64_t last_tail_id_ = 0;
    uint32_t last_tail_stream_ = 0x80000000u;  // stream IDs of appends have the top bit clear
    bool needs_member_ = false, needs_leader_ = false;
    Duration pause_{};  // from discount_pause(), until the end of the next turn
};

}  // namespace raftd::client
