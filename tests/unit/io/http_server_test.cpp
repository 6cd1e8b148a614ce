// Tests the HTTP server on real sockets, with and without TLS: responses, streams and misbehaving clients.
#include "io/asio/http_server.h"

#include <malloc.h>
#include <sys/resource.h>

#include "io/asio/tls.h"
#include "tests/unit/io/certificates.h"
#include "tests/unit/io/http_fixture.h"

namespace raftd::io::asio {
namespace {

TEST_F(HttpOverSockets, PipelinedRequestsAreAnsweredInOrder) {
    std::string bytes;
    for (char c : {'a', 'b', 'c'})
        bytes += std::string("POST /") + c + " HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n" + c;
    const std::string text = fetch_response(bytes, "/c c");
    EXPECT_LT(text.find("/a a"), text.find("/b b"));
    EXPECT_LT(text.find("/b b"), text.find("/c c"));
}

// curl sends a body over 1 MiB only after it receives 100 Continue or has waited for one second.
TEST_F(HttpOverSockets, Sends100Continue) {
    RawSocket client(server->address());
    client.write("POST /a HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n");
    std::string text;
    ASSERT_TRUE(run([&] { return receive(client, text) && text == "HTTP/1.1 100 Continue\r\n\r\n"; })) << text;
    client.write("ok");
    EXPECT_TRUE(run([&] { return receive(client, text) && text.ends_with("/a ok"); }));
}

TEST_F(HttpOverSockets, ParseErrorClosesConnectionAfterResponse) {
    const std::string text = fetch_response("nonsense\r\n\r\nGET / HTTP/1.1\r\nHost: x\r\n\r\n", {});
    EXPECT_TRUE(text.starts_with("HTTP/1.1 400 ") && text.ends_with("fault")) << text;
    EXPECT_NE(text.find("Connection: close"), std::string::npos);
    EXPECT_EQ(requests.size(), 1u);
}

TEST_F(HttpOverSockets, Http10ResponseIsNotChunked) {
    manual_responses = true;
    RawSocket client(server->address());
    client.write("GET / HTTP/1.0\r\n\r\n");
    ASSERT_TRUE(run([&] { return !requests.empty(); }));
    server->begin_response(requests[0].id, {});
    server->send_body(requests[0].id, "abc");
    server->end_response(requests[0].id);
    std::string text;
    ASSERT_TRUE(run([&] { return !receive(client, text); }));
    EXPECT_TRUE(text.ends_with("\r\n\r\nabc")) << text;
}

TEST_F(HttpOverSockets, HeadResponseHasNoBody) {
    const std::string text =
        fetch_response("HEAD /a HTTP/1.1\r\nHost: x\r\n\r\nGET /b HTTP/1.1\r\nHost: x\r\n\r\n", "/b ");
    EXPECT_NE(text.find("Content-Length: 3\r\n\r\nHTTP/1.1 200"), std::string::npos) << text;
}

// The response is sent after the server's periodic check for closed connections. If the server dropped a
// half-closed connection, the client would retry and duplicate its append.
TEST_F(HttpOverSockets, HalfClosedClientReceivesResponse) {
    open({.body_timeout = milliseconds(1)});
    manual_responses = true;
    RawSocket client(server->address()), slow(server->address());
    client.write("GET /a HTTP/1.1\r\nHost: x\r\n\r\n");
    ::shutdown(client.descriptor, SHUT_WR);
    ASSERT_TRUE(run([&] { return requests.size() == 1; }));
    slow.write("POST /b HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n");
    ASSERT_TRUE(run([&] { return requests.size() == 2; }));
    server->read_body(requests[1].id);
    std::string text;
    ASSERT_TRUE(run([&] { return receive(slow, text) && text.ends_with("slow"); }));  // the check has run
    server->respond(requests[0].id, {200}, "late");
    EXPECT_TRUE(run([&] { return !receive(client, text) || text.ends_with("late"); }));
    EXPECT_TRUE(text.ends_with("late")) << text;
}

// A client must not be able to hold connections open by sending an occasional byte (slowloris).
TEST_F(HttpOverSockets, SlowRequestGetsErrorAndIsClosed) {
    open({.header_timeout = milliseconds(1), .body_timeout = milliseconds(1)});
    const std::string head = fetch_response("GET / HT", {});
    EXPECT_EQ(requests.at(0).request.parse_error, HttpParseError::timed_out);
    EXPECT_TRUE(head.ends_with("fault"));
    EXPECT_TRUE(fetch_response("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nabc", {}).ends_with("slow"));
}

TEST_F(HttpOverSockets, StreamEndsWhenClientDisconnects) {
    manual_responses = true;
    RawSocket client(server->address());
    client.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    ASSERT_TRUE(run([&] { return !requests.empty(); }));
    server->begin_response(requests[0].id, {});
    client.reset();
    EXPECT_TRUE(run([&] { return closed_ids == std::vector{requests[0].id}; }));
    EXPECT_TRUE(run([&] { return server->streams().is_idle(); }));
}

// The server does not read pipelined input during a response, but it must still detect the disconnect that
// follows that input.
TEST_F(HttpOverSockets, StreamEndsWhenClientDisconnectsWithUnreadInput) {
    manual_responses = true;
    RawSocket client(server->address());
    client.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    ASSERT_TRUE(run([&] { return !requests.empty(); }));
    server->begin_response(requests[0].id, {});
    client.write("GET /next");
    client.reset();
    EXPECT_TRUE(run([&] { return closed_ids == std::vector{requests[0].id}; }));
}

TEST_F(HttpOverSockets, StalledReaderIsDisconnected) {
    open({.write_timeout = milliseconds(1)});
    manual_responses = true;
    RawSocket client(server->address());
    client.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    ASSERT_TRUE(run([&] { return !requests.empty(); }));
    server->begin_response(requests[0].id, {});
    server->send_body(requests[0].id, std::string(64 << 20, 'x'));  // exceeds any kernel buffer
    EXPECT_GT(server->queued_bytes(requests[0].id), 0u);
    EXPECT_TRUE(run([&] { return !closed_ids.empty(); }));
}

// The send buffer of a stream that is continuously refilled never becomes empty, but sent bytes must be
// freed.
TEST_F(HttpOverSockets, SentStreamDataIsFreed) {
    constexpr uint64_t kQueued = 8u << 20, kStreamed = 96u << 20;  // the kernel buffers a few MiB
    manual_responses = true;
    RawSocket client(server->address());
    const int receive_buffer = 1 << 20;  // otherwise the kernel may grow the buffer beyond kQueued
    ASSERT_EQ(::setsockopt(client.descriptor, SOL_SOCKET, SO_RCVBUF, &receive_buffer, sizeof(int)), 0);
    client.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    ASSERT_TRUE(run([&] { return !requests.empty(); }));
    const HttpId id = requests[0].id;
    server->begin_response(id, {});
    const std::string chunk(1u << 20, 'x');
    std::string text;
    const auto heap_bytes = [] { return ::mallinfo2().uordblks + ::mallinfo2().hblkhd; };
    const size_t before = heap_bytes();
    for (uint64_t streamed = 0; streamed < kStreamed; streamed += chunk.size()) {
        server->send_body(id, chunk);
        ASSERT_TRUE(run([&] {
            if (server->queued_bytes(id) <= kQueued) return true;
            for (text = "x"; !text.empty();) text.clear(), receive(client, text);
            return false;
        }));
    }
    EXPECT_GT(server->queued_bytes(id), 0u);
    EXPECT_LT(heap_bytes(), before + (32u << 20));
}

// The timeout applies to each body_step_bytes of the body, so an occasional byte does not reset it.
TEST_F(HttpOverSockets, TrickledBodyTimesOut) {
    open({.body_timeout = milliseconds(200)});
    RawSocket client(server->address());
    client.write("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 60\r\n\r\n");
    std::string text;
    Instant next{};
    EXPECT_TRUE(run([&] {
        const Instant now = world.world.clock.now();
        if (text.empty() && now >= next) client.write("x"), next = now + milliseconds(20);
        return !receive(client, text) || text.find(" xxx") != std::string::npos;
    }));
    EXPECT_TRUE(text.ends_with("slow")) << text;
}

TEST_F(HttpOverSockets, ConnectionLimitEvictsIdleConnections) {
    open({.connections_max = 2});
    std::vector<std::unique_ptr<RawSocket>> idle;
    for (int i = 0; i < 5; ++i) idle.push_back(std::make_unique<RawSocket>(server->address()));
    EXPECT_TRUE(fetch_response("GET /a HTTP/1.1\r\nHost: x\r\n\r\n", "/a ").ends_with("/a "));
}

// The connection limit may exceed the process's limit on open files.
TEST_F(HttpOverSockets, DescriptorExhaustionEvictsIdleConnections) {
    const std::string request = "GET /a HTTP/1.1\r\nHost: x\r\n\r\n";
    RawSocket idle(server->address());
    idle.write(request);
    std::string text, response;
    ASSERT_TRUE(run([&] { return receive(idle, text) && text.ends_with("/a "); }));
    RawSocket client(server->address());
    client.write(request);
    rlimit original_limit{};
    ASSERT_EQ(::getrlimit(RLIMIT_NOFILE, &original_limit), 0);
    const int lowest_free_fd = ::dup(client.descriptor);  // dup() returns the lowest free descriptor
    ::close(lowest_free_fd);
    const rlimit exhausted_limit{static_cast<rlim_t>(lowest_free_fd), original_limit.rlim_max};
    ASSERT_EQ(::setrlimit(RLIMIT_NOFILE, &exhausted_limit), 0);
    EXPECT_TRUE(run([&] { return receive(client, response) && response.ends_with("/a "); }));
    EXPECT_FALSE(receive(idle, text));
    ::setrlimit(RLIMIT_NOFILE, &original_limit);
}

// Otherwise a few clients that never read could lock out all other clients.
TEST_F(HttpOverSockets, ConnectionLimitEvictsStalledReaders) {
    open({.connections_max = 2, .write_timeout = seconds(600)});
    manual_responses = true;
    std::vector<std::unique_ptr<RawSocket>> non_readers;
    for (int i = 0; i < 2; ++i) {
        non_readers.push_back(std::make_unique<RawSocket>(server->address()));
        non_readers.back()->write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    }
    ASSERT_TRUE(run([&] { return requests.size() == 2; }));
    for (const HttpRequestEvent& request_event : requests) {
        server->mark_authenticated(request_event.id, "alice");
        server->respond(request_event.id, {200}, std::string(64 << 20, 'x'));
    }
    manual_responses = false;
    std::unique_ptr<RawSocket> client;  // retries until a stalled connection can be evicted
    std::string text;
    EXPECT_TRUE(run([&] {
        if (!client || !receive(*client, text)) {
            client = std::make_unique<RawSocket>(server->address());
            client->write("GET /a HTTP/1.1\r\nHost: x\r\n\r\n");
        }
        return text.ends_with("/a ");
    }));
}

/// Adds a server certificate and a TLS client to HttpOverSockets.
struct HttpOverTls : HttpOverSockets {
    HttpOverTls() {
        members_ca.write(dir / "members-ca.pem");
        clients_ca.write(dir / "clients-ca.pem");
        server->streams().set_tls_keys(make_keys(uri_of({kClusterId, NodeId{1}}), members_ca));
    }
    std::shared_ptr<const TlsKeys> make_keys(const std::string& uri, const TestCertificate& issuer,
                                             long ends_s = 3600) {
        TestCertificate({.uri = uri, .not_before_s = -7200, .not_after_s = ends_s}, &issuer)
            .write(dir / "own.pem", dir / "own.key");
        return *TlsKeys::load({dir / "own.pem", dir / "own.key", dir / "members-ca.pem", dir / "clients-ca.pem"});
    }
    struct TlsClient {
        TlsClient(const std::string& address, std::shared_ptr<const TlsKeys> keys)
            : socket(address), session(std::move(keys), TlsSession::Role::connects) {}
        RawSocket socket;
        TlsSession session;
        std::string received;
        bool has_sent = false;

        /// Sends `text` once after the handshake and reads the available data. Returns false if the
        /// connection has closed or failed.
        bool pump(std::string_view text) {
            if (session.is_established() && !has_sent) {
                has_sent = true;
                session.write(as_bytes(text));
            }
            for (ByteView next = session.pending_output(); !next.empty(); next = session.pending_output()) {
                const ssize_t count = ::send(socket.descriptor, next.data(), next.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
                if (count <= 0) break;
                session.consume_output(static_cast<size_t>(count));
            }
            std::string ciphertext;
            const bool open = receive(socket, ciphertext);
            session.feed(as_bytes(ciphertext));
            std::array<std::byte, 65536> plaintext;
            while (const size_t count = session.read(plaintext)) received += as_text(ByteView(plaintext).first(count));
            return open && session.failure() == TlsSession::Failure::none;
        }
    };
    /// Sends `text` and returns everything that is received until the connection closes.
    std::string fetch_over_tls(std::string_view text, std::shared_ptr<const TlsKeys> keys) {
        TlsClient client(server->address(), std::move(keys));
        EXPECT_TRUE(run([&] { return !client.pump(text); }));
        closed_cleanly = client.session.failure() == TlsSession::Failure::peer_closed;
        return client.received;
    }

    const ClusterId kClusterId{1, 2};
    TempDir dir;
    TestCertificate members_ca{{.uri = {}, .is_ca = true}}, clients_ca{{.uri = {}, .is_ca = true}};
    bool closed_cleanly = false;  // the last fetch ended with a TLS close_notify
};

TEST_F(HttpOverTls, TransfersLargeBodyAndReportsPrincipal) {
    const Principal reader{kClusterId, NodeId{}, {.read = true}, "reader"};
    const std::string body(3u << 20, 'x');
    const std::string response = fetch_over_tls("POST /a HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: " +
                                                    std::to_string(body.size()) + "\r\n\r\n" + body,
                                                make_keys(uri_of(reader), clients_ca));
    EXPECT_TRUE(response.ends_with("/a " + body)) << response.size();
    EXPECT_TRUE(closed_cleanly);
    EXPECT_EQ(requests.at(0).request.principal, reader);
}

TEST_F(HttpOverTls, InvalidCertificateProducesNoRequest) {
    const std::string request = "GET / HTTP/1.1\r\nHost: x\r\n\r\n";
    const Principal same_cluster{kClusterId, NodeId{}, Permissions::all(), "x"},
        other_cluster{ClusterId{1, 3}, NodeId{}, Permissions::all(), "x"};
    for (const auto& bad_keys :
         {make_keys(uri_of(other_cluster), clients_ca), make_keys(uri_of(same_cluster), members_ca),
          make_keys(uri_of(same_cluster), clients_ca, -60), make_keys(uri_of({kClusterId, NodeId{2}}), members_ca)})
        fetch_over_tls(request, bad_keys);
    EXPECT_TRUE(requests.empty());
}

TEST_F(HttpOverTls, StalledReaderIsDisconnected) {
    open({.write_timeout = milliseconds(1)});
    server->streams().set_tls_keys(make_keys(uri_of({kClusterId, NodeId{1}}), members_ca));
    manual_responses = true;
    TlsClient client(server->address(), make_keys(uri_of({kClusterId, NodeId{}, Permissions::all(), "x"}), clients_ca));
    ASSERT_TRUE(run([&] { return !client.pump("GET / HTTP/1.1\r\nHost: x\r\n\r\n") || !requests.empty(); }));
    ASSERT_EQ(requests.size(), 1u);
    server->begin_response(requests[0].id, {});
    server->send_body(requests[0].id, std::string(64 << 20, 'x'));
    EXPECT_GT(server->queued_bytes(requests[0].id), 0u);
    EXPECT_TRUE(run([&] { return !closed_ids.empty(); }));
}

TEST_F(HttpOverTls, PlainHttpGetsTlsRequiredResponse) {
    open({.tls_required_body = "speaks TLS"});
    server->streams().set_tls_keys(make_keys(uri_of({kClusterId, NodeId{1}}), members_ca));
    const std::string text = fetch_response("GET / HTTP/1.1\r\nHost: x\r\n\r\n", "");
    EXPECT_TRUE(text.starts_with("HTTP/1.1 400 ") && text.ends_with("speaks TLS")) << text;
    EXPECT_TRUE(requests.empty());
}

TEST_F(HttpOverTls, IncompleteHandshakeTimesOut) {
    open({.header_timeout = milliseconds(1)});
    server->streams().set_tls_keys(make_keys(uri_of({kClusterId, NodeId{1}}), members_ca));
    EXPECT_EQ(fetch_response("\x16\x03\x01", ""), "");
    EXPECT_TRUE(requests.empty());
}

// Behind a proxy, a client shares its address with a flood, and waits for the server through no fault of its own.
TEST_F(HttpOverTls, WaitingForATurnDoesNotCountTowardTheHandshakeTimeout) {
    open({.header_timeout = seconds(2), .linger = seconds(60)});
    server->streams().set_tls_keys(make_keys(uri_of({kClusterId, NodeId{1}}), members_ca));
    const auto keys = make_keys(uri_of({kClusterId, NodeId{}, Permissions::all(), "x"}), clients_ca);
    // Only run() takes events and thereby starts a turn, so the address has no time left after this flood.
    const RawSocket flood(server->address());
    const std::string garbage(4096, 'x');
    ASSERT_TRUE(run_until({&world}, [&] {
        ::send(flood.descriptor, garbage.data(), garbage.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
        return server->streams().has_events();
    }));
    const std::string request = "GET / HTTP/1.1\r\nHost: x\r\n\r\n";
    TlsClient client(server->address(), keys);
    client.pump(request);
    const RawSocket silent(server->address());
    std::string ignored;
    ASSERT_TRUE(run_until({&world}, [&] { return !receive(silent, ignored); })) << "the younger one did not time out";
    ASSERT_FALSE(client.session.is_established());
    EXPECT_TRUE(run([&] { return !client.pump(request) || !requests.empty(); }));
    EXPECT_EQ(requests.size(), 1u);
    EXPECT_EQ(std::ranges::count(dropped, "handshake_timeout"), 1);
}

struct HandshakeFlood : HttpOverTls {
    /// Sends 450 hellos from `addresses` addresses, and then one from another address.
    void send_hellos(uint32_t addresses) {
        open({.header_timeout = seconds(60)});
        const auto keys = make_keys(uri_of({kClusterId, NodeId{1}}), members_ca);
        server->streams().set_tls_keys(keys);
        for (uint32_t i = 0; i < 450; ++i) clients.emplace_back(server->address(), 2 + i % addresses);
        clients.emplace_back(server->address(), 1);
        fetch_response("not TLS", {});  // all earlier connections have now been accepted
        const TlsSession hello(keys, TlsSession::Role::connects);
        for (const RawSocket& client : clients) client.write(as_text(hello.pending_output()));
    }
    static bool is_answered(const RawSocket& client) {
        char byte;
        return ::recv(client.descriptor, &byte, 1, MSG_DONTWAIT | MSG_PEEK) == 1;
    }
    std::deque<RawSocket> clients;
};

TEST_F(HandshakeFlood, ManyAddressesDoNotMonopolizeATurn) {
    send_hellos(450);
    // Only run() starts another turn of the server.
    ASSERT_TRUE(run_until({&world}, [&] { return server->streams().has_events(); }));
    EXPECT_FALSE(std::ranges::all_of(clients, is_answered));
    for (const RawSocket& client : clients) ASSERT_TRUE(run([&] { return is_answered(client); }));
}

TEST_F(HandshakeFlood, AnotherAddressDoesNotWaitForTheBacklog) {
    send_hellos(15);
    ASSERT_TRUE(run([&] { return is_answered(clients.back()); }));
    EXPECT_FALSE(std::ranges::all_of(clients, is_answered));
}

// Replacing the CA revokes a stolen certificate, even during a stream. Reloading the same CA keeps streams
// open.
TEST_F(HttpOverTls, ReplacingCaClosesStreams) {
    manual_responses = true;
    TlsClient client(server->address(), make_keys(uri_of({kClusterId, NodeId{}, Permissions::all(), "x"}), clients_ca));
    ASSERT_TRUE(run([&] { return !client.pump("GET /a HTTP/1.1\r\nHost: x\r\n\r\n") || !requests.empty(); }));
    ASSERT_EQ(requests.size(), 1u);
    server->begin_response(requests[0].id, {});
    server->streams().set_tls_keys(make_keys(uri_of({kClusterId, NodeId{1}}), members_ca));
    server->send_body(requests[0].id, "news");
    EXPECT_TRUE(run([&] { return !client.pump("") || client.received.find("news") != std::string::npos; }));
    EXPECT_TRUE(closed_ids.empty());
    members_ca.write(dir / "clients-ca.pem");  // replace the client CA
    server->streams().set_tls_keys(make_keys(uri_of({kClusterId, NodeId{1}}), members_ca));
    EXPECT_TRUE(run([&] { return closed_ids == std::vector{requests[0].id}; }));
}

// An attacker can delay a handshake that started under the old CA until after the CA has been replaced.
TEST_F(HttpOverTls, HandshakeInProgressIsVerifiedWithNewKeys) {
    TlsClient client(server->address(), make_keys(uri_of({kClusterId, NodeId{}, Permissions::all(), "x"}), clients_ca));
    const std::string request = "GET /a HTTP/1.1\r\nHost: x\r\n\r\n";
    ASSERT_TRUE(run([&] { return !client.pump(request) || client.session.is_established(); }));
    ASSERT_FALSE(client.session.pending_output().empty()) << "the client's certificate was sent too early";
    members_ca.write(dir / "clients-ca.pem");  // replace the client CA
    server->streams().set_tls_keys(make_keys(uri_of({kClusterId, NodeId{1}}), members_ca));
    EXPECT_TRUE(run([&] { return !client.pump(request); }));
    EXPECT_TRUE(requests.empty());
}

TEST_F(HttpOverTls, StreamClosesWhenCertificateExpires) {
    manual_responses = true;
    const std::string reader = uri_of({kClusterId, NodeId{}, Permissions::all(), "x"});
    // On a slow machine, the certificate may expire before the request is sent. Retry with a longer lifetime.
    for (long lifetime_s = 2; requests.empty(); lifetime_s *= 2) {
        TlsClient client(server->address(), make_keys(reader, clients_ca, lifetime_s));
        run([&] { return !client.pump("GET /a HTTP/1.1\r\nHost: x\r\n\r\n") || !requests.empty(); });
        if (requests.empty()) continue;
        server->begin_response(requests[0].id, {});
        EXPECT_TRUE(run([&] { return !closed_ids.empty(); }));
    }
}

// A client that sends close_notify right after a complete request must still get the response.
TEST_F(HttpOverTls, RespondsToCompleteRequestBeforeCloseNotify) {
    for (const char* body : {"hello", "hel"}) {
        TlsClient client(server->address(),
                         make_keys(uri_of({kClusterId, NodeId{}, Permissions::all(), "x"}), clients_ca));
        ASSERT_TRUE(run([&] { return !client.pump("") || client.session.is_established(); }));
        client.session.write(as_bytes("POST /a HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\n" + std::string(body)));
        client.session.shutdown();
        EXPECT_TRUE(run([&] { return !client.pump(""); }));
        EXPECT_EQ(client.received.ends_with("/a hello"), body == std::string("hello")) << client.received;
        EXPECT_EQ(client.session.failure() == TlsSession::Failure::peer_closed, body == std::string("hello"));
    }
}

// Existing connections were authenticated with the previous CAs.
TEST_F(HttpOverTls, NewKeysCloseIdleConnections) {
    const auto reader = make_keys(uri_of({kClusterId, NodeId{}, Permissions::all(), "x"}), clients_ca);
    TlsClient idle(server->address(), reader), new_client(server->address(), reader);
    const std::string request = "GET /a HTTP/1.1\r\nHost: x\r\n\r\n";
    ASSERT_TRUE(run([&] { return !idle.pump(request) || idle.received.ends_with("/a "); }));
    server->streams().set_tls_keys(make_keys(uri_of({kClusterId, NodeId{1}}), members_ca));
    EXPECT_TRUE(run([&] { return !idle.pump(request); }));
    EXPECT_TRUE(run([&] { return !new_client.pump(request); }));
    // The new connection serves one request before it is closed.
    EXPECT_TRUE(new_client.received.ends_with("/a ")) << new_client.received;
}

}  // namespace
}  // namespace raftd::io::asio
