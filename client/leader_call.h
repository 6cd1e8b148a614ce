// One control request to the leader, sent again until it is answered: follows redirects, and goes elsewhere
// when the connection is lost. A change that would be harmful if it arrived late is sent with a precondition
// (lib/proto/control.proto), which the call obtains and renews. Single-threaded, sans-io.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "client/connection_pool.h"

namespace raftd::pb {
class Response;
class Error;
class RetentionInfo;
}  // namespace raftd::pb

namespace raftd::client {

/// A leader's answer: an error that no retry changes, or what was asked for.
struct LeaderResponse {
    ProducerInfo producer;  // id 0: there is none
    std::optional<Error> error;
    std::optional<BatchInfo> batch;          // of a query, when it is remembered
    std::vector<BatchInfo> earlier_batches;  // of a query for more than one: those before it, newest first
    bool fenced = false;                     // of an opening: not done, its epoch is another one
    std::shared_ptr<const pb::RetentionInfo> retention;  // of requests about what stays of the log
    std::shared_ptr<const pb::Response> message;
    NodeId responder{};  // the member that gave it
};

/// What the answer to a query means for the batch that it asked for.
Resolution resolve_sequence(const LeaderResponse& response, uint64_t sequence);

/// Serialized requests (lib/proto/control.proto).
std::string open_producer_request(std::string_view name, uint64_t id, uint32_t epoch);
std::string close_producer_request(uint64_t id, uint32_t epoch);
std::string query_producer_request(std::string_view name, uint64_t id, uint64_t sequence,
                                   uint32_t before = 0);
Slice make_request_frame(uint32_t stream, std::string_view request);

class LeaderCall {
public:
    LeaderCall(io::Network& network, ConnectionPool& pool, const ClientOptions& options,
               uint32_t& last_stream)
        : network_(network), pool_(pool), options_(options), last_stream_(last_stream) {}

    /// Asks from the next turn on; what was asked before is dropped. Only an answer about producers or what
    /// stays of the log is taken, unless `any` is: then the caller looks at `whole`. If `request` already has
    /// a precondition, the call does not renew it and reports the leader's refusal.
    void start(std::string request, bool accept_any = false);
    void cancel();
    bool is_active() const { return !request_.empty(); }
    bool has_response() const { return response_.has_value(); }
    /// The answer, once it is there; it is then no longer asking.
    std::optional<LeaderResponse> take_response();
    /// Attempts since the last call of this that were sent and not answered: each may have been carried out,
    /// or may still be.
    uint32_t take_lost_attempts() { return std::exchange(lost_attempts_, 0); }
    /// Returns true if an attempt with a precondition that this call obtained may have taken effect.
    bool is_in_doubt() const { return is_in_doubt_; }
    /// Why the last attempt failed; nullptr: it is under way, or the first one.
    const std::shared_ptr<const Error>& last_error() const { return last_error_; }

    /// False when the frame isn't its answer.
    bool on_frame(const io::Frame& frame, Instant now);
    void run(Instant now);
    void add_demand(ConnectionDemand& demand) const { demand.leader |= is_active() && !response_; }
    Instant deadline() const;

private:
    void on_response(ConnectionPool::Link& link, ByteView payload, Instant now);
    void redirect(const ConnectionPool::Link& link, NodeId leader, Error cause, Instant now);
    void back_off(Instant now);
    void record_lost_attempt();
    void renew_precondition(const pb::Error& refusal);

    io::Network& network_;
    ConnectionPool& pool_;
    const ClientOptions& options_;
    uint32_t& last_stream_;
    std::string request_;
    std::string precondition_;       // a serialized Request with only that field; empty if the call adds none
    bool has_precondition_ = false;  // the leader issued precondition_
    bool is_overwrite_ = false;      // repeating the request could undo another client's change
    bool is_in_doubt_ = false;
    bool accept_any_ = false;
    std::optional<LeaderResponse> response_;
    io::ConnId conn_ = io::kNoConn;  // where an attempt is under way
    uint32_t stream_ = 0, lost_attempts_ = 0;
    Instant sent_at_{};
    Instant retry_at_ = kDistantPast;
    Duration backoff_{};
    uint32_t redirects_ = 0;
    std::shared_ptr<const Error> last_error_;
};

}  // namespace raftd::client
