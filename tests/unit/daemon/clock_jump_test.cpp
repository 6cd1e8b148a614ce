// Tests how a wall clock jump affects log time, alarms and age-based retention.
#include <gtest/gtest.h>

#include "tests/unit/daemon/node_harness.h"

namespace raftd::sim {
namespace {

constexpr int64_t kDayMs = 24ll * 3600 * 1000;

/// A single-member cluster, in which no peer can detect a wrong clock.
struct ClockJumpTest : testing::Test {
    NodeHarness harness{1};

    void SetUp() override {
        harness.start();
        ASSERT_TRUE(harness.wait_for_leadership());
    }
    void append() { ASSERT_EQ(harness.append_and_wait(AppendDraft::of({"a"})).code, proto::AppendCode::committed); }
    void set_clock(int64_t ahead_ms) { harness.clock.set_wall_offset(harness.kernel.now(), ahead_ms); }
    std::string current_alarm() {
        harness.run_for(milliseconds(200));
        const std::string dump = harness.node().dump();
        const size_t at = dump.find("alarm=");
        return at == std::string::npos ? "" : dump.substr(at + 6, dump.find('\n', at) - at - 6);
    }
};

TEST_F(ClockJumpTest, RaisesAlarmWhileLogTimeIsAhead) {
    append();
    set_clock(30 * kDayMs);
    append();
    EXPECT_EQ(current_alarm(), "") << "the clock matches the log time";
    set_clock(0);
    EXPECT_EQ(current_alarm(), "log_time_ahead by=30d");
    set_clock(28 * kDayMs);
    EXPECT_EQ(current_alarm(), "log_time_ahead by=48h");
    set_clock(30 * kDayMs - 65 * 60'000);
    EXPECT_EQ(current_alarm(), "log_time_ahead by=70m");
    set_clock(30 * kDayMs);
    EXPECT_EQ(current_alarm(), "") << "the clock has caught up";
}

// Simulates a machine that was off for a long time and whose clock is corrected shortly after it starts.
TEST_F(ClockJumpTest, ForwardJumpDoesNotAgeRecords) {
    pb::Request policy;
    policy.mutable_change_retention()->set_age_ms(60'000);
    ASSERT_TRUE(harness.rpc(policy).has_retained());
    append();
    harness.run_for(seconds(3));
    set_clock(10 * kDayMs);
    harness.run_for(seconds(50));
    EXPECT_EQ(harness.node().state().first_lsn(), Lsn{1});
    append();
    harness.run_for(seconds(20));
    EXPECT_EQ(harness.node().state().first_lsn(), Lsn{2}) << "the first record is 73 s old";
    harness.run_for(seconds(60));
    EXPECT_EQ(harness.node().state().first_lsn(), Lsn{3});
}

}  // namespace
}  // namespace raftd::sim
