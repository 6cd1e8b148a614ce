// Fault injection on the real file system. The Nth call of each kind fails, hangs or kills the process, once
// or persistently, for N = 1, 2, ... until a run makes fewer than N calls. The process must either continue
// correctly or exit with its documented exit code, and a restart must recover everything that was
// acknowledged.
#include <gtest/gtest.h>

#include <map>
#include <memory>

#include "tests/disk_conformance/child.h"
#include "tests/disk_conformance/faults.h"
#include "tests/disk_conformance/script.h"

namespace raftd::disk_calls {

FaultSeries& fault_series() {
    static FaultSeries instance;
    return instance;
}

namespace {

constexpr int kTimeoutMs = 20'000;  // only a failing test waits this long
constexpr size_t kParallelRuns = 4;

/// Returns the name of the run's outcome. Outcomes that are never allowed are in uppercase.
std::string outcome_of(const ChildResult& result) {
    if (result.timed_out) return "hangs";
    if (result.signal == 9) return "killed";
    if (result.signal != 0) return "SIGNAL " + std::to_string(result.signal);
    switch (result.exit_code) {
        case 0: return "continues";
        case 20: return "exit 20";
        case static_cast<int>(ScriptExit::stalled): return "waits";
        case static_cast<int>(ScriptExit::refused): return "refused";
        default: return "EXIT " + std::to_string(result.exit_code);
    }
}

struct Fault {
    std::string kind, effect, duration;
    std::string spec_at(uint64_t n) const { return kind + ":" + std::to_string(n) + ":" + effect + ":" + duration; }
};

/// Returns true if docs/internals/durability.md allows `outcome` as a result of `fault`.
bool is_documented(const Fault& fault, const std::string& outcome) {
    if (outcome == "continues") return fault.effect != "KILL";
    if (outcome == "killed") return fault.effect == "KILL";
    if (outcome == "hangs") return fault.effect == "HANG" && fault.duration == "lasting";
    const bool fails = fault.effect == "EIO" || fault.effect == "ENOSPC" || fault.effect == "EINTR";
    if (outcome == "exit 20") return fails && (fault.kind == "sync" || fault.kind == "rename");
    // A write waits for free space, and initialization and startup report read and write errors.
    return (outcome == "waits" || outcome == "refused") && (fails || fault.effect == "HANG");
}

std::string last_output_line(const ChildResult& result) { return result.output.empty() ? "" : result.output.back(); }

/// One run with an injected fault, followed by a restart.
struct Trial {
    uint64_t n = 0;
    ChildRunner runner{true};
    ChildResult result{};
};

void check_trial(const Fault& fault, Trial& trial, const ChildResult& after) {
    SCOPED_TRACE(fault.spec_at(trial.n));
    const std::string outcome = outcome_of(trial.result);
    ++fault_series().outcomes[fault.kind + " " + fault.effect + " " + fault.duration][outcome];
    EXPECT_TRUE(is_documented(fault, outcome)) << outcome << ": " << last_output_line(trial.result);
    const bool is_intact = after.exit_code == 0 || after.exit_code == static_cast<int>(ScriptExit::refused);
    EXPECT_TRUE(is_intact) << outcome << ", then " << outcome_of(after) << ": " << last_output_line(after);
    ++fault_series().runs;
    fault_series().intact += is_intact;
}

/// Runs the trials concurrently, because they spend most of their time waiting. Returns the number of trials
/// in which the fault was injected.
size_t run_trials(const Fault& fault, const std::vector<uint64_t>& call_numbers) {
    const bool never_ends = fault.effect == "HANG" && fault.duration == "lasting";
    std::vector<std::unique_ptr<Trial>> trials;
    for (uint64_t n : call_numbers) {
        trials.push_back(std::make_unique<Trial>());
        trials.back()->n = n;
        trials.back()->runner.start("--work", fault.spec_at(n));
    }
    for (auto& trial : trials) trial->result = trial->runner.wait(kTimeoutMs, never_ends);
    std::erase_if(trials, [](const auto& trial) { return !trial->result.has_hit_fault(); });
    for (auto& trial : trials) trial->runner.start("--check", "", trial->result.output);
    for (auto& trial : trials) check_trial(fault, *trial, trial->runner.wait(kTimeoutMs));
    return trials.size();
}

std::vector<Fault> all_faults() {
    std::vector<Fault> all;
    for (const char* kind : {"create", "write", "sync", "rename", "remove", "read"})
        for (const char* effect : {"EIO", "ENOSPC", "EINTR", "SHORT", "HANG", "KILL"})
            for (const char* duration : {"once", "lasting"}) {
                const std::string kind_name = kind, effect_name = effect;
                if (effect_name == "SHORT" && kind_name != "write" && kind_name != "read") continue;
                if (effect_name == "KILL" && std::string(duration) == "lasting") continue;  // there is no second call
                all.push_back({kind_name, effect_name, duration});
            }
    return all;
}

// A member can receive SIGTERM while the shim is tracing a call.
TEST(DiskShim, SignalsMayInterruptAnyCall) {
    const ChildResult result = ChildRunner().run("--signals", "", 20'000);
    EXPECT_EQ(result.exit_code, 0);
    EXPECT_FALSE(result.timed_out);
}

/// Returns the kinds of the traced calls in order, each followed by a space.
std::string call_kinds(const ChildResult& result) {
    std::string kinds;
    for (const std::string& call : result.calls) kinds += call.substr(0, call.find('|')) + " ";
    return kinds;
}

// The write is retried through the page cache, so that the sync reports a failing disk and stops the process.
TEST(DiskOptimizations, FailedDirectWriteIsRetriedThroughPageCache) {
    const ChildResult result = ChildRunner().run("--small-write", "write:1:EIO:once", kTimeoutMs);
    if (result.exit_code == kExitUnsupported)
        GTEST_SKIP() << "NOT TESTED: direct writes (not supported by this file system)";
    EXPECT_EQ(result.exit_code, 0);
    EXPECT_EQ(call_kinds(result), "create write fault write sync ");
    EXPECT_EQ(ChildRunner().run("--small-write", "write:1:ENOSPC:once", kTimeoutMs).exit_code, ENOSPC);
}

// Otherwise a power loss could restore the name of a partially truncated file.
TEST(DiskOptimizations, RemovedFileIsTruncatedOnlyAfterDirectorySync) {
    const ChildResult result = ChildRunner().run("--removal", "", kTimeoutMs);
    if (result.exit_code == kExitUnsupported)
        GTEST_SKIP() << "NOT TESTED: incremental truncation (this file system does not support leases)";
    EXPECT_EQ(result.exit_code, 0);
    EXPECT_EQ(call_kinds(result), "create resize remove sync_dir resize ");
}

// Without any one of these syncs, a power loss could leave the old header under the new name, or a cleared
// header under the old name. Recovery would report either as corruption.
TEST(DiskOptimizations, EachStepOfRecyclingASegmentIsSyncedBeforeTheNext) {
    const ChildResult result = ChildRunner().run("--recycle", "", kTimeoutMs);
    EXPECT_EQ(result.exit_code, 0);
    EXPECT_EQ(call_kinds(result), "create resize rename sync_dir fill sync rename sync_dir ");
}

// Tests the checker itself: it must detect acknowledged writes and snapshots that are missing from the disk.
TEST(FaultCheck, DetectsLostData) {
    ChildRunner runner(true);
    const ChildResult result = runner.run("--work", "", kTimeoutMs);
    ASSERT_EQ(result.exit_code, 0);
    EXPECT_EQ(runner.run("--check", "", kTimeoutMs, result.output).exit_code, 0);
    for (const char* extra_line : {"ask 99 20 1 29 30:12345", "ask 99 20 1 3", "ask 99 20 3 29"}) {
        std::vector<std::string> output = result.output;
        output.insert(output.end(), {extra_line, "durable 99"});
        EXPECT_EQ(runner.run("--check", "", kTimeoutMs, output).exit_code, static_cast<int>(ScriptExit::data_lost))
            << extra_line;
    }
    std::vector<std::string> output = result.output;
    output.push_back("snapshot 26:1");
    EXPECT_EQ(runner.run("--check", "", kTimeoutMs, output).exit_code, static_cast<int>(ScriptExit::data_lost));
}

class FaultTest : public testing::TestWithParam<Fault> {};

TEST_P(FaultTest, NothingAcknowledgedIsLost) {
    const Fault& fault = GetParam();
    const uint64_t step = fault_series().step;
    uint64_t runs = 0;
    for (uint64_t n = 1 + fault_series().seed % step; !HasFailure();) {
        std::vector<uint64_t> call_numbers;
        for (; call_numbers.size() < kParallelRuns; n += step) call_numbers.push_back(n);
        const size_t hit = run_trials(fault, call_numbers);
        runs += hit;
        if (hit < kParallelRuns) break;  // beyond the last call
    }
    EXPECT_GT(runs + fault_series().step, 1u) << "no call of this kind was made";
}

std::string name_of(const testing::TestParamInfo<Fault>& test) {
    return test.param.kind + "_" + test.param.effect + "_" + test.param.duration;
}

INSTANTIATE_TEST_SUITE_P(Disk, FaultTest, testing::ValuesIn(all_faults()), name_of);

}  // namespace
}  // namespace raftd::disk_calls
