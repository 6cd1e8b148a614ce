// Tests the links to other members and the choice of address for file transfers.
#include <gtest/gtest.h>

#include <algorithm>

#include "sim/world/files.h"
#include "snapshot/datadir/boots.h"
#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

// The member has moved since it advertised an address. The address at which it accepts a dial takes
// precedence.
TEST(Peers, FetchesFilesFromAddressThatAcceptedDial) {
    NodeHarness harness;
    harness.start();
    NodeHarness::FakePeer& leader = harness.peer(2);
    harness.disconnect(leader);
    harness.connect(leader, "n2.before:7001");
    ASSERT_TRUE(harness.run_until([&] { return leader.linked; }));
    harness.disconnect(leader);
    harness.dials.clear();
    ASSERT_TRUE(harness.run_until([&] { return !harness.dials.empty(); }));
    EXPECT_EQ(harness.dials.front().address, "n2:7001");
    harness.accept_dial(leader, harness.dials.front().conn);
    harness.run_for(milliseconds(5));

    harness.dials.clear();
    harness.send_append_as(leader, {Term{9}, {Term{}, Index{}}, Index{}, Index{}, 1}, 0, {});
    harness.send_as(leader, raft::msg::InstallSnapshot{Term{9}, {Term{8}, Index{1000}}});
    harness.run_for(milliseconds(5));
    ASSERT_EQ(harness.dials.size(), 1u);
    EXPECT_EQ(harness.dials.front().kind, io::ConnClass::peer_bulk);
    EXPECT_EQ(harness.dials.front().address, "n2:7001");
}

// The member connected before it learned of its move, so it advertised its old address. The link stays up.
TEST(Peers, FetchAlternatesBetweenAdvertisedAndConfiguredAddress) {
    NodeHarness harness;
    harness.start();
    NodeHarness::FakePeer& leader = harness.peer(2);
    harness.disconnect(leader);
    harness.connect(leader, "n2.before:7001");
    ASSERT_TRUE(harness.run_until([&] { return leader.linked; }));
    harness.dials.clear();
    harness.send_append_as(leader, {Term{9}, {Term{}, Index{}}, Index{}, Index{}, 1}, 0, {});
    std::vector<std::string> addresses;
    for (int tries = 0; tries < 3; ++tries) {
        ASSERT_TRUE(harness.run_until([&] {
            harness.send_as(leader, raft::msg::InstallSnapshot{Term{9}, {Term{8}, Index{1000}}});
            return !harness.dials.empty();
        }));
        addresses.push_back(harness.dials.front().address);
        NodeHarness::FakePeer unreachable;
        unreachable.conn = harness.dials.front().conn;
        harness.disconnect(unreachable);
        harness.dials.clear();
    }
    EXPECT_EQ(addresses, (std::vector<std::string>{"n2.before:7001", "n2:7001", "n2.before:7001"}));
}

/// n1 is the leader, and its two peers present no certificates.
struct PlainPeers : testing::Test {
    NodeHarness harness;

    void SetUp() override {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        ASSERT_TRUE(harness.peer(2).linked && harness.peer(3).linked);
        harness.unhandled.clear();
    }
    /// Connects as `impostor` and returns the HelloReject that n1 sends.
    pb::HelloReject reject_for(NodeHarness::FakePeer impostor) {
        harness.connect(impostor);
        harness.run_for(milliseconds(5));
        for (const NodeHarness::SentFrame& sent : harness.unhandled)
            if (sent.conn == impostor.conn && sent.type() == proto::FrameType::hello_reject)
                return parse_reject(sent.payload().view());
        ADD_FAILURE() << "n1 sent no HelloReject";
        return {};
    }
    /// Returns the latest boot number that n1 has persisted for member `id`, or 0 if there is none.
    uint64_t recorded_boot(uint64_t id) {
        SimFiles files(harness.storage);
        std::string bytes;
        EXPECT_EQ(io::read_file(files, "/data/boots", 1u << 20, bytes).error, 0);
        const auto parsed = snapshot::parse_boots(as_bytes(bytes));
        EXPECT_TRUE(parsed);
        const auto iter = parsed->boots.peers.find(NodeId{id});
        return iter == parsed->boots.peers.end() ? 0 : iter->second.number;
    }
    static pb::HelloReject parse_reject(ByteView payload) {
        const ByteView bytes = proto::extract_message(payload);
        pb::HelloReject reject;
        EXPECT_TRUE(reject.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())));
        return reject;
    }
    static NodeHarness::FakePeer make_peer2() {
        NodeHarness::FakePeer peer;
        peer.id = NodeId{2};
        return peer;
    }
    /// Waits until n1 dials member `id`, and rejects the handshake with `code` and `nonce`.
    void reject_dial(uint64_t id, pb::HelloReject::Code code, uint64_t nonce) {
        NodeHarness::FakePeer& peer = harness.peer(id);
        if (peer.linked) harness.disconnect(peer);
        harness.dials.clear();
        const std::string address = "n" + std::to_string(id) + ":7001";
        auto dial = [&] {
            return std::find_if(harness.dials.begin(), harness.dials.end(),
                                [&](const auto& attempt) { return attempt.address == address; });
        };
        ASSERT_TRUE(harness.run_until([&] { return dial() != harness.dials.end(); }));
        pb::HelloReject reject;
        reject.set_code(code);
        reject.set_boot_nonce(nonce);
        harness.refuse_dial(peer, dial()->conn, reject);
        harness.run_for(milliseconds(5));
    }
    void expect_cluster_unaffected() {
        EXPECT_FALSE(harness.exit_status());
        EXPECT_TRUE(harness.peer(2).linked);
        EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, proto::AppendCode::committed);
    }
};

struct ReplacedCluster : PlainPeers {
    static pb::HelloReject replacement_at(const std::string& address) {
        pb::HelloReject reject;
        reject.set_code(pb::HelloReject::CLUSTER_REPLACED);
        reject.mutable_cluster_id()->set_low(7);
        reject.set_peer(address);
        return reject;
    }
    /// Answers n1's next dial of n2 with `reject`.
    void answer_dial(const pb::HelloReject& reject, const std::optional<Principal>& principal = {}) {
        if (harness.peer(2).linked) harness.disconnect(harness.peer(2));
        harness.dials.clear();
        ASSERT_TRUE(harness.run_until([&] { return !harness.dials.empty(); }));
        NodeHarness::FakePeer responder = make_peer2();
        responder.principal = principal;
        harness.refuse_dial(responder, harness.dials.front().conn, reject);
        harness.run_for(milliseconds(5));
    }
};

TEST_F(ReplacedCluster, IncomingConnectionNeverStopsAMember) {
    NodeHarness::FakePeer stranger = make_peer2();
    harness.open_connection(stranger);
    for (const io::ConnId conn : {stranger.conn, harness.peer(2).conn})
        harness.deliver(conn, message_frame(proto::FrameType::hello_reject, 0, replacement_at("n2:7001")), true);
    harness.run_for(milliseconds(5));
    EXPECT_FALSE(harness.exit_status());
}

TEST_F(ReplacedCluster, StopsOnlyForTheDialedAddressAndHost) {
    const pb::HelloReject reject = replacement_at("n2:7001");
    answer_dial(replacement_at("copy:7001"));
    answer_dial(reject, Principal{.cluster = {}, .hosts = {"copy"}});
    answer_dial(reject, Principal{.cluster = harness.genesis.cluster_id, .member = NodeId{3}});
    answer_dial(reject, Principal{.cluster = {0, 7}, .member = NodeId{2}});
    ASSERT_FALSE(harness.exit_status());
    answer_dial(reject, Principal{.cluster = {}, .hosts = {"n2"}});
    ASSERT_TRUE(harness.exit_status());
    EXPECT_EQ(harness.exit_status()->code, ExitCode::directory_in_use);
    EXPECT_FALSE(harness.storage.durable_bytes("/data/replaced").empty());
}

TEST_F(ReplacedCluster, StopsForTheOldKeyOfTheDialedMember) {
    answer_dial(replacement_at("n2:7001"), Principal{.cluster = harness.genesis.cluster_id, .member = NodeId{2}});
    ASSERT_TRUE(harness.exit_status());
    EXPECT_EQ(harness.exit_status()->code, ExitCode::directory_in_use);
}

// A joining member replays configurations without itself, and dials members whose keys may be in other hands by now.
TEST_F(ReplacedCluster, NeverStopsOutsideItsConfiguration) {
    harness.send_request(harness.change_members_request({2, 3}, {}));
    ASSERT_TRUE(harness.run_until([&] { return !harness.node().config_history().active().infos.contains(NodeId{1}); }));
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = harness.peer(id).match;

    answer_dial(replacement_at("n2:7001"));
    EXPECT_TRUE(harness.storage.durable_bytes("/data/replaced").empty());
}

/// n1 leads a cluster that has replaced kOldCluster.
struct RecoveredCluster : PlainPeers {
    static constexpr ClusterId kOldCluster{0, 7};

    RecoveredCluster() { harness.genesis.replaced_clusters = {kOldCluster}; }

    std::string alarms() {
        pb::Request request;
        request.mutable_status();
        return fmt::format("{}", fmt::join(harness.rpc(request).status().alarms(), "; "));
    }
    void distrust(int times, std::optional<ClusterId> cluster) {
        for (int i = 0; i < times; ++i) harness.inject_event(io::Distrusted{{}, "10.0.0.2:40000", cluster});
    }
};

// The key may have been stolen with a lost machine, and the Hello can claim anything.
TEST_F(RecoveredCluster, AnOldKeyGetsOnlyTheNewsOfTheReplacement) {
    NodeHarness::FakePeer old = make_peer2();
    old.principal = Principal{.cluster = kOldCluster, .member = NodeId{2}};
    harness.connect(old);
    harness.deliver(old.conn, message_frame(proto::FrameType::join_request, 0, pb::JoinRequest()), true);
    harness.run_for(milliseconds(5));

    ASSERT_EQ(harness.unhandled.size(), 1u);
    const pb::HelloReject reject = parse_reject(harness.unhandled.front().payload().view());
    EXPECT_EQ(reject.code(), pb::HelloReject::CLUSTER_REPLACED);
    EXPECT_EQ(reject.peer(), "n1:7001");
    EXPECT_EQ(alarms(), "old_member peer=played");
    expect_cluster_unaffected();

    // Another member on the same host that merely reconnects has not taken the old member's place.
    harness.disconnect(harness.peer(3));
    harness.connect(harness.peer(3));
    EXPECT_EQ(alarms(), "old_member peer=played");
}

TEST_F(RecoveredCluster, OnlyRepeatedDistrustByAnOldMemberRaisesTheAlarm) {
    distrust(10, harness.genesis.cluster_id);
    distrust(10, std::nullopt);
    distrust(4, kOldCluster);
    harness.run_for(seconds(21));
    distrust(4, kOldCluster);
    EXPECT_EQ(alarms(), "");

    distrust(1, kOldCluster);
    EXPECT_EQ(alarms(), "old_member peer=10.0.0.2 verified=false");
}

// Otherwise two old members could elect a leader before either has dialed a survivor with a higher ID.
TEST_F(ReplacedCluster, DialsAllPeersAtTheStart) { EXPECT_EQ(harness.superseded_dials, 2u); }

// Regression test: after one failed write of the boots file, no member could connect although the disk had
// recovered.
TEST_F(PlainPeers, FailedBootWriteIsRetriedOnNextHandshake) {
    NodeHarness::FakePeer& second = harness.peer(2);
    harness.disconnect(second);
    ++second.boot.number;
    int refused = 0;
    harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
        const bool fails = refused == 0 && call.op == DiskOp::write && call.path.ends_with("/boots");
        refused += fails;
        return DiskFault{fails ? EIO : 0};
    };
    harness.connect(second);
    ASSERT_TRUE(harness.run_until([&] { return refused > 0; }));
    harness.run_for(milliseconds(50));
    EXPECT_FALSE(second.linked);
    harness.connect(second);
    EXPECT_TRUE(harness.run_until([&] { return second.linked; }));
    EXPECT_EQ(recorded_boot(2), 2u);
}

// If the addition is rolled back, another member may get the id and must not be mistaken for a copy of the
// first.
TEST_F(PlainPeers, RecordsBootOfNewMemberAfterAdditionCommits) {
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = harness.peer(id).match;
    harness.send_request(harness.change_members_request({1, 2, 3}, {4}));
    ASSERT_TRUE(harness.run_until([&] { return harness.node().config_history().active().infos.contains(NodeId{4}); }));
    NodeHarness::FakePeer& added = harness.add_peer(4);
    ASSERT_TRUE(harness.run_until([&] { return added.linked; }));
    harness.run_for(milliseconds(100));
    EXPECT_EQ(recorded_boot(4), 0u);
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = Index{UINT64_MAX};
    EXPECT_TRUE(harness.run_until([&] { return recorded_boot(4) == 1; }));
    EXPECT_TRUE(added.linked);
}

// The impostor has a different data directory. Its handshake must neither stop n1 nor displace the real
// member.
TEST_F(PlainPeers, RejectsKnownMemberWithWrongIncarnation) {
    NodeHarness::FakePeer impostor = make_peer2();
    impostor.incarnation = Incarnation{1, 2};
    const pb::HelloReject reject = reject_for(impostor);
    EXPECT_EQ(reject.code(), pb::HelloReject::WRONG_INCARNATION) << reject.message();
    expect_cluster_unaffected();
}

// The data directory of n1 was copied. The copy is told to exit, and n1 continues.
TEST_F(PlainPeers, RejectsCopyOfThisMember) {
    NodeHarness::FakePeer copy;
    copy.id = NodeId{1};
    const pb::HelloReject reject = reject_for(copy);
    EXPECT_EQ(reject.code(), pb::HelloReject::COPIED_BOOT) << reject.message();
    expect_cluster_unaffected();
}

// A member that is killed and started can connect before its old link fails, so n1 cannot know that it is a copy.
TEST_F(PlainPeers, NewBootOfConnectedMemberMayBeARestart) {
    NodeHarness::FakePeer restarted = make_peer2();
    ++restarted.boot.number;
    const pb::HelloReject reject = reject_for(restarted);
    EXPECT_NE(reject.message().find("either it has just stopped, or"), std::string::npos) << reject.message();
    EXPECT_TRUE(reject.hint().starts_with("if both processes are running")) << reject.hint();
    expect_cluster_unaffected();
}

TEST_F(PlainPeers, RejectsNewerProtocolVersion) {
    NodeHarness::FakePeer later;
    harness.open_connection(later);
    pb::Hello hello = client_hello();
    hello.set_node_id(2);
    hello.set_version_min(proto::kProtocolVersion + 1);
    hello.set_version_max(hello.version_min() + 1);
    harness.deliver(later.conn, message_frame(proto::FrameType::hello, 0, hello), true);
    harness.run_for(milliseconds(5));
    ASSERT_FALSE(harness.unhandled.empty());
    EXPECT_EQ(parse_reject(harness.unhandled.back().payload().view()).code(), pb::HelloReject::VERSION);
    expect_cluster_unaffected();
}

// n1 must reject the peer and must not conclude that its own data directory is wrong.
TEST_F(PlainPeers, RejectsDialedPeerWithWrongIncarnation) {
    harness.disconnect(harness.peer(2));
    harness.dials.clear();
    ASSERT_TRUE(harness.run_until([&] { return !harness.dials.empty(); }));
    NodeHarness::FakePeer impostor = make_peer2();
    impostor.incarnation = Incarnation{1, 2};
    const io::ConnId conn = harness.dials.front().conn;
    harness.accept_dial(impostor, conn);
    harness.run_for(milliseconds(5));
    ASSERT_FALSE(harness.unhandled.empty());
    EXPECT_EQ(harness.unhandled.back().type(), proto::FrameType::hello_reject);
    harness.connect(harness.peer(2));
    ASSERT_TRUE(harness.run_until([&] { return harness.peer(2).linked; }));
    expect_cluster_unaffected();
}

// Two addresses were swapped. If member 3 were accepted as member 2, it would count twice.
TEST_F(PlainPeers, RejectsDialedPeerWithWrongId) {
    harness.dials.clear();
    harness.disconnect(harness.peer(2));
    ASSERT_TRUE(harness.run_until([&] { return !harness.dials.empty(); }));
    NodeHarness::FakePeer third = harness.peer(3);
    harness.accept_dial(third, harness.dials.front().conn);
    ASSERT_TRUE(harness.run_until([&] { return harness.closed.contains(third.conn); }));
    harness.run_for(milliseconds(5));
    EXPECT_EQ(parse_reject(harness.unhandled.back().payload().view()).code(), pb::HelloReject::WRONG_NODE);
}

// The peer was restored from another backup with the same cluster id, so it has different entries at the same
// indexes.
TEST_F(PlainPeers, RejectsMemberWithDifferentGenesis) {
    NodeHarness::FakePeer impostor = make_peer2();
    impostor.genesis = 7;
    const pb::HelloReject reject = reject_for(impostor);
    EXPECT_EQ(reject.code(), pb::HelloReject::WRONG_INCARNATION) << reject.message();
    EXPECT_NE(reject.message().find("n2 (genesis 0000000000000007)"), std::string::npos) << reject.message();
    EXPECT_NE(reject.hint().find("with the same backup"), std::string::npos) << reject.hint();
    expect_cluster_unaffected();
}

// The nonce of an old copy has the same upper half as the first nonce. That of a recreated directory does
// not.
TEST_F(PlainPeers, DistinguishesRecreatedDirectoryFromOldCopy) {
    NodeHarness::FakePeer impostor = make_peer2();
    impostor.boot = {1, impostor.nonce() + 1};
    EXPECT_EQ(reject_for(impostor).code(), pb::HelloReject::COPIED_BOOT);
    impostor.boot = {1, uint64_t{77} << 32};
    EXPECT_EQ(reject_for(impostor).code(), pb::HelloReject::WRONG_INCARNATION);
    expect_cluster_unaffected();
}

// Without TLS, any process can listen at a member's former address. Only the nonce proves that it has seen
// n1's data directory before.
TEST_F(PlainPeers, RejectionWithoutKnownNonceDoesNotStopMember) {
    for (auto code : {pb::HelloReject::WRONG_INCARNATION, pb::HelloReject::STALE_BOOT, pb::HelloReject::COPIED_BOOT}) {
        reject_dial(2, code, 0);
        EXPECT_FALSE(harness.exit_status());
    }
    harness.connect(harness.peer(2));
    ASSERT_TRUE(harness.run_until([&] { return harness.peer(2).linked; }));
    reject_dial(2, pb::HelloReject::STALE_BOOT, harness.peer(2).nonce());
    EXPECT_TRUE(harness.exit_status());
}

// For example, two of three members were restored again while the third still runs from the first restore.
TEST_F(PlainPeers, RecreatedDirectoryExitsOnlyWhenMajorityRejectsIt) {
    reject_dial(2, pb::HelloReject::WRONG_INCARNATION, harness.peer(2).nonce());
    EXPECT_FALSE(harness.exit_status());
    reject_dial(3, pb::HelloReject::WRONG_INCARNATION, harness.peer(3).nonce());
    EXPECT_TRUE(harness.exit_status());
}

struct TlsPeers : testing::Test {
    NodeHarness harness;

    void SetUp() override {
        for (uint64_t id : {2, 3}) harness.peer(id).principal = certificate(id);
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        ASSERT_TRUE(harness.peer(2).linked && harness.peer(3).linked);
        harness.unhandled.clear();
    }
    Principal certificate(uint64_t id) const { return {.cluster = harness.genesis.cluster_id, .member = NodeId{id}}; }
    /// Returns a peer that claims to be n2 and presents `principal`. The harness still runs the real n2.
    NodeHarness::FakePeer make_impostor(const Principal& principal) {
        NodeHarness::FakePeer peer;
        peer.id = NodeId{2};
        peer.principal = principal;
        return peer;
    }
    std::vector<Principal> wrong_certificates() const {
        Principal foreign = certificate(2);
        foreign.cluster.high ^= 1;
        return {certificate(3),
                foreign,
                {.cluster = harness.genesis.cluster_id, .permissions = Permissions::all(), .name = "ingest"}};
    }
    /// Returns the types of the unhandled frames that n1 sent on `conn`.
    std::vector<proto::FrameType> frame_types_sent(io::ConnId conn) const {
        std::vector<proto::FrameType> types;
        for (const NodeHarness::SentFrame& sent : harness.unhandled)
            if (sent.conn == conn) types.push_back(sent.type());
        return types;
    }
};

// A member with an outdated configuration must accept a new address, but not the certificate of a third member.
TEST_F(TlsPeers, HostNameMustNotBelongToAnotherMember) {
    for (const std::string host : {"n3", "n2", "moved"}) {
        NodeHarness::FakePeer peer = make_impostor({.cluster = {}, .hosts = {host}});
        harness.connect(peer);
        harness.run_for(milliseconds(5));
        EXPECT_EQ(frame_types_sent(peer.conn) == std::vector{proto::FrameType::hello_reject}, host == "n3") << host;
    }
}

// Otherwise one stolen member certificate could impersonate every member and displace their connections.
TEST_F(TlsPeers, RejectsIncomingPeerWithWrongCertificate) {
    const io::ConnId real_conn = harness.peer(2).conn;
    for (const Principal& principal : wrong_certificates()) {
        NodeHarness::FakePeer impostor = make_impostor(principal);
        harness.connect(impostor);
        harness.run_for(milliseconds(5));
        EXPECT_EQ(frame_types_sent(impostor.conn), std::vector{proto::FrameType::hello_reject});
    }
    EXPECT_TRUE(harness.peer(2).linked);
    EXPECT_EQ(harness.peer(2).conn, real_conn);
}

TEST_F(TlsPeers, RejectsDialedPeerWithWrongCertificate) {
    for (const Principal& principal : wrong_certificates()) {
        harness.disconnect(harness.peer(2));
        harness.dials.clear();
        ASSERT_TRUE(harness.run_until([&] { return !harness.dials.empty(); }));
        NodeHarness::FakePeer impostor = make_impostor(principal);
        harness.accept_dial(impostor, harness.dials.front().conn);
        harness.run_for(milliseconds(5));
        EXPECT_EQ(frame_types_sent(harness.dials.front().conn), std::vector{proto::FrameType::hello_reject});
        harness.connect(harness.peer(2));
        ASSERT_TRUE(harness.run_until([&] { return harness.peer(2).linked; }));
    }
}

// The same HelloReject from a peer that has completed the handshake correctly makes n1 exit.
TEST_F(TlsPeers, IgnoresRejectionBeforeHandshake) {
    pb::HelloReject reject;
    reject.set_code(pb::HelloReject::COPIED_BOOT);
    reject.set_boot_nonce(harness.peer(3).nonce());
    NodeHarness::FakePeer stranger = make_impostor(certificate(3));
    harness.open_connection(stranger);
    const Slice frame =
        proto::make_message_frame(proto::FrameType::hello_reject, 0, as_bytes(reject.SerializeAsString()));
    harness.deliver(stranger.conn, frame, true);
    harness.run_for(milliseconds(5));
    EXPECT_FALSE(harness.exit_status());
    harness.deliver(harness.peer(3).conn, frame, true);
    harness.run_for(milliseconds(5));
    EXPECT_TRUE(harness.exit_status());
}

// A probe asks the new member for its incarnation, so the response determines which process joins.
TEST_F(TlsPeers, ProbeRejectsWrongCertificate) {
    harness.dials.clear();
    pb::Request request = harness.change_members_request({1, 2, 3}, {4});
    request.mutable_change_members()->mutable_target(3)->clear_incarnation();
    const uint32_t stream = harness.send_request(request);
    ASSERT_TRUE(harness.run_until([&] { return !harness.dials.empty(); }));
    NodeHarness::FakePeer impostor = make_impostor(certificate(3));
    impostor.id = NodeId{4};
    harness.accept_dial(impostor, harness.dials.front().conn);
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.control.contains(stream); }));
    EXPECT_NE(harness.responses.control[stream].error().message().find("certificate of n3"), std::string::npos)
        << harness.responses.control[stream].error().message();
}

TEST_F(TlsPeers, FileFetchRejectsWrongCertificate) {
    NodeHarness::FakePeer& leader = harness.peer(2);
    harness.dials.clear();
    harness.send_append_as(leader, {Term{99}, {Term{}, Index{}}, Index{}, Index{}, 1}, 0, {});
    harness.send_as(leader, raft::msg::InstallSnapshot{Term{99}, {Term{98}, Index{1000}}});
    harness.run_for(milliseconds(5));
    ASSERT_EQ(harness.dials.size(), 1u);
    ASSERT_EQ(harness.dials.front().kind, io::ConnClass::peer_bulk);
    const io::ConnId conn = harness.dials.front().conn;
    NodeHarness::FakePeer impostor = make_impostor(certificate(3));
    harness.accept_dial(impostor, conn);
    harness.run_for(milliseconds(5));
    EXPECT_EQ(frame_types_sent(conn), std::vector{proto::FrameType::hello_reject});
}

}  // namespace
}  // namespace raftd::sim
