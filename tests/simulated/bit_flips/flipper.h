// Flips the bits of a member's data directory one at a time. All readers check each flip
// (tests/simulated/bit_flips/readers.h), which takes about 20 microseconds. A member accesses its disk only through
// these readers, so bits in the same 4 KiB of a file that produce identical reader output form an equivalence class
// with one outcome. The first bit of each class gets a full cluster restart
// (tests/simulated/bit_flips/restart_trial.h), which costs about 100 times as much. One in a few thousand other bits is
// also restarted to check this assumption. The flipper does not combine a flip with a second flip or a crash.
#pragma once

#include <array>
#include <unordered_map>

#include "tests/simulated/bit_flips/readers.h"
#include "tests/simulated/bit_flips/restart_trial.h"

namespace raftd::flips {

struct FlipStats {
    /// The number of flipped bits, by kind of file and by the outcome of their class.
    std::map<std::string, std::array<uint64_t, kOutcomeCount>> bits;
    uint64_t classes = 0, runs = 0;

    uint64_t flipped() const;
    void print() const;
};

class Flipper {
public:
    Flipper();
    const BitSpace& bit_space() const { return bit_space_; }
    /// Checks `bit` with the readers. Also runs a restart trial if the bit is the first of its class, is
    /// sampled, or `force_restart` is set. Violations fail the running test.
    void flip(const Bit& bit, uint64_t seed, bool force_restart);

    FlipStats stats;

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
