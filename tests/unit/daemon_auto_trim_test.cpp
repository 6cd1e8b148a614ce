// When a leader proposes the trims of the standing policy, and when it holds back.
#include <gtest/gtest.h>

#include "tests/support/played_leader.h"
#include "tests/support/watched_stage.h"

namespace raftd::sim {
namespace {

struct AutoTrimTest : testing::Test {
    WatchedStage stage;

    void lead() {
        stage.options.settings.log.scrub_rate = 0;
        stage.start();
        ASSERT_TRUE(stage.lead());
    }
    void keep(uint64_t records, uint64_t age_ms = 0) {
        pb::Request policy;
        policy.mutable_change_retention()->set_records(records);
        policy.mutable_change_retention()->set_age_ms(age_ms);
        ASSERT_FALSE(stage.asked(policy).has_error());
    }
    void hold(uint64_t lsn, uint64_t bytes_max = 0) {
        pb::Request request;
        pb::CursorChange& change = *request.mutable_change_cursor();
        change.set_name("reader"), change.set_lsn(lsn), change.set_hold(true);
        change.set_hold_bytes_max(bytes_max);
        ASSERT_FALSE(stage.asked(request).has_error());
    }
    /// A trim is due at the next look. The others acknowledge nothing more, and n1 leads on for some seconds.
    void stall_with_a_trim_due() {
        stage.options.settings.raft.election_timeout = seconds(4);
        lead();
        keep(2);
        stage.append_records(3);
        ASSERT_TRUE(stage.until([&] { return stage.node().state().first_lsn() > Lsn{1}; }));
        stage.append_records(3);
        for (uint64_t id : {2, 3}) stage.peer(id).acks_upto = stage.node().core().last();
    }
    size_t archives() const { return stage.node().state().archives().marks().size() - 1; }
};

TEST_F(AutoTrimTest, ATrimIsNotProposedAgainWhileItIsUnderWay) {
    stall_with_a_trim_due();
    const Index last = stage.node().core().last();
    stage.run_for(milliseconds(3500));
    EXPECT_TRUE(stage.leads());
    EXPECT_EQ(stage.node().core().last(), last + 1);
}

// The log may never be so long again as it was with that entry.
TEST_F(AutoTrimTest, ATrimThatAnotherLeaderReplacedIsProposedAgain) {
    stall_with_a_trim_due();
    const LogPoint kept = stage.node().log_end();
    const Lsn first = stage.node().state().first_lsn();
    for (int i = 0; i < 5; ++i) stage.append(Draft::of({"lost"}));
    ASSERT_TRUE(stage.until([&] { return stage.node().core().last() == kept.index + 6; }));
    OwnLog other(kept);
    const Term term = stage.node().core().term() + 1;
    other.buffer.append(Draft::of({"a"}).header, Draft::of({"a"}).body, term, kept.timestamp_ms);
    stage.send_append_as(stage.peer(2), {term, kept.id(), other.last(), Index{}, 1}, 1,
                         other.bytes(other.last(), other.last()));
    ASSERT_EQ(stage.node().core().last(), other.last());
    for (uint64_t id : {2, 3}) stage.peer(id).acks_upto = Index{UINT64_MAX};
    EXPECT_TRUE(stage.until([&] { return stage.node().state().first_lsn() > first; }));
}

// It only waits for the outcome of an append.
TEST_F(AutoTrimTest, ALeaderThatStopsProposesNothing) {
    stall_with_a_trim_due();
    for (uint64_t id : {2, 3}) stage.peer(id).flags = proto::kTrailerStopping;
    stage.append(Draft::of({"a"}));
    stage.run_for(milliseconds(200));
    const Index last = stage.node().core().last();
    stage.stop();
    stage.run_for(seconds(2));
    EXPECT_TRUE(stage.leads() && !stage.node().stopped());
    EXPECT_EQ(stage.node().core().last(), last);
}

// Two of the three clocks agree, but which is right isn't known (H9).
TEST_F(AutoTrimTest, NothingGoesByAgeWhileOneClockDiffers) {
    bool differs = false;
    stage.peer(3).instead = [&](Stage::Peer& peer, const Stage::Sent&, const daemon::PeerMessage& message) {
        const auto* append = std::get_if<raft::msg::Append>(&message.message);
        if (append == nullptr || !differs) return false;
        proto::Trailer trailer{};
        trailer.wall_ms = kWallStartMs + 3'600'000;
        trailer.chain = snapshot::genesis_point(stage.manifest).chain;
        const raft::msg::AppendOk ok{append->term, append->last, append->round, false};
        stage.deliver(peer.conn, daemon::encode_peer(ok, 0, 0, trailer), true);
        return true;
    };
    lead();
    stage.append_records(3);
    stage.take_snapshot();
    stage.run_for(seconds(2));
    stage.append_records(1);  // by its time the archive is old
    differs = true;
    stage.run_for(seconds(3));
    ASSERT_TRUE(stage.has_alarm("clock_skew"));
    keep(0, 1000);
    stage.run_for(seconds(3));
    EXPECT_EQ(stage.node().state().first_lsn(), Lsn{1});
    differs = false;
    EXPECT_TRUE(stage.until([&] { return stage.node().state().first_lsn() > Lsn{1}; }));
}

// The policy wants nothing to go, but the operator must know what is in the way.
TEST_F(AutoTrimTest, AHoldIsAnAlarmWhenTheDiskIsFull) {
    lead();
    stage.append_records(3);
    hold(2);
    for (uint64_t id : {2, 3}) stage.peer(id).flags = proto::kTrailerFull;
    stage.run_for(seconds(2));
    EXPECT_FALSE(stage.has_alarm("retention_held"));
    stage.storage.set_room(stage.options.settings.log.disk_free_min / 2);
    stage.run_for(seconds(2));
    EXPECT_TRUE(stage.has_alarm("retention_held cursor=reader"));
}

// Its reader loses records, and this line is all that tells why.
TEST_F(AutoTrimTest, AHoldThatCountsNoMoreIsAnEvent) {
    stage.options.state_limits.archive.entries = 8;
    lead();
    stage.append_records(1);
    hold(1, 2000);
    keep(2);
    stage.append_records(30, std::string(1000, 'a'));
    ASSERT_TRUE(stage.until([&] { return stage.node().state().first_lsn() > Lsn{1}; }));
    EXPECT_EQ(stage.events("hold_over cursor=reader"), 1);
}

// Each second would have an archive of its own.
TEST_F(AutoTrimTest, AnArchiveIsEndedEightTimesWithinTheAge) {
    lead();
    keep(0, 24'000);
    stage.take_snapshot();
    const size_t before = archives();
    for (int i = 0; i < 10; ++i) {
        stage.append_records(1);
        stage.run_for(milliseconds(500));
    }
    EXPECT_EQ(archives(), before + 1);
}

// A hold keeps all of them, so their number would grow by one each second.
TEST_F(AutoTrimTest, ManySmallArchivesMakeTheNextOneWait) {
    lead();
    stage.append_records(1);
    hold(1);
    keep(0, 1000);
    const daemon::ArchiveBounds& bounds = stage.node().state().archives();
    const auto wait_ms = [&] {
        return static_cast<int64_t>(bounds.next_cut_ms() - bounds.marks().back().timestamp_ms);
    };
    for (int i = 0; i < 200 && wait_ms() < 2500; ++i) {
        stage.clock.wall_offset_ms += 3000;
        stage.run_for(milliseconds(200));
        stage.append_records(1);
        stage.take_snapshot();
    }
    ASSERT_GE(wait_ms(), 2500);
    const size_t before = archives();
    stage.run_for(milliseconds(1200));
    stage.append_records(1);
    stage.run_for(milliseconds(1100));
    EXPECT_EQ(archives(), before);
}

}  // namespace
}  // namespace raftd::sim
