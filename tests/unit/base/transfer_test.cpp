// Tests the minimum rate of a transfer and the window that follows a measured rate.
#include "base/transfer.h"

#include <gtest/gtest.h>

namespace raftd {
namespace {

/// Returns how often a message that arrives at `rate` for ten seconds makes progress.
int count_progress(uint64_t rate) {
    ArrivalMeter meter;
    int count = 0;
    for (int step = 0; step < 100; ++step) count += meter.add(rate / 10, Instant{} + milliseconds(100) * step);
    return count;
}

TEST(ArrivalMeter, ATrickleMakesNoProgress) {
    EXPECT_EQ(count_progress(kTransferRateMin * 2), 99);
    EXPECT_EQ(count_progress(kTransferRateMin / 4), 0);
}

TEST(ArrivalMeter, TheTimeBetweenMessagesDoesNotCount) {
    ArrivalMeter meter;
    meter.add(1, {});
    meter.reset();
    EXPECT_FALSE(meter.add(1000, Instant{} + seconds(60)));
    EXPECT_TRUE(meter.add(1000, Instant{} + seconds(60) + milliseconds(100)));
}

// A window that grew with the size of the steps would let a slow disk's groups grow until one looks like a stall.
TEST(RateWindow, FollowsTheRateWhateverTheSizeOfTheSteps) {
    for (const int64_t step_ms : {1, 100, 1000}) {
        RateWindow window(milliseconds(500));
        Instant now{};
        while (now < Instant{} + seconds(30)) {
            now = now + milliseconds(step_ms);
            window.add(static_cast<uint64_t>(step_ms) * 2000, now);
        }
        EXPECT_NEAR(static_cast<double>(window.bytes(now) - RateWindow::kBytesMin), 1e6, 1e3) << step_ms;
        EXPECT_EQ(window.bytes(now + seconds(3)), RateWindow::kBytesMin);
    }
}

TEST(RateWindow, OpensOnALinkWithALongRoundTrip) {
    RateWindow window(milliseconds(500));
    Instant now{};
    for (int round = 0; round < 20; ++round) {
        const uint64_t sent = window.bytes(now);
        now = now + milliseconds(250);
        window.add(sent, now);
    }
    EXPECT_GT(window.bytes(now), 16u << 20);
}

}  // namespace
}  // namespace raftd
