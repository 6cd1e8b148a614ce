#include "conf/units.h"

#include <gtest/gtest.h>

#include <array>

namespace raftd::conf {
namespace {

TEST(Units, ParsesDurationsAndSizes) {
    EXPECT_EQ(parse_duration("150ms"), milliseconds(150));
    EXPECT_EQ(parse_duration("7d"), seconds(7 * 86400));
    EXPECT_EQ(parse_duration("5m"), seconds(300));
    for (const char* bad : {"", "5", "ms", "1.5s", "-1s", "1 s", "1S", "99999999999d", "1s "})
        EXPECT_FALSE(parse_duration(bad)) << bad;
    EXPECT_EQ(parse_bytes("512"), 512u);
    EXPECT_EQ(parse_bytes("2GiB"), uint64_t{2} << 30);
    for (const char* bad : {"", "1Gb", "9999999TB", "1m", "-1", "0x10", "1 MiB", "99999999999TiB"})
        EXPECT_FALSE(parse_bytes(bad)) << bad;
}

TEST(Units, ParsesButNeverFormatsWeeksYearsAndDecimalSizes) {
    EXPECT_EQ(parse_duration("2w"), parse_duration("14d"));
    EXPECT_EQ(parse_duration("1y"), parse_duration("365d"));
    EXPECT_FALSE(parse_duration("293y"));
    EXPECT_EQ(parse_bytes("10GB"), 10'000'000'000u);
    EXPECT_EQ(format_duration(seconds(7 * 86400)), "7d");
    EXPECT_EQ(format_bytes(1000), "1000");
}

TEST(Units, ParsesCompoundDurationsAndShortSizes) {
    EXPECT_EQ(parse_duration("1h30m"), seconds(5400));
    EXPECT_EQ(parse_duration("1d2min3s"), seconds(86'523));
    for (const char* bad : {"30m1h", "1m1min", "1h30", "1h 30m", "h30m", "292y52w"})
        EXPECT_FALSE(parse_duration(bad)) << bad;
    EXPECT_EQ(parse_bytes("10G"), parse_bytes("10GB"));
    EXPECT_EQ(parse_bytes("10Gi"), parse_bytes("10GiB"));
}

// A user who means months would lose all records that are older than a few minutes.
TEST(Units, AnAgeMustNotBeReadableAsMonths) {
    for (const char* unclear : {"6m", "-6m", "1y6m"}) EXPECT_FALSE(check_age_unit(unclear)) << unclear;
    for (const char* clear : {"6min", "1h30m", "6m30s", "6ms", "", "end"}) EXPECT_TRUE(check_age_unit(clear)) << clear;
    EXPECT_EQ(format_age(seconds(360)), "6min");
}

// If formatting lost precision, rewriting a file would change the cluster's settings.
TEST(Units, FormattedValuesRoundTrip) {
    for (int64_t ns : {0l, 1'000l, 1'500'000l, 1'000'000'000l, 90'000'000'000l, 86'400'000'000'000l})
        EXPECT_EQ(parse_duration(format_duration(Duration{ns})), Duration{ns}) << ns;
    for (uint64_t bytes : {0ul, 1ul, 1023ul, 1024ul, 1536ul, 1ul << 20, (1ul << 30) + 1})
        EXPECT_EQ(parse_bytes(format_bytes(bytes)), bytes);
    EXPECT_EQ(format_duration(milliseconds(1500)), "1500ms");
    EXPECT_EQ(format_bytes(64u << 20), "64MiB");
}

TEST(HostPort, RejectsMalformedAddresses) {
    auto v6 = parse_host_port("[::1]:7101");
    ASSERT_TRUE(v6);
    EXPECT_EQ(v6->host, "::1");
    EXPECT_EQ(format_host_port(*v6), "[::1]:7101");
    EXPECT_EQ(parse_host_port("db.example.net:80")->port, 80);
    for (const char* bad : {"", ":1", "a", "a:", "a:0", "a:65536", "a:1x", "::1:7", "a b:1", "a:-1", "a:+1", "a\nb:1",
                            "[localhost]:1", "[a:1]:1"})
        EXPECT_FALSE(parse_host_port(bad)) << bad;
    EXPECT_TRUE(parse_host_port(std::string(253, 'a') + ":1"));
    EXPECT_FALSE(parse_host_port(std::string(254, 'a') + ":1"));
    EXPECT_TRUE(parse_host_port("a:65535"));
    EXPECT_FALSE(parse_host_port("a:065535"));
}

TEST(ClosestMatch, MatchesTyposButNotUnrelatedWords) {
    constexpr std::array<std::string_view, 4> kWords = {"start", "status", "stop", "append"};
    EXPECT_EQ(closest_match("statsu", kWords), "status");
    EXPECT_EQ(closest_match("apend", kWords), "append");
    EXPECT_EQ(closest_match("stat", kWords), "status");
    EXPECT_FALSE(closest_match("frobnicate", kWords));
    EXPECT_FALSE(closest_match("n4", std::array<std::string_view, 1>{"n1"})) << "another member";
}

TEST(Names, AreSafeInPathsAndFiles) {
    EXPECT_TRUE(is_valid_name("n1"));
    EXPECT_TRUE(is_valid_name("eu-west.db_1"));
    for (const char* bad : {"", ".", "..", "-n", "a/b", "a b", "a\"b", "\xc3\xa9"}) EXPECT_FALSE(is_valid_name(bad));
    EXPECT_FALSE(is_valid_name(std::string(64, 'a')));
}

// A listener on a non-loopback address is exposed to the network, so addresses that merely resemble loopback
// addresses must not qualify.
TEST(Addresses, RecognizesOnlyRealLoopbackAddresses) {
    for (const char* loopback : {"127.0.0.1:7101", "127.8.8.8:1", "localhost:7101", "[::1]:7101", "LocalHost.:1",
                                 "[0::1]:1", "[::ffff:127.0.0.1]:1"})
        EXPECT_TRUE(is_loopback(loopback)) << loopback;
    for (const char* external : {"0.0.0.0:7101", "10.0.0.1:7101", "[::]:7101", "127.example.org:7101", "n1:7101",
                                 ":7101", "127.0.0.1.:1", "[::ffff:10.0.0.1]:1"})
        EXPECT_FALSE(is_loopback(external)) << external;
}

}  // namespace
}  // namespace raftd::conf
