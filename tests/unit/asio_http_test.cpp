// HTTP over real sockets, with and without TLS: answers, streams, and clients that misbehave.
#include "io/asio/http.h"

#include <malloc.h>
#include <sys/resource.h>

#include "io/asio/tls.h"
#include "tests/support/certificates.h"
#include "tests/unit/asio_http_support.h"

namespace raftd::io::asio {
namespace {

TEST_F(HttpOverSockets, PipelinedRequestsAreAnsweredInOrder) {
    std::string bytes;
    for (char c : {'a', 'b', 'c'})
        bytes += std::string("POST /") + c + " HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n" + c;
    const std::string text = answer_to(bytes, "/c c");
    EXPECT_LT(text.find("/a a"), text.find("/b b"));
    EXPECT_LT(text.find("/b b"), text.find("/c c"));
}

// curl sends a body over 1 MiB only after this word, or after a second of waiting.
TEST_F(HttpOverSockets, TellsWhoWaitsToGoOn) {
    RawSocket client(server->address());
    client.write("POST /a HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\nExpect: 100-continue\r\n\r\n");
    std::string text;
    ASSERT_TRUE(run([&] { return receive(client, text) && text == "HTTP/1.1 100 Continue\r\n\r\n"; }))
        << text;
    client.write("ok");
    EXPECT_TRUE(run([&] { return receive(client, text) && text.ends_with("/a ok"); }));
}

TEST_F(HttpOverSockets, AFaultEndsTheConnectionBehindItsAnswer) {
    const std::string text = answer_to("nonsense\r\n\r\nGET / HTTP/1.1\r\nHost: x\r\n\r\n", {});
    EXPECT_TRUE(text.starts_with("HTTP/1.1 400 ") && text.ends_with("fault")) << text;
    EXPECT_NE(text.find("Connection: close"), std::string::npos);
    EXPECT_EQ(requests.size(), 1u);
}

TEST_F(HttpOverSockets, AnOldClientGetsNoChunks) {
    silent = true;
    RawSocket client(server->address());
    client.write("GET / HTTP/1.0\r\n\r\n");
    ASSERT_TRUE(run([&] { return !requests.empty(); }));
    server->begin(requests[0].id, {});
    server->send(requests[0].id, "abc");
    server->end(requests[0].id);
    std::string text;
    ASSERT_TRUE(run([&] { return !receive(client, text); }));
    EXPECT_TRUE(text.ends_with("\r\n\r\nabc")) << text;
}

TEST_F(HttpOverSockets, AHeadAloneIsAnsweredWithoutABody) {
    const std::string text =
        answer_to("HEAD /a HTTP/1.1\r\nHost: x\r\n\r\nGET /b HTTP/1.1\r\nHost: x\r\n\r\n", "/b ");
    EXPECT_NE(text.find("Content-Length: 3\r\n\r\nHTTP/1.1 200"), std::string::npos) << text;
}

// Its answer takes longer than the server's looks at who has gone. Without it, an append would come twice.
TEST_F(HttpOverSockets, WhoHasSaidAllStillListens) {
    open({.body_timeout = milliseconds(1)});
    silent = true;
    RawSocket client(server->address()), slow(server->address());
    client.write("GET /a HTTP/1.1\r\nHost: x\r\n\r\n");
    ::shutdown(client.descriptor, SHUT_WR);
    ASSERT_TRUE(run([&] { return requests.size() == 1; }));
    slow.write("POST /b HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n\r\n");
    ASSERT_TRUE(run([&] { return requests.size() == 2; }));
    server->read(requests[1].id);
    std::string text;
    ASSERT_TRUE(run([&] { return receive(slow, text) && text.ends_with("slow"); }));  // the server has looked
    server->answer(requests[0].id, {200}, "late");
    EXPECT_TRUE(run([&] { return !receive(client, text) || text.ends_with("late"); }));
    EXPECT_TRUE(text.ends_with("late")) << text;
}

// Somebody who opens connections and sends a byte now and then must not keep them.
TEST_F(HttpOverSockets, WhoIsTooSlowIsToldAndLeft) {
    open({.head_timeout = milliseconds(1), .body_timeout = milliseconds(1)});
    const std::string head = answer_to("GET / HT", {});
    EXPECT_EQ(requests.at(0).request.fault, HttpFault::too_slow);
    EXPECT_TRUE(head.ends_with("fault"));
    EXPECT_TRUE(
        answer_to("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nabc", {}).ends_with("slow"));
}

TEST_F(HttpOverSockets, AStreamEndsWithItsReader) {
    silent = true;
    RawSocket client(server->address());
    client.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    ASSERT_TRUE(run([&] { return !requests.empty(); }));
    server->begin(requests[0].id, {});
    client.reset();
    EXPECT_TRUE(run([&] { return gone == std::vector{requests[0].id}; }));
    EXPECT_TRUE(run([&] { return server->idle(); }));
}

// What it still had to say is never read while the answer goes on: the hang-up behind it must show all the
// same.
TEST_F(HttpOverSockets, AReaderThatSaidMoreEndsItsStreamToo) {
    silent = true;
    RawSocket client(server->address());
    client.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    ASSERT_TRUE(run([&] { return !requests.empty(); }));
    server->begin(requests[0].id, {});
    client.write("GET /next");
    client.reset();
    EXPECT_TRUE(run([&] { return gone == std::vector{requests[0].id}; }));
}

TEST_F(HttpOverSockets, AReaderThatTakesNothingIsCutOff) {
    open({.write_timeout = milliseconds(1)});
    silent = true;
    RawSocket client(server->address());
    client.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    ASSERT_TRUE(run([&] { return !requests.empty(); }));
    server->begin(requests[0].id, {});
    server->send(requests[0].id, std::string(64 << 20, 'x'));  // more than any kernel keeps
    EXPECT_GT(server->queued_bytes(requests[0].id), 0u);
    EXPECT_TRUE(run([&] { return !gone.empty(); }));
}

// A stream that gets more whenever its reader has taken some is never sent to its end.
TEST_F(HttpOverSockets, WhatHasGoneDoesntStay) {
    constexpr uint64_t kQueued = 8u << 20, kStreamed = 96u << 20;  // the kernel takes a few MiB at once
    silent = true;
    RawSocket client(server->address());
    const int receive_buffer = 1 << 20;  // otherwise the kernel may grow the buffer beyond kQueued
    ASSERT_EQ(::setsockopt(client.descriptor, SOL_SOCKET, SO_RCVBUF, &receive_buffer, sizeof(int)), 0);
    client.write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    ASSERT_TRUE(run([&] { return !requests.empty(); }));
    const HttpId id = requests[0].id;
    server->begin(id, {});
    const std::string piece(1u << 20, 'x');
    std::string text;
    const auto held = [] { return ::mallinfo2().uordblks + ::mallinfo2().hblkhd; };
    const size_t before = held();
    for (uint64_t streamed = 0; streamed < kStreamed; streamed += piece.size()) {
        server->send(id, piece);
        ASSERT_TRUE(run([&] {
            if (server->queued_bytes(id) <= kQueued) return true;
            for (text = "x"; !text.empty();) text.clear(), receive(client, text);
            return false;
        }));
    }
    EXPECT_GT(server->queued_bytes(id), 0u);
    EXPECT_LT(held(), before + (32u << 20));
}

// A byte now and then isn't a body: the time counts for all of body_step_bytes.
TEST_F(HttpOverSockets, ABodyInDropsIsTooSlow) {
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

TEST_F(HttpOverSockets, ManyConnectionsPushOutIdleOnes) {
    open({.connections_max = 2});
    std::vector<std::unique_ptr<RawSocket>> idle;
    for (int i = 0; i < 5; ++i) idle.push_back(std::make_unique<RawSocket>(server->address()));
    EXPECT_TRUE(answer_to("GET /a HTTP/1.1\r\nHost: x\r\n\r\n", "/a ").ends_with("/a "));
}

// The limit of connections may be above what the system lets the process open.
TEST_F(HttpOverSockets, WithoutDescriptorsIdleConnectionsMakeRoom) {
    const std::string ask = "GET /a HTTP/1.1\r\nHost: x\r\n\r\n";
    RawSocket idle(server->address());
    idle.write(ask);
    std::string text, more;
    ASSERT_TRUE(run([&] { return receive(idle, text) && text.ends_with("/a "); }));
    RawSocket client(server->address());
    client.write(ask);
    rlimit usual{};
    ASSERT_EQ(::getrlimit(RLIMIT_NOFILE, &usual), 0);
    const int free = ::dup(client.descriptor);  // the lowest number that is
    ::close(free);
    const rlimit none_left{static_cast<rlim_t>(free), usual.rlim_max};
    ASSERT_EQ(::setrlimit(RLIMIT_NOFILE, &none_left), 0);
    EXPECT_TRUE(run([&] { return receive(client, more) && more.ends_with("/a "); }));
    EXPECT_FALSE(receive(idle, text));
    ::setrlimit(RLIMIT_NOFILE, &usual);
}

// Else a few strangers who read nothing would keep everybody out.
TEST_F(HttpOverSockets, ManyConnectionsPushOutWhoReadsNoAnswer) {
    open({.connections_max = 2, .unread_bytes_max = UINT64_MAX, .write_timeout = seconds(600)});
    silent = true;
    std::vector<std::unique_ptr<RawSocket>> deaf;
    for (int i = 0; i < 2; ++i) {
        deaf.push_back(std::make_unique<RawSocket>(server->address()));
        deaf.back()->write("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    }
    ASSERT_TRUE(run([&] { return requests.size() == 2; }));
    for (const HttpAsked& asked : requests) {
        server->identify(asked.id, "alice");
        server->answer(asked.id, {200}, std::string(64 << 20, 'x'));
    }
    silent = false;
    std::unique_ptr<RawSocket> client;  // is refused, and tries again, until they have had their time
    std::string text;
    EXPECT_TRUE(run([&] {
        if (!client || !receive(*client, text)) {
            client = std::make_unique<RawSocket>(server->address());
            client->write("GET /a HTTP/1.1\r\nHost: x\r\n\r\n");
        }
        return text.ends_with("/a ");
    }));
}

/// The same server with a certificate, and a client that may have one.
struct HttpOverTls : HttpOverSockets {
    HttpOverTls() {
        members.write(folder / "members-ca.pem");
        clients.write(folder / "clients-ca.pem");
        server->renew(keys(uri_of({kHome, NodeId{1}}), members));
    }
    std::shared_ptr<const TlsKeys> keys(const std::string& uri, const TestCertificate& issuer,
                                        long ends_s = 3600) {
        TestCertificate({.uri = uri, .begins_s = -7200, .ends_s = ends_s}, &issuer)
            .write(folder / "own.pem", folder / "own.key");
        return *TlsKeys::load(
            {folder / "own.pem", folder / "own.key", folder / "members-ca.pem", folder / "clients-ca.pem"});
    }
    struct Client {
        Client(const std::string& address, std::shared_ptr<const TlsKeys> keys)
            : socket(address), session(std::move(keys), TlsSession::Role::dials) {}
        RawSocket socket;
        TlsSession session;
        std::string got;
        bool said = false;

        /// Says `text` once, and takes what has come; false: the connection is over.
        bool go_on(std::string_view text) {
            if (session.shaken() && !std::exchange(said, true)) session.write(as_bytes(text));
            for (ByteView next = session.to_send(); !next.empty(); next = session.to_send()) {
                const ssize_t count =
                    ::send(socket.descriptor, next.data(), next.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
                if (count <= 0) break;
                session.sent(static_cast<size_t>(count));
            }
            std::string sealed;
            const bool open = receive(socket, sealed);
            session.received(as_bytes(sealed));
            std::array<std::byte, 65536> plain;
            while (const size_t count = session.read(plain)) got += as_text(ByteView(plain).first(count));
            return open && session.fault() == TlsSession::Fault::none;
        }
    };
    /// What comes back for `text`, up to the end of the connection.
    std::string answer_over_tls(std::string_view text, std::shared_ptr<const TlsKeys> keys) {
        Client client(server->address(), std::move(keys));
        EXPECT_TRUE(run([&] { return !client.go_on(text); }));
        whole = client.session.fault() == TlsSession::Fault::finished;
        return client.got;
    }

    const ClusterId kHome{1, 2};
    TemporaryFolder folder;
    TestCertificate members{{.uri = {}, .authority = true}}, clients{{.uri = {}, .authority = true}};
    bool whole = false;  // the last answer, by what its sender said
};

TEST_F(HttpOverTls, CarriesLongBodiesAndWhoSentThem) {
    const Certified reader{kHome, NodeId{}, {.read = true}, "reader"};
    const std::string body(3u << 20, 'x');
    const std::string got = answer_over_tls(
        "POST /a HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: " + std::to_string(body.size()) +
            "\r\n\r\n" + body,
        keys(uri_of(reader), clients));
    EXPECT_TRUE(got.ends_with("/a " + body)) << got.size();
    EXPECT_TRUE(whole);
    EXPECT_EQ(requests.at(0).request.certified, reader);
}

TEST_F(HttpOverTls, AWrongCertificateAsksForNothing) {
    const std::string ask = "GET / HTTP/1.1\r\nHost: x\r\n\r\n";
    const Certified ours{kHome, NodeId{}, Rights::all(), "x"},
        theirs{ClusterId{1, 3}, NodeId{}, Rights::all(), "x"};
    for (const auto& wrong : {keys(uri_of(theirs), clients), keys(uri_of(ours), members),
                              keys(uri_of(ours), clients, -60), keys(uri_of({kHome, NodeId{2}}), members)})
        answer_over_tls(ask, wrong);
    EXPECT_TRUE(requests.empty());
}

TEST_F(HttpOverTls, AReaderThatTakesNothingIsCutOff) {
    open({.write_timeout = milliseconds(1)});
    server->renew(keys(uri_of({kHome, NodeId{1}}), members));
    silent = true;
    Client client(server->address(), keys(uri_of({kHome, NodeId{}, Rights::all(), "x"}), clients));
    ASSERT_TRUE(run([&] { return !client.go_on("GET / HTTP/1.1\r\nHost: x\r\n\r\n") || !requests.empty(); }));
    ASSERT_EQ(requests.size(), 1u);
    server->begin(requests[0].id, {});
    server->send(requests[0].id, std::string(64 << 20, 'x'));
    EXPECT_GT(server->queued_bytes(requests[0].id), 0u);
    EXPECT_TRUE(run([&] { return !gone.empty(); }));
}

TEST_F(HttpOverTls, PlainHttpIsToldSo) {
    open({.farewell = "speaks TLS"});
    server->renew(keys(uri_of({kHome, NodeId{1}}), members));
    const std::string text = answer_to("GET / HTTP/1.1\r\nHost: x\r\n\r\n", "");
    EXPECT_TRUE(text.starts_with("HTTP/1.1 400 ") && text.ends_with("speaks TLS")) << text;
    EXPECT_TRUE(requests.empty());
}

TEST_F(HttpOverTls, AHandshakeThatDoesntComeIsCutOff) {
    open({.head_timeout = milliseconds(1)});
    server->renew(keys(uri_of({kHome, NodeId{1}}), members));
    EXPECT_EQ(answer_to("\x16\x03\x01", ""), "");
    EXPECT_TRUE(requests.empty());
}

// A stolen certificate ends with its authority, also in the middle of a stream; others go on.
TEST_F(HttpOverTls, AReplacedAuthorityEndsStreams) {
    silent = true;
    Client client(server->address(), keys(uri_of({kHome, NodeId{}, Rights::all(), "x"}), clients));
    ASSERT_TRUE(
        run([&] { return !client.go_on("GET /a HTTP/1.1\r\nHost: x\r\n\r\n") || !requests.empty(); }));
    ASSERT_EQ(requests.size(), 1u);
    server->begin(requests[0].id, {});
    server->renew(keys(uri_of({kHome, NodeId{1}}), members));
    server->send(requests[0].id, "news");
    EXPECT_TRUE(run([&] { return !client.go_on("") || client.got.find("news") != std::string::npos; }));
    EXPECT_TRUE(gone.empty());
    members.write(folder / "clients-ca.pem");  // another one
    server->renew(keys(uri_of({kHome, NodeId{1}}), members));
    EXPECT_TRUE(run([&] { return gone == std::vector{requests[0].id}; }));
}

// What began by the old authority may end only now, and a thief can take his time for it.
TEST_F(HttpOverTls, AHandshakeUnderWayEndsByTheNewKeys) {
    Client client(server->address(), keys(uri_of({kHome, NodeId{}, Rights::all(), "x"}), clients));
    const std::string ask = "GET /a HTTP/1.1\r\nHost: x\r\n\r\n";
    ASSERT_TRUE(run([&] { return !client.go_on(ask) || client.session.shaken(); }));
    ASSERT_FALSE(client.session.to_send().empty()) << "the server has its certificate already";
    members.write(folder / "clients-ca.pem");  // another one
    server->renew(keys(uri_of({kHome, NodeId{1}}), members));
    EXPECT_TRUE(run([&] { return !client.go_on(ask); }));
    EXPECT_TRUE(requests.empty());
}

TEST_F(HttpOverTls, AStreamEndsWithItsCertificate) {
    silent = true;
    const std::string reader = uri_of({kHome, NodeId{}, Rights::all(), "x"});
    for (long life_s = 2; requests.empty(); life_s *= 2) {  // it may be over before a slow machine asks
        Client client(server->address(), keys(reader, clients, life_s));
        run([&] { return !client.go_on("GET /a HTTP/1.1\r\nHost: x\r\n\r\n") || !requests.empty(); });
        if (requests.empty()) continue;
        server->begin(requests[0].id, {});
        EXPECT_TRUE(run([&] { return !gone.empty(); }));
    }
}

// Who has said all, and says so at once, still listens.
TEST_F(HttpOverTls, LastWordsAreAnswered) {
    for (const char* body : {"hello", "hel"}) {
        Client client(server->address(), keys(uri_of({kHome, NodeId{}, Rights::all(), "x"}), clients));
        ASSERT_TRUE(run([&] { return !client.go_on("") || client.session.shaken(); }));
        client.session.write(
            as_bytes("POST /a HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\n" + std::string(body)));
        client.session.finish();
        EXPECT_TRUE(run([&] { return !client.go_on(""); }));
        EXPECT_EQ(client.got.ends_with("/a hello"), body == std::string("hello")) << client.got;
        EXPECT_EQ(client.session.fault() == TlsSession::Fault::finished, body == std::string("hello"));
    }
}

// Who had a connection was let in by the authorities of before.
TEST_F(HttpOverTls, NewKeysEndIdleConnections) {
    const auto reader = keys(uri_of({kHome, NodeId{}, Rights::all(), "x"}), clients);
    Client idle(server->address(), reader), fresh(server->address(), reader);
    const std::string ask = "GET /a HTTP/1.1\r\nHost: x\r\n\r\n";
    ASSERT_TRUE(run([&] { return !idle.go_on(ask) || idle.got.ends_with("/a "); }));
    server->renew(keys(uri_of({kHome, NodeId{1}}), members));
    EXPECT_TRUE(run([&] { return !idle.go_on(ask); }));
    EXPECT_TRUE(run([&] { return !fresh.go_on(ask); }));
    EXPECT_TRUE(fresh.got.ends_with("/a ")) << fresh.got;  // one more, and then it is over
}

}  // namespace
}  // namespace raftd::io::asio
