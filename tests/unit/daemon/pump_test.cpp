// Entries that are in files only: what a member does when a read fails, or the world has changed by the time
// that the read comes back.
#include <gtest/gtest.h>

#include "tests/unit/daemon/fake_leader.h"
#include "tests/unit/daemon/observed_harness.h"

namespace raftd::sim {
namespace {

/// n1 leads, and n3 lacks 300 entries of 1 KB.
struct PumpOfALeader : testing::Test {
    ObservedHarness harness;
    Index follower_last{};       // by n3
    bool is_responsive = false;  // n3 takes what it is sent
    Term min_term{};             // no append of an older term may come
    Index silent_from{UINT64_MAX};

    void start_lagging() {
        harness.options.settings.log.scrub_rate = 0;
        harness.start();
        harness.peer(3).intercept = [this](NodeHarness::FakePeer& peer, const NodeHarness::SentFrame&,
                                           const daemon::PeerMessage& message) {
            const auto* append = std::get_if<raft::msg::AppendEntries>(&message.message);
            if (append == nullptr) return false;
            EXPECT_GE(append->term, min_term);
            EntryCursor cursor(message.entry_bytes.view());
            if (const EntryHeader* first = cursor.next()) {
                EXPECT_EQ(Index{first->index}, append->prev.index + 1);
            }
            if (is_responsive && follower_last < silent_from) respond(peer, *append);
            return true;
        };
        ASSERT_TRUE(harness.wait_for_leadership());
        harness.append_records(300, std::string(1000, 'a'));
    }
    void respond(NodeHarness::FakePeer& peer, const raft::msg::AppendEntries& append) {
        if (append.prev.index > follower_last) {
            const EntryId hint{harness.node().core().term_at(follower_last), follower_last};
            return harness.send_as(peer,
                                   raft::msg::AppendReject{append.term, hint, follower_last, append.round,
                                                           raft::msg::RejectReason::conflict});
        }
        follower_last = std::max(follower_last, append.last);
        harness.send_as(peer, raft::msg::AppendAck{append.term, follower_last, append.round, false});
    }
    void lag_beyond_buffer() {
        harness.options.settings.log.buffer_bytes = 32u << 10;
        start_lagging();
    }
    /// The core has to ask for the sizes of those entries then.
    void lag_and_restart() {
        start_lagging();
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        harness.run_for(milliseconds(200));  // its state has read the log
    }
    bool catches_up() {
        is_responsive = true;
        return harness.run_until([&] { return follower_last == harness.node().core().last(); });
    }
    void depose() {
        harness.run_for(milliseconds(1));  // what it has sent arrives
        is_responsive = false;
        min_term = harness.node().core().term() + 1;
        harness.send_append_as(harness.peer(2), {min_term, {}, Index{}, Index{}, 1}, 0, {});
    }
};

// The core still knows their sizes, and has counted them as sent.
TEST_F(PumpOfALeader, EntriesThatCouldNotBeReadAreSentLater) {
    lag_beyond_buffer();
    harness.before_opening(
        ".wal", [] {}, EMFILE);
    EXPECT_TRUE(catches_up());
    EXPECT_TRUE(harness.was_opened());
    EXPECT_GT(harness.counter("late_sends"), 1u);
    EXPECT_TRUE(harness.peer(3).linked);
}

// After a start it has to ask for their sizes first.
TEST_F(PumpOfALeader, EntriesThatCouldNotBeFetchedAreSentLater) {
    for (int error : {EMFILE, ENOENT}) {
        follower_last = {}, is_responsive = false;
        if (error == EMFILE) start_lagging();
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        harness.run_for(milliseconds(200));  // its state has read the log
        harness.before_opening(
            ".wal", [] {}, error);
        EXPECT_TRUE(catches_up());
        EXPECT_TRUE(harness.was_opened());
    }
}

// What was fetched stays in memory, and must not go out in place of other entries.
TEST_F(PumpOfALeader, AFollowerMayTurnOutToHaveWhatIsBeingFetched) {
    lag_and_restart();
    harness.before_opening(".wal", [&] {
        follower_last = harness.node().core().last();
        harness.run_for(milliseconds(200));
    });
    ASSERT_TRUE(catches_up());
    harness.run_for(milliseconds(50));
    harness.append_records(1);
    harness.run_for(milliseconds(1));
    EXPECT_EQ(follower_last, harness.node().core().last());
    EXPECT_TRUE(harness.was_opened());
}

TEST_F(PumpOfALeader, AFollowerIsOfferedTheSnapshotWhenWhatIsBeingFetchedGoes) {
    harness.options.settings.snapshot.wal_keep_bytes = 0;
    lag_and_restart();
    harness.before_opening(
        ".wal",
        [&] {
            harness.take_snapshot();
            harness.run_for(milliseconds(50));
        },
        ENOENT);
    is_responsive = true;
    ASSERT_TRUE(harness.run_until([&] { return harness.was_opened(); }));
    harness.peer(3).received.clear();
    EXPECT_TRUE(harness.run_until(
        [&] { return ObservedHarness::has_received(harness.peer(3), proto::FrameType::install_snapshot); }));
    EXPECT_EQ(follower_last, Index{});
    EXPECT_FALSE(harness.has_alarm("damaged"));
}

// Another leader may have put other entries there, and they would go out under the old term.
TEST_F(PumpOfALeader, WhatIsReadForAFollowerIsNotSentAfterItsTerm) {
    lag_beyond_buffer();
    for (bool leads_again : {false, true}) {
        SCOPED_TRACE(leads_again);
        ASSERT_TRUE(harness.wait_for_leadership());
        is_responsive = true;
        harness.before_opening(".wal", [&] {
            is_responsive = false;
            depose();
            if (leads_again) harness.wait_for_leadership();
        });
        ASSERT_TRUE(harness.run_until([&] { return harness.was_opened(); }));
        harness.run_for(milliseconds(50));
        EXPECT_EQ(harness.is_leader(), leads_again);
    }
    EXPECT_TRUE(catches_up());
}

// A turn sends a few batches. The rest must follow at once, not with the next answer or heartbeat.
TEST_F(PumpOfALeader, AFollowerFarBehindGetsAWholeWindowWithoutAnswering) {
    harness.options.settings.raft.batch_bytes_max = 4u << 10;
    harness.options.settings.raft.in_flight_bytes_max = 64u << 10;
    start_lagging();
    is_responsive = true;
    silent_from = Index{1};
    ASSERT_TRUE(harness.run_until([&] { return follower_last >= silent_from; }));
    harness.run_for(milliseconds(1));
    EXPECT_GT(harness.node().memory_usage().in_flight, 56u << 10);
}

/// n1 was started again, with three entries that aren't committed. A new leader has others.
struct PumpOfAFollower : testing::Test {
    ObservedHarness harness;
    FakeLeader leader{harness};

    void SetUp() override {
        harness.options.settings.log.scrub_rate = 0;
        harness.start();
        for (const char* record : {"one", "two", "three"}) leader.log.append(record, leader.term);
        leader.send(Index{1}, Index{3});
        harness.start();
        leader.term = leader.term + 1;
    }
    void diverge_after(uint64_t keep) {
        leader.log.buffer.truncate_after(Index{keep});
        leader.log.append("another", leader.term);
    }
    void commit(uint64_t index) {
        leader.commit = Index{index};
        leader.send(leader.log.last() + 1, leader.log.last());
    }
    uint64_t committed_lsn() {
        pb::Request request;
        request.mutable_status();
        return harness.rpc(request).status().commit_lsn();
    }
    bool accepts_last_entry() {
        leader.send(leader.log.last(), leader.log.last());
        harness.run_for(milliseconds(50));
        return leader.has_acked(leader.log.last());
    }
};

// No file has an entry before the first.
TEST_F(PumpOfAFollower, ItsWholeLogIsReplaced) {
    diverge_after(0);
    EXPECT_TRUE(accepts_last_entry());
    EXPECT_EQ(harness.node().log_end(), leader.log.buffer.end());
}

TEST_F(PumpOfAFollower, AnAppendIsTakenTheNextTimeWhenTheEntryBeforeItCouldNotBeRead) {
    diverge_after(1);
    harness.before_opening(
        ".wal", [] {}, EMFILE);
    EXPECT_FALSE(accepts_last_entry());
    EXPECT_TRUE(accepts_last_entry());
}

// A leader repeats itself with each heartbeat, and the disk is slow already.
TEST_F(PumpOfAFollower, OneEntryIsReadAtATime) {
    diverge_after(1);
    harness.before_opening(".wal", [&] {
        const uint64_t reads = harness.counter("log_reads");
        EXPECT_FALSE(accepts_last_entry());
        EXPECT_EQ(harness.counter("log_reads"), reads);
    });
    leader.send(Index{2}, Index{2});
    EXPECT_TRUE(harness.run_until([&] { return leader.has_acked(Index{2}); }));
}

// Readers see the log up to that entry, and no new one may ever come.
TEST_F(PumpOfAFollower, TheEntryAtTheCommitIsReadAgainWhenThatHasFailed) {
    int tries = 0;
    harness.storage.fault_hook = [&](uint64_t, const DiskCall& call) {
        if (call.op != DiskOp::open || call.creates || !call.path.ends_with(".wal")) return DiskFault{};
        ++tries;
        return DiskFault{EMFILE};
    };
    for (int heartbeat = 0; heartbeat < 15; ++heartbeat) commit(2);
    EXPECT_GT(tries, 1);
    EXPECT_LT(tries, 15) << "it pauses in between";
    harness.storage.fault_hook = nullptr;
    harness.run_for(milliseconds(100));
    commit(2);
    EXPECT_EQ(committed_lsn(), 2u);
}

TEST_F(PumpOfAFollower, TheCommitMayMoveOnWhileItsEntryIsRead) {
    harness.before_opening(".wal", [&] {
        commit(3);
        EXPECT_EQ(committed_lsn(), 3u);
    });
    commit(2);
    EXPECT_TRUE(harness.was_opened());
    EXPECT_EQ(committed_lsn(), 3u);
}

/// Member 2 leads and offers a snapshot. Its files are those of another real member, of the same cluster.
struct PumpWithASnapshot : PumpOfAFollower {
    ObservedHarness source;

    void SetUp() override {
        source.start();
        ASSERT_TRUE(source.wait_for_leadership());
        source.append_records(10);
        source.take_snapshot();
    }
    const LogPoint& offered_point() const { return source.node().snapshot()->at; }
    void offer_until(const std::function<bool()>& done) {
        harness.dials.clear();
        harness.send_as(harness.peer(2), raft::msg::InstallSnapshot{leader.term, offered_point().id()});
        NodeHarness::FakePeer files;
        files.id = NodeId{2};
        harness.accept_dial(files, harness.wait_for_dial("n2:7001"));
        const io::ConnId source_conn = source.connect_bulk(source.peer(2));
        const auto forward = [](NodeHarness& from, NodeHarness& to, io::ConnId conn) {
            for (const NodeHarness::SentFrame& sent : std::exchange(from.unhandled, {}))
                if (sent.type() == proto::FrameType::file_request ||
                    sent.type() == proto::FrameType::file_chunk)
                    to.inject_event(io::Frame{conn, sent.header.type, sent.header.flags, 0, sent.payload()});
        };
        ASSERT_TRUE(harness.run_until([&] {
            forward(harness, source, source_conn);
            source.run_for(microseconds(200));
            forward(source, harness, files.conn);
            return done();
        }));
    }
    void install() {
        offer_until([&] { return harness.node().log_end() == offered_point(); });
        harness.run_for(milliseconds(100));
    }
};

TEST_F(PumpWithASnapshot, AnAppendThatWaitsForAReadIsForgottenWithTheLog) {
    PumpOfAFollower::SetUp();
    diverge_after(1);
    harness.before_opening(".wal", [&] { install(); });
    leader.send(Index{2}, Index{2});
    harness.run_for(milliseconds(50));
    ASSERT_TRUE(harness.was_opened());
    leader.log = ScriptedLog(offered_point());
    leader.log.append("next", leader.term);
    EXPECT_TRUE(accepts_last_entry());
}

// It stayed until the new log had an entry.
TEST_F(PumpWithASnapshot, TheAlarmOfADamagedSegmentEndsWithTheLog) {
    PumpOfAFollower::SetUp();
    pb::Request verify;
    verify.mutable_verify()->set_run(7);
    harness.before_opening(
        ".wal", [] {}, EIO);
    harness.send_request(verify);
    ASSERT_TRUE(harness.run_until([&] { return harness.has_alarm("damaged wal/"); }));
    install();
    EXPECT_FALSE(harness.has_alarm("damaged"));
}

// It would replace the only copy of what this member has committed.
TEST_F(PumpWithASnapshot, ASnapshotOfAnotherHistoryIsNotInstalled) {
    harness.peer(2).intercept = {};
    harness.peer(2).grants_votes = true;
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    harness.append_records(2, "its own");
    harness.take_snapshot();
    const LogPoint own_point = harness.node().snapshot()->at;
    offer_until(
        [&] { return harness.node().has_divergent_member() || harness.node().log_end() == offered_point(); });
    harness.run_for(milliseconds(100));
    EXPECT_EQ(harness.node().snapshot()->at, own_point);
    EXPECT_TRUE(harness.has_alarm("chain_mismatch"));
}

}  // namespace
}  // namespace raftd::sim
