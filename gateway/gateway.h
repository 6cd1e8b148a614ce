// The gateway: translates HTTP and Kafka requests into calls to the client library. It has no sockets or clock of
// its own, so the same code also runs against a simulated cluster. Read and write positions are carried in
// the request or stored in the cluster, so a gateway can be killed at any time. Single-threaded.
//
// Read next: api/routes.h (the API), http/append_handler.cpp, http/read_handler.cpp and kafka/listener.h.
#pragma once

#include <map>

#include "gateway/backend/append_queue.h"
#include "gateway/backend/cluster_poller.h"
#include "gateway/backend/leader_probe.h"
#include "gateway/backend/registration.h"
#include "gateway/backend/tail_fanout.h"
#include "gateway/http/auth.h"
#include "gateway/http/middleware.h"
#include "gateway/http/request_handler.h"
#include "gateway/kafka/listener.h"

namespace raftd::gateway {

/// The configuration of a Gateway.
struct GatewayOptions {
    client::SessionOptions session;
    std::optional<conf::ClusterSpec> spec = {};  // supplies the member names if no member responds
    std::optional<Principal> principal = {};     // the gateway's own identity; set only with TLS
    conf::GatewaySettings settings = {};
    LogSink* log = nullptr;  // receives log lines about rejected requests; may be null
    /// Returns the gateways that should exist, so that the status can report those that have not registered.
    std::function<view::ConfiguredGateways()> load_configured_gateways = {};
    std::function<uint64_t()> load_member_id = {};     // see Registration::set_id_source()
    bool has_background_polls = false;                 // extend the history even while no caller requests the status
    std::optional<pb::GatewayInfo> self = {};          // what the gateway registers; only tests omit it
    std::optional<kafka::ListenerOptions> kafka = {};  // requires `self` and settings.kafka
};

/// Serves the HTTP API. Authorizes each request, creates a RequestHandler for the request, and runs the
/// handlers in each turn of the event loop.
///
/// Invariants:
/// - Parked handlers are listed by topic, so that new records wake them.
/// - A retry is scheduled while a request waits for its token to be verified. No request waits during shutdown.
/// - A gateway that has failed is stopping.
class Gateway : public io::Handler {
public:
    Gateway(io::Network& network, io::Clock& clock, io::Http& http, const GatewayOptions& options);

    /// Passes a network event to the client sessions. An io::Stop event calls stop().
    void handle(io::Event& event) override;
    /// Dispatches the pending HTTP events, runs the request handlers and schedules the next wakeup. Must also
    /// be called when the HTTP server has events but the event loop has delivered none.
    void end_turn(Instant now) override;

    /// Sets the identity from the gateway's own TLS certificate, and turns authentication on if it was off.
    /// In that case, call set_tokens() next.
    void set_principal(const Principal& self) {
        if (!auth_) auth_.emplace();
        auth_->self = self;
    }
    /// Sets the secret that signs producer keys and receipts. All gateways of a cluster need the same secret.
    void set_signing_secret(std::string secret) { append_queue_.set_signing_secret(std::move(secret)); }
    /// Sets the valid tokens if `table` is newer than the current one, and aborts the requests whose token was revoked.
    /// The gateway calls this with each table from the leader. Requires that authentication is on.
    void set_tokens(const pb::TokenTable& table);

    /// Returns true if the key with this Principal::key_id is known to be revoked.
    bool is_revoked(uint64_t key_id) const { return auth_ && auth_->tokens.is_revoked(key_id); }

    /// Returns true if all endpoints now belong to a different cluster, for example after a restore. The
    /// gateway must be restarted to serve that cluster.
    bool is_cluster_replaced() const {
        const auto cause = session_.pool().fatal_error();
        return cause && cause->code == Errc::conflict;
    }
    /// Closes the gateway's own producers, so that the cluster can discard their state. Call this last during
    /// shutdown.
    void close_producers() { append_queue_.close_producers(); }
    /// Starts a graceful shutdown: gives up the lease, aborts the unbounded streams and gives other requests five
    /// seconds to finish. After a second call, is_stopped() returns true immediately.
    void stop();
    /// Returns true if no HTTP request or append is in progress and no Kafka connection is open.
    bool is_idle() const {
        return handlers_.empty() && parked_.empty() && unverified_.empty() && append_queue_.is_idle() &&
               (!kafka_ || kafka_->is_idle());
    }
    /// Returns true if stop() has been called.
    bool is_stopping() const { return stop_requests_ > 0; }
    /// Returns true if the process can exit: stop() was called twice, or it was called once and the gateway
    /// is idle or the grace period has expired.
    bool is_stopped(Instant now) const {
        const bool has_left = registration_.state() == Registration::State::stopped;
        return stop_requests_ > 1 || (stop_requests_ > 0 && ((is_idle() && has_left) || now >= stop_deadline_));
    }
    /// Returns the error that made the gateway stop by itself, if any.
    const std::optional<Error>& failure() const { return failure_; }
    const conf::GatewaySettings& settings() const { return settings_; }
    const Registration& registration() const { return registration_; }
    /// Returns the current use of connections and memory. Intended for tests.
    const Quotas& quotas() const { return quotas_; }

private:
    void on_registration_changed(Instant now);
    void update_tokens(Instant now);
    void end_streams(bool (*should_end)(const RequestHandler&), const std::string& why);
    void retry_unverified();
    void dispatch_http_events();
    void on_unsized_body(const io::HttpBodyChunk& chunk);
    void on_request(io::HttpId id, const io::HttpRequest& request, Instant arrived_at);
    std::optional<HttpError> parse_and_authorize(const io::HttpRequest& request, ParsedRequest& parsed,
                                                 Instant arrived_at) const;
    HandlerPtr make_handler(io::HttpId id, const ParsedRequest& parsed, const io::HttpRequest& request,
                            const std::string& caller);
    bool run_handlers(Instant now);
    std::vector<LimitUsage> limits() const;
    std::vector<std::string> alarms() const;
    void describe(pb::GatewayHeartbeat& heartbeat) const;
    view::GatewayHealth health() const;
    bool check_invariants() const;

    io::Clock& clock_;
    Delays& delays_;
    const conf::GatewaySettings settings_;
    Quotas quotas_;
    RejectionLog rejections_;
    client::Session session_;  // for all requests except appends and heartbeats
    Middleware http_;
    std::optional<AuthConfig> auth_;  // set only with TLS
    Registration registration_;
    AppendQueue append_queue_;
    ClusterPoller poller_;
    TailFanout fanout_;
    LeaderProbe probe_;
    Context context_;
    std::optional<kafka::Listener> kafka_;
    std::map<io::HttpId, HandlerPtr> handlers_;
    std::map<io::HttpId, HandlerPtr> parked_;  // idle streams, possibly thousands; skipped in most turns
    /// The keys of parked_ by the topic that they wait for. May also list requests that are no longer parked.
    std::map<TopicId, std::vector<io::HttpId>> parked_by_topic_;
    Instant woken_at_{};  // when all parked handlers last ran
    /// Requests whose token cannot be verified yet, with their times of arrival. Each occupies an unauthenticated
    /// connection, so the server bounds their number.
    std::map<io::HttpId, std::pair<io::HttpRequest, Instant>> unverified_;
    Instant retry_unverified_at_ = kNever;
    std::map<io::HttpId, io::HttpRequest> unsized_;  // chunked requests that are valid only if their body is empty
    std::optional<Error> failure_;
    uint32_t stop_requests_ = 0;
    Instant stop_deadline_{};
};

}  // namespace raftd::gateway
