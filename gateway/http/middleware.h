// Applies the rules that are common to all HTTP requests: the cluster's identity, quotas, backpressure on request
// bodies and responses, each caller's time in a turn, CORS headers, and logging of rejections. Single-threaded.
#pragma once

#include <map>
#include <optional>

#include "gateway/backend/quotas.h"
#include "gateway/backend/rejection_log.h"
#include "gateway/http/request_handler.h"

namespace raftd::gateway {

/// Returns true if `route` supports server-sent events and the Accept header of `request` asks for them.
/// `route` may be null.
bool accepts_event_stream(const io::HttpRequest& request, const Route* route);

/// Wraps the HTTP server to check the cluster, enforce quotas, apply backpressure and add the headers that all
/// responses have. Request handlers use this io::Http instead of the server.
///
/// Invariant: a withheld chunk belongs to an open request whose caller is known.
class Middleware final : public io::Http {
public:
    /// `cluster` is the gateway's cluster, which may become known later. It must outlive the object.
    Middleware(io::Http& server, io::Clock& clock, Quotas& quotas, RejectionLog& rejections,
               const std::optional<ClusterId>& cluster)
        : server_(server), clock_(clock), quotas_(quotas), rejections_(rejections), cluster_(cluster) {}

    /// Starts tracking a request. Must be called before responding. `route` is null if the request matches no
    /// route. Responds with an error and returns false if the request is meant for another cluster.
    [[nodiscard]] bool open(io::HttpId id, const io::HttpRequest& request, const Route* route, bool is_cors_allowed);
    /// Sets the event ID that the client reconnects with if its event stream fails before the headers are
    /// sent.
    void set_retry_id(io::HttpId id, std::string event_id) { requests_.at(id).retry_id = std::move(event_id); }
    /// Counts an authenticated request against the quotas of `caller`. Returns a 429 error if a quota is
    /// exhausted, and std::nullopt otherwise.
    std::optional<HttpError> admit(io::HttpId id, const std::string& caller, bool is_stream);
    /// Counts a further append in an admitted request as one more request of its caller, until the response. Returns a
    /// 429 error if the quota is exhausted.
    std::optional<HttpError> admit_item(io::HttpId id);
    /// Counts and logs the error `document` of one append in a request that succeeds as a whole.
    void count_rejected_item(io::HttpId id, int status, std::string_view document);
    /// Associates `handler` with the request, so that the handler's buffers count against the upload quota.
    void attach(io::HttpId id, const RequestHandler& handler);
    /// Passes `chunk` to `handler`, and charges the time and the resulting buffers to the request's caller.
    void deliver(RequestHandler& handler, io::HttpBodyChunk& chunk);
    /// The result of run().
    enum class RunResult : uint8_t { waiting, finished, deferred };
    /// Runs the request's `handler`, unless it is deferred because its caller has used up its time. Call this in every
    /// turn while it is deferred. Fails a change to a cursor, topic or producer whose client has closed the connection.
    RunResult run(io::HttpId id, RequestHandler& handler, Instant now);
    /// Returns true if the response headers have been sent or the request is no longer open.
    bool has_begun(io::HttpId id) const;

    /// Moves the next event into `into`, or returns false if there is none. Withholds a body chunk until
    /// there is memory to process the chunk. Reports HttpParseError::timed_out for a slow upload that holds
    /// memory for which another caller is waiting.
    bool take_event(io::HttpEvent& into) override;
    void read_body(io::HttpId id) override;
    void respond(io::HttpId id, const io::HttpResponse& response_head, std::string body) override;
    void begin_response(io::HttpId id, const io::HttpResponse& response_head) override;
    void send_body(io::HttpId id, std::string_view bytes) override { server_.send_body(id, bytes); }
    void end_response(io::HttpId id) override;
    void abort_response(io::HttpId id) override;
    uint64_t queued_bytes(io::HttpId id) override { return server_.queued_bytes(id); }

private:
    struct RequestState {
        const Route* route = nullptr;
        const RequestHandler* handler = nullptr;
        std::string peer, cors_origin, retry_id;
        std::optional<uint64_t> body_bytes;
        std::optional<Quotas::Usage> usage;    // set once the caller is known
        uint64_t reserved_bytes = 0;           // upload bytes that are held until the request ends
        uint64_t read_ahead_bytes = 0;         // upload bytes that are held for the pending read
        std::optional<Instant> reading_since;  // set while the gateway waits for the client
        Duration waited{};                     // time spent waiting for the client in the current step
        uint64_t step_bytes = 0;               // bytes received in the current step (see kTransferStepBytes)
        bool accepts_event_stream = false, has_begun = false;

        uint64_t buffered_bytes() const { return handler == nullptr ? 0 : handler->buffered_bytes(); }
    };
    /// A complete response that the server has not sent yet.
    struct UnreadResponse {
        UnreadResponse(Quotas& quotas, const std::string& caller, std::string peer_in)
            : output(quotas, caller), peer(std::move(peer_in)) {}
        UnreadOutput output;
        std::string peer;
    };
    RequestState* find(io::HttpId id);
    io::HttpResponse with_common_headers(io::HttpResponse response_head, const RequestState& request) const;
    void charge_upload(io::HttpId id);
    void charge_response(io::HttpId id, uint64_t bytes);
    void check_unread_responses();
    void drop_unread(io::HttpId id, const std::string& peer);
    void record_progress(const io::HttpBodyChunk& chunk);
    bool can_deliver(const io::HttpBodyChunk& chunk);
    bool take_withheld(io::HttpEvent& into);
    bool take_slow_upload(io::HttpEvent& into);
    void count_rejection(const RequestState& request, int status, std::string_view document);
    void close(io::HttpId id);
    bool check_invariants() const;

    io::Http& server_;
    io::Clock& clock_;
    Quotas& quotas_;
    RejectionLog& rejections_;
    const std::optional<ClusterId>& cluster_;
    std::map<io::HttpId, RequestState> requests_;
    std::map<io::HttpId, io::HttpBodyChunk> withheld_;
    std::map<io::HttpId, UnreadResponse> unread_;
    Instant check_uploads_at_{}, check_unread_at_{};
};

}  // namespace raftd::gateway
