// Tests a member whose disk is full or hung (H19, H20): what still works, what is reported, and which member
// leads.
#include <gtest/gtest.h>

#include "base/histogram.h"
#include "tests/unit/daemon/fake_leader.h"

namespace raftd::sim {
namespace {

namespace msg = raft::msg;

struct FollowerDiskTest : testing::Test {
    NodeHarness harness;
    FakeLeader leader{harness};

    /// Sends 16 KiB entries until one is not acknowledged. Returns the number acknowledged, or -1 if all
    /// were.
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
        harness.send_as(harness.peer(3), msg::RequestVote{term, leader.log.id(leader.log.last()), false, true});
        harness.run_for(milliseconds(200));
        harness.peer(3).intercept = nullptr;
        return response;
    }
};

// Regression test: the response waits until the current term is durable but carries the next term, so it used
// to be dropped. With one member down, that delayed the election by another timeout.
TEST_F(FollowerDiskTest, GrantsPreVoteDelayedBySync) {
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
    harness.send_as(harness.peer(3), msg::RequestVote{leader.term + 1, leader.log.id(leader.log.last()), true, false});
    harness.run_for(milliseconds(300));
    ASSERT_TRUE(response);
    EXPECT_TRUE(response->granted && response->pre_vote);
}

// The preallocated segment accepts entries except for the space reserved for votes. After that, the follower
// rejects entries instead of buffering them in memory, and it recovers when space is freed.
TEST_F(FollowerDiskTest, ReportsFullDiskAndRecovers) {
    harness.start();
    harness.run_for(milliseconds(100));
    harness.storage.set_free_bytes(0);
    int accepted = send_until_full();
    EXPECT_GE(accepted, 15) << "half a MiB was preallocated";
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

// `df` shows free space, so only the alarm reveals the cause.
TEST_F(FollowerDiskTest, ReportsInodeExhaustion) {
    harness.start();
    harness.run_for(milliseconds(100));
    harness.storage.set_has_free_inodes(false);
    ASSERT_GE(send_until_full(), 15);
    EXPECT_NE(harness.node().dump().find("alarm=disk_full no_inodes\n"), std::string::npos);
    harness.storage.set_has_free_inodes(true);
    harness.run_for(seconds(2));
    EXPECT_EQ(harness.node().dump().find("alarm=disk_full"), std::string::npos);
}

// The remedy for a full disk is to delete records, which must not be suggested for any other error.
TEST_F(FollowerDiskTest, ReportsTheCauseOfFailedWrites) {
    harness.start();
    for (const auto& [error_number, alarm] : {std::pair{EROFS, "disk_failed EROFS: Read-only file system"},
                                              {EFBIG, "disk_failed EFBIG: File too large"},
                                              {EDQUOT, "disk_full quota"},
                                              {ENOSPC, "disk_full"}}) {
        harness.run_for(seconds(2));
        EXPECT_EQ(harness.node().dump().find("alarm=disk_"), std::string::npos);
        harness.storage.fault_hook = [failure = error_number](uint64_t, const sim::DiskCall& call) {
            return sim::DiskFault{call.op == sim::DiskOp::write ? failure : 0};
        };
        ASSERT_EQ(send_until_full(), 0);
        const std::string dump = harness.node().dump();
        EXPECT_NE(dump.find("alarm=" + std::string(alarm) + "\n"), std::string::npos) << dump;
        EXPECT_EQ(dump.find("alarm=disk_f"), dump.rfind("alarm=disk_f")) << dump;
        harness.storage.fault_hook = nullptr;
    }
}

TEST_F(FollowerDiskTest, VotesWithFullDisk) {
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

// With no free space, the member starts, keeps its log and term, and connects to peers that have restarted,
// because their boot records are updated in place.
TEST_F(FollowerDiskTest, StartsOnAFullDisk) {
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

// The followers form a majority without the leader's disk, so the leader could otherwise continue until it
// runs out of memory.
TEST_F(HungLeaderTest, TransfersLeadership) {
    hang();
    Instant start_time = harness.kernel.now();
    ASSERT_TRUE(harness.run_until([&] { return received_timeout_now(2) || received_timeout_now(3); }));
    Duration timeout = harness.options.settings.raft.election_timeout;
    EXPECT_GE(harness.kernel.now() - start_time, timeout);
    EXPECT_LT(harness.kernel.now() - start_time, timeout * 2);
    EXPECT_FALSE(harness.node().core().accepts_proposals());
}

TEST_F(HungLeaderTest, StepsDownIfNoFollowerCanLead) {
    for (uint64_t id : {2, 3}) harness.peer(id).trailer_flags = proto::kTrailerDiskStalled;
    hang();
    ASSERT_TRUE(harness.run_until([&] { return !is_leader(); }));
    EXPECT_FALSE(received_timeout_now(2) || received_timeout_now(3));
    harness.run_for(seconds(10));
    EXPECT_FALSE(is_leader()) << "a member with a hung disk must not campaign";
    harness.disk.hung_until = harness.kernel.now();
    EXPECT_TRUE(harness.run_until([&] { return is_leader(); })) << "the member must recover automatically";
}

/// A leader whose status and events are checked during and after a hung write.
struct DiskMonitorTest : testing::Test {
    NodeHarness harness;
    Machine* machine = nullptr;
    void SetUp() override {
        harness.wrap_world = [this](Machine& created) -> io::World& {
            machine = &created;
            return created.io();
        };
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
    pb::Pong ping() {
        pb::Request request;
        request.mutable_ping();
        return harness.rpc(request).pong();
    }
    /// Returns the `ms` field of the latest event of this kind, or std::nullopt if there is none.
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

TEST_F(DiskMonitorTest, PingReportsTheSameProgressAsStatus) {
    harness.append_and_wait(AppendDraft::of({"a", "b", "c", "d", "e"}));
    harness.run_for(milliseconds(100));
    const pb::Status full = status();
    const pb::Pong pong = ping();
    EXPECT_EQ(pong.leader(), full.node_id());
    EXPECT_EQ(pong.commit_index(), full.commit_index());
    EXPECT_EQ(pong.commit_lsn(), 5u);
    EXPECT_EQ(pong.applied_index(), full.applied_index());
    EXPECT_FALSE(pong.is_blocked());
}

// Otherwise a following tail would stay on a member that receives no entries.
TEST_F(DiskMonitorTest, PingReportsFullDisk) {
    harness.storage.set_free_bytes(harness.options.settings.log.disk_free_min / 2);
    harness.run_for(seconds(2));
    EXPECT_TRUE(ping().is_blocked());
}

TEST_F(DiskMonitorTest, PingReportsStalledDisk) {
    harness.disk.hung_until = harness.kernel.now() + seconds(5);
    harness.send_append(AppendDraft::of({"a"}));
    harness.run_for(seconds(3));
    EXPECT_TRUE(ping().is_blocked());
    harness.run_for(seconds(3));
    EXPECT_FALSE(ping().is_blocked());
}

TEST_F(DiskMonitorTest, ShortStallsLogNoEvents) {
    for (int64_t ms : {1, 10, 100, 200}) hang_for(milliseconds(ms));
    for (const char* kind : {"disk_slow", "disk_stalled", "disk_recovered"}) EXPECT_FALSE(event_ms(kind)) << kind;
    EXPECT_GE(status().sync_max_ms(), 200);
    EXPECT_LT(status().sync_max_ms(), 260);
    EXPECT_GE(status().sync_p99_ms(), 100) << "there are few samples, and the histogram must not saturate at 57 ms";
    EXPECT_EQ(status().unsynced_ms(), 0u);
}

TEST_F(DiskMonitorTest, SlowSyncLogsEventWithDuration) {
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

// A disk that was really this slow would have been detected as stalled.
TEST_F(DiskMonitorTest, ProcessPauseIsNotReportedAsSlowDisk) {
    harness.send_append(AppendDraft::of({"a"}));
    machine->set_paused(true);
    harness.run_for(seconds(3));
    machine->set_paused(false);
    harness.run_for(milliseconds(100));
    EXPECT_GE(status().sync_max_ms(), 3000);
    EXPECT_FALSE(event_ms("disk_slow"));
}

// Freeing disk space would not help.
TEST_F(DiskMonitorTest, RemovedLogIsNotReportedAsFullDisk) {
    harness.storage.fault_hook = [](uint64_t, const DiskCall& call) {
        return DiskFault{call.op == DiskOp::write ? ENOENT : 0};
    };
    harness.send_append(AppendDraft::of({"a"}));
    harness.run_for(milliseconds(50));
    const pb::Status current = status();
    EXPECT_EQ(std::ranges::count(current.alarms(), "log_removed"), 1);
    EXPECT_EQ(std::ranges::count(current.alarms(), "disk_full"), 0);
}

TEST_F(DiskMonitorTest, ReportsStartAndDurationOfStall) {
    harness.disk.hung_until = harness.kernel.now() + seconds(30);
    harness.send_append(AppendDraft::of({"a"}));
    harness.run_for(seconds(10));
    ASSERT_TRUE(event_ms("disk_stalled"));
    EXPECT_GE(*event_ms("disk_stalled"), 1000u);
    EXPECT_LT(*event_ms("disk_stalled"), 1100u);
    EXPECT_FALSE(event_ms("disk_recovered"));
    EXPECT_GE(status().unsynced_ms(), 10'000u);
    ASSERT_EQ(status().alarms_size(), 2);
    EXPECT_EQ(status().alarms(0), "disk_stalled");
    EXPECT_EQ(status().alarms(1), "reads_stalled");  // the scrub waits for the same disk
    harness.run_for(seconds(25));
    ASSERT_TRUE(event_ms("disk_recovered"));
    EXPECT_GE(*event_ms("disk_recovered"), 30'000u);
    EXPECT_LT(*event_ms("disk_recovered"), 30'200u);
    EXPECT_EQ(status().alarms_size(), 0);
    EXPECT_GE(status().sync_max_ms(), 30'000);
}

/// Returns the histogram's maximum in milliseconds, overestimated by at most one eighth.
int histogram_max_ms(const google::protobuf::RepeatedField<uint64_t>& counts) {
    Histogram<3> times;
    for (int i = 0; i < counts.size(); ++i) times.add_bucket(static_cast<size_t>(i), counts[i]);
    return static_cast<int>(times.max().ns / 1'000'000);
}

// Finding a slow disk requires separating the wait for an earlier write from the write's own sync time.
TEST_F(DiskMonitorTest, SeparatesQueueWaitFromSyncTime) {
    harness.disk.hung_until = harness.kernel.now() + milliseconds(400);
    harness.send_append(AppendDraft::of({"a"}));
    harness.run_for(milliseconds(300));
    harness.send_append(AppendDraft::of({"b"}));
    harness.run_for(seconds(1));
    pb::Request request;
    request.mutable_times();
    const pb::Response response = harness.rpc(request);
    for (const auto& [label, ms, min_ms] : {std::tuple{"waits", histogram_max_ms(response.times().log_waits()), 100},
                                            {"syncs", histogram_max_ms(response.times().log_syncs()), 400}}) {
        EXPECT_GE(ms, min_ms) << label;
        EXPECT_LT(ms, min_ms * 5 / 4 + 20) << label;
    }
    EXPECT_LT(histogram_max_ms(response.times().commits()), 100)
        << "the followers commit the entries before the leader syncs";
    EXPECT_GT(response.times().commits_size(), 0);
}

// Both followers respond equally late. Only their reported sync waits distinguish the two causes.
TEST_F(DiskMonitorTest, DistinguishesSlowFollowerDiskFromSlowNetwork) {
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
        EXPECT_NEAR(histogram_max_ms(follower.round_trips()), follower.id() == 2 ? 10 : 212, 14) << follower.id();
    }
    ASSERT_TRUE(harness.run_until([&] { return harness.responses.appends.contains(stream); }));
    EXPECT_EQ(harness.responses.held.ns / 10'000'000, 20) << "the response must also report the wait";
}

// The heartbeat's response waits for the same sync, and the two are merged. The longer wait is reported.
TEST_F(FollowerDiskTest, AckReportsSyncWait) {
    harness.start();
    harness.run_for(milliseconds(100));
    leader.log.append("a", leader.term);
    harness.disk.hung_until = harness.kernel.now() + milliseconds(100);
    leader.send(leader.log.last(), leader.log.last());
    leader.send(leader.log.last() + 1, leader.log.last());
    ASSERT_TRUE(harness.run_until([&] { return leader.has_acked(leader.log.last()); }));
    EXPECT_NEAR(leader.trailer->sync_wait_us / 1000, 105, 6);
}

// The status must agree with the response to an append.
TEST_F(DiskMonitorTest, StatusReportsRejectedAppends) {
    EXPECT_EQ(status().appends_refused(), "");
    EXPECT_TRUE(status().has_committed_in_term());
    for (uint64_t id : {2, 3}) harness.peer(id).trailer_flags = proto::kTrailerDiskFull;
    harness.run_for(seconds(1));
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, proto::AppendCode::disk_full);
    EXPECT_EQ(status().appends_refused(), "disk_full");
    EXPECT_EQ(status().alarms_size(), 0) << "the leader's own disk is not full";
    harness.peer(2).trailer_flags = 0;
    harness.run_for(seconds(1));
    EXPECT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, proto::AppendCode::committed);
    EXPECT_EQ(status().appends_refused(), "");
}

// There are no writes, so no sync is late. But a follower could never get entries that are only on the
// leader's disk, and if that follower is needed for a majority, commits would stop.
TEST(HungDisk, LeaderStepsDownWhenLogReadHangs) {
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
    ASSERT_EQ(harness.node().core().role(), raft::Role::leader) << "an idle leader does not notice the hung disk";
    const proto::TailOpen open{sizeof open, 0, proto::TailFrom::first, 0, 0, 0, 1u << 20};
    harness.deliver(harness.client(), proto::make_frame(proto::FrameType::tail_open, 7, proto::fixed_bytes(open)),
                    false);
    EXPECT_TRUE(harness.run_until([&] { return harness.node().core().role() != raft::Role::leader; }));
    harness.run_for(seconds(2));
    EXPECT_NE(harness.node().dump().find("alarm=reads_stalled"), std::string::npos);
    pb::Request ping;
    ping.mutable_ping();
    EXPECT_TRUE(harness.rpc(ping).pong().is_blocked());
}

TEST(HungDisk, LeaderStaysWhileLogReadWaitsBehindOtherReads) {
    constexpr uint64_t kFileBytes = 64u << 10;
    struct OtherRead {
        void run(io::Files& files) noexcept {
            std::string content;
            EXPECT_EQ(io::read_file(files, "/data/other", kFileBytes, content).error, 0);
        }
    };
    NodeHarness harness;
    io::World* world = nullptr;
    harness.wrap_world = [&](Machine& machine) -> io::World& {
        world = &machine.io();
        return *world;
    };
    harness.options.settings.log.scrub_rate = 0;
    harness.disk.read_bytes_per_second = 10 * kFileBytes;
    harness.start();
    ASSERT_TRUE(harness.wait_for_leadership());
    for (int i = 0; i < 3; ++i) harness.append_and_wait(AppendDraft::of({"record"}));
    harness.start();  // the records are now only on disk
    ASSERT_TRUE(harness.wait_for_leadership());
    harness.run_for(seconds(1));
    const Term term = harness.node().core().term();

    const std::string content(kFileBytes, 'x');
    ASSERT_EQ(io::write_file_atomically(world->files, "/data", "other", as_bytes(content)).error, 0);
    for (int i = 0; i < 30; ++i)
        world->worker.submit(io::WorkQueue::read, std::make_unique<OtherRead>(), [](std::unique_ptr<OtherRead>) {});
    const proto::TailOpen open{sizeof open, 0, proto::TailFrom::first, 0, 0, 0, 1u << 20};
    harness.deliver(harness.client(), proto::make_frame(proto::FrameType::tail_open, 7, proto::fixed_bytes(open)),
                    false);
    for (int i = 0; i < 5; ++i) {
        harness.run_for(seconds(1));
        EXPECT_EQ(harness.node().dump().find("alarm=reads_stalled"), std::string::npos);
    }
    EXPECT_EQ(harness.node().core().role(), raft::Role::leader);
    EXPECT_EQ(harness.node().core().term(), term);
}

}  // namespace
}  // namespace raftd::sim
