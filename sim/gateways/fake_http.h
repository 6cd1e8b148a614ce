// An io::Http without sockets. Tests inject requests and inspect the responses.
#pragma once

#include <algorithm>
#include <deque>
#include <functional>
#include <map>
#include <string>

#include "io/http.h"

namespace raftd::fakes {

struct FakeResponse {
    int status = 0;
    std::string body;
    io::HttpHeaders headers;
    bool begun = false, ended = false, aborted = false;
    uint64_t queued = 0;           // extra bytes to report as queued, to simulate a slow client
    uint64_t window = UINT64_MAX;  // the client accepts only this much of the body, and the rest is queued

    std::string header(std::string_view name) const {
        for (const auto& [key, value] : headers)
            if (key == name) return value;
        return {};
    }
    /// Returns the first string or number with this key in the JSON body, or an empty string.
    std::string value(const std::string& key) const {
        size_t at = body.find('"' + key + "\":");
        if (at == std::string::npos) return {};
        at += key.size() + 3;
        const bool is_string = body[at] == '"';
        at += is_string;
        return body.substr(at, body.find_first_of(is_string ? "\"" : ",}", at) - at);
    }
    bool is_finished() const { return ended || aborted; }
};

class FakeHttp final : public io::Http {
public:
    /// Injects a request. The body is delivered on demand in chunks of `chunk_bytes`.
    io::HttpId send_request(const std::string& method, const std::string& target, const std::string& body = {},
                            io::HttpHeaders headers = {}, size_t chunk_bytes = SIZE_MAX) {
        io::HttpRequest request;
        request.method = method;
        request.target = target;
        request.headers = std::move(headers);
        request.peer = peer;
        if (request.header("host").empty()) request.headers.emplace_back("host", "localhost:7301");
        if (request.header("transfer-encoding").empty()) {
            request.body_bytes = body.size();
            request.headers.emplace_back("content-length", std::to_string(body.size()));
        }
        return send_request(std::move(request), body, chunk_bytes);
    }
    io::HttpId send_request(io::HttpRequest request, const std::string& body = {}, size_t chunk_bytes = SIZE_MAX) {
        const io::HttpId id{++last_};
        bodies_[id] = {body, chunk_bytes};
        responses[id];
        request.admission.is_granted = request.admission.refusal.empty();
        events_.emplace_back(io::HttpRequestEvent{id, std::move(request)});
        return id;
    }
    void disconnect(io::HttpId id) { events_.emplace_back(io::HttpClosed{id}); }
    /// Makes the next read of the body fail with `error`.
    void break_body(io::HttpId id, io::HttpParseError error) { bodies_[id].error = error; }
    /// Makes the client stop sending before the last piece of the body.
    void stall_body(io::HttpId id) { bodies_[id].is_stalled = true; }
    bool has_events() const { return !events_.empty(); }

    bool take_event(io::HttpEvent& into) override {
        if (events_.empty()) return false;
        into = std::move(events_.front());
        events_.pop_front();
        return true;
    }
    void read_body(io::HttpId id) override {
        Body& body = bodies_.at(id);
        if (body.is_stalled && body.remaining.size() <= body.chunk_bytes) return;
        io::HttpBodyChunk chunk{id, body.remaining.substr(0, body.chunk_bytes), false, body.error};
        body.remaining.erase(0, chunk.bytes.size());
        chunk.is_last = body.remaining.empty() && body.error == io::HttpParseError::none;
        if (body.error != io::HttpParseError::none) chunk.bytes.clear();
        events_.emplace_back(std::move(chunk));
    }
    void respond(io::HttpId id, const io::HttpResponse& head, std::string body) override {
        begin_response(id, head);
        responses.at(id).body = std::move(body);
        end_response(id);
    }
    void begin_response(io::HttpId id, const io::HttpResponse& head) override {
        FakeResponse& response = responses.at(id);
        response.status = head.status;
        response.headers = head.headers;
        response.begun = true;
    }
    void send_body(io::HttpId id, std::string_view bytes) override {
        responses.at(id).body += bytes;
        if (on_send_body) on_send_body(id);
    }
    void end_response(io::HttpId id) override { responses.at(id).ended = true; }
    void abort_response(io::HttpId id) override { responses.at(id).aborted = true; }
    uint64_t queued_bytes(io::HttpId id) override {
        const FakeResponse& response = responses.at(id);
        return response.queued + response.body.size() - std::min<uint64_t>(response.body.size(), response.window);
    }

    std::map<io::HttpId, FakeResponse> responses;
    std::string peer = "127.0.0.1";  // the client address of later requests
    std::function<void(io::HttpId)> on_send_body;

private:
    struct Body {
        std::string remaining;
        size_t chunk_bytes = SIZE_MAX;
        io::HttpParseError error = io::HttpParseError::none;
        bool is_stalled = false;
    };
    std::map<io::HttpId, Body> bodies_;
    std::deque<io::HttpEvent> events_;
    uint64_t last_ = 0;
};

}  // namespace raftd::fakes
