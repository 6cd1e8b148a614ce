// Tests the decisions that members and gateways share about unread responses and the time of handshakes.
#include "io/asio/server_limits.h"

#include "tests/unit/io/test_world.h"

namespace raftd::io::asio {
namespace {

using Positions = std::vector<size_t>;

TEST(SlowReaders, AStalledReaderGoesBeforeOneThatKeepsReading) {
    const std::vector<Backlog> backlogs{{1, 400, milliseconds(1)}, {2, 300, seconds(5)}, {3, 300, seconds(9)}};
    EXPECT_EQ(choose_slow_readers(backlogs, 1000), Positions{});
    EXPECT_EQ(choose_slow_readers(backlogs, 999), Positions{2});
    EXPECT_EQ(choose_slow_readers(backlogs, 400), (Positions{2, 1}));
}

TEST(SlowReaders, TheClientWithMostOfTheBytesGoesFirst) {
    const std::vector<Backlog> backlogs{{1, 400, seconds(9)}, {2, 300, {}}, {2, 0, seconds(9)}, {2, 200, seconds(1)}};
    EXPECT_EQ(choose_slow_readers(backlogs, 500), (Positions{3, 1}));
}

TEST(HandshakeMonitor, ReportsOnlyALastingFlood) {
    for (const int64_t percent : {20, 30}) {
        Delays delays;
        CapturingLog log;
        HandshakeMonitor monitor(delays, log);
        Instant now = Instant{} + seconds(100);
        for (int step = 0; step < 650; ++step) {
            now = now + milliseconds(100);
            delays.set_time(now);
            monitor.add("10.0.0." + std::to_string(step % 7), milliseconds(percent), now);
        }

        std::vector<std::string> alarms, expected;
        delays.add_alarms(now, alarms);
        if (percent > 25) expected.push_back("client_delays_others client=unauthenticated resource=handshakes");
        EXPECT_EQ(alarms, expected);
        EXPECT_EQ(log.lines.size(), percent > 25 ? 65u : 0u);
    }
}

}  // namespace
}  // namespace raftd::io::asio
