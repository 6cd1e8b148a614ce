// The command-line options and accumulated statistics of test_crash.
#pragma once

#include "tests/simulated/crash_points/enumerator.h"

namespace raftd::crash {

struct Totals {
    Options options;
    std::map<std::string, Stats> scripts;
    Stats sum() const;
};
Totals& totals();

/// Enumerates the crash points of `script` within the configured budget and adds the statistics to totals().
/// Fails the test unless every call that modifies the disk was tested.
void run_crash_script(const Script& script);

}  // namespace raftd::crash
