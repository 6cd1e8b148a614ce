// Tests the counts by which an operator finds the client that fills the disks. A wrong count blames the wrong team.
#include "base/recent_writers.h"

#include <gtest/gtest.h>

namespace raftd {
namespace {

using Ranking = std::vector<ClientBytes>;

Instant at_minute(int64_t minute) { return Instant{} + seconds(60 * minute); }

TEST(RecentWriters, ForgetsWhatIsOlderThanAnHour) {
    RecentWriters writers;
    writers.add(at_minute(0), "old", 100);
    writers.add(at_minute(0), "steady", 1);
    writers.add(at_minute(30), "steady", 2);
    EXPECT_EQ(writers.largest(at_minute(59)), (Ranking{{"old", 100}, {"steady", 3}}));
    EXPECT_EQ(writers.largest(at_minute(60)), (Ranking{{"steady", 2}}));

    writers.add(at_minute(60), "steady", 4);
    EXPECT_EQ(writers.largest(at_minute(60)), (Ranking{{"steady", 6}}));
}

TEST(RecentWriters, ManyNamesNeitherHideSmallStepsNorInheritTheBlame) {
    RecentWriters writers;
    for (int step = 0; step < 10'000; ++step) {
        writers.add(at_minute(0), "once" + std::to_string(step), 100);
        if (step >= 500) writers.add(at_minute(0), "heavy", 10);  // starts when no slot is free
    }

    const Ranking ranking = writers.largest(at_minute(0));
    ASSERT_EQ(ranking.size(), kReportedWritersMax);
    EXPECT_EQ(ranking[0].client, "heavy");
    EXPECT_GT(ranking[0].bytes, 90'000u);
    EXPECT_EQ(ranking[1].bytes, 100u);
}

}  // namespace
}  // namespace raftd
