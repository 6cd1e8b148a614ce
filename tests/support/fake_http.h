// An io::Http without sockets: a test asks, and reads what was answered.
#pragma once

#include <algorithm>
#include <deque>
#include <map>
#include <string>

#include "io/http.h"

namespace raftd::fakes {

struct FakeAnswer {
    int status = 0;
    std::string body;
    io::HttpFields fields;
    bool begun = false, ended = false, cut = false;
    bool read_on = false;          // its body is asked for
    uint64_t queued = 0;           // as if its reader hadn't read so much
    uint64_t window = UINT64_MAX;  // the client accepts only this much of the body, and the rest is queued

    std::string field(std::string_view name) const {
        for (const auto& [called, value] : fields)
            if (called == name) return value;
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
    bool over() const { return ended || cut; }
};

class FakeHttp final : public io::Http {
public:
    /// A request whose body is whole, and comes in pieces of `piece` bytes as it is asked for.
    io::HttpId ask(const std::string& method, const std::string& target, const std::string& body = {},
                   io::HttpFields fields = {}, size_t piece = SIZE_MAX) {
        io::HttpRequest request;
        request.method = method;
        request.target = target;
        request.fields = std::move(fields);
        request.peer = peer;
        if (request.field("host").empty()) request.fields.emplace_back("host", "localhost:7301");
        if (request.field("transfer-encoding").empty()) {
            request.body_bytes = body.size();
            request.fields.emplace_back("content-length", std::to_string(body.size()));
        }
        return ask(std::move(request), body, piece);
    }
    io::HttpId ask(io::HttpRequest request, const std::string& body = {}, size_t piece = SIZE_MAX) {
        const io::HttpId id{++last_};
        bodies_[id] = {body, piece};
        answers[id];
        events_.emplace_back(io::HttpAsked{id, std::move(request)});
        return id;
    }
    void leave(io::HttpId id) { events_.emplace_back(io::HttpGone{id}); }
    /// The next piece of the body won't come.
    void break_body(io::HttpId id, io::HttpFault fault) { bodies_[id].fault = fault; }
    /// Makes the client stop sending before the last piece of the body.
    void stall_body(io::HttpId id) { bodies_[id].is_stalled = true; }
    bool ready() const { return !events_.empty(); }

    bool take(io::HttpEvent& into) override {
        if (events_.empty()) return false;
        into = std::move(events_.front());
        events_.pop_front();
        return true;
    }
    void read(io::HttpId id) override {
        Body& body = bodies_.at(id);
        if (body.is_stalled && body.left.size() <= body.piece) return;
        io::HttpBody piece{id, body.left.substr(0, body.piece), false, body.fault};
        body.left.erase(0, piece.bytes.size());
        piece.last = body.left.empty() && body.fault == io::HttpFault::none;
        if (body.fault != io::HttpFault::none) piece.bytes.clear();
        events_.emplace_back(std::move(piece));
    }
    void answer(io::HttpId id, const io::HttpAnswer& head, std::string body) override {
        begin(id, head);
        answers.at(id).body = std::move(body);
        end(id);
    }
    void begin(io::HttpId id, const io::HttpAnswer& head) override {
        FakeAnswer& answer = answers.at(id);
        answer.status = head.status;
        answer.fields = head.fields;
        answer.begun = true;
    }
    void send(io::HttpId id, std::string_view bytes) override { answers.at(id).body += bytes; }
    void end(io::HttpId id) override { answers.at(id).ended = true; }
    void cut(io::HttpId id) override { answers.at(id).cut = true; }
    uint64_t queued_bytes(io::HttpId id) override {
        const FakeAnswer& answer = answers.at(id);
        return answer.queued + answer.body.size() - std::min<uint64_t>(answer.body.size(), answer.window);
    }

    std::map<io::HttpId, FakeAnswer> answers;
    std::string peer = "127.0.0.1";  // of the following requests

private:
    struct Body {
        std::string left;
        size_t piece = SIZE_MAX;
        io::HttpFault fault = io::HttpFault::none;
        bool is_stalled = false;
    };
    std::map<io::HttpId, Body> bodies_;
    std::deque<io::HttpEvent> events_;
    uint64_t last_ = 0;
};

}  // namespace raftd::fakes
