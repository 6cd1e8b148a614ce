#include "gate/requests.h"

#include <algorithm>

namespace raftd::gate {
namespace {

/// An upload that buffers no more than this is covered by the fixed cost of its connection and never waits.
constexpr uint64_t kFreeUploadBytes = 4u << 10;
/// A body up to this size does not queue behind larger bodies.
constexpr uint64_t kSmallUploadBytes = 128u << 10;
/// A full-size read occupies the connection's input buffer and the piece that is made from that buffer.
constexpr uint64_t kFullReadBytes = 128u << 10;
constexpr uint64_t kUsualBatchBytes = 1u << 20;
/// While another caller waits for its memory, an upload must deliver kStepBytes within each kStepTime.
constexpr uint64_t kStepBytes = 128u << 10;
constexpr Duration kStepTime = seconds(5), kUploadCheckInterval = seconds(1);

io::HttpAnswer with_cors(io::HttpAnswer head, const std::string& origin) {
    if (origin.empty()) return head;
    head.fields.emplace_back("Access-Control-Allow-Origin", origin);
    head.fields.emplace_back("Access-Control-Expose-Headers", "*");
    head.fields.emplace_back("Vary", "Origin");
    return head;
}

}  // namespace

bool wants_events(const io::HttpRequest& request, const Route* route) {
    return route != nullptr && (route->does == Does::records || route->does == Does::watch) &&
           request.field("accept").find("text/event-stream") != std::string_view::npos;
}

Requests::Request* Requests::find(io::HttpId id) {
    const auto found = open_.find(id);
    return found == open_.end() ? nullptr : &found->second;
}

void Requests::open(io::HttpId id, const io::HttpRequest& request, const Route* route, bool is_cors_allowed) {
    Request& opened = open_[id];
    opened.route = route;
    opened.peer = request.peer;
    opened.body_bytes = request.body_bytes;
    opened.wants_events = wants_events(request, route);
    if (is_cors_allowed) opened.cors_origin = request.field("origin");
}

std::optional<Problem> Requests::admit(io::HttpId id, const std::string& caller, bool is_stream) {
    server_.identify(id, caller);
    Quotas::Usage& usage = open_.at(id).usage.emplace(quotas_, caller);
    if (!usage.try_add(Resource::connections, 1))
        return busy_problem(caller + " has too many requests in progress",
                            "caller_connections_max and connections_max");
    if (is_stream && !usage.try_add(Resource::streams, 1))
        return busy_problem(caller + " has too many open streams", "caller_streams_max and connections_max");
    return std::nullopt;
}

void Requests::attach(io::HttpId id, const Exchange& exchange) {
    if (Request* request = find(id)) request->exchange = &exchange;
}

void Requests::charge_upload(io::HttpId id) {
    Request* request = find(id);
    if (request == nullptr || !request->usage) return;
    const uint64_t bytes = std::max(request->buffered_bytes(), request->reserved_bytes);
    request->usage->set(Resource::upload_bytes,
                        (bytes > kFreeUploadBytes ? bytes : 0) + request->read_ahead_bytes);
}

bool Requests::has_begun(io::HttpId id) const {
    const auto found = open_.find(id);
    return found == open_.end() || found->second.has_begun;
}

void Requests::read(io::HttpId id) {
    Request* request = find(id);
    if (request != nullptr) request->reading_since = clock_.now();
    // A body of known length is read in small pieces until its memory has been reserved.
    if (request == nullptr || !request->usage || (request->body_bytes && request->reserved_bytes == 0))
        return server_.read_small(id);
    charge_upload(id);
    Quotas::Usage& usage = *request->usage;
    const bool is_reserved = request->buffered_bytes() + kFullReadBytes <= usage.held(Resource::upload_bytes);
    if (is_reserved) return server_.read(id);
    if (!usage.has_headroom(Resource::upload_bytes) || !usage.try_add(Resource::upload_bytes, kFullReadBytes))
        return server_.read_small(id);
    request->read_ahead_bytes = kFullReadBytes;
    server_.read(id);
}

void Requests::note_progress(const io::HttpBody& piece) {
    Request* request = find(piece.id);
    if (request == nullptr || !request->reading_since) return;
    request->waited = request->waited + (clock_.now() - *request->reading_since);
    request->reading_since.reset();
    request->step_bytes += piece.bytes.size();
    if (request->step_bytes < kStepBytes) return;
    request->waited = {};
    request->step_bytes = 0;
}

bool Requests::can_deliver(const io::HttpBody& piece) {
    Request* request = find(piece.id);
    if (request == nullptr || !request->usage) return true;
    const uint64_t needed = request->buffered_bytes() + piece.bytes.size();
    if (needed <= kFreeUploadBytes || piece.fault != io::HttpFault::none) {
        request->read_ahead_bytes = 0;
        return true;
    }
    // A body of known length reserves memory for a whole batch at once. Otherwise, many slow uploads would
    // fill the memory with partial batches that none of them can complete.
    const uint64_t reservation = std::min(request->body_bytes.value_or(0), kUsualBatchBytes) * 3 / 2;
    Quotas::Usage& usage = *request->usage;
    const uint64_t held = usage.held(Resource::upload_bytes);
    const uint64_t missing = std::max({needed, reservation, held}) - held;
    const bool is_small = request->body_bytes.value_or(UINT64_MAX) <= kSmallUploadBytes;
    if (missing > 0 && !(is_small && usage.try_add(Resource::upload_bytes, missing)) &&
        !usage.acquire(Resource::upload_bytes, missing))
        return false;
    usage.stop_waiting(Resource::upload_bytes);
    request->reserved_bytes = reservation;
    request->read_ahead_bytes = 0;
    return true;
}

bool Requests::take(io::HttpEvent& into) {
    while (server_.take(into)) {
        auto* piece = std::get_if<io::HttpBody>(&into);
        if (piece != nullptr) note_progress(*piece);
        if (const auto* dropped = std::get_if<io::HttpDropped>(&into)) {
            rejections_.add(clock_.now(),
                            {.reason = dropped->reason, .peer = dropped->peer, .detail = dropped->detail});
        } else if (piece != nullptr && !can_deliver(*piece)) {
            withheld_.emplace(piece->id, std::move(*piece));
        } else {
            if (const auto* gone = std::get_if<io::HttpGone>(&into)) close(gone->id);
            return true;
        }
    }
    if (withheld_.empty()) return false;
    if (take_slow_upload(into) || take_withheld(into)) return true;
    clock_.wake_at(check_uploads_at_);
    return false;
}

/// Takes the oldest piece for which there is memory. Callers that hold no memory go first.
bool Requests::take_withheld(io::HttpEvent& into) {
    for (const bool is_holder : {false, true}) {
        const auto next = std::ranges::find_if(withheld_, [&](const auto& one) {
            return (open_.at(one.first).usage->held_by_caller(Resource::upload_bytes) > 0) == is_holder &&
                   can_deliver(one.second);
        });
        if (next == withheld_.end()) continue;
        into = std::move(withheld_.extract(next).mapped());
        return true;
    }
    return false;
}

/// Fails the body of one slow upload whose caller holds more memory than some waiting caller.
bool Requests::take_slow_upload(io::HttpEvent& into) {
    const Instant now = clock_.now();
    if (now < check_uploads_at_) return false;
    uint64_t least_held = UINT64_MAX;
    for (const auto& [id, piece] : withheld_)
        least_held = std::min(least_held, open_.at(id).usage->held_by_caller(Resource::upload_bytes));
    for (auto& [id, request] : open_) {
        if (!request.reading_since || !request.usage) continue;
        charge_upload(id);  // batches may have been committed since the read began
        if (request.usage->held(Resource::upload_bytes) <= request.read_ahead_bytes ||
            request.usage->held_by_caller(Resource::upload_bytes) <= least_held ||
            request.waited + (now - *request.reading_since) < kStepTime)
            continue;
        request.reading_since.reset();
        into = io::HttpBody{id, {}, false, io::HttpFault::too_slow};
        return true;
    }
    check_uploads_at_ = now + kUploadCheckInterval;
    return false;
}

void Requests::count_rejection(const Request& request, int status, std::string_view document) {
    const Route* route = request.route;
    if (route != nullptr && route->does == Does::readyz && status == 503)
        return;  // a result, not a rejection
    constexpr std::string_view kMessage = "\"message\":\"";
    const size_t key = document.find(kMessage);
    const std::string_view rest = key == document.npos ? "" : document.substr(key + kMessage.size());
    // The query is not logged, because a misconfigured client may put a secret there.
    rejections_.add(clock_.now(),
                    {std::to_string(status), request.peer, request.usage ? request.usage->caller() : "",
                     route == nullptr ? "" : std::string(route->method) + " " + std::string(route->path),
                     rest.substr(0, rest.find("\",\""))});
}

void Requests::answer(io::HttpId id, const io::HttpAnswer& head, std::string body) {
    const Request* request = find(id);
    if (request == nullptr) return;
    if (head.status >= 400) count_rejection(*request, head.status, body);
    if (request->wants_events && (head.status == 429 || head.status >= 500)) {
        // An EventSource closes permanently after an error status, but reconnects after an empty stream.
        const io::HttpAnswer retry{200,
                                   {{"Content-Type", "text/event-stream"}, {"Cache-Control", "no-store"}}};
        if (!request->retry_id.empty()) body += "id: " + request->retry_id + "\n";
        server_.answer(id, with_cors(retry, request->cors_origin), "retry: 1000\n: " + body + "\n");
    } else if (request->cors_origin.empty()) {
        server_.answer(id, head, std::move(body));
    } else {
        server_.answer(id, with_cors(head, request->cors_origin), std::move(body));
    }
    close(id);
}

void Requests::begin(io::HttpId id, const io::HttpAnswer& head) {
    Request* request = find(id);
    if (request == nullptr) return;
    request->has_begun = true;
    server_.begin(id, with_cors(head, request->cors_origin));
}

void Requests::end(io::HttpId id) {
    server_.end(id);
    close(id);
}

void Requests::cut(io::HttpId id) {
    server_.cut(id);
    close(id);
}

void Requests::close(io::HttpId id) {
    open_.erase(id);
    withheld_.erase(id);
}

}  // namespace raftd::gate
