// The base class of the handlers that forward a request to the leader and convert the response to JSON. It has the
// steps that all such routes share, and each kind of resource has a subclass: see producer_handler.cpp for producers,
// and control_handler.cpp for the others. Single-threaded.
#pragma once

#include "gateway/backend/append_queue.h"
#include "gateway/backend/quotas.h"
#include "gateway/http/location_lookup.h"
#include "gateway/http/request_handler.h"
#include "gateway/http/topic_selector.h"

namespace raftd::pb {
class Request;
}

namespace raftd::gateway {

/// Returns the decimal number `text`, or 0 if it is not a number with at most 18 digits.
uint64_t parse_id(const std::string& text);
/// Returns the error for a change that may have taken effect despite `cause`.
HttpError unknown_outcome_error(const Error& cause);

/// Forwards one request to the leader, in these steps:
///
/// 1. prepare() resolves the topic, waits for the caller's quota and calls locate().
/// 2. start() sends the request.
/// 3. handle_response() calls respond_success() or reports the failure. A subclass may send() another request instead
///    of responding. If the topic was deleted meanwhile, the handler returns to step 1.
///
/// A function that handles a response returns true if the HTTP request is finished.
class ControlHandler : public RequestHandler {
public:
    ControlHandler(Context& context, io::HttpId id, const ParsedRequest& parsed, const std::string& caller)
        : RequestHandler(context, id),
          request_(parsed),
          topic_(context.session, parsed, caller),
          usage_(context.quotas, caller),
          leader_call_(context.session, usage_),
          timeout_(context.session.pool(), context.clock.now()) {}

    bool run(Instant now) final;
    Instant deadline() const override { return topic_.deadline() != kNever ? topic_.deadline() : timeout_.deadline(); }
    /// Keeps the caller's quota in use until the leader has responded to the attempt in flight. No attempt follows,
    /// because a repeated change could overwrite the client's next change.
    bool detach() override;

protected:
    using LeaderResponse = client::LeaderResponse;

    /// Returns the position that the request needs, or std::nullopt while a lookup is in progress.
    virtual std::optional<Result<Position>> locate() { return Position{}; }
    /// Sends the first request to the leader, or returns the reason for not sending it.
    virtual std::optional<HttpError> start() = 0;
    virtual bool respond_success(LeaderResponse response, Instant now) = 0;

    /// `response` is empty if the deadline has passed.
    virtual bool handle_response(std::optional<LeaderResponse> response, Instant now);

    /// Handles a refusal from the leader. A position outside the log gets the same status as a read of that position.
    virtual bool handle_refusal(const Error& cause);

    /// Reports that a change may have taken effect. A subclass says how to find out if a plain retry is unsafe.
    virtual bool respond_unknown(const Error& cause) { return respond_error(unknown_outcome_error(cause)); }

    /// Implements locate() for the location `text`. Returns 0 if `text` is empty.
    std::optional<Result<Position>> look_up(const std::string& text);

    /// Returns the position of `location`, or std::nullopt while the lookup runs.
    std::optional<Result<Position>> look_up(const Location& location);

    /// Sends an encoded request on behalf of the caller. Concatenating protobuf messages merges their fields.
    void send(const std::string& request);

    /// Sends `request` with the caller's precondition. If the caller passed none, the LeaderCall obtains a
    /// precondition itself.
    std::optional<HttpError> start_change(pb::Request request);

    bool respond_no_content();

    /// Starts the request again with a new lookup, unless it requires the deleted topic or may have trimmed it.
    bool handle_deleted_topic(Instant now);

    const ParsedRequest request_;
    TopicSelector topic_;  // the cursor's topic, or the topic to describe, trim or delete
    Quotas::Usage usage_;
    CallerCall leader_call_;
    const Signer* signer_ = nullptr;        // null until prepare() has called start()
    std::optional<LocationLookup> lookup_;  // for position_
    Position position_{};                   // the result of locate()

private:
    /// Calls start() once everything that the request needs is available. Returns true if the request has failed.
    bool prepare(Instant now);

    bool handle_error(const LeaderResponse& response);

    const client::LeaderTimeout timeout_;
    bool is_detached_ = false;
};

/// Creates the handler for POST /v1/erase.
HandlerPtr make_erase_handler(Context& context, io::HttpId id, const ParsedRequest& parsed, const std::string& caller);
/// Creates the handler for DELETE /v1/topics/NAME@*.
HandlerPtr make_partition_deletion_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                           const std::string& caller);
/// Creates the handler for a producer request.
HandlerPtr make_producer_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                 const std::string& caller);

}  // namespace raftd::gateway
