// Runs random writes, truncations, kills and power losses, including power losses during recovery.
// tests/simulated/crash_points/log_test.cpp enumerates the crash points of scripted workloads.
#include <functional>

#include "tests/support/wal_rig.h"

namespace raftd::wal {
namespace {

struct CrashStats {
    uint64_t states = 0, recoveries = 0, torn = 0, finished_rolls = 0, torn_creations = 0, resets = 0;
};

/// Recovers the log, with random power losses during recovery, and leaves the log running.
void recover_with_crashes(WalRig& rig, Random& random, CrashStats& stats) {
    while (random.chance(0.4)) {
        const uint64_t crash_at = rig.storage.call_count() + 1 + random.below(25);
        rig.storage.fault_hook = [crash_at](uint64_t number, const sim::DiskCall&) {
            return sim::DiskFault{0, number == crash_at};
        };
        const bool started = rig.start();
        ++stats.recoveries;
        ASSERT_TRUE(started || rig.storage.is_down()) << rig.failure_message();
        rig.crash();
    }
    ASSERT_TRUE(rig.start()) << rig.failure_message();
    ++stats.recoveries;
    stats.torn += rig.recovered.stats.torn_bytes != 0;
    stats.finished_rolls += rig.recovered.stats.finished_roll;
    stats.torn_creations += rig.recovered.stats.removed_torn_segment;
    stats.resets += rig.recovered.stats.finished_reset;
}

void print_crash_stats(const char* name, const CrashStats& stats) {
    testing::Test::RecordProperty(name, static_cast<int>(stats.states));
    printf("%-9s %5lu crash states, %5lu recoveries, %4lu torn, %3lu rolls finished, %3lu torn creations\n", name,
           stats.states, stats.recoveries, stats.torn, stats.finished_rolls, stats.torn_creations);
}

TEST(WalCrash, RandomCrashesLoseNoAcknowledgedWrites) {
    CrashStats stats;
    for (uint64_t seed = 1; seed <= 30; ++seed) {
        SCOPED_TRACE("seed " + std::to_string(seed));
        Random random(seed);
        WalRig rig(seed);
        rig.options.group_bytes_max = 4096 << random.below(4);
        rig.init();
        ASSERT_TRUE(rig.start()) << rig.failure_message();
        rig.write(0, 1, {Term{1}, NodeId{1}});
        for (int boot = 0; boot < 15; ++boot) {
            const uint64_t crash_at = rig.storage.call_count() + 1 + random.below(120);
            rig.storage.fault_hook = [crash_at](uint64_t number, const sim::DiskCall&) {
                return sim::DiskFault{0, number == crash_at};
            };
            while (!rig.world->exit_status()) {
                const uint64_t size = rig.model.log().size();
                WriteId id;
                if (random.chance(0.15))
                    id = rig.write(size - random.below(std::min<uint64_t>(size, 20) + 1), random.below(4),
                                   {Term{rig.term() + 1}, NodeId{random.below(3)}});
                else
                    id = rig.append(random.below(5), 4000);
                if (random.chance(0.6) && !rig.run_until_durable(id)) break;
                if (random.chance(0.05)) rig.run_until_idle();
                if (random.chance(0.05)) break;
            }
            if (random.chance(0.2) && !rig.storage.is_down())
                rig.kill(), rig.storage.fault_hook = nullptr;
            else
                rig.crash();
            ++stats.states;
            recover_with_crashes(rig, random, stats);
            if (HasFailure()) return;
        }
    }
    print_crash_stats("random", stats);
}

}  // namespace
}  // namespace raftd::wal
