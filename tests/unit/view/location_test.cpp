#include "view/location.h"

#include <gtest/gtest.h>

#include <cstdlib>
#include <ctime>

namespace raftd::view {
namespace {

constexpr int64_t kTenOClockUtcMs = 1'795'168'800'000;  // 2026-11-20T10:00:00Z

/// Sets the local time zone to Central European Time, independently of the installed time zone database.
struct LocalTime : testing::Test {
    LocalTime() {
        if (const char* zone = std::getenv("TZ")) original_zone = zone;
        set_zone("CET-1CEST,M3.5.0,M10.5.0/3");
    }
    ~LocalTime() override { set_zone(original_zone.c_str()); }
    static void set_zone(const char* zone) {
        ::setenv("TZ", zone, 1);
        ::tzset();
    }
    std::string original_zone;
};

TEST(Location, ParsesAllForms) {
    const auto parse = [](const char* text, int64_t now_ms = 0) {
        return Location(parse_location(text, now_ms).value());
    };
    EXPECT_EQ(parse("17"), Location(Position{17}));
    EXPECT_EQ(parse("first"), Location::first());
    EXPECT_EQ(parse("end"), Location::end());
    EXPECT_EQ(parse("-2h", 10'000'000).time_ms(), 10'000'000u - 7'200'000u);
    EXPECT_EQ(parse("-7d", 1000).time_ms(), 0u);
    EXPECT_EQ(parse("2h", 10'000'000), parse("-2h", 10'000'000));  // the minus sign is optional, as in other tools
    EXPECT_TRUE(parse_location("2h", 0)->is_relative);
    EXPECT_EQ(parse("@1000").time_ms(), 1'000'000u);
    for (const char* bad :
         {"0", "00", "", "-", "-2", "-0", "@", "@x", "@-5", "last", "1e3", "-1", "99999999999999999999"})
        EXPECT_FALSE(parse_location(bad, 0)) << bad;
}

TEST(Location, RelativeTimeCountsBackFromTheEarlierClock) {
    const auto limit = [](const char* text, uint64_t log_time_ms) {
        return limit_by_log_time(parse_location(text, 10'000).value(), log_time_ms).time_ms();
    };
    EXPECT_EQ(limit("-3s", 20'000), 7000u);
    EXPECT_EQ(limit("-3s", 5000), 2000u);
    EXPECT_EQ(limit("-3s", 1000), 0u);
    EXPECT_EQ(limit("@7", 5000), 7000u);
}

TEST(Location, ErrorsExplainTheProblem) {
    auto error_message = [](const char* text) { return parse_location(text, 0).error().message; };
    EXPECT_NE(error_message("@2026-02-30").find("invalid date 2026-02-30"), std::string::npos);
    EXPECT_NE(error_message("@2026-11-20T10:00 CET").find("invalid time zone \" CET\""), std::string::npos);
    EXPECT_NE(error_message("@1732100000000").find("milliseconds"), std::string::npos);
    EXPECT_NE(error_message("@2026-11-20T9:00").find("time of day"), std::string::npos);
    EXPECT_NE(error_message("-2").find("-2h"), std::string::npos);
    EXPECT_EQ(parse_location("2026-11-20", 0).error().hint, "prefix a time with @: @2026-11-20");
}

TEST(Time, ParsesTimeWithZone) {
    for (const char* text : {"2026-11-20T10:00:00Z", "2026-11-20t10:00z", "2026-11-20 11:00+01:00",
                             "2026-11-20T04:30:00-0530", "1795168800", "2026-11-19T23:00-11:00"})
        EXPECT_EQ(*parse_time_ms(text), kTenOClockUtcMs) << text;
    EXPECT_EQ(*parse_time_ms("2026-11-20T10:00:00.25Z"), kTenOClockUtcMs + 250);
    EXPECT_EQ(*parse_time_ms("2026-11-20T10:00:00.123456789Z"), kTenOClockUtcMs + 123);
    EXPECT_EQ(*parse_time_ms("1795168800.5"), kTenOClockUtcMs + 500);
    EXPECT_EQ(*parse_time_ms("1970-01-01T00:00Z"), 0);
    EXPECT_EQ(*parse_time_ms("2024-02-29T00:00Z"), 1'709'164'800'000);
    EXPECT_EQ(*parse_time_ms("2016-12-31T23:59:60Z"), *parse_time_ms("2016-12-31T23:59:59Z"));
}

TEST_F(LocalTime, ParsesTimeWithoutZone) {
    EXPECT_EQ(*parse_time_ms("2026-11-20 11:00"), kTenOClockUtcMs);
    EXPECT_EQ(*parse_time_ms("2026-11-20"), kTenOClockUtcMs - 11 * 3'600'000);
    EXPECT_EQ(*parse_time_ms("2026-07-01T12:00"), *parse_time_ms("2026-07-01T10:00Z"));  // DST
    EXPECT_EQ(*parse_time_ms("2026-11-20T11:00:00.5"), kTenOClockUtcMs + 500);
}

TEST_F(LocalTime, RejectsHourSkippedByDaylightSaving) {
    auto skipped_hour = parse_time_ms("2026-03-29T02:30");
    ASSERT_FALSE(skipped_hour);
    EXPECT_NE(skipped_hour.error().message.find("does not exist in the local time zone"), std::string::npos);
    EXPECT_TRUE(parse_time_ms("2026-03-29T03:30"));
}

// The C library treats an unknown zone as UTC, so a trim would delete hours of records too many.
TEST_F(LocalTime, RejectsZoneWithoutData) {
    for (const char* unknown : {"Asia/Nowhere", ":Asia/Nowhere", "Etc/GMT-99", "JST", "/dev/null", "Asia", "+09:00",
                                "\"JST-9\"", "Tokyo(UTC+9)"}) {
        set_zone(unknown);
        const auto local = parse_time_ms("2026-11-20T10:00");
        EXPECT_TRUE(!local && local.error().code == Errc::bad_input) << unknown;
        EXPECT_EQ(*parse_time_ms("2026-11-20T19:00+09:00"), kTenOClockUtcMs) << unknown;
    }

    for (const auto& [zone, hours] :
         {std::pair("", 0), {"UTC", 0}, {":Etc/UTC", 0}, {"UTC0", 0}, {"JST-9", 9}, {"<-03>3", -3}}) {
        set_zone(zone);
        EXPECT_EQ(*parse_time_ms("2026-11-20T10:00"), kTenOClockUtcMs - hours * 3'600'000) << zone;
    }
}

TEST(Time, RejectsInvalidTimes) {
    for (const char* bad : {"",
                            "x",
                            "2026-13-01",
                            "2026-00-01",
                            "2026-11-00",
                            "2023-02-29",
                            "2026-11-20T",
                            "2026-11-20T25:00",
                            "2026-11-20T10",
                            "2026-11-20T10:60",
                            "2026-11-20T10:00X",
                            "20-11-2026",
                            "2026-11-20T10:00:00.Z",
                            "2026-11-20T10:00+1",
                            "2026-11-20T10:00+24:00",
                            "2026-11-20Z",
                            "1.2.3",
                            "1.",
                            "1969-12-31",
                            "2026-11-20T10:00:61Z",
                            "2026-11-20T10:00:00Zx"})
        EXPECT_FALSE(parse_time_ms(bad)) << bad;
}

}  // namespace
}  // namespace raftd::view
