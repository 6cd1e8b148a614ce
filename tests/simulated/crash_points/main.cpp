// test_crash simulates a power loss at every disk call of scripted workloads
// (tests/simulated/crash_points/enumerator.h).
//
//   test_crash [--disks N] [--disks-min M] [--seed S] [--ledger FILE] [GoogleTest options]
//
//   --disks      number of disk states per script (default 300)
//   --disks-min  fail if all scripts together test fewer disk states
//   --ledger     append a line with the totals to FILE
//
// Exits with code 1 if a trial fails. The message names the script, the call and the disk state.
#include <gtest/gtest.h>

#include <cstdio>
#include <cstdlib>
#include <cstring>

#include "tests/simulated/crash_points/totals.h"

namespace raftd::crash {

Totals& totals() {
    static Totals instance;
    return instance;
}

Stats Totals::sum() const {
    Stats total;
    for (const auto& [name, stats] : scripts) total.add(stats);
    return total;
}

void run_crash_script(const Script& script) {
    Options options = totals().options;
    options.disks = static_cast<uint64_t>(static_cast<double>(options.disks) / script.cost);
    const Stats stats = enumerate(script, options);
    totals().scripts[script.name].add(stats);
    if (testing::Test::HasFailure()) return;
    EXPECT_EQ(stats.crash_points, stats.mutations + 1) << script.name;
    EXPECT_GE(stats.disks, stats.crash_points) << script.name << ": some crash points were not tested";
}

namespace {

void print(const std::string& name, const Stats& stats) {
    std::printf(
        "%-18s %5lu disk calls, %5lu mutations, %7lu disks, %6lu torn, %6lu starts, %5lu interrupted; "
        "%lu of %lu crash points exhaustive:",
        name.c_str(),
        [&] {
            uint64_t calls = 0;
            for (const auto& [kind, count] : stats.calls) calls += count;
            return calls;
        }(),
        stats.mutations, stats.disks, stats.torn, stats.starts, stats.interrupted_starts, stats.exhaustive_points,
        stats.crash_points);
    for (const auto& [kind, count] : stats.calls) std::printf(" %s %lu", kind.c_str(), count);
    std::printf("\n");
}

void write_ledger(const char* path, uint64_t seed, bool failed) {
    FILE* file = std::fopen(path, "a");
    if (file == nullptr) return std::perror(path);
    const Stats total = totals().sum();
    std::fprintf(file, "seed=%lu scripts=%zu changes=%lu moments=%lu disks=%lu starts=%lu failed=%d\n", seed,
                 totals().scripts.size(), total.mutations, total.crash_points, total.disks, total.starts, failed);
    std::fclose(file);
}

}  // namespace
}  // namespace raftd::crash

int main(int argc, char** argv) {
    using namespace raftd::crash;
    testing::InitGoogleTest(&argc, argv);
    const char* ledger = nullptr;
    uint64_t disks_min = 0;
    totals().options.disks = 300;
    for (int at = 1; at < argc; at += 2) {
        const char* value = at + 1 < argc ? argv[at + 1] : nullptr;
        const uint64_t number = value == nullptr ? 0 : std::strtoull(value, nullptr, 10);
        const std::string option = argv[at];
        if (option == "--disks" && value != nullptr)
            totals().options.disks = number;
        else if (option == "--disks-min" && value != nullptr)
            disks_min = number;
        else if (option == "--seed" && value != nullptr)
            totals().options.seed = number;
        else if (option == "--ledger" && value != nullptr)
            ledger = value;
        else
            return std::fprintf(stderr, "test_crash: unknown option or missing value: %s\n", option.c_str()), 2;
    }
    int failed = RUN_ALL_TESTS();
    for (const auto& [name, stats] : totals().scripts) print(name, stats);
    print("all", totals().sum());
    if (totals().sum().disks < disks_min) {
        std::printf("fewer than %lu disks\n", disks_min);
        failed = 1;
    }
    if (ledger != nullptr) write_ledger(ledger, totals().options.seed, failed != 0);
    return failed;
}
