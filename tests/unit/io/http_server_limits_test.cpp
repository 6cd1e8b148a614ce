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

// A client that half-closes must not leave its response in the kernel, beyond the reach of the limit.
TEST_F(HttpLimits, TheKernelsSendBuffersAreLimitedEvenAfterAResponseHasEnded) {
    open({.send_buffer_bytes_max = 1 << 20});
    for (int i = 0; i < 80; ++i) {
        const RawSocket& client = connect();
        server->respond(requests.back().id, {200}, std::string(size_t{100'000} + 3000 * static_cast<size_t>(i), 'x'));
        ::shutdown(client.descriptor, SHUT_WR);
        int turns = 0;
        run([&] { return ++turns > 3; });
        ASSERT_LE(kernel_send_bytes(server->address()), 1u << 20);
    }
    EXPECT_GT(std::ranges::count(dropped, "not_reading"), 0);
}

TEST_F(HttpLimits, EvenASmallUnreadResponseKeepsItsConnection) {
    open({.connections_max = 4});
    for (int i = 0; i < 12; ++i) {
        RawSocket& client = clients.emplace_back(server->address(), 0, 1);
        client.write("GET / HTTP/1.0\r\n\r\n");
        ASSERT_TRUE(run([&] { return std::ssize(requests) > i; }));
        server->respond(requests.back().id, {200}, std::string(8000, 'x'));
        ::shutdown(client.descriptor, SHUT_WR);
    }
    EXPECT_LE(kernel_send_bytes(server->address()), 4 * 8200u);
}

// The gateway charges a response to its caller for as long as the server holds it.
TEST_F(HttpLimits, AnUnreadResponseCanBeMeasuredAndAborted) {
    connect();
    server->respond(requests.back().id, {200}, std::string(12 << 20, 'x'));
    EXPECT_GT(server->queued_bytes(requests.back().id), 0u);
    server->abort_response(requests.back().id);
    EXPECT_EQ(server->queued_bytes(requests.back().id), 0u);
    EXPECT_TRUE(server->streams().is_idle());
}

TEST_F(HttpLimits, StreamsReportTheirListenerAndACloseAfterUnreadData) {
    connect();
    StreamServer& streams = server->streams();
    for (const uint32_t listener : {0u, 1u}) {
        const std::string address = *streams.bind("127.0.0.1:0");
        ASSERT_TRUE(streams.start_accepting() && streams.stop_accepting() && streams.start_accepting());
        RawSocket client(address);
        client.write("first");
        StreamEvent event;
        ASSERT_TRUE(run([&] { return streams.take_event(event) && event.kind == StreamEvent::Kind::opened; }));
        EXPECT_EQ(event.listener, listener);
        client.write("unread");
        EXPECT_FALSE(streams.has_peer_closed(event.id));
        ::shutdown(client.descriptor, SHUT_WR);
        EXPECT_TRUE(run([&] { return streams.has_peer_closed(event.id); }));
        streams.close(event.id);
    }
}

TEST_F(HttpLimits, AnAbortedHttp10ResponseResetsTheConnection) {
    for (const bool is_complete : {true, false}) {
        const RawSocket& client = connect("GET / HTTP/1.0\r\n\r\n");
        const HttpId id = requests.back().id;
        server->begin_response(id, {});
        if (is_complete)
            server->end_response(id);
        else
            server->abort_response(id);
        char bytes[1024];
        ssize_t count = 0;
        do {
            count = ::recv(client.descriptor, bytes, sizeof bytes, 0);
        } while (count > 0);
        EXPECT_EQ(count < 0 ? errno : 0, is_complete ? 0 : ECONNRESET);
    }
}

}  // namespace
}  // namespace raftd::io::asio
