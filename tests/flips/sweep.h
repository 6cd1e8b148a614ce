// Flips single bits of a member's data directory, each by itself. All readers look at each of them
// (tests/flips/readers.h), in some twenty microseconds. What a member does next depends on its disk through
// these readers alone, so bits of which they say the same, word by word, in the same 4 KiB of the same file
// are one class, and end the same way: the first of a class runs on with the other members beside it
// (tests/flips/restart_trial.h), which costs a hundred times as much. So does a random one in some thousands,
// to check the assumption. Not covered: a second bit, or a crash, on top of the first.
#pragma once

#include <array>
#include <unordered_map>

#include "tests/flips/readers.h"
#include "tests/flips/restart_trial.h"

namespace raftd::flips {

struct SweepStats {
    std::map<std::string, std::array<uint64_t, kOutcomeCount>>
        bits;  // by kind of file and how its class ended
    uint64_t classes = 0, runs = 0;

    uint64_t flipped() const;
    void print() const;
};

class Sweep {
public:
    Sweep();
    const BitSpace& bit_space() const { return bit_space_; }
    /// Looks at the bit; runs it when it is the first of its class, or is drawn, or `always`. What isn't as
    /// it must be is a failure of the test.
    void flip(const Bit& bit, uint64_t seed, bool force_restart);

    SweepStats stats;

private:
    Verdict check_readers(const Bit& bit);
    Outcome run_restart(const Bit& bit, uint64_t seed, const Verdict& verdict);

    StoppedCluster stopped_;
    BitSpace bit_space_{stopped_};
    SimStorage disk_{stopped_.disks[kVictim]}, state_{stopped_.state};
    DiskContent original_{read_disk(disk_)};
    Baseline baseline_{read_baseline(disk_, state_)};
    Readers readers_{baseline_, disk_, state_};
    Random random_{17};
    std::unordered_map<uint64_t, Outcome> classes_;
};

}  // namespace raftd::flips
