#include "view/location.h"

#include <gtest/gtest.h>

#include <array>
#include <cstdlib>
#include <ctime>

#include "base/format.h"
#include "base/random.h"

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

/// Returns the time that a user means by `@text` at `now_ms`, or -1 if the text is refused.
int64_t typed_time_ms(const std::string& text, int64_t now_ms = kTenOClockUtcMs) {
    const Result<ParsedLocation> location = parse_location("@" + text, now_ms);
    return location ? static_cast<int64_t>(*location->time_ms()) : -1;
}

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
    EXPECT_EQ(parse("@100").time_ms(), 100'000u);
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
    EXPECT_NE(error_message("@2026-11-20T10:00 XYZ").find("invalid time zone"), std::string::npos);
    EXPECT_NE(error_message("@2026-11-20T9:00").find("time of day"), std::string::npos);
    EXPECT_NE(error_message("-2").find("-2h"), std::string::npos);
    EXPECT_EQ(parse_location("2026-11-20", 0).error().hint, "prefix a time with @: @2026-11-20");
    EXPECT_EQ(parse_location("2026-11-20 10:00Z", 0).error().hint, "prefix a time with @: '@2026-11-20 10:00Z'");
}

TEST(Time, ParsesTimeWithZone) {
    for (const char* text : {"2026-11-20T10:00:00Z", "2026-11-20t10:00z", "2026-11-20 11:00+01:00",
                             "2026-11-20T04:30:00-0530", "2026-11-19T23:00-11:00"})
        EXPECT_EQ(*parse_time_ms(text), kTenOClockUtcMs) << text;
    EXPECT_EQ(*parse_time_ms("2026-11-20T10:00:00.25Z"), kTenOClockUtcMs + 250);
    EXPECT_EQ(*parse_time_ms("2026-11-20T10:00:00.123456789Z"), kTenOClockUtcMs + 123);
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

// A cursor that is set to the output of `date +%Y%m%d%H` would skip all unread records.
TEST(Time, UnixTimeMustNotResembleADate) {
    for (const char* date : {"2026", "1000.5", "202611", "20261120", "2026112010", "2611201000", "202611201000",
                             "2026112010000", "20261120100000", "1795168800000000", "99999999999999999999999"})
        EXPECT_EQ(typed_time_ms(date), -1) << date;

    EXPECT_EQ(typed_time_ms("0"), 0);
    EXPECT_EQ(typed_time_ms("1795168800.5"), kTenOClockUtcMs + 500);
    EXPECT_EQ(typed_time_ms("1795168800500"), kTenOClockUtcMs + 500);
    EXPECT_EQ(typed_time_ms("1826704800"), 1'826'704'800'000);  // a year ahead
    EXPECT_EQ(typed_time_ms("2026112010", 2'026'112'010'000), 2'026'112'010'000);
    EXPECT_EQ(typed_time_ms("2100-01-01T00:00Z"), 4'102'444'800'000);
}

TEST_F(LocalTime, ParsesWhatProgramsPrint) {
    for (const char* text : {
             "2026-11-20 10:00:00+00",                                            // psql
             "2026-11-20 15:30:00.000123+05:30",                                  // psql and Python
             "Fri Nov 20 11:00:00 CET 2026",                                      // date
             "Fri Nov 20 02:00:00 PM +04 2026",                                   // date in Dubai
             "Fri 20 Nov 2026 10:00:00 AM UTC",                                   // date on Debian 10
             "Fri, 20 Nov 2026 11:00:00 +0100",                                   // date -R
             "Nov 20 11:00:00",                                                   // journalctl
             "Fri 2026-11-20 11:00:00 CET",                                       // systemctl status
             "Fri Nov 20 11:00:00 2026",                                          // time.ctime()
             "2026-11-20 11:00:00,000",                                           // Python's logging
             "Fri Nov 20 2026 11:00:00 GMT+0100 (Mitteleuropäische Normalzeit)",  // Date.toString()
             "Fri, 20 Nov 2026 10:00:00 GMT",                                     // Date.toUTCString()
             "2026-11-20 02:00:00.0001 -0800 PST m=+0.000012",                    // time.Now()
             "2026-11-20 14:00:00 +0400 +04",                                     // Go in Dubai
             "2026/11/20 11:00:00",                                               // Go's log
             "2026-11-20 11:00:00",                                               // datetime('now', 'localtime')
             "20261120T100000Z",                                                  // the name of a backup's generation
         })
        EXPECT_EQ(typed_time_ms(text), kTenOClockUtcMs) << text;

    // An abbreviation tells the two passes of a repeated hour apart.
    EXPECT_EQ(typed_time_ms("Sun Oct 25 02:30:00 CEST 2026"), typed_time_ms("2026-10-25T00:30Z"));
    EXPECT_EQ(typed_time_ms("Sun Oct 25 02:30:00 CET 2026"), typed_time_ms("2026-10-25T01:30Z"));
    EXPECT_TRUE(parse_location("@Fri Nov 20 11:00:00 CET 2026", 0)->is_local_time);
    EXPECT_EQ(typed_time_ms("Dec 31 23:00:00", typed_time_ms("2027-01-02T00:00Z")), typed_time_ms("2026-12-31T22:00Z"));
}

TEST_F(LocalTime, RefusesWhatItWouldHaveToGuess) {
    for (const char* text :
         {"11/12/2026", "20.11.2026", "Nov 25 11:00:00", "Jan 10 11:00:00", "Nov 20", "10:00", "Nov 20 11:00:00+2026",
          "Fri Nov 20 11:00:00 CST 2026", "Fri Nov 20 11:00:00 CEST 2026", "Thu Nov 20 11:00:00 2026",
          "2026-11-20 10:00 GMT+01", "2026-11-20 10:00 UTC+0100", "2026-11-20 10:00 +0100 UTC", "2026-11-20 13:00 PM",
          "2026-11-20 PM", "2026-11-20 UTC", "2026-11-20 10:00 11:00", "2026-11-20 10:00 2027", "20 Nov 26 10:00 UTC"})
        EXPECT_EQ(typed_time_ms(text), -1) << text;
}

// The C library is the reference. A text with one changed byte is parsed, or refused with a hint.
TEST_F(LocalTime, RandomTimesSurviveEveryFormat) {
    Random random(1);
    for (int i = 0; i < 2000; ++i) {
        set_zone(
            std::array{"UTC0", "CET-1CEST,M3.5.0,M10.5.0/3", "<+0545>-5:45", "NST3:30", "<-03>3"}[random.below(5)]);
        const auto time = static_cast<std::time_t>(random.between(1'000'000'000, 1'900'000'000));
        std::tm local{};
        ::localtime_r(&time, &local);
        const auto print = [&local](const char* format) {
            std::array<char, 100> text{};
            return std::string(text.data(), std::strftime(text.data(), text.size(), format, &local));
        };

        const int64_t ms = time * 1000;
        EXPECT_EQ(typed_time_ms(format_time_ms(ms + i % 1000), ms), ms + i % 1000);
        for (const char* format :
             {"%FT%T%z", "%F %T %z %Z", "%a %b %e %T %Z %Y", "%a %b %e %I:%M:%S %p %Z %Y", "%a, %d %b %Y %T %z",
              "%a %F %T %Z", "%a %b %d %Y %T GMT%z (%Z)", "%Y%m%dT%H%M%S%z"}) {
            std::string text = print(format);
            ASSERT_EQ(typed_time_ms(text, ms), ms) << text;
            text[random.below(text.size())] = static_cast<char>(random.below(256));
            const auto changed = parse_location("@" + text.substr(0, random.between(1, text.size() * 2)), ms);
            EXPECT_TRUE(changed || (changed.error().code == Errc::bad_input && !changed.error().hint.empty())) << text;
        }

        for (const char* format : {"%Y", "%Y%m", "%y%m%d", "%Y%m%d", "%Y%m%d%H", "%Y%m%d%H%M", "%Y%m%d%H%M%S"})
            ASSERT_EQ(typed_time_ms(print(format), ms), -1) << print(format);
        EXPECT_EQ(typed_time_ms(fmt::to_string(time), ms), ms);
        EXPECT_EQ(typed_time_ms(fmt::to_string(ms), ms), ms);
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
