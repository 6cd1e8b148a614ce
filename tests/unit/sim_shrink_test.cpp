// A scenario that doesn't repeat its run, or shows another failure, sends its reader after the wrong bug.
#include <gtest/gtest.h>

#include <algorithm>
#include <filesystem>
#include <fstream>

#include "sim/shrink.h"

namespace raftd::sim {
namespace {

/// Stands for a cluster with a bug that takes the events 7 and 31, three members, a bad network and luck.
/// With event 31 alone, it has another one.
TrialResult run_with_bug(const TrialOptions& options) {
    TrialResult result;
    const Schedule& schedule = result.schedule = *options.schedule;
    result.members = options.members;
    result.events = 1000;
    const auto has = [&](uint32_t seed) {
        return std::ranges::count(schedule.events, seed, &Schedule::Event::seed) != 0;
    };
    const bool lucky = (schedule.timing + schedule.events.size()) % 5 == 0;
    if (!has(31) || options.members < 3 || schedule.without.contains("network") || !lucky) return result;
    result.ending = Ending::correctness;
    result.text = has(7) ? "n" + std::to_string(options.members) + " lost an entry" : "two leaders";
    return result;
}

TEST(SimShrink, KeepsWhatTheFailureNeedsAndNothingElse) {
    TrialOptions options;
    options.members = 5;
    Schedule& schedule = options.schedule.emplace();
    for (uint32_t i = 1; i <= 60; ++i)
        schedule.events.push_back({seconds(i), static_cast<Schedule::Group>(i % 4), i, "a fault"});
    schedule.end = seconds(100);
    schedule.clients = 4;

    const SmallestRun small = shrink(options, run_with_bug(options), run_with_bug);
    EXPECT_EQ(run_with_bug(small.options).text, "n3 lost an entry");
    const Schedule& left = *small.options.schedule;
    EXPECT_EQ(left.events.size(), 2u);
    EXPECT_EQ(left.clients, 1u);
    EXPECT_LE(left.end, seconds(4));
    EXPECT_EQ(left.without, (std::set<std::string>{"drift", "restore", "strikes"}));
}

TEST(SimScenario, RepeatsItsRunEventByEvent) {
    for (const Profile profile : {Profile::swarm, Profile::churn, Profile::damage, Profile::restored}) {
        TrialOptions options{.seed = 3, .profile = profile, .length = seconds(15)};
        const auto hash_of_scenario = [&] {
            return run_trial(parse_scenario(scenario_of(options, "two\nlines")).value()).hash;
        };
        const TrialResult drawn = run_trial(options);
        options.members = drawn.members;
        options.schedule = drawn.schedule;
        EXPECT_EQ(hash_of_scenario(), drawn.hash);
        options.schedule->timing = 9;
        EXPECT_NE(hash_of_scenario(), drawn.hash);
        options.schedule->without = {"network", "restore"};
        options.schedule->clients = 1;
        EXPECT_EQ(hash_of_scenario(), run_trial(options).hash);
    }
}

TEST(SimScenario, AnEventStaysWhatItIsWithoutThoseBeforeIt) {
    TrialOptions options{.profile = Profile::disk, .members = 5, .length = seconds(40)};
    options.schedule = run_trial(options).schedule;
    auto& events = options.schedule->events;
    ASSERT_GT(events.size(), 3u);
    events.erase(events.begin(), events.end() - 1);
    EXPECT_NE(events[0].what, "");
    EXPECT_EQ(run_trial(options).schedule.events[0].what, events[0].what);
}

TEST(SimScenario, SaysWhichLineIsWrong) {
    for (const std::string line : {"seed", "nodes 10", "clients 0", "profile calm", "without luck", "end -1",
                                   "at 1 flood 5", "at 1 disk", "timing 1 2", "kill n1"})
        EXPECT_EQ(parse_scenario("end 5\n" + line).error().what, "line 2 makes no sense: " + line);
    EXPECT_FALSE(parse_scenario("seed 1"));
    EXPECT_FALSE(parse_scenario("at 6 disk 1\nend 5"));
}

// Any change of the code shifts the timing that showed the bug, so each file gets several.
TEST(SimScenario, EachFilePasses) {
    size_t files = 0;
    for (const auto& file : std::filesystem::directory_iterator(RAFTD_SOURCE_DIR "/tests/scenarios/sim")) {
        SCOPED_TRACE("raftsim --scenario " + file.path().string() + " --seeds 10");
        std::string text;
        std::getline(std::ifstream(file.path()), text, '\0');
        TrialOptions options = parse_scenario(text).value();
        for (int i = 0; i < 10; ++i, ++options.schedule->timing) EXPECT_EQ(run_trial(options).text, "");
        ++files;
    }
    EXPECT_GT(files, 0u);
}

}  // namespace
}  // namespace raftd::sim
