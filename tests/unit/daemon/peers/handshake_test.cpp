// Tests peer handshakes with misbehaving peers and concurrent membership changes. No member may exit, no
// request may hang, and legitimate members must reconnect.
#include <gtest/gtest.h>

#include "base/features.h"
#include "daemon/peers/handshake.h"
#include "proto/serialize.h"
#include "snapshot/datadir/boots.h"
#include "tests/unit/daemon/fake_leader.h"
#include "tests/unit/daemon/observed_harness.h"
#include "wal/wal.h"

namespace raftd::sim {
namespace {

struct HandshakeTest : testing::Test {
    using Type = proto::FrameType;
    ObservedHarness harness;

    static Slice garbled_frame(Type type) { return proto::make_message_frame(type, 0, as_bytes("\xff\xff\xff")); }
    static NodeHarness::FakePeer make_peer(uint64_t id) {
        NodeHarness::FakePeer peer;
        peer.id = NodeId{id};
        return peer;
    }
    pb::Hello make_hello(uint64_t id) const {
        pb::Hello hello = client_hello();
        hello.set_node_id(id);
        hello.mutable_cluster_id()->set_high(harness.genesis.cluster_id.high);
        hello.mutable_cluster_id()->set_low(harness.genesis.cluster_id.low);
        hello.set_genesis(snapshot::genesis_hash(harness.genesis));
        return hello;
    }
    /// Returns a Hello or a HelloAccept of member `id` that is valid except that it supports only `level`.
    template <class Greeting>
    Greeting make_outdated(Greeting greeting, uint64_t id, uint32_t level = kPreviousFeatureLevel) const {
        proto::set_id(*greeting.mutable_cluster_id(), harness.genesis.cluster_id);
        proto::set_id(*greeting.mutable_incarnation(),
                      snapshot::genesis_incarnation(harness.genesis.cluster_id, NodeId{id}));
        greeting.set_genesis(snapshot::genesis_hash(harness.genesis));
        greeting.set_node_id(id);
        greeting.set_boot(1);
        greeting.set_boot_nonce(make_peer(id).nonce());
        greeting.set_features(level);
        return greeting;
    }
    static pb::HelloReject make_reject(int code) {
        pb::HelloReject reject;
        reject.set_code(static_cast<pb::HelloReject::Code>(code));
        return reject;
    }
    io::ConnId open_inbound() {
        NodeHarness::FakePeer peer;
        harness.open_connection(peer);
        return peer.conn;
    }
    io::ConnId accept_dial(const std::string& address) {
        const io::ConnId conn = harness.wait_for_dial(address);
        harness.inject_event(io::Opened{conn, io::ConnClass::peer_control, false, "played"});
        return conn;
    }
    /// Returns the rejection that n1 sent on `conn`, or std::nullopt if there is none.
    std::optional<pb::HelloReject> find_reject(io::ConnId conn) {
        harness.run_for(milliseconds(5));
        for (const NodeHarness::SentFrame& sent : harness.unhandled)
            if (sent.conn == conn && sent.type() == Type::hello_reject)
                return parse_message<pb::HelloReject>(sent.payload().view());
        return std::nullopt;
    }
    pb::HelloReject reject_for(const pb::Hello& hello, io::ConnId conn) {
        harness.deliver(conn, message_frame(Type::hello, 0, hello), true);
        return find_reject(conn).value_or(make_reject(-1));
    }
    pb::LinkStatus link_status(uint64_t id) {
        pb::Request request;
        request.mutable_status();
        const pb::Response response = harness.rpc(request);
        for (const pb::LinkStatus& link : response.status().links())
            if (link.id() == id) return link;
        return {};
    }
};

TEST_F(HandshakeTest, UnexpectedFrameOnlyClosesConnection) {
    harness.start();
    const auto closes = [&](io::ConnId conn, const Slice& frame) {
        harness.deliver(conn, frame, true);
        return !find_reject(conn) && harness.closed.contains(conn);
    };
    pb::Hello foreign = make_hello(2);
    foreign.set_magic(1);
    const Slice hello = message_frame(Type::hello, 0, make_hello(2));
    const Slice hello_accept = message_frame(Type::hello_accept, 0, pb::HelloAccept{});
    EXPECT_TRUE(closes(open_inbound(), garbled_frame(Type::hello)));
    EXPECT_TRUE(closes(open_inbound(), message_frame(Type::hello, 0, foreign)));
    EXPECT_TRUE(closes(open_inbound(), message_frame(Type::hello, 0, client_hello()))) << "a client at the wrong port";
    EXPECT_TRUE(closes(open_inbound(), hello_accept));
    EXPECT_TRUE(closes(harness.peer(2).conn, hello)) << "a second Hello";
    for (const Slice& response : {hello, garbled_frame(Type::hello_accept), garbled_frame(Type::hello_reject)})
        EXPECT_TRUE(closes(accept_dial("n2:7001"), response));
    harness.accept_dial(harness.peer(2), harness.wait_for_dial("n2:7001"));
    EXPECT_TRUE(closes(harness.peer(2).conn, hello_accept)) << "a second HelloAccept";
    harness.connect(harness.peer(2));
    EXPECT_TRUE(harness.run_until([&] { return harness.peer(2).linked; }));
}

// Regression test: another service, such as an echo server, listens at the new member's address. The request
// used to hang, which blocked all later membership changes.
TEST_F(HandshakeTest, ProbeFailsOnAnyInvalidResponse) {
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    pb::Request request = harness.change_members_request({1, 2, 3}, {4});
    request.mutable_change_members()->mutable_target(3)->clear_incarnation();
    for (const Slice& response : {message_frame(Type::hello, 0, make_hello(1)), garbled_frame(Type::hello_accept),
                                  garbled_frame(Type::hello_reject), garbled_frame(Type::request_vote),
                                  message_frame(Type::hello_accept, 0, pb::HelloAccept{})}) {
        const uint32_t stream = harness.send_request(request);
        harness.deliver(accept_dial("n4:7001"), response, true);
        ASSERT_TRUE(harness.run_until([&] { return harness.responses.control.contains(stream); }));
        EXPECT_EQ(static_cast<Errc>(harness.responses.control[stream].error().code()), Errc::unreachable);
    }
    EXPECT_TRUE(harness.rpc(harness.change_members_request({1, 2, 3}, {4})).has_member_list());
}

TEST_F(HandshakeTest, RejectionIncludesReason) {
    harness.start();
    pb::Hello older = make_hello(2), no_cluster = make_hello(2), wrong_cluster = make_hello(0);
    older.set_version_min(1), older.set_version_max(2);
    const pb::HelloReject too_old = reject_for(older, open_inbound());
    EXPECT_EQ(too_old.code(), pb::HelloReject::VERSION);
    EXPECT_TRUE(too_old.message().starts_with("supports protocol versions 1 to 2")) << too_old.message();
    no_cluster.clear_cluster_id();
    EXPECT_EQ(reject_for(no_cluster, open_inbound()).message(), "a member's handshake must include a cluster ID");
    wrong_cluster.mutable_cluster_id()->set_low(99);
    pb::Hello foreign = wrong_cluster;
    foreign.set_node_id(2);
    EXPECT_TRUE(reject_for(foreign, open_inbound()).message().starts_with("belongs to cluster"));
    const io::ConnId client = harness.open_client_connection();
    harness.inject_event(io::Wakeup{});
    EXPECT_TRUE(reject_for(wrong_cluster, client).message().starts_with("received a request for cluster"));
}

// An outdated member could split an atomic append (H31).
TEST_F(HandshakeTest, RefusesOutdatedMemberInBothDirections) {
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    harness.disconnect(harness.peer(2));
    const pb::HelloReject reject = reject_for(make_outdated(client_hello(), 2), open_inbound());
    EXPECT_EQ(reject.code(), pb::HelloReject::VERSION);
    EXPECT_TRUE(reject.hint().starts_with("upgrade n2 ")) << reject.hint();

    pb::HelloAccept accept;
    accept.set_version(proto::kProtocolVersion);
    const io::ConnId dialed = accept_dial("n2:7001");
    harness.deliver(dialed, message_frame(Type::hello_accept, 0, make_outdated(accept, 2)), true);
    EXPECT_EQ(find_reject(dialed).value_or(make_reject(-1)).message(), reject.message());

    // The operator learns the reason once, and the others continue until the member is upgraded.
    EXPECT_FALSE(link_status(2).connected());
    EXPECT_EQ(link_status(2).hint(), reject.hint());
    EXPECT_EQ(harness.count_events("peer_refused"), 1);
    EXPECT_EQ(harness.count_events("peer_connected"), 2) << "only at the start";
    harness.append_records(1);
    harness.connect(harness.peer(2));
    EXPECT_TRUE(harness.run_until([&] { return harness.peer(2).linked; }));
}

TEST_F(HandshakeTest, RefusesMemberFromBeforeThePreviousRelease) {
    harness.genesis.feature_level = kFirstFeatureLevel;
    harness.start();
    const pb::Hello hello = make_outdated(client_hello(), 2, kPreviousFeatureLevel - 1);
    EXPECT_EQ(reject_for(hello, open_inbound()).code(), pb::HelloReject::VERSION);
}

// A member that was downgraded after the leader had proposed the raise would otherwise keep its connections.
TEST_F(HandshakeTest, RaiseClosesTheConnectionsOfAnOutdatedMember) {
    harness.genesis.feature_level = kFirstFeatureLevel;
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    harness.peer(2).mute = harness.peer(3).mute = true;
    pb::Request raise;
    raise.mutable_raise_feature();
    const uint32_t raising = harness.send_request(raise);
    harness.run_for(milliseconds(5));

    harness.disconnect(harness.peer(3));
    std::vector<io::ConnId> conns;
    for (const bool is_bulk : {false, true}) {
        pb::Hello hello = make_outdated(client_hello(), 3);
        hello.set_bulk(is_bulk);
        conns.push_back(open_inbound());
        harness.deliver(conns.back(), message_frame(Type::hello, 0, hello), true);
        ASSERT_FALSE(find_reject(conns.back()));
    }
    ASSERT_TRUE(link_status(3).connected());

    harness.peer(2).mute = false;
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.control.contains(raising); }));
    ASSERT_TRUE(harness.responses.control[raising].features().raised());
    for (const io::ConnId conn : conns) EXPECT_TRUE(find_reject(conn) && harness.closed.contains(conn));
    EXPECT_TRUE(link_status(3).hint().starts_with("upgrade n3 "));
    EXPECT_TRUE(link_status(2).connected());
}

// The limit keeps anyone who can reach the port from exhausting memory. Disconnected peers must not count, or
// a new leader that this member does not know yet could be locked out.
TEST_F(HandshakeTest, LimitsUnknownPeersToSixteen) {
    harness.start();
    for (uint64_t id = 10; id < 26; ++id) harness.add_peer(id);
    NodeHarness::FakePeer extra = make_peer(26);
    harness.connect(extra);
    EXPECT_EQ(find_reject(extra.conn).value_or(make_reject(-1)).code(), pb::HelloReject::BUSY);
    EXPECT_TRUE(harness.peer(25).linked);
    harness.disconnect(harness.peer(10));
    harness.connect(extra);
    EXPECT_FALSE(find_reject(extra.conn));
}

TEST_F(HandshakeTest, LimitsInboundBulkConnectionsToSixteen) {
    harness.start();
    harness.dials.clear();
    harness.send_as(harness.peer(2), raft::msg::InstallSnapshot{Term{9}, {Term{8}, Index{1000}}});
    NodeHarness::FakePeer source = make_peer(2);
    harness.accept_dial(source, harness.wait_for_dial("n2:7001"));  // outbound connections do not count
    for (int i = 0; i < 16; ++i) EXPECT_FALSE(find_reject(harness.connect_bulk(harness.peer(2))));
    EXPECT_TRUE(find_reject(harness.connect_bulk(harness.peer(2))));
}

TEST_F(HandshakeTest, BulkConnectionMayCloseDuringFileRead) {
    harness.options.settings.log.scrub_rate = 0;
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    harness.append_records(1);
    harness.take_snapshot();
    const std::string name = harness.node().snapshot()->archives.at(0).name();
    proto::FileRequest request{};
    request.size = sizeof request, request.bytes_max = 1u << 20;
    std::memcpy(request.name, name.data(), name.size());
    const io::ConnId conn = harness.connect_bulk(harness.peer(2));
    harness.before_opening(name, [&] {
        io::Event closed{harness.kernel.now(), io::Closed{conn, io::CloseReason::reset}};
        harness.mutable_node().handle(closed);
    });
    harness.deliver(conn, proto::make_frame(Type::file_request, 0, proto::fixed_bytes(request)), true);
    harness.run_for(milliseconds(50));
    EXPECT_TRUE(harness.was_opened());
    EXPECT_FALSE(harness.exit_status());
}

// Truncated to one byte, this code from a newer version would be read as WRONG_INCARNATION.
TEST_F(HandshakeTest, UnknownRejectionCodeDoesNotStopMember) {
    harness.start();
    const Slice reject = message_frame(Type::hello_reject, 0, make_reject(256 | pb::HelloReject::WRONG_INCARNATION));
    for (uint64_t id : {2, 3}) harness.deliver(harness.peer(id).conn, reject, true);
    EXPECT_FALSE(harness.exit_status());
}

TEST_F(HandshakeTest, UnknownPeerDoesNotCountTowardRejectingMajority) {
    harness.start();
    harness.add_peer(9);
    pb::HelloReject reject = make_reject(pb::HelloReject::STALE_BOOT);
    reject.set_boot_nonce(harness.peer(9).nonce());  // proves nothing: its boots are not recorded
    for (uint64_t id : {9, 2})
        harness.deliver(harness.peer(id).conn, message_frame(Type::hello_reject, 0, reject), true);
    EXPECT_FALSE(harness.exit_status());
}

TEST_F(HandshakeTest, StatusDescribesDisconnectedMember) {
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    harness.disconnect(harness.peer(2));
    harness.inject_event(io::Closed{harness.wait_for_dial("n2:7001"), io::CloseReason::peer_untrusted});
    EXPECT_NE(link_status(2).hint().find("raftctl tls show"), std::string::npos);
    pb::Request request;
    request.mutable_features();
    EXPECT_EQ(harness.rpc(request).features().members(1).level_max(), 0u)
        << "the member may return with an older version";
}

// The network reports the connection as open in the same turn in which the member abandons it.
TEST_F(HandshakeTest, IgnoresOpenOfAbandonedDial) {
    harness.start();
    harness.disconnect(harness.peer(2));
    const io::ConnId conn = harness.wait_for_dial("n2:7001");
    ASSERT_TRUE(harness.run_until([&] { return harness.closed.contains(conn); }));
    harness.unhandled.clear();
    harness.inject_event(io::Opened{conn, io::ConnClass::peer_control, false, "played"});
    harness.run_for(milliseconds(5));
    EXPECT_TRUE(harness.unhandled.empty());
    EXPECT_FALSE(harness.exit_status());
}

// The leader is not in n1's configuration, and n1 has forgotten it by the time its rejection arrives.
TEST_F(HandshakeTest, HandlesBulkRejectionFromForgottenPeer) {
    harness.start();
    NodeHarness::FakePeer leader = make_peer(9);
    harness.connect(leader, "n9:7001");
    harness.send_as(leader, raft::msg::InstallSnapshot{Term{9}, {Term{8}, Index{1000}}});
    const io::ConnId conn = harness.wait_for_dial("n9:7001");
    harness.inject_event(io::Opened{conn, io::ConnClass::peer_bulk, false, "played"});
    harness.disconnect(leader);
    harness.add_peer(10);
    harness.deliver(conn, message_frame(Type::hello_reject, 0, make_reject(pb::HelloReject::STALE_BOOT)), true);
    EXPECT_TRUE(harness.closed.contains(conn));
    EXPECT_FALSE(harness.exit_status());
}

/// Runs the member as n3, which dials the others first.
struct DialerHandshakeTest : HandshakeTest {
    void SetUp() override {
        SimFiles files(harness.storage);
        ASSERT_TRUE(snapshot::create_data_dir(files, "/data", harness.genesis, NodeId{3}));
        ASSERT_TRUE(wal::create_first_segment(files, {.dir = "/data/wal",
                                                      .cluster_id = harness.genesis.cluster_id,
                                                      .incarnation = harness.genesis.members[2].incarnation,
                                                      .base = snapshot::genesis_point(harness.genesis),
                                                      .first_segment_bytes = harness.options.first_segment_bytes,
                                                      .segment_bytes = harness.options.settings.log.segment_bytes}));
        harness.options.settings.name = "n3";
        harness.start();
    }
};

// Both sides log the rejections that they send and receive, and suppress only identical repeats.
TEST_F(DialerHandshakeTest, GenesisMismatchMessageIsSameOnBothSides) {
    pb::Hello hello = make_hello(2);
    hello.set_genesis(7);
    EXPECT_TRUE(reject_for(hello, open_inbound()).message().starts_with("n2 (genesis 0000000000000007) and n3"));
}

// Otherwise, with a slow disk, the two members would keep replacing each other's connections.
TEST_F(DialerHandshakeTest, KeepsAcceptedDialWhileDiskIsSlow) {
    harness.disk.hung_until = harness.kernel.now() + milliseconds(800);
    NodeHarness::FakePeer outbound = make_peer(2), inbound = make_peer(2);
    harness.accept_dial(outbound, harness.wait_for_dial("n2:7001"));
    harness.run_for(milliseconds(600));
    harness.connect(inbound);
    EXPECT_TRUE(harness.closed.contains(inbound.conn));
    harness.run_for(milliseconds(400));
    EXPECT_FALSE(harness.closed.contains(outbound.conn));
    EXPECT_TRUE(link_status(2).connected());
}

/// n1 is a follower whose leader changes the membership.
struct ReconfigurationHandshakeTest : HandshakeTest {
    FakeLeader leader{harness};
    daemon::MemberInfos infos;

    void SetUp() override {
        harness.start();
        infos = harness.node().config_history().active().infos;
    }
    daemon::MemberInfo& add_learner(uint64_t number) {
        const NodeId id{number};
        const std::string name = "n" + std::to_string(number);
        infos[id] = {
            id,   name, name + ":7001", name + ":7002", snapshot::genesis_incarnation(harness.genesis.cluster_id, id),
            true, 0};
        return infos[id];
    }
    void append_config() {
        Configuration membership;
        for (const auto& [id, info] : infos) membership.current.push_back({id, info.learner});
        const std::vector<std::byte> body = snapshot::encode_cluster_config(membership, infos);
        EntryHeader draft = make_batch_header(0, body);
        draft.kind = EntryKind::membership;
        leader.log.buffer.append(draft, body, leader.term, LogTime{1'700'000'000'000});
        leader.send(leader.log.last(), leader.log.last());
        ASSERT_EQ(harness.node().config_history().active().index, leader.log.last());
    }
    void commit(uint64_t index) {
        leader.commit = Index{index};
        leader.send(leader.log.last() + 1, leader.log.last());
    }
    /// Returns true if n1's disk has a boot record for member `id`.
    bool is_boot_recorded(uint64_t id) const {
        const auto parsed = snapshot::parse_boots(harness.storage.visible_bytes("/data/boots"));
        return parsed && parsed->boots.peers.contains(NodeId{id});
    }
};

// The first addition is rolled back. If its connection stayed open, it would act as the new member.
TEST_F(ReconfigurationHandshakeTest, ClosesConnectionWhenIdIsReassigned) {
    add_learner(4);
    append_config();
    NodeHarness::FakePeer& first = harness.add_peer(4);
    ASSERT_TRUE(harness.run_until([&] { return first.linked; }));
    leader.term = leader.term + 1;
    leader.log.buffer.truncate_after(Index{});
    add_learner(4).incarnation = {1, 2};
    append_config();
    EXPECT_FALSE(first.linked);
    commit(1);
    EXPECT_FALSE(is_boot_recorded(4));
}

TEST_F(ReconfigurationHandshakeTest, RedialsWhenAddressChanges) {
    harness.disconnect(harness.peer(3));
    const io::ConnId conn = harness.wait_for_dial("n3:7001");
    infos.at(NodeId{3}).peer = "elsewhere:7001";
    append_config();
    EXPECT_TRUE(harness.closed.contains(conn));
    harness.wait_for_dial("elsewhere:7001");
}

// The second boot is recorded while the file is still being written for the first.
TEST_F(ReconfigurationHandshakeTest, RecordsBootWhenMemberAdditionCommits) {
    for (uint64_t id : {4, 5, 6}) {
        add_learner(id);
        append_config();
        harness.add_peer(id);
    }
    harness.disk.hung_until = harness.kernel.now() + milliseconds(100);
    commit(1);
    commit(2);
    ASSERT_TRUE(harness.run_until([&] { return is_boot_recorded(4) && is_boot_recorded(5); }));
    EXPECT_FALSE(is_boot_recorded(6));
}

// The message "expected n1 but reached n1" would be useless.
TEST_F(ReconfigurationHandshakeTest, RejectionNamesReplacedMember) {
    infos.erase(NodeId{1});
    add_learner(4).name = "n1";
    append_config();
    pb::Hello hello = make_hello(3);
    hello.set_expect_node_id(4);
    EXPECT_EQ(reject_for(hello, open_inbound()).message(),
              "expected to reach the previous incarnation of n1, which has been replaced");
}

}  // namespace
}  // namespace raftd::sim
