// Applies the rules that hold for every HTTP request, whichever exchange handles the request: quotas,
// backpressure on request bodies, CORS headers, and the log of rejections. Exchanges use this io::Http, which
// wraps the real server. Single-threaded.
#pragma once

#include <map>
#include <optional>

#include "gate/exchange.h"
#include "gate/quotas.h"
#include "gate/rejections.h"

namespace raftd::gate {

/// Returns true if the response to `request` is to be a stream of server-sent events.
bool wants_events(const io::HttpRequest& request, const Route* route);

class Requests final : public io::Http {
public:
    Requests(io::Http& server, io::Clock& clock, Quotas& quotas, Rejections& rejections)
        : server_(server), clock_(clock), quotas_(quotas), rejections_(rejections) {}

    /// Registers a request before any response to it. `route` is null if the request matches no route.
    void open(io::HttpId id, const io::HttpRequest& request, const Route* route, bool is_cors_allowed);
    /// Sets the event ID with which the client reconnects if its event stream fails before it has begun.
    void set_retry_id(io::HttpId id, std::string event_id) { open_.at(id).retry_id = std::move(event_id); }
    /// Counts an authenticated request against the quotas of `caller`. Returns a 429 if a quota is exhausted.
    std::optional<Problem> admit(io::HttpId id, const std::string& caller, bool is_stream);
    /// Names the exchange whose buffers count as the request's upload bytes.
    void attach(io::HttpId id, const Exchange& exchange);
    /// Updates the request's upload bytes after its exchange has handled a piece of the body.
    void charge_upload(io::HttpId id);
    /// Returns true if the response headers have been sent.
    bool has_begun(io::HttpId id) const;

    /// Returns the next event. Withholds a piece of a body until there is memory to process the piece.
    /// Reports the fault too_slow for a slow upload that holds memory for which another caller is waiting.
    bool take(io::HttpEvent& into) override;
    void read(io::HttpId id) override;
    void answer(io::HttpId id, const io::HttpAnswer& head, std::string body) override;
    void begin(io::HttpId id, const io::HttpAnswer& head) override;
    void send(io::HttpId id, std::string_view bytes) override { server_.send(id, bytes); }
    void end(io::HttpId id) override;
    void cut(io::HttpId id) override;
    uint64_t queued_bytes(io::HttpId id) override { return server_.queued_bytes(id); }

private:
    struct Request {
        const Route* route = nullptr;
        const Exchange* exchange = nullptr;
        std::string peer, cors_origin, retry_id;
        std::optional<uint64_t> body_bytes;
        std::optional<Quotas::Usage> usage;    // once the caller is known
        uint64_t reserved_bytes = 0;           // upload bytes that are held until the request ends
        uint64_t read_ahead_bytes = 0;         // upload bytes that are held for the pending read
        std::optional<Instant> reading_since;  // set while the gateway waits for the client
        Duration waited{};                     // for the client, since the last full step of progress
        uint64_t step_bytes = 0;               // received since the last full step of progress
        bool wants_events = false, has_begun = false;

        uint64_t buffered_bytes() const { return exchange == nullptr ? 0 : exchange->buffered_bytes(); }
    };
    Request* find(io::HttpId id);
    void note_progress(const io::HttpBody& piece);
    bool can_deliver(const io::HttpBody& piece);
    bool take_withheld(io::HttpEvent& into);
    bool take_slow_upload(io::HttpEvent& into);
    void count_rejection(const Request& request, int status, std::string_view document);
    void close(io::HttpId id);

    io::Http& server_;
    io::Clock& clock_;
    Quotas& quotas_;
    Rejections& rejections_;
    std::map<io::HttpId, Request> open_;
    std::map<io::HttpId, io::HttpBody> withheld_;
    Instant check_uploads_at_{};
};

}  // namespace raftd::gate
