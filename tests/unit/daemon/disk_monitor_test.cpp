// A member whose disk is full or hangs (H19, H20): what it still does, what it says, and which member leads.
#include <gtest/gtest.h>

#include "base/histogram.h"
#include "tests/unit/daemon/fake_leader.h"

namespace raftd::sim {
namespace {

namespace msg = raft::msg;

struct FullFollowerTest : testing::Test {
    NodeHarness harness;
    FakeLeader leader{harness};

    /// Sends entries of 16 KiB until one isn't acknowledged; how many were.
    int send_until_full() {
        for (int sent = 0; sent < 100; ++sent) {
            leader.log.append(std::string(16u << 10, 'x'), leader.term);
            Index last = leader.log.last();
            leader.send(last, last);
            harness.run_for(milliseconds(50));
            if (!leader.has_acked(last)) return sent;
        }
        return -1;
    }
    std::optional<msg::VoteResponse> request_vote(Term term) {
        std::optional<msg::VoteResponse> response;
        harness.peer(3).intercept = [&](NodeHarness::FakePeer&, const NodeHarness::SentFrame&,
                                        const daemon::PeerMessage& message) {
            if (auto* vote = std::get_if<msg::VoteResponse>(&message.message)) response = *vote;
            return true;
        };
        harness.send_as(harness.peer(3),
                        msg::RequestVote{term, leader.log.id(leader.log.last()), false, true});
        harness.run_for(milliseconds(200));
        harness.peer(3).intercept = nullptr;
        return response;
    }
};

// Its answer waits until the present term is on the disk, and is of the next one. It was dropped for that,
// and with one member down, nobody led for another election timeout.
TEST_F(FullFollowerTest, APreVoteThatWaitsForTheDiskIsGiven) {
    harness.start();
    leader.log.append("a", leader.term);
    harness.disk.hung_until = harness.kernel.now() + milliseconds(100);
    leader.send(leader.log.last(), leader.log.last());
    harness.disconnect(harness.peer(2));
    std::optional<msg::VoteResponse> response;
    harness.peer(3).intercept = [&](NodeHarness::FakePeer&, const NodeHarness::SentFrame&,
                                    const daemon::PeerMessage& message) {
        if (auto* vote = std::get_if<msg::VoteResponse>(&message.message)) response = *vote;
        return true;
    };
    harness.send_as(harness.peer(3),
                    msg::RequestVote{leader.term + 1, leader.log.id(leader.log.last()), true, false});
    harness.run_for(milliseconds(300));
    ASSERT_TRUE(response);
    EXPECT_TRUE(response->granted && response->pre_vote);
}

// The segment made ahead still takes what comes, as far as votes can do without. Then it says so, instead of
// taking entries into memory that it can't write; and it heals by itself.
TEST_F(FullFollowerTest, SaysThatItHasNoRoomAndHealsByItself) {
    harness.start();
    harness.run_for(milliseconds(100));
    harness.storage.set_free_bytes(0);
    int accepted = send_until_full();
    EXPECT_GE(accepted, 15) << "half a MiB was there";
    EXPECT_LT(accepted, 30);
    auto* reject = leader.last_response<msg::AppendReject>();
    ASSERT_NE(reject, nullptr);
    EXPECT_EQ(reject->reason, msg::RejectReason::disk_full);
    EXPECT_EQ(harness.node().core().last() + 1, leader.log.last());
    EXPECT_NE(harness.node().dump().find("alarm=disk_full"), std::string::npos);
    EXPECT_FALSE(harness.exit_status().has_value());

    harness.storage.set_capacity(UINT64_MAX);
    harness.run_for(seconds(2));
    leader.send(leader.log.last(), leader.log.last());
    EXPECT_TRUE(leader.has_acked(leader.log.last()));
    EXPECT_EQ(harness.node().dump().find("alarm=disk_full"), std::string::npos);
}

// There is space, and `df` shows it: only the alarm can say what is wrong.
TEST_F(FullFollowerTest, SaysThatNoInodeIsLeft) {
    harness.start();
    harness.run_for(milliseconds(100));
    harness.storage.set_has_free_inodes(false);
    ASSERT_GE(send_until_full(), 15);
    EXPECT_NE(harness.node().dump().find("alarm=disk_full no_inodes\n"), std::string::npos);
    harness.storage.set_has_free_inodes(true);
    harness.run_for(seconds(2));
    EXPECT_EQ(harness.node().dump().find("alarm=disk_full"), std::string::npos);
}

TEST_F(FullFollowerTest, StillVotes) {
    harness.start();
    harness.run_for(milliseconds(100));
    harness.storage.set_free_bytes(0);
    ASSERT_GE(send_until_full(), 15);
    for (int i = 1; i <= 5; ++i) {
        auto vote = request_vote(leader.term + static_cast<uint64_t>(i));
        ASSERT_TRUE(vote.has_value()) << i;
        EXPECT_TRUE(vote->granted) << i;
    }
}

// A start without a byte to spare comes up, keeps its promises, and links to peers that were started again
// meanwhile: their boots are noted in place.
TEST_F(FullFollowerTest, StartsOnAFullDisk) {
    harness.start();
    harness.run_for(milliseconds(100));
    leader.log.append("kept", leader.term);
    leader.send(leader.log.last(), leader.log.last());
    ASSERT_TRUE(leader.has_acked(leader.log.last()));
    const Term term = leader.term;
    for (int starts = 1; starts <= 3; ++starts) {
        harness.storage.set_free_bytes(0);
        harness.start();
        harness.run_for(milliseconds(100));
        ASSERT_FALSE(harness.exit_status().has_value());
        EXPECT_EQ(harness.node().core().last(), leader.log.last());
        EXPECT_GE(harness.node().core().term(), term);
        for (uint64_t id : {2, 3}) EXPECT_TRUE(harness.peer(id).linked) << id;
        auto vote = request_vote(harness.node().core().term() + 1);
        ASSERT_TRUE(vote.has_value());
        EXPECT_TRUE(vote->granted);
    }
}

struct HungLeaderTest : testing::Test {
    NodeHarness harness;
    void hang() {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        harness.disk.hung_until = harness.kernel.now() + seconds(1000);
        for (uint64_t id : {2, 3}) harness.peer(id).received.clear();
        harness.send_append(AppendDraft::of({"a"}));
    }
    bool received_timeout_now(uint64_t id) {
        const auto& received = harness.peer(id).received;
        return std::find(received.begin(), received.end(), proto::FrameType::timeout_now) != received.end();
    }
    bool is_leader() { return harness.node().core().role() == raft::Role::leader; }
};

// Its disk isn't needed for a majority, so it could lead for ever, and its memory fill.
TEST_F(HungLeaderTest, HandsOver) {
    hang();
    Instant start_time = harness.kernel.now();
    ASSERT_TRUE(harness.run_until([&] { return received_timeout_now(2) || received_timeout_now(3); }));
    Duration timeout = harness.options.settings.raft.election_timeout;
    EXPECT_GE(harness.kernel.now() - start_time, timeout);
    EXPECT_LT(harness.kernel.now() - start_time, timeout * 2);
    EXPECT_FALSE(harness.node().core().accepts_proposals());
}

TEST_F(HungLeaderTest, StepsDownWhereNobodyCanTakeOver) {
    for (uint64_t id : {2, 3}) harness.peer(id).trailer_flags = proto::kTrailerDiskStalled;
    hang();
    ASSERT_TRUE(harness.run_until([&] { return !is_leader(); }));
    EXPECT_FALSE(received_timeout_now(2) || received_timeout_now(3));
    harness.run_for(seconds(10));
    EXPECT_FALSE(is_leader()) << "it doesn't campaign either";
    harness.disk.hung_until = harness.kernel.now();
    EXPECT_TRUE(harness.run_until([&] { return is_leader(); })) << "it heals by itself";
}

/// What a member says of its disk while a write hangs for so long, and afterwards.
struct DiskWatchTest : testing::Test {
    NodeHarness harness;
    Machine* machine = nullptr;
    void SetUp() override {
        harness.wrap_world = [this](Machine& created) -> io::World& { return (machine = &created)->io(); };
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
        harness.run_for(seconds(1));
    }
    void hang_for(Duration time) {
        harness.disk.hung_until = harness.kernel.now() + time;
        harness.send_append(AppendDraft::of({"a"}));
        harness.run_for(time + milliseconds(300));
    }
    pb::Status status() {
        pb::Request request;
        request.mutable_status();
        return harness.rpc(request).status();
    }
    /// `ms` of the newest event of this kind; nothing: there was none.
    std::optional<uint64_t> event_ms(const std::string& kind) {
        pb::Request request;
        request.mutable_events();
        std::optional<uint64_t> ms;
        const pb::Response response = harness.rpc(request);
        for (const auto& event : response.events().events()) {
            const std::string& line = event.line();
            if (!line.starts_with(kind + " ")) continue;
            ms = std::stoull(line.substr(line.find(" ms=") + 4));
        }
        return ms;
    }
};

TEST_F(DiskWatchTest, ShortStallsAreNothingToSpeakOf) {
    for (int64_t ms : {1, 10, 100, 200}) hang_for(milliseconds(ms));
    for (const char* kind : {"disk_slow", "disk_stalled", "disk_moves_again"})
        EXPECT_FALSE(event_ms(kind)) << kind;
    EXPECT_GE(status().sync_max_ms(), 200);
    EXPECT_LT(status().sync_max_ms(), 260);
    EXPECT_GE(status().sync_p99_ms(), 100) << "of few, and not cut off at 57 ms";
    EXPECT_EQ(status().unsynced_ms(), 0u);
}

TEST_F(DiskWatchTest, ASlowSyncIsAnEventWithItsTime) {
    hang_for(milliseconds(400));
    ASSERT_TRUE(event_ms("disk_slow"));
    EXPECT_GE(*event_ms("disk_slow"), 400u);
    EXPECT_LT(*event_ms("disk_slow"), 460u);
    EXPECT_FALSE(event_ms("disk_stalled"));
    hang_for(milliseconds(600));
    EXPECT_LT(*event_ms("disk_slow"), 460u) << "at most one line in 10 s";
    harness.run_for(seconds(11));
    hang_for(milliseconds(700));
    EXPECT_GE(*event_ms("disk_slow"), 700u);
}

// A disk that took so long would have been seen to stall.
TEST_F(DiskWatchTest, APauseOfTheProcessIsNotCalledASlowDisk) {
    harness.send_append(AppendDraft::of({"a"}));
    machine->set_paused(true);
    harness.run_for(seconds(3));
    machine->set_paused(false);
    harness.run_for(milliseconds(100));
    EXPECT_GE(status().sync_max_ms(), 3000);
    EXPECT_FALSE(event_ms("disk_slow"));
}

// To free space wouldn't help.
TEST_F(DiskWatchTest, ALogThatWasRemovedIsNotCalledAFullDisk) {
    harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::write ? ENOENT : 0};
    };
    harness.send_append(AppendDraft::of({"a"}));
    harness.run_for(milliseconds(50));
    const pb::Status current = status();
    EXPECT_EQ(std::ranges::count(current.alarms(), "log_removed"), 1);
    EXPECT_EQ(std::ranges::count(current.alarms(), "disk_full"), 0);
}

TEST_F(DiskWatchTest, AStallSaysWhenItBeginsAndHowLongItWas) {
    harness.disk.hung_until = harness.kernel.now() + seconds(30);
    harness.send_append(AppendDraft::of({"a"}));
    harness.run_for(seconds(10));
    ASSERT_TRUE(event_ms("disk_stalled"));
    EXPECT_GE(*event_ms("disk_stalled"), 1000u);
    EXPECT_LT(*event_ms("disk_stalled"), 1100u);
    EXPECT_FALSE(event_ms("disk_moves_again"));
    EXPECT_GE(status().unsynced_ms(), 10'000u);
    ASSERT_EQ(status().alarms_size(), 1);
    EXPECT_EQ(status().alarms(0), "disk_stalled");
    harness.run_for(seconds(25));
    ASSERT_TRUE(event_ms("disk_moves_again"));
    EXPECT_GE(*event_ms("disk_moves_again"), 30'000u);
    EXPECT_LT(*event_ms("disk_moves_again"), 30'200u);
    EXPECT_EQ(status().alarms_size(), 0);
    EXPECT_GE(status().sync_max_ms(), 30'000);
}

/// In milliseconds, too large by an eighth at most.
int histogram_max_ms(const google::protobuf::RepeatedField<uint64_t>& counts) {
    Histogram<3> times;
    for (int i = 0; i < counts.size(); ++i) times.add_bucket(static_cast<size_t>(i), counts[i]);
    return static_cast<int>(times.max().ns / 1'000'000);
}

// Whose disk is slow shows only if the wait for an earlier write is told from a write's own sync.
TEST_F(DiskWatchTest, AWriteWaitsForTheOneBeforeIt) {
    harness.disk.hung_until = harness.kernel.now() + milliseconds(400);
    harness.send_append(AppendDraft::of({"a"}));
    harness.run_for(milliseconds(300));
    harness.send_append(AppendDraft::of({"b"}));
    harness.run_for(seconds(1));
    pb::Request request;
    request.mutable_times();
    const pb::Response response = harness.rpc(request);
    for (const auto& [label, ms, min_ms] :
         {std::tuple{"waits", histogram_max_ms(response.times().log_waits()), 100},
          {"syncs", histogram_max_ms(response.times().log_syncs()), 400}}) {
        EXPECT_GE(ms, min_ms) << label;
        EXPECT_LT(ms, min_ms * 5 / 4 + 20) << label;
    }
    EXPECT_LT(histogram_max_ms(response.times().commits()), 100)
        << "two others have it before this member does";
    EXPECT_GT(response.times().commits_size(), 0);
}

// Both answer equally late. Only what they say of their disks tells the two troubles apart.
TEST_F(DiskWatchTest, AFollowersSlowDiskIsToldFromASlowNetwork) {
    for (uint64_t id : {2, 3}) harness.peer(id).acks_upto = harness.node().core().last();
    const uint32_t stream = harness.send_append(AppendDraft::of({"a"}));
    harness.run_for(milliseconds(200));
    harness.peer(2).extra_trailer.sync_wait_us = 190'000;
    for (uint64_t id : {2, 3}) {
        const raft::Core& core = harness.node().core();
        harness.send_as(harness.peer(id), msg::AppendAck{core.term(), core.last(), 0, false});
    }
    pb::Request request;
    request.mutable_times();
    const pb::Times times = harness.rpc(request).times();
    ASSERT_EQ(times.followers_size(), 2);
    for (const auto& follower : times.followers()) {
        EXPECT_NEAR(histogram_max_ms(follower.ack_latencies()), 212, 14) << follower.id();
        EXPECT_NEAR(histogram_max_ms(follower.round_trips()), follower.id() == 2 ? 10 : 212, 14)
            << follower.id();
    }
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.appends.contains(stream); }));
    EXPECT_EQ(harness.responses.held.ns / 10'000'000, 20) << "the client is told, too";
}

// A heartbeat's answer waits for the same sync, and both leave as one. The entry has waited longer.
TEST_F(FullFollowerTest, AnAcknowledgementSaysHowLongItWaitedForTheDisk) {
    harness.start();
    harness.run_for(milliseconds(100));
    leader.log.append("a", leader.term);
    harness.disk.hung_until = harness.kernel.now() + milliseconds(100);
    leader.send(leader.log.last(), leader.log.last());
    leader.send(leader.log.last() + 1, leader.log.last());
    ASSERT_TRUE(harness.run_until([&] { return leader.has_acked(leader.log.last()); }));
    EXPECT_NEAR(leader.trailer->sync_wait_us / 1000, 105, 6);
}

// Status says the same as the answer to an append.
TEST_F(DiskWatchTest, StatusSaysWhenAppendsAreRefused) {
    EXPECT_EQ(status().appends_refused(), "");
    EXPECT_TRUE(status().has_committed_in_term());
    for (uint64_t id : {2, 3}) harness.peer(id).trailer_flags = proto::kTrailerDiskFull;
    harness.run_for(seconds(1));
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, proto::AppendCode::disk_full);
    EXPECT_EQ(status().appends_refused(), "disk_full");
    EXPECT_EQ(status().alarms_size(), 0) << "it has room itself";
    harness.peer(2).trailer_flags = 0;
    harness.run_for(seconds(1));
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, proto::AppendCode::committed);
    EXPECT_EQ(status().appends_refused(), "");
}

// Nothing is written, so no sync is late. But a follower that lacks what isn't in memory any more would never
// get it, and where it is needed for a majority nothing would be committed again.
TEST(HungDisk, ALeaderThatCannotReadItsLogHandsOver) {
    NodeHarness harness;
    harness.options.settings.log.buffer_bytes = 64u << 10;
    harness.options.settings.log.scrub_rate = 0;  // only the tail below may read the disk
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    for (int i = 0; i < 40; ++i)
        ASSERT_EQ(harness.append_and_wait(AppendDraft::of({std::string(16u << 10, 'x')})).code,
                  proto::AppendCode::committed);
    harness.run_for(seconds(5));
    ASSERT_EQ(harness.node().core().role(), raft::Role::leader);
    harness.disk.hung_until = harness.kernel.now() + seconds(1000);
    harness.run_for(seconds(5));
    ASSERT_EQ(harness.node().core().role(), raft::Role::leader) << "it is at rest";
    const proto::TailOpen open{sizeof open, 0, proto::TailFrom::first, 0, 0, 0, 1u << 20};
    harness.deliver(harness.client(),
                    proto::make_frame(proto::FrameType::tail_open, 7, proto::fixed_bytes(open)), false);
    EXPECT_TRUE(harness.run_until([&] { return harness.node().core().role() != raft::Role::leader; }));
}

}  // namespace
}  // namespace raftd::sim
