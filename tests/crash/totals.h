// How many disks the crash tests look at, as the command line says, and the totals.
#pragma once

#include "tests/crash/enumerator.h"

namespace raftd::crash {

struct Totals {
    Options options;
    std::map<std::string, Stats> scripts;
    Stats sum() const;
};
Totals& totals();

/// Enumerates the script within the budget. Every call of it that changes the disk is looked at: the counts
/// are compared, and with `options.disks` at least as many as there are moments, none is left out.
void run_crash_script(const Script& script);

}  // namespace raftd::crash
