// Entries that are in files only: what a member does when a read fails, or the world has changed by the time
// that the read comes back.
#include <gtest/gtest.h>

#include "tests/support/played_leader.h"
#include "tests/support/watched_stage.h"

namespace raftd::sim {
namespace {

/// n1 leads, and n3 lacks 300 entries of 1 KB.
struct PumpOfALeader : testing::Test {
    WatchedStage stage;
    Index has{};         // by n3
    bool hears = false;  // n3 takes what it is sent
    Term term_oldest{};  // no append of an older term may come
    Index falls_silent_at{UINT64_MAX};

    void lag() {
        stage.options.settings.log.scrub_rate = 0;
        stage.start();
        stage.peer(3).instead = [this](Stage::Peer& peer, const Stage::Sent&,
                                       const daemon::PeerMessage& message) {
            const auto* append = std::get_if<raft::msg::Append>(&message.message);
            if (append == nullptr) return false;
            EXPECT_GE(append->term, term_oldest);
            EntryCursor cursor(message.entry_bytes.view());
            if (const EntryHeader* first = cursor.next()) {
                EXPECT_EQ(Index{first->index}, append->prev.index + 1);
            }
            if (hears && has < falls_silent_at) answer(peer, *append);
            return true;
        };
        ASSERT_TRUE(stage.lead());
        stage.append_records(300, std::string(1000, 'a'));
    }
    void answer(Stage::Peer& peer, const raft::msg::Append& append) {
        if (append.prev.index > has) {
            const EntryId hint{stage.node().core().term_at(has), has};
            return stage.send_as(
                peer, raft::msg::AppendNo{append.term, hint, has, append.round, raft::msg::Why::conflict});
        }
        has = std::max(has, append.last);
        stage.send_as(peer, raft::msg::AppendOk{append.term, has, append.round, false});
    }
    void lag_behind_the_buffer() {
        stage.options.settings.log.buffer_bytes = 32u << 10;
        lag();
    }
    /// The core has to ask for the sizes of those entries then.
    void lag_and_start_again() {
        lag();
        stage.start();
        ASSERT_TRUE(stage.lead());
        stage.run_for(milliseconds(200));  // its state has read the log
    }
    bool catches_up() {
        hears = true;
        return stage.until([&] { return has == stage.node().core().last(); });
    }
    void depose() {
        stage.run_for(milliseconds(1));  // what it has sent arrives
        hears = false;
        term_oldest = stage.node().core().term() + 1;
        stage.send_append_as(stage.peer(2), {term_oldest, {}, Index{}, Index{}, 1}, 0, {});
    }
};

// The core still knows their sizes, and has counted them as sent.
TEST_F(PumpOfALeader, EntriesThatCouldNotBeReadAreSentLater) {
    lag_behind_the_buffer();
    stage.before_opening(
        ".wal", [] {}, EMFILE);
    EXPECT_TRUE(catches_up());
    EXPECT_TRUE(stage.was_opened());
    EXPECT_GT(stage.counter("late_sends"), 1u);
    EXPECT_TRUE(stage.peer(3).linked);
}

// After a start it has to ask for their sizes first.
TEST_F(PumpOfALeader, EntriesThatCouldNotBeFetchedAreSentLater) {
    for (int error : {EMFILE, ENOENT}) {
        has = {}, hears = false;
        if (error == EMFILE) lag();
        stage.start();
        ASSERT_TRUE(stage.lead());
        stage.run_for(milliseconds(200));  // its state has read the log
        stage.before_opening(
            ".wal", [] {}, error);
        EXPECT_TRUE(catches_up());
        EXPECT_TRUE(stage.was_opened());
    }
}

// What was fetched stays in memory, and must not go out in place of other entries.
TEST_F(PumpOfALeader, AFollowerMayTurnOutToHaveWhatIsBeingFetched) {
    lag_and_start_again();
    stage.before_opening(".wal", [&] {
        has = stage.node().core().last();
        stage.run_for(milliseconds(200));
    });
    ASSERT_TRUE(catches_up());
    stage.run_for(milliseconds(50));
    stage.append_records(1);
    stage.run_for(milliseconds(1));
    EXPECT_EQ(has, stage.node().core().last());
    EXPECT_TRUE(stage.was_opened());
}

TEST_F(PumpOfALeader, AFollowerIsOfferedTheSnapshotWhenWhatIsBeingFetchedGoes) {
    stage.options.settings.snapshot.wal_keep_bytes = 0;
    lag_and_start_again();
    stage.before_opening(
        ".wal",
        [&] {
            stage.take_snapshot();
            stage.run_for(milliseconds(50));
        },
        ENOENT);
    hears = true;
    ASSERT_TRUE(stage.until([&] { return stage.was_opened(); }));
    stage.peer(3).got.clear();
    EXPECT_TRUE(
        stage.until([&] { return WatchedStage::got(stage.peer(3), proto::FrameType::snapshot_offer); }));
    EXPECT_EQ(has, Index{});
    EXPECT_FALSE(stage.has_alarm("damaged"));
}

// Another leader may have put other entries there, and they would go out under the old term.
TEST_F(PumpOfALeader, WhatIsReadForAFollowerIsNotSentAfterItsTerm) {
    lag_behind_the_buffer();
    for (bool leads_again : {false, true}) {
        SCOPED_TRACE(leads_again);
        ASSERT_TRUE(stage.lead());
        hears = true;
        stage.before_opening(".wal", [&] {
            hears = false;
            depose();
            if (leads_again) stage.lead();
        });
        ASSERT_TRUE(stage.until([&] { return stage.was_opened(); }));
        stage.run_for(milliseconds(50));
        EXPECT_EQ(stage.leads(), leads_again);
    }
    EXPECT_TRUE(catches_up());
}

// A turn sends a few batches. The rest must follow at once, not with the next answer or heartbeat.
TEST_F(PumpOfALeader, AFollowerFarBehindGetsAWholeWindowWithoutAnswering) {
    stage.options.settings.raft.batch_bytes_max = 4u << 10;
    stage.options.settings.raft.in_flight_bytes_max = 64u << 10;
    lag();
    hears = true;
    falls_silent_at = Index{1};
    ASSERT_TRUE(stage.until([&] { return has >= falls_silent_at; }));
    stage.run_for(milliseconds(1));
    EXPECT_GT(stage.node().use().in_flight, 56u << 10);
}

/// n1 was started again, with three entries that aren't committed. A new leader has others.
struct PumpOfAFollower : testing::Test {
    WatchedStage stage;
    PlayedLeader leader{stage};

    void SetUp() override {
        stage.options.settings.log.scrub_rate = 0;
        stage.start();
        for (const char* record : {"one", "two", "three"}) leader.log.append(record, leader.term);
        leader.send(Index{1}, Index{3});
        stage.start();
        leader.term = leader.term + 1;
    }
    void part_behind(uint64_t keep) {
        leader.log.buffer.cut_after(Index{keep});
        leader.log.append("another", leader.term);
    }
    void commit(uint64_t index) {
        leader.commit = Index{index};
        leader.send(leader.log.last() + 1, leader.log.last());
    }
    uint64_t lsn_committed() {
        pb::Request request;
        request.mutable_status();
        return stage.asked(request).status().commit_lsn();
    }
    bool takes_the_last() {
        leader.send(leader.log.last(), leader.log.last());
        stage.run_for(milliseconds(50));
        return leader.acknowledged(leader.log.last());
    }
};

// No file has an entry before the first.
TEST_F(PumpOfAFollower, ItsWholeLogIsReplaced) {
    part_behind(0);
    EXPECT_TRUE(takes_the_last());
    EXPECT_EQ(stage.node().log_end(), leader.log.buffer.end());
}

TEST_F(PumpOfAFollower, AnAppendIsTakenTheNextTimeWhenTheEntryBeforeItCouldNotBeRead) {
    part_behind(1);
    stage.before_opening(
        ".wal", [] {}, EMFILE);
    EXPECT_FALSE(takes_the_last());
    EXPECT_TRUE(takes_the_last());
}

// A leader repeats itself with each heartbeat, and the disk is slow already.
TEST_F(PumpOfAFollower, OneEntryIsReadAtATime) {
    part_behind(1);
    stage.before_opening(".wal", [&] {
        const uint64_t reads = stage.counter("log_reads");
        EXPECT_FALSE(takes_the_last());
        EXPECT_EQ(stage.counter("log_reads"), reads);
    });
    leader.send(Index{2}, Index{2});
    EXPECT_TRUE(stage.until([&] { return leader.acknowledged(Index{2}); }));
}

// Readers see the log up to that entry, and no new one may ever come.
TEST_F(PumpOfAFollower, TheEntryAtTheCommitIsReadAgainWhenThatHasFailed) {
    int tries = 0;
    stage.storage.fault = [&](uint64_t, const DiskCall& call) {
        if (call.op != DiskOp::open || call.makes || !call.path.ends_with(".wal")) return Verdict{};
        ++tries;
        return Verdict{EMFILE};
    };
    for (int heartbeat = 0; heartbeat < 15; ++heartbeat) commit(2);
    EXPECT_GT(tries, 1);
    EXPECT_LT(tries, 15) << "it pauses in between";
    stage.storage.fault = nullptr;
    stage.run_for(milliseconds(100));
    commit(2);
    EXPECT_EQ(lsn_committed(), 2u);
}

TEST_F(PumpOfAFollower, TheCommitMayMoveOnWhileItsEntryIsRead) {
    stage.before_opening(".wal", [&] {
        commit(3);
        EXPECT_EQ(lsn_committed(), 3u);
    });
    commit(2);
    EXPECT_TRUE(stage.was_opened());
    EXPECT_EQ(lsn_committed(), 3u);
}

/// Member 2 leads and offers a snapshot. Its files are those of another real member, of the same cluster.
struct PumpWithASnapshot : PumpOfAFollower {
    WatchedStage source;

    void SetUp() override {
        source.start();
        ASSERT_TRUE(source.lead());
        source.append_records(10);
        source.take_snapshot();
    }
    const LogPoint& offered() const { return source.node().snapshot()->at; }
    void offer_until(const std::function<bool()>& done) {
        stage.dialed.clear();
        stage.send_as(stage.peer(2), raft::msg::Snapshot{leader.term, offered().id()});
        Stage::Peer files;
        files.id = NodeId{2};
        stage.take_dial(files, stage.next_dial("n2:7001"));
        const io::ConnId there = source.connect_bulk(source.peer(2));
        const auto pass = [](Stage& from, Stage& to, io::ConnId conn) {
            for (const Stage::Sent& sent : std::exchange(from.others, {}))
                if (sent.type() == proto::FrameType::file_ask || sent.type() == proto::FrameType::file_part)
                    to.happen(io::Frame{conn, sent.header.type, sent.header.flags, 0, sent.payload()});
        };
        ASSERT_TRUE(stage.until([&] {
            pass(stage, source, there);
            source.run_for(microseconds(200));
            pass(source, stage, files.conn);
            return done();
        }));
    }
    void install() {
        offer_until([&] { return stage.node().log_end() == offered(); });
        stage.run_for(milliseconds(100));
    }
};

TEST_F(PumpWithASnapshot, AnAppendThatWaitsForAReadIsForgottenWithTheLog) {
    PumpOfAFollower::SetUp();
    part_behind(1);
    stage.before_opening(".wal", [&] { install(); });
    leader.send(Index{2}, Index{2});
    stage.run_for(milliseconds(50));
    ASSERT_TRUE(stage.was_opened());
    leader.log = OwnLog(offered());
    leader.log.append("next", leader.term);
    EXPECT_TRUE(takes_the_last());
}

// It stayed until the new log had an entry.
TEST_F(PumpWithASnapshot, TheAlarmOfADamagedSegmentEndsWithTheLog) {
    PumpOfAFollower::SetUp();
    pb::Request verify;
    verify.mutable_verify()->set_run(7);
    stage.before_opening(
        ".wal", [] {}, EIO);
    stage.ask(verify);
    ASSERT_TRUE(stage.until([&] { return stage.has_alarm("damaged wal/"); }));
    install();
    EXPECT_FALSE(stage.has_alarm("damaged"));
}

// It would replace the only copy of what this member has committed.
TEST_F(PumpWithASnapshot, ASnapshotOfAnotherHistoryIsNotInstalled) {
    stage.peer(2).instead = {};
    stage.peer(2).grants = true;
    stage.start();
    ASSERT_TRUE(stage.lead());
    stage.append_records(2, "its own");
    stage.take_snapshot();
    const LogPoint own = stage.node().snapshot()->at;
    offer_until([&] { return stage.node().says_members_differ() || stage.node().log_end() == offered(); });
    stage.run_for(milliseconds(100));
    EXPECT_EQ(stage.node().snapshot()->at, own);
    EXPECT_TRUE(stage.has_alarm("chain_mismatch"));
}

}  // namespace
}  // namespace raftd::sim
