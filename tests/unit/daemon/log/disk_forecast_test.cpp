// Tests the forecast with synthetic series. A false forecast pages somebody, and a missing one lets a disk fill up.
#include "daemon/log/disk_forecast.h"

#include <gtest/gtest.h>

#include <functional>

namespace raftd::daemon {
namespace {

class DiskForecastTest : public testing::Test {
protected:
    static constexpr uint64_t kMiB = 1 << 20, kDiskBytes = 10'000 * kMiB;
    static constexpr uint64_t kMinute = 60, kHour = 3600, kDay = 86'400;

    /// The sizes at one moment.
    struct Use {
        uint64_t records = 0, others = 0, wal = 0, exempt = 0;
        uint64_t limit_sum = 0, limited = 0, held = 0;  // `limited` was appended to the partitions with limits
    };

    /// Adds a sample of `use_at(second)` every 10 seconds up to `end`. Returns true if any sample led to a forecast.
    bool run_until(uint64_t end, const std::function<Use(uint64_t)>& use_at) {
        bool has_forecast = false;
        for (; second <= end; second += 10) {
            const Use use = use_at(second);
            const uint64_t stored = use.records / compression + use.exempt;
            const uint64_t free = kDiskBytes - stored - use.others - use.wal;
            DiskSample sample{free, free, use.wal, stored, use.records, use.exempt};
            if (record_bytes_max != 0)
                sample.bytes_until_limit = record_bytes_max - std::min(record_bytes_max, use.records);
            if (age_max != 0) sample.seconds_until_limit = static_cast<double>(age_max - std::min(age_max, second));
            sample.limits = {.sum_bytes = static_cast<double>(use.limit_sum),
                             .missing_bytes = static_cast<double>(use.limit_sum - std::min(use.limit_sum, use.limited)),
                             .other_bytes = static_cast<double>(use.records + use.exempt - use.limited),
                             .held_bytes = static_cast<double>(use.held)};
            forecast.add(Instant{} + seconds(static_cast<int64_t>(second)), sample);
            has_forecast |= forecast.time_until_full().has_value();
        }
        return has_forecast;
    }
    double minutes_left() const { return static_cast<double>(forecast.time_until_full().value().ns) / 60e9; }

    DiskForecast forecast;
    uint64_t second = 0, compression = 1, record_bytes_max = 0, age_max = 0;
};

TEST_F(DiskForecastTest, AFastWriterIsForecastWithinAMinuteAndUntilItStops) {
    const auto use_at = [](uint64_t t) { return Use{.records = std::min(t, kMinute) * kDiskBytes / 600}; };
    EXPECT_FALSE(run_until(30, use_at));
    run_until(kMinute, use_at);
    EXPECT_NEAR(minutes_left(), 9, 0.1);
    run_until(2 * kMinute, use_at);
    EXPECT_FALSE(forecast.time_until_full());
}

TEST_F(DiskForecastTest, ASlowWriterNeedsADayAndCountsWithItsCompression) {
    compression = 4;
    const auto use_at = [](uint64_t t) { return Use{.records = t * kDiskBytes * 4 / (6 * kDay)}; };
    EXPECT_FALSE(run_until(23 * kHour, use_at));
    run_until(kDay, use_at);
    EXPECT_NEAR(minutes_left(), 5 * 24 * 60, 10);
}

TEST_F(DiskForecastTest, AnotherProgramCountsOnlyAfterTwentyMinutes) {
    const auto use_at = [](uint64_t t) { return Use{.others = t * kDiskBytes / (25 * kMinute)}; };
    EXPECT_FALSE(run_until(19 * kMinute, use_at));
    run_until(20 * kMinute, use_at);
    EXPECT_NEAR(minutes_left(), 5, 0.1);
}

TEST_F(DiskForecastTest, IgnoresAGrowingWriteAheadLog) {
    EXPECT_FALSE(run_until(kHour, [](uint64_t t) { return Use{.wal = t * 2 * kMiB}; }));
}

TEST_F(DiskForecastTest, IgnoresABurst) {
    EXPECT_FALSE(run_until(6 * kDay, [](uint64_t t) { return Use{.records = t < kHour ? 0 : 9000 * kMiB}; }));
}

TEST_F(DiskForecastTest, IgnoresSawteeth) {
    EXPECT_FALSE(run_until(6 * kDay, [](uint64_t t) {
        return Use{.records = 5000 * kMiB + t % 600 * kMiB, .others = t % kDay * 1000 * kMiB / kDay};
    }));
}

TEST_F(DiskForecastTest, OnlyASizeLimitThatFitsCancelsTheForecast) {
    const auto use_at = [](uint64_t t) { return Use{.records = t * kDiskBytes / 600}; };
    record_bytes_max = kDiskBytes / 2;
    EXPECT_FALSE(run_until(2 * kMinute, use_at));
    record_bytes_max = kDiskBytes * 2;
    EXPECT_TRUE(run_until(3 * kMinute, use_at));
}

TEST_F(DiskForecastTest, RecordsThatLevelOffAtTheirSizeLimitAreNeverForecast) {
    record_bytes_max = kDiskBytes / 2;
    EXPECT_FALSE(run_until(2 * kDay, [&](uint64_t t) {
        return Use{.records = std::min(t * kDiskBytes / (12 * kHour), record_bytes_max + 64 * kMiB)};
    }));
}

TEST_F(DiskForecastTest, RecordsThatLevelOffAtTheirAgeLimitAreNeverForecast) {
    age_max = 6 * kHour;
    EXPECT_FALSE(run_until(
        2 * kDay, [&](uint64_t t) { return Use{.records = std::min(t, age_max) * kDiskBytes / (8 * kHour)}; }));
}

TEST_F(DiskForecastTest, AnAgeLimitThatDoesNotFitIsForecast) {
    age_max = 9 * kHour;
    EXPECT_TRUE(run_until(kHour, [](uint64_t t) { return Use{.records = t * kDiskBytes / (8 * kHour)}; }));
}

TEST_F(DiskForecastTest, GrowthBeyondALimitIsForecast) {
    age_max = kHour;
    const auto use_at = [](uint64_t t) { return Use{.records = t * kDiskBytes / (8 * kHour)}; };
    EXPECT_FALSE(run_until(kHour + 19 * kMinute, use_at));
    EXPECT_TRUE(run_until(kHour + 20 * kMinute, use_at));
}

TEST_F(DiskForecastTest, RecordsThatARuleKeepsBeforeTheTrimPointAreForecast) {
    record_bytes_max = 500 * kMiB;
    EXPECT_TRUE(run_until(
        kHour, [](uint64_t t) { return Use{.records = 100 * kMiB, .exempt = t * kDiskBytes / (8 * kHour)}; }));
    EXPECT_NEAR(minutes_left(), 415, 1);
}

TEST_F(DiskForecastTest, APartitionWhoseLimitFitsIsNotForecastEvenBeforeItIsCleaned) {
    EXPECT_FALSE(run_until(3 * kHour, [](uint64_t t) {
        const uint64_t bytes = t * kDiskBytes / (5 * kHour);
        return Use{.records = bytes / 2, .exempt = bytes - bytes / 2, .limit_sum = kDiskBytes / 2, .limited = bytes};
    }));
}

TEST_F(DiskForecastTest, PartitionsWhoseLimitsDoNotFitAreForecast) {
    run_until(kHour, [](uint64_t t) {
        const uint64_t bytes = t * kDiskBytes / (5 * kHour);
        return Use{.records = bytes, .limit_sum = 2 * kDiskBytes, .limited = bytes};
    });
    EXPECT_NEAR(minutes_left(), 240, 1);
}

TEST_F(DiskForecastTest, AGrowingNumberOfLimitedPartitionsIsForecast) {
    run_until(kHour, [](uint64_t t) {
        const uint64_t bytes = t * kDiskBytes / (5 * kHour);
        return Use{.records = bytes, .limit_sum = (t / kMinute + 1) * kDiskBytes / 300, .limited = bytes};
    });
    EXPECT_NEAR(minutes_left(), 240, 1);
}

TEST_F(DiskForecastTest, OtherRecordsGetTheSpaceThatTheLimitsLeave) {
    run_until(kHour, [](uint64_t t) {
        const uint64_t bytes = t * kDiskBytes / (10 * kHour);
        return Use{.records = 2 * bytes, .limit_sum = kDiskBytes / 5, .limited = bytes};
    });
    EXPECT_NEAR(minutes_left(), 420, 1);
}

TEST_F(DiskForecastTest, AHoldOnALimitedPartitionIsForecast) {
    run_until(kHour, [](uint64_t t) {
        const uint64_t bytes = t * kDiskBytes / (5 * kHour);
        return Use{.records = bytes, .limit_sum = kDiskBytes / 10, .limited = bytes, .held = bytes};
    });
    EXPECT_NEAR(minutes_left(), 240, 1);
}

TEST_F(DiskForecastTest, ATrimCancelsTheForecastAtOnce) {
    EXPECT_TRUE(run_until(2 * kDay, [](uint64_t t) { return Use{.records = t * kDiskBytes / (3 * kDay)}; }));
    EXPECT_FALSE(run_until(2 * kDay + 10, [](uint64_t) { return Use{.records = 1000 * kMiB}; }));
}

}  // namespace
}  // namespace raftd::daemon
