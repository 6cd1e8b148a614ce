#include "gateway/http/fiber_handler.h"

#include "base/check.h"
#include "base/format.h"
#include "proto/requests.h"

namespace raftd::gateway {
namespace {

constexpr uint64_t kTransferWindowBytes = 512u << 10;

/// Completes a failure about a position beyond the end with the last position, which takes another request.
Served add_last_position(FiberHandler& handler, Served served) {
    if (served || served.error().status != 416 || !served.error().number_fields.empty()) return served;

    HttpFailure failure = served.error();
    if (const Scope scope = handler.topic.scope(); scope.is_topic()) {
        const Result<TopicInfo> topic = client::find_topic(handler, scope);
        if (topic) failure.number_fields.emplace_back("last_position", raw(topic->next_position) - 1);
    } else {
        const Result<client::LogState> log = client::query_log(handler, {}, client::Authority::program);
        if (log) failure.number_fields.emplace_back("last_lsn", (*log)->last_lsn());
    }
    return failure;
}

}  // namespace

HttpFailure::HttpFailure(const Error& cause)
    : HttpError(to_http_error(cause.code == Errc::unknown ? raftd::error(Errc::unknown, cause.message) : cause)) {
    if (error.reason == Reason::beyond_end) status = 416;
}

uint64_t parse_id(const std::string& text) {
    const bool is_numeric =
        !text.empty() && text.size() < 19 && text.find_first_not_of("0123456789") == std::string::npos;
    return is_numeric ? std::stoull(text) : 0;
}

HttpError invalid_checkpoint_error(const ParsedRequest& request) {
    return bad_request(fmt::format("invalid checkpoint `{}`: expected an LSN of at least 1{}",
                                   request.path_param.substr(0, 200),
                                   request.route->operation == Operation::get_checkpoint ? ", or `latest`" : ""));
}

FiberHandler::FiberHandler(Context& context, io::HttpId id, const ParsedRequest& parsed, const std::string& caller,
                           std::function<Served(FiberHandler&)> serve)
    : RequestHandler(context, id),
      request(parsed),
      topic(context.session, parsed, caller),
      serve_(std::move(serve)),
      usage_(context.quotas, caller),
      leader_call_(context.session, usage_),
      timeout_(context.session.pool(), context.clock.now()) {}

bool FiberHandler::run(Instant now) {
    now_ = now;
    if (is_detached_) return !leader_call_.is_in_flight() || timeout_.has_expired(now);

    // A failure remains only if the route has returned in order to wait for its transfer without a stack.
    if (!served_ && !reserve_transfer()) return timeout_.has_expired(now) && respond_error(served_.error());

    if (!fiber_) served_ = prepare();
    if (served_ && !(fiber_ && fiber_->resume())) return false;
    const bool awaits_transfer = fiber_ && usage_.held(Resource::stacks) + usage_.held(Resource::download_bytes) == 0;
    fiber_.reset();
    return served_ || (!awaits_transfer && fail(served_.error()));
}

Instant FiberHandler::deadline() const {
    if (topic.deadline() != kNever && !is_detached_) return topic.deadline();
    return is_reading_ ? kNever : timeout_.deadline();
}

bool FiberHandler::detach() {
    is_detached_ = true;
    fiber_.reset();
    leader_call_.stop_retrying();
    return leader_call_.is_in_flight();
}

bool FiberHandler::check_invariants() const {
    CHECK_IMPLIES(fiber_.has_value(),
                  usage_.held(Resource::stacks) == 1 || usage_.held(Resource::download_bytes) > Fiber::kStackBytes);
    return true;
}

/// Creates the fiber once everything that the route needs is available.
Served FiberHandler::prepare() {
    if (context_.append_queue.signer() == nullptr) {
        if (!timeout_.has_expired(now_)) return {};
        return error(Errc::unreachable, context_.append_queue.connection_summary());
    }

    if (const auto http_error = topic.resolve(now_)) return *http_error;
    if (!topic.is_resolved()) return {};
    if (usage_.held(Resource::download_bytes) == 0) {  // a transfer includes a stack
        if (timeout_.has_expired(now_)) return error(Errc::unavailable, "the request timed out in the gateway's queue");
        if (!acquire_stack()) return {};
    }

    TRY_VOID(parse_precondition());
    fiber_.emplace([this] { served_ = add_last_position(*this, serve_(*this)); });
    return {};
}

/// Parses `new`, or the cluster's prefix and `TERM.SERIAL`.
Served FiberHandler::parse_precondition() {
    const std::string text = request.text("precondition");
    if (!text.empty()) precondition_.emplace();
    if (text.empty() || text == "new") return {};

    if (const auto http_error = signer().check_cluster("precondition", text)) return *http_error;
    const size_t start = signer().prefix().size(), dot = text.find('.', start);
    precondition_->set_term(parse_id(text.substr(start, dot - start)));
    precondition_->set_serial(dot == std::string::npos ? 0 : parse_id(text.substr(dot + 1)));
    if (precondition_->term() != 0 && precondition_->serial() != 0) return {};
    return bad_request("invalid value for `precondition`",
                       "pass `new` or the `precondition` value from a 412 response");
}

/// Returns false if the request has to wait for earlier ones.
bool FiberHandler::acquire_stack() {
    const Operation operation = request.route->operation;
    const bool is_list = operation == Operation::list_cursors || operation == Operation::list_topics ||
                         operation == Operation::list_rules || operation == Operation::list_groups;
    const Resource needed = is_list ? Resource::lists : Resource::stacks;
    if (usage_.held(needed) == 0 && !usage_.acquire(needed, 1)) return false;

    // Other callers wait for a list, so a list must not wait in its caller's queues.
    if (is_list) usage_.set(Resource::queries, 1);
    usage_.set(Resource::stacks, 1);
    return true;
}

/// Suspends the route until `is_done` returns true. Returns false if the timeout expires first.
bool FiberHandler::wait_in_time(const std::function<bool()>& is_done) {
    while (!is_done()) {
        if (timeout_.has_expired(now_)) return false;
        fiber_->suspend();
    }
    return true;
}

Result<client::LeaderResponse> FiberHandler::call(std::string message, client::Authority authority) {
    // Concatenating protobuf messages merges their fields.
    pb::Request added;
    if (authority == client::Authority::caller)
        proto::set_caller(added, {.cluster = {}, .permissions = request.permissions(), .name = usage_.caller()});
    if (pb::Request parsed; precondition_ && parsed.ParseFromString(message) && proto::properties_of(parsed).is_command)
        *added.mutable_precondition() = *precondition_;

    refusal_.reset();
    usage_.set(Resource::download_bytes, 0);
    leader_call_.start(std::move(message) + added.SerializeAsString());
    std::optional<client::LeaderResponse> response;
    wait_in_time([&] {
        response = leader_call_.take_response();
        return response.has_value();
    });

    if (!response) {
        const Error cause = leader_call_.give_up();
        return cause.code == Errc::unknown ? cause : wrap_error(cause, Errc::unavailable, cause.message, cause.hint);
    }
    if (response->error) {
        refusal_ = response;
        return *response->error;
    }
    timeout_.restart(now_);
    return std::move(*response);
}

/// Reserves `bytes`, and the one entry by which a member may exceed a window. Returns false if the request must wait.
bool FiberHandler::reserve_download(uint64_t bytes) {
    const client::Limits& limits = context_.session.pool().limits();
    bytes += std::max(limits.record_bytes_max, limits.batch_bytes_max);
    return usage_.held(Resource::download_bytes) != 0 || usage_.acquire(Resource::download_bytes, bytes);
}

Result<client::ReadAllowance> FiberHandler::reserve_read(uint64_t window_bytes) {
    window_bytes = std::min(window_bytes, kTransferWindowBytes);
    if (!wait_in_time([&] { return reserve_download(window_bytes); }))
        return error(Errc::unavailable, "timed out looking up the location");
    return client::ReadAllowance{window_bytes, usage_.caller()};
}

bool FiberHandler::reserve_transfer() {
    usage_.set(Resource::queries, 0);
    usage_.set(Resource::stacks, 0);
    // The server may hold one part that it has not sent yet.
    return reserve_download(kTransferWindowBytes + context_.session.pool().limits().batch_bytes_max +
                            Fiber::kStackBytes);
}

Result<void> FiberHandler::wait_until(const std::function<bool()>& is_done) {
    is_reading_ = true;
    while (!is_done()) fiber_->suspend();
    is_reading_ = false;
    timeout_.restart(now_);
    return {};
}

Served FiberHandler::respond(const view::Json& document, int status) {
    respond_json(document, status);
    return {};
}

Served FiberHandler::respond_no_content() {
    context_.http.respond(id_, {204}, {});
    return {};
}

/// Responds with `failure`, unless it has a cause that all routes treat alike. Returns true if the request is finished.
bool FiberHandler::fail(const HttpError& failure) {
    // Start again with a new lookup, unless the request requires the deleted topic or may have trimmed it.
    if (failure.error.reason == Reason::no_topic && topic.id() != kNoTopic) {
        if (!topic.invalidate() || request.route->operation == Operation::trim)
            return respond_error(topic.deleted_error());
        refusal_.reset();
        served_ = {};
        usage_.set(Resource::download_bytes, 0);
        context_.clock.wake_at(now_);
        return false;
    }
    if (!refusal_) return respond_error(failure);

    // A retry without the same precondition would overwrite the newer change, so the status is not 504.
    const pb::Error& refusal = refusal_->message->error();
    if (refusal.superseded() && !precondition_) return respond_error({424, *refusal_->error});
    if (failure.error.code == Errc::unknown || !refusal.has_precondition()) return respond_error(failure);

    const std::string message = request.text("precondition") == "new"
                                    ? "nothing was changed; this response contains a new precondition"
                                    : refusal_->error->message;
    HttpError http_error{
        412, error(Errc::conflict, refusal.superseded() ? Reason::superseded : Reason::precondition_expired, message,
                   "repeat the request with the `precondition` value from this response")};
    http_error.string_fields.emplace_back(
        "precondition",
        fmt::format("{}{}.{}", signer().prefix(), refusal.precondition().term(), refusal.precondition().serial()));
    return respond_error(http_error);
}

}  // namespace raftd::gateway
