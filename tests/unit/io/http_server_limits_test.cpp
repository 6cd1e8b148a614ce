// Tests which connections the HTTP server keeps under pressure, and how it signals an aborted response.
#include "tests/unit/io/http_fixture.h"

namespace raftd::io::asio {
namespace {

struct HttpLimits : HttpOverSockets {
    HttpLimits() { manual_responses = true; }
    /// Opens a connection and waits for its request, which is then requests.back().
    RawSocket& connect(std::string_view request = "GET / HTTP/1.1\r\nHost: x\r\n\r\n") {
        const size_t before = requests.size();
        clients.emplace_back(server->address()).write(request);
        EXPECT_TRUE(run([&] { return requests.size() > before; }));
        return clients.back();
    }
    std::deque<RawSocket> clients;
};

TEST_F(HttpLimits, UnauthenticatedConnectionsAreEvictedFirst) {
    open({.connections_max = 8});
    RawSocket& idle = connect();
    server->mark_authenticated(requests.back().id, "alice");
    server->respond(requests.back().id, {200}, "");
    for (int i = 0; i < 20; ++i) connect();  // each stays in the middle of a request
    EXPECT_EQ(dropped, std::vector<std::string_view>(13, "evicted"));
    idle.write("GET /again HTTP/1.1\r\nHost: x\r\n\r\n");
    EXPECT_TRUE(run([&] { return requests.back().request.target == "/again"; }));
    EXPECT_EQ(requests.back().request.peer, "127.0.0.1");
}

TEST_F(HttpLimits, TheCallerWithTheMostConnectionsLosesAnIdleConnection) {
    open({.connections_max = 4});
    for (const char* caller : {"alice", "bob", "bob", "bob"}) {
        connect();
        server->mark_authenticated(requests.back().id, caller);
        server->respond(requests.back().id, {200}, "");
    }
    connect();
    std::string text;
    EXPECT_TRUE(run([&] { return !receive(clients[1], text); }));
    EXPECT_EQ(dropped.size(), 1u);
}

TEST_F(HttpLimits, PipelinedRequestsDoNotMonopolizeATurn) {
    const std::string request = "GET / HTTP/1.1\r\nHost: x\r\n\r\n";
    connect(request + request);
    server->respond(requests.back().id, {200}, "");
    HttpEvent event;
    EXPECT_FALSE(server->take_event(event));
    EXPECT_TRUE(run([&] { return requests.size() == 2; }));
}

TEST_F(HttpLimits, UnreadResponsesAreBounded) {
    for (int i = 0; i < 3; ++i) {
        connect();
        server->respond(requests.back().id, {200}, std::string(12 << 20, 'x'));
    }
    EXPECT_TRUE(run([&] { return dropped == std::vector<std::string_view>(2, "not_reading"); }));
}

TEST_F(HttpLimits, AnAbortedHttp10ResponseResetsTheConnection) {
    for (const bool is_complete : {true, false}) {
        const RawSocket& client = connect("GET / HTTP/1.0\r\n\r\n");
        const HttpId id = requests.back().id;
        server->begin_response(id, {});
        is_complete ? server->end_response(id) : server->abort_response(id);
        char bytes[1024];
        ssize_t count = 0;
        while ((count = ::recv(client.descriptor, bytes, sizeof bytes, 0)) > 0) continue;
        EXPECT_EQ(count < 0 ? errno : 0, is_complete ? 0 : ECONNRESET);
    }
}

}  // namespace
}  // namespace raftd::io::asio
