// A cleanly stopped cluster of three members, one of whose data directories the bit flipper corrupts
// (tests/simulated/bit_flips/flipper.h). The contents are deterministic, so a number identifies the same bit in every
// run.
#pragma once

#include <array>

#include "sim/actors/cluster.h"

namespace raftd::flips {

using sim::Cluster;
using sim::SimStorage;

constexpr uint32_t kMembers = 3, kVictim = 2;
constexpr const char* kStateDir = "/data/state";

/// The location of a bit in a file of member kVictim.
struct Bit {
    std::string path;
    uint64_t byte = 0;
    int bit = 0;
};

struct StoppedCluster {
    std::array<SimStorage, kMembers + 1> disks;
    std::array<sim::SimStoreDisk, kMembers + 1> stores;
    std::array<daemon::NodeOptions, kMembers + 1> options;
    /// A copy of kVictim's replicated state in LevelDB format. The copy needs a separate disk because LevelDB
    /// runs its own thread.
    SimStorage state;

    StoppedCluster();
};

/// Numbers all bits in the victim's files.
class BitSpace {
public:
    struct File {
        std::string path;
        uint64_t bytes;
    };
    explicit BitSpace(const StoppedCluster& stopped);

    const std::vector<File>& files() const { return files_; }
    uint64_t bits() const { return bits_; }
    Bit nth(uint64_t number) const;
    Bit random(Random& random) const;  // each file is equally likely
    /// Returns a checksum of all paths and contents, which shows whether two runs used the same directory.
    uint64_t checksum() const { return checksum_; }

private:
    std::vector<File> files_;
    uint64_t bits_ = 0, checksum_ = 0;
};

/// Returns the kind of the file, such as `wal`, `archive` or `boots`.
std::string kind_of(const std::string& path);

}  // namespace raftd::flips
