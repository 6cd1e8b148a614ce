// Crash tests for the write-ahead log: appends, votes, rolls, truncations, segment removal and recycling,
// resets and restarts. WalRig's model tracks the acknowledged writes that recovery must find.
#include <gtest/gtest.h>

#include "tests/simulated/crash_points/enumerator.h"
#include "tests/simulated/crash_points/totals.h"
#include "tests/support/wal_rig.h"

namespace raftd::crash {
namespace {

using wal::WalRig;

/// Counts the recovery actions taken across all scripts.
struct RecoveryCounts {
    uint64_t torn = 0, finished_rolls = 0, torn_creations = 0, resets = 0;
} recovery_counts;

class WalSubject final : public Subject {
public:
    explicit WalSubject(std::unique_ptr<WalRig> rig) : rig_(std::move(rig)) {}

    sim::SimStorage& disk() override { return rig_->storage; }
    WalRig& rig() { return *rig_; }
    std::unique_ptr<Subject> copy() override { return std::make_unique<WalSubject>(rig_->copy()); }
    bool start() override {
        const bool started = rig_->start();
        EXPECT_TRUE(started || rig_->storage.is_down()) << rig_->failure_message();
        if (!started) return false;
        recovery_counts.torn += rig_->recovered.stats.torn_bytes != 0;
        recovery_counts.finished_rolls += rig_->recovered.stats.finished_roll;
        recovery_counts.torn_creations += rig_->recovered.stats.removed_torn_segment;
        recovery_counts.resets += rig_->recovered.stats.finished_reset;
        return true;
    }
    void do_work(Random& random) override {
        EXPECT_TRUE(rig_->run_until_durable(rig_->append(1 + random.below(4))));
        EXPECT_TRUE(rig_->run_until_durable(rig_->append(1)));
        if (random.chance(0.5)) rig_->run_until_idle();
    }
    void kill() override { rig_->kill(); }

private:
    std::unique_ptr<WalRig> rig_;
};

using Step = std::function<void(WalRig&)>;

Script wal_script(std::string name, const Step& prepare, const Step& run, uint64_t first_segment_bytes = 64 << 10) {
    return {std::move(name),
            [prepare, first_segment_bytes]() -> std::unique_ptr<Subject> {
                auto rig = std::make_unique<WalRig>(7);
                rig->options.first_segment_bytes = first_segment_bytes;
                rig->init();
                EXPECT_TRUE(rig->start()) << rig->failure_message();
                prepare(*rig);
                return std::make_unique<WalSubject>(std::move(rig));
            },
            [run](Subject& subject) { run(static_cast<WalSubject&>(subject).rig()); }};
}

void write_initial_entries(WalRig& rig) {
    ASSERT_TRUE(rig.run_until_durable(rig.write(0, 3, {Term{1}, NodeId{1}})));
    ASSERT_TRUE(rig.run_until_durable(rig.append(4)));
}

// Writes large groups, and a group small enough that every subset of its sectors is tested.
Script append_script() {
    return wal_script("append", write_initial_entries, [](WalRig& rig) {
        ASSERT_TRUE(rig.run_until_durable(rig.append(1, 10)));
        for (int i = 0; i < 4; ++i) {
            rig.append(2, 3000);
            ASSERT_TRUE(rig.run_until_durable(rig.append(3)));
        }
        rig.run_until_idle();
    });
}

Script vote_script() {
    return wal_script("vote", write_initial_entries, [](WalRig& rig) {
        for (uint64_t term = 2; term < 6; ++term) {
            ASSERT_TRUE(rig.run_until_durable(rig.write(7, 0, {Term{term}, NodeId{}})));
            ASSERT_TRUE(rig.run_until_durable(rig.write(7, 0, {Term{term}, NodeId{1 + term % 3}})));
        }
    });
}

// Rolls because the segment is full, while the next spare is being preallocated.
Script roll_script() {
    return wal_script(
        "roll",
        [](WalRig& rig) {
            rig.write(0, 1, {Term{1}, NodeId{1}});
            while (rig.wal->counters().rolls == 0) ASSERT_TRUE(rig.run_until_durable(rig.append(6, 2000)));
            rig.run_until_idle();
        },
        [](WalRig& rig) {
            const uint64_t rolls = rig.wal->counters().rolls;
            while (rig.wal->counters().rolls < rolls + 2) ASSERT_TRUE(rig.run_until_durable(rig.append(8, 3000)));
            rig.append(1);
            rig.run_until_idle();
        });
}

// Rolls while the segments grow, so that a partly preallocated spare can have a size that recovery accepts.
Script grow_script() {
    const Step run = [](WalRig& rig) {
        while (rig.wal->counters().rolls < 2) ASSERT_TRUE(rig.run_until_durable(rig.append(1, 3000)));
        rig.run_until_idle();
        EXPECT_EQ(rig.wal->total_bytes(), uint64_t{32 + 32 + 64 + 64} << 10);
    };
    return wal_script("grow", write_initial_entries, run, 32 << 10);
}

// Truncates durable entries, in-flight entries, twice in a row, and finally the whole log.
Script truncate_script() {
    return wal_script("truncate", write_initial_entries, [](WalRig& rig) {
        rig.append(5);
        rig.write(9, 3, {Term{2}, NodeId{2}});
        ASSERT_TRUE(rig.run_until_durable(rig.write(5, 4, {Term{3}, NodeId{2}})));
        rig.append(2);
        ASSERT_TRUE(rig.run_until_durable(rig.write(4, 0, {Term{4}, NodeId{}})));
        ASSERT_TRUE(rig.run_until_durable(rig.write(2, 2, {Term{5}, NodeId{1}})));
        rig.run_until_idle();
        ASSERT_TRUE(rig.run_until_durable(rig.write(0, 2, {Term{6}, NodeId{1}})));
        rig.run_until_idle();
    });
}

// Drops the segments that a snapshot covers, oldest first.
Script drop_script() {
    return wal_script(
        "drop",
        [](WalRig& rig) {
            rig.write(0, 1, {Term{1}, NodeId{1}});
            while (rig.wal->counters().rolls < 3) ASSERT_TRUE(rig.run_until_durable(rig.append(6, 3000)));
            rig.run_until_idle();
            rig.options.base = rig.model.end();  // the snapshot's position at the next start
        },
        [](WalRig& rig) {
            rig.wal->drop_below(rig.model.end());
            rig.append(2);
            rig.run_until_idle();
        });
}

// Recycles a dropped segment and writes to it.
Script recycle_script() {
    return wal_script(
        "recycle",
        [](WalRig& rig) {
            rig.write(0, 1, {Term{1}, NodeId{1}});
            while (rig.wal->counters().rolls < 3) ASSERT_TRUE(rig.run_until_durable(rig.append(6, 3000)));
            rig.run_until_idle();
            rig.options.base = rig.model.end();
            rig.wal->drop_below(rig.model.end());
        },
        [](WalRig& rig) {
            const uint64_t rolls = rig.wal->counters().rolls;
            while (rig.wal->counters().rolls < rolls + 2) ASSERT_TRUE(rig.run_until_durable(rig.append(8, 3000)));
            ASSERT_TRUE(rig.run_until_durable(rig.append(1)));
            rig.run_until_idle();
        });
}

// Replaces the log with a snapshot that ends beyond the log or at a conflicting entry. The recovered log must
// begin after the snapshot and keep only the hard state of the old log.
Script reset_script(uint64_t index) {
    auto base = std::make_shared<LogPoint>();
    return wal_script(
        "reset to " + std::to_string(index),
        [base, index](WalRig& rig) {
            write_initial_entries(rig);
            ASSERT_TRUE(rig.run_until_durable(rig.write(2, 6, {Term{2}, NodeId{}})));
            *base = rig.snapshot_point(index, Term{1});  // matches no entry of this log
            rig.append(2);                               // in flight
            rig.install(*base);
        },
        [base, index](WalRig& rig) {
            ASSERT_TRUE(rig.run_until_durable(rig.reset(*base, {Term{3}, NodeId{}})));
            rig.append(2);
            ASSERT_TRUE(rig.run_until_durable(rig.write(index + 1, 2, {Term{4}, NodeId{1}})));
            rig.run_until_idle();
        });
}

// A restarted process sees the unsynced writes of a killed process and must sync them before relying on them.
Script restart_script() {
    return wal_script(
        "restart",
        [](WalRig& rig) {
            write_initial_entries(rig);
            rig.append(3, 2000);
            ASSERT_TRUE(rig.storage.has_unsynced());
            rig.kill();
        },
        [](WalRig& rig) {
            ASSERT_TRUE(rig.start()) << rig.failure_message();
            ASSERT_TRUE(rig.run_until_durable(rig.append(2)));
        });
}

TEST(CrashLog, AppendSurvivesPowerLoss) {
    run_crash_script(append_script());
    EXPECT_GT(recovery_counts.torn, 10u);
}
TEST(CrashLog, RestartSurvivesPowerLoss) { run_crash_script(restart_script()); }
TEST(CrashLog, VoteSurvivesPowerLoss) { run_crash_script(vote_script()); }
TEST(CrashLog, GrowthSurvivesPowerLoss) { run_crash_script(grow_script()); }
TEST(CrashLog, RollSurvivesPowerLoss) {
    run_crash_script(roll_script());
    EXPECT_GT(recovery_counts.finished_rolls, 0u);
}
TEST(CrashLog, TruncationSurvivesPowerLoss) { run_crash_script(truncate_script()); }
TEST(CrashLog, DropSurvivesPowerLoss) { run_crash_script(drop_script()); }
TEST(CrashLog, RecyclingSurvivesPowerLoss) { run_crash_script(recycle_script()); }
TEST(CrashLog, ResetSurvivesPowerLoss) {
    for (uint64_t index : {3, 9, 50}) run_crash_script(reset_script(index));
    EXPECT_GT(recovery_counts.resets, 0u);
    EXPECT_GT(recovery_counts.torn_creations, 0u);
}

/// Classifies a sync by the operation that preceded it.
std::string sync_purpose(const SyncCall& sync) {
    const bool is_recycled = sync.previous_op == sim::DiskOp::rename && sync.previous_path.ends_with(".wal");
    if (sync.is_directory) return sync.previous_op == sim::DiskOp::remove || is_recycled ? "removal" : "name";
    if (sync.previous_op != sim::DiskOp::write || sync.previous_path != sync.path) return "zeros";
    if (sync.offset == 0) return "header";
    if (sync.offset == wal::kSealOffset) return "seal";
    return sync.bytes % wal::kBlockBytes == 0 ? "group" : "footer";
}

// Skipping the sync of a group, a segment header or a file name that a seal refers to must cause a failure.
// The following syncs may be skipped without a failure: a footer (recovery scans instead), a seal (the
// successor's header lets recovery finish the roll), preallocated zeros (the header's sync covers them), the
// name of an unused segment, the removal of an obsolete segment, and the closing marker at the end of a
// script.
TEST(CrashLog, SkippedSyncsAreDetected) {
    uint64_t syncs = 0, detected = 0;
    std::map<std::string, uint64_t> undetected;
    for (const Script& script : {append_script(), vote_script(), roll_script(), truncate_script(), drop_script(),
                                 recycle_script(), reset_script(9), restart_script()}) {
        const SkippedSyncs skipped = skip_each_sync(script, {.disks = 200});
        uint64_t markers = 0, names = 0;
        for (const SyncCall& sync : skipped.undetected) {
            const std::string purpose = sync_purpose(sync);
            ++undetected[purpose];
            markers += purpose == "group", names += purpose == "name";
            EXPECT_NE(purpose, "header") << script.name << " " << sync.path;
        }
        // The truncate script discards two groups before they are acknowledged and writes two closing
        // markers.
        EXPECT_LE(markers, script.name == "truncate" ? 4u : 1u) << script.name;
        // In these two scripts, a write comes between one removal and its sync, which then counts as a name.
        EXPECT_LE(names, script.name == "recycle" || script.name == "reset to 9" ? 2u : 1u) << script.name;
        syncs += skipped.syncs, detected += skipped.syncs - skipped.undetected.size();
    }
    printf("%lu syncs skipped, %lu detected; undetected:", syncs, detected);
    for (const auto& [purpose, count] : undetected) printf(" %lu x %s", count, purpose.c_str());
    printf("\n");
    EXPECT_GT(detected, 50u);
}

}  // namespace
}  // namespace raftd::crash
