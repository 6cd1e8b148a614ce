// A fixture with an HTTP server on a real socket.
#pragma once

#include "io/asio/http_server.h"
#include "tests/unit/io/test_world.h"

namespace raftd::io::asio {

/// Runs a server on a free port and records its events.
struct HttpOverSockets : ::testing::Test {
    HttpOverSockets() { open({}); }
    void open(HttpOptions options) {
        server = std::make_unique<HttpServer>(world.loop, options);
        ASSERT_TRUE(server->listen("127.0.0.1:0"));
    }
    /// Runs turns until `done` returns true. Unless `manual_responses` is set, responds to each request with
    /// its target and body.
    bool run(const std::function<bool()>& done) {
        return run_until({&world}, [&] {
            HttpEvent event;
            while (server->take_event(event)) on_event(event);
            return done();
        });
    }
    void on_event(HttpEvent& event) {
        if (auto* request_event = std::get_if<HttpRequestEvent>(&event)) {
            requests.push_back(*request_event);
            if (manual_responses) return;
            if (request_event->request.parse_error != HttpParseError::none)
                return server->respond(request_event->id, {400}, "fault");
            server->read_body(request_event->id);
        } else if (auto* body = std::get_if<HttpBodyChunk>(&event)) {
            bodies[body->id] += body->bytes;
            if (body->parse_error != HttpParseError::none) return server->respond(body->id, {408}, "slow");
            if (!body->is_last) return server->read_body(body->id);
            server->respond(body->id, {200}, requests.back().request.target + " " + bodies[body->id]);
        } else if (auto* closed = std::get_if<HttpClosed>(&event)) {
            closed_ids.push_back(closed->id);
        } else if (auto* drop = std::get_if<HttpDropped>(&event)) {
            dropped.push_back(drop->reason);
        } else {
            ++writable_events;
        }
    }
    /// Appends the available bytes from `socket` to `text` without blocking. Returns false at end of
    /// stream.
    static bool receive(const RawSocket& socket, std::string& text) {
        char bytes[65536];
        const ssize_t count = ::recv(socket.descriptor, bytes, sizeof bytes, MSG_DONTWAIT);
        if (count > 0) text.append(bytes, static_cast<size_t>(count));
        return count != 0;
    }
    std::string fetch_response(std::string_view bytes, const std::string& until) {
        RawSocket client(server->address());
        client.write(bytes);
        std::string text;
        EXPECT_TRUE(run([&] {
            return !receive(client, text) || (!until.empty() && text.find(until) != std::string::npos);
        })) << text;
        return text;
    }

    TestWorld world;
    std::unique_ptr<HttpServer> server;
    std::vector<HttpRequestEvent> requests;
    std::map<HttpId, std::string> bodies;
    std::vector<HttpId> closed_ids;
    std::vector<std::string_view> dropped;
    int writable_events = 0;
    bool manual_responses = false;
};

}  // namespace raftd::io::asio
