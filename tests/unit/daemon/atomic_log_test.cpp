// Tests that a member stores, sends, exposes and applies only whole atomic appends (H31). Random runs rarely or never
// have a commit index inside an append, corruption in one of its later batches, or a torn append.
#include "base/atomic_append.h"
#include "base/format.h"
#include "tests/support/group_locations.h"
#include "tests/unit/daemon/fake_leader.h"
#include "tests/unit/daemon/observed_harness.h"
#include "wal/wal.h"

namespace raftd::sim {
namespace {

/// n1 follows a FakeLeader. After lead(), n1 leads, and n3 has an empty log and accepts only whole appends.
struct AtomicLogTest : testing::Test {
    ObservedHarness harness;
    FakeLeader leader{harness};
    conf::NodeSettings& settings = harness.options.settings;
    Index follower_last{};

    AtomicLogTest() { settings.log.scrub_rate = 0; }

    /// Adds an append to the leader's log, without its last `missing` batches. Each record starts with its index.
    void script(uint64_t batches, size_t bytes = 10, uint64_t missing = 0) {
        for (uint64_t left = batches; left > missing; --left) {
            std::string record = fmt::format("<{}>", leader.log.last() + 1);
            record.resize(bytes, '.');
            const AppendDraft batch = AppendDraft::of({record}).with_producer(0, 0, left - 1);
            leader.log.buffer.append(batch.header, batch.body, leader.term, LogTime{1'700'000'000'000});
        }
    }
    void send_new_entries() { leader.send(harness.node().core().last() + 1, leader.log.last()); }
    /// Sends an empty message whose `prev` is the entry `index`, with the entire log committed.
    void probe(uint64_t index) {
        leader.commit = leader.log.last();
        leader.send(Index{index + 1}, Index{index});
    }
    void expect_visible(uint64_t index) {
        EXPECT_EQ(harness.node().commit_point().index, Index{index});
        EXPECT_EQ(harness.node().state().applied(), Index{index});
    }
    Index read_entries(uint64_t after) {
        pb::Request request;
        request.mutable_read_entries()->set_after(after);
        request.mutable_read_entries()->set_feature_level(feature_level_max());
        const std::string entries = harness.rpc(request).log_entries().entries();
        Index last{};
        for (EntryCursor cursor(as_bytes(entries)); const EntryHeader* header = cursor.next();)
            last = Index{header->index};
        return last;
    }

    void lead() {
        harness.peer(2).intercept = {};
        harness.peer(2).grants_votes = true;
        harness.peer(3).intercept = [this](NodeHarness::FakePeer& peer, const auto&,
                                           const daemon::PeerMessage& message) {
            const auto* append = std::get_if<raft::msg::AppendEntries>(&message.message);
            if (append != nullptr) respond(peer, *append, message.entries);
            return append != nullptr;
        };
        ASSERT_TRUE(harness.wait_for_leadership());
    }
    void respond(NodeHarness::FakePeer& peer, const raft::msg::AppendEntries& append,
                 const std::vector<raft::EntryMeta>& entries) {
        if (!entries.empty() && entries.back().is_continued) FAIL() << "a message stops at entry " << raw(append.last);
        if (append.prev.index > follower_last) {
            const EntryId hint{harness.node().core().term_at(follower_last), follower_last};
            return harness.send_as(peer, raft::msg::AppendReject{append.term, hint, follower_last, append.round,
                                                                 raft::msg::RejectReason::conflict});
        }
        follower_last = std::max(follower_last, append.last);
        harness.send_as(peer, raft::msg::AppendAck{append.term, append.last, append.round, false});
    }
    void expect_replicated() {
        lead();
        EXPECT_TRUE(harness.run_until([&] { return follower_last == harness.node().core().last(); }));
    }
    /// Gives n1 the leader's log up to `last`. Only version 0.4.0 stores a log that stops inside an append.
    void restart_with_torn_log(Index last) {
        harness.stop();
        ASSERT_TRUE(harness.run_until([&] { return harness.node().is_stopped(); }));
        {
            SimWorld world(harness.storage);
            const LogPoint base = snapshot::genesis_point(harness.genesis);
            const auto log = wal::open(world.io(), {.dir = "/data/wal",
                                                    .cluster_id = harness.genesis.cluster_id,
                                                    .incarnation = harness.genesis.members[0].incarnation,
                                                    .base = base});
            world.on_event([&](io::Event& event) {
                auto* done = std::get_if<io::Completed>(&event.payload);
                if (done != nullptr && !done->job) log.value().wal->on_completion(*done);
            });
            const Slice entries = Slice::copy_of(leader.log.bytes(Index{1}, last));
            world.machine().run([&] {
                log.value().wal->write({WriteId{1}, {leader.term, {}}, base, last, {&entries, 1}});
            });
            world.run_for(milliseconds(100));
        }

        harness.start();
        ASSERT_EQ(harness.node().core().last(), last);
    }
    /// Gives n1 a log in which each append is a little more than a third of a message.
    void store_many_appends() {
        settings.raft.batch_bytes_max = 16u << 10;
        harness.start();
        for (int i = 0; i < 30; ++i) {
            script(5, 1100);
            send_new_entries();
        }
    }
};

TEST_F(AtomicLogTest, FollowerDropsAMessageThatStopsInsideAnAppend) {
    harness.start();
    script(1);
    script(3);
    leader.send(Index{1}, Index{3});
    EXPECT_EQ(harness.node().core().last(), Index{});
    EXPECT_EQ(harness.count_events("append_split"), 1);
    send_new_entries();
    EXPECT_TRUE(leader.has_acked(Index{4}));
}

TEST_F(AtomicLogTest, FollowerHidesACommitIndexInsideAnAppend) {
    harness.start();
    for (int i = 0; i < 4; ++i) script(3);
    send_new_entries();

    // After the restart, the member must read the entry at the commit index from its disk.
    for (const uint64_t start : {0u, 6u}) {
        SCOPED_TRACE(start);
        if (start != 0) harness.start();
        probe(start + 3);
        probe(start + 5);
        ASSERT_EQ(harness.node().core().commit(), Index{start + 5});
        expect_visible(start + 3);
        EXPECT_EQ(read_entries(start), Index{start + 3});

        harness.run_for(milliseconds(100));
        probe(start + 6);
        expect_visible(start + 6);
    }
}

// The leader acknowledges everything up to the core's commit index, and may get no further acknowledgment itself.
TEST_F(AtomicLogTest, CommitIndexInsideAnAppendExposesTheAppendsBeforeIt) {
    harness.start();
    for (int i = 0; i < 2; ++i) script(3);
    send_new_entries();
    probe(5);
    expect_visible(3);
}

TEST_F(AtomicLogTest, ApplierFinishesAnAppendWhateverItsBudget) {
    harness.options.turn_work_max = 1;
    harness.start();
    for (int i = 0; i < 2; ++i) script(3);
    send_new_entries();
    harness.send_append_as(harness.peer(2), {leader.term, leader.log.id(Index{6}), Index{6}, Index{6}, 9}, 0, {});
    EXPECT_EQ(harness.node().state().applied(), Index{3}) << "after one turn";
}

TEST_F(AtomicLogTest, ApplierFinishesAnAppendBeyondItsLimitOfEntries) {
    harness.options.turn_work_max = UINT64_MAX;
    harness.start();
    for (int i = 0; i < 140; ++i) script(63);
    send_new_entries();
    const Index last = leader.log.last();
    ASSERT_TRUE(harness.run_until([&] { return leader.has_acked(last); }));
    harness.send_append_as(harness.peer(2), {leader.term, leader.log.id(last), last, last, 9}, 0, {});
    EXPECT_EQ(harness.node().state().applied(), Index{131 * 63}) << "after one turn";
}

TEST_F(AtomicLogTest, ArchiveEndsAfterTheAppendThatReachesItsLimit) {
    harness.options.state_limits.archive.entries = 4;
    harness.start();
    for (int i = 0; i < 2; ++i) script(3);
    send_new_entries();
    probe(6);
    ASSERT_TRUE(harness.run_until([&] { return harness.node().snapshot() != nullptr; }));
    EXPECT_EQ(harness.node().snapshot()->at.index, Index{6});
}

TEST_F(AtomicLogTest, PowerLossKeepsAllOfAnAppendOrNothing) {
    settings.log.segment_bytes = harness.options.first_segment_bytes = 128u << 10;
    harness.start();
    for (int i = 0; i < 4; ++i) script(10, 9000);
    const std::vector<std::byte> bytes = leader.log.bytes(Index{1}, Index{40});
    harness.send_append_as(harness.peer(2), {leader.term, {}, Index{40}, Index{}, 1}, 40, bytes);

    // Each group ends the log that a power loss would leave at that moment.
    ASSERT_TRUE(harness.run_until([&] { return leader.has_acked(Index{40}); }));
    for (const wal::GroupLocation& group : wal::group_locations(harness.storage)) EXPECT_EQ(raw(group.last) % 10, 0u);
}

TEST_F(AtomicLogTest, CorruptionInALaterBatchStopsTheApplierAndIsReported) {
    harness.start();
    for (int i = 0; i < 3; ++i) {
        script(3);
        send_new_entries();
    }
    harness.start();
    const std::string path = wal::group_locations(harness.storage).front().path;
    ASSERT_TRUE(harness.storage.flip_bit(path, as_text(harness.storage.visible_bytes(path)).find("<6>"), 0));

    probe(9);
    EXPECT_TRUE(harness.run_until([&] { return harness.node().has_holes(); }));
    EXPECT_EQ(harness.node().state().applied(), Index{3});
}

TEST_F(AtomicLogTest, CoreEndsMessagesBetweenAppends) {
    store_many_appends();
    expect_replicated();
}

// The core knows the sizes of only one window of entries.
TEST_F(AtomicLogTest, FetchFromMemoryEndsBetweenAppends) {
    settings.raft.in_flight_bytes_max = 16u << 10;
    store_many_appends();
    expect_replicated();
}

TEST_F(AtomicLogTest, FetchFromDiskEndsBetweenAppends) {
    settings.raft.in_flight_bytes_max = 4u << 10;
    store_many_appends();
    harness.start();
    expect_replicated();
}

TEST_F(AtomicLogTest, DelayedSendEndsBetweenAppends) {
    settings.log.buffer_bytes = 32u << 10;
    store_many_appends();
    expect_replicated();
    EXPECT_GT(harness.counter("late_sends"), 1u);
}

// A segment's index has no seek point inside an append, and one read returns at most 1 MiB.
TEST_F(AtomicLogTest, LargestAppendsAreReadFromDisk) {
    harness.start();
    script(50, 1000);
    for (int i = 0; i < 2; ++i) script(kAtomicBatchesMax, kAtomicBytesMax / kAtomicBatchesMax - 100);
    script(1);
    send_new_entries();
    ASSERT_TRUE(harness.run_until([&] { return leader.has_acked(leader.log.last()); }));

    harness.start();
    probe(50 + kAtomicBatchesMax);
    harness.run_for(milliseconds(100));
    expect_visible(50 + kAtomicBatchesMax);
    expect_replicated();
    EXPECT_EQ(read_entries(50), Index{50 + kAtomicBatchesMax});
}

TEST_F(AtomicLogTest, TornAppendIsReplicatedFromMemory) {
    // Each torn append alone fills a message. The core knows the sizes of only the second one.
    settings.raft.batch_bytes_max = 4u << 10;
    settings.raft.in_flight_bytes_max = 8u << 10;
    harness.start();
    for (int i = 0; i < 2; ++i) {
        script(3, 1900, 1);
        leader.term = leader.term + 1;
        script(2, 1900);
        send_new_entries();
    }
    expect_replicated();
    EXPECT_EQ(harness.count_events("append_torn"), 2);
}

TEST_F(AtomicLogTest, LogThatEndsInATornAppendIsReplicatedFromDisk) {
    harness.start();
    script(2);
    script(3, 10, 1);
    restart_with_torn_log(Index{4});
    expect_replicated();
    EXPECT_EQ(harness.count_events("append_torn"), 1);
    harness.append_records(1);
}

// The first batches of the append are then only on disk, and the log buffer starts with the others.
TEST_F(AtomicLogTest, TornAppendThatALeaderHasCompletedIsReplicated) {
    harness.start();
    script(5);
    restart_with_torn_log(Index{2});
    send_new_entries();
    ASSERT_TRUE(harness.run_until([&] { return leader.has_acked(Index{5}); }));

    expect_replicated();
    EXPECT_EQ(harness.count_events("append_torn"), 0);
}

}  // namespace
}  // namespace raftd::sim
