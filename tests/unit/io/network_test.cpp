// Tests the network with two worlds that are connected over loopback, and with misbehaving raw sockets.
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>

#include "tests/unit/io/test_world.h"

namespace raftd::io::asio {
namespace {

using namespace raftd::proto;
constexpr uint64_t kBlock = 64u << 10;

/// A server and a client world with one connection between them.
struct ConnectedPair {
    explicit ConnectedPair(ConnClass kind = ConnClass::client, LoopOptions options = patient_options())
        : server(options) {
        EXPECT_EQ(server.world.network.listen(kind, "127.0.0.1:0"), 0);
        to_server = client.world.network.connect(kind, server.loop.listen_addresses().at(0));
        EXPECT_TRUE(run([&] { return !client.opened.empty() && !server.opened.empty(); }));
        to_client = server.opened.at(0).conn;
    }
    bool run(const std::function<bool()>& done) { return run_until({&server, &client}, done); }

    TestWorld server, client;
    ConnId to_server{}, to_client{};
};

TEST(Network, CarriesFramesBothWaysInOrder) {
    ConnectedPair pair(ConnClass::peer_control);
    std::vector<std::string> bodies;
    for (size_t size : {0ul, 10ul, 300ul, 5000ul, 70000ul, 1ul << 20, 12ul << 20, 1ul})
        bodies.push_back(random_body(size, size));
    for (size_t i = 0; i < bodies.size(); ++i) {
        send_frame(pair.client, pair.to_server, static_cast<uint32_t>(i), bodies[i]);
        send_frame(pair.server, pair.to_client, static_cast<uint32_t>(i), bodies[bodies.size() - 1 - i]);
    }
    ASSERT_TRUE(pair.run(
        [&] { return pair.server.frames.size() == bodies.size() && pair.client.frames.size() == bodies.size(); }));
    for (size_t i = 0; i < bodies.size(); ++i) {
        EXPECT_EQ(pair.server.frames[i].stream, i);
        EXPECT_TRUE(body_of(pair.server.frames[i].bytes) == bodies[i]);
        EXPECT_TRUE(body_of(pair.client.frames[i].bytes) == bodies[bodies.size() - 1 - i]);
        EXPECT_EQ(reinterpret_cast<uintptr_t>(pair.server.frames[i].bytes.data()) % 8, 0u);
    }
    EXPECT_TRUE(pair.server.opened[0].accepted);
    EXPECT_FALSE(pair.client.opened[0].accepted);
    EXPECT_TRUE(pair.server.opened[0].peer.starts_with("127.0.0.1:"));
}

TEST(Network, ConnectsByHostName) {
    TestWorld server, client;
    ASSERT_EQ(server.world.network.listen(ConnClass::client, "127.0.0.1:0"), 0);
    std::string port = server.loop.listen_addresses()[0].substr(10);
    client.world.network.connect(ConnClass::client, "localhost:" + port);
    EXPECT_TRUE(run_until({&server, &client}, [&] { return !client.opened.empty(); }));
}

TEST(Network, ReportsListenAndConnectErrors) {
    TestWorld world;
    ASSERT_EQ(world.world.network.listen(ConnClass::client, "127.0.0.1:0"), 0);
    std::string used_address = world.loop.listen_addresses()[0];
    EXPECT_EQ(world.world.network.listen(ConnClass::client, used_address), EADDRINUSE);
    EXPECT_EQ(world.world.network.listen(ConnClass::client, "no port"), EINVAL);
    EXPECT_EQ(world.world.network.listen(ConnClass::client, "::1:80"), EINVAL);
    std::map<ConnId, CloseReason> expected;
    expected[world.world.network.connect(ConnClass::client, "127.0.0.1:1")] = CloseReason::refused;
    expected[world.world.network.connect(ConnClass::client, "unix:/nonexistent/socket")] = CloseReason::refused;
    expected[world.world.network.connect(ConnClass::client, "nonsense")] = CloseReason::unreachable;
    expected[world.world.network.connect(ConnClass::client, "no-such-host.invalid:80")] = CloseReason::unresolved;
    ASSERT_TRUE(run_until({&world}, [&] { return world.closed.size() == expected.size(); }));
    for (const Closed& closed : world.closed) EXPECT_EQ(closed.close_reason, expected.at(closed.conn));
    EXPECT_TRUE(world.opened.empty());
}

// A listening socket with a full backlog never responds, so only the connect timeout ends the attempt.
TEST(Network, GivesUpConnectingAfterTheTimeout) {
    int listener = ::socket(AF_INET, SOCK_STREAM, 0);
    sockaddr_in at{};
    at.sin_family = AF_INET;
    at.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    socklen_t bytes = sizeof at;
    ASSERT_EQ(::bind(listener, reinterpret_cast<sockaddr*>(&at), bytes), 0);
    ASSERT_EQ(::listen(listener, 0), 0);
    ASSERT_EQ(::getsockname(listener, reinterpret_cast<sockaddr*>(&at), &bytes), 0);
    std::string address = "127.0.0.1:" + std::to_string(ntohs(at.sin_port));
    LoopOptions options;
    options.connect_timeout = milliseconds(200);
    TestWorld world(options);
    for (int i = 0; i < 4; ++i) world.world.network.connect(ConnClass::peer_control, address);
    ASSERT_TRUE(run_until({&world}, [&] { return !world.closed.empty(); }));
    EXPECT_EQ(world.closed[0].close_reason, CloseReason::timed_out);
    ::close(listener);
}

TEST(Network, CloseFlushesQueuedFrames) {
    ConnectedPair pair;
    std::string body = random_body(3u << 20, 5);
    send_frame(pair.server, pair.to_client, 1, body);
    // Unread input must not turn the close into a reset.
    send_frame(pair.client, pair.to_server, 2, "unread");
    pair.server.world.network.close(pair.to_client);
    ASSERT_TRUE(pair.run([&] { return !pair.client.closed.empty(); }));
    ASSERT_EQ(pair.client.frames.size(), 1u);
    EXPECT_TRUE(body_of(pair.client.frames[0].bytes) == body);
    EXPECT_EQ(pair.client.closed[0].close_reason, CloseReason::remote);
    EXPECT_TRUE(pair.server.closed.empty());  // a local close produces no event
    EXPECT_TRUE(pair.server.frames.empty());
}

TEST(Network, ClosingInsideAnEventIsSafe) {
    ConnectedPair pair;
    pair.server.on_frame = [&](Frame& frame) { pair.server.world.network.close(frame.conn); };
    for (uint32_t i = 0; i < 100; ++i) send_frame(pair.client, pair.to_server, i, "x");
    ASSERT_TRUE(pair.run([&] { return !pair.client.closed.empty(); }));
    EXPECT_EQ(pair.server.frames.size(), 1u);
    Slice frame = make_append_frame(1, "late");
    pair.server.world.network.send(pair.to_client, {&frame, 1});  // dropped
    EXPECT_EQ(pair.server.world.network.queued_bytes(pair.to_client), 0u);
}

TEST(Network, GarbageClosesOnlyItsConnection) {
    ConnectedPair pair;
    uint64_t live = Chunk::live_bytes();
    std::string huge_length("\xff\xff\xff\xff", 4);  // a frame of 4 GiB
    for (const std::string& garbage :
         {random_body(4096, 3), huge_length + std::string(12, '\0'), std::string(64, '\0')}) {
        size_t before = pair.server.closed.size();
        RawSocket raw(pair.server.loop.listen_addresses()[0]);
        raw.write(garbage);
        ASSERT_TRUE(pair.run([&] { return pair.server.closed.size() > before; }));
        EXPECT_EQ(pair.server.closed.back().close_reason, CloseReason::protocol);
    }
    EXPECT_LE(Chunk::live_bytes(), live + 4 * kBlock);
    send_frame(pair.client, pair.to_server, 1, "fine");
    ASSERT_TRUE(pair.run([&] { return pair.server.frames.size() == 1; }));
}

// A client that stalls in the middle of a frame (slowloris) holds one small block and does not affect others.
TEST(Network, PartialFramesUseLittleMemoryAndDoNotBlockOthers) {
    ConnectedPair pair;
    std::vector<std::unique_ptr<RawSocket>> slow;
    for (int i = 0; i < 20; ++i) {
        slow.push_back(std::make_unique<RawSocket>(pair.server.loop.listen_addresses()[0]));
        slow.back()->write(make_append_frame(0, "hello"));
        slow.back()->write(frame_header_only(8u << 20));
    }
    ASSERT_TRUE(pair.run([&] { return pair.server.frames.size() == 20; }));
    pair.server.frames.clear();
    for (const auto& socket : slow) socket->write("more");  // makes the reader prepare a buffer
    send_frame(pair.client, pair.to_server, 1, "fine");
    ASSERT_TRUE(pair.run([&] { return pair.server.frames.size() == 1; }));
    EXPECT_TRUE(pair.server.closed.empty());  // the partial frames are valid so far
    EXPECT_LE(Chunk::live_bytes(), 25u * kBlock);
    slow.clear();
    ASSERT_TRUE(pair.run([&] { return pair.server.closed.size() == 20; }));
}

TEST(Network, PausedConnectionKeepsItsFramesForLater) {
    ConnectedPair pair;
    pair.server.on_frame = [&](Frame& frame) {
        if (frame.stream == 3) pair.server.world.network.pause_reading(frame.conn, true);
    };
    for (uint32_t i = 0; i < 10; ++i) send_frame(pair.client, pair.to_server, i, "x");
    ASSERT_TRUE(pair.run([&] { return pair.server.frames.size() == 4; }));
    send_frame(pair.client, pair.to_server, 10, "x");
    // A second connection shows that the loop keeps running while the first connection is paused.
    ConnId second_conn = pair.client.world.network.connect(ConnClass::client, pair.server.loop.listen_addresses()[0]);
    send_frame(pair.client, second_conn, 99, "y");
    ASSERT_TRUE(pair.run([&] { return pair.server.frames.size() == 5; }));
    EXPECT_EQ(pair.server.frames.back().stream, 99u);
    pair.server.world.network.pause_reading(pair.to_client, false);
    ASSERT_TRUE(pair.run([&] { return pair.server.frames.size() == 12; }));
    EXPECT_EQ(pair.server.frames.back().stream, 10u);
}

// Backpressure: the sender's queue grows while the reader is paused. Writable fires once after the reader
// resumes.
TEST(Network, WritableFiresWhenSendQueueDrains) {
    ConnectedPair pair;
    send_frame(pair.client, pair.to_server, 0, "hello");
    ASSERT_TRUE(pair.run([&] { return pair.server.frames.size() == 1; }));
    pair.server.frames.clear();
    pair.server.world.network.pause_reading(pair.to_client, true);
    std::string body = random_body(1u << 20, 1);
    for (uint32_t i = 0; i < 24; ++i) send_frame(pair.client, pair.to_server, i, body);
    for (int i = 0; i < 50; ++i) {
        Instant soon = pair.client.world.clock.now() + milliseconds(1);
        pair.client.loop.turn(pair.client, soon);
        pair.server.loop.turn(pair.server, soon);
    }
    EXPECT_GT(pair.client.world.network.queued_bytes(pair.to_server), Network::kHighWaterBytes);
    EXPECT_EQ(pair.client.writable, 0);
    pair.server.world.network.pause_reading(pair.to_client, false);
    ASSERT_TRUE(pair.run([&] { return pair.server.frames.size() == 24; }));
    EXPECT_EQ(pair.client.writable, 1);
}

// A paused peer must not make the sender's memory grow without bound (P7).
TEST(Network, DropsConnectionWhoseSendQueueExceedsTheLimit) {
    LoopOptions options;
    options.queued_bytes_max = 1u << 20;
    ConnectedPair pair(ConnClass::peer_control, options);
    const std::string body = random_body(600u << 10, 1);
    send_frame(pair.server, pair.to_client, 1, body);
    EXPECT_GE(pair.server.world.network.unacknowledged_bytes(pair.to_client), body.size());
    ASSERT_TRUE(pair.run([&] { return pair.server.world.network.unacknowledged_bytes(pair.to_client) == 0; }));
    EXPECT_TRUE(pair.server.closed.empty());
    for (uint32_t stream : {2u, 3u}) send_frame(pair.server, pair.to_client, stream, body);
    EXPECT_TRUE(pair.run([&] { return !pair.server.closed.empty() && !pair.client.closed.empty(); }));
}

TEST(Network, ReportsResetByPeer) {
    ConnectedPair pair;
    auto raw = std::make_unique<RawSocket>(pair.server.loop.listen_addresses()[0]);
    ASSERT_TRUE(pair.run([&] { return pair.server.opened.size() == 2; }));
    linger abortive_close{1, 0};
    ::setsockopt(raw->descriptor, SOL_SOCKET, SO_LINGER, &abortive_close, sizeof abortive_close);
    raw.reset();
    ASSERT_TRUE(pair.run([&] { return pair.server.closed.size() == 1; }));
    EXPECT_EQ(pair.server.closed[0].close_reason, CloseReason::reset);
}

// A turn ends at its event budget even if more input is ready, and a flooded connection cannot starve
// another.
TEST(Network, TurnsAreBoundedAndFair) {
    ConnectedPair pair;
    ConnId second_conn = pair.client.world.network.connect(ConnClass::client, pair.server.loop.listen_addresses()[0]);
    ASSERT_TRUE(pair.run([&] { return pair.server.opened.size() == 2; }));
    size_t max_per_turn = 0, before = 0, arrival_position = 0;
    pair.server.on_turn_end = [&] {
        max_per_turn = std::max(max_per_turn, pair.server.frames.size() - before);
        before = pair.server.frames.size();
    };
    pair.server.on_frame = [&](Frame& frame) {
        if (frame.stream == 7777) arrival_position = pair.server.frames.size();
    };
    pair.server.world.network.pause_reading(pair.to_client, true);
    for (uint32_t i = 0; i < 30000; ++i) send_frame(pair.client, pair.to_server, i % 1000, "flood");
    for (int i = 0; i < 100; ++i) pair.client.loop.turn(pair.client, Instant{0});
    send_frame(pair.client, second_conn, 7777, "me too");
    pair.client.loop.turn(pair.client, Instant{0});
    pair.server.world.network.pause_reading(pair.to_client, false);
    ASSERT_TRUE(pair.run([&] { return pair.server.frames.size() == 30001; }));
    EXPECT_LE(max_per_turn, kTurnEventsMax);
    EXPECT_LT(arrival_position, 10000u);
}

// Heartbeats and acknowledgments must be able to run between expensive client requests.
TEST(Network, SlowClientRequestEndsTurn) {
    ConnectedPair pair;
    size_t max_per_turn = 0, before = 0;
    pair.server.on_turn_end = [&] {
        max_per_turn = std::max(max_per_turn, pair.server.frames.size() - before);
        before = pair.server.frames.size();
    };
    pair.server.on_frame = [&](Frame&) {
        io::Clock& clock = pair.server.world.clock;
        for (const Instant end = clock.now() + milliseconds(11); clock.now() < end;) continue;
    };
    pair.server.world.network.pause_reading(pair.to_client, true);
    for (uint32_t i = 0; i < 5; ++i) send_frame(pair.client, pair.to_server, i, "dear");
    for (int i = 0; i < 20; ++i) pair.client.loop.turn(pair.client, Instant{0});
    pair.server.world.network.pause_reading(pair.to_client, false);
    ASSERT_TRUE(pair.run([&] { return pair.server.frames.size() == 5; }));
    EXPECT_EQ(max_per_turn, 1u);
}

TEST(Network, UnixSocketsArePrivateAndReplaceAStaleFile) {
    TempDir dir;
    std::string deep_dir = dir.path;
    while (deep_dir.size() < 150) deep_dir += "/a-long-directory-name";  // too long for sockaddr_un
    std::filesystem::create_directories(deep_dir);
    for (const std::string& path : {dir / "admin.sock", deep_dir + "/admin.sock"}) {
        std::string address = "unix:" + path;
        TestWorld client;
        {
            TestWorld server;
            ASSERT_EQ(server.world.network.listen(ConnClass::admin, address), 0);
            struct stat info {};
            ASSERT_EQ(::stat(path.c_str(), &info), 0);
            EXPECT_EQ(info.st_mode & 0777, 0600u);
            TestWorld second;
            EXPECT_EQ(second.world.network.listen(ConnClass::admin, address), EADDRINUSE);
            ConnId conn = client.world.network.connect(ConnClass::admin, address);
            send_frame(client, conn, 1, "status");
            ASSERT_TRUE(run_until({&server, &client}, [&] { return server.frames.size() == 1; }));
            EXPECT_EQ(server.opened[0].kind, ConnClass::admin);
        }
        EXPECT_FALSE(std::filesystem::exists(path));
        if (path.size() > 100) continue;
        int stale_socket = ::socket(AF_UNIX, SOCK_STREAM, 0);  // as left behind by a killed process
        sockaddr_un at{};
        at.sun_family = AF_UNIX;
        std::strncpy(at.sun_path, path.c_str(), sizeof at.sun_path - 1);
        ASSERT_EQ(::bind(stale_socket, reinterpret_cast<sockaddr*>(&at), sizeof at), 0);
        ::close(stale_socket);
        TestWorld server;
        EXPECT_EQ(server.world.network.listen(ConnClass::admin, address), 0);
    }
}

// At the connection limit, the acceptor must not busy-loop or stop permanently, and peers can still connect.
TEST(Network, ClientLimitAdmitsPeersAndRecovers) {
    LoopOptions options;
    options.connections_max = 3;
    TestWorld server(options), client;
    ASSERT_EQ(server.world.network.listen(ConnClass::client, "127.0.0.1:0"), 0);
    ASSERT_EQ(server.world.network.listen(ConnClass::peer_control, "127.0.0.1:0"), 0);
    std::vector<std::unique_ptr<RawSocket>> clients;
    for (int i = 0; i < 40; ++i) {
        clients.push_back(std::make_unique<RawSocket>(server.loop.listen_addresses()[0]));
        clients.back()->write(make_append_frame(0, "hello"));
    }
    ASSERT_TRUE(run_until({&server, &client}, [&] { return server.frames.size() == 3; }));
    EXPECT_EQ(server.opened.size(), 3u);
    server.frames.clear();
    ConnId peer = client.world.network.connect(ConnClass::peer_control, server.loop.listen_addresses()[1]);
    send_frame(client, peer, 5, "vote");
    ASSERT_TRUE(run_until({&server, &client}, [&] { return server.frames.size() == 1; }));
    int turns = server.turns;
    for (int i = 0; i < 20; ++i) server.loop.turn(server, server.world.clock.now() + milliseconds(1));
    EXPECT_EQ(server.turns, turns);  // no busy loop
    clients.clear();
    ASSERT_TRUE(run_until({&server, &client}, [&] { return server.closed.size() == 3; }));
    // Closed connections may still be ahead in the accept backlog, so retry as the real client does.
    size_t tries = client.closed.size();
    auto try_again = [&] {
        ConnId retry_conn = client.world.network.connect(ConnClass::client, server.loop.listen_addresses()[0]);
        send_frame(client, retry_conn, 6, "back");
    };
    try_again();
    ASSERT_TRUE(run_until({&server, &client}, [&] {
        if (client.closed.size() > tries) {
            tries = client.closed.size();
            try_again();
        }
        return std::any_of(server.frames.begin(), server.frames.end(),
                           [](const Frame& frame) { return frame.stream == 6; });
    }));
}

TEST(Network, ResumesAcceptingAfterDescriptorExhaustion) {
    TestWorld server, client;
    ASSERT_EQ(server.world.network.listen(ConnClass::client, "127.0.0.1:0"), 0);
    RawSocket raw(server.loop.listen_addresses()[0]);
    rlimit before{};
    ::getrlimit(RLIMIT_NOFILE, &before);
    rlimit exhausted_limit = before;
    exhausted_limit.rlim_cur = 3;
    ASSERT_EQ(::setrlimit(RLIMIT_NOFILE, &exhausted_limit), 0);
    for (int i = 0; i < 20; ++i) server.loop.turn(server, server.world.clock.now() + milliseconds(1));
    EXPECT_TRUE(server.opened.empty());
    ASSERT_EQ(::setrlimit(RLIMIT_NOFILE, &before), 0);
    ASSERT_TRUE(run_until({&server}, [&] { return server.opened.size() == 1; }));
    ASSERT_FALSE(server.log.lines.empty());
    EXPECT_TRUE(server.log.lines[0].starts_with("accept_paused"));
}

}  // namespace
}  // namespace raftd::io::asio
