// Tests tails against an in-memory cluster: no gaps, no duplicates, no records from a different history,
// bounded buffering and bounded waits.
#include <gtest/gtest.h>

#include "client/session/session.h"
#include "tests/support/fake_cluster.h"

namespace raftd::client {
namespace {

using raftd::fakes::FakeCluster;
using raftd::fakes::FakeMember;

struct ClientTail : ::testing::Test {
    FakeCluster cluster{3};
    SessionOptions options;
    std::unique_ptr<Session> session;
    TailId id{};
    std::vector<Lsn> lsns;
    std::vector<std::string> texts;

    void SetUp() override { options.endpoints = cluster.addresses(); }
    void start(TailRequest tail) {
        session = std::make_unique<Session>(cluster, cluster, options);
        cluster.attach(*session);
        id = session->open_tail(std::move(tail));
    }
    TailStream& tail() { return session->tail(id); }
    /// Returns the number of the member that has the open stream.
    uint64_t serving_member() {
        if (!cluster.member(1).streams.empty()) return 1;
        return cluster.member(2).streams.empty() ? 3 : 2;
    }
    void drain() {
        StreamRecord out[7];
        while (size_t count = tail().next(out)) {
            for (size_t i = 0; i < count; ++i) {
                lsns.push_back(out[i].lsn);
                texts.emplace_back(as_text(out[i].data));
            }
        }
    }
    bool read(size_t count, Duration limit = seconds(60)) {
        return cluster.run_until([&] { return drain(), texts.size() >= count; }, limit);
    }
    bool read_to_end() {
        return cluster.run_until([&] { return drain(), tail().has_ended(); });
    }
    /// Adds a no-op and then `batches` batches of three records (t1..t3, t4..t6, ...), with a no-op after
    /// every fourth batch.
    void fill(int batches) {
        cluster.log().add_noop(Term{1});
        for (int i = 0; i < batches; ++i) {
            int at = i * 3;
            cluster.log().add_text(
                {"t" + std::to_string(at + 1), "t" + std::to_string(at + 2), "t" + std::to_string(at + 3)});
            if (i % 4 == 3) cluster.log().add_noop(Term{1});
        }
        cluster.serve_tails();
    }
    /// Makes the next tail request fail with `trimmed` and report `lsn` as the first available record.
    void trim_before_next_open(uint64_t lsn) {
        for (uint64_t member = 1; member <= 3; ++member) {
            cluster.member(member).tail_code = proto::TailCode::trimmed;
            cluster.member(member).tail_lsn = lsn;
            cluster.disconnect(member, FakeMember::Reachability::up);
        }
        const auto count_opens = [&] {
            return cluster.member(1).tails + cluster.member(2).tails + cluster.member(3).tails;
        };
        const uint32_t before = count_opens();
        ASSERT_TRUE(cluster.run_until([&] { return count_opens() > before; }));
        for (uint64_t member = 1; member <= 3; ++member) cluster.member(member).tail_code.reset();
    }
    void expect_records(int first, int last) {
        ASSERT_EQ(texts.size(), static_cast<size_t>(last - first + 1));
        for (int i = first; i <= last; ++i) {
            EXPECT_EQ(texts[static_cast<size_t>(i - first)], "t" + std::to_string(i));
            EXPECT_EQ(raw(lsns[static_cast<size_t>(i - first)]), static_cast<uint64_t>(i));
        }
    }
};

TEST_F(ClientTail, ReadsFromFirstRecordToEnd) {
    fill(20);
    start({.from = From::first()});
    ASSERT_TRUE(read_to_end());
    expect_records(1, 60);
    EXPECT_FALSE(tail().failure());
}

TEST_F(ClientTail, StartsAndEndsInsideBatches) {
    fill(20);
    start({.from = From::position(8), .to = Position{32}});
    ASSERT_TRUE(read_to_end());
    expect_records(8, 32);
}

TEST_F(ClientTail, ReadsLastNRecords) {
    fill(20);
    start({.from = From::last(10)});
    ASSERT_TRUE(read_to_end());
    expect_records(51, 60);
}

TEST_F(ClientTail, LastNLargerThanLogReturnsAllRecords) {
    fill(2);
    start({.from = From::last(10)});
    ASSERT_TRUE(read_to_end());
    expect_records(1, 6);
}

TEST_F(ClientTail, StartsAtFirstBatchWithGivenTimestamp) {
    fill(20);
    uint64_t stamp = raw(cluster.log().points[3].timestamp_ms);  // the position after the second batch
    start({.from = From::unix_ms(stamp)});
    ASSERT_TRUE(read_to_end());
    expect_records(4, 60);
}

TEST_F(ClientTail, FollowsFromTheEnd) {
    fill(3);
    start({.from = From::end(), .follow = true});
    cluster.run_for(seconds(100));
    EXPECT_TRUE(tail().is_caught_up());
    cluster.log().add_text({"t10", "t11"});
    cluster.serve_tails();
    ASSERT_TRUE(read(2));
    expect_records(10, 11);
    EXPECT_FALSE(tail().has_ended());
}

// `end` must be resolved only once. Otherwise records that are appended during the reconnect would be
// skipped.
TEST_F(ClientTail, FollowFromEndSkipsNothingAcrossReconnect) {
    fill(3);
    start({.from = From::end(), .follow = true});
    cluster.run_for(milliseconds(50));
    for (uint64_t member = 1; member <= 3; ++member) cluster.disconnect(member, FakeMember::Reachability::refuses);
    cluster.run_for(seconds(2));
    cluster.log().add_text({"t10"});
    for (uint64_t member = 1; member <= 3; ++member) cluster.member(member).reachability = FakeMember::Reachability::up;
    ASSERT_TRUE(read(1));
    expect_records(10, 10);
}

// Unreachable members may come back at any time, but an expired certificate stays invalid. Without an error,
// a following tail would silently hang forever.
TEST_F(ClientTail, FollowSurvivesOutageButEndsWhenDenied) {
    fill(3);
    options.fail_fast = true;
    start({.from = From::first(), .follow = true});
    ASSERT_TRUE(read(9));
    for (uint64_t member = 1; member <= 3; ++member) cluster.disconnect(member, FakeMember::Reachability::refuses);
    cluster.run_for(seconds(600));
    EXPECT_FALSE(tail().has_ended());
    for (uint64_t member = 1; member <= 2; ++member)
        cluster.member(member).reachability = FakeMember::Reachability::denies;
    ASSERT_TRUE(read_to_end());
    EXPECT_EQ(tail().failure()->code, Errc::denied);
}

TEST_F(ClientTail, FailsOverWithoutGapsOrDuplicates) {
    fill(400);
    for (uint64_t member = 1; member <= 3; ++member) cluster.member(member).frame_bytes_max = 1000;
    start({.from = From::first(), .window_bytes = 4000});
    for (size_t count = 100; count < 1200; count += 100) {
        ASSERT_TRUE(read(count));
        uint64_t serving = serving_member();
        cluster.disconnect(serving, FakeMember::Reachability::up);
    }
    ASSERT_TRUE(read_to_end());
    expect_records(1, 1200);
    EXPECT_GT(cluster.member(1).tails + cluster.member(2).tails + cluster.member(3).tails, 5u);
}

TEST_F(ClientTail, UnconsumedBytesStayWithinTheWindow) {
    fill(2000);
    uint64_t window = 20'000, frame = 2000;
    for (uint64_t member = 1; member <= 3; ++member) cluster.member(member).frame_bytes_max = frame;
    start({.from = From::first(), .window_bytes = window});
    cluster.run_for(seconds(30));  // an idle reader causes no timeout and no more data
    EXPECT_FALSE(tail().has_ended());
    EXPECT_GT(tail().queued_bytes(), window / 2);
    EXPECT_LE(tail().queued_bytes(), window + frame + 200);
    ASSERT_TRUE(read_to_end());
    expect_records(1, 6000);
}

// Each grant lets the member overdraw its credit again, which must not add up.
TEST_F(ClientTail, OverdraftsDoNotEnlargeTheWindow) {
    fill(2000);
    const uint64_t window = 4000;
    start({.from = From::first(), .window_bytes = window});
    uint64_t queued_max = 0;
    for (StreamRecord records[3]; !tail().has_ended(); tail().next(records)) {
        for (uint64_t member = 1; member <= 3; ++member)
            cluster.member(member).frame_bytes_max = 500 + raw(tail().next_position()) * 7919 % 1500;
        session->end_turn(cluster.now());
        cluster.run_for(milliseconds(5));
        queued_max = std::max(queued_max, tail().queued_bytes());
    }
    EXPECT_FALSE(tail().failure());
    EXPECT_LE(queued_max, window + 2000 + 200);
}

// The client detects a flipped bit at any position and reads the data from another member.
TEST_F(ClientTail, CorruptDataIsNotDelivered) {
    fill(30);
    size_t at = 0;
    cluster.member(1).edit_entries = [&](std::vector<std::byte>& bytes) {
        bytes[at++ * 37 % bytes.size()] ^= std::byte{4};
    };
    for (int round = 0; round < 20; ++round) {
        texts.clear(), lsns.clear();
        start({.from = From::first()});
        ASSERT_TRUE(read_to_end());
        expect_records(1, 90);
    }
    EXPECT_GT(at, 10u);
}

TEST_F(ClientTail, FailsWhenAllMembersSendCorruptData) {
    fill(3);
    for (uint64_t member = 1; member <= 3; ++member)
        cluster.member(member).edit_entries = [](std::vector<std::byte>& bytes) { bytes.back() ^= std::byte{1}; };
    start({.from = From::first(), .follow = true});
    ASSERT_TRUE(read_to_end());
    ASSERT_TRUE(tail().failure());
    EXPECT_EQ(tail().failure()->code, Errc::damaged);
    EXPECT_TRUE(texts.empty());
}

// Members repair their logs from each other, so a reader waits for the repair or reads from another member.
TEST_F(ClientTail, WaitsForRepairOfCorruption) {
    fill(3);
    for (uint64_t member = 1; member <= 3; ++member) cluster.member(member).tail_code = proto::TailCode::damaged;
    start({.from = From::first()});
    cluster.run_for(seconds(5));  // the client must also try the third member
    EXPECT_FALSE(tail().has_ended());
    cluster.member(3).tail_code.reset();
    ASSERT_TRUE(read_to_end());
    expect_records(1, 9);
    EXPECT_FALSE(tail().failure());
}

TEST_F(ClientTail, UnrepairedCorruptionFailsEvenWhenFollowing) {
    fill(3);
    for (uint64_t member = 1; member <= 3; ++member) cluster.member(member).tail_code = proto::TailCode::damaged;
    for (const bool follow : {false, true}) {
        start({.from = From::first(), .follow = follow});
        const Instant before = cluster.now();
        ASSERT_TRUE(read_to_end());
        ASSERT_TRUE(tail().failure());
        EXPECT_EQ(tail().failure()->code, Errc::damaged);
        EXPECT_LT(cluster.now() - before, seconds(11));
    }
}

// H24: a restored cluster assigns the same LSNs to different records.
TEST_F(ClientTail, DivergentHistoryIsAnError) {
    fill(3);
    start({.from = From::first(), .follow = true});
    ASSERT_TRUE(read(9));
    cluster.log() = {};
    cluster.log().add_noop(Term{1});
    for (int i = 0; i < 9; ++i) cluster.log().add_text({"u" + std::to_string(i)});
    for (uint64_t member = 1; member <= 3; ++member) cluster.disconnect(member, FakeMember::Reachability::up);
    ASSERT_TRUE(read_to_end());
    ASSERT_TRUE(tail().failure());
    EXPECT_EQ(tail().failure()->code, Errc::damaged);
    expect_records(1, 9);
}

TEST_F(ClientTail, AGapBetweenFramesIsNotDelivered) {
    fill(40);
    int calls = 0;
    cluster.member(1).frame_bytes_max = 500;
    cluster.member(1).edit_tail_header = [&](proto::TailData& data) {
        ++calls;
        if (calls == 4) ++data.prev_index;
    };
    start({.from = From::first()});
    ASSERT_TRUE(read_to_end());
    expect_records(1, 120);
    EXPECT_GE(calls, 4);
}

TEST_F(ClientTail, BeyondTheEndIsReportedUnlessFollowing) {
    fill(3);
    start({.from = From::position(100)});
    ASSERT_TRUE(read_to_end());
    ASSERT_TRUE(tail().failure());
    EXPECT_EQ(tail().failure()->code, Errc::not_found);
    EXPECT_EQ(tail().nearest_position(), Position{9});

    start({.from = From::position(11), .follow = true});
    cluster.run_for(seconds(60));
    EXPECT_FALSE(tail().has_ended());
    cluster.log().add_text({"t10", "t11", "t12"});
    cluster.serve_tails();
    ASSERT_TRUE(read(2));
    expect_records(11, 12);
}

// A member that has just started may not have the last committed entries in memory and then sends only the
// end frame. A client that only queries the commit LSN must get it from that frame.
TEST_F(ClientTail, EndFrameWithoutDataReportsCommitLsn) {
    fill(3);
    for (uint64_t member = 1; member <= 3; ++member) cluster.member(member).tail_code = proto::TailCode::end;
    start({.from = From::end()});
    ASSERT_TRUE(read_to_end());
    EXPECT_FALSE(tail().failure());
    EXPECT_EQ(tail().last_position(), Position{9});
}

TEST_F(ClientTail, TimesOutWhenClusterIsUnresponsive) {
    fill(3);
    start({.from = From::first()});
    for (uint64_t member = 1; member <= 3; ++member) cluster.member(member).mute = true;
    Instant before = cluster.now();
    ASSERT_TRUE(read_to_end());
    ASSERT_TRUE(tail().failure());
    EXPECT_EQ(tail().failure()->code, Errc::unreachable);
    EXPECT_LT(cluster.now() - before, seconds(11));
}

// Repeated `unavailable` responses must not count as progress.
TEST_F(ClientTail, TimesOutWhenNoLeaderConfirmsRead) {
    fill(3);
    for (uint64_t member = 1; member <= 3; ++member) cluster.member(member).tail_code = proto::TailCode::unavailable;
    start({.from = From::first()});
    Instant before = cluster.now();
    ASSERT_TRUE(read_to_end());
    ASSERT_TRUE(tail().failure());
    EXPECT_EQ(tail().failure()->code, Errc::unavailable);
    EXPECT_LT(cluster.now() - before, seconds(11));
    uint32_t opens = cluster.member(1).tails + cluster.member(2).tails + cluster.member(3).tails;
    EXPECT_GT(opens, 10u);
    EXPECT_LT(opens, 100u);
}

// Two members are partitioned from the leader. The client must try the leader instead of alternating between
// them.
TEST_F(ClientTail, SkipsTwoMembersWithoutLeader) {
    fill(3);
    for (uint64_t member = 1; member <= 2; ++member) {
        cluster.member(member).leader = 0;
        cluster.member(member).tail_code = proto::TailCode::unavailable;
    }
    cluster.member(3).leader = 3;
    start({.from = From::first()});
    Instant before = cluster.now();
    ASSERT_TRUE(read_to_end());
    expect_records(1, 9);
    EXPECT_LT(cluster.now() - before, seconds(2));
}

TEST_F(ClientTail, TriesAnotherMemberWhenOneIsBusy) {
    fill(3);
    cluster.member(1).tail_code = proto::TailCode::busy;
    start({.from = From::first()});
    Instant before = cluster.now();
    ASSERT_TRUE(read_to_end());
    expect_records(1, 9);
    EXPECT_LT(cluster.now() - before, seconds(1));
}

TEST_F(ClientTail, TriesThirdMemberWhenTwoAreBusy) {
    fill(3);
    for (uint64_t member = 1; member <= 2; ++member) cluster.member(member).tail_code = proto::TailCode::busy;
    start({.from = From::first()});
    ASSERT_TRUE(read_to_end());
    expect_records(1, 9);
}

TEST_F(ClientTail, FollowContinuesAfterMemberEndsStream) {
    fill(3);
    cluster.member(1).tail_code = proto::TailCode::end;
    start({.from = From::first(), .follow = true});
    ASSERT_TRUE(read(9));
    expect_records(1, 9);
}

// Otherwise a following tail would wait forever on a member that is silently partitioned.
TEST_F(ClientTail, FollowLeavesUnresponsiveMember) {
    fill(3);
    start({.from = From::first(), .follow = true});
    ASSERT_TRUE(read(9));
    uint64_t serving = serving_member();
    cluster.disconnect(serving, FakeMember::Reachability::silent);
    cluster.log().add_text({"t10"});
    ASSERT_TRUE(read(10, seconds(30)));
    expect_records(1, 10);
}

TEST_F(ClientTail, NotCaughtUpWhileDisconnected) {
    fill(3);
    start({.from = From::first(), .follow = true});
    ASSERT_TRUE(read(9));
    cluster.run_for(seconds(1));
    EXPECT_TRUE(tail().is_caught_up());
    for (uint64_t member = 1; member <= 3; ++member) cluster.disconnect(member, FakeMember::Reachability::silent);
    cluster.run_for(seconds(60));
    EXPECT_FALSE(tail().is_caught_up());
}

// Until the new member responds, the client does not know whether records were appended in the meantime.
TEST_F(ClientTail, NotCaughtUpRightAfterReconnect) {
    fill(3);
    start({.from = From::first(), .follow = true});
    ASSERT_TRUE(read(9));
    for (uint64_t member = 1; member <= 3; ++member) cluster.disconnect(member, FakeMember::Reachability::up);
    const auto count_opens = [&] {
        return cluster.member(1).tails + cluster.member(2).tails + cluster.member(3).tails;
    };
    cluster.log().add_text({"t10"});
    ASSERT_TRUE(cluster.run_until([&] { return count_opens() == 2; }));
    EXPECT_FALSE(tail().is_caught_up());
    ASSERT_TRUE(read(10));
    EXPECT_TRUE(tail().is_caught_up());
}

// The trim removed all records and the no-op entry after them, so the reader has not missed a record.
TEST_F(ClientTail, TrimOfConsumedRecordsIsNotAnError) {
    fill(3);
    start({.from = From::first(), .follow = true});
    ASSERT_TRUE(read(9));
    trim_before_next_open(10);
    cluster.log().add_text({"t10"});
    cluster.serve_tails();
    ASSERT_TRUE(read(10));
    expect_records(1, 10);
    EXPECT_FALSE(tail().failure());
    // A real member would refuse the trimmed entry again, so the reader must ask for the LSN.
    const auto is_by_lsn = [](const proto::TailOpen& open) {
        return open.from == proto::TailFrom::lsn && open.value == 10;
    };
    const auto was_asked = [&](uint64_t member) {
        return std::ranges::any_of(cluster.member(member).tail_requests, is_by_lsn);
    };
    EXPECT_TRUE(was_asked(1) || was_asked(2) || was_asked(3));
    trim_before_next_open(12);
    ASSERT_TRUE(read_to_end());
    EXPECT_EQ(tail().failure()->code, Errc::not_found);
    EXPECT_EQ(tail().nearest_position(), Position{12});
}

// The caller requested the available records rather than a specific LSN, so the trim is not an error.
TEST_F(ClientTail, RetriesAfterTrimWhileLocatingFirstRecord) {
    fill(3);
    for (const From from : {From::first(), From::last(100)}) {
        texts.clear(), lsns.clear();
        start({.from = from});
        trim_before_next_open(2);
        ASSERT_TRUE(read_to_end());
        EXPECT_FALSE(tail().failure());
        expect_records(1, 9);
    }
}

// A member that installs a snapshot loses the entries before the first record, at which it was about to start.
TEST_F(ClientTail, RetriesIfOnlyEntriesBeforeTheRequestedRecordAreGone) {
    fill(3);
    start({.from = From::position(2)});
    trim_before_next_open(2);
    ASSERT_TRUE(read_to_end());
    EXPECT_FALSE(tail().failure());
    expect_records(2, 9);
}

// The member is partitioned from the other members but not from the client. It responds but has no new
// records.
TEST_F(ClientTail, FollowLeavesMemberWithoutLeader) {
    fill(3);
    start({.from = From::first(), .follow = true});
    ASSERT_TRUE(read(9));
    uint64_t serving = serving_member();
    raftd::fakes::FakeLog stale = cluster.log();
    cluster.member(serving).log = &stale;
    cluster.member(serving).leader = 0;
    cluster.log().add_text({"t10"});
    ASSERT_TRUE(read(10, seconds(30)));
    expect_records(1, 10);
}

// The kernel keeps the connection of a paused member open, so only the silence reveals the pause.
TEST_F(ClientTail, LeavesPausedMemberWithinThreeSeconds) {
    cluster.election_timeout_ms = 1000;
    fill(400);
    cluster.member(1).frame_bytes_max = 1000;
    for (const bool follow : {false, true}) {
        texts.clear(), lsns.clear();
        cluster.member(1).mute = false;
        start({.follow = follow, .window_bytes = 4000});
        ASSERT_TRUE(read(1));
        cluster.member(1).mute = true;
        ASSERT_TRUE(read(1200, seconds(3)));
        expect_records(1, 1200);
    }
}

// The kernel of a paused member acknowledges the ping. An idle client notices that only at its next deadline.
TEST_F(ClientTail, AcknowledgedPingIsNoSignOfLife) {
    cluster.election_timeout_ms = 1000;
    fill(3);
    start({.follow = true});
    ASSERT_TRUE(read(9));
    cluster.bytes_per_second = 1'000'000;
    cluster.member(1).mute = true;
    ASSERT_TRUE(cluster.run_until([&] { return session->pool().links().front().pinged; }));
    cluster.advance_clock(milliseconds(1500));
    cluster.log().add_text({"t10"});
    EXPECT_TRUE(read(10, milliseconds(500)));
}

// An idle connection may lead to a member that is paused as well.
TEST_F(ClientTail, DoesNotMoveToAnotherPausedMember) {
    cluster.election_timeout_ms = 1000;
    cluster.set_leader(2);
    fill(3);
    start({.follow = true});
    session->require_connection(true, true);
    ASSERT_TRUE(read(9));
    cluster.run_for(seconds(1));
    session->require_connection(false);
    ASSERT_EQ(cluster.connections(2), 1u);
    cluster.member(1).mute = cluster.member(2).mute = true;
    cluster.log().add_text({"t10"});
    EXPECT_TRUE(read(10, seconds(3)));
}

// A gateway has many tails on one connection, and its other requests keep that connection from falling silent.
TEST_F(ClientTail, AllTailsOfABusyConnectionLeaveMemberWithoutLeader) {
    cluster.election_timeout_ms = 1000;
    fill(3);
    start({.follow = true});
    for (int i = 0; i < 9; ++i) session->open_tail({.follow = true});
    ASSERT_TRUE(read(9));
    ASSERT_EQ(cluster.member(1).streams.size(), 10u);
    cluster.set_leader(2);
    cluster.member(1).leader = 0;
    for (int i = 0; i < 20; ++i) {
        const TailId local_read = session->open_tail({.linearizable = false, .member = "n1"});
        cluster.run_for(milliseconds(100));
        session->close_tail(local_read);
    }
    EXPECT_EQ(cluster.member(2).streams.size() + cluster.member(3).streams.size(), 10u);
}

// A gateway's reader follows the log for only a moment before it joins the shared tail.
TEST_F(ClientTail, ShortTailsLearnToAvoidMemberWithoutLeader) {
    cluster.election_timeout_ms = 1000;
    cluster.set_leader(2);
    fill(3);
    start({.follow = true});
    session->require_connection(true, true);
    cluster.run_for(milliseconds(250));
    cluster.member(1).leader = 0;
    const auto run_short_tails = [&] {
        for (int i = 0; i < 10; ++i) {
            session->close_tail(id);
            id = session->open_tail({.follow = true});
            cluster.run_for(milliseconds(250));
        }
    };
    run_short_tails();
    const uint32_t stale_opens = cluster.member(1).tails;
    run_short_tails();
    EXPECT_EQ(cluster.member(1).tails, stale_opens);
}

// Such a follower knows the leader, but accepts no entries.
TEST_F(ClientTail, FollowLeavesFollowerWhoseDiskIsFullOrStalled) {
    cluster.set_leader(2);
    start({.follow = true});
    cluster.run_for(seconds(5));
    ASSERT_EQ(cluster.member(1).streams.size(), 1u);
    cluster.member(1).is_blocked = cluster.member(2).is_blocked = true;
    cluster.run_for(seconds(5));
    EXPECT_EQ(cluster.member(2).streams.size(), 1u);
}

// The cost of the status grows with the number of clients, so idle readers would cause a quadratic load.
TEST_F(ClientTail, IdleTailOnlyPings) {
    cluster.election_timeout_ms = 1000;
    start({.follow = true});
    cluster.run_for(seconds(10));
    EXPECT_GE(cluster.member(1).pings, 18u);
    EXPECT_LE(cluster.member(1).pings, 21u);
    EXPECT_EQ(cluster.member(1).status_requests, 0u);
}

/// Member 1, which a tail tries first, follows member 2 and has its own copy of the log.
struct LaggingMember : ClientTail {
    raftd::fakes::FakeLog lagging;

    void SetUp() override {
        ClientTail::SetUp();
        cluster.election_timeout_ms = 1000;
        cluster.set_leader(2);
        fill(1);
        lagging = cluster.log();
        cluster.member(1).log = &lagging;
    }
    uint32_t opens() { return cluster.member(1).tails + cluster.member(2).tails + cluster.member(3).tails; }
    /// Follows a topic without records. The fake members know no topics, so their frames are rewritten.
    void follow_empty_topic(uint64_t position) {
        cluster.edit_frame = [position](uint16_t& type, uint32_t&, std::vector<std::byte>& payload) {
            if (type != static_cast<uint16_t>(proto::FrameType::tail_data)) return;
            const proto::TopicData data{sizeof data, proto::kTailCaughtUp, Position{position}, {}, 0};
            const ByteView bytes = proto::fixed_bytes(data);
            payload.assign(bytes.begin(), bytes.end());
        };
        start({.from = From::position(position), .follow = true, .scope = Scope(TopicId{7})});
    }
    /// Appends a record through the session, and then waits for 100 ms.
    void append_and_wait() {
        session->submit(EncodedBatch::encode(as_bytes("other")));
        cluster.run_for(milliseconds(100));
    }
};

TEST_F(LaggingMember, IsLeftByAReaderThatIsAheadOfIt) {
    cluster.log().add_text({"t4", "t5"});
    cluster.log().add_text({"t6"});
    start({.from = From::position(6), .follow = true});
    ASSERT_TRUE(read(1, seconds(1)));
    expect_records(6, 6);
}

TEST_F(LaggingMember, IsLeftByAReaderThatIsAheadOfItInATopic) {
    follow_empty_topic(5);
    cluster.run_for(seconds(30));
    EXPECT_EQ(cluster.member(2).streams.size(), 1u);
    EXPECT_LE(opens(), 3u);
}

TEST_F(LaggingMember, IsLeftOnceTheSessionKnowsOfNewerRecords) {
    start({.follow = true});
    ASSERT_TRUE(read(3));
    append_and_wait();
    EXPECT_TRUE(read(4, seconds(2)));
}

TEST_F(LaggingMember, IsLeftByTheReadersThatNeedItsAppliedState) {
    cluster.member(1).applied_index_max = 1;
    start({.follow = true});
    ASSERT_TRUE(read(3));
    cluster.run_for(seconds(5));
    EXPECT_EQ(opens(), 1u);
    start({.follow = true, .with_topic_names = true});
    ASSERT_TRUE(read(6));
    cluster.run_for(seconds(2));
    EXPECT_EQ(cluster.member(2).streams.size(), 1u);
    follow_empty_topic(1);
    cluster.run_for(seconds(2));
    EXPECT_EQ(cluster.member(2).tails, 2u);
}

// The idle tail causes pings, whose responses show that the member is behind.
TEST_F(LaggingMember, IsNotLeftWhileItDeliversRecords) {
    start({.follow = true});
    ASSERT_TRUE(read(3));
    session->open_tail({.from = From::position(1), .follow = true, .window_bytes = 1});
    for (int i = 0; i < 100; ++i) {
        append_and_wait();
        if (i % 3 == 0) lagging.add_text({"old"});
        cluster.serve_tails();
        drain();
    }
    EXPECT_GT(cluster.member(1).pings, 10u);
    EXPECT_EQ(opens(), 2u);
}

// Under load, every follower is slightly behind the commits that a client has heard of.
TEST_F(LaggingMember, IsNotLeftIfItsLagIsShort) {
    follow_empty_topic(1);
    cluster.run_for(milliseconds(10));
    cluster.member(1).streams.clear();  // no frames for the records of other topics
    for (int i = 0; i < 100; ++i) {
        lagging = cluster.log();
        append_and_wait();
    }
    EXPECT_EQ(opens(), 1u);
    for (int i = 0; i < 20; ++i) append_and_wait();
    EXPECT_EQ(cluster.member(2).streams.size(), 1u);
}

// No member has the record, and only the leader can be sure of that.
TEST_F(LaggingMember, ReaderOfAFutureLsnSettlesOnTheLeader) {
    start({.from = From::position(1000), .follow = true});
    cluster.run_for(seconds(30));
    EXPECT_EQ(cluster.member(2).streams.size(), 1u);
    EXPECT_LE(opens(), 3u);
}

// If the link is too slow for the short timeout, reconnecting again and again would never deliver a record.
TEST_F(ClientTail, WaitsLongerForAFrameAfterAnAttemptWithoutProgress) {
    cluster.election_timeout_ms = 1000;
    cluster.tail_data_delay = seconds(3);
    fill(3);
    start({});
    ASSERT_TRUE(read(9));
    expect_records(1, 9);
}

// Starting again would discard the part of the frame that has arrived, and the frame may take longer than the timeout.
TEST_F(ClientTail, KeepsAConnectionWhileALargeFrameArrives) {
    cluster.election_timeout_ms = 1000;
    cluster.tail_data_delay = options.timeout * 2;
    cluster.is_receiving = true;
    fill(3);
    start({});
    ASSERT_TRUE(read(9));
    EXPECT_EQ(cluster.member(1).tails + cluster.member(2).tails + cluster.member(3).tails, 1u);
}

TEST_F(ClientTail, ReadersSpreadOverTheMembers) {
    options.starts_at_random_endpoint = true;
    fill(1);
    for (options.seed = 1; options.seed <= 60; ++options.seed) {
        start({});
        ASSERT_TRUE(read_to_end());
    }
    for (uint64_t member = 1; member <= 3; ++member) EXPECT_GE(cluster.member(member).tails, 10u);
}

TEST_F(ClientTail, IdleFollowPingsItsMember) {
    fill(1);
    start({.from = From::first(), .follow = true});
    cluster.run_for(seconds(60));
    EXPECT_GT(cluster.member(1).pings + cluster.member(2).pings + cluster.member(3).pings, 10u);
    EXPECT_EQ(cluster.member(1).tails + cluster.member(2).tails + cluster.member(3).tails, 1u);
}

TEST_F(ClientTail, ReadsOnlyFromNamedMember) {
    fill(3);
    start({.from = From::first(), .member = "n3"});
    ASSERT_TRUE(read_to_end());
    expect_records(1, 9);
    EXPECT_EQ(cluster.member(3).tails, 1u);
    EXPECT_EQ(cluster.member(1).tails + cluster.member(2).tails, 0u);

    start({.from = From::first(), .member = "n9"});
    ASSERT_TRUE(read_to_end());
    ASSERT_TRUE(tail().failure());
    EXPECT_EQ(tail().failure()->code, Errc::not_found);
}

TEST_F(ClientTail, CloseEndsStreamOnMember) {
    fill(3);
    start({.from = From::first(), .follow = true});
    ASSERT_TRUE(read(9));
    session->close_tail(id);
    cluster.run_for(milliseconds(10));
    for (uint64_t member = 1; member <= 3; ++member) EXPECT_TRUE(cluster.member(member).streams.empty());
}

// The first data frame reports the first available LSN. If a trim happens after the member has validated the
// request but before it sends that frame, a reader that requested a trimmed record must get the usual error.
TEST_F(ClientTail, ReportsRecordTrimmedWhileOpening) {
    fill(4);
    cluster.edit_frame = [](uint16_t& type, uint32_t&, std::vector<std::byte>& payload) {
        if (static_cast<proto::FrameType>(type) != proto::FrameType::tail_data) return;
        proto::TailData data{};
        std::memcpy(&data, payload.data(), sizeof data);
        data.first_lsn = 5;
        std::memcpy(payload.data(), &data, sizeof data);
    };
    start({.from = From::position(2)});
    ASSERT_TRUE(read_to_end());
    EXPECT_TRUE(texts.empty());
    ASSERT_TRUE(tail().failure().has_value());
    EXPECT_EQ(tail().failure()->code, Errc::not_found);
    EXPECT_EQ(tail().nearest_position(), Position{5});
    start({.from = From::position(5)});
    ASSERT_TRUE(read_to_end());
    expect_records(5, 12);
}

}  // namespace
}  // namespace raftd::client
