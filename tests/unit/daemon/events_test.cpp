#include "daemon/event_log.h"

#include <gtest/gtest.h>

#include "tests/unit/daemon/node_harness.h"

namespace raftd::daemon {
namespace {

struct CapturingSink : LogSink {
    bool is_enabled(LogLevel level) const override { return level <= LogLevel::warn; }
    void write(LogLevel, std::string_view line) override { lines.emplace_back(line); }
    std::vector<std::string> lines;
};
struct FrozenClock : io::Clock {
    Instant now() override { return {}; }
    WallTime wall() override { return wall_time_at(wall_time_ms); }
    void wake_at(Instant) override {}
    int64_t wall_time_ms = 1000;
};

TEST(Events, RecordsEventLinesAndForwardsToSink) {
    CapturingSink sink;
    FrozenClock clock;
    EventLog events(sink, clock);
    LogLine(events, LogLevel::warn, "removed")("index", 7);
    LogLine(events, LogLevel::info, "became_leader")("term", 2);  // below the log level, but still an event
    LogLine(events, LogLevel::warn, "client_frame_bad");          // logged, but not an event
    EXPECT_EQ(sink.lines, (std::vector<std::string>{"removed index=7", "client_frame_bad"}));
    auto recorded = events.since(0, 10);
    ASSERT_EQ(recorded.size(), 2u);
    EXPECT_EQ(recorded[0].line, "removed index=7");
    EXPECT_EQ(recorded[1].line, "became_leader term=2");
    EXPECT_EQ(recorded[1].number, 2u);
    EXPECT_EQ(recorded[1].wall_ms, 1000);
}

TEST(Events, KeepsMostRecentEvents) {
    CapturingSink sink;
    FrozenClock clock;
    EventLog events(sink, clock);
    for (int i = 1; i <= 1500; ++i) LogLine(events, LogLevel::info, "peer_lost")("peer", i);
    EXPECT_EQ(events.last_number(), 1500u);
    auto all = events.since(0, 5000);
    ASSERT_EQ(all.size(), 1000u);
    EXPECT_EQ(all.front().number, 501u);
    EXPECT_EQ(all.back().line, "peer_lost peer=1500");
    auto page = events.since(1400, 30);
    ASSERT_EQ(page.size(), 30u);
    EXPECT_EQ(page.front().number, 1401u);
    EXPECT_TRUE(events.since(1500, 30).empty());
}

// Peers control part of the text, so it must not be able to exhaust memory (P7, P9).
TEST(Events, TruncatesLongLineAtCharacterBoundary) {
    CapturingSink sink;
    FrozenClock clock;
    EventLog events(sink, clock);
    for (size_t shift = 0; shift < 4; ++shift) {
        std::string reason(shift, 'x');
        while (reason.size() < 5000) reason += "\xf0\x9f\x8c\xb2";  // 4 bytes per character
        LogLine(events, LogLevel::warn, "peer_refused")("message", reason);
        EXPECT_EQ(sink.lines.back().size(), std::string("peer_refused message=").size() + reason.size());
        std::string line = events.since(shift, 1).front().line;
        EXPECT_LE(line.size(), EventLog::kLineBytesMax);
        EXPECT_GT(line.size(), EventLog::kLineBytesMax - 8);
        ASSERT_TRUE(line.ends_with("..."));
        line.resize(line.size() - 3);
        EXPECT_TRUE(line.ends_with("\xf0\x9f\x8c\xb2"));
    }
    // Invalid UTF-8 is also truncated.
    LogLine(events, LogLevel::warn, "peer_refused")("message", std::string(5000, '\x80'));
    EXPECT_LE(events.since(4, 1).front().line.size(), EventLog::kLineBytesMax);
}

// This event is the only way for a remote observer to see that the member restarted.
TEST(Events, FirstEventReportsStartup) {
    sim::NodeHarness harness;
    harness.start();
    pb::Request request;
    request.mutable_events();
    const pb::Response response = harness.rpc(request);
    ASSERT_GT(response.events().events_size(), 0);
    EXPECT_TRUE(response.events().events(0).line().starts_with("recovered member=n1 "));
}

}  // namespace
}  // namespace raftd::daemon
