// How links begin when the other end is odd, or the configuration changes meanwhile: no member ends, no
// request waits for ever, and the true members link again.
#include <gtest/gtest.h>

#include "daemon/peers/handshake.h"
#include "snapshot/boots.h"
#include "tests/support/played_leader.h"
#include "tests/support/watched_stage.h"
#include "wal/wal.h"

namespace raftd::sim {
namespace {

struct HandshakeTest : testing::Test {
    using Type = proto::FrameType;
    WatchedStage stage;

    static Slice garbled(Type type) { return proto::make_message_frame(type, 0, as_bytes("\xff\xff\xff")); }
    static Stage::Peer someone(uint64_t id) {
        Stage::Peer peer;
        peer.id = NodeId{id};
        return peer;
    }
    pb::Hello hello_of(uint64_t id) const {
        pb::Hello hello = client_hello();
        hello.set_node_id(id);
        hello.mutable_cluster_id()->set_high(stage.manifest.cluster_id.high);
        hello.mutable_cluster_id()->set_low(stage.manifest.cluster_id.low);
        hello.set_genesis(snapshot::genesis_hash(stage.manifest));
        return hello;
    }
    static pb::HelloNo no_with(int code) {
        pb::HelloNo no;
        no.set_code(static_cast<pb::HelloNo::Code>(code));
        return no;
    }
    io::ConnId arrived() {
        Stage::Peer peer;
        stage.arrive(peer);
        return peer.conn;
    }
    io::ConnId picked_up(const std::string& address) {
        const io::ConnId conn = stage.next_dial(address);
        stage.happen(io::Opened{conn, io::ConnClass::peer_control, false, "played"});
        return conn;
    }
    /// Nothing when n1 didn't refuse this connection.
    std::optional<pb::HelloNo> refusal(io::ConnId conn) {
        stage.run_for(milliseconds(5));
        for (const Stage::Sent& sent : stage.others)
            if (sent.conn == conn && sent.type() == Type::hello_no)
                return message_of<pb::HelloNo>(sent.payload().view());
        return std::nullopt;
    }
    pb::HelloNo refusal_of(const pb::Hello& hello, io::ConnId conn) {
        stage.deliver(conn, message_frame(Type::hello, 0, hello), true);
        return refusal(conn).value_or(no_with(-1));
    }
    pb::LinkStatus link_to(uint64_t id) {
        pb::Request request;
        request.mutable_status();
        const pb::Answer answer = stage.asked(request);
        for (const pb::LinkStatus& link : answer.status().links())
            if (link.id() == id) return link;
        return {};
    }
};

TEST_F(HandshakeTest, WhatIsOutOfPlaceEndsTheConnectionAndNothingElse) {
    stage.start();
    const auto ends = [&](io::ConnId conn, const Slice& frame) {
        stage.deliver(conn, frame, true);
        return !refusal(conn) && stage.closed.contains(conn);
    };
    pb::Hello foreign = hello_of(2);
    foreign.set_magic(1);
    const Slice hello = message_frame(Type::hello, 0, hello_of(2));
    const Slice hello_ok = message_frame(Type::hello_ok, 0, pb::HelloOk{});
    EXPECT_TRUE(ends(arrived(), garbled(Type::hello)));
    EXPECT_TRUE(ends(arrived(), message_frame(Type::hello, 0, foreign)));
    EXPECT_TRUE(ends(arrived(), message_frame(Type::hello, 0, client_hello())))
        << "a client at the wrong port";
    EXPECT_TRUE(ends(arrived(), hello_ok));
    EXPECT_TRUE(ends(stage.peer(2).conn, hello)) << "it has greeted already";
    for (const Slice& answer : {hello, garbled(Type::hello_ok), garbled(Type::hello_no)})
        EXPECT_TRUE(ends(picked_up("n2:7001"), answer));
    stage.take_dial(stage.peer(2), stage.next_dial("n2:7001"));
    EXPECT_TRUE(ends(stage.peer(2).conn, hello_ok)) << "it has answered already";
    stage.connect(stage.peer(2));
    EXPECT_TRUE(stage.until([&] { return stage.peer(2).linked; }));
}

// Something that isn't a member answers at the new member's address, such as a service that echoes. The
// request was never answered, and every later change of members was refused as a second one.
TEST_F(HandshakeTest, AProbeEndsWhateverAnswersIt) {
    stage.start();
    ASSERT_TRUE(stage.lead());
    pb::Request request = stage.members_wanted({1, 2, 3}, {4});
    request.mutable_change_members()->mutable_target(3)->clear_incarnation();
    for (const Slice& answer :
         {message_frame(Type::hello, 0, hello_of(1)), garbled(Type::hello_ok), garbled(Type::hello_no),
          garbled(Type::vote), message_frame(Type::hello_ok, 0, pb::HelloOk{})}) {
        const uint32_t stream = stage.ask(request);
        stage.deliver(picked_up("n4:7001"), answer, true);
        ASSERT_TRUE(stage.until([&] { return stage.heard.answers.contains(stream); }));
        EXPECT_EQ(static_cast<Errc>(stage.heard.answers[stream].error().code()), Errc::unreachable);
    }
    EXPECT_TRUE(stage.asked(stage.members_wanted({1, 2, 3}, {4})).has_member_list());
}

TEST_F(HandshakeTest, WhoIsRefusedIsToldWhy) {
    stage.start();
    pb::Hello older = hello_of(2), nameless = hello_of(2), lost = hello_of(0);
    older.set_version_min(0), older.set_version_max(0);
    EXPECT_EQ(refusal_of(older, arrived()).code(), pb::HelloNo::VERSION);
    nameless.clear_cluster_id();
    EXPECT_EQ(refusal_of(nameless, arrived()).what(), "a member must name its cluster");
    lost.mutable_cluster_id()->set_low(99);
    pb::Hello foreign = lost;
    foreign.set_node_id(2);
    EXPECT_TRUE(refusal_of(foreign, arrived()).what().starts_with("belongs to cluster"));
    const io::ConnId client = stage.arrive_client();
    stage.happen(io::Woken{});
    EXPECT_TRUE(refusal_of(lost, client).what().starts_with("was asked for cluster"));
}

// Else anyone who reaches the port could use up its memory. But those that had left counted too, and then a
// new leader that this member didn't know yet stayed outside.
TEST_F(HandshakeTest, SixteenStrangersAreLetInAtATime) {
    stage.start();
    for (uint64_t id = 10; id < 26; ++id) stage.add_peer(id);
    Stage::Peer more = someone(26);
    stage.connect(more);
    EXPECT_EQ(refusal(more.conn).value_or(no_with(-1)).code(), pb::HelloNo::BUSY);
    EXPECT_TRUE(stage.peer(25).linked);
    stage.hang_up(stage.peer(10));
    stage.connect(more);
    EXPECT_FALSE(refusal(more.conn));
}

TEST_F(HandshakeTest, SixteenConnectionsForFilesAreTakenAtATime) {
    stage.start();
    stage.dialed.clear();
    stage.send_as(stage.peer(2), raft::msg::Snapshot{Term{9}, {Term{8}, Index{1000}}});
    Stage::Peer source = someone(2);
    stage.take_dial(source, stage.next_dial("n2:7001"));  // one that n1 has dialed doesn't count
    for (int i = 0; i < 16; ++i) EXPECT_FALSE(refusal(stage.connect_bulk(stage.peer(2))));
    EXPECT_TRUE(refusal(stage.connect_bulk(stage.peer(2))));
}

TEST_F(HandshakeTest, AConnectionForFilesMayEndInTheTurnInWhichItsFileIsRead) {
    stage.options.settings.log.scrub_rate = 0;
    stage.start();
    ASSERT_TRUE(stage.lead());
    stage.append_records(1);
    stage.take_snapshot();
    const std::string name = stage.node().snapshot()->archives.at(0).name();
    proto::FileAsk ask{};
    ask.size = sizeof ask, ask.bytes_max = 1u << 20;
    std::memcpy(ask.name, name.data(), name.size());
    const io::ConnId conn = stage.connect_bulk(stage.peer(2));
    stage.before_opening(name, [&] {
        io::Event closed{stage.kernel.now(), io::Closed{conn, io::CloseReason::reset}};
        stage.node_to_change().handle(closed);
    });
    stage.deliver(conn, proto::make_frame(Type::file_ask, 0, proto::fixed_bytes(ask)), true);
    stage.run_for(milliseconds(50));
    EXPECT_TRUE(stage.was_opened());
    EXPECT_FALSE(stage.ended());
}

// A later version's reason, cut to a byte, would read as "this isn't your data directory".
TEST_F(HandshakeTest, ARefusalOfAnUnknownKindEndsNobody) {
    stage.start();
    const Slice no = message_frame(Type::hello_no, 0, no_with(256 | pb::HelloNo::OTHER_INCARNATION));
    for (uint64_t id : {2, 3}) stage.deliver(stage.peer(id).conn, no, true);
    EXPECT_FALSE(stage.ended());
}

TEST_F(HandshakeTest, AStrangerIsNoPartOfAMajorityThatRefusesTheDirectory) {
    stage.start();
    stage.add_peer(9);
    pb::HelloNo no = no_with(pb::HelloNo::STALE_BOOT);
    no.set_boot_nonce(stage.peer(9).nonce());  // its starts aren't noted, so this shows nothing
    for (uint64_t id : {9, 2}) stage.deliver(stage.peer(id).conn, message_frame(Type::hello_no, 0, no), true);
    EXPECT_FALSE(stage.ended());
}

TEST_F(HandshakeTest, StatusSaysWhatIsKnownOfAMemberWithoutALink) {
    stage.start();
    ASSERT_TRUE(stage.lead());
    stage.hang_up(stage.peer(2));
    stage.happen(io::Closed{stage.next_dial("n2:7001"), io::CloseReason::untrusted});
    EXPECT_NE(link_to(2).hint().find("raftctl tls renew"), std::string::npos);
    pb::Request request;
    request.mutable_features();
    EXPECT_EQ(stage.asked(request).features().members(1).level_max(), 0u)
        << "it may come back as an older one";
}

// The network reports a connection in the turn in which the member gives it up.
TEST_F(HandshakeTest, ADialThatWasGivenUpStaysSo) {
    stage.start();
    stage.hang_up(stage.peer(2));
    const io::ConnId conn = stage.next_dial("n2:7001");
    ASSERT_TRUE(stage.until([&] { return stage.closed.contains(conn); }));
    stage.others.clear();
    stage.happen(io::Opened{conn, io::ConnClass::peer_control, false, "played"});
    stage.run_for(milliseconds(5));
    EXPECT_TRUE(stage.others.empty());
    EXPECT_FALSE(stage.ended());
}

// The leader is one that n1 doesn't know of, and n1 has forgotten it when its refusal comes.
TEST_F(HandshakeTest, AStrangerThatHasLeftMayStillRefuseAConnectionForFiles) {
    stage.start();
    Stage::Peer leader = someone(9);
    stage.connect(leader, "n9:7001");
    stage.send_as(leader, raft::msg::Snapshot{Term{9}, {Term{8}, Index{1000}}});
    const io::ConnId conn = stage.next_dial("n9:7001");
    stage.happen(io::Opened{conn, io::ConnClass::peer_bulk, false, "played"});
    stage.hang_up(leader);
    stage.add_peer(10);
    stage.deliver(conn, message_frame(Type::hello_no, 0, no_with(pb::HelloNo::STALE_BOOT)), true);
    EXPECT_TRUE(stage.closed.contains(conn));
    EXPECT_FALSE(stage.ended());
}

/// The member is n3, which dials the others first.
struct HandshakeOfTheLast : HandshakeTest {
    void SetUp() override {
        SimFiles files(stage.storage);
        ASSERT_TRUE(snapshot::create(files, "/data", stage.manifest, NodeId{3}));
        ASSERT_TRUE(wal::create_first(files, {.dir = "/data/wal",
                                              .cluster_id = stage.manifest.cluster_id,
                                              .incarnation = stage.manifest.members[2].incarnation,
                                              .base = snapshot::genesis_point(stage.manifest),
                                              .first_segment_bytes = stage.options.first_segment_bytes,
                                              .segment_bytes = stage.options.settings.log.segment_bytes}));
        stage.options.settings.name = "n3";
        stage.start();
    }
};

// Each of the two logs what it says and what it is told, unless that is the same as before.
TEST_F(HandshakeOfTheLast, OtherDataIsRefusedInTheSameWordsByBoth) {
    pb::Hello hello = hello_of(2);
    hello.set_genesis(7);
    EXPECT_TRUE(refusal_of(hello, arrived()).what().starts_with("n2 (genesis 0000000000000007) and n3"));
}

// With a slow disk the two would push each other's connections aside again and again.
TEST_F(HandshakeOfTheLast, ADialThatWasAnsweredDoesNotGiveWayWhileTheDiskIsSlow) {
    stage.disk.hung_until = stage.kernel.now() + milliseconds(800);
    Stage::Peer answers = someone(2), dials = someone(2);
    stage.take_dial(answers, stage.next_dial("n2:7001"));
    stage.run_for(milliseconds(600));
    stage.connect(dials);
    EXPECT_TRUE(stage.closed.contains(dials.conn));
    stage.run_for(milliseconds(400));
    EXPECT_FALSE(stage.closed.contains(answers.conn));
    EXPECT_TRUE(link_to(2).connected());
}

/// n1 follows, and its leader changes the members.
struct HandshakeAmidChanges : HandshakeTest {
    PlayedLeader leader{stage};
    daemon::MemberInfos infos;

    void SetUp() override {
        stage.start();
        infos = stage.node().members().in_force().infos;
    }
    daemon::MemberInfo& add_learner(uint64_t number) {
        const NodeId id{number};
        const std::string name = "n" + std::to_string(number);
        return infos[id] = {id,
                            name,
                            name + ":7001",
                            name + ":7002",
                            snapshot::genesis_incarnation(stage.manifest.cluster_id, id),
                            true,
                            0};
    }
    void configure() {
        Membership membership;
        for (const auto& [id, info] : infos) membership.now.push_back({id, info.learner});
        const std::vector<std::byte> body = snapshot::encode_configuration(membership, infos);
        EntryHeader draft = draft_batch(0, body);
        draft.kind = EntryKind::membership;
        leader.log.buffer.append(draft, body, leader.term, 1'700'000'000'000);
        leader.send(leader.log.last(), leader.log.last());
        ASSERT_EQ(stage.node().members().in_force().index, leader.log.last());
    }
    void commit(uint64_t index) {
        leader.commit = Index{index};
        leader.send(leader.log.last() + 1, leader.log.last());
    }
    /// Whether a start of this member is on n1's disk.
    bool noted(uint64_t id) const {
        const auto there = snapshot::parse_boots(stage.storage.visible_bytes("/data/boots"));
        return there && there->boots.peers.contains(NodeId{id});
    }
};

// The addition was rolled back. The link that stayed would speak for the other member.
TEST_F(HandshakeAmidChanges, ALinkEndsWhenItsIdIsGivenToAnotherMember) {
    add_learner(4);
    configure();
    Stage::Peer& first = stage.add_peer(4);
    ASSERT_TRUE(stage.until([&] { return first.linked; }));
    leader.term = leader.term + 1;
    leader.log.buffer.cut_after(Index{});
    add_learner(4).incarnation = {1, 2};
    configure();
    EXPECT_FALSE(first.linked);
    commit(1);
    EXPECT_FALSE(noted(4));
}

TEST_F(HandshakeAmidChanges, ADialEndsWhenItsMemberMoves) {
    stage.hang_up(stage.peer(3));
    const io::ConnId conn = stage.next_dial("n3:7001");
    infos.at(NodeId{3}).peer = "elsewhere:7001";
    configure();
    EXPECT_TRUE(stage.closed.contains(conn));
    stage.next_dial("elsewhere:7001");
}

// The second is noted while the file is being written for the first.
TEST_F(HandshakeAmidChanges, EachStartIsNotedWhenItsOwnAdditionIsCommitted) {
    for (uint64_t id : {4, 5, 6}) {
        add_learner(id);
        configure();
        stage.add_peer(id);
    }
    stage.disk.hung_until = stage.kernel.now() + milliseconds(100);
    commit(1);
    commit(2);
    ASSERT_TRUE(stage.until([&] { return noted(4) && noted(5); }));
    EXPECT_FALSE(noted(6));
}

// "Looked for n1 and reached n1" would tell nobody anything.
TEST_F(HandshakeAmidChanges, WhoLooksForAFormerMemberOfThisNameIsToldThatItWasReplaced) {
    infos.erase(NodeId{1});
    add_learner(4).name = "n1";
    configure();
    pb::Hello hello = hello_of(3);
    hello.set_expect_node_id(4);
    EXPECT_EQ(refusal_of(hello, arrived()).what(), "looked for the former n1, which was replaced");
}

}  // namespace
}  // namespace raftd::sim
