// A member whose disk is full or hangs (H19, H20): what it still does, what it says, and which member leads.
#include <gtest/gtest.h>

#include "base/histogram.h"
#include "tests/support/played_leader.h"

namespace raftd::sim {
namespace {

namespace msg = raft::msg;

struct FullFollowerTest : testing::Test {
    Stage stage;
    PlayedLeader leader{stage};

    /// Sends entries of 16 KiB until one isn't acknowledged; how many were.
    int send_until_full() {
        for (int sent = 0; sent < 100; ++sent) {
            leader.log.append(std::string(16u << 10, 'x'), leader.term);
            Index last = leader.log.last();
            leader.send(last, last);
            stage.run_for(milliseconds(50));
            if (!leader.acknowledged(last)) return sent;
        }
        return -1;
    }
    std::optional<msg::VoteOk> asks_for_vote(Term term) {
        std::optional<msg::VoteOk> said;
        stage.peer(3).instead = [&](Stage::Peer&, const Stage::Sent&, const daemon::PeerMessage& message) {
            if (auto* vote = std::get_if<msg::VoteOk>(&message.message)) said = *vote;
            return true;
        };
        stage.send_as(stage.peer(3), msg::Vote{term, leader.log.id(leader.log.last()), false, true});
        stage.run_for(milliseconds(200));
        stage.peer(3).instead = nullptr;
        return said;
    }
};

// Its answer waits until the present term is on the disk, and is of the next one. It was dropped for that,
// and with one member down, nobody led for another election timeout.
TEST_F(FullFollowerTest, APreVoteThatWaitsForTheDiskIsGiven) {
    stage.start();
    leader.log.append("a", leader.term);
    stage.disk.hung_until = stage.kernel.now() + milliseconds(100);
    leader.send(leader.log.last(), leader.log.last());
    stage.hang_up(stage.peer(2));
    std::optional<msg::VoteOk> said;
    stage.peer(3).instead = [&](Stage::Peer&, const Stage::Sent&, const daemon::PeerMessage& message) {
        if (auto* vote = std::get_if<msg::VoteOk>(&message.message)) said = *vote;
        return true;
    };
    stage.send_as(stage.peer(3), msg::Vote{leader.term + 1, leader.log.id(leader.log.last()), true, false});
    stage.run_for(milliseconds(300));
    ASSERT_TRUE(said);
    EXPECT_TRUE(said->granted && said->pre);
}

// The segment made ahead still takes what comes, as far as votes can do without. Then it says so, instead of
// taking entries into memory that it can't write; and it heals by itself.
TEST_F(FullFollowerTest, SaysThatItHasNoRoomAndHealsByItself) {
    stage.start();
    stage.run_for(milliseconds(100));
    stage.storage.set_room(0);
    int taken = send_until_full();
    EXPECT_GE(taken, 15) << "half a MiB was there";
    EXPECT_LT(taken, 30);
    auto* no = leader.answer<msg::AppendNo>();
    ASSERT_NE(no, nullptr);
    EXPECT_EQ(no->why, msg::Why::no_room);
    EXPECT_EQ(stage.node().core().last() + 1, leader.log.last());
    EXPECT_NE(stage.node().dump().find("alarm=disk_full"), std::string::npos);
    EXPECT_FALSE(stage.ended().has_value());

    stage.storage.set_capacity(UINT64_MAX);
    stage.run_for(seconds(2));
    leader.send(leader.log.last(), leader.log.last());
    EXPECT_TRUE(leader.acknowledged(leader.log.last()));
    EXPECT_EQ(stage.node().dump().find("alarm=disk_full"), std::string::npos);
}

// There is space, and `df` shows it: only the alarm can say what is wrong.
TEST_F(FullFollowerTest, SaysThatNoInodeIsLeft) {
    stage.start();
    stage.run_for(milliseconds(100));
    stage.storage.set_files(false);
    ASSERT_GE(send_until_full(), 15);
    EXPECT_NE(stage.node().dump().find("alarm=disk_full no_inodes\n"), std::string::npos);
    stage.storage.set_files(true);
    stage.run_for(seconds(2));
    EXPECT_EQ(stage.node().dump().find("alarm=disk_full"), std::string::npos);
}

TEST_F(FullFollowerTest, StillVotes) {
    stage.start();
    stage.run_for(milliseconds(100));
    stage.storage.set_room(0);
    ASSERT_GE(send_until_full(), 15);
    for (int i = 1; i <= 5; ++i) {
        auto granted = asks_for_vote(leader.term + static_cast<uint64_t>(i));
        ASSERT_TRUE(granted.has_value()) << i;
        EXPECT_TRUE(granted->granted) << i;
    }
}

// A start without a byte to spare comes up, keeps its promises, and links to peers that were started again
// meanwhile: their boots are noted in place.
TEST_F(FullFollowerTest, StartsOnAFullDisk) {
    stage.start();
    stage.run_for(milliseconds(100));
    leader.log.append("kept", leader.term);
    leader.send(leader.log.last(), leader.log.last());
    ASSERT_TRUE(leader.acknowledged(leader.log.last()));
    const Term term = leader.term;
    for (int starts = 1; starts <= 3; ++starts) {
        stage.storage.set_room(0);
        stage.start();
        stage.run_for(milliseconds(100));
        ASSERT_FALSE(stage.ended().has_value());
        EXPECT_EQ(stage.node().core().last(), leader.log.last());
        EXPECT_GE(stage.node().core().term(), term);
        for (uint64_t id : {2, 3}) EXPECT_TRUE(stage.peer(id).linked) << id;
        auto granted = asks_for_vote(stage.node().core().term() + 1);
        ASSERT_TRUE(granted.has_value());
        EXPECT_TRUE(granted->granted);
    }
}

struct HungLeaderTest : testing::Test {
    Stage stage;
    void hang() {
        stage.start();
        ASSERT_TRUE(stage.lead());
        stage.disk.hung_until = stage.kernel.now() + seconds(1000);
        for (uint64_t id : {2, 3}) stage.peer(id).got.clear();
        stage.append(Draft::of({"a"}));
    }
    bool asked_to_lead(uint64_t id) {
        const auto& got = stage.peer(id).got;
        return std::find(got.begin(), got.end(), proto::FrameType::timeout_now) != got.end();
    }
    bool leads() { return stage.node().core().role() == raft::Role::leader; }
};

// Its disk isn't needed for a majority, so it could lead for ever, and its memory fill.
TEST_F(HungLeaderTest, HandsOver) {
    hang();
    Instant began = stage.kernel.now();
    ASSERT_TRUE(stage.until([&] { return asked_to_lead(2) || asked_to_lead(3); }));
    Duration timeout = stage.options.settings.raft.election_timeout;
    EXPECT_GE(stage.kernel.now() - began, timeout);
    EXPECT_LT(stage.kernel.now() - began, timeout * 2);
    EXPECT_FALSE(stage.node().core().accepting());
}

TEST_F(HungLeaderTest, StepsDownWhereNobodyCanTakeOver) {
    for (uint64_t id : {2, 3}) stage.peer(id).flags = proto::kTrailerStalled;
    hang();
    ASSERT_TRUE(stage.until([&] { return !leads(); }));
    EXPECT_FALSE(asked_to_lead(2) || asked_to_lead(3));
    stage.run_for(seconds(10));
    EXPECT_FALSE(leads()) << "it doesn't campaign either";
    stage.disk.hung_until = stage.kernel.now();
    EXPECT_TRUE(stage.until([&] { return leads(); })) << "it heals by itself";
}

/// What a member says of its disk while a write hangs for so long, and afterwards.
struct DiskWatchTest : testing::Test {
    Stage stage;
    Machine* machine = nullptr;
    void SetUp() override {
        stage.world_of = [this](Machine& its) -> io::World& { return (machine = &its)->io(); };
        stage.start();
        ASSERT_TRUE(stage.lead());
        stage.run_for(seconds(1));
    }
    void hang_for(Duration time) {
        stage.disk.hung_until = stage.kernel.now() + time;
        stage.append(Draft::of({"a"}));
        stage.run_for(time + milliseconds(300));
    }
    pb::Status status() {
        pb::Request request;
        request.mutable_status();
        return stage.asked(request).status();
    }
    /// `ms` of the newest event of this kind; nothing: there was none.
    std::optional<uint64_t> ms_of(const std::string& kind) {
        pb::Request request;
        request.mutable_events();
        std::optional<uint64_t> found;
        const pb::Answer answer = stage.asked(request);
        for (const auto& event : answer.events().events()) {
            const std::string& line = event.line();
            if (!line.starts_with(kind + " ")) continue;
            found = std::stoull(line.substr(line.find(" ms=") + 4));
        }
        return found;
    }
};

TEST_F(DiskWatchTest, ShortStallsAreNothingToSpeakOf) {
    for (int64_t ms : {1, 10, 100, 200}) hang_for(milliseconds(ms));
    for (const char* kind : {"disk_slow", "disk_stalled", "disk_moves_again"})
        EXPECT_FALSE(ms_of(kind)) << kind;
    EXPECT_GE(status().sync_max_ms(), 200);
    EXPECT_LT(status().sync_max_ms(), 260);
    EXPECT_GE(status().sync_p99_ms(), 100) << "of few, and not cut off at 57 ms";
    EXPECT_EQ(status().unsynced_ms(), 0u);
}

TEST_F(DiskWatchTest, ASlowSyncIsAnEventWithItsTime) {
    hang_for(milliseconds(400));
    ASSERT_TRUE(ms_of("disk_slow"));
    EXPECT_GE(*ms_of("disk_slow"), 400u);
    EXPECT_LT(*ms_of("disk_slow"), 460u);
    EXPECT_FALSE(ms_of("disk_stalled"));
    hang_for(milliseconds(600));
    EXPECT_LT(*ms_of("disk_slow"), 460u) << "at most one line in 10 s";
    stage.run_for(seconds(11));
    hang_for(milliseconds(700));
    EXPECT_GE(*ms_of("disk_slow"), 700u);
}

// A disk that took so long would have been seen to stall.
TEST_F(DiskWatchTest, APauseOfTheProcessIsNotCalledASlowDisk) {
    stage.append(Draft::of({"a"}));
    machine->pause(true);
    stage.run_for(seconds(3));
    machine->pause(false);
    stage.run_for(milliseconds(100));
    EXPECT_GE(status().sync_max_ms(), 3000);
    EXPECT_FALSE(ms_of("disk_slow"));
}

// To free space wouldn't help.
TEST_F(DiskWatchTest, ALogThatWasRemovedIsNotCalledAFullDisk) {
    stage.storage.fault = [](uint64_t, const DiskCall& call) {
        return Verdict{call.op == DiskOp::write ? ENOENT : 0};
    };
    stage.append(Draft::of({"a"}));
    stage.run_for(milliseconds(50));
    const pb::Status now = status();
    EXPECT_EQ(std::ranges::count(now.alarms(), "log_removed"), 1);
    EXPECT_EQ(std::ranges::count(now.alarms(), "disk_full"), 0);
}

TEST_F(DiskWatchTest, AStallSaysWhenItBeginsAndHowLongItWas) {
    stage.disk.hung_until = stage.kernel.now() + seconds(30);
    stage.append(Draft::of({"a"}));
    stage.run_for(seconds(10));
    ASSERT_TRUE(ms_of("disk_stalled"));
    EXPECT_GE(*ms_of("disk_stalled"), 1000u);
    EXPECT_LT(*ms_of("disk_stalled"), 1100u);
    EXPECT_FALSE(ms_of("disk_moves_again"));
    EXPECT_GE(status().unsynced_ms(), 10'000u);
    ASSERT_EQ(status().alarms_size(), 1);
    EXPECT_EQ(status().alarms(0), "disk_stalled");
    stage.run_for(seconds(25));
    ASSERT_TRUE(ms_of("disk_moves_again"));
    EXPECT_GE(*ms_of("disk_moves_again"), 30'000u);
    EXPECT_LT(*ms_of("disk_moves_again"), 30'200u);
    EXPECT_EQ(status().alarms_size(), 0);
    EXPECT_GE(status().sync_max_ms(), 30'000);
}

/// In milliseconds, too large by an eighth at most.
int slowest(const google::protobuf::RepeatedField<uint64_t>& counts) {
    Histogram<3> times;
    for (int i = 0; i < counts.size(); ++i) times.add_bucket(static_cast<size_t>(i), counts[i]);
    return static_cast<int>(times.max().ns / 1'000'000);
}

// Whose disk is slow shows only if the wait for an earlier write is told from a write's own sync.
TEST_F(DiskWatchTest, AWriteWaitsForTheOneBeforeIt) {
    stage.disk.hung_until = stage.kernel.now() + milliseconds(400);
    stage.append(Draft::of({"a"}));
    stage.run_for(milliseconds(300));
    stage.append(Draft::of({"b"}));
    stage.run_for(seconds(1));
    pb::Request request;
    request.mutable_times();
    const pb::Answer answer = stage.asked(request);
    for (const auto& [what, ms, least] : {std::tuple{"waits", slowest(answer.times().log_waits()), 100},
                                          {"syncs", slowest(answer.times().log_syncs()), 400}}) {
        EXPECT_GE(ms, least) << what;
        EXPECT_LT(ms, least * 5 / 4 + 20) << what;
    }
    EXPECT_LT(slowest(answer.times().commits()), 100) << "two others have it before this member does";
    EXPECT_GT(answer.times().commits_size(), 0);
}

// Both answer equally late. Only what they say of their disks tells the two troubles apart.
TEST_F(DiskWatchTest, AFollowersSlowDiskIsToldFromASlowNetwork) {
    for (uint64_t id : {2, 3}) stage.peer(id).acks_upto = stage.node().core().last();
    const uint32_t stream = stage.append(Draft::of({"a"}));
    stage.run_for(milliseconds(200));
    stage.peer(2).adds.held_us = 190'000;
    for (uint64_t id : {2, 3}) {
        const raft::Core& core = stage.node().core();
        stage.send_as(stage.peer(id), msg::AppendOk{core.term(), core.last(), 0, false});
    }
    pb::Request request;
    request.mutable_times();
    const pb::Times times = stage.asked(request).times();
    ASSERT_EQ(times.followers_size(), 2);
    for (const auto& follower : times.followers()) {
        EXPECT_NEAR(slowest(follower.answers()), 212, 14) << follower.id();
        EXPECT_NEAR(slowest(follower.trips()), follower.id() == 2 ? 10 : 212, 14) << follower.id();
    }
    ASSERT_TRUE(stage.until([&] { return stage.heard.done.contains(stream); }));
    EXPECT_EQ(stage.heard.held.ns / 10'000'000, 20) << "the client is told, too";
}

// A heartbeat's answer waits for the same sync, and both leave as one. The entry has waited longer.
TEST_F(FullFollowerTest, AnAcknowledgementSaysHowLongItWaitedForTheDisk) {
    stage.start();
    stage.run_for(milliseconds(100));
    leader.log.append("a", leader.term);
    stage.disk.hung_until = stage.kernel.now() + milliseconds(100);
    leader.send(leader.log.last(), leader.log.last());
    leader.send(leader.log.last() + 1, leader.log.last());
    ASSERT_TRUE(stage.until([&] { return leader.acknowledged(leader.log.last()); }));
    EXPECT_NEAR(leader.trailer->held_us / 1000, 105, 6);
}

// Status says the same as the answer to an append.
TEST_F(DiskWatchTest, StatusSaysWhenAppendsAreRefused) {
    EXPECT_EQ(status().appends_refused(), "");
    EXPECT_TRUE(status().end_known());
    for (uint64_t id : {2, 3}) stage.peer(id).flags = proto::kTrailerFull;
    stage.run_for(seconds(1));
    EXPECT_EQ(stage.appended(Draft::of({"a"})).code, proto::AppendCode::disk_full);
    EXPECT_EQ(status().appends_refused(), "disk_full");
    EXPECT_EQ(status().alarms_size(), 0) << "it has room itself";
    stage.peer(2).flags = 0;
    stage.run_for(seconds(1));
    EXPECT_EQ(stage.appended(Draft::of({"a"})).code, proto::AppendCode::committed);
    EXPECT_EQ(status().appends_refused(), "");
}

// Nothing is written, so no sync is late. But a follower that lacks what isn't in memory any more would never
// get it, and where it is needed for a majority nothing would be committed again.
TEST(HungDisk, ALeaderThatCannotReadItsLogHandsOver) {
    Stage stage;
    stage.options.settings.log.buffer_bytes = 64u << 10;
    stage.options.settings.log.scrub_rate = 0;  // only the tail below may read the disk
    stage.start();
    ASSERT_TRUE(stage.lead());
    for (int i = 0; i < 40; ++i)
        ASSERT_EQ(stage.appended(Draft::of({std::string(16u << 10, 'x')})).code,
                  proto::AppendCode::committed);
    stage.run_for(seconds(5));
    ASSERT_EQ(stage.node().core().role(), raft::Role::leader);
    stage.disk.hung_until = stage.kernel.now() + seconds(1000);
    stage.run_for(seconds(5));
    ASSERT_EQ(stage.node().core().role(), raft::Role::leader) << "it is at rest";
    const proto::TailOpen open{sizeof open, 0, proto::TailFrom::first, 0, 0, 0, 1u << 20};
    stage.deliver(stage.client(), proto::make_frame(proto::FrameType::tail_open, 7, proto::fixed_bytes(open)),
                  false);
    EXPECT_TRUE(stage.until([&] { return stage.node().core().role() != raft::Role::leader; }));
}

}  // namespace
}  // namespace raftd::sim
