// test_disk_calls compares the real disk with the simulated one and injects faults at the Nth system call.
//
//   test_disk_calls [--step N] [--seed S] [GoogleTest options]
//
// --step injects a fault at every Nth call (default 5; 1 means every call), and --seed selects the first of
// these calls. At the end, the program prints a table of outcomes for each fault.
//
// The program runs itself as a child with --work, --files or --check FILE to run or verify a member's
// workload in ./d, and with --signals, --small-write, --removal or --recycle to run a short sequence of
// calls.
#include <gtest/gtest.h>

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <cstring>

#include "tests/disk_conformance/child.h"
#include "tests/disk_conformance/faults.h"

namespace {

void print_outcomes() {
    using raftd::disk_calls::fault_series;
    if (fault_series().runs == 0) return;
    std::printf("%-22s %9s %9s %9s %9s %9s %9s\n", "fault", "continues", "waits", "refused", "exit 20", "killed",
                "hangs");
    for (const auto& [fault, outcomes] : fault_series().outcomes) {
        std::printf("%-22s", fault.c_str());
        for (const char* outcome : {"continues", "waits", "refused", "exit 20", "killed", "hangs"}) {
            const auto found = outcomes.find(outcome);
            std::printf(" %9lu", found == outcomes.end() ? 0 : found->second);
        }
        std::printf("\n");
    }
    std::printf("%lu faults injected; %lu restarts recovered all acknowledged data\n", fault_series().runs,
                fault_series().intact);
}

}  // namespace

int main(int argc, char** argv) {
    using raftd::disk_calls::fault_series;
    for (const char* mode : {"--work", "--files", "--signals", "--small-write", "--removal", "--recycle"})
        if (argc >= 2 && std::strcmp(argv[1], mode) == 0) return raftd::disk_calls::run_mode(mode);
    if (argc >= 3 && std::strcmp(argv[1], "--check") == 0)
        return raftd::disk_calls::run_mode(std::string("--check=") + argv[2]);
    testing::InitGoogleTest(&argc, argv);
    for (int at = 1; at + 1 < argc; at += 2) {
        const uint64_t number = std::strtoull(argv[at + 1], nullptr, 10);
        if (std::strcmp(argv[at], "--step") == 0)
            fault_series().step = std::max<uint64_t>(1, number);
        else if (std::strcmp(argv[at], "--seed") == 0)
            fault_series().seed = number;
        else
            return std::fprintf(stderr, "test_disk_calls: unknown option %s\n", argv[at]), 2;
    }
    const int failed = RUN_ALL_TESTS();
    print_outcomes();
    return failed;
}
