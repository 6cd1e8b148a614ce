// One clock a year ahead in a whole cluster (H9): the log's time goes on as if nothing had happened. The
// checks of sim/checks/log_time_checker.h run besides, on every entry.
#include <gtest/gtest.h>

#include "tests/support/sim_fixture.h"

namespace raftd::sim {
namespace {

constexpr int64_t kYearMs = 365ll * 24 * 3600 * 1000;

struct ClockTest : SimFixture, testing::TestWithParam<int64_t> {
    ClockTest() : SimFixture(21) {}

    void SetUp() override {
        ClientLoad load;
        load.appends_per_second = 50;
        load.reads_per_second = 0;
        for (uint32_t i = 1; i <= cluster.count(); ++i) cluster.start(i);
        start_writer(load);
        wait_for_acks(20);
    }
    void wait_for_acks(uint64_t count) {
        uint64_t target = writer->acked() + count;
        run_until([&] { return writer->acked() >= target; });
    }
    int64_t true_ms() const { return kWallStartMs + kernel.now().ns / 1'000'000; }
    /// How far the log's time is from the time, in ms; positive: ahead.
    int64_t log_time_error_ms() {
        return static_cast<int64_t>(cluster.checker().committed_time_ms()) - true_ms();
    }
    void jump_clock(uint32_t member) { cluster.clock(member).set_wall_offset(kernel.now(), GetParam()); }
    bool has_alarm(uint32_t member, const std::string& name) const {
        return cluster.dump(member).find("alarm=clock_skew member=" + name + " ") != std::string::npos;
    }
    void expect_accurate_log_time(const char* when) {
        EXPECT_LT(log_time_error_ms(), 1000) << when;
        EXPECT_GT(log_time_error_ms(), -3000) << when;
    }
};

TEST_P(ClockTest, OfTheLeader) {
    uint32_t skewed = leader();
    jump_clock(skewed);
    wait_for_acks(1000);
    ASSERT_EQ(leader(), skewed);
    expect_accurate_log_time("while it leads");
    EXPECT_TRUE(has_alarm(skewed, Cluster::name_of(skewed)));
    cluster.kill(skewed);
    wait_for_acks(200);
    expect_accurate_log_time("when another leads");
    cluster.start(skewed);
    wait_for_acks(1000);
    expect_accurate_log_time("when it follows");
    cluster.clock(skewed).set_wall_offset(kernel.now(), 0);
    wait_for_acks(200);
    expect_accurate_log_time("when it is right again");
    for (uint32_t i = 1; i <= cluster.count(); ++i) EXPECT_FALSE(has_alarm(i, Cluster::name_of(skewed))) << i;
}

TEST_P(ClockTest, OfAFollower) {
    uint32_t skewed = leader() % 3 + 1;
    jump_clock(skewed);
    wait_for_acks(1000);
    expect_accurate_log_time("while it is heard");
    EXPECT_TRUE(has_alarm(leader(), Cluster::name_of(skewed)));
}

// It leads only with a majority that disagrees with it, so its first entry already is stamped right.
TEST_P(ClockTest, OfOneThatIsElected) {
    uint32_t skewed = leader() % 3 + 1, third = 6 - leader() - skewed;
    jump_clock(skewed);
    wait_for_acks(50);
    for (int attempts = 0; leader() != skewed; ++attempts) {
        ASSERT_LT(attempts, 20);
        uint32_t other = leader();
        cluster.kill(other);
        wait_for_acks(20);
        cluster.start(other);
        wait_for_acks(50);
    }
    expect_accurate_log_time("after the change");
    cluster.kill(third == leader() ? 6 - third - skewed : third);
    wait_for_acks(500);
    expect_accurate_log_time("with one follower");
}

INSTANTIATE_TEST_SUITE_P(Jumps, ClockTest, testing::Values(kYearMs, -kYearMs, 60'000));

}  // namespace
}  // namespace raftd::sim
