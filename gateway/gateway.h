// The gate: the log for everybody who speaks HTTP. Requests in, calls of the client library and answers out.
// It has no socket and no clock of its own, so the same code runs against a cluster in memory. It keeps
// nothing that a reader or writer would miss: the position is in the request or in the cluster, so it may be
// killed at any moment. Single-threaded. Read next: routes.h (what there is to ask), append.cpp,
// read_handler.cpp.
#pragma once

#include <map>

#include "gateway/backend/append_queue.h"
#include "gateway/backend/cluster_poller.h"
#include "gateway/backend/leader_probe.h"
#include "gateway/backend/tail_fanout.h"
#include "gateway/http/auth.h"
#include "gateway/http/middleware.h"
#include "gateway/http/request_handler.h"

namespace raftd::gateway {

struct GatewayOptions {
    client::ClientOptions session;
    std::optional<conf::ClusterSpec> spec = {};  // names the members when none of them answers
    std::optional<Principal> principal = {};     // with TLS: the gate's own certificate
    conf::GatewaySettings settings = {};
    LogSink* log = nullptr;  // for rejections
    MonitorOptions monitor = {};
};

class Gateway : public io::Handler {
public:
    Gateway(io::Network& network, io::Clock& clock, io::Http& http, const GatewayOptions& options);

    void handle(io::Event& event) override;
    /// Also to be called when `http` has something and no event came.
    void end_turn(Instant now) override;

    /// With TLS from now on, if it wasn't before; set_tokens() follows then.
    void set_principal(const Principal& self) {
        if (!auth_) auth_.emplace();
        auth_->self = self;
    }
    /// Sets the secret that signs producer keys and receipts. All gateways of a cluster need the same secret.
    void set_signing_secret(std::string secret) { append_queue_.set_signing_secret(std::move(secret)); }
    /// As the file has them now; what a visitor began by one that isn't there any more ends. An error: nobody
    /// new gets in by a token.
    void set_tokens(Result<conf::Tokens> tokens);

    /// Another cluster answers at all endpoints, as after a restore: only a new process can serve that.
    bool is_cluster_replaced() const {
        const auto cause = session_.pool().fatal_error();
        return cause && cause->code == Errc::conflict;
    }
    /// Last of all: lets the cluster forget what this process alone needed.
    void close_producers() { append_queue_.close_producers(); }
    /// Aborts the streams. What was appended is still answered, as far as that is quick.
    void stop();
    /// Nothing is under way any more.
    bool is_idle() const { return handlers_.empty() && parked_.empty() && append_queue_.is_idle(); }
    /// A second request to stop has come, or the first one is over.
    bool is_stopping() const { return stop_requests_ > 0; }
    bool is_stopped(Instant now) const {
        return stop_requests_ > 1 || (stop_requests_ > 0 && (is_idle() || now >= stop_deadline_));
    }

private:
    void dispatch_http_events();
    void on_request(io::HttpId id, const io::HttpRequest& request);
    std::optional<HttpError> parse_and_authorize(const io::HttpRequest& request, ParsedRequest& parsed,
                                                 conf::Token& token) const;
    HandlerPtr make_handler(io::HttpId id, const ParsedRequest& parsed, const io::HttpRequest& request,
                            const std::string& caller);
    bool run_handlers(Instant now);

    io::Clock& clock_;
    const conf::GatewaySettings settings_;
    Quotas quotas_;
    RejectionLog rejections_;
    Middleware http_;
    std::optional<AuthConfig> auth_;  // with TLS
    client::Session session_;
    AppendQueue append_queue_;
    ClusterPoller poller_;
    TailFanout fanout_;
    LeaderProbe probe_;
    Context context_;
    std::map<io::HttpId, HandlerPtr> handlers_;
    std::map<io::HttpId, HandlerPtr> parked_;  // thousands, perhaps: most turns are none of theirs
    Instant woken_at_{};
    uint32_t stop_requests_ = 0;
    Instant stop_deadline_{};
};

}  // namespace raftd::gateway
