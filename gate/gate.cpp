#include "gate/gate.h"

#include "gate/page_html.h"
#include "gate/read_query.h"

namespace raftd::gate {
namespace {

constexpr Duration kStopTime = seconds(5), kRestMax = seconds(1);
/// An outcome may come while others are handed out; what is left then waits for the next turn.
constexpr int kRoundsMax = 4;

std::optional<Problem> problem_of(io::HttpFault fault) {
    switch (fault) {
        case io::HttpFault::none: return std::nullopt;
        case io::HttpFault::head_too_long:
            return Problem{431, error(Errc::bad_input, "the request headers exceed 8 KiB or 128 lines")};
        case io::HttpFault::too_slow:
            return Problem{408, error(Errc::bad_input, "the head of the request was sent too slowly")};
        case io::HttpFault::malformed: break;
    }
    return Problem{400, error(Errc::bad_input, "the request is no HTTP/1.1, or says twice how long it is")};
}

/// A browser runs what is in the page itself, and asks nobody but this gate.
io::HttpFields page_fields() {
    return {{"Content-Type", "text/html; charset=utf-8"},
            {"Cache-Control", "no-cache"},
            {"Content-Security-Policy", std::string("default-src 'none'; script-src ") + kPageScript +
                                            "; style-src " + kPageStyle +
                                            "; connect-src 'self'; img-src data:; base-uri 'none'; "
                                            "form-action 'none'; frame-ancestors 'none'"},
            {"Referrer-Policy", "no-referrer"},
            {"X-Content-Type-Options", "nosniff"}};
}

bool is_health_check(const io::HttpRequest& request) {
    const std::string_view target = path_of(request.target), path = target.substr(0, target.find('?'));
    return path == "/healthz" || path == "/readyz";
}

io::HttpFields preflight_fields(const io::HttpRequest& request) {
    return {{"Access-Control-Allow-Methods", "GET, POST, PUT, DELETE"},
            {"Access-Control-Allow-Headers", std::string(request.field("access-control-request-headers"))},
            {"Access-Control-Max-Age", "600"}};
}

client::SessionOptions append_options(const GateOptions& options) {
    client::SessionOptions session = options.session;
    session.window_bytes = std::min(session.window_bytes, MemoryBudget(options.settings).append_window_bytes);
    return session;
}

}  // namespace

Gate::Gate(io::Network& network, io::Clock& clock, io::Http& http, const GateOptions& options)
    : clock_(clock),
      settings_(options.settings),
      quotas_(settings_),
      rejections_(options.log),
      http_(http, clock, quotas_, rejections_),
      session_(network, clock, options.session),
      appends_(network, clock, append_options(options)),
      observer_(session_, clock, options.session.endpoints, options.spec, options.monitor),
      broadcast_(session_, MemoryBudget(settings_).broadcast_bytes),
      probe_(session_),
      context_{http_,      clock,  session_, appends_,    observer_,
               broadcast_, probe_, quotas_,  rejections_, options.session.timeout} {
    if (options.certified) guard_ = Guard{*options.certified};
    session_.want_member(true);
}

void Gate::handle(io::Event& event) {
    if (std::holds_alternative<io::Stop>(event.what)) return stop();
    session_.handle(event);
    appends_.handle(event);
}

void Gate::stop() {
    if (stops_++ > 0) return;
    stop_by_ = clock_.now() + kStopTime;
    appends_.set_read_deadline(clock_.now() + kStopTime / 2);  // leaves time to report what was committed
    exchanges_.merge(resting_);
    std::erase_if(exchanges_, [this](const auto& one) {
        if (!one.second->endless()) return false;
        if (http_.has_begun(one.first))
            http_.cut(one.first);  // a normal end would mean that the result is complete
        else
            answer_problem(http_, one.first,
                           gate::problem_of(error(Errc::unavailable, "the gateway is stopping")));
        return true;
    });
}

void Gate::take_tokens(Result<conf::Tokens> tokens) {
    guard_->tokens = std::move(tokens);
    if (!guard_->tokens) return;
    const conf::Tokens& known = *guard_->tokens;
    exchanges_.merge(resting_);
    std::erase_if(exchanges_, [&](const auto& one) {
        const conf::Token& token = one.second->token;
        if (token.name.empty() || std::find(known.begin(), known.end(), token) != known.end()) return false;
        http_.cut(one.first);
        return true;
    });
}

std::optional<Problem> Gate::check(const io::HttpRequest& request, Call& call, conf::Token& token) const {
    std::optional<Problem> problem = problem_of(request.fault);
    if (problem) return problem;
    if (!guard_) problem = refusal_at_entrance(request, settings_.hosts, settings_.origins);
    // Load balancers send health checks with an arbitrary Host header or with none.
    if (is_health_check(request)) {
        if (problem || guard_) call.rights = {};
        return find_route(request.method, path_of(request.target), call);
    }
    if (!problem) problem = find_route(request.method, path_of(request.target), call);
    if (!problem && guard_) problem = refusal_of_visitor(*guard_, request, call, token);
    if (!problem) problem = check_headers(request, call);
    return problem;
}

void Gate::ask(io::HttpId id, const io::HttpRequest& request) {
    Call call;
    conf::Token token;
    std::optional<Problem> problem = check(request, call, token);
    const bool is_cors_allowed =
        is_allowed_origin(request.field("origin"), settings_.hosts, settings_.origins);
    http_.open(id, request, call.route, is_cors_allowed);
    if (wants_events(request, call.route) && call.route->does == Does::records &&
        request.field("last-event-id").empty()) {
        const int64_t now_ms = clock_.wall_ms();
        http_.set_retry_id(id, ReadQuery(call, request, now_ms).retry_id(now_ms));
    }
    if (is_cors_allowed && request.method == "OPTIONS")
        return http_.answer(id, {204, preflight_fields(request)}, {});
    if (problem) return answer_problem(http_, id, *problem);
    const std::string& caller = !token.name.empty() ? token.name
                                : request.certified ? request.certified->name
                                                    : request.peer;
    const bool is_stream =
        call.route->does == Does::watch || call.flag("follow") || wants_events(request, call.route);
    // Routes that need no permission, such as health checks, are exempt from quotas.
    if (call.route->needs) problem = http_.admit(id, caller, is_stream);
    if (problem) return answer_problem(http_, id, *problem);
    ++context_.requests[call.route];
    if (call.route->does == Does::page) return http_.answer(id, {200, page_fields()}, kPageHtml);
    if (call.route->does == Does::healthz)
        return http_.answer(id, {200, {{"Content-Type", "text/plain"}}}, "ok\n");
    ExchangePtr begun = begin(id, call, request, caller);
    begun->token = std::move(token);
    http_.attach(id, *begun);
    exchanges_.emplace(id, std::move(begun));
}

ExchangePtr Gate::begin(io::HttpId id, const Call& call, const io::HttpRequest& request,
                        const std::string& caller) {
    switch (call.route->does) {
        case Does::append: return make_append(context_, id, call, request, caller);
        case Does::records:
        case Does::record: return make_read(context_, id, call, request, caller);
        case Does::open_producer:
        case Does::producer:
        case Does::close_producer:
        case Does::cursors:
        case Does::cursor:
        case Does::set_cursor:
        case Does::delete_cursor:
        case Does::retention: return make_question(context_, id, call, caller);
        default: return make_look(context_, id, call);
    }
}

void Gate::take_events() {
    io::HttpEvent event;
    while (http_.take(event)) {
        if (const auto* asked = std::get_if<io::HttpAsked>(&event)) {
            ask(asked->id, asked->request);
        } else if (auto* body = std::get_if<io::HttpBody>(&event)) {
            if (const auto found = exchanges_.find(body->id); found != exchanges_.end())
                found->second->take(*body);
            http_.charge_upload(body->id);
        } else if (const auto* gone = std::get_if<io::HttpGone>(&event)) {
            if (const auto found = exchanges_.find(gone->id);
                found != exchanges_.end() && !found->second->detach())
                exchanges_.erase(found);
            resting_.erase(gone->id);
        }
    }
}

/// True: one is over. What it holds may be what another one waits for.
bool Gate::run_exchanges(Instant now) {
    if (broadcast_.run(now) || now >= woken_at_ + kRestMax) {
        exchanges_.merge(resting_);
        woken_at_ = now;
    }
    const size_t over = std::erase_if(exchanges_, [&](const auto& one) { return one.second->run(now); });
    for (auto one = exchanges_.begin(); one != exchanges_.end();) {
        const auto next = std::next(one);
        if (one->second->rests()) resting_.insert(exchanges_.extract(one));
        one = next;
    }
    context_.open = exchanges_.size() + resting_.size();
    return over != 0;
}

void Gate::end_turn(Instant now) {
    for (int round = 0; round < kRoundsMax; ++round) {
        take_events();
        const bool over = run_exchanges(now);
        observer_.run(now);
        probe_.run();
        session_.end_turn(now);
        appends_.end_turn(now);
        if (round > 0 && !over) break;
    }
    Instant at = std::min(observer_.deadline(), broadcast_.deadline());
    if (!resting_.empty()) at = std::min(at, woken_at_ + kRestMax);
    for (const auto& [id, exchange] : exchanges_) at = std::min(at, exchange->deadline());
    if (stops_ > 0) at = std::min(at, stop_by_);
    if (quotas_.consume_progress()) at = now;
    if (at != kNever) clock_.wake_at(at);
}

}  // namespace raftd::gate
