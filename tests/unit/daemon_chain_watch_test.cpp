// Two histories under one name (H15): which member notices, which is told, and which stops.
#include <gtest/gtest.h>

#include "tests/support/played_leader.h"

namespace raftd::sim {
namespace {

namespace msg = raft::msg;

struct ChainWatchTest : testing::Test {
    Stage stage;
    bool has_alarm() { return stage.node().dump().find("alarm=chain_mismatch") != std::string::npos; }
    bool leads() { return stage.node().core().role() == raft::Role::leader; }

    void lead() {
        stage.start();
        ASSERT_TRUE(stage.lead());
        ASSERT_EQ(stage.appended(Draft::of({"a"})).code, proto::AppendCode::committed);
    }
    /// Another chain than n1's at an entry that is committed.
    LogPoint another_history() {
        LogPoint point = *stage.node().log_at(stage.node().core().view().commit);
        point.chain ^= 1;
        return point;
    }
};

TEST_F(ChainWatchTest, OneThatDiffersIsReportedAndStopsNobody) {
    lead();
    stage.peer(2).claims = another_history();
    stage.run_for(seconds(5));
    EXPECT_TRUE(has_alarm());
    EXPECT_TRUE(leads());
    EXPECT_EQ(stage.appended(Draft::of({"b"})).code, proto::AppendCode::committed);
}

TEST_F(ChainWatchTest, ALeaderThatAMajorityContradictsStops) {
    lead();
    stage.peer(2).claims = stage.peer(3).claims = another_history();
    ASSERT_TRUE(stage.until([&] { return stage.ended().has_value(); }));
    EXPECT_EQ(stage.ended()->code, ExitCode::diverged);
}

// Behind what is known to be committed two logs may well have other entries.
TEST_F(ChainWatchTest, WhereLogsMayDifferNothingIsCompared) {
    lead();
    for (uint64_t id : {2, 3}) stage.peer(id).acks_upto = stage.node().core().last();
    stage.append(Draft::of({"b"}));
    stage.run_for(milliseconds(5));
    LogPoint ahead = stage.node().log_end();
    ASSERT_GT(ahead.index, stage.node().core().view().commit);
    ahead.chain ^= 1;
    for (uint64_t id : {2, 3}) {
        Stage::Peer& peer = stage.peer(id);
        peer.claims = ahead;  // by the leader of an earlier term
        stage.send_as(peer,
                      msg::AppendNo{stage.node().core().term() - 1, {}, Index{}, 1, msg::Why::conflict});
        peer.claims.reset();
    }
    stage.run_for(milliseconds(100));
    EXPECT_FALSE(has_alarm());
    EXPECT_TRUE(leads());
}

// A follower that began with other data takes what lies below its base for committed, and acknowledges it. If
// that counted, the record would stand on one disk.
TEST_F(ChainWatchTest, WhatIsAcknowledgedOfAnotherHistoryDoesNotCount) {
    lead();
    LogPoint other = stage.node().log_end();
    other.index = other.index + 1000;
    stage.peer(2).claims = other;
    stage.peer(3).mute = true;
    const Index before = stage.node().core().commit();
    stage.append(Draft::of({"b"}));
    stage.run_for(milliseconds(100));
    EXPECT_EQ(stage.node().core().commit(), before);
    EXPECT_TRUE(has_alarm());
    stage.peer(3).mute = false;
    ASSERT_TRUE(stage.until([&] { return stage.node().core().commit() > before; }));
}

struct FollowerTest : ChainWatchTest {
    PlayedLeader leader{stage};
    void SetUp() override {
        stage.start();
        leader.log.append("one", leader.term);
        leader.send(Index{1}, Index{1});
        ASSERT_TRUE(leader.acknowledged(Index{1}));
        ASSERT_EQ(leader.trailer->flags & proto::kTrailerDisputes, 0u);
    }
    /// By its answer to a heartbeat.
    bool disputes(Index at) {
        const auto& trailer = leader.trailer;
        return trailer && (trailer->flags & proto::kTrailerDisputes) != 0 &&
               trailer->chain_index == raw(at) && trailer->chain == stage.node().log_at(at)->chain;
    }
};

TEST_F(FollowerTest, WhatDoesNotContinueItsLogIsDisputed) {
    OwnLog other(snapshot::genesis_point(stage.manifest));
    other.append("eins", leader.term);
    other.append("zwei", leader.term);
    leader.send(other, Index{2}, Index{2});  // its entry 1 has the same index and term, and other bytes
    EXPECT_FALSE(leader.acknowledged(Index{2}));
    EXPECT_EQ(stage.node().core().last(), Index{1});
    EXPECT_TRUE(has_alarm());
    leader.send(other, Index{3}, Index{2});  // a heartbeat behind it
    EXPECT_TRUE(disputes(Index{1}));

    leader.log.append("two", leader.term);
    leader.send(Index{2}, Index{2});
    EXPECT_TRUE(leader.acknowledged(Index{2}));
    EXPECT_EQ(leader.trailer->flags & proto::kTrailerDisputes, 0u) << "what continues it ends the dispute";
    EXPECT_FALSE(stage.ended().has_value());
}

TEST_F(FollowerTest, ADamagedBodyIsDisputedToo) {
    leader.log.append("two", leader.term);
    std::vector<std::byte> bytes = leader.log.bytes(Index{2}, Index{2});
    bytes.back() ^= std::byte{1};
    leader.send_bytes(leader.log.id(Index{1}), Index{2}, bytes);
    EXPECT_FALSE(leader.acknowledged(Index{2}));
    leader.send(Index{3}, Index{2});
    EXPECT_TRUE(disputes(Index{1}));
}

// The next leader would take it for a dispute with itself.
TEST_F(FollowerTest, ADisputeEndsWithItsTerm) {
    leader.log.append("two", leader.term);
    std::vector<std::byte> bytes = leader.log.bytes(Index{2}, Index{2});
    bytes.back() ^= std::byte{1};
    leader.send_bytes(leader.log.id(Index{1}), Index{2}, bytes);
    leader.term = leader.term + 1;
    leader.send(Index{2}, Index{1});
    ASSERT_TRUE(leader.acknowledged(Index{1}));
    EXPECT_FALSE(disputes(Index{1}));
}

// Answers to its own questions tell a follower about the others' logs.
TEST_F(FollowerTest, AnotherHistoryIsAnAlarmWithoutLeadingToo) {
    leader.commit = Index{1};
    leader.send(Index{2}, Index{1});
    stage.peer(3).claims = another_history();
    stage.send_as(stage.peer(3), msg::VoteOk{leader.term, false, true, {}});
    EXPECT_TRUE(has_alarm());
    EXPECT_TRUE(stage.node().says_members_differ());
    EXPECT_FALSE(stage.ended().has_value());
}

// Only some thousand entries are looked at, and those must be the newest ones.
TEST_F(ChainWatchTest, AFollowerFindsTheEndOfALongLogSpoiledInItsMemory) {
    stage.start();
    PlayedLeader leader(stage);
    for (int i = 0; i < 4200; ++i) leader.log.append("a", leader.term);
    leader.send(Index{1}, leader.log.last());
    Slice newest;  // n1's own memory
    stage.peer(2).instead = [&](Stage::Peer&, const Stage::Sent& sent, const daemon::PeerMessage& message) {
        if (!message.entries.empty()) newest = sent.parts.back();
        return false;
    };
    stage.peer(2).grants = true;
    ASSERT_TRUE(stage.lead());
    ASSERT_EQ(stage.appended(Draft::of({"b"})).code, proto::AppendCode::committed);
    stage.run_for(milliseconds(50));
    newest.data()[newest.size() - 1] ^= std::byte{4};
    leader.term = stage.node().core().term() + 1;
    OwnLog log(stage.node().log_end());
    log.append("c", leader.term);
    std::vector<std::byte> bytes = log.bytes(log.last(), log.last());
    bytes.back() ^= std::byte{1};
    leader.send_bytes(log.id(log.last() - 1), log.last(), bytes);
    ASSERT_TRUE(stage.ended().has_value());
    EXPECT_EQ(stage.ended()->code, ExitCode::diverged);
}

// A newer program wrote it. To go on without it would give another state than the others have, and to refuse
// the frame would only end the connection, again and again.
TEST_F(FollowerTest, AnEntryOfAnUnknownKindStopsItOnceCommitted) {
    EntryHeader newer = draft_batch(0, {});
    newer.kind = EntryKind{99};
    leader.log.buffer.append(newer, {}, leader.term, 1'700'000'000'000);
    leader.send(Index{2}, Index{2});
    EXPECT_TRUE(leader.acknowledged(Index{2}));
    EXPECT_FALSE(stage.ended().has_value()) << "another leader may still replace it";
    leader.commit = Index{2};
    leader.send(Index{3}, Index{2});
    ASSERT_TRUE(stage.ended().has_value());
    EXPECT_EQ(stage.ended()->code, ExitCode::too_new);
}

/// A leader whose entries the others can't take.
struct DisputedLeaderTest : ChainWatchTest {
    std::optional<LogPoint> agreed;  // the log up to where they could

    /// They take nothing more, and say so as a member would. `spoil`: n1's own memory changes meanwhile.
    void dispute_what_comes_next(bool spoil, uint64_t other_chain = 0) {
        agreed = stage.node().log_end();
        agreed->chain ^= other_chain;
        for (uint64_t id : {2, 3})
            stage.peer(id).instead = [this, spoil](Stage::Peer& peer, const Stage::Sent& sent,
                                                   const daemon::PeerMessage& message) {
                auto* append = std::get_if<msg::Append>(&message.message);
                if (append == nullptr) return false;
                if (append->last > agreed->index && append->last > append->prev.index && spoil && !spoiled) {
                    const Slice& entries = sent.parts.back();
                    const_cast<std::byte*>(entries.data())[entries.size() - 1] ^= std::byte{4};
                    spoiled = true;
                }
                peer.claims = agreed;
                peer.flags = proto::kTrailerDisputes;
                stage.send_as(peer, msg::AppendOk{append->term, agreed->index, append->round, false});
                return true;
            };
        stage.append(Draft::of({"what comes next"}));
    }
    bool spoiled = false;
};

TEST_F(DisputedLeaderTest, WhoseMemoryIsSpoiledStops) {
    lead();
    dispute_what_comes_next(true);
    ASSERT_TRUE(stage.until([&] { return stage.ended().has_value(); }));
    EXPECT_TRUE(spoiled);
    EXPECT_EQ(stage.ended()->code, ExitCode::diverged);
    EXPECT_NE(stage.ended()->why.find("body checksum"), std::string::npos) << stage.ended()->why;
}

// What arrives damaged is the way's fault, or the follower's.
TEST_F(DisputedLeaderTest, WhoseMemoryIsWholeGoesOn) {
    lead();
    dispute_what_comes_next(false);
    stage.run_for(milliseconds(300));
    EXPECT_FALSE(stage.ended().has_value());
    EXPECT_FALSE(has_alarm());
    EXPECT_TRUE(leads());
}

TEST_F(DisputedLeaderTest, WhoHasAnotherChainThanAMajorityStops) {
    lead();
    dispute_what_comes_next(false, 1);
    ASSERT_TRUE(stage.until([&] { return stage.ended().has_value(); }));
    EXPECT_EQ(stage.ended()->code, ExitCode::diverged);
}

// What the follower couldn't take was an earlier leader's: there is nothing behind that place to look at.
TEST_F(DisputedLeaderTest, ADisputeAtTheEndOfItsLogChangesNothing) {
    lead();
    stage.peer(2).claims = stage.node().log_end();
    stage.peer(2).flags = proto::kTrailerDisputes;
    stage.run_for(milliseconds(300));
    ASSERT_FALSE(stage.ended().has_value());
    EXPECT_FALSE(has_alarm());
}

// An answer that was long on its way is about a log that may have been cut since.
TEST_F(DisputedLeaderTest, ADisputeOfAnotherTermSaysNothing) {
    lead();
    LogPoint other = another_history();
    other.index = stage.node().core().last();
    for (uint64_t id : {2, 3}) {
        Stage::Peer& peer = stage.peer(id);
        peer.claims = other;
        peer.flags = proto::kTrailerDisputes;
        stage.send_as(peer,
                      msg::AppendNo{stage.node().core().term() - 1, {}, Index{}, 1, msg::Why::conflict});
        peer.claims.reset();
        peer.flags = 0;
    }
    stage.run_for(seconds(1));
    EXPECT_FALSE(stage.ended().has_value());
    EXPECT_FALSE(has_alarm());
}

// n1 reads an entry from its files for a follower. Meanwhile it loses its leadership, and gets another entry
// in that place. When it leads again, the follower must not get what was read before.
TEST(AnotherHistory, IsNotSentAfterARead) {
    Stage stage;
    stage.options.settings.log.buffer_bytes = 32u << 10;
    stage.start();
    PlayedLeader leader(stage);
    const Index common = leader.log.last() + 1, place = common + 1;
    leader.log.append("common", leader.term);
    leader.log.append(std::string(100'000, 'a'), leader.term);
    leader.send(common, place);
    ASSERT_TRUE(leader.acknowledged(place));
    stage.start();  // from here on it is in files only

    std::string got;  // of that place, by the others, who have only the entry before
    const auto refuse = [&](Stage::Peer& peer, const Stage::Sent&, const daemon::PeerMessage& message) {
        const auto* append = std::get_if<msg::Append>(&message.message);
        if (append == nullptr) return false;
        EntryCursor cursor(message.entry_bytes.view());
        while (const EntryHeader* header = cursor.next())
            if (header->index == raw(place)) got += as_text(cursor.body()).back();
        const EntryId has = leader.log.id(common);
        if (append->prev.index > common)
            stage.send_as(peer, msg::AppendNo{append->term, has, common, append->round, msg::Why::conflict});
        else if (got.empty())
            stage.send_as(peer, msg::AppendOk{append->term, common, append->round, false});
        return true;
    };
    for (uint64_t id : {2, 3}) {
        stage.peer(id).instead = refuse;
        stage.peer(id).grants = true;
    }
    const auto leads = [&] { return stage.node().core().role() == raft::Role::leader; };
    ASSERT_TRUE(stage.until(leads));
    stage.disk.hung_until = stage.kernel.now() + milliseconds(50);
    stage.run_for(milliseconds(10));
    ASSERT_EQ(got, "");
    leader.term = stage.node().core().term() + 1;
    leader.send(place, common);  // a heartbeat
    EXPECT_FALSE(leads());
    stage.run_for(milliseconds(50));

    OwnLog other(*leader.log.buffer.point_at(common));
    other.append(std::string(100'000, 'b'), leader.term);
    other.append(std::string(300'000, 'c'), leader.term);  // drives the other one out of memory
    leader.send_bytes(leader.log.id(common), place + 1, other.bytes(place, place + 1));
    stage.run_for(milliseconds(50));
    ASSERT_EQ(stage.node().core().last(), place + 1);
    ASSERT_TRUE(stage.until([&] { return leads() && !got.empty(); }));
    EXPECT_EQ(got, std::string(got.size(), 'b'));
}

}  // namespace
}  // namespace raftd::sim
