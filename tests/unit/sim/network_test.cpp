#include "sim/world/network.h"

#include <gtest/gtest.h>

#include <algorithm>

namespace raftd::sim {
namespace {

constexpr auto kFrameType = proto::FrameType::append_entries;

/// A process that records the network events that it receives.
struct RecordingPeer : io::Handler {
    SimStorage storage;
    DiskModel disk;
    ClockModel clock;
    std::unique_ptr<Machine> machine;
    std::vector<uint32_t> received;  // the stream of each frame
    std::vector<io::CloseReason> closed;
    std::vector<io::ConnId> opened;
    uint64_t turns = 0;

    RecordingPeer(Kernel& kernel, SimNetwork& network, uint32_t host)
        : machine(std::make_unique<Machine>(kernel, storage, disk, clock, network, host, host + 100)) {
        machine->set_handler(this);
    }
    void handle(io::Event& event) override {
        if (auto* frame = std::get_if<io::Frame>(&event.payload)) received.push_back(frame->stream);
        if (auto* open = std::get_if<io::Opened>(&event.payload)) opened.push_back(open->conn);
        if (auto* end = std::get_if<io::Closed>(&event.payload)) closed.push_back(end->close_reason);
    }
    void end_turn(Instant) override { ++turns; }
    io::Network& net() { return machine->io().network; }
    void send(io::ConnId conn, uint32_t stream) {
        uint32_t size = 4;
        Slice frame = proto::make_frame(kFrameType, stream, proto::fixed_bytes(size));
        machine->run([&] { net().send(conn, {&frame, 1}); });
    }
};

struct SimNetworkTest : testing::Test {
    Kernel kernel{1};
    SimNetwork network{kernel, 2};
    RecordingPeer a{kernel, network, 1}, b{kernel, network, 2};

    io::ConnId connect() {
        b.net().listen(io::ConnClass::peer_control, "b:1");
        io::ConnId conn = a.net().connect(io::ConnClass::peer_control, "b:1");
        run_for(seconds(1));
        return conn;
    }
    void run_for(Duration time) { kernel.run_until(kernel.now() + time); }
};

TEST_F(SimNetworkTest, FramesArriveIntactAndInOrder) {
    io::ConnId conn = connect();
    ASSERT_EQ(a.opened.size(), 1u);
    ASSERT_EQ(b.opened.size(), 1u);
    network.model.tail_chance = 0.5;
    for (uint32_t i = 0; i < 100; ++i) a.send(conn, i);
    b.send(b.opened[0], 7);
    run_for(seconds(1));
    ASSERT_EQ(b.received.size(), 100u);
    for (uint32_t i = 0; i < 100; ++i) EXPECT_EQ(b.received[i], i);
    EXPECT_EQ(a.received, std::vector<uint32_t>{7});
}

TEST_F(SimNetworkTest, ConnectionWithoutListenerIsRefused) {
    a.net().connect(io::ConnClass::client, "nowhere:1");
    run_for(seconds(1));
    EXPECT_EQ(a.closed, std::vector{io::CloseReason::refused});
}

TEST_F(SimNetworkTest, OneWayPartitionDelaysFramesUntilHealed) {
    io::ConnId conn = connect();
    network.block_link(1, 2, true);
    a.send(conn, 1);
    b.send(b.opened[0], 2);
    run_for(seconds(1));
    EXPECT_TRUE(b.received.empty());
    EXPECT_EQ(a.received.size(), 1u);
    network.block_link(1, 2, false);
    run_for(seconds(1));
    EXPECT_EQ(b.received.size(), 1u);
    EXPECT_TRUE(a.closed.empty());
}

TEST_F(SimNetworkTest, LongPartitionClosesBothEnds) {
    io::ConnId conn = connect();
    network.block_link(1, 2, true);
    a.send(conn, 1);
    run_for(seconds(5));
    EXPECT_EQ(a.closed, std::vector{io::CloseReason::timed_out});
    run_for(seconds(10));
    network.heal_all();
    run_for(seconds(5));
    EXPECT_EQ(b.closed.size(), 1u);
    EXPECT_TRUE(b.received.empty());
}

TEST_F(SimNetworkTest, KillCausesResetAndPowerLossCausesTimeout) {
    connect();
    b.machine.reset();
    run_for(milliseconds(100));
    EXPECT_EQ(a.closed, std::vector{io::CloseReason::reset});

    RecordingPeer c(kernel, network, 3);
    c.net().listen(io::ConnClass::peer_control, "c:1");
    a.closed.clear();
    a.net().connect(io::ConnClass::peer_control, "c:1");
    run_for(seconds(1));
    network.set_host_up(3, false);
    c.machine.reset();
    run_for(seconds(1));
    EXPECT_TRUE(a.closed.empty());
    run_for(seconds(10));
    EXPECT_EQ(a.closed, std::vector{io::CloseReason::timed_out});
}

TEST_F(SimNetworkTest, PausedReaderAppliesBackpressure) {
    io::ConnId conn = connect();
    b.net().pause_reading(b.opened[0], true);
    std::vector<std::byte> body(3u << 20);
    uint32_t size = 4;
    for (uint32_t i = 0; i < 2; ++i) {
        Slice frame = proto::make_frame(kFrameType, i, proto::fixed_bytes(size), body);
        a.machine->run([&] { a.net().send(conn, {&frame, 1}); });
    }
    run_for(seconds(1));
    EXPECT_TRUE(b.received.empty());
    EXPECT_GT(a.net().queued_bytes(conn), io::Network::kHighWaterBytes);
    uint64_t turns = a.turns;
    b.net().pause_reading(b.opened[0], false);
    run_for(seconds(1));
    EXPECT_EQ(b.received.size(), 2u);
    EXPECT_EQ(a.net().queued_bytes(conn), 0u);
    EXPECT_GT(a.turns, turns);  // the sender received a Writable event
}

TEST_F(SimNetworkTest, DatagramFaultsDropDuplicateAndReorder) {
    io::ConnId conn = connect();
    network.model.datagram_drop = network.model.datagram_duplicate = network.model.datagram_reorder = 0.2;
    for (uint32_t i = 0; i < 500; ++i) a.send(conn, i);
    run_for(seconds(10));
    EXPECT_GT(network.stats.dropped, 50u);
    EXPECT_GT(network.stats.duplicated, 50u);
    EXPECT_FALSE(std::is_sorted(b.received.begin(), b.received.end()));
    EXPECT_EQ(b.received.size(), 500 - network.stats.dropped + network.stats.duplicated);
}

TEST_F(SimNetworkTest, PausedProcessReceivesFramesAfterResuming) {
    io::ConnId conn = connect();
    b.machine->set_paused(true);
    a.send(conn, 1);
    run_for(seconds(1));
    EXPECT_TRUE(b.received.empty());
    b.machine->set_paused(false);
    run_for(seconds(1));
    EXPECT_EQ(b.received.size(), 1u);
}

TEST_F(SimNetworkTest, CloseDeliversPendingFramesFirst) {
    io::ConnId conn = connect();
    a.send(conn, 1);
    a.net().close(conn);
    run_for(seconds(1));
    EXPECT_EQ(b.received.size(), 1u);
    EXPECT_EQ(b.closed, std::vector{io::CloseReason::remote});
    EXPECT_TRUE(a.closed.empty());
}

// Regression test: if a connection was reset by its own last frames, its slot was freed twice. Two later
// connections then shared the slot, and the first of them was lost silently.
TEST_F(SimNetworkTest, ResetDuringCloseFreesSlotOnce) {
    io::ConnId conn = connect();
    network.set_host_up(2, false);
    b.machine.reset();
    network.set_host_up(2, true);
    network.model.reset = 1;
    uint32_t size = 4;
    Slice frame = proto::make_frame(kFrameType, 1, proto::fixed_bytes(size));
    a.machine->run([&] {
        a.net().send(conn, {&frame, 1});
        a.net().close(conn);
    });
    network.model.reset = 0;
    RecordingPeer c(kernel, network, 3);
    c.net().listen(io::ConnClass::peer_control, "c:1");
    io::ConnId first = a.net().connect(io::ConnClass::peer_control, "c:1");
    io::ConnId second = a.net().connect(io::ConnClass::peer_control, "c:1");
    run_for(seconds(1));
    a.send(first, 7);
    a.send(second, 8);
    run_for(seconds(1));
    std::sort(c.received.begin(), c.received.end());
    EXPECT_EQ(c.received, (std::vector<uint32_t>{7, 8}));
}

// A bit flip that the frame checksum covers closes the connection. A bit flip in the body is delivered.
TEST_F(SimNetworkTest, CorruptFrameClosesConnectionOrHasCorruptBody) {
    network.model.corrupt = 1;
    uint64_t ended = 0, arrived = 0;
    for (uint32_t i = 0; i < 200; ++i) {
        a.closed.clear(), b.closed.clear(), b.received.clear(), b.opened.clear(), a.opened.clear();
        io::ConnId conn = connect();
        std::vector<std::byte> body(100);
        uint32_t size = 4;
        Slice frame = proto::make_frame(kFrameType, i, proto::fixed_bytes(size), body);
        a.machine->run([&] { a.net().send(conn, {&frame, 1}); });
        run_for(seconds(1));
        ASSERT_EQ(b.received.size() + b.closed.size(), 1u);
        arrived += b.received.size();
        if (!b.closed.empty()) {
            ++ended;
            EXPECT_EQ(b.closed[0], io::CloseReason::protocol);
            EXPECT_EQ(a.closed, std::vector{io::CloseReason::reset});
        } else {
            a.net().close(conn);
            run_for(seconds(1));
        }
    }
    EXPECT_EQ(network.stats.corrupted, 200u);
    EXPECT_GT(ended, 10u);
    EXPECT_GT(arrived, 10u);
}

}  // namespace
}  // namespace raftd::sim
