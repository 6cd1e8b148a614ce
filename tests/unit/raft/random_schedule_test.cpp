// Runs random schedules over bare cores (tests/unit/raft/random_run.h) to find unexpected interleavings
// before the nightly simulation does. RAFTD_SEED=n runs a single seed, and RAFTD_SEEDS=n runs n seeds.
#include <gtest/gtest.h>

#include <cstdlib>

#include "tests/unit/raft/random_run.h"

namespace raftd::raft::test {
namespace {

TEST(RaftRandom, SafeUnderAnyScheduleAndLiveOnceHealed) {
    const char* seed_env = std::getenv("RAFTD_SEED");
    const char* count_env = std::getenv("RAFTD_SEEDS");
    const uint64_t first = seed_env != nullptr ? std::strtoull(seed_env, nullptr, 0) : 1;
    uint64_t count = 1;
    if (seed_env == nullptr) count = count_env != nullptr ? std::strtoull(count_env, nullptr, 0) : 60;
    uint64_t changes = 0;
    for (uint64_t seed = first; seed < first + count; ++seed) {
        RandomRun schedule(seed);
        try {
            schedule.run(6000);
            changes += schedule.changes();
        } catch (const Violation& violation) {
            FAIL() << violation.what() << "; repeat with RAFTD_SEED=" << seed << "\n" << schedule.describe();
        }
    }
    std::printf("%lu runs, %lu membership changes committed\n", count, changes);
    if (count >= 60) {
        EXPECT_GT(changes, count / 2);
    }
}

}  // namespace
}  // namespace raftd::raft::test
