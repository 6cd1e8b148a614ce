#include "gateway/gateway.h"

#include "base/check.h"
#include "gateway/api/responses.h"
#include "gateway/http/append_list_handler.h"
#include "gateway/http/read_query.h"
#include "gateway/page_html.h"
#include "proto/serialize.h"

namespace raftd::gateway {
namespace {

constexpr Duration kStopTimeout = seconds(5), kParkTimeMax = seconds(1);
/// A request waits this long for the leader to confirm the tokens, which covers a start of the gateway and an election.
constexpr Duration kTokenWaitMax = seconds(3);
/// How long /healthz repeats the leader's report of progress. The Python client checks once per second.
constexpr Duration kAdvancingTime = seconds(2);
/// Handlers run several times per turn, because new outcomes can arrive while others are delivered. Any
/// remaining work waits for the next turn.
constexpr int kRoundsMax = 4;

std::optional<HttpError> check_parse_error(io::HttpParseError fault) {
    switch (fault) {
        case io::HttpParseError::none: return std::nullopt;
        case io::HttpParseError::headers_too_large:
            return HttpError{431, error(Errc::bad_input, "the request headers exceed 8 KiB or 128 lines")};
        case io::HttpParseError::timed_out:
            return HttpError{408, error(Errc::bad_input, "the request headers were sent too slowly")};
        case io::HttpParseError::malformed: break;
    }
    return bad_request("the request is not valid HTTP/1.1 or specifies its length twice",
                       "a token or another header from a file must not keep the carriage return of its line");
}

/// Returns the dashboard's headers. The content security policy allows only the page's own script and style,
/// and only requests to this gateway.
io::HttpHeaders dashboard_headers() {
    return {{"Content-Type", "text/html; charset=utf-8"},
            {"Content-Security-Policy", std::string("default-src 'none'; script-src ") + kPageScript + "; style-src " +
                                            kPageStyle +
                                            "; connect-src 'self'; img-src data:; base-uri 'none'; "
                                            "form-action 'none'; frame-ancestors 'none'"},
            {"Referrer-Policy", "no-referrer"},
            {"X-Content-Type-Options", "nosniff"}};
}

/// Returns the name under which an authorized request counts against the quotas.
const std::string& quota_name(const io::HttpRequest& request, const ParsedRequest& parsed) {
    // Users who are not admitted have the same address as the others, but must not use up their share with /metrics.
    static const std::string kStrangers = "other users";
    if (parsed.credential_id != 0) return parsed.caller->name;
    if (request.principal) return request.principal->name;
    return request.admission.refusal.empty() ? request.peer : kStrangers;
}

/// Returns true if a member is connected, responds to pings and receives new entries.
bool has_current_member(const client::ConnectionPool& pool, Instant now) {
    return std::ranges::any_of(pool.links(), [&](const client::ConnectionPool::Link& link) {
        const bool is_silent = link.pinged && now >= link.pinged_at + pool.silence_timeout() / 2;
        const bool is_stale = link.stale_pongs > 1;  // a single such response may be caused by an election
        return link.state == client::ConnectionPool::State::ready && !is_silent && !is_stale;
    });
}

/// Returns the headers for /healthz, which is how raftctl checks the gateways on its machine. That request is exempt
/// from quotas, so it also succeeds while a limit is reached.
io::HttpHeaders health_headers(const view::GatewayHealth& health, bool is_isolated) {
    io::HttpHeaders headers{{"Content-Type", "text/plain"}, {"Raftd-Registration", health.registration}};
    if (!health.kafka.empty()) headers.emplace_back("Raftd-Kafka", health.kafka);
    if (is_isolated) headers.emplace_back("Raftd-Isolated", "true");
    for (const std::string& alarm : health.alarms) headers.emplace_back("Raftd-Alarm", alarm);
    return headers;
}

io::HttpHeaders preflight_headers(const io::HttpRequest& request) {
    return {{"Access-Control-Allow-Methods", "GET, POST, PUT, DELETE"},
            {"Access-Control-Allow-Headers", std::string(request.header("access-control-request-headers"))},
            {"Access-Control-Max-Age", "600"}};
}

client::SessionOptions query_options(const GatewayOptions& options) {
    client::SessionOptions session = options.session;
    session.topic_cache_bytes = MemoryBudget(options.settings).topic_cache_bytes;
    return session;
}

client::SessionOptions append_options(const GatewayOptions& options, const client::Session& queries) {
    client::SessionOptions session = options.session;
    session.pin = queries.options().pin;  // Appends go to the cluster that the responses name.
    session.window_bytes = std::min(session.window_bytes, MemoryBudget(options.settings).append_window_bytes());
    session.reports_writers = options.self.has_value();  // Without a registration, there are no heartbeats.
    return session;
}

}  // namespace

Gateway::Gateway(io::Network& network, io::Clock& clock, io::Http& http, const GatewayOptions& options)
    : clock_(clock),
      delays_(network.delays()),
      settings_(options.settings),
      quotas_(settings_, network.delays()),
      rejections_(options.log),
      session_(network, clock, query_options(options)),
      http_(http, clock, quotas_, rejections_, session_.pool().cluster()),
      registration_(network, clock, session_, options.self, options.log,
                    [this](pb::GatewayHeartbeat& heartbeat) { describe(heartbeat); }),
      append_queue_(network, clock, append_options(options, session_)),
      poller_(
          session_, clock, options.session.endpoints, options.spec,
          [this, load = options.load_configured_gateways, self = options.self.value_or(pb::GatewayInfo())] {
              view::ConfiguredGateways configured = load ? load() : view::ConfiguredGateways();
              for (view::GatewayView& gateway : configured.gateways)
                  if (gateway.member == self.name()) gateway.set_result(health());
              return configured;
          },
          options.has_background_polls),
      fanout_(session_, MemoryBudget(settings_).broadcast_bytes),
      probe_(session_),
      context_{http_, clock, session_, append_queue_, poller_, fanout_, probe_, quotas_, rejections_} {
    if (options.principal) auth_ = AuthConfig{*options.principal};

    // Only the leader's size limits are in effect. Without a registration, the session is not told who that is.
    session_.require_connection(true, options.self.has_value());

    context_.limits = [this] { return limits(); };
    registration_.set_id_source(options.load_member_id);
    if (options.self) context_.registration = &registration_;

    if (!options.kafka) return;
    kafka_.emplace(
        kafka::Backend{clock, session_, registration_, append_queue_, fanout_, quotas_, rejections_, auth_, settings_},
        *options.kafka);
    context_.kafka_metrics = [this] { return kafka_->metrics(); };
}

std::vector<LimitUsage> Gateway::limits() const {
    std::vector<LimitUsage> all = quotas_.limits();
    if (kafka_) kafka_->add_limits(all);
    return all;
}

std::vector<std::string> Gateway::alarms() const {
    std::vector<std::string> all;
    add_limit_alarms(limits(), all);
    delays_.add_alarms(clock_.now(), all);
    if (kafka_) kafka_->add_alarms(all);
    return all;
}

void Gateway::describe(pb::GatewayHeartbeat& heartbeat) const {
    for (const std::string& alarm : alarms()) heartbeat.mutable_gateway()->add_alarms(alarm);

    pb::GatewayReport& report = *heartbeat.mutable_report();
    for (const ClientBytes& writer : append_queue_.largest_writers()) proto::set_writer(*report.add_writers(), writer);
    for (const LimitUsage& limit : limits())
        if (!limit.client.empty()) proto::set_limit(*report.add_limits(), limit);
}

// Anyone can request /healthz, so the result omits the alarms that name a client. Those reach only the leader.
view::GatewayHealth Gateway::health() const {
    view::GatewayHealth result{.registration = view::kRegistrationPending};
    add_limit_alarms(limits(), result.alarms);
    if (registration_.state() == Registration::State::live) result.registration = view::kRegistrationLive;
    for (const conf::KafkaListenerSettings& listener : settings_.kafka)
        if (listener.name == conf::kDefaultListener) result.kafka = listener.listen;
    return result;
}

void Gateway::handle(io::Event& event) {
    if (std::holds_alternative<io::Stop>(event.payload)) return stop();
    registration_.handle(event);
    session_.handle(event);
    append_queue_.handle(event);
}

void Gateway::stop() {
    ++stop_requests_;
    // A second call only makes is_stopped() return true.
    if (stop_requests_ > 1) return;

    stop_deadline_ = clock_.now() + kStopTimeout;
    // Leave time to report which records were committed.
    append_queue_.set_read_deadline(clock_.now() + kStopTimeout / 2);

    if (kafka_) kafka_->stop(clock_.now());
    registration_.leave(clock_.now());
    on_registration_changed(clock_.now());

    retry_unverified();
    end_streams([](const RequestHandler&) { return true; }, "the gateway is stopping");
}

/// Ends the unbounded streams that `should_end` selects, in a way that makes their clients reconnect.
void Gateway::end_streams(bool (*should_end)(const RequestHandler&), const std::string& why) {
    handlers_.merge(parked_);
    std::erase_if(handlers_, [&](const auto& entry) {
        if (!entry.second->is_unbounded_stream() || !should_end(*entry.second)) return false;
        if (http_.has_begun(entry.first))
            http_.abort_response(entry.first);  // a normal end would mean that the result is complete
        else
            send_error(http_, entry.first, to_http_error(error(Errc::unavailable, why)));
        return true;
    });
}

void Gateway::on_registration_changed(Instant now) {
    if (registration_.state() == Registration::State::stopped && !is_stopping()) {
        failure_ = error(Errc::not_found, "the gateway's member was removed from the cluster");
        return stop();
    }

    const Result<void> updated = kafka_ ? kafka_->update_registration(now) : Result<void>();
    if (updated) return;
    failure_ = updated.error();
    stop();
}

/// Must run in the turn in which the registration receives a table, because its next heartbeat tells the leader that
/// the table is in effect.
void Gateway::update_tokens(Instant now) {
    TokenVerifier& tokens = auth_->tokens;
    const TokenFreshness before = tokens.freshness();
    set_tokens(registration_.tokens());
    if (tokens.set_freshness(registration_.token_freshness(now)) || now >= retry_unverified_at_) retry_unverified();

    // Without a lease, no revocation reaches this gateway, while a follower may still deliver new records. Streams that
    // depend on a credential therefore end.
    if (before.is_current && !tokens.is_current())
        end_streams([](const RequestHandler& handler) { return handler.needs_current_credential; },
                    "the gateway cannot reach the cluster's leader");
    if (before.is_known && !tokens.freshness().is_known)
        end_streams([](const RequestHandler& handler) { return handler.credential_id != 0; },
                    "the gateway is not registered with the cluster's leader");
}

void Gateway::set_tokens(const pb::TokenTable& table) {
    TokenVerifier& tokens = auth_->tokens;
    if (!tokens.set_table(table)) return;

    // Revoking a credential also ends the requests that it has already started.
    if (kafka_) kafka_->close_revoked(tokens);
    handlers_.merge(parked_);
    std::erase_if(handlers_, [&](const auto& entry) {
        if (!tokens.is_revoked(entry.second->credential_id)) return false;
        http_.abort_response(entry.first);
        return true;
    });

    // The new table may contain the token of a waiting request.
    if (!unverified_.empty()) retry_unverified_at_ = clock_.now();
}

void Gateway::retry_unverified() {
    retry_unverified_at_ = kNever;
    for (const auto& [id, waiting] : std::exchange(unverified_, {})) on_request(id, waiting.first, waiting.second);
}

std::optional<HttpError> Gateway::parse_and_authorize(const io::HttpRequest& request, ParsedRequest& parsed,
                                                      Instant arrived_at) const {
    std::optional<HttpError> http_error = check_parse_error(request.parse_error);
    if (http_error) return http_error;

    if (!auth_) http_error = check_host_and_origin(request, settings_);
    if (!auth_ && !http_error && request.admission.is_granted) parsed.caller = kTrustedCaller;

    // Every request needs an allowed host or a credential, except for health checks, which load balancers send with an
    // arbitrary Host header or with none.
    const std::string_view target = strip_authority(request.target), path = target.substr(0, target.find('?'));
    if (path == "/healthz" || path == "/readyz")
        return parse_request(request.method, target, context_.clock.wall(), parsed);

    // Without TLS, there is no credential that a monitoring system could present.
    if (!auth_ && !request.admission.is_granted && path != "/metrics")
        return HttpError{403, error(Errc::denied, Reason::user_denied, "the gateway " + request.admission.refusal,
                                    request.admission.hint)};

    if (!http_error) http_error = parse_request(request.method, target, context_.clock.wall(), parsed);
    if (!http_error && auth_) http_error = authorize(*auth_, request, parsed, arrived_at);
    if (!http_error) http_error = check_headers(request, parsed);
    return http_error;
}

/// Authorizes and admits a request. Then responds at once, or creates the handler that will respond.
void Gateway::on_request(io::HttpId id, const io::HttpRequest& request, Instant arrived_at) {
    ParsedRequest parsed;
    std::optional<HttpError> http_error = parse_and_authorize(request, parsed, arrived_at);

    // Status 503 means that the gateway cannot tell yet whether the credential is valid. The request then waits for the
    // leader, so that a start of the gateway or an election does not fail it.
    const bool is_unverified = http_error && http_error->status == 503;
    if (is_unverified && !is_stopping() && clock_.now() < arrived_at + kTokenWaitMax) {
        unverified_.try_emplace(id, request, arrived_at);
        retry_unverified_at_ = std::min(retry_unverified_at_, arrived_at + kTokenWaitMax);
        return;
    }

    // Some libraries send chunks even if there is no body, so only the first chunk tells.
    if (!http_error && !request.body_bytes && !has_body(*parsed.route)) {
        unsized_.emplace(id, request);
        return http_.read_body(id);
    }

    const bool is_cors_allowed = is_allowed_origin(request.header("origin"), settings_.origins);
    if (!http_.open(id, request, parsed.route, is_cors_allowed)) return;

    const bool is_event_stream = accepts_event_stream(request, parsed.route);
    const bool is_resumed = !request.header("last-event-id").empty();
    if (is_event_stream && parsed.route->operation == Operation::read_records && !is_resumed) {
        const int64_t now_ms = unix_ms(clock_.wall());
        http_.set_retry_id(id, ReadQuery(parsed, request, now_ms).retry_id(now_ms));
    }

    // A browser's preflight request has no credentials, so it is answered before any error is reported.
    if (is_cors_allowed && request.method == "OPTIONS") return http_.respond(id, {204, preflight_headers(request)}, {});
    if (http_error) return send_error(http_, id, *http_error);

    const std::string& caller = quota_name(request, parsed);
    const bool is_stream = parsed.route->operation == Operation::watch || parsed.flag("follow") || is_event_stream;
    // A request counts against its caller's quotas, unless its route needs no permission, as with health checks.
    if (parsed.route->permission) http_error = http_.admit(id, caller, is_stream);
    if (http_error) return send_error(http_, id, *http_error);
    ++context_.request_counts[parsed.route];

    // These routes need no response from the cluster, and therefore no handler.
    if (parsed.route->operation == Operation::dashboard)
        return http_.respond(id, {200, dashboard_headers()}, kPageHtml);
    if (parsed.route->operation == Operation::healthz) {
        const client::ConnectionPool& links = context_.registration != nullptr ? registration_.pool() : session_.pool();
        const bool is_isolated = !has_current_member(links, clock_.now());
        io::HttpHeaders headers = health_headers(health(), is_isolated);
        const Instant progress_at =
            std::max(session_.pool().leader_progress_at(), append_queue_.sequenced_progress_at());
        if (clock_.now() < progress_at + kAdvancingTime) headers.emplace_back("Raftd-Advancing", "true");
        return http_.respond(id, {200, std::move(headers)}, "ok\n");
    }
    if (parsed.route->operation == Operation::openapi)
        return http_.respond(id, {200, {{"Content-Type", "application/json"}}}, openapi_document());

    HandlerPtr handler = make_handler(id, parsed, request, caller);
    handler->needs_current_credential = parsed.credential_id != 0 && !allows_stale_tokens(parsed);
    handler->credential_id = parsed.credential_id;
    http_.attach(id, *handler);
    handlers_.emplace(id, std::move(handler));
}

HandlerPtr Gateway::make_handler(io::HttpId id, const ParsedRequest& parsed, const io::HttpRequest& request,
                                 const std::string& caller) {
    switch (parsed.route->operation) {
        case Operation::append: return make_append_handler(context_, id, parsed, request, caller);
        case Operation::append_list: return make_append_list_handler(context_, http_, id, parsed, request, caller);
        case Operation::read_records:
        case Operation::get_record: return make_read_handler(context_, id, parsed, request, caller);
        case Operation::list_checkpoints:
        case Operation::put_checkpoint:
        case Operation::get_checkpoint: return make_checkpoint_handler(context_, id, parsed, request, caller);
        default: break;
    }
    HandlerPtr control = make_control_handler(context_, id, parsed, caller);
    return control ? std::move(control) : make_status_handler(context_, id, parsed, caller);
}

/// Handles a request of `unsized_` as if it had declared the size of `chunk`.
void Gateway::on_unsized_body(const io::HttpBodyChunk& chunk) {
    auto waiting = unsized_.extract(chunk.id);
    if (waiting.empty()) return;

    waiting.mapped().body_bytes = chunk.bytes.size();
    waiting.mapped().parse_error = chunk.parse_error;
    on_request(chunk.id, waiting.mapped(), clock_.now());
}

void Gateway::dispatch_http_events() {
    io::HttpEvent event;
    while (http_.take_event(event)) {
        if (const auto* incoming = std::get_if<io::HttpRequestEvent>(&event)) {
            on_request(incoming->id, incoming->request, clock_.now());
        } else if (auto* body = std::get_if<io::HttpBodyChunk>(&event)) {
            const auto it = handlers_.find(body->id);
            if (it == handlers_.end()) {
                on_unsized_body(*body);
                continue;
            }

            // An upload can last indefinitely, and no revocation reaches a gateway without a lease.
            if (it->second->needs_current_credential && !auth_->tokens.is_current()) {
                http_.abort_response(body->id);
                handlers_.erase(it);
            } else {
                http_.deliver(*it->second, *body);
            }
        } else if (const auto* closed = std::get_if<io::HttpClosed>(&event)) {
            if (const auto it = handlers_.find(closed->id); it != handlers_.end() && !it->second->detach())
                handlers_.erase(it);
            parked_.erase(closed->id);
            unverified_.erase(closed->id);
            unsized_.erase(closed->id);
        }
    }
}

/// Runs the handlers that are not parked. Returns true if a handler finished, which may have released
/// resources that another handler is waiting for.
bool Gateway::run_handlers(Instant now) {
    const std::vector<TopicId> woken = fanout_.run(now);
    const bool is_delivering = !woken.empty();

    // Parked handlers run when their topic has new records. All of them also run once per kParkTimeMax, so that they
    // can send heartbeats.
    for (const TopicId topic : woken)
        if (const auto waiting = parked_by_topic_.extract(topic))
            for (const io::HttpId id : waiting.mapped()) handlers_.insert(parked_.extract(id));
    if (now >= woken_at_ + kParkTimeMax) {
        handlers_.merge(parked_);
        parked_by_topic_.clear();
        woken_at_ = now;
    }

    size_t finished = 0;
    for (auto entry = handlers_.begin(); entry != handlers_.end();) {
        const auto next = std::next(entry);
        const Middleware::RunResult result = http_.run(entry->first, *entry->second, now);
        if (result == Middleware::RunResult::finished) {
            handlers_.erase(entry);
            ++finished;
        } else if (const auto topic = entry->second->awaited_topic();
                   topic && result == Middleware::RunResult::waiting) {
            parked_by_topic_[*topic].push_back(entry->first);
            parked_.insert(handlers_.extract(entry));
        }
        entry = next;
    }

    const bool has_kafka_progress = kafka_ && kafka_->run(now, woken);
    if (is_delivering) fanout_.end_delivery(clock_.now());
    context_.open_requests = handlers_.size() + parked_.size();
    return finished != 0 || has_kafka_progress;
}

void Gateway::end_turn(Instant now) {
    delays_.set_time(now);
    if (registration_.run(now)) on_registration_changed(now);
    quotas_.start_turn();
    if (auth_) update_tokens(now);

    // There are at least two rounds, because the handlers run before the sessions and see their results only in the
    // next round.
    for (int round = 0; round < kRoundsMax; ++round) {
        dispatch_http_events();
        const bool finished = run_handlers(now);
        poller_.run(now);
        probe_.run();
        session_.end_turn(now);
        append_queue_.end_turn(now);
        if (round > 0 && !finished) break;
    }
    registration_.end_turn(now);
    if (const auto& disagreement = session_.options().pin->disagreement; disagreement && !is_stopping()) {
        failure_ = disagreement;
        stop();
    }

    // Schedule the next turn for the earliest deadline, or immediately if a request that waits for a quota may proceed.
    Instant earliest =
        std::min({poller_.deadline(), fanout_.deadline(), registration_.deadline(), retry_unverified_at_});
    if (!parked_.empty()) earliest = std::min(earliest, woken_at_ + kParkTimeMax);
    for (const auto& [id, handler] : handlers_) earliest = std::min(earliest, handler->deadline());
    if (kafka_) earliest = std::min(earliest, kafka_->deadline());
    if (stop_requests_ > 0) earliest = std::min(earliest, stop_deadline_);
    if (quotas_.consume_progress()) earliest = now;
    if (earliest != kNever) clock_.wake_at(earliest);
    DCHECK(check_invariants());
}

bool Gateway::check_invariants() const {
    CHECK_IMPLIES(!parked_.empty(), !parked_by_topic_.empty());
    CHECK_IMPLIES(!unverified_.empty(), retry_unverified_at_ != kNever);
    CHECK_IMPLIES(is_stopping(), unverified_.empty());
    CHECK_IMPLIES(failure_.has_value(), is_stopping());
    return true;
}

}  // namespace raftd::gateway
