#include "gateway/http/middleware.h"

#include <algorithm>
#include <charconv>

#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "gateway/backend/signer.h"

namespace raftd::gateway {
namespace {

/// An upload that buffers no more than this is covered by the fixed cost of its connection and never waits.
constexpr uint64_t kFreeUploadBytes = 4u << 10;
/// A body up to this size does not queue behind larger bodies.
constexpr uint64_t kSmallUploadBytes = 128u << 10;
/// A full-size read occupies both the connection's input buffer and the chunk that is copied from that
/// buffer.
constexpr uint64_t kFullReadBytes = 128u << 10;
constexpr uint64_t kTypicalBatchBytes = 1u << 20;
constexpr Duration kUploadCheckInterval = seconds(1), kUnreadCheckInterval = milliseconds(20);
/// The time for each kTransferStepBytes of a response, unless its memory is needed. A reader may pause for this long.
constexpr Duration kUnreadTimeout = seconds(60);

/// Returns true if the errors with `status` describe the caller or the cluster. Any other message can quote a key, a
/// header or a part of the body, which would stay in the log file after the record has been erased (P14).
bool can_log_message(int status) {
    constexpr int kStatuses[] = {401, 403, 421, 429, 502, 503, 507};
    return std::ranges::count(kStatuses, status) != 0;
}

/// Returns true if executing a request of `route` late could undo what its client has done since it gave up. A late
/// append or checkpoint replaces nothing, and its client is better served by a response.
bool can_overwrite(const Route& route) {
    return route.method != "GET" && route.operation != Operation::append && route.operation != Operation::append_list &&
           route.operation != Operation::put_checkpoint;
}

/// Returns an error unless each Raftd-Cluster header of `request` has the ID of `cluster`, or its short form.
std::optional<HttpError> check_stated_cluster(const io::HttpRequest& request, const std::optional<ClusterId>& cluster) {
    for (const auto& [name, value] : request.headers) {
        if (name != "raftd-cluster") continue;
        if (!cluster) return to_http_error(error(Errc::unavailable, "the gateway has not reached a cluster yet"));

        const std::string stated = to_lower(value), own = short_cluster_id(*cluster);
        if (stated == own || stated == to_hex(*cluster)) continue;
        return to_http_error(
            error(Errc::conflict, Reason::wrong_cluster,
                  fmt::format("the gateway serves cluster {} instead of `{}`", own, value.substr(0, 100)),
                  "check the address; if the cluster was restored from a backup, check which records it contains and "
                  "start over"));
    }
    return std::nullopt;
}

/// Removes the text up to the first `separator` outside of quotes from `list`. Returns that text without white space.
std::string take_list_item(std::string_view& list, char separator) {
    std::string item;
    size_t at = 0;
    for (bool is_quoted = false; at < list.size() && (is_quoted || list[at] != separator); ++at) {
        if (list[at] != ' ' && list[at] != '\t') item += list[at];
        if (list[at] == '"') is_quoted = !is_quoted;
        if (is_quoted && list[at] == '\\' && at + 1 < list.size()) item += list[++at];
    }
    list.remove_prefix(std::min(at + 1, list.size()));
    return item;
}

/// Returns the highest weight that the Accept headers give to one of `ranges` by name, or 0 (RFC 9110, section 12.5.1).
double find_weight(const io::HttpRequest& request, std::initializer_list<std::string_view> ranges) {
    double highest = 0;
    for (const auto& [name, value] : request.headers) {
        if (name != "accept") continue;
        for (std::string_view list = value; !list.empty();) {
            const std::string item = to_lower(take_list_item(list, ','));
            std::string_view parameters = item;
            if (std::ranges::count(ranges, take_list_item(parameters, ';')) == 0) continue;

            double weight = 1;
            while (!parameters.empty())
                if (const std::string parameter = take_list_item(parameters, ';'); parameter.starts_with("q="))
                    std::from_chars(parameter.data() + 2, parameter.data() + parameter.size(), weight);
            highest = std::max(highest, weight);
        }
    }
    return highest;
}

}  // namespace

bool accepts_event_stream(const io::HttpRequest& request, const Route* route) {
    if (route == nullptr || (route->operation != Operation::read_records && route->operation != Operation::watch))
        return false;

    // A wildcard never selects the stream, because most clients send one.
    const double weight = find_weight(request, {"text/event-stream"});
    return weight > 0 &&
           weight >= find_weight(request, {"application/x-ndjson", "application/octet-stream", "application/*", "*/*"});
}

Middleware::RequestState* Middleware::find(io::HttpId id) {
    const auto it = requests_.find(id);
    return it == requests_.end() ? nullptr : &it->second;
}

io::HttpResponse Middleware::with_common_headers(io::HttpResponse response_head, const RequestState& request) const {
    if (cluster_) response_head.headers.emplace_back("Raftd-Cluster", short_cluster_id(*cluster_));
    if (request.cors_origin.empty()) return response_head;
    response_head.headers.emplace_back("Access-Control-Allow-Origin", request.cors_origin);
    response_head.headers.emplace_back("Access-Control-Expose-Headers", "*");
    response_head.headers.emplace_back("Vary", "Origin");
    return response_head;
}

bool Middleware::open(io::HttpId id, const io::HttpRequest& request, const Route* route, bool is_cors_allowed) {
    RequestState& opened = requests_[id];
    opened.route = route;
    opened.peer = request.peer;
    opened.body_bytes = request.body_bytes;
    opened.accepts_event_stream = accepts_event_stream(request, route);
    if (is_cors_allowed) opened.cors_origin = request.header("origin");

    const std::optional<HttpError> refusal = check_stated_cluster(request, cluster_);
    if (refusal) send_error(*this, id, *refusal);
    return !refusal;
}

std::optional<HttpError> Middleware::admit(io::HttpId id, const std::string& caller, bool is_stream) {
    server_.mark_authenticated(id, caller);
    Quotas::Usage& usage = requests_.at(id).usage.emplace(quotas_, caller);

    if (std::optional<HttpError> refusal = admit_item(id)) return refusal;
    if (is_stream && !usage.try_add(Resource::streams, 1))
        return quota_error(fmt::format("{} has too many open streams", caller),
                           "caller_streams_max and connections_max");
    return std::nullopt;
}

std::optional<HttpError> Middleware::admit_item(io::HttpId id) {
    Quotas::Usage& usage = *requests_.at(id).usage;
    if (usage.try_add(Resource::connections, 1)) return std::nullopt;
    return quota_error(fmt::format("{} has too many requests in progress", usage.caller()),
                       "caller_connections_max and connections_max");
}

void Middleware::count_rejected_item(io::HttpId id, int status, std::string_view document) {
    if (const RequestState* request = find(id)) count_rejection(*request, status, document);
}

void Middleware::attach(io::HttpId id, const RequestHandler& handler) {
    if (RequestState* request = find(id)) request->handler = &handler;
    charge_upload(id);
}

void Middleware::deliver(RequestHandler& handler, io::HttpBodyChunk& chunk) {
    std::optional<Quotas::Timer> timer;
    if (const RequestState* request = find(chunk.id); request && request->usage) timer.emplace(*request->usage, clock_);
    handler.on_body(chunk);
    charge_upload(chunk.id);
}

Middleware::RunResult Middleware::run(io::HttpId id, RequestHandler& handler, Instant now) {
    std::optional<Quotas::Timer> timer;
    if (RequestState* request = find(id); request != nullptr && request->usage) {
        // A client that has given up may have made a newer change since, which this request could overwrite.
        if (can_overwrite(*request->route) && server_.has_peer_closed(id)) {
            send_error(
                *this, id,
                {424, error(Errc::unknown, "the client closed its side of the connection before the response",
                            "check whether the change was made, and keep the connection open when repeating it")});
            return handler.detach() ? RunResult::waiting : RunResult::finished;
        }

        if (!request->usage->acquire_turn()) return RunResult::deferred;
        timer.emplace(*request->usage, clock_);
    }

    if (handler.run(now)) return RunResult::finished;
    DCHECK(handler.check_invariants());
    return RunResult::waiting;
}

void Middleware::charge_upload(io::HttpId id) {
    RequestState* request = find(id);
    if (request == nullptr || !request->usage) return;
    const uint64_t bytes = std::max(request->buffered_bytes(), request->reserved_bytes);
    request->usage->set(Resource::upload_bytes, (bytes > kFreeUploadBytes ? bytes : 0) + request->read_ahead_bytes);
}

bool Middleware::has_begun(io::HttpId id) const {
    const auto it = requests_.find(id);
    return it == requests_.end() || it->second.has_begun;
}

void Middleware::read_body(io::HttpId id) {
    RequestState* request = find(id);
    if (request != nullptr) request->reading_since = clock_.now();
    if (request == nullptr || !request->usage) return server_.read_body_small(id);

    // A body of known length is read in small chunks until its memory has been reserved.
    if (request->body_bytes && request->reserved_bytes == 0) return server_.read_body_small(id);

    // A full-size read needs kFullReadBytes of memory. If the request neither holds that much nor can easily get it, it
    // reads a small chunk.
    charge_upload(id);
    Quotas::Usage& usage = *request->usage;
    const bool is_reserved = request->buffered_bytes() + kFullReadBytes <= usage.held(Resource::upload_bytes);
    if (is_reserved) return server_.read_body(id);
    if (!usage.has_headroom(Resource::upload_bytes) || !usage.try_add(Resource::upload_bytes, kFullReadBytes))
        return server_.read_body_small(id);
    request->read_ahead_bytes = kFullReadBytes;
    server_.read_body(id);
}

void Middleware::record_progress(const io::HttpBodyChunk& chunk) {
    RequestState* request = find(chunk.id);
    if (request == nullptr || !request->reading_since) return;
    request->waited = request->waited + (clock_.now() - *request->reading_since);
    request->reading_since.reset();
    request->step_bytes += chunk.bytes.size();

    // The time limit for a slow upload restarts after each full step.
    if (request->step_bytes < kTransferStepBytes) return;
    request->waited = {};
    request->step_bytes = 0;
}

/// Reserves the upload memory that `chunk` needs. Returns false if the chunk has to wait for that memory.
bool Middleware::can_deliver(const io::HttpBodyChunk& chunk) {
    RequestState* request = find(chunk.id);
    if (request == nullptr || !request->usage) return true;

    const uint64_t needed = request->buffered_bytes() + chunk.bytes.size();
    if (needed <= kFreeUploadBytes || chunk.parse_error != io::HttpParseError::none) {
        request->read_ahead_bytes = 0;
        return true;
    }

    // A body of known length reserves memory for a whole batch at once. Otherwise, many slow uploads would
    // fill the memory with partial batches that none of them can complete.
    const uint64_t reservation = std::min(request->body_bytes.value_or(0), kTypicalBatchBytes) * 3 / 2;
    Quotas::Usage& usage = *request->usage;
    const uint64_t held = usage.held(Resource::upload_bytes);
    // Parsing can take more memory than was reserved, so even a reserved upload waits while the total is exceeded.
    const bool is_exceeded = quotas_.used(Resource::upload_bytes) > quotas_.limit(Resource::upload_bytes);
    const uint64_t missing = std::max({needed, reservation, is_exceeded ? held + 1 : held}) - held;

    const bool is_small = request->body_bytes.value_or(UINT64_MAX) <= kSmallUploadBytes;
    const bool has_memory = missing == 0 || (is_small && usage.try_add(Resource::upload_bytes, missing));
    if (!has_memory && !usage.acquire(Resource::upload_bytes, missing)) return false;

    usage.stop_waiting(Resource::upload_bytes);
    request->reserved_bytes = reservation;
    request->read_ahead_bytes = 0;
    return true;
}

bool Middleware::take_event(io::HttpEvent& into) {
    DCHECK(check_invariants());

    while (server_.take_event(into)) {
        auto* chunk = std::get_if<io::HttpBodyChunk>(&into);
        if (chunk != nullptr) record_progress(*chunk);
        if (const auto* dropped = std::get_if<io::HttpDropped>(&into)) {
            rejections_.add(clock_.now(),
                            {.reason = dropped->reason, .peer = dropped->peer, .detail = dropped->detail});
        } else if (chunk != nullptr && !can_deliver(*chunk)) {
            withheld_.emplace(chunk->id, std::move(*chunk));
        } else {
            if (const auto* closed = std::get_if<io::HttpClosed>(&into)) close(closed->id);
            return true;
        }
    }

    // The server has no more events. What remains is to drop the clients that do not read, and to free or hand out the
    // memory for uploads.
    if (!unread_.empty()) check_unread_responses();
    if (!quotas_.has_waiters(Resource::upload_bytes) && withheld_.empty()) return false;
    if (take_slow_upload(into) || take_withheld(into)) return true;
    clock_.wake_at(check_uploads_at_);
    return false;
}

/// Delivers the oldest withheld chunk that fits in memory. Callers that hold no memory have priority.
bool Middleware::take_withheld(io::HttpEvent& into) {
    for (const bool is_holder : {false, true}) {
        const auto next = std::ranges::find_if(withheld_, [&](const auto& entry) {
            return (requests_.at(entry.first).usage->held_by_caller(Resource::upload_bytes) > 0) == is_holder &&
                   can_deliver(entry.second);
        });
        if (next == withheld_.end()) continue;
        into = std::move(withheld_.extract(next).mapped());
        return true;
    }
    return false;
}

/// Fails the body of one slow upload whose caller holds more memory than some waiting caller.
bool Middleware::take_slow_upload(io::HttpEvent& into) {
    const Instant now = clock_.now();
    if (now < check_uploads_at_) return false;

    for (auto& [id, request] : requests_) {
        if (!request.reading_since || !request.usage) continue;
        charge_upload(id);  // batches may have been committed since the read began
        if (request.usage->held(Resource::upload_bytes) <= request.read_ahead_bytes ||
            !request.usage->is_delaying_others(Resource::upload_bytes) ||
            request.waited + (now - *request.reading_since) < kContendedStepTime)
            continue;

        request.reading_since.reset();
        into = io::HttpBodyChunk{.id = id, .bytes = {}, .parse_error = io::HttpParseError::timed_out};
        return true;
    }

    check_uploads_at_ = now + kUploadCheckInterval;
    return false;
}

void Middleware::count_rejection(const RequestState& request, int status, std::string_view document) {
    const Route* route = request.route;
    if (route != nullptr && route->operation == Operation::readyz && status == 503)
        return;  // a result, not a rejection

    // The log line takes the error's message or code from the JSON body.
    const std::string_view field = can_log_message(status) ? R"("message":")" : R"("code":")";
    const size_t key = document.find(field);
    const std::string_view rest = key == document.npos ? "" : document.substr(key + field.size());
    // The query is not logged, because a misconfigured client may put a secret there.
    rejections_.add(clock_.now(), {std::to_string(status), request.peer, request.usage ? request.usage->caller() : "",
                                   route == nullptr ? "" : std::string(route->method) + " " + std::string(route->path),
                                   rest.substr(0, rest.find("\",\""))});
}

void Middleware::respond(io::HttpId id, const io::HttpResponse& response_head, std::string body) {
    const RequestState* request = find(id);
    if (request == nullptr) return;
    if (response_head.status >= 400) count_rejection(*request, response_head.status, body);

    const uint64_t body_bytes = body.size();
    if (request->accepts_event_stream && (response_head.status == 429 || response_head.status >= 500)) {
        // A temporary error reaches an EventSource as an empty stream, after which it reconnects. An error status would
        // close it permanently.
        const io::HttpResponse retry{200, {{"Content-Type", "text/event-stream"}}};
        if (!request->retry_id.empty()) body += "id: " + request->retry_id + "\n";
        server_.respond(id, with_common_headers(retry, *request), "retry: 1000\n: " + body + "\n");
    } else {
        server_.respond(id, with_common_headers(response_head, *request), std::move(body));
    }

    charge_response(id, body_bytes);
    close(id);
}

/// Charges what the server still holds of a complete response. Clients without credentials count as one caller.
void Middleware::charge_response(io::HttpId id, uint64_t bytes) {
    const RequestState* request = find(id);
    const uint64_t queued = server_.queued_bytes(id);
    if (request == nullptr || queued <= io::kSmallWriteBytes) return;

    const auto entry = unread_.try_emplace(id, quotas_, request->usage ? request->usage->caller() : "", request->peer);
    clock_.wake_at(check_unread_at_);
    // The end of a stream has been charged to its handler, so it needs no further memory.
    if (entry.first->second.output.add(std::max(bytes, queued), queued) || request->has_begun) return;
    drop_unread(id, request->peer);
    unread_.erase(id);
}

void Middleware::check_unread_responses() {
    if (const Instant now = clock_.now(); now >= check_unread_at_) {
        check_unread_at_ = now + kUnreadCheckInterval;
        for (auto next = unread_.begin(); next != unread_.end();) {
            auto& [id, response] = *next;
            const bool is_reading = response.output.update(server_.queued_bytes(id), now, kUnreadTimeout);
            if (!is_reading) drop_unread(id, response.peer);
            next = !is_reading || response.output.is_empty() ? unread_.erase(next) : std::next(next);
        }
    }
    clock_.wake_at(check_unread_at_);
}

void Middleware::drop_unread(io::HttpId id, const std::string& peer) {
    server_.abort_response(id);
    rejections_.add(clock_.now(), {.reason = "not_reading", .peer = peer});
}

void Middleware::begin_response(io::HttpId id, const io::HttpResponse& response_head) {
    RequestState* request = find(id);
    if (request == nullptr) return;
    request->has_begun = true;
    server_.begin_response(id, with_common_headers(response_head, *request));
}

void Middleware::end_response(io::HttpId id) {
    server_.end_response(id);
    charge_response(id, 0);
    close(id);
}

void Middleware::abort_response(io::HttpId id) {
    server_.abort_response(id);
    close(id);
}

void Middleware::close(io::HttpId id) {
    requests_.erase(id);
    withheld_.erase(id);
}

bool Middleware::check_invariants() const {
    CHECK_LE(withheld_.size(), requests_.size());
    if (withheld_.empty()) return true;
    // Checking only the oldest chunk keeps the cost independent of the number of uploads.
    const auto request = requests_.find(withheld_.begin()->first);
    CHECK(request != requests_.end() && request->second.usage);
    return true;
}

}  // namespace raftd::gateway
