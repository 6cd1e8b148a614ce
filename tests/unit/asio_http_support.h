// A fixture with an HTTP server on a real socket.
#pragma once

#include "io/asio/http.h"
#include "tests/unit/asio_support.h"

namespace raftd::io::asio {

/// A server on a free port, whose requests are kept, and a client's socket.
struct HttpOverSockets : ::testing::Test {
    HttpOverSockets() { open({}); }
    void open(HttpOptions options) {
        server = std::make_unique<HttpServer>(world.loop, options);
        ASSERT_TRUE(server->listen("127.0.0.1:0"));
    }
    /// Turns until `done`; each request is answered with its target and its body, unless `silent`.
    bool run(const std::function<bool()>& done) {
        return run_until({&world}, [&] {
            HttpEvent event;
            while (server->take(event)) take(event);
            return done();
        });
    }
    void take(HttpEvent& event) {
        if (auto* asked = std::get_if<HttpAsked>(&event)) {
            requests.push_back(*asked);
            if (silent) return;
            if (asked->request.fault != HttpFault::none) return server->answer(asked->id, {400}, "fault");
            server->read(asked->id);
        } else if (auto* body = std::get_if<HttpBody>(&event)) {
            bodies[body->id] += body->bytes;
            if (body->fault != HttpFault::none) return server->answer(body->id, {408}, "slow");
            if (!body->last) return server->read(body->id);
            server->answer(body->id, {200}, requests.back().request.target + " " + bodies[body->id]);
        } else if (auto* left = std::get_if<HttpGone>(&event)) {
            gone.push_back(left->id);
        } else if (auto* drop = std::get_if<HttpDropped>(&event)) {
            dropped.push_back(drop->reason);
        } else {
            ++rooms;
        }
    }
    /// What has arrived at that socket by now is added to `text`; false: its end.
    static bool receive(const RawSocket& socket, std::string& text) {
        char bytes[65536];
        const ssize_t count = ::recv(socket.descriptor, bytes, sizeof bytes, MSG_DONTWAIT);
        if (count > 0) text.append(bytes, static_cast<size_t>(count));
        return count != 0;
    }
    std::string answer_to(std::string_view bytes, const std::string& until) {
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
    std::vector<HttpAsked> requests;
    std::map<HttpId, std::string> bodies;
    std::vector<HttpId> gone;
    std::vector<std::string_view> dropped;
    int rooms = 0;
    bool silent = false;
};

}  // namespace raftd::io::asio
