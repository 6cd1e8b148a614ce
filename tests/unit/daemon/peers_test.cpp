// Links to the other members, and where files are fetched from.
#include <gtest/gtest.h>

#include <algorithm>

#include "sim/world/files.h"
#include "snapshot/datadir/boots.h"
#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

// It said once where it listens, and has moved since: where it answers counts for more.
TEST(Peers, FilesAreFetchedFromWhereAMemberAnswers) {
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

// It greeted before it had heard that it has moved, and says where it was. Its link lasts.
TEST(Peers, FilesAreFetchedFromAMemberThatHasMovedUnawares) {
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

/// n1 leads, with two others that show no certificates.
struct PlainPeers : testing::Test {
    NodeHarness harness;

    void SetUp() override {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        ASSERT_TRUE(harness.peer(2).linked && harness.peer(3).linked);
        harness.unhandled.clear();
    }
    /// Somebody greets n1 as member 2; what n1 says to that.
    pb::HelloReject reject_for(NodeHarness::FakePeer impostor) {
        harness.connect(impostor);
        harness.run_for(milliseconds(5));
        for (const NodeHarness::SentFrame& sent : harness.unhandled)
            if (sent.conn == impostor.conn && sent.type() == proto::FrameType::hello_reject)
                return parse_reject(sent.payload().view());
        ADD_FAILURE() << "nobody was refused";
        return {};
    }
    /// The newest start of this member that n1 has on its disk; 0: none.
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
    /// The process at this member's address refuses n1 when it dials.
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

// The disk refused to note a start, once. From then on no member could link, though the disk was well.
TEST_F(PlainPeers, AStartThatWasntNotedIsNotedWithTheNextGreeting) {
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

// Rolled back, the addition leaves its id to another member, which must not be taken for a copy of the first.
TEST_F(PlainPeers, StartsOfANewMemberAreNotedOnceItsAdditionIsCommitted) {
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = harness.peer(id).match;
    harness.send_request(harness.change_members_request({1, 2, 3}, {4}));
    ASSERT_TRUE(harness.run_until(
        [&] { return harness.node().config_history().active().infos.contains(NodeId{4}); }));
    NodeHarness::FakePeer& added = harness.add_peer(4);
    ASSERT_TRUE(harness.run_until([&] { return added.linked; }));
    harness.run_for(milliseconds(100));
    EXPECT_EQ(recorded_boot(4), 0u);
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = Index{UINT64_MAX};
    EXPECT_TRUE(harness.run_until([&] { return recorded_boot(4) == 1; }));
    EXPECT_TRUE(added.linked);
}

// Its data directory isn't the one that was made for it. Who greets in its name ends nobody, and the true one
// stays.
TEST_F(PlainPeers, AKnownMemberWithAnotherIncarnationIsRefused) {
    NodeHarness::FakePeer impostor = make_peer2();
    impostor.incarnation = Incarnation{1, 2};
    const pb::HelloReject reject = reject_for(impostor);
    EXPECT_EQ(reject.code(), pb::HelloReject::WRONG_INCARNATION) << reject.message();
    expect_cluster_unaffected();
}

// Its directory was copied: the copy ends, and n1 goes on.
TEST_F(PlainPeers, ACopyOfThisMemberIsRefused) {
    NodeHarness::FakePeer copy;
    copy.id = NodeId{1};
    const pb::HelloReject reject = reject_for(copy);
    EXPECT_EQ(reject.code(), pb::HelloReject::COPIED_BOOT) << reject.message();
    expect_cluster_unaffected();
}

TEST_F(PlainPeers, AMemberOfALaterProtocolIsRefused) {
    NodeHarness::FakePeer later;
    harness.open_connection(later);
    pb::Hello hello = client_hello();
    hello.set_node_id(2);
    hello.set_version_min(hello.version_max() + 1);
    hello.set_version_max(hello.version_min() + 1);
    harness.deliver(later.conn, message_frame(proto::FrameType::hello, 0, hello), true);
    harness.run_for(milliseconds(5));
    ASSERT_FALSE(harness.unhandled.empty());
    EXPECT_EQ(parse_reject(harness.unhandled.back().payload().view()).code(), pb::HelloReject::VERSION);
    expect_cluster_unaffected();
}

// The same when it is dialed: n1 refuses, and doesn't take the answer for its own trouble.
TEST_F(PlainPeers, WhoAnswersWithAnotherIncarnationIsRefused) {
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

// Two addresses were swapped. Taken for member 2, member 3 would count twice.
TEST_F(PlainPeers, WhoAnswersAtTheAddressOfAnotherIsRefused) {
    harness.dials.clear();
    harness.disconnect(harness.peer(2));
    ASSERT_TRUE(harness.run_until([&] { return !harness.dials.empty(); }));
    NodeHarness::FakePeer third = harness.peer(3);
    harness.accept_dial(third, harness.dials.front().conn);
    ASSERT_TRUE(harness.run_until([&] { return harness.closed.contains(third.conn); }));
    harness.run_for(milliseconds(5));
    EXPECT_EQ(parse_reject(harness.unhandled.back().payload().view()).code(), pb::HelloReject::WRONG_NODE);
}

// Restored from another backup under the same cluster id: its entries have the same places, and other bytes.
TEST_F(PlainPeers, AMemberThatBeganWithOtherDataIsRefused) {
    NodeHarness::FakePeer impostor = make_peer2();
    impostor.genesis = 7;
    const pb::HelloReject reject = reject_for(impostor);
    EXPECT_EQ(reject.code(), pb::HelloReject::WRONG_INCARNATION) << reject.message();
    EXPECT_NE(reject.message().find("n2 (genesis 0000000000000007)"), std::string::npos) << reject.message();
    EXPECT_NE(reject.hint().find("from the same backup"), std::string::npos) << reject.hint();
    expect_cluster_unaffected();
}

// An old copy of a directory has the first nonce's upper half, one that was made again has another.
TEST_F(PlainPeers, ADirectoryMadeAgainIsToldFromAnOldCopy) {
    NodeHarness::FakePeer impostor = make_peer2();
    impostor.boot = {1, impostor.nonce() + 1};
    EXPECT_EQ(reject_for(impostor).code(), pb::HelloReject::COPIED_BOOT);
    impostor.boot = {1, uint64_t{77} << 32};
    EXPECT_EQ(reject_for(impostor).code(), pb::HelloReject::WRONG_INCARNATION);
    expect_cluster_unaffected();
}

// Without TLS anybody may be at an address that a member had: he can't show that he has met this directory.
TEST_F(PlainPeers, AStrangerAtTheAddressOfAMemberEndsNobody) {
    for (auto code :
         {pb::HelloReject::WRONG_INCARNATION, pb::HelloReject::STALE_BOOT, pb::HelloReject::COPIED_BOOT}) {
        reject_dial(2, code, 0);
        EXPECT_FALSE(harness.exit_status());
    }
    harness.connect(harness.peer(2));
    ASSERT_TRUE(harness.run_until([&] { return harness.peer(2).linked; }));
    reject_dial(2, pb::HelloReject::STALE_BOOT, harness.peer(2).nonce());
    EXPECT_TRUE(harness.exit_status());
}

// Two of three members were restored once more, and the third still has its first restore.
TEST_F(PlainPeers, ADirectoryMadeAgainEndsOnlyWhenMostMembersSaySo) {
    reject_dial(2, pb::HelloReject::WRONG_INCARNATION, harness.peer(2).nonce());
    EXPECT_FALSE(harness.exit_status());
    reject_dial(3, pb::HelloReject::WRONG_INCARNATION, harness.peer(3).nonce());
    EXPECT_TRUE(harness.exit_status());
}

struct CertifiedPeers : testing::Test {
    NodeHarness harness;

    void SetUp() override {
        for (uint64_t id : {2, 3}) harness.peer(id).principal = certificate(id);
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        ASSERT_TRUE(harness.peer(2).linked && harness.peer(3).linked);
        harness.unhandled.clear();
    }
    Principal certificate(uint64_t id) const {
        return {.cluster = harness.genesis.cluster_id, .member = NodeId{id}};
    }
    /// Somebody with the name of n2 and this certificate. The stage plays the true n2 beside it.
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
    /// What n1 said to it.
    std::vector<proto::FrameType> frame_types_sent(io::ConnId conn) const {
        std::vector<proto::FrameType> types;
        for (const NodeHarness::SentFrame& sent : harness.unhandled)
            if (sent.conn == conn) types.push_back(sent.type());
        return types;
    }
};

// Else one stolen disk of a member would speak for all of them, and push their connections aside.
TEST_F(CertifiedPeers, NobodyGreetsInTheNameOfAnother) {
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

TEST_F(CertifiedPeers, WhoAnswersForAnotherHearsNothing) {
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

// A member whose own greeting is refused like this ends itself, with reason.
TEST_F(CertifiedPeers, WhoHasNotGreetedRefusesNobody) {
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

// A new member is asked for its incarnation at the address given: that decides who joins.
TEST_F(CertifiedPeers, AProbeBelievesNobodyElse) {
    harness.dials.clear();
    pb::Request request = harness.change_members_request({1, 2, 3}, {4});
    request.mutable_change_members()->mutable_target(3)->clear_incarnation();
    const uint32_t stream = harness.send_request(request);
    ASSERT_TRUE(harness.run_until([&] { return !harness.dials.empty(); }));
    NodeHarness::FakePeer impostor = make_impostor(certificate(3));
    impostor.id = NodeId{4};
    harness.accept_dial(impostor, harness.dials.front().conn);
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.control.contains(stream); }));
    EXPECT_NE(harness.responses.control[stream].error().message().find("certificate of n3"),
              std::string::npos)
        << harness.responses.control[stream].error().message();
}

TEST_F(CertifiedPeers, FilesAreAskedOfNobodyElse) {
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
