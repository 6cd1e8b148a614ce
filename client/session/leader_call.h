// Sends a control request to the leader and retries until there is a response, following redirects and
// switching members when a connection is lost. A change that would be harmful if it arrived late is sent with
// a precondition (lib/proto/control.proto), which the call obtains and renews.
//
// This class alone decides what a lost attempt means (design.md#lost-attempts). After an attempt that may have taken
// effect, a removal that finds its target gone succeeds, and every other failure has the code `unknown`. Any other
// error therefore proves that no attempt ever takes effect.
#pragma once

#include <memory>
#include <optional>
#include <string>

#include "base/backoff.h"
#include "client/session/connection_pool.h"
#include "proto/requests.h"

namespace raftd::pb {
class Response;
class Error;
class Request;
class RetentionInfo;
}  // namespace raftd::pb

namespace raftd::client {

/// The leader's final response: either the requested data or an error that retrying cannot fix.
struct LeaderResponse {
    ProducerInfo producer;  // the ID is 0 if there is no such producer
    std::optional<Error> error;
    std::optional<BatchInfo> batch;                      // the queried batch, if the cluster remembers it
    std::vector<BatchInfo> earlier_batches;              // before `batch`, or up to `epoch_end` if fenced; newest first
    bool fenced = false;                                 // the producer was not opened because its epoch differs
    bool may_have_created = false;                       // a lost attempt may have created the topics that exist
    std::shared_ptr<const pb::RetentionInfo> retention;  // for retention, cursor and checkpoint requests
    std::shared_ptr<const pb::Response> message;         // the complete response
    NodeId responder{};                                  // the member that responded
    uint32_t holder = 0;                                 // to pass to the next reopening of the producer
    std::optional<uint64_t> epoch_end;                   // the last sequence number of the request's ended epoch
};

/// Returns the status of the batch that was sent with `sequence` in `epoch`, given the response to a query or a
/// reopening that stated this epoch. Without an epoch, describes whichever batch has the number. No other function
/// decides such an outcome (docs/reference/protocol.md#outcomes).
SequenceStatus resolve_sequence(const LeaderResponse& response, uint64_t sequence, uint32_t epoch = 0);

/// Turns the cursor change in `request` into a compare-and-set. An `expected` LSN of 0 means that the cursor must
/// not exist.
void set_expected_position(pb::Request& request, Position expected);
/// Returns a serialized request that opens the producer called `name`, or reopens producer `id` at `epoch`.
std::string open_producer_request(std::string_view name, uint64_t id, uint32_t epoch, uint32_t holder = 0);
/// Returns a serialized request that closes producer `id` at `epoch`.
std::string close_producer_request(uint64_t id, uint32_t epoch);
/// Returns a serialized request for the state of a producer, its batch `sequence` and up to `before` earlier
/// batches. With an `epoch`, which requires an ID, it also asks where that epoch has ended.
std::string query_producer_request(std::string_view name, uint64_t id, uint64_t sequence, uint32_t before = 0,
                                   uint32_t epoch = 0);
/// Wraps a serialized request in a frame for `stream`.
Slice make_request_frame(uint32_t stream, std::string_view request);

/// Runs one request to the leader at a time, with retries. Single-threaded and sans-I/O.
class LeaderCall {
public:
    /// A gateway passes the name of its caller as `charged_to`, so that the requests use that caller's share.
    LeaderCall(io::Network& network, ConnectionPool& pool, const SessionOptions& options, uint32_t& last_stream,
               std::string_view charged_to = {});

    /// Cancels the current request and schedules the serialized `request` for the next turn. Only errors and
    /// the responses that no other member sends are accepted unless `accept_any` is true, in which case the caller
    /// reads LeaderResponse::message. If `request` already has a precondition, the call does not renew it and
    /// reports the leader's refusal.
    void start(std::string request, bool accept_any = false);
    /// Abandons the current request. An attempt that is in flight counts as lost.
    void cancel();
    /// Cancels a request that has no response, and returns the error to report. Its code is `unknown` if an attempt may
    /// have taken effect.
    Error give_up();
    /// Sends no further attempt of the current request. An attempt that is in flight can still get its response.
    void stop_retrying() { may_retry_ = false; }
    bool is_active() const { return !request_.empty(); }
    /// Returns true if an attempt has been sent and awaits its response.
    bool is_in_flight() const { return conn_ != io::kNoConn; }
    bool has_response() const { return response_.has_value(); }
    /// Returns the response and ends the request, or returns std::nullopt if no response has arrived.
    std::optional<LeaderResponse> take_response();
    /// Returns when the latest attempt was sent.
    Instant sent_at() const { return sent_at_; }
    /// Returns the error of the latest failed attempt, or nullptr if no attempt has failed.
    const std::shared_ptr<const Error>& last_error() const { return last_error_; }

    /// Handles a response frame. Returns false if `frame` does not belong to this call.
    bool on_frame(const io::Frame& frame, Instant now);
    /// Sends or resends the request when it is due. Call once per turn.
    void run(Instant now);
    void add_demand(ConnectionDemand& demand) const { demand.leader |= is_active() && !response_; }
    /// Returns the time at which run() must be called even if no event arrives.
    Instant deadline() const;

private:
    void on_response(ConnectionPool::Link& link, ByteView payload, Instant now);
    void redirect(const ConnectionPool::Link& link, NodeId leader, Error cause, Instant now);
    void back_off(Instant now);
    void record_lost_attempt();
    bool renew_precondition(const pb::Error& refusal);
    void account_for_lost_attempt(pb::Response& response) const;

    io::Network& network_;
    ConnectionPool& pool_;
    const SessionOptions& options_;
    uint32_t& last_stream_;
    const std::string account_;  // a serialized Request with only `charged_to`; empty if the call names no caller
    std::string request_;
    std::string precondition_;             // a serialized Request with only that field; empty if the call adds none
    bool awaits_precondition_ = false;     // the leader will refuse the attempt, and issue a precondition
    proto::RequestProperties properties_;  // the properties of `request_`
    bool is_in_doubt_ = false;             // an attempt without a response may have taken effect, or may still do so
    bool accept_any_ = false;
    bool may_retry_ = true;
    std::optional<LeaderResponse> response_;
    io::ConnId conn_ = io::kNoConn;  // connection of the in-flight attempt
    uint32_t stream_ = 0;
    Instant sent_at_{};
    Instant retry_at_ = kDistantPast;
    Backoff backoff_;
    uint32_t redirects_ = 0;
    std::shared_ptr<const Error> last_error_;
};

}  // namespace raftd::client
