// Links to the other members, and where files are fetched from.
#include <gtest/gtest.h>

#include <algorithm>

#include "sim/world/files.h"
#include "snapshot/boots.h"
#include "tests/support/stage.h"

namespace raftd::sim {
namespace {

// It said once where it listens, and has moved since: where it answers counts for more.
TEST(Peers, FilesAreFetchedFromWhereAMemberAnswers) {
    Stage stage;
    stage.start();
    Stage::Peer& leader = stage.peer(2);
    stage.hang_up(leader);
    stage.connect(leader, "n2.before:7001");
    ASSERT_TRUE(stage.until([&] { return leader.linked; }));
    stage.hang_up(leader);
    stage.dialed.clear();
    ASSERT_TRUE(stage.until([&] { return !stage.dialed.empty(); }));
    EXPECT_EQ(stage.dialed.front().address, "n2:7001");
    stage.take_dial(leader, stage.dialed.front().conn);
    stage.run_for(milliseconds(5));

    stage.dialed.clear();
    stage.send_append_as(leader, {Term{9}, {Term{}, Index{}}, Index{}, Index{}, 1}, 0, {});
    stage.send_as(leader, raft::msg::Snapshot{Term{9}, {Term{8}, Index{1000}}});
    stage.run_for(milliseconds(5));
    ASSERT_EQ(stage.dialed.size(), 1u);
    EXPECT_EQ(stage.dialed.front().kind, io::ConnClass::peer_bulk);
    EXPECT_EQ(stage.dialed.front().address, "n2:7001");
}

// It greeted before it had heard that it has moved, and says where it was. Its link lasts.
TEST(Peers, FilesAreFetchedFromAMemberThatHasMovedUnawares) {
    Stage stage;
    stage.start();
    Stage::Peer& leader = stage.peer(2);
    stage.hang_up(leader);
    stage.connect(leader, "n2.before:7001");
    ASSERT_TRUE(stage.until([&] { return leader.linked; }));
    stage.dialed.clear();
    stage.send_append_as(leader, {Term{9}, {Term{}, Index{}}, Index{}, Index{}, 1}, 0, {});
    std::vector<std::string> asked;
    for (int tries = 0; tries < 3; ++tries) {
        ASSERT_TRUE(stage.until([&] {
            stage.send_as(leader, raft::msg::Snapshot{Term{9}, {Term{8}, Index{1000}}});
            return !stage.dialed.empty();
        }));
        asked.push_back(stage.dialed.front().address);
        Stage::Peer nobody;
        nobody.conn = stage.dialed.front().conn;
        stage.hang_up(nobody);
        stage.dialed.clear();
    }
    EXPECT_EQ(asked, (std::vector<std::string>{"n2.before:7001", "n2:7001", "n2.before:7001"}));
}

/// n1 leads, with two others that show no certificates.
struct PlainPeers : testing::Test {
    Stage stage;

    void SetUp() override {
        stage.start();
        ASSERT_TRUE(stage.lead());
        ASSERT_TRUE(stage.peer(2).linked && stage.peer(3).linked);
        stage.others.clear();
    }
    /// Somebody greets n1 as member 2; what n1 says to that.
    pb::HelloNo said_to(Stage::Peer it) {
        stage.connect(it);
        stage.run_for(milliseconds(5));
        for (const Stage::Sent& sent : stage.others)
            if (sent.conn == it.conn && sent.type() == proto::FrameType::hello_no)
                return as_no(sent.payload().view());
        ADD_FAILURE() << "nobody was refused";
        return {};
    }
    /// The newest start of this member that n1 has on its disk; 0: none.
    uint64_t noted(uint64_t id) {
        SimFiles files(stage.storage);
        std::string bytes;
        EXPECT_EQ(io::read_file(files, "/data/boots", 1u << 20, bytes).error, 0);
        const auto there = snapshot::parse_boots(as_bytes(bytes));
        EXPECT_TRUE(there);
        const auto found = there->boots.peers.find(NodeId{id});
        return found == there->boots.peers.end() ? 0 : found->second.number;
    }
    static pb::HelloNo as_no(ByteView payload) {
        const ByteView bytes = proto::message_in(payload);
        pb::HelloNo no;
        EXPECT_TRUE(no.ParseFromArray(bytes.data(), static_cast<int>(bytes.size())));
        return no;
    }
    static Stage::Peer second() {
        Stage::Peer peer;
        peer.id = NodeId{2};
        return peer;
    }
    /// The process at this member's address refuses n1 when it dials.
    void refused_at(uint64_t id, pb::HelloNo::Code code, uint64_t nonce) {
        Stage::Peer& peer = stage.peer(id);
        if (peer.linked) stage.hang_up(peer);
        stage.dialed.clear();
        const std::string address = "n" + std::to_string(id) + ":7001";
        auto dial = [&] {
            return std::find_if(stage.dialed.begin(), stage.dialed.end(),
                                [&](const auto& one) { return one.address == address; });
        };
        ASSERT_TRUE(stage.until([&] { return dial() != stage.dialed.end(); }));
        pb::HelloNo no;
        no.set_code(code);
        no.set_boot_nonce(nonce);
        stage.refuse_dial(peer, dial()->conn, no);
        stage.run_for(milliseconds(5));
    }
    void expect_others_stay() {
        EXPECT_FALSE(stage.ended());
        EXPECT_TRUE(stage.peer(2).linked);
        EXPECT_EQ(stage.appended(Draft::of({"a"})).code, proto::AppendCode::committed);
    }
};

// The disk refused to note a start, once. From then on no member could link, though the disk was well.
TEST_F(PlainPeers, AStartThatWasntNotedIsNotedWithTheNextGreeting) {
    Stage::Peer& second = stage.peer(2);
    stage.hang_up(second);
    ++second.boot.number;
    int refused = 0;
    stage.storage.fault = [&](uint64_t, const DiskCall& call) {
        const bool fails = refused == 0 && call.op == DiskOp::write && call.path.ends_with("/boots");
        refused += fails;
        return Verdict{fails ? EIO : 0};
    };
    stage.connect(second);
    ASSERT_TRUE(stage.until([&] { return refused > 0; }));
    stage.run_for(milliseconds(50));
    EXPECT_FALSE(second.linked);
    stage.connect(second);
    EXPECT_TRUE(stage.until([&] { return second.linked; }));
    EXPECT_EQ(noted(2), 2u);
}

// Rolled back, the addition leaves its id to another member, which must not be taken for a copy of the first.
TEST_F(PlainPeers, StartsOfANewMemberAreNotedOnceItsAdditionIsCommitted) {
    for (uint64_t id : {2, 3}) stage.peer(id).acks_upto = stage.peer(id).match;
    stage.ask(stage.members_wanted({1, 2, 3}, {4}));
    ASSERT_TRUE(stage.until([&] { return stage.node().members().in_force().infos.contains(NodeId{4}); }));
    Stage::Peer& added = stage.add_peer(4);
    ASSERT_TRUE(stage.until([&] { return added.linked; }));
    stage.run_for(milliseconds(100));
    EXPECT_EQ(noted(4), 0u);
    for (uint64_t id : {2, 3}) stage.peer(id).acks_upto = Index{UINT64_MAX};
    EXPECT_TRUE(stage.until([&] { return noted(4) == 1; }));
    EXPECT_TRUE(added.linked);
}

// Its data directory isn't the one that was made for it. Who greets in its name ends nobody, and the true one
// stays.
TEST_F(PlainPeers, AKnownMemberWithAnotherIncarnationIsRefused) {
    Stage::Peer it = second();
    it.incarnation = Incarnation{1, 2};
    const pb::HelloNo no = said_to(it);
    EXPECT_EQ(no.code(), pb::HelloNo::OTHER_INCARNATION) << no.what();
    expect_others_stay();
}

// Its directory was copied: the copy ends, and n1 goes on.
TEST_F(PlainPeers, ACopyOfThisMemberIsRefused) {
    Stage::Peer copy;
    copy.id = NodeId{1};
    const pb::HelloNo no = said_to(copy);
    EXPECT_EQ(no.code(), pb::HelloNo::COPIED_BOOT) << no.what();
    expect_others_stay();
}

TEST_F(PlainPeers, AMemberOfALaterProtocolIsRefused) {
    Stage::Peer later;
    stage.arrive(later);
    pb::Hello hello = client_hello();
    hello.set_node_id(2);
    hello.set_version_min(hello.version_max() + 1);
    hello.set_version_max(hello.version_min() + 1);
    stage.deliver(later.conn, message_frame(proto::FrameType::hello, 0, hello), true);
    stage.run_for(milliseconds(5));
    ASSERT_FALSE(stage.others.empty());
    EXPECT_EQ(as_no(stage.others.back().payload().view()).code(), pb::HelloNo::VERSION);
    expect_others_stay();
}

// The same when it is dialed: n1 refuses, and doesn't take the answer for its own trouble.
TEST_F(PlainPeers, WhoAnswersWithAnotherIncarnationIsRefused) {
    stage.hang_up(stage.peer(2));
    stage.dialed.clear();
    ASSERT_TRUE(stage.until([&] { return !stage.dialed.empty(); }));
    Stage::Peer it = second();
    it.incarnation = Incarnation{1, 2};
    const io::ConnId conn = stage.dialed.front().conn;
    stage.take_dial(it, conn);
    stage.run_for(milliseconds(5));
    ASSERT_FALSE(stage.others.empty());
    EXPECT_EQ(stage.others.back().type(), proto::FrameType::hello_no);
    stage.connect(stage.peer(2));
    ASSERT_TRUE(stage.until([&] { return stage.peer(2).linked; }));
    expect_others_stay();
}

// Two addresses were swapped. Taken for member 2, member 3 would count twice.
TEST_F(PlainPeers, WhoAnswersAtTheAddressOfAnotherIsRefused) {
    stage.dialed.clear();
    stage.hang_up(stage.peer(2));
    ASSERT_TRUE(stage.until([&] { return !stage.dialed.empty(); }));
    Stage::Peer third = stage.peer(3);
    stage.take_dial(third, stage.dialed.front().conn);
    ASSERT_TRUE(stage.until([&] { return stage.closed.contains(third.conn); }));
    stage.run_for(milliseconds(5));
    EXPECT_EQ(as_no(stage.others.back().payload().view()).code(), pb::HelloNo::OTHER_NODE);
}

// Restored from another backup under the same cluster id: its entries have the same places, and other bytes.
TEST_F(PlainPeers, AMemberThatBeganWithOtherDataIsRefused) {
    Stage::Peer it = second();
    it.genesis = 7;
    const pb::HelloNo no = said_to(it);
    EXPECT_EQ(no.code(), pb::HelloNo::OTHER_INCARNATION) << no.what();
    EXPECT_NE(no.what().find("n2 (genesis 0000000000000007)"), std::string::npos) << no.what();
    EXPECT_NE(no.hint().find("from the same backup"), std::string::npos) << no.hint();
    expect_others_stay();
}

// An old copy of a directory has the first nonce's upper half, one that was made again has another.
TEST_F(PlainPeers, ADirectoryMadeAgainIsToldFromAnOldCopy) {
    Stage::Peer it = second();
    it.boot = {1, it.nonce() + 1};
    EXPECT_EQ(said_to(it).code(), pb::HelloNo::COPIED_BOOT);
    it.boot = {1, uint64_t{77} << 32};
    EXPECT_EQ(said_to(it).code(), pb::HelloNo::OTHER_INCARNATION);
    expect_others_stay();
}

// Without TLS anybody may be at an address that a member had: he can't show that he has met this directory.
TEST_F(PlainPeers, AStrangerAtTheAddressOfAMemberEndsNobody) {
    for (auto code : {pb::HelloNo::OTHER_INCARNATION, pb::HelloNo::STALE_BOOT, pb::HelloNo::COPIED_BOOT}) {
        refused_at(2, code, 0);
        EXPECT_FALSE(stage.ended());
    }
    stage.connect(stage.peer(2));
    ASSERT_TRUE(stage.until([&] { return stage.peer(2).linked; }));
    refused_at(2, pb::HelloNo::STALE_BOOT, stage.peer(2).nonce());
    EXPECT_TRUE(stage.ended());
}

// Two of three members were restored once more, and the third still has its first restore.
TEST_F(PlainPeers, ADirectoryMadeAgainEndsOnlyWhenMostMembersSaySo) {
    refused_at(2, pb::HelloNo::OTHER_INCARNATION, stage.peer(2).nonce());
    EXPECT_FALSE(stage.ended());
    refused_at(3, pb::HelloNo::OTHER_INCARNATION, stage.peer(3).nonce());
    EXPECT_TRUE(stage.ended());
}

struct CertifiedPeers : testing::Test {
    Stage stage;

    void SetUp() override {
        for (uint64_t id : {2, 3}) stage.peer(id).certified = certificate(id);
        stage.start();
        ASSERT_TRUE(stage.lead());
        ASSERT_TRUE(stage.peer(2).linked && stage.peer(3).linked);
        stage.others.clear();
    }
    Certified certificate(uint64_t id) const {
        return {.cluster = stage.manifest.cluster_id, .member = NodeId{id}};
    }
    /// Somebody with the name of n2 and this certificate. The stage plays the true n2 beside it.
    Stage::Peer pretender(const Certified& shown) {
        Stage::Peer peer;
        peer.id = NodeId{2};
        peer.certified = shown;
        return peer;
    }
    std::vector<Certified> wrong_ones() const {
        Certified strange = certificate(2);
        strange.cluster.high ^= 1;
        return {certificate(3),
                strange,
                {.cluster = stage.manifest.cluster_id, .rights = Rights::all(), .name = "ingest"}};
    }
    /// What n1 said to it.
    std::vector<proto::FrameType> said_to(io::ConnId conn) const {
        std::vector<proto::FrameType> types;
        for (const Stage::Sent& sent : stage.others)
            if (sent.conn == conn) types.push_back(sent.type());
        return types;
    }
};

// Else one stolen disk of a member would speak for all of them, and push their connections aside.
TEST_F(CertifiedPeers, NobodyGreetsInTheNameOfAnother) {
    const io::ConnId true_one = stage.peer(2).conn;
    for (const Certified& shown : wrong_ones()) {
        Stage::Peer it = pretender(shown);
        stage.connect(it);
        stage.run_for(milliseconds(5));
        EXPECT_EQ(said_to(it.conn), std::vector{proto::FrameType::hello_no});
    }
    EXPECT_TRUE(stage.peer(2).linked);
    EXPECT_EQ(stage.peer(2).conn, true_one);
}

TEST_F(CertifiedPeers, WhoAnswersForAnotherHearsNothing) {
    for (const Certified& shown : wrong_ones()) {
        stage.hang_up(stage.peer(2));
        stage.dialed.clear();
        ASSERT_TRUE(stage.until([&] { return !stage.dialed.empty(); }));
        Stage::Peer it = pretender(shown);
        stage.take_dial(it, stage.dialed.front().conn);
        stage.run_for(milliseconds(5));
        EXPECT_EQ(said_to(stage.dialed.front().conn), std::vector{proto::FrameType::hello_no});
        stage.connect(stage.peer(2));
        ASSERT_TRUE(stage.until([&] { return stage.peer(2).linked; }));
    }
}

// A member whose own greeting is refused like this ends itself, with reason.
TEST_F(CertifiedPeers, WhoHasNotGreetedRefusesNobody) {
    pb::HelloNo no;
    no.set_code(pb::HelloNo::COPIED_BOOT);
    no.set_boot_nonce(stage.peer(3).nonce());
    Stage::Peer stranger = pretender(certificate(3));
    stage.arrive(stranger);
    const Slice frame =
        proto::make_message_frame(proto::FrameType::hello_no, 0, as_bytes(no.SerializeAsString()));
    stage.deliver(stranger.conn, frame, true);
    stage.run_for(milliseconds(5));
    EXPECT_FALSE(stage.ended());
    stage.deliver(stage.peer(3).conn, frame, true);
    stage.run_for(milliseconds(5));
    EXPECT_TRUE(stage.ended());
}

// A new member is asked for its incarnation at the address given: that decides who joins.
TEST_F(CertifiedPeers, AProbeBelievesNobodyElse) {
    stage.dialed.clear();
    pb::Request request = stage.members_wanted({1, 2, 3}, {4});
    request.mutable_change_members()->mutable_target(3)->clear_incarnation();
    const uint32_t stream = stage.ask(request);
    ASSERT_TRUE(stage.until([&] { return !stage.dialed.empty(); }));
    Stage::Peer it = pretender(certificate(3));
    it.id = NodeId{4};
    stage.take_dial(it, stage.dialed.front().conn);
    ASSERT_TRUE(stage.until([&] { return stage.heard.answers.contains(stream); }));
    EXPECT_NE(stage.heard.answers[stream].error().what().find("certificate of n3"), std::string::npos)
        << stage.heard.answers[stream].error().what();
}

TEST_F(CertifiedPeers, FilesAreAskedOfNobodyElse) {
    Stage::Peer& leader = stage.peer(2);
    stage.dialed.clear();
    stage.send_append_as(leader, {Term{99}, {Term{}, Index{}}, Index{}, Index{}, 1}, 0, {});
    stage.send_as(leader, raft::msg::Snapshot{Term{99}, {Term{98}, Index{1000}}});
    stage.run_for(milliseconds(5));
    ASSERT_EQ(stage.dialed.size(), 1u);
    ASSERT_EQ(stage.dialed.front().kind, io::ConnClass::peer_bulk);
    const io::ConnId conn = stage.dialed.front().conn;
    Stage::Peer it = pretender(certificate(3));
    stage.take_dial(it, conn);
    stage.run_for(milliseconds(5));
    EXPECT_EQ(said_to(conn), std::vector{proto::FrameType::hello_no});
}

}  // namespace
}  // namespace raftd::sim
