// Two histories under one name (H15): which member notices, which is told, and which stops.
#include <gtest/gtest.h>

#include "tests/unit/daemon/fake_leader.h"

namespace raftd::sim {
namespace {

namespace msg = raft::msg;

struct ChainWatchTest : testing::Test {
    NodeHarness harness;
    bool has_alarm() { return harness.node().dump().find("alarm=chain_mismatch") != std::string::npos; }
    bool is_leader() { return harness.node().core().role() == raft::Role::leader; }

    void lead() {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        ASSERT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, proto::AppendCode::committed);
    }
    /// Another chain than n1's at an entry that is committed.
    LogPoint divergent_point() {
        LogPoint point = *harness.node().log_at(harness.node().core().status().commit);
        point.chain ^= 1;
        return point;
    }
};

TEST_F(ChainWatchTest, OneThatDiffersIsReportedAndStopsNobody) {
    lead();
    harness.peer(2).claimed_point = divergent_point();
    harness.run_for(seconds(5));
    EXPECT_TRUE(has_alarm());
    EXPECT_TRUE(is_leader());
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"b"})).code, proto::AppendCode::committed);
}

TEST_F(ChainWatchTest, ALeaderThatAMajorityContradictsStops) {
    lead();
    harness.peer(2).claimed_point = harness.peer(3).claimed_point = divergent_point();
    ASSERT_TRUE(harness.run_until([&] { return harness.exit_status().has_value(); }));
    EXPECT_EQ(harness.exit_status()->code, ExitCode::diverged);
}

// Behind what is known to be committed two logs may well have other entries.
TEST_F(ChainWatchTest, WhereLogsMayDifferNothingIsCompared) {
    lead();
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = harness.node().core().last();
    harness.send_append(AppendDraft::of({"b"}));
    harness.run_for(milliseconds(5));
    LogPoint ahead = harness.node().log_end();
    ASSERT_GT(ahead.index, harness.node().core().status().commit);
    ahead.chain ^= 1;
    for (uint64_t id : {2, 3}) {
        NodeHarness::FakePeer& peer = harness.peer(id);
        peer.claimed_point = ahead;  // by the leader of an earlier term
        harness.send_as(
            peer,
            msg::AppendReject{harness.node().core().term() - 1, {}, Index{}, 1, msg::RejectReason::conflict});
        peer.claimed_point.reset();
    }
    harness.run_for(milliseconds(100));
    EXPECT_FALSE(has_alarm());
    EXPECT_TRUE(is_leader());
}

// A follower that began with other data takes what lies below its base for committed, and acknowledges it. If
// that counted, the record would stand on one disk.
TEST_F(ChainWatchTest, WhatIsAcknowledgedOfAnotherHistoryDoesNotCount) {
    lead();
    LogPoint divergent = harness.node().log_end();
    divergent.index = divergent.index + 1000;
    harness.peer(2).claimed_point = divergent;
    harness.peer(3).mute = true;
    const Index before = harness.node().core().commit();
    harness.send_append(AppendDraft::of({"b"}));
    harness.run_for(milliseconds(100));
    EXPECT_EQ(harness.node().core().commit(), before);
    EXPECT_TRUE(has_alarm());
    harness.peer(3).mute = false;
    ASSERT_TRUE(harness.run_until([&] { return harness.node().core().commit() > before; }));
}

struct FollowerTest : ChainWatchTest {
    FakeLeader leader{harness};
    void SetUp() override {
        harness.start();
        leader.log.append("one", leader.term);
        leader.send(Index{1}, Index{1});
        ASSERT_TRUE(leader.has_acked(Index{1}));
        ASSERT_EQ(leader.trailer->flags & proto::kTrailerChainMismatch, 0u);
    }
    /// By its answer to a heartbeat.
    bool is_disputing(Index at) {
        const auto& trailer = leader.trailer;
        return trailer && (trailer->flags & proto::kTrailerChainMismatch) != 0 &&
               trailer->chain_index == raw(at) && trailer->chain == harness.node().log_at(at)->chain;
    }
};

TEST_F(FollowerTest, WhatDoesNotContinueItsLogIsDisputed) {
    ScriptedLog other_log(snapshot::genesis_point(harness.genesis));
    other_log.append("eins", leader.term);
    other_log.append("zwei", leader.term);
    leader.send(other_log, Index{2}, Index{2});  // its entry 1 has the same index and term, and other bytes
    EXPECT_FALSE(leader.has_acked(Index{2}));
    EXPECT_EQ(harness.node().core().last(), Index{1});
    EXPECT_TRUE(has_alarm());
    leader.send(other_log, Index{3}, Index{2});  // a heartbeat behind it
    EXPECT_TRUE(is_disputing(Index{1}));

    leader.log.append("two", leader.term);
    leader.send(Index{2}, Index{2});
    EXPECT_TRUE(leader.has_acked(Index{2}));
    EXPECT_EQ(leader.trailer->flags & proto::kTrailerChainMismatch, 0u)
        << "what continues it ends the dispute";
    EXPECT_FALSE(harness.exit_status().has_value());
}

TEST_F(FollowerTest, ADamagedBodyIsDisputedToo) {
    leader.log.append("two", leader.term);
    std::vector<std::byte> bytes = leader.log.bytes(Index{2}, Index{2});
    bytes.back() ^= std::byte{1};
    leader.send_bytes(leader.log.id(Index{1}), Index{2}, bytes);
    EXPECT_FALSE(leader.has_acked(Index{2}));
    leader.send(Index{3}, Index{2});
    EXPECT_TRUE(is_disputing(Index{1}));
}

// The next leader would take it for a dispute with itself.
TEST_F(FollowerTest, ADisputeEndsWithItsTerm) {
    leader.log.append("two", leader.term);
    std::vector<std::byte> bytes = leader.log.bytes(Index{2}, Index{2});
    bytes.back() ^= std::byte{1};
    leader.send_bytes(leader.log.id(Index{1}), Index{2}, bytes);
    leader.term = leader.term + 1;
    leader.send(Index{2}, Index{1});
    ASSERT_TRUE(leader.has_acked(Index{1}));
    EXPECT_FALSE(is_disputing(Index{1}));
}

// Answers to its own questions tell a follower about the others' logs.
TEST_F(FollowerTest, AnotherHistoryIsAnAlarmWithoutLeadingToo) {
    leader.commit = Index{1};
    leader.send(Index{2}, Index{1});
    harness.peer(3).claimed_point = divergent_point();
    harness.send_as(harness.peer(3), msg::VoteResponse{leader.term, false, true, {}});
    EXPECT_TRUE(has_alarm());
    EXPECT_TRUE(harness.node().has_divergent_member());
    EXPECT_FALSE(harness.exit_status().has_value());
}

// Only some thousand entries are looked at, and those must be the newest ones.
TEST_F(ChainWatchTest, AFollowerFindsTheEndOfALongLogSpoiledInItsMemory) {
    harness.start();
    FakeLeader leader(harness);
    for (int i = 0; i < 4200; ++i) leader.log.append("a", leader.term);
    leader.send(Index{1}, leader.log.last());
    Slice newest;  // n1's own memory
    harness.peer(2).intercept = [&](NodeHarness::FakePeer&, const NodeHarness::SentFrame& sent,
                                    const daemon::PeerMessage& message) {
        if (!message.entries.empty()) newest = sent.parts.back();
        return false;
    };
    harness.peer(2).grants_votes = true;
    ASSERT_TRUE(harness.wait_for_leadership());
    ASSERT_EQ(harness.append_and_wait(AppendDraft::of({"b"})).code, proto::AppendCode::committed);
    harness.run_for(milliseconds(50));
    newest.data()[newest.size() - 1] ^= std::byte{4};
    leader.term = harness.node().core().term() + 1;
    ScriptedLog log(harness.node().log_end());
    log.append("c", leader.term);
    std::vector<std::byte> bytes = log.bytes(log.last(), log.last());
    bytes.back() ^= std::byte{1};
    leader.send_bytes(log.id(log.last() - 1), log.last(), bytes);
    ASSERT_TRUE(harness.exit_status().has_value());
    EXPECT_EQ(harness.exit_status()->code, ExitCode::diverged);
}

// A newer program wrote it. To go on without it would give another state than the others have, and to refuse
// the frame would only end the connection, again and again.
TEST_F(FollowerTest, AnEntryOfAnUnknownKindStopsItOnceCommitted) {
    EntryHeader newer = make_batch_header(0, {});
    newer.kind = EntryKind{99};
    leader.log.buffer.append(newer, {}, leader.term, 1'700'000'000'000);
    leader.send(Index{2}, Index{2});
    EXPECT_TRUE(leader.has_acked(Index{2}));
    EXPECT_FALSE(harness.exit_status().has_value()) << "another leader may still replace it";
    leader.commit = Index{2};
    leader.send(Index{3}, Index{2});
    ASSERT_TRUE(harness.exit_status().has_value());
    EXPECT_EQ(harness.exit_status()->code, ExitCode::too_new);
}

/// A leader whose entries the others can't take.
struct DisputedLeaderTest : ChainWatchTest {
    std::optional<LogPoint> agreed_end;  // the log up to where they could

    /// They take nothing more, and say so as a member would. `spoil`: n1's own memory changes meanwhile.
    void dispute_next_entry(bool corrupt_memory, uint64_t chain_xor = 0) {
        agreed_end = harness.node().log_end();
        agreed_end->chain ^= chain_xor;
        for (uint64_t id : {2, 3})
            harness.peer(id).intercept = [this, corrupt_memory](NodeHarness::FakePeer& peer,
                                                                const NodeHarness::SentFrame& sent,
                                                                const daemon::PeerMessage& message) {
                auto* append = std::get_if<msg::AppendEntries>(&message.message);
                if (append == nullptr) return false;
                if (append->last > agreed_end->index && append->last > append->prev.index && corrupt_memory &&
                    !is_corrupted) {
                    const Slice& entries = sent.parts.back();
                    const_cast<std::byte*>(entries.data())[entries.size() - 1] ^= std::byte{4};
                    is_corrupted = true;
                }
                peer.claimed_point = agreed_end;
                peer.trailer_flags = proto::kTrailerChainMismatch;
                harness.send_as(peer, msg::AppendAck{append->term, agreed_end->index, append->round, false});
                return true;
            };
        harness.send_append(AppendDraft::of({"what comes next"}));
    }
    bool is_corrupted = false;
};

TEST_F(DisputedLeaderTest, WhoseMemoryIsSpoiledStops) {
    lead();
    dispute_next_entry(true);
    ASSERT_TRUE(harness.run_until([&] { return harness.exit_status().has_value(); }));
    EXPECT_TRUE(is_corrupted);
    EXPECT_EQ(harness.exit_status()->code, ExitCode::diverged);
    EXPECT_NE(harness.exit_status()->message.find("body checksum"), std::string::npos)
        << harness.exit_status()->message;
}

// What arrives damaged is the way's fault, or the follower's.
TEST_F(DisputedLeaderTest, WhoseMemoryIsWholeGoesOn) {
    lead();
    dispute_next_entry(false);
    harness.run_for(milliseconds(300));
    EXPECT_FALSE(harness.exit_status().has_value());
    EXPECT_FALSE(has_alarm());
    EXPECT_TRUE(is_leader());
}

TEST_F(DisputedLeaderTest, WhoHasAnotherChainThanAMajorityStops) {
    lead();
    dispute_next_entry(false, 1);
    ASSERT_TRUE(harness.run_until([&] { return harness.exit_status().has_value(); }));
    EXPECT_EQ(harness.exit_status()->code, ExitCode::diverged);
}

// What the follower couldn't take was an earlier leader's: there is nothing behind that place to look at.
TEST_F(DisputedLeaderTest, ADisputeAtTheEndOfItsLogChangesNothing) {
    lead();
    harness.peer(2).claimed_point = harness.node().log_end();
    harness.peer(2).trailer_flags = proto::kTrailerChainMismatch;
    harness.run_for(milliseconds(300));
    ASSERT_FALSE(harness.exit_status().has_value());
    EXPECT_FALSE(has_alarm());
}

// An answer that was long on its way is about a log that may have been cut since.
TEST_F(DisputedLeaderTest, ADisputeOfAnotherTermSaysNothing) {
    lead();
    LogPoint divergent = divergent_point();
    divergent.index = harness.node().core().last();
    for (uint64_t id : {2, 3}) {
        NodeHarness::FakePeer& peer = harness.peer(id);
        peer.claimed_point = divergent;
        peer.trailer_flags = proto::kTrailerChainMismatch;
        harness.send_as(
            peer,
            msg::AppendReject{harness.node().core().term() - 1, {}, Index{}, 1, msg::RejectReason::conflict});
        peer.claimed_point.reset();
        peer.trailer_flags = 0;
    }
    harness.run_for(seconds(1));
    EXPECT_FALSE(harness.exit_status().has_value());
    EXPECT_FALSE(has_alarm());
}

// n1 reads an entry from its files for a follower. Meanwhile it loses its leadership, and gets another entry
// in that place. When it leads again, the follower must not get what was read before.
TEST(AnotherHistory, IsNotSentAfterARead) {
    NodeHarness harness;
    harness.options.settings.log.buffer_bytes = 32u << 10;
    harness.start();
    FakeLeader leader(harness);
    const Index common = leader.log.last() + 1, contested = common + 1;
    leader.log.append("common", leader.term);
    leader.log.append(std::string(100'000, 'a'), leader.term);
    leader.send(common, contested);
    ASSERT_TRUE(leader.has_acked(contested));
    harness.start();  // from here on it is in files only

    std::string received;  // of that place, by the others, who have only the entry before
    const auto reject = [&](NodeHarness::FakePeer& peer, const NodeHarness::SentFrame&,
                            const daemon::PeerMessage& message) {
        const auto* append = std::get_if<msg::AppendEntries>(&message.message);
        if (append == nullptr) return false;
        EntryCursor cursor(message.entry_bytes.view());
        while (const EntryHeader* header = cursor.next())
            if (header->index == raw(contested)) received += as_text(cursor.body()).back();
        const EntryId follower_last = leader.log.id(common);
        if (append->prev.index > common)
            harness.send_as(peer, msg::AppendReject{append->term, follower_last, common, append->round,
                                                    msg::RejectReason::conflict});
        else if (received.empty())
            harness.send_as(peer, msg::AppendAck{append->term, common, append->round, false});
        return true;
    };
    for (uint64_t id : {2, 3}) {
        harness.peer(id).intercept = reject;
        harness.peer(id).grants_votes = true;
    }
    const auto is_leader = [&] { return harness.node().core().role() == raft::Role::leader; };
    ASSERT_TRUE(harness.run_until(is_leader));
    harness.disk.hung_until = harness.kernel.now() + milliseconds(50);
    harness.run_for(milliseconds(10));
    ASSERT_EQ(received, "");
    leader.term = harness.node().core().term() + 1;
    leader.send(contested, common);  // a heartbeat
    EXPECT_FALSE(is_leader());
    harness.run_for(milliseconds(50));

    ScriptedLog other_log(*leader.log.buffer.point_at(common));
    other_log.append(std::string(100'000, 'b'), leader.term);
    other_log.append(std::string(300'000, 'c'), leader.term);  // drives the other one out of memory
    leader.send_bytes(leader.log.id(common), contested + 1, other_log.bytes(contested, contested + 1));
    harness.run_for(milliseconds(50));
    ASSERT_EQ(harness.node().core().last(), contested + 1);
    ASSERT_TRUE(harness.run_until([&] { return is_leader() && !received.empty(); }));
    EXPECT_EQ(received, std::string(received.size(), 'b'));
}

}  // namespace
}  // namespace raftd::sim
