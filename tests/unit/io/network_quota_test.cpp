// Tests, on real sockets, that a client cannot harm other clients by using too much memory or too many
// connections.
#include <utility>

#include "base/transfer.h"
#include "io/asio/frame_reader.h"
#include "io/asio/process.h"
#include "tests/unit/io/test_world.h"

namespace raftd::io::asio {
namespace {

constexpr uint64_t kOneMiB = 1u << 20;

/// A server with helpers that connect clients and send their first frame.
struct QuotaServer {
    explicit QuotaServer(const LoopOptions& options) : server(options) {
        EXPECT_EQ(server.world.network.listen(ConnClass::client, "127.0.0.1:0"), 0);
    }
    /// Connects `client`, sets `to_server`, and returns the server's ID for the connection.
    ConnId connect_client(TestWorld& client, ConnId& to_server) {
        const size_t before = server.frames.size();
        to_server = client.world.network.connect(ConnClass::client, server.loop.listen_addresses()[0]);
        send_frame(client, to_server, 0, "hello");
        EXPECT_TRUE(run_until({&server, &client}, [&] { return server.frames.size() > before; }));
        return server.frames.back().conn;
    }
    std::unique_ptr<RawSocket> connect_raw_client() {
        const size_t before = server.frames.size();
        auto raw = std::make_unique<RawSocket>(server.loop.listen_addresses()[0]);
        raw->write(make_append_frame(0, "hello"));
        EXPECT_TRUE(run_until({&server}, [&] { return server.frames.size() > before; }));
        return raw;
    }
    /// Connects a raw client and charges its connection to the client `name`.
    std::unique_ptr<RawSocket> connect_raw_client(const std::string& name) {
        std::unique_ptr<RawSocket> raw = connect_raw_client();
        server.world.network.assign(server.frames.back().conn, {.name = name});
        return raw;
    }
    /// Sends 17 bytes of a frame of `length` bytes, which makes the connection ask for the frame's quota.
    void announce_frame(const RawSocket& raw, uint32_t length) {
        raw.write(frame_header_only(length));
        run_turns(2);
        raw.write("x");
        run_turns(2);
    }
    void run_turns(int count) {
        for (int i = 0; i < count; ++i) server.loop.turn(server, server.world.clock.now() + milliseconds(1));
    }
    TestWorld server;
};

LoopOptions options_with_quota(uint64_t bytes) {
    LoopOptions options;
    options.client_bytes_max = bytes;
    return options;
}

// Without backpressure, small requests with large unread responses would exhaust the member's memory.
TEST(NetworkQuota, UnreadResponsesPauseReading) {
    QuotaServer rig({});
    TestWorld client;
    ConnId to_server{};
    const ConnId to_client = rig.connect_client(client, to_server);
    const std::string response = random_body(16u << 10, 1);
    rig.server.keep_frames = false;
    uint32_t requests_read = 0;
    rig.server.on_frame = [&](Frame& frame) { send_frame(rig.server, frame.conn, ++requests_read, response); };
    client.world.network.pause_reading(to_server, true);
    constexpr uint32_t kRequests = 4000;
    for (uint32_t i = 0; i < kRequests; ++i) send_frame(client, to_server, i, "status");
    // The socket may take more bytes after the queue has reached the mark. Reading stays paused down to half of it.
    const auto is_backed_up = [&] {
        return rig.server.world.network.queued_bytes(to_client) >= Network::kHighWaterBytes / 2;
    };
    ASSERT_TRUE(run_until({&rig.server, &client}, is_backed_up));
    rig.run_turns(50);
    EXPECT_LT(requests_read, kRequests);
    EXPECT_LE(rig.server.world.network.queued_bytes(to_client), Network::kHighWaterBytes + response.size() + 100);
    client.world.network.pause_reading(to_server, false);
    ASSERT_TRUE(run_until({&rig.server, &client}, [&] { return client.frames.size() == kRequests; }));
}

// Clients that do not read share one memory limit, and a new client always has send capacity.
TEST(NetworkQuota, TotalQueuedBytesAreBounded) {
    QuotaServer rig(options_with_quota(8 * kOneMiB));
    Network& network = rig.server.world.network;
    std::vector<std::unique_ptr<RawSocket>> idle_clients;
    std::vector<ConnId> conns;
    const std::string part = random_body(64u << 10, 1);
    for (int i = 0; i < 12; ++i) {
        idle_clients.push_back(rig.connect_raw_client());
        conns.push_back(rig.server.frames.back().conn);
        EXPECT_GT(network.send_capacity(conns.back()), 0u) << i;
        while (network.send_capacity(conns.back()) > 0) {
            send_frame(rig.server, conns.back(), 1, part);
            rig.run_turns(1);
        }
    }
    uint64_t queued = 0;
    for (ConnId conn : conns) queued += network.queued_bytes(conn);
    EXPECT_LE(queued, 8 * kOneMiB);
    EXPECT_TRUE(rig.server.closed.empty());
    // Responses that are already in progress are queued even beyond the limit. The server then disconnects
    // the client with the most unread data.
    TestWorld reader;
    ConnId to_server{};
    const ConnId to_reader = rig.connect_client(reader, to_server);
    const std::string large = random_body(kOneMiB, 2);
    for (ConnId conn : conns) send_frame(rig.server, conn, 2, large);
    send_frame(rig.server, to_reader, 2, "small");
    ASSERT_TRUE(
        run_until({&rig.server, &reader}, [&] { return !reader.frames.empty() && !rig.server.closed.empty(); }));
    queued = 0;
    for (ConnId conn : conns) queued += network.queued_bytes(conn);
    EXPECT_LE(queued, 8 * kOneMiB);
    EXPECT_TRUE(reader.closed.empty());
}

// Large frames take turns using the quota, and incomplete frames release their share when they time out.
TEST(NetworkQuota, PartialLargeFramesTimeOutAndReleaseQuota) {
    LoopOptions options;
    options.large_frames_bytes_max = 6 * kOneMiB;  // all connections are one client, which gets half
    options.partial_frame_timeout = seconds(1);
    QuotaServer rig(options);
    std::vector<std::unique_ptr<RawSocket>> partial_senders;
    const std::string partial_body(40u << 10, 'x');
    for (int i = 0; i < 5; ++i) {
        partial_senders.push_back(rig.connect_raw_client());
        partial_senders.back()->write(frame_header_only(kOneMiB) + partial_body);
        rig.run_turns(2);
        partial_senders.back()->write(partial_body);
        rig.run_turns(2);
    }
    EXPECT_LE(Chunk::live_bytes(), 4 * kOneMiB);
    std::vector<std::unique_ptr<TestWorld>> clients;
    const std::string body = random_body(kOneMiB, 3);
    const size_t before = rig.server.frames.size();
    for (int i = 0; i < 6; ++i) {
        clients.push_back(std::make_unique<TestWorld>());
        const ConnId conn =
            clients.back()->world.network.connect(ConnClass::client, rig.server.loop.listen_addresses()[0]);
        send_frame(*clients.back(), conn, 0, "hello");
        send_frame(*clients.back(), conn, 1, body);
    }
    ASSERT_TRUE(run_until({&rig.server, clients[0].get(), clients[1].get(), clients[2].get(), clients[3].get(),
                           clients[4].get(), clients[5].get()},
                          [&] { return rig.server.frames.size() == before + 12; }));
    ASSERT_TRUE(run_until({&rig.server}, [&] { return rig.server.closed.size() == partial_senders.size(); }));
    for (const auto& client : clients) EXPECT_TRUE(client->closed.empty());
}

// One byte now and then would otherwise keep the memory of a large frame forever.
TEST(NetworkQuota, AFrameIsDroppedOnlyIfItArrivesBelowTheMinimumRate) {
    LoopOptions options;
    options.partial_frame_timeout = milliseconds(400);
    QuotaServer rig(options);
    const std::unique_ptr<RawSocket> steady = rig.connect_raw_client(), trickling = rig.connect_raw_client();
    const ConnId to_trickling = rig.server.frames.back().conn;
    rig.announce_frame(*steady, 16 * kOneMiB);
    rig.announce_frame(*trickling, kOneMiB);
    // Writing by the clock keeps both rates, however slowly the turns run.
    Instant written_at = rig.server.world.clock.now();
    ASSERT_TRUE(run_until({&rig.server}, [&] {
        const Duration elapsed = rig.server.world.clock.now() - written_at;
        if (elapsed < milliseconds(10)) return false;
        written_at = written_at + elapsed;
        steady->write(std::string(slowest_transfer_bytes(elapsed) * 4, 'x'));
        trickling->write("x");
        return !rig.server.closed.empty();
    }));
    ASSERT_EQ(rig.server.closed.size(), 1u);
    EXPECT_EQ(rig.server.closed[0].conn, to_trickling);
    EXPECT_GT(rig.server.receiving, 0u);
}

// Each frame is too small to need a reservation, but thousands of them could exhaust the memory.
TEST(NetworkQuota, StalledSmallFramesAreEvictedBeforeActiveFrames) {
    LoopOptions options = options_with_quota(8 * BlockPool::kBlockBytes);
    options.partial_frame_timeout = seconds(1000);
    QuotaServer rig(options);
    auto growing = rig.connect_raw_client();
    const std::string body = random_body(60u << 10, 1);
    const Slice frame = make_append_frame(9, body);
    size_t sent = 20u << 10;
    growing->write(as_text(frame.view()).substr(0, sent));
    rig.run_turns(2);
    std::vector<std::unique_ptr<RawSocket>> partial_senders;
    for (int i = 0; i < 20; ++i) {
        partial_senders.push_back(rig.connect_raw_client());
        partial_senders.back()->write(frame_header_only(60u << 10) + std::string(40u << 10, 'x'));
        rig.run_turns(2);
        growing->write(as_text(frame.view()).substr(sent, 1u << 10));
        sent += 1u << 10;
        rig.run_turns(2);
    }
    ASSERT_TRUE(run_until({&rig.server}, [&] { return rig.server.closed.size() == 13; }));
    growing->write(as_text(frame.view()).substr(sent));
    ASSERT_TRUE(run_until({&rig.server}, [&] { return rig.server.frames.back().stream == 9; }));
    EXPECT_EQ(body_of(rig.server.frames.back().bytes), body);
}

// The active reader has more data queued than any stalled client, but only the stalled clients may be
// dropped.
TEST(NetworkQuota, ActiveReaderIsNotDisconnected) {
    QuotaServer rig(options_with_quota(8 * kOneMiB));
    std::vector<std::unique_ptr<RawSocket>> idle_clients;
    TestWorld reader;
    ConnId to_server{};
    const ConnId to_reader = rig.connect_client(reader, to_server);
    const std::string part = random_body(16u << 10, 1);
    for (int i = 0; i < 40; ++i) {
        idle_clients.push_back(rig.connect_raw_client());
        const ConnId conn = rig.server.frames.back().conn;
        while (rig.server.world.network.queued_bytes(conn) < 9 * part.size()) {
            send_frame(rig.server, conn, 1, part);
            rig.run_turns(1);
        }
    }
    constexpr size_t kFrames = 30;
    for (size_t i = 1; i <= kFrames; ++i) {
        send_frame(rig.server, to_reader, 2, random_body(3 * kOneMiB, 2));
        ASSERT_TRUE(run_until({&rig.server, &reader}, [&] { return reader.frames.size() == i; }));
    }
    EXPECT_TRUE(reader.closed.empty());
    EXPECT_FALSE(rig.server.closed.empty());
}

// A header costs its sender nothing, so the memory that it reserves must come from the sender's own share.
TEST(NetworkQuota, AnnouncedFramesDoNotDelayTheLargestFrameOfAnotherClient) {
    LoopOptions options;
    options.partial_frame_timeout = seconds(1000);
    QuotaServer rig(options);
    std::vector<std::unique_ptr<RawSocket>> greedy;
    for (uint32_t i = 0; i < 60; ++i) {
        greedy.push_back(rig.connect_raw_client("greedy"));
        rig.announce_frame(*greedy.back(), options.frame_bytes_max >> (i / 6 % 8));
    }
    TestWorld modest;
    ConnId to_server{};
    rig.server.world.network.assign(rig.connect_client(modest, to_server), {.name = "modest"});
    send_frame(modest, to_server, 9, std::string(options.frame_bytes_max - 20, 'x'));
    ASSERT_TRUE(run_until({&rig.server, &modest}, [&] { return rig.server.frames.back().stream == 9; }));
    EXPECT_TRUE(rig.server.closed.empty());
}

// The greedy client's frames wait until the end, which shortens only the timeouts of its own frames.
TEST(NetworkQuota, WaitingFramesDoNotShortenTheTimeoutsOfAClientThatHoldsLess) {
    LoopOptions options;
    options.partial_frame_timeout = milliseconds(400);
    QuotaServer rig(options);
    const std::unique_ptr<RawSocket> modest = rig.connect_raw_client("modest");
    const ConnId to_modest = rig.server.frames.back().conn;
    std::vector<std::unique_ptr<RawSocket>> greedy;
    for (int i = 0; i < 12; ++i) greedy.push_back(rig.connect_raw_client("greedy"));
    for (const auto& raw : greedy) raw->write(frame_header_only(16 * kOneMiB));
    modest->write(frame_header_only(kOneMiB));
    rig.run_turns(2);
    for (const auto& raw : greedy) raw->write("x");
    modest->write("x");
    // A stalled frame is dropped at the third check if it blocks others, and otherwise at the ninth.
    ASSERT_TRUE(run_until({&rig.server}, [&] { return rig.server.closed.size() >= 4; }));
    for (const Closed& closed : rig.server.closed) EXPECT_NE(closed.conn, to_modest);
}

// A connection that is closed while it waits must leave the queue, and the frame behind it must get its turn.
TEST(NetworkQuota, ClosingAWaitingConnectionAdmitsTheNextFrame) {
    LoopOptions options;
    options.large_frames_bytes_max = 8 * kOneMiB;
    options.partial_frame_timeout = seconds(1000);
    QuotaServer rig(options);
    std::vector<std::unique_ptr<RawSocket>> senders;
    std::vector<ConnId> conns;
    for (const uint64_t mib : {2u, 2u, 3u}) {
        senders.push_back(rig.connect_raw_client());
        conns.push_back(rig.server.frames.back().conn);
        rig.announce_frame(*senders.back(), static_cast<uint32_t>(mib * kOneMiB));
    }
    TestWorld last;
    ConnId to_server{};
    rig.connect_client(last, to_server);
    send_frame(last, to_server, 9, std::string(kOneMiB, 'x'));
    last.loop.turn(last, last.world.clock.now());
    rig.run_turns(2);
    rig.server.world.network.close(conns[0]);
    rig.server.world.network.close(conns[2]);
    ASSERT_TRUE(run_until({&rig.server, &last}, [&] { return rig.server.frames.back().stream == 9; }));
}

TEST(NetworkQuota, AFrameDoesNotOvertakeAWaitingFrameOfItsClient) {
    LoopOptions options;
    options.large_frames_bytes_max = 8 * kOneMiB;
    options.partial_frame_timeout = seconds(1000);
    QuotaServer rig(options);
    const std::unique_ptr<RawSocket> holder = rig.connect_raw_client();
    const ConnId to_holder = rig.server.frames.back().conn;
    const std::unique_ptr<RawSocket> waiter = rig.connect_raw_client();
    rig.announce_frame(*holder, 2u << 20);
    rig.announce_frame(*waiter, 3u << 20);
    TestWorld last;
    ConnId to_server{};
    rig.connect_client(last, to_server);
    send_frame(last, to_server, 9, std::string(kOneMiB / 2, 'x'));
    int turns = 0;
    ASSERT_TRUE(run_until({&rig.server, &last}, [&] { return ++turns >= 100; }));
    EXPECT_NE(rig.server.frames.back().stream, 9u);
    rig.server.world.network.close(to_holder);
    ASSERT_TRUE(run_until({&rig.server, &last}, [&] { return rig.server.frames.back().stream == 9; }));
}

// Without TLS, a heartbeat makes any connection urgent.
TEST(NetworkQuota, UnreadResponsesOfUrgentConnectionsAreBounded) {
    QuotaServer rig(options_with_quota(8 * kOneMiB));
    Network& network = rig.server.world.network;
    std::vector<std::unique_ptr<RawSocket>> readers;
    std::vector<ConnId> conns;
    for (uint64_t i = 0; i < 20; ++i) {
        readers.push_back(rig.connect_raw_client());
        conns.push_back(rig.server.frames.back().conn);
        network.assign(conns.back(), {.kind = ClientId::Kind::urgent, .connection = i});
    }
    // No turn runs in between, so everything stays queued.
    for (const ConnId conn : conns) send_frame(rig.server, conn, 1, std::string(kOneMiB, 'x'));
    uint64_t queued = 0;
    for (const ConnId conn : conns) queued += network.queued_bytes(conn);
    EXPECT_LE(queued, 8 * kOneMiB);
}

// The modest client's frame is the oldest, but the greedy client has more incomplete frames.
TEST(NetworkQuota, PartialFramesAreEvictedFromTheClientThatHasTheMost) {
    LoopOptions options = options_with_quota(8 * BlockPool::kBlockBytes);
    options.partial_frame_timeout = seconds(1000);
    QuotaServer rig(options);
    const std::unique_ptr<RawSocket> modest = rig.connect_raw_client("modest");
    const ConnId to_modest = rig.server.frames.back().conn;
    rig.announce_frame(*modest, 1000);
    std::vector<std::unique_ptr<RawSocket>> greedy;
    for (int i = 0; i < 20; ++i) {
        greedy.push_back(rig.connect_raw_client("greedy"));
        rig.announce_frame(*greedy.back(), 1000);
    }
    ASSERT_TRUE(run_until({&rig.server}, [&] { return rig.server.closed.size() == 13; }));
    for (const Closed& closed : rig.server.closed) EXPECT_NE(closed.conn, to_modest);
}

// The modest client has the longest and the oldest queue, but the greedy client has most of the bytes.
TEST(NetworkQuota, UnreadResponsesHarmOnlyTheirOwnClient) {
    QuotaServer rig(options_with_quota(8 * kOneMiB));
    Network& network = rig.server.world.network;
    const std::unique_ptr<RawSocket> modest = rig.connect_raw_client("modest");
    const ConnId to_modest = rig.server.frames.back().conn;
    std::vector<std::unique_ptr<RawSocket>> greedy;
    std::vector<ConnId> conns;
    for (int i = 0; i < 40; ++i) {
        greedy.push_back(rig.connect_raw_client("greedy"));
        conns.push_back(rig.server.frames.back().conn);
    }
    // No turn runs in between, so everything stays queued.
    send_frame(rig.server, to_modest, 1, std::string(kOneMiB / 2, 'x'));
    for (const ConnId conn : conns) send_frame(rig.server, conn, 1, std::string(kOneMiB / 4, 'x'));
    EXPECT_GT(network.queued_bytes(to_modest), 0u);
    EXPECT_GT(network.send_capacity(to_modest), 0u);
    ASSERT_TRUE(run_until({&rig.server}, [&] { return !rig.server.closed.empty(); }));
    for (const Closed& closed : rig.server.closed) EXPECT_NE(closed.conn, to_modest);
}

TEST(NetworkQuota, TheKernelsSendBuffersCountAsUnreadResponses) {
    QuotaServer rig({.send_buffer_bytes_max = kOneMiB});
    std::vector<std::unique_ptr<RawSocket>> readers;
    for (int i = 0; i < 60; ++i) {
        readers.push_back(rig.connect_raw_client("greedy"));
        send_frame(rig.server, rig.server.frames.back().conn, 1, std::string(kOneMiB / 2, 'x'));
        rig.run_turns(2);
        ASSERT_LE(kernel_send_bytes(rig.server.loop.listen_addresses()[0]), kOneMiB);
    }
    EXPECT_GT(rig.server.closed.size(), 0u);
    EXPECT_LT(rig.server.closed.size(), 58u);
}

TEST(NetworkQuota, ClientsTakeTurnsHoweverManyConnectionsTheyHave) {
    QuotaServer rig({});
    std::vector<std::unique_ptr<RawSocket>> greedy;
    for (int i = 0; i < 30; ++i) greedy.push_back(rig.connect_raw_client("greedy"));
    const std::unique_ptr<RawSocket> modest = rig.connect_raw_client("modest"), lease = rig.connect_raw_client();
    rig.server.world.network.assign(rig.server.frames.back().conn, {.kind = ClientId::Kind::urgent});
    // Pausing makes the connections ready in a known order, whatever order the kernel reports them in.
    for (const Frame& frame : rig.server.frames) rig.server.world.network.pause_reading(frame.conn, true);
    for (const auto& raw : greedy) raw->write(make_append_frame(1, "greedy"));
    modest->write(make_append_frame(2, "modest"));
    lease->write(make_append_frame(3, "lease"));
    rig.run_turns(50);
    for (const Frame& frame : std::exchange(rig.server.frames, {}))
        rig.server.world.network.pause_reading(frame.conn, false);
    ASSERT_TRUE(run_until({&rig.server}, [&] { return rig.server.frames.size() == 32; }));
    EXPECT_EQ(rig.server.frames[0].stream, 3u);
    EXPECT_EQ(rig.server.frames[2].stream, 2u);
}

// Connections that have not sent a frame stay within their memory quota, and a real client is still accepted.
TEST(NetworkQuota, UnidentifiedConnectionsAreLimited) {
    QuotaServer rig(options_with_quota(8 * BlockPool::kBlockBytes));
    std::vector<std::unique_ptr<RawSocket>> unidentified;
    for (int i = 0; i < 20; ++i)
        unidentified.push_back(std::make_unique<RawSocket>(rig.server.loop.listen_addresses()[0]));
    rig.run_turns(20);
    EXPECT_LE(rig.server.opened.size() - rig.server.closed.size(), 8u);
    TestWorld client;
    ConnId to_server{};
    rig.connect_client(client, to_server);
    EXPECT_LE(rig.server.opened.size() - rig.server.closed.size(), 9u);
}

TEST(NetworkQuota, AdminCanConnectAtClientLimit) {
    TempDir dir;
    LoopOptions options;
    options.connections_max = 3;
    QuotaServer rig(options);
    ASSERT_EQ(rig.server.world.network.listen(ConnClass::admin, "unix:" + dir / "admin.sock"), 0);
    std::vector<std::unique_ptr<RawSocket>> idle_clients;
    for (int i = 0; i < 3; ++i) idle_clients.push_back(rig.connect_raw_client());
    TestWorld refused, admin;
    refused.world.network.connect(ConnClass::client, rig.server.loop.listen_addresses()[0]);
    ASSERT_TRUE(run_until({&rig.server, &refused}, [&] { return !refused.closed.empty(); }));
    const ConnId conn = admin.world.network.connect(ConnClass::admin, "unix:" + dir / "admin.sock");
    send_frame(admin, conn, 7, "status");
    ASSERT_TRUE(run_until({&rig.server, &admin}, [&] { return rig.server.frames.back().stream == 7; }));
}

// Even without TLS, silent connections must not prevent members from connecting to each other.
TEST(NetworkQuota, SilentPeerConnectionIsEvicted) {
    LoopOptions options;
    options.peer_connections_max = 2;
    TestWorld server(options), member;
    ASSERT_EQ(server.world.network.listen(ConnClass::peer_control, "127.0.0.1:0"), 0);
    RawSocket first(server.loop.listen_addresses()[0]), second(server.loop.listen_addresses()[0]);
    ASSERT_TRUE(run_until({&server}, [&] { return server.opened.size() == 2; }));
    size_t tries = 0;
    ASSERT_TRUE(run_until({&server, &member}, [&] {
        if (tries == member.closed.size()) {
            ++tries;
            send_frame(member, member.world.network.connect(ConnClass::peer_control, server.loop.listen_addresses()[0]),
                       3, "hello");
        }
        return !server.frames.empty();
    }));
}

// Rejected connections that the other end keeps open must not prevent members from connecting either.
TEST(NetworkQuota, ClosingPeerConnectionIsEvicted) {
    LoopOptions options;
    options.peer_connections_max = 2;
    TestWorld server(options), member;
    ASSERT_EQ(server.world.network.listen(ConnClass::peer_control, "127.0.0.1:0"), 0);
    RawSocket first(server.loop.listen_addresses()[0]), second(server.loop.listen_addresses()[0]);
    ASSERT_TRUE(run_until({&server}, [&] { return server.opened.size() == 2; }));
    for (const Opened& opened : server.opened) server.world.network.close(opened.conn);
    send_frame(member, member.world.network.connect(ConnClass::peer_control, server.loop.listen_addresses()[0]), 3,
               "hello");
    ASSERT_TRUE(run_until({&server, &member}, [&] { return !server.frames.empty() || !member.closed.empty(); }));
    EXPECT_FALSE(server.frames.empty());
}

// Trimming walks the heap, so it should run once after a peak in memory use and not during a brief dip.
TEST(HeapTrimmer, TrimsOnceAfterPeak) {
    HeapTrimmer trimmer;
    Instant now{seconds(100).ns};
    auto update_after = [&](Duration time, uint64_t used) {
        now = now + time;
        return trimmer.should_trim(now, used);
    };
    EXPECT_FALSE(update_after(seconds(1), 100 * kOneMiB));
    EXPECT_EQ(trimmer.next_check_at(), kNever);
    EXPECT_FALSE(update_after(seconds(1), 10 * kOneMiB));
    EXPECT_LT(trimmer.next_check_at(), now + seconds(10));
    EXPECT_FALSE(update_after(seconds(1), 90 * kOneMiB)) << "memory use rose again";
    EXPECT_FALSE(update_after(seconds(5), 10 * kOneMiB));
    now = trimmer.next_check_at();
    EXPECT_TRUE(trimmer.should_trim(now, 10 * kOneMiB));
    EXPECT_EQ(trimmer.next_check_at(), kNever);
    EXPECT_FALSE(update_after(seconds(60), 1 * kOneMiB)) << "the decrease is too small to trim";
}

}  // namespace
}  // namespace raftd::io::asio
