// H9: one bad clock must not move the log time. Otherwise a leader whose clock is a year ahead would expire
// every producer with one entry, and log time would then stop for a year.
#include <gtest/gtest.h>

#include "base/random.h"
#include "daemon/log_clock.h"

namespace raftd::daemon {
namespace {

constexpr int64_t kEpochMs = 1'790'000'000'000;
constexpr int64_t kYearMs = 365ll * 24 * 3600 * 1000;

Configuration make_voters(std::initializer_list<uint64_t> outgoing, std::initializer_list<uint64_t> incoming = {}) {
    Configuration members;
    for (uint64_t id : outgoing) members.current.push_back({NodeId{id}});
    for (uint64_t id : incoming) members.incoming.push_back({NodeId{id}});
    return members;
}

/// Member 1 is the leader. Each member's clock is the true time plus an offset, unless it is stopped.
struct ClockFixture : testing::Test {
    LogClock clock{NodeId{1}, seconds(10), seconds(1)};
    Instant now{5'000'000'000};
    int64_t offset_ms[8] = {};
    bool stopped[8] = {};
    int64_t reading_ms[8] = {};
    uint64_t last_stamp = 0;
    LogPoint end;
    Term term{1};
    std::optional<LogClock::Note> note;  // the last one; log time advances by at least a millisecond after a note

    ClockFixture() { clock.set_members(make_voters({1, 2, 3})); }
    int64_t true_ms() const { return kEpochMs + now.ns / 1'000'000; }
    int64_t wall_ms(int member) {
        if (!stopped[member]) reading_ms[member] = true_ms() + offset_ms[member];
        return reading_ms[member];
    }
    void report_clock(int member) { clock.record_reading(NodeId(member), wall_time_at(wall_ms(member)), now); }
    /// Passes the time to the clock, and appends the note that is due, if any.
    void tick() {
        clock.advance(now, wall_time_at(wall_ms(1)), end, term);
        if (clock.is_note_due()) {
            note = clock.open(end.index + 1);
            add_entry(note->time);
        }
    }
    void add_entry(LogTime time) {
        EXPECT_GE(raw(time), last_stamp) << "the timestamp decreased";
        end = {end.index + 1, term, 0, {}, time};
        last_stamp = raw(time);
    }
    uint64_t stamp() {
        tick();
        add_entry(clock.stamp());
        return last_stamp;
    }
    /// Makes member 1 the leader of a new term, after another leader's entry with the timestamp `stamp_ms`.
    void take_over(uint64_t stamp_ms) {
        end = {end.index + 1, ++term, 0, {}, LogTime{stamp_ms}};
        last_stamp = stamp_ms;
        ++term;
    }
    /// Advances time by `ms`. Each member in `responders` reports its clock every 100 ms.
    void advance(int64_t ms, std::initializer_list<int> responders) {
        for (int64_t at = 0; at < ms; at += 100) {
            now = now + milliseconds(std::min<int64_t>(100, ms - at));
            for (int member : responders) report_clock(member);
            tick();
        }
    }
};
using LogClockTest = ClockFixture;

TEST_F(LogClockTest, UsesWallClockWhileAllAgree) {
    offset_ms[2] = -4000, offset_ms[3] = 5000;
    advance(100, {2, 3});
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()));
    advance(2500, {2, 3});
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()));
    EXPECT_TRUE(clock.clocks_agree());
    EXPECT_FALSE(clock.alarm());
}

TEST_F(LogClockTest, MajorityOfReadingsSuffices) {
    advance(100, {2});
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()));
    EXPECT_TRUE(clock.clocks_agree());
}

// A partitioned leader cannot know whether its clock is right.
TEST_F(LogClockTest, UsesElapsedTimeWithoutMajority) {
    advance(100, {2, 3});
    uint64_t before = stamp();
    offset_ms[1] = kYearMs;
    advance(3000, {});
    EXPECT_EQ(stamp(), before + 3000);
    EXPECT_FALSE(clock.clocks_agree());
    EXPECT_FALSE(clock.alarm());  // no clock is known to disagree
}

TEST_F(LogClockTest, SoleVoterUsesOwnClock) {
    clock.set_members(make_voters({1}));
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()));
    offset_ms[1] = -kYearMs;
    uint64_t before = last_stamp;
    EXPECT_EQ(stamp(), before + 1);  // the timestamp still never decreases
}

TEST_F(LogClockTest, SkewedLeaderAddsElapsedTimeToLastTimestamp) {
    advance(100, {2, 3});
    uint64_t before = stamp();
    // The jump must not affect even the next timestamp, before any follower responds again.
    offset_ms[1] = kYearMs;
    EXPECT_EQ(stamp(), before + 1);
    advance(60'000, {2, 3});
    EXPECT_EQ(stamp(), before + 60'001);
    ASSERT_TRUE(clock.alarm());
    EXPECT_EQ(clock.alarm()->member, NodeId{1});
    EXPECT_EQ(clock.alarm()->difference_ms, kYearMs);
    offset_ms[1] = 0;
    advance(100, {2, 3});
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()));
    EXPECT_FALSE(clock.alarm());
}

// The new leader already knows member 2's clock from its vote.
TEST_F(LogClockTest, SkewedNewLeaderCatchesUpToEarliestClock) {
    take_over(static_cast<uint64_t>(true_ms()) - 7'200'000);
    offset_ms[1] = kYearMs;
    offset_ms[3] = 30'000;
    report_clock(2);
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()) + 1);
    advance(5000, {2, 3});
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()) + 1);
}

TEST_F(LogClockTest, DoesNotCatchUpWithoutMajority) {
    clock.set_members(make_voters({1, 2, 3, 4, 5}));
    const uint64_t before = static_cast<uint64_t>(true_ms()) - 7'200'000;
    take_over(before);
    report_clock(2);
    EXPECT_EQ(stamp(), before + 1);
}

TEST_F(LogClockTest, SmallJumpsAddUp) {
    clock.set_members(make_voters({1}));
    stamp();
    offset_ms[1] = 600;
    advance(5000, {});
    EXPECT_FALSE(note);
    offset_ms[1] = 1200;
    advance(100, {});
    ASSERT_TRUE(note);
    EXPECT_EQ(note->steady, wall_time_at(true_ms()));
}

TEST_F(LogClockTest, AlarmNamesSkewedFollower) {
    advance(100, {2, 3});
    uint64_t before = stamp();
    offset_ms[3] = kYearMs;
    advance(10'000, {2, 3});
    EXPECT_EQ(stamp(), before + 10'000);
    ASSERT_TRUE(clock.alarm());
    EXPECT_EQ(*clock.alarm(), (ClockSkew{NodeId{3}, kYearMs}));
    EXPECT_EQ(text_of(*clock.alarm(), "n3"), "member=n3 difference=+31536000s");
    // n3 disconnects. The remaining members agree and form a majority.
    advance(3000, {2});
    EXPECT_FALSE(clock.alarm());
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()));
}

TEST_F(LogClockTest, AlarmNamesPeerIfOnlyTwoClocksAreKnown) {
    advance(100, {2});
    offset_ms[2] = -30'000;
    advance(2000, {2});
    ASSERT_TRUE(clock.alarm());
    EXPECT_EQ(*clock.alarm(), (ClockSkew{NodeId{2}, -30'000}));
    EXPECT_EQ(text_of(*clock.alarm(), "n2"), "member=n2 difference=-30s");
}

// All reporting clocks must agree, because two of three clocks can be wrong together.
TEST_F(LogClockTest, TwoSkewedClocksDoNotOutvoteOne) {
    advance(100, {2, 3});
    uint64_t before = stamp();
    offset_ms[1] = offset_ms[2] = kYearMs;
    advance(5000, {2, 3});
    EXPECT_EQ(stamp(), before + 5000);
    EXPECT_FALSE(clock.clocks_agree());
}

TEST_F(LogClockTest, EnforcesExactSkewBound) {
    offset_ms[2] = 10'000;
    advance(100, {2, 3});
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()));
    offset_ms[2] = 10'001;
    advance(100, {2, 3});
    stamp();
    EXPECT_FALSE(clock.clocks_agree());
    // Each follower is within the bound of the leader, but they are too far from each other.
    offset_ms[2] = 6000, offset_ms[3] = -6000;
    advance(100, {2, 3});
    stamp();
    EXPECT_FALSE(clock.clocks_agree());
}

TEST_F(LogClockTest, IgnoresStoppedLeaderClockBeyondBound) {
    advance(100, {2, 3});
    stamp();
    stopped[1] = true;
    uint64_t before = last_stamp;
    advance(9000, {2, 3});
    EXPECT_EQ(stamp(), before + 1);  // within the bound, the stopped clock is trusted
    advance(60'000, {2, 3});
    stamp();
    advance(60'000, {2, 3});
    EXPECT_GE(stamp(), before + 60'000);
    EXPECT_LE(last_stamp, before + 130'000);
    ASSERT_TRUE(clock.alarm());
    EXPECT_EQ(clock.alarm()->member, NodeId{1});
    EXPECT_LT(clock.alarm()->difference_ms, -100'000);
}

TEST_F(LogClockTest, AlarmNamesFollowerWithStoppedClock) {
    advance(100, {2, 3});
    stopped[2] = true;
    advance(30'000, {2, 3});
    ASSERT_TRUE(clock.alarm());
    EXPECT_EQ(clock.alarm()->member, NodeId{2});
}

TEST_F(LogClockTest, BackwardStepPausesLogTime) {
    advance(100, {2, 3});
    uint64_t before = stamp();
    for (int i = 1; i <= 3; ++i) offset_ms[i] = -5000;  // all at once, as after an NTP step
    advance(1000, {2, 3});
    EXPECT_EQ(stamp(), before + 1);
    advance(5000, {2, 3});
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms() - 5000));
}

// If the remainder were dropped at each timestamp, log time would run slow under load.
TEST_F(LogClockTest, ElapsedTimeKeepsFractionalMilliseconds) {
    advance(100, {2, 3});
    offset_ms[1] = kYearMs;
    uint64_t before = stamp();
    for (int i = 0; i < 10'000; ++i) {
        now = now + microseconds(300);
        if (i % 300 == 0) report_clock(2), report_clock(3);
        stamp();
    }
    EXPECT_EQ(last_stamp, before + 3000);
}

// Code that waits for a log time polls it repeatedly.
TEST_F(LogClockTest, PeekDoesNotSlowLogTime) {
    advance(100, {2, 3});
    const uint64_t begin = stamp();
    offset_ms[1] = kYearMs;
    tick();
    for (int i = 0; i < 20; ++i) {
        advance(100, {2, 3});
        const uint64_t peeked = raw(clock.time());
        EXPECT_EQ(peeked, begin + static_cast<uint64_t>(i + 1) * 100);
    }
    EXPECT_EQ(stamp(), begin + 2000);
}

// A delayed response looks like a slow clock. The leader switches to elapsed time immediately but raises no
// alarm.
TEST_F(LogClockTest, DelayedResponseRaisesNoAlarm) {
    advance(1000, {2, 3});
    stamp();
    const WallTime old = wall_time_at(wall_ms(2));
    advance(15'000, {3});
    clock.record_reading(NodeId{2}, old, now);
    tick();
    EXPECT_FALSE(clock.clocks_agree());
    advance(200, {2, 3});
    EXPECT_FALSE(note);
    EXPECT_TRUE(clock.clocks_agree());
    EXPECT_FALSE(clock.alarm());
}

TEST_F(LogClockTest, ContinuesFromOtherLeadersTimestamps) {
    advance(100, {2, 3});
    uint64_t own_stamp = stamp();
    offset_ms[1] = kYearMs;
    take_over(own_stamp + 500'000);
    EXPECT_EQ(stamp(), own_stamp + 500'001);
    advance(1000, {2, 3});
    EXPECT_EQ(stamp(), own_stamp + 501'001);
    // After a truncation, the next timestamp may precede the truncated ones, but never the end of the log.
    take_over(own_stamp + 400'000);
    EXPECT_EQ(stamp(), own_stamp + 400'001);
    advance(1000, {2, 3});
    EXPECT_EQ(stamp(), own_stamp + 401'001);
}

TEST_F(LogClockTest, JointConfigurationNeedsBothMajorities) {
    clock.set_members(make_voters({1, 2, 3}, {1, 4, 5}));
    advance(100, {2, 3});
    take_over(1000);
    EXPECT_EQ(stamp(), 1001u);
    EXPECT_FALSE(clock.clocks_agree());
    advance(100, {2, 4});
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()));
    offset_ms[5] = kYearMs;
    advance(100, {2, 4, 5});
    stamp();
    EXPECT_FALSE(clock.clocks_agree());
}

TEST_F(LogClockTest, IgnoresLearners) {
    Configuration members = make_voters({1, 2, 3, 4});
    members.current[3].learner = true;
    clock.set_members(members);
    offset_ms[4] = kYearMs;
    advance(100, {2, 4});
    EXPECT_EQ(stamp(), static_cast<uint64_t>(true_ms()));
    advance(3000, {4});
    stamp();
    EXPECT_FALSE(clock.clocks_agree());
}

TEST_F(LogClockTest, ExtremeClocksDoNotOverflow) {
    take_over(77);
    stopped[1] = true;
    for (uint64_t peer_wall : {uint64_t{0}, UINT64_MAX, uint64_t{1} << 63}) {
        clock.record_reading(NodeId{2}, WallTime{peer_wall}, now);
        clock.record_reading(NodeId{3}, WallTime{UINT64_MAX - peer_wall}, now);
        for (int64_t own_wall : {INT64_MIN, int64_t{-1}, INT64_MAX}) {
            now = now + seconds(1);
            reading_ms[1] = own_wall;
            stamp();
        }
    }
    EXPECT_LE(last_stamp, uint64_t{1} << 52);
    take_over(UINT64_MAX);
    stamp();
    now = now + seconds(9);
    EXPECT_EQ(stamp(), UINT64_MAX);
}

// For any clocks and responses, timestamps never decrease. Without agreement they advance no faster than real
// time, except to catch up to a clock that has not jumped or is the earliest.
TEST_F(LogClockTest, RandomClocksKeepTimestampsMonotonic) {
    for (uint64_t seed = 1; seed <= 200; ++seed) {
        Random random(seed);
        clock = LogClock(NodeId{1}, seconds(10), seconds(1));
        clock.set_members(make_voters({1, 2, 3}));
        take_over(static_cast<uint64_t>(true_ms()));
        for (int i = 0; i < 500; ++i) {
            now = now + microseconds(static_cast<int64_t>(random.below(300'000)));
            int member = static_cast<int>(1 + random.below(3));
            if (random.chance(0.05))
                offset_ms[member] = random.chance(0.5) ? 0 : kYearMs - static_cast<int64_t>(random.below(2 * kYearMs));
            if (random.chance(0.02)) stopped[member] = !stopped[member];
            if (member != 1) report_clock(member);
            uint64_t before = last_stamp;
            Instant at = now;
            now = now + microseconds(static_cast<int64_t>(random.below(50'000)));
            note.reset();
            stamp();
            uint64_t wall_now = static_cast<uint64_t>(std::max<int64_t>(wall_ms(1), 0));
            if (clock.clocks_agree()) {
                ASSERT_EQ(last_stamp, std::max({before, wall_now, note ? raw(note->time) + 1 : 0})) << seed;
                ASSERT_LE(last_stamp, std::max(before + 1, wall_now)) << seed;
            } else {
                uint64_t elapsed_ms = static_cast<uint64_t>((now - at).ns / 1'000'000);
                const WallTime followed = clock.opened_by() != Index{} ? clock.earliest_clock() : clock.own_clock();
                ASSERT_LE(last_stamp, std::max(before + elapsed_ms + 300 + 1, raw(followed) + 1)) << seed;
            }
        }
    }
}

}  // namespace
}  // namespace raftd::daemon
