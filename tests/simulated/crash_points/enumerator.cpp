#include "tests/simulated/crash_points/enumerator.h"

#include <gtest/gtest-spi.h>
#include <gtest/gtest.h>

#include <algorithm>
#include <exception>
#include <optional>

namespace raftd::crash {
namespace {

using sim::DiskCall;
using sim::DiskFault;
using sim::DiskOp;
using sim::SimStorage;

constexpr int kInterruptedStartsMax = 3;

bool is_mutation(const DiskCall& call) {
    switch (call.op) {
        case DiskOp::open: return call.creates;
        case DiskOp::read:
        case DiskOp::list:
        case DiskOp::drop_cache: return false;
        default: return true;
    }
}

struct CrashPoint {
    uint64_t call;  // the crash precedes this call; one past the last call means the end
    std::string description;
    std::unique_ptr<Subject> subject;
    std::unique_ptr<CrashStates> disks;
};

struct Recording {
    std::vector<CrashPoint> crash_points;
    Stats stats;
    uint64_t syncs = 0;
    std::optional<SyncCall> skipped_sync;
};

std::string text_of(const DiskCall& call) { return std::string(sim::text_of(call.op)) + " " + std::string(call.path); }

/// Runs the script and records its crash points. If `sync_to_skip` is not 0, that sync has no effect and only
/// later crash points are recorded.
Recording record(const Script& script, uint64_t sync_to_skip, uint64_t seed) {
    Recording recording;
    std::unique_ptr<Subject> subject = script.prepare();
    if (subject == nullptr || testing::Test::HasFatalFailure()) return recording;
    SimStorage& disk = subject->disk();
    uint64_t number = 0;
    SyncCall sync;
    auto add_crash_point = [&](std::string description) {
        CrashPoint point{number, std::move(description), subject->copy(), nullptr};
        point.disks = std::make_unique<CrashStates>(point.subject->disk(), seed + number);
        if (recording.skipped_sync.has_value() == (sync_to_skip != 0))
            recording.crash_points.push_back(std::move(point));
    };
    disk.fault_hook = [&](uint64_t, const DiskCall& call) {
        ++number;
        ++recording.stats.calls[sim::text_of(call.op)];
        if (is_mutation(call)) {
            ++recording.stats.mutations;
            add_crash_point(text_of(call));
        }
        DiskFault verdict;
        if (call.op == DiskOp::sync || call.op == DiskOp::sync_dir) {
            verdict.skip_sync = ++recording.syncs == sync_to_skip;
            sync.path = call.path;
            sync.is_directory = call.op == DiskOp::sync_dir;
            if (verdict.skip_sync) recording.skipped_sync = sync;
        } else if (is_mutation(call)) {
            sync.previous_op = call.op, sync.previous_path = call.path;
            sync.offset = call.offset, sync.bytes = call.bytes;
        }
        return verdict;
    };
    script.run(*subject);
    disk.fault_hook = nullptr;
    ++number;
    add_crash_point("the end");
    subject->kill();
    return recording;
}

class RecoveryTrial {
public:
    RecoveryTrial(Subject& subject, const Script& script, uint64_t seed, Stats& stats)
        : subject_(subject), start_calls_(script.start_calls), random_(seed), stats_(stats) {}

    void run() {
        ++stats_.trials;
        subject_.on_power_loss(random_);
        start();
        if (has_failed()) return;
        subject_.do_work(random_);
        crash();
        if (has_failed()) return;
        start();
        if (!has_failed()) subject_.kill();
    }
    std::function<bool()> has_failed = [] { return testing::Test::HasFailure(); };

private:
    void crash() {
        subject_.kill();
        subject_.disk().fault_hook = nullptr;
        subject_.disk().crash(random_, sim::CrashPolicy::sample(random_));
        subject_.on_power_loss(random_);
    }
    /// Starts the subject, after a random number of starts that are interrupted by a power loss.
    void start() {
        for (int i = 0; i < kInterruptedStartsMax && random_.chance(0.4) && !has_failed(); ++i) {
            const uint64_t crash_at = subject_.disk().call_count() + 1 + random_.below(start_calls_);
            subject_.disk().fault_hook = [crash_at](uint64_t number, const DiskCall&) {
                return DiskFault{0, number == crash_at};
            };
            ++stats_.starts;
            const bool started = subject_.start();
            stats_.interrupted_starts += !started;
            EXPECT_TRUE(started || subject_.disk().is_down());
            crash();
        }
        if (has_failed()) return;
        ++stats_.starts;
        EXPECT_TRUE(subject_.start()) << "the subject failed to start";
    }

    Subject& subject_;
    const uint64_t start_calls_;
    Random random_;
    Stats& stats_;
};

/// Runs `work` and reports exceptions as test failures. Failed checks in the product or in a rig can throw.
template <class Part>
void run_catching(const Part& work) {
    try {
        work();
    } catch (const std::exception& exception) {
        ADD_FAILURE() << "unexpected exception: " << exception.what();
    }
}

/// Runs a recovery trial on the next crash state of `point`. Returns false if no states remain.
bool test_next_state(CrashPoint& point, const Script& script, uint64_t seed, Stats& stats,
                     const std::function<bool()>& has_failed) {
    std::unique_ptr<Subject> subject = point.subject->copy();
    if (!point.disks->next(subject->disk())) return false;
    ++stats.disks;
    run_catching([&] {
        RecoveryTrial trial(*subject, script, seed, stats);
        trial.has_failed = has_failed;
        trial.run();
    });
    return true;
}

/// Kills the process at each crash point, restarts it, and only then discards all unsynced data. All data
/// that the restarted process found must have become durable.
void test_kills(const Script& script, Recording& recording, uint64_t seed) {
    Random random(seed);
    for (const CrashPoint& point : recording.crash_points) {
        SCOPED_TRACE(script.name + ", killed before call " + std::to_string(point.call) + " (" + point.description +
                     "), restarted, then a power loss");
        const std::unique_ptr<Subject> subject = point.subject->copy();
        run_catching([&] {
            ASSERT_TRUE(subject->start());
            subject->kill();
            subject->disk().crash(random, sim::CrashPolicy::lose_all());
            subject->on_power_loss(random);
            ASSERT_TRUE(subject->start());
            subject->kill();
        });
        recording.stats.starts += 2;
        if (testing::Test::HasFailure()) return;
    }
}

/// Tests one state of each crash point per round, until `options.disks` states were tested or none remain.
void test_crash_points(const Script& script, Recording& recording, const Options& options,
                       const std::function<bool()>& has_failed) {
    Stats& stats = recording.stats;
    stats.crash_points = recording.crash_points.size();
    const uint64_t disks = std::max<uint64_t>(options.disks, stats.crash_points);
    for (bool more = true; more && stats.disks < disks;) {
        more = false;
        for (size_t i = 0; i < recording.crash_points.size() && stats.disks < disks; ++i) {
            const size_t last = recording.crash_points.size() - 1;
            CrashPoint& point = recording.crash_points[options.backwards ? last - i : i];
            SCOPED_TRACE(script.name + ", power loss before call " + std::to_string(point.call) + " (" +
                         point.description + "), disk " + std::to_string(stats.disks));
            more |= test_next_state(point, script, options.seed + stats.disks, stats, has_failed);
            if (has_failed()) return;
        }
    }
    for (const CrashPoint& point : recording.crash_points) {
        stats.exhaustive_points += point.disks->is_exhaustive();
        stats.torn += point.disks->torn();
    }
}

}  // namespace

void Stats::add(const Stats& other) {
    for (const auto& [kind, count] : other.calls) calls[kind] += count;
    mutations += other.mutations, crash_points += other.crash_points, exhaustive_points += other.exhaustive_points;
    disks += other.disks, torn += other.torn, trials += other.trials, starts += other.starts,
        interrupted_starts += other.interrupted_starts;
}

std::string text_of(const SyncCall& sync) {
    return std::string("sync of ") + (sync.is_directory ? "directory " : "") + sync.path + " after " +
           sim::text_of(sync.previous_op) + " " + sync.previous_path + " at " + std::to_string(sync.offset) + " of " +
           std::to_string(sync.bytes) + " bytes";
}

Stats enumerate(const Script& script, const Options& options) {
    Recording recording = record(script, 0, options.seed);
    if (!testing::Test::HasFailure())
        test_crash_points(script, recording, options, [] { return testing::Test::HasFailure(); });
    if (!testing::Test::HasFailure()) test_kills(script, recording, options.seed);
    return recording.stats;
}

SkippedSyncs skip_each_sync(const Script& script, const Options& options) {
    SkippedSyncs result;
    result.syncs = record(script, 0, options.seed).syncs;
    for (uint64_t sync = 1; sync <= result.syncs; ++sync) {
        testing::TestPartResultArray failures;
        std::optional<SyncCall> skipped_sync;
        {
            testing::ScopedFakeTestPartResultReporter intercept(
                testing::ScopedFakeTestPartResultReporter::INTERCEPT_ONLY_CURRENT_THREAD, &failures);
            run_catching([&] {
                Recording recording = record(script, sync, options.seed);
                skipped_sync = recording.skipped_sync;
                test_crash_points(script, recording, options, [&] { return failures.size() != 0; });
            });
        }
        if (failures.size() == 0 && skipped_sync) result.undetected.push_back(*skipped_sync);
    }
    return result;
}

}  // namespace raftd::crash
