// The base class of the request handlers, the components that they share, and helpers for error responses.
#pragma once

#include <memory>

#include "client/session/session.h"
#include "gateway/api/routes.h"
#include "io/http.h"
#include "view/json.h"
#include "view/metrics.h"

namespace raftd::gateway {

class AppendQueue;
class TailFanout;
class LeaderProbe;
class ClusterPoller;
class Quotas;
class Registration;
class RejectionLog;

/// The gateway's components and counters that all request handlers share.
struct Context {
    io::Http& http;
    io::Clock& clock;
    client::Session& session;  // for all requests except appends
    AppendQueue& append_queue;
    ClusterPoller& poller;
    TailFanout& fanout;
    LeaderProbe& probe;
    Quotas& quotas;
    const RejectionLog& rejections;
    std::map<const Route*, uint64_t> request_counts = {};                 // since the gateway started
    size_t open_requests = 0;                                             // requests whose response is not complete
    std::function<std::vector<view::MetricFamily>()> kafka_metrics = {};  // set if there is a Kafka listener
    std::function<std::vector<LimitUsage>()> limits = {};                 // returns the use of the gateway's limits
    const Registration* registration = nullptr;                           // null if the gateway does not register
};

/// Processes one HTTP request and sends its response, possibly over many turns of the event loop.
class RequestHandler {
public:
    RequestHandler(Context& context, io::HttpId id) : context_(context), id_(id) {}
    virtual ~RequestHandler() = default;
    RequestHandler(const RequestHandler&) = delete;
    RequestHandler& operator=(const RequestHandler&) = delete;

    /// Advances the request without blocking. Called at least once per turn, unless awaited_topic() has
    /// a value. Returns true if the request is finished and the handler can be destroyed.
    virtual bool run(Instant now) = 0;
    /// Processes a chunk of the request body that the handler requested with io::Http::read_body().
    virtual void on_body(io::HttpBodyChunk& /*chunk*/) {}
    /// Returns the number of bytes that the handler buffers for the request body. They count against the
    /// caller's quota.
    virtual uint64_t buffered_bytes() const { return 0; }
    /// Notifies the handler that the client has disconnected. Returns true if the handler must keep running,
    /// because the cluster is still working on a request that counts against the caller's quota.
    virtual bool detach() { return false; }
    /// Returns true if the response is a stream that follows new data, such as a read with `follow`. Shutdown
    /// aborts such streams instead of waiting for them.
    virtual bool is_unbounded_stream() const { return false; }
    /// Returns a topic, or kNoTopic for the entire log, if the handler is idle, apart from heartbeats, until TailFanout
    /// has new records of that topic. The gateway then skips the handler in most turns.
    virtual std::optional<TopicId> awaited_topic() const { return std::nullopt; }
    /// Returns the time at which run() must be called even if no event arrives, or kNever.
    virtual Instant deadline() const { return kNever; }
    /// Asserts the invariants that the handler's class comment lists, and returns true. With DCHECK enabled, Middleware
    /// calls this after each run() that leaves the request unfinished.
    virtual bool check_invariants() const { return true; }

    uint64_t credential_id = 0;             // see ParsedRequest::credential_id
    bool needs_current_credential = false;  // `credential_id` is set, and allows_stale_tokens() is false

protected:
    /// Sends `http_error` as the response. Always returns true, so that run() can return the result.
    bool respond_error(const HttpError& http_error);
    /// Sends `cause` with the default status for its error code. Always returns true.
    bool respond_error(const Error& cause);
    /// Sends `document`. Always returns true, so that run() can return the result.
    bool respond_json(const view::Json& document, int status = 200);

    Context& context_;
    const io::HttpId id_;
};
using HandlerPtr = std::unique_ptr<RequestHandler>;

/// Returns the JSON body of an error response. All routes use this format.
std::string format_error_body(const HttpError& http_error);
/// Responds to request `id` with the status, headers and JSON body of `http_error`.
void send_error(io::Http& http, io::HttpId id, const HttpError& http_error);
/// Converts an error from the client library to an HttpError, with the default status for its error code.
HttpError to_http_error(const Error& error);
/// Returns the error for a request body that was malformed or sent too slowly.
HttpError body_error(io::HttpParseError fault);
/// Returns a 429 error for an exhausted quota. `settings` names the settings that raise the quota.
HttpError quota_error(std::string message, const std::string& settings);
/// Returns an error if a request has a body, or a request other than GET has a header, that the gateway would otherwise
/// silently ignore, such as If-Match. Returns std::nullopt if the request is acceptable.
std::optional<HttpError> check_headers(const io::HttpRequest& request, const ParsedRequest& parsed);
/// Returns the ID of an append from the header Idempotency-Key or the parameter `id`, or std::nullopt if it has none.
/// Fails with `bad_input` if the ID is empty or malformed, or if the request states different IDs.
Result<std::optional<std::string>> parse_append_id(const io::HttpRequest& request, const ParsedRequest& parsed);

/// Creates the handler for POST /v1/records. `caller` is the name whose quotas the request uses.
HandlerPtr make_append_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                               const io::HttpRequest& request, const std::string& caller);
/// Creates the handler for GET /v1/records and GET /v1/records/LSN.
HandlerPtr make_read_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                             const io::HttpRequest& request, const std::string& caller);
/// Creates the handler for a cursor, topic, producer or retention request. Returns null for any other route.
HandlerPtr make_control_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                const std::string& caller);
/// Creates the handler for a checkpoint request.
HandlerPtr make_checkpoint_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                   const io::HttpRequest& request, const std::string& caller);
/// Creates the handler for a route that reports cluster status: /v1/status, /v1/why, /v1/events, /v1/watch,
/// /metrics or /readyz.
HandlerPtr make_status_handler(Context& context, io::HttpId id, const ParsedRequest& parsed, const std::string& caller);

}  // namespace raftd::gateway
