// One request and its answer, as a part of the gate works on it over many turns; and what all of them share.
#pragma once

#include <memory>

#include "client/session.h"
#include "conf/tokens.h"
#include "gateway/api/routes.h"
#include "io/http.h"
#include "view/json.h"

namespace raftd::gateway {

class AppendQueue;
class TailFanout;
class LeaderProbe;
class ClusterPoller;
class Quotas;
class RejectionLog;

struct Context {
    io::Http& http;
    io::Clock& clock;
    client::Session& session;  // for all but appends
    AppendQueue& append_queue;
    ClusterPoller& poller;
    TailFanout& fanout;
    LeaderProbe& probe;
    Quotas& quotas;
    const RejectionLog& rejections;
    Duration timeout;                                      // for an answer that depends on the cluster
    std::map<const Route*, uint64_t> request_counts = {};  // since the start
    size_t open_requests = 0;                              // requests that aren't answered yet
};

class RequestHandler {
public:
    RequestHandler(Context& context, io::HttpId id) : context_(context), id_(id) {}
    virtual ~RequestHandler() = default;
    RequestHandler(const RequestHandler&) = delete;
    RequestHandler& operator=(const RequestHandler&) = delete;

    /// Once a turn, or more often; true: it is over, and may go.
    virtual bool run(Instant now) = 0;
    /// A piece of the body that it has asked for.
    virtual void on_body(io::HttpBodyChunk& /*piece*/) {}
    /// Returns the memory that the exchange holds for the request body, which counts against the caller's
    /// quota.
    virtual uint64_t buffered_bytes() const { return 0; }
    /// Called when the client has disconnected. Returns true if the exchange has to keep running, because the
    /// cluster is still working on a request that counts against the caller's quota.
    virtual bool detach() { return false; }
    /// It ends only when somebody ends it.
    virtual bool is_unbounded_stream() const { return false; }
    /// It has nothing to do before the broadcast has news, but to look after its heartbeat.
    virtual bool is_waiting_for_records() const { return false; }
    /// When it wants the next turn, whatever happens.
    virtual Instant deadline() const { return kNever; }

    conf::Token token = {};  // by which its visitor came in, if any

protected:
    /// Always true: as run() returns it.
    bool respond_error(const HttpError& http_error);
    /// One JSON document.
    bool respond_json(const view::Json& document);
    /// Adds the Raftd-Cluster header, which tells the client to which cluster the LSNs in a response belong.
    io::HttpResponse with_cluster_header(io::HttpResponse response_head) const;

    Context& context_;
    const io::HttpId id_;
};
using HandlerPtr = std::unique_ptr<RequestHandler>;

/// The document of an error, as all routes give it.
std::string format_error_body(const HttpError& http_error);
void send_error(io::Http& http, io::HttpId id, const HttpError& http_error);
/// What an error of the client library is in HTTP, if nothing finer is known.
HttpError to_http_error(const Error& error);
/// Returns the 429 for an exhausted quota. `settings` names the settings that raise the quota.
HttpError quota_error(std::string message, const std::string& settings);
/// Returns the response for a cursor that the leader refused to set because `lsn` is outside the log: 410 if
/// `lsn` was trimmed, and 416 if it is beyond the end. A 0.1.0 leader sends no reason in `why`. In that case
/// `first_lsn`, the start of the log, decides; if it is unknown too, the status is 503.
HttpError cursor_range_error(Error cause, uint64_t lsn, std::optional<uint64_t> first_lsn);
/// Returns a problem if a request that changes something has a header or a body that the gateway would
/// otherwise ignore, although the caller relies on it.
std::optional<HttpError> check_headers(const io::HttpRequest& request, const ParsedRequest& parsed);

HandlerPtr make_append_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                               const io::HttpRequest& request, const std::string& caller);
HandlerPtr make_read_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                             const io::HttpRequest& request, const std::string& caller);
/// Questions to the leader: cursors and producers.
HandlerPtr make_control_handler(Context& context, io::HttpId id, const ParsedRequest& parsed,
                                const std::string& caller);
/// What the observer sees.
HandlerPtr make_status_handler(Context& context, io::HttpId id, const ParsedRequest& parsed);

}  // namespace raftd::gateway
